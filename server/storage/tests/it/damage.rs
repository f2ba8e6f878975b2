//! Damage to files that were durable.

use std::sync::Arc;

use trandb_storage::{
    DataDir, Journal, JournalDriver, JournalOptions, OpenError, StreamId,
    disk::{Disk, SimulatedDisk},
};

use crate::model::poll;

type Records = Vec<(StreamId, Vec<u8>)>;

fn open(disk: &SimulatedDisk) -> Result<(Journal, Records), OpenError> {
    let directory = DataDir::on_disk(Arc::new(disk.clone()))?;
    let options = JournalOptions {
        segment_bytes: 2048,
        driver: JournalDriver::Owner,
        ..JournalOptions::default()
    };
    let (journal, mut recovery) = Journal::open(&directory, options)?;
    let mut records = Vec::new();
    for stream in recovery.snapshots() {
        let mut snapshot = recovery.open_snapshot(stream)?;
        while let Some(chunk) = snapshot.next_chunk()? {
            records.push((stream, chunk));
        }
    }
    while let Some(record) = recovery.next_record()? {
        records.push((record.stream, record.bytes.to_vec()));
    }
    Ok((journal, records))
}

/// Returns a disk with one snapshot and some segments, and what they hold.
fn filled_disk() -> (SimulatedDisk, Records) {
    let disk = SimulatedDisk::new(1);
    let (journal, _) = open(&disk).expect("an empty disk");
    for number in 0..60u8 {
        let record = vec![number; usize::from(number) * 3];
        journal.append(StreamId(u64::from(number % 2)), &record);
        journal.step().expect("a disk without faults");
        if number == 5 {
            let snapshot = journal.begin_snapshot(StreamId(0), journal.end());
            let mut snapshot = snapshot.expect("a disk without faults");
            snapshot
                .write_chunk(b"state")
                .expect("a disk without faults");
            snapshot.finish().expect("a disk without faults");
        }
    }
    poll(journal.close())
        .expect("closed at once")
        .expect("a disk without faults");
    drop(journal);
    let (journal, records) = open(&disk).expect("undamaged files");
    assert_eq!(
        records.len(),
        1 + 3 + 54,
        "a snapshot and the records after it"
    );
    poll(journal.close())
        .expect("closed at once")
        .expect("a disk without faults");
    (disk, records)
}

#[test]
fn flipped_bits_are_reported_with_their_place() {
    let (disk, records) = filled_disk();
    let mut reported = 0;
    for folder in ["log", "snapshots"] {
        for name in disk.list(folder).expect("a folder") {
            let name = format!("{folder}/{name}");
            let size = disk
                .open(&name)
                .and_then(|file| file.size())
                .expect("a file");
            let size = usize::try_from(size).expect("small");
            for offset in (0..size).step_by(5) {
                let disk = disk.duplicate();
                disk.flip_bit(&name, offset, offset % 8);
                match open(&disk) {
                    // Zeros between and after the frames mean nothing.
                    Ok((_, found)) => assert!(found == records, "{name} lost data at {offset}"),
                    Err(OpenError::Damaged {
                        path, offset: at, ..
                    }) => {
                        assert_eq!(path, disk.path(&name));
                        assert!(at <= offset as u64, "{at} reported, {offset} damaged");
                        reported += 1;
                    }
                    Err(other) => panic!("{name} at {offset}: {other}"),
                }
            }
        }
    }
    assert!(reported > 1000, "only {reported} flipped bits mattered");
}

/// Without any segment nothing else tells that there was data.
#[test]
fn lost_log_is_reported() {
    let disk = SimulatedDisk::new(1);
    drop(open(&disk).expect("an empty disk"));
    for name in disk.list("log").expect("a folder") {
        disk.remove(&format!("log/{name}")).expect("it exists");
    }
    let error = open(&disk).expect_err("the log is missed");
    assert!(matches!(error, OpenError::Missing { .. }), "{error}");
}

#[test]
fn lost_files_are_reported() {
    let (disk, _) = filled_disk();
    let mut names = Vec::new();
    for folder in ["log", "snapshots"] {
        let files = disk.list(folder).expect("a folder");
        names.extend(files.iter().map(|name| format!("{folder}/{name}")));
    }
    // The latest segment is an empty one.
    let latest = names.iter().rposition(|name| name.starts_with("log/"));
    names.remove(latest.expect("the log has segments"));
    assert!(names.len() > 5, "{names:?}");
    for name in names {
        let disk = disk.duplicate();
        disk.remove(&name).expect("it exists");
        let error = open(&disk)
            .err()
            .unwrap_or_else(|| panic!("{name} is not missed"));
        assert!(
            matches!(error, OpenError::Missing { .. }),
            "{name}: {error}"
        );
    }
}

#[test]
fn every_cut_of_a_snapshot_is_reported() {
    let (disk, _) = filled_disk();
    let name = format!("snapshots/{}", disk.list("snapshots").expect("a folder")[0]);
    let mut bytes = [0; 100];
    let size = disk
        .open(&name)
        .and_then(|file| file.read_at(0, &mut bytes));
    for length in 0..size.expect("a file") {
        let disk = disk.duplicate();
        let cut = disk.create(&name).expect("no fault");
        cut.write_at(0, &bytes[..length]).expect("no fault");
        let error = open(&disk).expect_err("incomplete");
        assert!(error.is_damage(), "{length}: {error}");
    }
}

#[test]
fn invalid_format_file_is_reported() {
    let (disk, _) = filled_disk();
    for text in ["", "trandb data 0\n", "trandb data\n", "log begun\n"] {
        let file = disk.create("FORMAT").expect("no fault");
        file.write_at(0, text.as_bytes()).expect("no fault");
        let error = open(&disk).expect_err(text);
        assert!(error.is_damage(), "{text}: {error}");
    }
}
