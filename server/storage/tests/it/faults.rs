//! A full disk, a stalled disk, a failed sync, and a log that must stay short.

use std::{cell::RefCell, error::Error, fmt, sync::Arc, time::Duration};

use tracing::{Event, Metadata, Subscriber, field::Field, span};
use trandb_storage::{
    DataDir, DiskFull, DiskState, Fsync, Journal, JournalDriver, JournalOptions, OpenError,
    Position, SnapshotWriter, StreamId,
    disk::{Disk as _, SimulatedDisk},
};

use crate::model::poll;

const SEGMENT_BYTES: u64 = 4096;

fn open(disk: &SimulatedDisk, fsync: Fsync) -> Journal {
    open_driven(disk, fsync, JournalDriver::Owner)
}

fn open_driven(disk: &SimulatedDisk, fsync: Fsync, driver: JournalDriver) -> Journal {
    let directory = DataDir::on_disk(Arc::new(disk.clone())).expect("a disk without faults");
    let options = JournalOptions {
        fsync,
        segment_bytes: SEGMENT_BYTES,
        log_bytes: 4 * SEGMENT_BYTES,
        driver,
    };
    let opened = Journal::open(&directory, options);
    opened.expect("a disk without faults").0
}

#[test]
fn full_disk_refuses_reservations_until_it_has_space() {
    let disk = SimulatedDisk::new(1);
    let journal = open(&disk, Fsync::Always);
    journal.step().expect("space");
    disk.set_free_bytes(0);
    let record = [7; 100];
    let mut accepted = 0;
    while let Some(_space) = journal.try_reserve(record.len(), 0) {
        journal.append(StreamId(1), &record);
        accepted += 1;
        assert!(accepted < 1000, "two segments have no room for them");
    }
    let end = journal.end();
    journal.step().expect("a full disk is no failure");
    assert_eq!(journal.durable(), end, "{accepted} records have no room");
    let refused = poll(journal.reserve(record.len(), 0));
    assert!(matches!(refused, Some(Err(DiskFull))));
    assert_eq!(journal.disk_state(), DiskState::Full);
    assert!(
        accepted > 40,
        "one segment and a part of another had room, not {accepted} records"
    );

    // Without a reservation a record waits for space.
    let waiting = journal.append(StreamId(1), &[8; 5000]);
    journal.step().expect("a full disk is no failure");
    assert!(poll(journal.wait_durable(waiting)).is_none());
    assert!(poll(journal.wait_durable(end)).is_some());

    disk.set_free_bytes(1 << 20);
    journal.step().expect("space");
    assert!(matches!(poll(journal.wait_durable(waiting)), Some(Ok(()))));
    assert!(journal.try_reserve(record.len(), 0).is_some());
}

/// The log is far shorter than the length at which snapshots become due.
#[test]
fn snapshots_free_space_on_a_full_disk() {
    let disk = SimulatedDisk::new(1);
    let journal = open(&disk, Fsync::Always);
    journal.step().expect("space");
    disk.set_free_bytes(SEGMENT_BYTES / 2);
    let fill = || {
        let mut accepted = 0;
        while let Some(_space) = journal.try_reserve(100, 0) {
            journal.append(StreamId(accepted % 3), &[0; 100]);
            journal.step().expect("a full disk is no failure");
            accepted += 1;
        }
        accepted
    };
    assert!(poll(journal.wait_snapshot_due()).is_none());
    for _ in 0..5 {
        assert!(fill() > 10);
        while let Some(stream) = poll(journal.wait_snapshot_due()) {
            let snapshot = journal.begin_snapshot(stream, journal.end());
            snapshot.and_then(SnapshotWriter::finish).expect("space");
            journal.step().expect("a full disk is no failure");
        }
    }
}

#[test]
fn first_records_need_space() {
    for driver in [JournalDriver::Owner, JournalDriver::Threads] {
        let disk = SimulatedDisk::new(1);
        let journal = open_driven(&disk, Fsync::Never, driver);
        journal.append(StreamId(1), &[0; 5000]);
        journal.sync_first_records().expect("space");
        disk.set_free_bytes(0);
        journal.append(StreamId(1), &[0; 10_000]);
        let refused = journal.sync_first_records();
        assert!(matches!(refused, Err(OpenError::DiskFull { .. })));
    }
}

