//! Single backups beside the chains of an archive, and the states that the directory owes.

use std::{
    fs,
    io::Write as _,
    num::NonZeroUsize,
    path::{Path, PathBuf},
    time::Duration,
};

use fastrand::Rng;
use flate2::{Compression, write::GzEncoder};
use serde_json::json;
use tokio::time::timeout;
use trandb_archive::{Archive, Choice, Error, STATE_KEY, State, Time};
use trandb_backup::Encoder;
use trandb_client::{Client, Key, TowerTransport, Value};
use trandb_database::regular_backups::{BackupSchedule, BackupTask};
use trandb_integration_tests::in_process::InProcessServer;

use super::{
    Seen,
    followed::Followed,
    source::{Keys, Source, fill, keys_in, serial},
};

/// The number of regular backups to keep.
const KEPT: usize = 2;

struct Single {
    path: PathBuf,
    /// The time of the data.
    time: Time,
    /// The index of the source's state.
    serial: usize,
    /// For a regular backup: the number of losses before it.
    losses: Option<usize>,
}

pub(super) struct Singles {
    folder: PathBuf,
    /// The files that exist, in the order of their writing.
    files: Vec<Single>,
    written: usize,
    /// Stands in for the source as the writer of regular backups, which have the time of this machine.
    server: InProcessServer,
    losses: usize,
    seen: Seen,
}

impl Singles {
    pub(super) fn new(followed: &Followed, seen: &Seen) -> Self {
        Self {
            folder: followed.path().to_owned(),
            files: Vec::new(),
            written: 0,
            server: InProcessServer::new(&[]),
            losses: 0,
            seen: seen.clone(),
        }
    }

    pub(super) fn note_loss(&mut self) {
        (self.server, self.losses) = (InProcessServer::new(&[]), self.losses + 1);
    }

    /// Saves the present state, or poses as a mirror that stands at an earlier one.
    pub(super) fn save(&mut self, source: &Source, followed: &Followed, rng: &mut Rng) {
        let now = Time(source.site.wall_clock());
        let earlier = followed.marks.iter().filter(|mark| mark.wall_time < now);
        let mirrored = rng
            .choice(earlier.collect::<Vec<_>>())
            .filter(|_| rng.bool());
        let (time, serial) =
            mirrored.map_or((now, source.last_serial()), |it| (it.wall_time, it.serial));
        let mut keys = source.states[serial].clone();
        if mirrored.is_some() {
            let state = json!({ "key_prefix": "", "cursor": "any", "time": time });
            keys.insert(STATE_KEY.to_owned(), (state.to_string(), None));
        }
        self.written += 1;
        let path = self.folder.join(format!("copy-{}", self.written));
        fs::write(&path, encode(&keys, now)).expect("written");
        self.files.push(Single {
            path,
            time,
            serial,
            losses: None,
        });
    }

    /// Lets a server write a regular backup, and checks which files it has deleted.
    pub(super) async fn save_regularly(&mut self, source: &Source, archive: &Archive, now: u64) {
        let client = Client::builder().transport(TowerTransport::new(self.server.app.clone()));
        let client = client.build().expect("legal");
        client.list("").delete_all().await.expect("deleted");
        fill(&client, source.present(), now).await;
        let schedule = BackupSchedule {
            directory: self.folder.clone(),
            every: Duration::from_hours(1),
            keep: NonZeroUsize::new(KEPT).expect("not 0"),
        };
        let database = self.server.app.database();
        let task = BackupTask::prepare(schedule, database).expect("a free directory");
        let _ = timeout(Duration::from_millis(10), task.run(database)).await;
        let is_new = |it: &State| self.files.iter().all(|file| file.path != it.path);
        let mut backups = archive.verify().expect("readable").backups.into_iter();
        let new = backups.find(is_new).expect("a new backup");
        // An old name makes the next backup due.
        self.written += 1;
        let path = self.folder.join(format!(
            "trandb-2001-01-01T00.00.{:02}Z.backup",
            self.written
        ));
        fs::rename(&new.path, &path).expect("renamed");
        let (time, serial, losses) = (new.time(), source.last_serial(), Some(self.losses));
        self.files.push(Single {
            path,
            time,
            serial,
            losses,
        });
        self.check_retention();
    }

    fn check_retention(&mut self) {
        let size = |file: &Single| fs::metadata(&file.path).map_or(0, |it| it.len());
        let regular: Vec<_> = self
            .files
            .iter()
            .rev()
            .filter(|it| it.losses.is_some())
            .collect();
        for (rank, file) in regular.iter().enumerate() {
            let precedes_loss = rank > 0 && regular[rank - 1].losses != file.losses;
            if rank < KEPT || precedes_loss {
                assert!(file.path.exists(), "{} is deleted", file.path.display());
                self.seen.add(if rank < KEPT {
                    "regular backup"
                } else {
                    "kept regular backup"
                });
            } else if size(file) / 2 <= size(regular[0]) {
                assert!(!file.path.exists(), "{} stays", file.path.display());
                self.seen.add("pruned regular backup");
            }
        }
        self.files
            .retain(|it| it.losses.is_none() || it.path.exists());
    }

