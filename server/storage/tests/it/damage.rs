//! Damage to the files of a stopped directory. The directory then opens whole, or is refused.

use std::sync::Arc;

use fastrand::Rng;
use trandb_storage::{
    DataDir, Fsync, Journal, OpenError, Remains, StreamId,
    disk::{Disk, SimulatedDisk},
};

use crate::model::{Ids, Model, SNAPSHOT_STREAMS, options, poll, read_ids};

const PROPERTIES: [&str; 2] = ["database", "shards"];

#[derive(Debug, Clone, Copy)]
enum Damage {
    Cut(usize),
    Zeroed { from: usize, to: usize },
    Flipped { offset: usize, bit: u8 },
    Removed,
}

impl Damage {
    /// Draws some damage of each kind. Most of it lies before the zeros at the end of the file.
    fn draw_all(bytes: &[u8], rng: &mut Rng) -> Vec<Self> {
        let written = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
        // Most offsets of a small file are special.
        let mut offsets: Vec<_> = if bytes.len() < 200 {
            (0..bytes.len()).collect()
        } else {
            (0..12).map(|_| rng.usize(..=written)).collect()
        };
        offsets.extend([0, written, bytes.len() - 1]);
        let at = |offset| {
            let [short, long] = [rng.usize(offset + 1..=bytes.len()), bytes.len()];
            let bit = rng.u8(..8);
            let zeroed = |to| Self::Zeroed { from: offset, to };
            let flipped = Self::Flipped { offset, bit };
            [Self::Cut(offset), zeroed(short), zeroed(long), flipped]
        };
        let all = offsets.into_iter().flat_map(at);
        all.chain([Self::Removed]).collect()
    }

    fn apply(self, disk: &SimulatedDisk, name: &str) {
        let mut bytes = read(disk, name);
        match self {
            Self::Cut(length) => bytes.truncate(length),
            Self::Zeroed { from, to } => bytes[from..to].fill(0),
            Self::Flipped { offset, bit } => bytes[offset] ^= 1 << bit,
            Self::Removed => return disk.remove(name).expect("it exists"),
        }
        write(disk, name, &bytes);
    }
}

fn read(disk: &SimulatedDisk, name: &str) -> Vec<u8> {
    let file = disk.open(name).expect("it exists");
    let mut bytes = vec![0; usize::try_from(file.size().expect("a size")).expect("small")];
    file.read_at(0, &mut bytes).expect("no fault");
    bytes
}

fn write(disk: &SimulatedDisk, name: &str, bytes: &[u8]) {
    let written = disk.create(name).and_then(|file| file.write_at(0, bytes));
    written.expect("no fault");
}

fn files(disk: &SimulatedDisk) -> Vec<String> {
    let mut names = vec!["FORMAT".to_owned(), "LOCK".to_owned()];
    for folder in ["log", "snapshots"] {
        let files = disk.list(folder).expect("a folder");
        names.extend(files.iter().map(|name| format!("{folder}/{name}")));
    }
    names
}

fn directory(disk: &SimulatedDisk) -> Result<DataDir, OpenError> {
    DataDir::on_disk(Arc::new(disk.clone()))
}

/// Returns the records and properties that a start finds. It may also find records that were released.
fn open(disk: &SimulatedDisk) -> Result<(Ids, [Option<String>; 2]), OpenError> {
    let directory = directory(&disk.duplicate())?;
    let (journal, replay) = Journal::open(&directory, options(Fsync::Always))?;
    let mut ids = read_ids(replay, journal.end())?;
    ids.retain(|stream, ids| stream.0 < SNAPSHOT_STREAMS && !ids.is_empty());
    Ok((ids, PROPERTIES.map(|name| directory.property(name))))
}

/// Returns the disk of a process that has used it for a while, and was stopped or killed.
fn used_disk(seed: u64, is_killed: bool) -> SimulatedDisk {
    let mut model = Model::new(seed);
    for name in PROPERTIES {
        let stored = directory(&model.disk).map(|it| it.set_property(name, "16"));
        stored.expect("a directory").expect("no fault");
    }
    model.open().expect("a new directory");
    let actions = [10, 60, 300][usize::try_from(seed % 3).expect("small")];
    model.run(actions).expect("no fault");
    if is_killed {
        model.kill();
        return model.disk;
    }
    model.stop();
    // The snapshots of a salvaged directory hold records that its log has never had.
    if seed % 4 == 1 {
        salvage(&model.disk).0
    } else {
        model.disk
    }
}

/// Returns a new disk with the remains of `disk`, and the number of defects.
fn salvage(disk: &SimulatedDisk) -> (SimulatedDisk, usize) {
    let (options, target) = (options(Fsync::Always), SimulatedDisk::new(1));
    let remains = Remains::find(&directory(disk).expect("FORMAT"), &options).expect("no fault");
    let defects = remains.defects.len();
    let opened = directory(&target).and_then(|target| Journal::open(&target, options));
    let (journal, _) = opened.expect("an empty disk");
    remains.copy_to(&journal).expect("no fault");
    poll(journal.close()).expect("at once").expect("no fault");
    (target, defects)
}