#[tokio::test(start_paused = true)]
async fn call_that_does_not_return_is_a_stall() {
    for fsync in [Fsync::Always, Fsync::EverySecond, Fsync::Never] {
        let disk = SimulatedDisk::new(1);
        let journal = open(&disk, fsync);
        let state_after = async |seconds| {
            journal.step().expect("a stall is no failure");
            tokio::time::advance(Duration::from_secs(seconds)).await;
            journal.step().expect("a stall is no failure");
            journal.disk_state()
        };
        disk.set_stalled(true);
        assert_eq!(state_after(5).await, DiskState::Healthy, "no call yet");
        let position = journal.append(StreamId(1), b"record");
        assert_eq!(state_after(1).await, DiskState::Healthy);
        assert_eq!(state_after(1).await, DiskState::Stalled);
        assert!(poll(journal.sync_to(position)).is_none());
        assert_eq!(state_after(60).await, DiskState::Stalled);
        assert!(journal.durable() < position);

        disk.set_stalled(false);
        assert_eq!(state_after(0).await, DiskState::Healthy);
        assert_eq!(journal.durable(), position);
    }
}

#[test]
fn failed_sync_is_final() {
    let disk = SimulatedDisk::new(1);
    let journal = open(&disk, Fsync::Always);
    journal.step().expect("no fault");
    assert!(poll(journal.failed()).is_none());

    let position = journal.append(StreamId(1), b"lost");
    disk.fail_sync_after(0);
    let error = journal.step().expect_err("the sync fails");
    assert!(error.source().is_none(), "the text has it already");
    let error = error.to_string();
    assert!(
        error.starts_with("cannot sync simulated/log/00000001.segment"),
        "{error}"
    );
    assert!(poll(journal.failed()).is_some());
    for _ in 0..2 {
        assert!(journal.step().is_err(), "a second sync proves nothing");
        assert!(journal.durable() < position);
        assert!(matches!(poll(journal.wait_durable(position)), Some(Err(_))));
    }
}

/// After a failed sync the page cache still returns the records, and a second sync does nothing. What
/// the next process reads there must be on disk before it is used.
#[test]
fn records_of_a_failed_sync_are_written_again() {
    for seed in 0..20 {
        let disk = SimulatedDisk::new(seed);
        let journal = open(&disk, Fsync::Always);
        journal.step().expect("no fault");
        journal.append(StreamId(1), &[1; 3000]);
        disk.fail_sync_after(0);
        journal.step().expect_err("the sync fails");
        drop(journal);

        disk.restart_process();
        let journal = open(&disk, Fsync::Always);
        let durable = journal.durable();
        assert!(
            durable > Position::default(),
            "the page cache holds the record"
        );
        drop(journal);

        disk.crash();
        assert_eq!(open(&disk, Fsync::Always).durable(), durable, "seed {seed}");
    }
}

#[test]
fn snapshots_keep_the_log_short() {
    let journal = open(&SimulatedDisk::new(1), Fsync::Never);
    // A stream that is quiet now holds back the oldest segment.
    journal.append(StreamId(9), b"old");
    let mut snapshots = 0;
    for number in 0..2000 {
        journal.append(StreamId(number % 3), &[0; 100]);
        journal.step().expect("no fault");
        while let Some(stream) = poll(journal.wait_snapshot_due()) {
            let snapshot = journal.begin_snapshot(stream, journal.end());
            snapshot.and_then(SnapshotWriter::finish).expect("no fault");
            journal.step().expect("no fault");
            snapshots += 1;
        }
        let length = journal.stats().log_bytes;
        assert!(
            length <= 6 * SEGMENT_BYTES,
            "{length} bytes after {number} records"
        );
    }
    assert!((10..100).contains(&snapshots), "{snapshots} snapshots");
}

