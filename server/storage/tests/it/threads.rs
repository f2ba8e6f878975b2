//! The journal's own threads on a simulated disk: when they write and sync, and what they notice.

use std::{
    io,
    sync::{Arc, RwLock},
    time::{Duration, Instant},
};

use tokio::time::{sleep, timeout};
use trandb_storage::{
    DataDir, DiskState, Fsync, Journal, JournalDriver, JournalOptions, Position, StreamId,
    disk::{Disk, DiskFile, SimulatedDisk},
};

const STREAM: StreamId = StreamId(1);
const SECOND: Duration = Duration::from_secs(1);
const TEST_TIMEOUT: Duration = Duration::from_mins(1);
/// No test fills a segment with small records. A full segment is synced under every policy.
const SEGMENT_BYTES: u64 = 64 << 10;
const RELAXED: [Fsync; 2] = [Fsync::EverySecond, Fsync::Never];

fn open(disk: impl Disk, fsync: Fsync, driver: JournalDriver) -> Journal {
    let directory = DataDir::on_disk(Arc::new(disk)).expect("no fault");
    let options = JournalOptions {
        fsync,
        segment_bytes: SEGMENT_BYTES,
        driver,
        ..JournalOptions::default()
    };
    Journal::open(&directory, options).expect("no fault").0
}

/// Returns a journal whose allocator has prepared the next segment.
async fn start(disk: impl Disk, fsync: Fsync) -> Journal {
    let journal = open(disk, fsync, JournalDriver::Threads);
    eventually("a spare segment", || {
        journal.stats().log_bytes > SEGMENT_BYTES
    })
    .await;
    journal
}

async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + TEST_TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "never: {what}");
        sleep(Duration::from_millis(5)).await;
    }
}

/// Returns the end of the log that the next process would find after `crash`.
fn end_after(disk: &SimulatedDisk, crash: fn(&SimulatedDisk)) -> Position {
    let copy = disk.duplicate();
    crash(&copy);
    open(copy, Fsync::Never, JournalDriver::Owner).end()
}

/// Appends a record, and waits until it would survive a crash of the process.
async fn write(disk: &SimulatedDisk, journal: &Journal) -> Position {
    let position = journal.append(STREAM, b"record");
    eventually("the record is written", || {
        end_after(disk, SimulatedDisk::restart_process) >= position
    })
    .await;
    position
}

#[tokio::test]
async fn answered_records_survive_a_power_cut() {
    for seed in 0..3 {
        let disk = SimulatedDisk::new(seed);
        let journal = start(disk.clone(), Fsync::Always).await;
        for batch in 1..8 {
            let positions: Vec<_> = (0..batch)
                .map(|_| journal.append(STREAM, &[7; 3_000]))
                .collect();
            for position in positions {
                let answered = timeout(TEST_TIMEOUT, journal.wait_durable(position)).await;
                answered.expect("a sync").expect("no fault");
                assert!(end_after(&disk, SimulatedDisk::crash) >= position);
            }
        }
    }
}

/// The writer decides about a sync before each write, so the order of events proves it on any machine.
#[tokio::test]
async fn everysec_syncs_every_second_under_load() {
    let disk = SimulatedDisk::new(1);
    let journal = start(disk.clone(), Fsync::EverySecond).await;
    for _ in 0..2 {
        let (first, written_at) = (write(&disk, &journal).await, Instant::now());
        while written_at.elapsed() < SECOND {
            journal.append(STREAM, b"");
            sleep(Duration::from_millis(1)).await;
        }
        // The second of these writes begins after that second, and has ended before the third.
        for _ in 0..3 {
            write(&disk, &journal).await;
        }
        assert!(journal.durable() >= first);
        assert!(end_after(&disk, SimulatedDisk::crash) >= first);
    }
}

#[tokio::test]
async fn everysec_syncs_the_last_record() {
    let disk = SimulatedDisk::new(1);
    let journal = start(disk.clone(), Fsync::EverySecond).await;
    let last = journal.append(STREAM, b"record");
    eventually("a sync", || journal.durable() >= last).await;
}

/// A busy machine delays some of the records. A writer that waits for its next sync delays all.
#[tokio::test]
async fn relaxed_policies_write_long_before_they_sync() {
    for fsync in RELAXED {
        let disk = SimulatedDisk::new(1);
        let journal = start(disk.clone(), fsync).await;
        let mut is_prompt = false;
        for _ in 0..30 {
            write(&disk, &journal).await;
            let position = journal.append(STREAM, b"record");
            sleep(Duration::from_millis(50)).await;
            is_prompt = end_after(&disk, SimulatedDisk::restart_process) >= position;
            if is_prompt {
                break;
            }
        }
        assert!(is_prompt, "{fsync:?}");
    }
}

#[tokio::test]
async fn relaxed_policies_sync_on_request_and_at_the_end() {
    for fsync in RELAXED {
        let disk = SimulatedDisk::new(1);
        let journal = start(disk.clone(), fsync).await;
        let requested = write(&disk, &journal).await;
        let synced = timeout(TEST_TIMEOUT, journal.sync_to(requested)).await;
        synced.expect("a sync").expect("no fault");
        assert!(journal.durable() >= requested, "{fsync:?}");

        let last = journal.append(STREAM, b"record");
        journal.close().await.expect("no fault");
        assert_eq!(journal.durable(), last, "{fsync:?}");
        assert_eq!(end_after(&disk, SimulatedDisk::crash), last, "{fsync:?}");
    }
}