    /// Adds a backup that cannot be restored from this directory. Neither `verify` nor a restore may overlook it.
    pub(super) fn check_unreadable(source: &Source, followed: &Followed, rng: &mut Rng) {
        let mut bytes = encode(
            source.present(),
            Time(rng.u64(..2 * source.site.wall_clock())),
        );
        let name = match rng.u8(..4) {
            0 => {
                bytes.truncate(rng.usize(16..bytes.len()));
                "cut"
            }
            1 => {
                bytes[0] ^= 1;
                "flipped"
            }
            2 => {
                let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
                bytes = gzip
                    .write_all(&bytes)
                    .and_then(|()| gzip.finish())
                    .expect("packed");
                "packed"
            }
            _ => "elsewhere/whole",
        };
        let (path, archive) = (followed.path().join(name), followed.archive());
        fs::create_dir_all(path.parent().expect("a folder")).expect("created");
        fs::write(&path, bytes).expect("written");
        // Only a reader of a chain waits for a lock.
        let locked = fs::File::open(&path).expect("written");
        locked.lock().expect("a lock");
        let verified = archive.verify().expect("readable");
        let listed = if name == "cut" {
            verified.defects
        } else {
            verified.unread
        };
        assert!(
            listed.iter().any(|it| it.to_string().contains(name)),
            "{name}: {listed:?}"
        );
        assert!(
            choose(&archive, Choice::Last).is_err(),
            "{name} is overlooked"
        );
        fs::remove_file(path).expect("removed");
    }

    /// Checks the list of states, the newest state, and the state of a time.
    pub(super) fn check(&self, source: &Source, followed: &Followed, rng: &mut Rng) {
        let archive = followed.archive();
        let verified = archive.verify().expect("readable");
        let mut listed: Vec<_> = verified
            .backups
            .iter()
            .map(|it| (&it.path, it.time()))
            .collect();
        let mut expected: Vec<_> = self.files.iter().map(|it| (&it.path, it.time)).collect();
        listed.sort();
        expected.sort();
        assert_eq!(listed, expected);

        let Some(file) = rng.choice(&self.files) else {
            return;
        };
        // The last time is the one that messages show. It includes its second.
        let times = [file.time.0, file.time.0 + 1, file.time.0 / 1_000 * 1_000];
        let at = Time(rng.choice(times).expect("a time"));
        let is_covered = |time| {
            verified
                .periods
                .iter()
                .any(|it| (it.first..=it.last).contains(&time))
        };
        let includes_second = at.0.is_multiple_of(1_000) && !is_covered(at);
        let end = Time(at.0 + if includes_second { 999 } else { 0 });
        for (choice, limit) in [(Choice::Last, Time(u64::MAX)), (Choice::At(at, None), end)] {
            let mut ends = verified.periods.iter().map(|period| period.last);
            let last_moment = ends.rfind(|end| *end <= limit);
            let times = self
                .files
                .iter()
                .map(|it| it.time)
                .filter(|it| *it <= limit);
            let newest = if choice != Choice::Last && is_covered(at) {
                Some(limit)
            } else {
                times.chain(last_moment).max()
            };
            match choose(&archive, choice) {
                Ok((state, keys)) => {
                    assert!(
                        newest <= Some(state.time()) && state.time() <= limit,
                        "{choice:?}: {state:?}"
                    );
                    self.check_keys(&state.path, &keys, source, choice);
                }
                Err(Error::Doubtful(_) | Error::Ambiguous { .. }) => self.seen.add("Doubtful"),
                Err(Error::NotCovered { .. })
                    if verified
                        .periods
                        .iter()
                        .any(|it| (file.time..=end).contains(&it.last)) => {}
                Err(error) => assert!(followed.has_lost_files(), "{choice:?}: {error}"),
            }
        }

        let key = rng
            .choice(source.states[file.serial].keys())
            .expect("a key");
        let named = archive
            .newest_with(key)
            .expect("readable")
            .expect("a state with the key");
        assert!(named.taken_at >= file.time, "{named:?}");
        if let Some(file) = self.files.iter().find(|it| it.path == named.path) {
            assert!(
                source.states[file.serial].contains_key(key),
                "{named:?} lacks {key}"
            );
        }
    }

    fn check_keys(&self, path: &Path, keys: &Keys, source: &Source, choice: Choice) {
        let file = self.files.iter().find(|file| file.path == path);
        let index = file.map_or_else(|| serial(keys).unwrap_or(0), |file| file.serial);
        let texts = |keys: &Keys| {
            let pairs = keys
                .iter()
                .map(|(key, (text, _))| (key.clone(), text.clone()));
            pairs.collect::<Vec<_>>()
        };
        assert_eq!(texts(keys), texts(&source.states[index]));
        self.seen.add(match (file, choice) {
            (None, _) => "chosen moment",
            (Some(_), Choice::Last) => "newest single backup",
            (Some(_), _) => "single backup of a time",
        });
    }
}

/// Returns the state that a restore would read, and its keys without the state of a mirror.
fn choose(archive: &Archive, choice: Choice) -> Result<(State, Keys), Error> {
    let (state, mut blocks) = archive.choose(choice, None, &mut Vec::new())?;
    let mut keys = keys_in(
        std::iter::from_fn(|| blocks.next_block().expect("intact")),
        0,
    );
    keys.remove(STATE_KEY);
    Ok((state, keys))
}

fn encode(keys: &Keys, time: Time) -> Vec<u8> {
    let entry = |(key, (text, _)): (&String, &(String, _))| {
        (
            Key::new(key).expect("legal"),
            Value::try_from(text.as_str()).expect("small"),
            None,
        )
    };
    let (mut encoder, header) = Encoder::begin(time.0);
    [
        header,
        encoder.block(keys.iter().map(entry).collect()),
        encoder.end(),
    ]
    .concat()
}