#[test]
fn relaxed_policies_do_not_wait() {
    for fsync in [Fsync::EverySecond, Fsync::Never] {
        let journal = open(&SimulatedDisk::new(1), fsync);
        let position = journal.append(StreamId(1), b"record");
        assert!(journal.is_durable(position));
        journal.step().expect("no fault");
        assert!(journal.durable() < position, "{fsync:?} has synced");
        assert!(poll(journal.sync_to(position)).is_none());
        journal.step().expect("no fault");
        assert_eq!(journal.durable(), position);
    }
}

#[test]
fn records_after_the_end_are_never_durable() {
    for fsync in [Fsync::Always, Fsync::Never] {
        let journal = open(&SimulatedDisk::new(1), fsync);
        poll(journal.close())
            .expect("closed at once")
            .expect("no fault");
        let position = journal.append(StreamId(1), b"late");
        assert!(matches!(poll(journal.wait_durable(position)), Some(Err(_))));
        assert_eq!(journal.end(), Position::default());
    }
}

#[test]
fn relaxed_policies_wait_beyond_16_mib() {
    for fsync in [Fsync::EverySecond, Fsync::Never] {
        let journal = open(&SimulatedDisk::new(1), fsync);
        let written = journal.append(StreamId(1), &[0; 100]);
        journal.step().expect("no fault");
        let limit = Position(written.0 + (16 << 20));
        let beyond = journal.append(StreamId(1), &vec![0; 16 << 20]);
        assert!(journal.is_durable(limit), "{fsync:?}");
        assert!(!journal.is_durable(Position(limit.0 + 1)), "{fsync:?}");
        assert!(poll(journal.wait_durable(beyond)).is_none(), "{fsync:?}");
    }
}

/// A disk that is slow at every call has not stalled.
#[tokio::test(start_paused = true)]
async fn calls_that_return_in_time_are_no_stall() {
    let disk = SimulatedDisk::new(1);
    let journal = open(&disk, Fsync::Always);
    for _ in 0..3 {
        disk.set_stalled(true);
        journal.append(StreamId(1), b"record");
        journal.step().expect("a stall is no failure");
        tokio::time::advance(Duration::from_millis(1_999)).await;
        journal.step().expect("a stall is no failure");
        assert_eq!(journal.disk_state(), DiskState::Healthy);
        disk.set_stalled(false);
        journal.step().expect("no fault");
    }
}

fn write_snapshot(journal: &Journal, stream: StreamId, bytes: usize) -> bool {
    let begun = journal.begin_snapshot(stream, journal.end());
    let written = begun.and_then(|mut snapshot| {
        snapshot.write_chunk(&vec![7; bytes])?;
        snapshot.finish()
    });
    written.is_ok()
}

#[test]
fn any_failed_sync_of_a_snapshot_is_reported() {
    // A large snapshot is also synced while it is written.
    for (bytes, successes) in [(10, 0), (3 << 20, 0), (3 << 20, 1)] {
        let disk = SimulatedDisk::new(1);
        let journal = open(&disk, Fsync::Always);
        journal.append(StreamId(1), b"record");
        journal.step().expect("no fault");
        disk.fail_sync_after(successes);
        assert!(!write_snapshot(&journal, StreamId(1), bytes), "{bytes}");
        assert_eq!(disk.list("snapshots").expect("a folder"), [""; 0]);
        journal.step().expect("the log is unharmed");
    }
}

#[test]
fn failed_allocation_is_no_full_disk() {
    let disk = SimulatedDisk::new(1);
    let journal = open(&disk, Fsync::Always);
    disk.fail_sync_after(0);
    let failure = journal.step().expect_err("the spare segment is not synced");
    assert_eq!(failure.action, "allocate");
}