#[tokio::test]
async fn failed_sync_fails_the_journal_under_every_policy() {
    for fsync in [Fsync::Always, Fsync::EverySecond, Fsync::Never] {
        let disk = SimulatedDisk::new(1);
        let journal = start(disk.clone(), fsync).await;
        disk.fail_sync_after(0);
        let position = journal.append(STREAM, b"record");
        if fsync == Fsync::Never {
            journal.close().await.expect_err("the last sync fails");
        }
        let failure = timeout(TEST_TIMEOUT, journal.failed()).await;
        assert!(!failure.expect("noticed").is_gone(), "{fsync:?}");
        assert!(journal.sync_to(position).await.is_err(), "{fsync:?}");
    }
}

#[tokio::test]
async fn full_disk_ends_by_itself() {
    let disk = SimulatedDisk::new(1);
    let journal = start(disk.clone(), Fsync::Always).await;
    disk.set_free_bytes(0);
    journal.hold_reserve(|| 10_000);
    let waiting = journal.append(STREAM, &vec![7; 150_000]);
    let refused = timeout(TEST_TIMEOUT, journal.reserve(100, 0)).await;
    assert!(refused.expect("an answer").is_err());
    assert_eq!(journal.disk_state(), DiskState::Full);

    disk.set_free_bytes(1 << 20);
    eventually("writes go on", || {
        journal.disk_state() == DiskState::Healthy && journal.durable() == waiting
    })
    .await;
}

#[tokio::test]
async fn removed_file_is_noticed_under_load() {
    let disk = SimulatedDisk::new(1);
    let journal = start(disk.clone(), Fsync::Always).await;
    // Each record wakes the allocator.
    let append = async || {
        let position = journal.append(STREAM, &[7; 5_000]);
        journal.release(STREAM, position);
        sleep(Duration::from_millis(20)).await;
        journal.wait_durable(position).await
    };
    let started_at = Instant::now();
    while started_at.elapsed() < SECOND * 5 / 4 {
        append().await.expect("all files are there");
    }
    // Each new segment would write `FORMAT` again.
    disk.remove("LOCK").expect("it exists");
    let noticed = timeout(TEST_TIMEOUT, async { while append().await.is_ok() {} });
    noticed.await.expect("a failure");
    assert!(journal.failed().await.is_gone());
}

#[tokio::test]
async fn durable_end_is_recorded_without_a_stop() {
    let disk = SimulatedDisk::new(1);
    let journal = start(disk.clone(), Fsync::Always).await;
    let end = journal.append(STREAM, b"record").0.to_string();
    let is_recorded = || journal.directory().property("log-end").as_ref() == Some(&end);
    eventually("the end is recorded", is_recorded).await;
}

/// The calls that hang on a [`BlockingDisk`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Call {
    Write,
    Sync,
}

/// Blocks one kind of calls while the test holds the write lock.
#[derive(Clone)]
struct Gate(Call, Arc<RwLock<()>>);

impl Gate {
    fn pass(&self, call: Call) {
        if call == self.0 {
            drop(self.1.read());
        }
    }

    fn guard(&self, file: Box<dyn DiskFile>) -> Box<dyn DiskFile> {
        Box::new(BlockingFile(file, self.clone()))
    }
}

/// A disk whose calls really block, unlike those of a stalled [`SimulatedDisk`].
struct BlockingDisk(SimulatedDisk, Gate);

struct BlockingFile(Box<dyn DiskFile>, Gate);

/// Implements methods by those of the first field.
macro_rules! forward {
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($argument: $type),*) -> $result {
            self.0.$name($($argument),*)
        })*
    };
}

impl Disk for BlockingDisk {
    forward! {
        path(name: &str) -> String;
        create_dir(name: &str) -> io::Result<()>;
        rename(from: &str, to: &str) -> io::Result<()>;
        link(from: &str, to: &str) -> io::Result<()>;
        remove(name: &str) -> io::Result<()>;
        list(folder: &str) -> io::Result<Vec<String>>;
        sync_dir(folder: &str) -> io::Result<()>;
        identity(name: &str) -> io::Result<(u64, u64)>;
        free_bytes() -> io::Result<u64>;
        reserve_bytes() -> io::Result<u64>;
        resize_reserve(bytes: u64) -> io::Result<()>;
        random() -> u64;
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(self.1.guard(self.0.create(name)?))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(self.1.guard(self.0.open(name)?))
    }
}

impl DiskFile for BlockingFile {
    forward! {
        size() -> io::Result<u64>;
        identity() -> io::Result<(u64, u64)>;
        read_at(offset: u64, bytes: &mut [u8]) -> io::Result<usize>;
        try_lock() -> io::Result<bool>;
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.1.pass(Call::Write);
        self.0.write_at(offset, bytes)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.1.pass(Call::Sync);
        self.0.sync_data()
    }
}

#[tokio::test]
async fn blocked_call_of_either_thread_is_a_stall() {
    let stall = async |call, is_allocation| {
        let gate = Gate(call, Arc::default());
        let disk = BlockingDisk(SimulatedDisk::new(1), gate.clone());
        let journal = start(disk, Fsync::Always).await;
        let blocked = gate.1.write();
        let use_disk = async {
            if is_allocation {
                drop(journal.reserve(1 << 18, 0).await);
            } else {
                journal.append(STREAM, b"record");
            }
            std::future::pending::<()>().await;
        };
        let about = format!("{call:?} stalls, of the allocator: {is_allocation}");
        tokio::select! {
            () = use_disk => {}
            () = eventually(&about, || journal.disk_state() == DiskState::Stalled) => {}
        }
        drop(blocked);
        eventually("it ends", || journal.disk_state() == DiskState::Healthy).await;
    };
    tokio::join!(
        stall(Call::Write, false),
        stall(Call::Sync, false),
        stall(Call::Write, true),
        stall(Call::Sync, true),
    );
}