/// Checks that each stream keeps a state that it has had. A damaged snapshot costs no other stream a record, and a
/// damaged log costs no snapshot.
fn check_salvage(disk: &SimulatedDisk, name: &str, whole: &Ids, case: &str) {
    let ((salvaged, defects), files) = (salvage(disk), files(disk));
    assert!(defects > 0, "{case}");
    let (left, _) = open(&salvaged).expect("no damage");
    for (stream @ StreamId(number), ids) in whole {
        let left = left.get(stream).map_or(&[][..], Vec::as_slice);
        assert!(ids.starts_with(left), "{case}: {stream:?} has a gap");
        let snapshot = format!("snapshots/{number}-");
        if name.starts_with("log") {
            // A snapshot has 64 bytes beside its ids, if these fit into one chunk.
            let file = files.iter().find(|it| it.starts_with(&snapshot));
            let ids_min = file.map_or(0, |it| read(disk, it).len().saturating_sub(64) / 8);
            assert!(left.len() >= ids_min.min(100), "{case}: {stream:?}");
        } else if !name.starts_with(&snapshot) {
            assert_eq!(left, ids, "{case}: {stream:?}");
        }
    }
}

#[test]
fn damaged_directory_is_whole_or_refused() {
    let (mut whole_count, mut refused_count) = (0, 0);
    for seed in 0..18 {
        let is_killed = seed >= 12;
        let (original, rng) = (used_disk(seed, is_killed), &mut Rng::with_seed(seed));
        let whole = open(&original).expect("no damage");
        for name in files(&original) {
            for damage in Damage::draw_all(&read(&original, &name), rng) {
                // After a crash, changed bytes at the end of the log look like an unfinished write.
                let keeps_length = matches!(damage, Damage::Zeroed { .. } | Damage::Flipped { .. });
                if is_killed && keeps_length && name.starts_with("log") {
                    continue;
                }
                let case = format!("seed {seed}, {name}, {damage:?}");
                let disk = original.duplicate();
                damage.apply(&disk, &name);
                match open(&disk) {
                    Ok(found) => {
                        assert!(found == whole, "{case}: a part has opened");
                        whole_count += 1;
                    }
                    Err(OpenError::NewerFormat { .. }) if name == "FORMAT" => {}
                    Err(error) => {
                        let folder = name.split('/').next().expect("a name");
                        let is_named = error.to_string().contains(&disk.path(folder));
                        assert!(error.is_damage() && is_named, "{case}: {error}");
                        if name != "FORMAT" {
                            check_salvage(&disk, &name, &whole.0, &case);
                        }
                        refused_count += 1;
                    }
                }
            }
        }
    }
    assert!(whole_count > 100 && refused_count > 1_000);
}

#[test]
fn defect_in_a_replaced_part_of_the_log_costs_nothing() {
    let opens = |seed: &u64| {
        let mut model = Model::new(*seed);
        model.open().expect("a new directory");
        model.run(600).expect("no fault");
        model.stop();
        let oldest = format!("log/{}", model.disk.list("log").expect("a folder")[0]);
        // The first frame follows a header of 64 bytes.
        Damage::Flipped { offset: 70, bit: 0 }.apply(&model.disk, &oldest);
        // The model checks that each opening finds all records.
        let is_open = model.open().is_ok();
        if is_open {
            model.run(100).expect("no fault");
            model.kill();
            model.open().expect("the defect still costs nothing");
        }
        is_open
    };
    // In the other logs, a stream still needs that frame.
    assert!((0..20).filter(opens).count() >= 10);
}

/// An interrupted copy lacks the last files.
#[test]
fn log_without_its_last_segments_is_refused_after_a_crash() {
    for seed in 0..6 {
        let disk = used_disk(seed, true);
        for name in disk.list("log").expect("a folder").iter().rev() {
            Damage::Removed.apply(&disk, &format!("log/{name}"));
            let error = open(&disk).expect_err(name);
            assert!(matches!(error, OpenError::Missing { .. }), "{error}");
        }
    }
}

/// Release 0.1.1 keeps the lines with a space when it changes a property.
#[test]
fn format_file_opens_after_the_previous_release_has_changed_it() {
    let disk = used_disk(2, false);
    let text = String::from_utf8(read(&disk, "FORMAT")).expect("text");
    let kept = text.split_inclusive('\n').filter(|it| it.contains(' '));
    let changed = kept.collect::<String>().replace("shards 16", "shards 17");
    write(&disk, "FORMAT", changed.as_bytes());
    let (_, [_, shards]) = open(&disk).expect("no damage");
    assert_eq!(shards.as_deref(), Some("17"));
}