/// The log may grow as large as the snapshots. Shorter rounds would write all data again and again.
#[test]
fn directory_holds_one_snapshot_of_each_stream_and_as_much_log() {
    const SNAPSHOT_BYTES: usize = 20_000;
    let disk = SimulatedDisk::new(1);
    let journal = open(&disk, Fsync::Never);
    let bytes_in = |folder| -> u64 {
        let names = disk.list(folder).expect("a folder").into_iter();
        let files = names.map(|name| disk.open(&format!("{folder}/{name}")));
        files
            .map(|file| file?.size())
            .sum::<Result<_, _>>()
            .expect("files")
    };
    let mut log_bytes_max = 0;
    for number in 0..600 {
        journal.append(StreamId(number % 3), &[0; 500]);
        journal.step().expect("no fault");
        while let Some(stream) = poll(journal.wait_snapshot_due()) {
            assert!(write_snapshot(&journal, stream, SNAPSHOT_BYTES));
            journal.step().expect("no fault");
        }
        journal.step().expect("no fault");
        let stats = journal.stats();
        assert_eq!(
            (stats.log_bytes, stats.snapshot_bytes),
            (bytes_in("log"), bytes_in("snapshots"))
        );
        log_bytes_max = stats.log_bytes.max(log_bytes_max);
    }
    assert_eq!(disk.list("snapshots").expect("a folder").len(), 3);
    let data_bytes = bytes_in("snapshots");
    let expected = data_bytes - SEGMENT_BYTES..=data_bytes + 2 * SEGMENT_BYTES;
    assert!(expected.contains(&log_bytes_max), "{log_bytes_max}");
}

#[test]
fn start_deletes_unfinished_and_replaced_files() {
    let disk = SimulatedDisk::new(1);
    let journal = open(&disk, Fsync::Always);
    journal.append(StreamId(1), &[0; 100]);
    assert!(write_snapshot(&journal, StreamId(1), 10));
    drop(journal);
    let files = || ["log", "snapshots"].map(|folder| disk.list(folder).expect("a folder"));
    let before = files();
    // By name, the older snapshots come before and after the latest one, at 112.
    for leftover in [
        "log/00000009.segment.new",
        "snapshots/1-200.snapshot.new",
        "snapshots/1-100.snapshot",
        "snapshots/1-99.snapshot",
    ] {
        disk.create(leftover).expect("no fault");
    }
    assert!(open(&disk, Fsync::Always).stats().snapshot_bytes > 0);
    assert_eq!(files(), before);
}

#[test]
fn directory_on_any_disk_belongs_to_one_process() {
    let disk = SimulatedDisk::new(1);
    let journal = open(&disk, Fsync::Always);
    let second = || DataDir::on_disk(Arc::new(disk.clone()));
    assert!(matches!(second(), Err(OpenError::InUse { .. })));
    drop(journal);
    second().expect("it is free again");
}

/// The snapshot's own position is durable already, and nothing else asks for a sync.
#[test]
fn snapshot_syncs_the_records_that_it_depends_on() {
    let journal = open_driven(&SimulatedDisk::new(1), Fsync::Never, JournalDriver::Threads);
    let own = journal.append(StreamId(1), b"replaced");
    journal.sync_first_records().expect("space");
    let mut snapshot = journal.begin_snapshot(StreamId(1), own).expect("space");
    let later = journal.append(StreamId(1), b"later");
    snapshot.depend_on(later);
    snapshot.depend_on(own);
    snapshot.finish().expect("space");
    assert_eq!(journal.durable(), later);
}

thread_local! {
    static LOGGED: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Keeps the fields of each event in [`LOGGED`] of its thread.
struct Recorder;

impl Subscriber for Recorder {
    fn event(&self, event: &Event<'_>) {
        event.record(&mut |_: &Field, text: &dyn fmt::Debug| {
            LOGGED.with_borrow_mut(|lines| lines.push(format!("{text:?}")));
        });
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event()
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[tokio::test(start_paused = true)]
async fn start_and_end_of_each_stall_are_logged_once() {
    tracing::subscriber::set_global_default(Recorder).expect("the only one");
    let disk = SimulatedDisk::new(1);
    let journal = open(&disk, Fsync::Always);
    for _ in 0..2 {
        journal.append(StreamId(1), b"record");
        for (is_stalled, expected) in [(true, "is stalled"), (false, "responds again")] {
            LOGGED.take();
            disk.set_stalled(is_stalled);
            for _ in 0..5 {
                journal.step().expect("a stall is no failure");
                tokio::time::advance(Duration::from_secs(1)).await;
            }
            let lines = LOGGED.take();
            assert!(
                matches!(&lines[..], [line] if line.contains(expected)),
                "{lines:?}"
            );
        }
    }
}
