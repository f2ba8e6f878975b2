//! Format 1, byte by byte. It can be read for ever: a change needs another format number.

use std::sync::Arc;

use trandb_storage::{
    DataDir, Journal, JournalDriver, JournalOptions, OpenError, ReplayStep, StreamId,
    disk::{Disk, SimulatedDisk},
};

use crate::model::poll;

const SEGMENT: &str = "log/00000001.segment";
const SNAPSHOT: &str = "snapshots/2-31.snapshot";

/// The header of a segment, with number 1 and salt 7.
const SEGMENT_HEADER: &str = "\
    7472616e6462206a6f75726e616c203101000000000000000700000000000000 \
    8c540c289b3ab1ab000000000000000000000000000000000000000000000000";

/// An empty table, two records, and a table that names their streams.
const FRAMES: &str = "\
    873a3a685699eff4e1b0559379aeabe900000000000000004000000000000000 \
    08000000000000000100000000000000000000000000000009b86ae6cddea292 \
    12dea573eedc6200000000000000000078000000000000001f00000000000000 \
    0000000005000000010000000000000066697273740200000002000000000000 \
    00616e0000000000076ca5b367e5af85ad1e1d6b806c4b0f1f00000000000000 \
    c8000000000000002a0000000000000001000000000000000000000001000000 \
    0000000000000000000000000002000000000000001f0000000000000001";

/// A snapshot with two chunks.
const SNAPSHOT_BYTES: &str = "\
    7472616e646220736e617073686f743102000000000000001f00000000000000 \
    dc7dcb13fe32d88b030000002967f8d89470e24e6f6e65000000004e0d6a0f54 \
    8e745cffffffff02";

fn decode(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.bytes().filter(u8::is_ascii_hexdigit).collect();
    let bytes = digits
        .chunks(2)
        .map(|pair| std::str::from_utf8(pair).expect("digits"));
    bytes
        .map(|pair| u8::from_str_radix(pair, 16).expect("digits"))
        .collect()
}

/// Returns a file without the zeros at its end.
fn read(disk: &SimulatedDisk, name: &str) -> Vec<u8> {
    let file = disk.open(name).expect("it exists");
    let mut bytes = vec![0; usize::try_from(file.size().expect("a size")).expect("small")];
    file.read_at(0, &mut bytes).expect("a disk without faults");
    let last = bytes.iter().rposition(|byte| *byte != 0);
    bytes.truncate(last.map_or(0, |last| last + 1));
    bytes
}

/// Returns a disk whose first segment begins with `bytes`.
fn disk_with(segment: &[u8]) -> (SimulatedDisk, DataDir) {
    let disk = SimulatedDisk::new(1);
    let directory = DataDir::on_disk(Arc::new(disk.clone())).expect("an empty disk");
    let file = disk.create(SEGMENT).expect("a disk without faults");
    file.write_at(0, &[0; 2048]).expect("a disk without faults");
    file.write_at(0, segment).expect("a disk without faults");
    (disk, directory)
}

fn options() -> JournalOptions {
    JournalOptions {
        segment_bytes: 2048,
        driver: JournalDriver::Owner,
        ..JournalOptions::default()
    }
}

#[test]
fn written_bytes_are_those_of_format_1() {
    let (disk, directory) = disk_with(&decode(SEGMENT_HEADER));
    let (journal, _) = Journal::open(&directory, options()).expect("a valid header");
    journal.append(StreamId(1), b"first");
    journal.append(StreamId(2), b"an");
    journal.step().expect("a disk without faults");
    let snapshot = journal.begin_snapshot(StreamId(2), journal.end());
    let mut snapshot = snapshot.expect("a disk without faults");
    snapshot.write_chunk(b"one").expect("a disk without faults");
    snapshot.write_chunk(b"").expect("a disk without faults");
    snapshot.finish().expect("a disk without faults");
    assert_eq!(read(&disk, SNAPSHOT), decode(SNAPSHOT_BYTES));
    poll(journal.close())
        .expect("closed at once")
        .expect("a disk without faults");
    assert_eq!(read(&disk, SEGMENT)[64..], decode(FRAMES));
}

#[test]
fn format_1_is_read() {
    let (disk, directory) = disk_with(&[decode(SEGMENT_HEADER), decode(FRAMES)].concat());
    let file = disk.create(SNAPSHOT).expect("a disk without faults");
    // The number of chunks ends with zeros.
    let snapshot = [decode(SNAPSHOT_BYTES), vec![0; 7]].concat();
    file.write_at(0, &snapshot).expect("a disk without faults");

    let (_journal, mut replay) = Journal::open(&directory, options()).expect("format 1");
    let mut records = Vec::new();
    while let Some(step) = replay.next_step().expect("no damage") {
        if let ReplayStep::Record(record) = step {
            records.push((record.stream, record.bytes.to_vec()));
        }
    }
    // The other record is in the snapshot.
    assert_eq!(records, [(StreamId(1), b"first".to_vec())]);
    let mut snapshot = replay.open_snapshot(StreamId(2)).expect("format 1");
    assert_eq!(
        snapshot.next_chunk().expect("no damage").as_deref(),
        Some(&b"one"[..])
    );
    assert_eq!(
        snapshot.next_chunk().expect("no damage").as_deref(),
        Some(&b""[..])
    );
    assert_eq!(snapshot.next_chunk().expect("no damage"), None);
}

/// Each frame is valid, but the last one belongs to a log with one more byte of records.
#[test]
fn gap_inside_a_segment_is_reported_at_its_frame() {
    const LAST_FRAME: usize = 200;
    let (disk, directory) = disk_with(&decode(SEGMENT_HEADER));
    let (journal, _) = Journal::open(&directory, options()).expect("a valid header");
    journal.append(StreamId(1), b"first");
    journal.append(StreamId(2), b"a");
    journal.step().expect("a disk without faults");
    let mut bytes = read(&disk, SEGMENT);
    bytes.resize(LAST_FRAME, 0);
    bytes.extend(&decode(FRAMES)[LAST_FRAME - 64..]);

    let (disk, directory) = disk_with(&bytes);
    match Journal::open(&directory, options()).err() {
        Some(OpenError::Damaged {
            path,
            offset,
            detail,
        }) => {
            assert_eq!((path, offset), (disk.path(SEGMENT), LAST_FRAME as u64));
            assert_eq!(detail, "the next record is at 31");
        }
        other => panic!("{other:?}"),
    }
}
