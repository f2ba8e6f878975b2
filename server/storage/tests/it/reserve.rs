//! The reserve, on a disk whose free space another process takes as soon as there is any.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use trandb_storage::{
    DataDir, DiskState, Journal, JournalDriver, JournalOptions, SnapshotError, StreamId,
    disk::SimulatedDisk,
};

use crate::model::poll;

const SEGMENT_BYTES: u64 = 16 << 10;
const RECORD: [u8; 100] = [7; 100];
const STREAMS: u64 = 4;

/// An owner whose streams share the data equally.
struct Owner {
    disk: SimulatedDisk,
    journal: Journal,
    data_bytes: Arc<AtomicU64>,
    records: u64,
    /// Whether another process takes the space that a snapshot frees.
    has_rival: bool,
}

impl Owner {
    fn open(disk: &SimulatedDisk, data_bytes: u64) -> Self {
        let directory = DataDir::on_disk(Arc::new(disk.clone())).expect("no fault");
        let options = JournalOptions {
            segment_bytes: SEGMENT_BYTES,
            log_bytes: 4 * SEGMENT_BYTES,
            driver: JournalDriver::Owner,
            ..JournalOptions::default()
        };
        Self {
            disk: disk.clone(),
            journal: Journal::open(&directory, options).expect("no fault").0,
            data_bytes: Arc::new(data_bytes.into()),
            records: 0,
            has_rival: false,
        }
    }

    /// Returns an owner that has filled a disk of `bytes` with data.
    fn fill(bytes: u64) -> Self {
        let disk = SimulatedDisk::new(1);
        disk.set_free_bytes(bytes);
        let mut owner = Self::open(&disk, 0);
        owner.hold_reserve();
        while !owner.journal.is_disk_full() {
            owner.data_bytes.fetch_add(100, Ordering::Relaxed);
            assert!(owner.append());
            owner.write_due_snapshots().expect("the reserve has room");
        }
        owner
    }

    fn hold_reserve(&self) {
        let data_bytes = Arc::clone(&self.data_bytes);
        self.journal
            .hold_reserve(move || data_bytes.load(Ordering::Relaxed));
        self.step();
    }

    fn data_bytes(&self) -> u64 {
        self.data_bytes.load(Ordering::Relaxed)
    }

    fn step(&self) {
        self.journal.step().expect("a full disk is no failure");
    }

    /// Appends a record. Returns `false` if it is refused.
    fn append(&mut self) -> bool {
        let Some(space) = self.journal.try_reserve(RECORD.len(), 512) else {
            return false;
        };
        self.records += 1;
        self.journal
            .append(StreamId(self.records % STREAMS), &RECORD);
        drop(space);
        self.step();
        true
    }

    fn write_snapshot(&self, stream: StreamId) -> Result<(), SnapshotError> {
        let mut snapshot = self.journal.begin_snapshot(stream, self.journal.end())?;
        // A chunk of 988 bytes takes 1,000.
        for _ in 0..self.data_bytes() / STREAMS / 1000 {
            snapshot.write_chunk(&[0; 988])?;
            self.step();
        }
        snapshot.finish()?;
        if self.has_rival {
            self.disk.set_free_bytes(0);
        }
        Ok(())
    }

    fn write_due_snapshots(&self) -> Result<(), SnapshotError> {
        while let Some(stream) = poll(self.journal.wait_snapshot_due()) {
            self.write_snapshot(stream)?;
            self.step();
        }
        self.step();
        Ok(())
    }

    /// Appends records that add no data, several segments of them.
    fn keep_logging(&mut self) {
        self.has_rival = true;
        for number in 0..1_000 {
            self.disk.set_free_bytes(0);
            assert!(self.append(), "record {number} is refused");
            self.write_due_snapshots().expect("the reserve has room");
        }
        self.has_rival = false;
    }
}

#[test]
fn log_is_used_again_on_a_full_disk() {
    for kibibytes in (48..400).step_by(37) {
        let mut owner = Owner::fill(kibibytes << 10);
        owner.keep_logging();

        let (disk, data_bytes) = (owner.disk.clone(), owner.data_bytes());
        drop(owner);
        disk.crash();
        disk.set_free_bytes(0);
        let mut owner = Owner::open(&disk, data_bytes);
        let directory = owner.journal.directory();
        directory
            .set_property("a", "b")
            .expect("the reserve has room");
        owner.hold_reserve();
        owner.keep_logging();
    }
}

#[test]
fn deleting_a_part_of_the_data_ends_a_full_disk() {
    let mut owner = Owner::fill(400 << 10);
    owner.keep_logging();
    assert_eq!(owner.journal.disk_state(), DiskState::Full);
    owner
        .data_bytes
        .store(owner.data_bytes() * 3 / 4, Ordering::Relaxed);
    for _ in 0..STREAMS {
        assert!(owner.append());
    }
    owner.write_due_snapshots().expect("the reserve has room");
    assert_eq!(owner.journal.disk_state(), DiskState::Healthy);
}

/// The log is too short to make any snapshot due.
#[test]
fn snapshots_of_deleted_data_are_replaced_while_the_reserve_is_short() {
    let mut owner = Owner::open(&SimulatedDisk::new(1), 80_000);
    for stream in (0..STREAMS).map(StreamId) {
        owner.write_snapshot(stream).expect("space");
    }
    owner.disk.set_free_bytes(15_000);
    owner.hold_reserve();
    assert_eq!(owner.journal.disk_state(), DiskState::Full);
    for _ in 0..STREAMS {
        assert!(owner.append());
    }
    owner.data_bytes.store(40_000, Ordering::Relaxed);
    owner.step();
    owner.write_due_snapshots().expect("half the size fits");
    assert_eq!(owner.journal.disk_state(), DiskState::Healthy);
}

#[test]
fn received_snapshot_leaves_the_reserve_to_the_other_streams() {
    let mut owner = Owner::fill(200 << 10);
    owner.disk.set_free_bytes(0);
    assert!(owner.journal.stats().reserve_bytes > 10_000);
    let begun = owner
        .journal
        .begin_snapshot(StreamId(9), owner.journal.end());
    let mut received = begun.expect("the reserve has room");
    received.mark_as_received();
    assert!(received.write_chunk(&[0; 5_000]).is_err());
    drop(received);
    owner.step();
    owner.keep_logging();
}

/// As when a release without a reserve has filled the disk.
#[test]
fn log_without_a_reserve_goes_on_once_space_is_freed() {
    let mut owner = Owner::open(&SimulatedDisk::new(1), 40_000);
    owner.step();
    owner.disk.set_free_bytes(0);
    owner.hold_reserve();
    assert_eq!(owner.journal.disk_state(), DiskState::Full);
    while owner.append() {}
    assert!(owner.records > 150, "two segments were allocated");
    assert!(owner.write_due_snapshots().is_err());
    let unchanged = owner.journal.directory().set_property("log", "begun");
    unchanged.expect("nothing is written");

    owner.disk.set_free_bytes(60_000);
    owner.step();
    owner.write_due_snapshots().expect("space");
    assert_eq!(owner.journal.disk_state(), DiskState::Healthy);
    owner.keep_logging();
}

#[test]
fn reserve_follows_the_data_up_and_down() {
    let owner = Owner::open(&SimulatedDisk::new(1), 0);
    owner.hold_reserve();
    for data_bytes in [100_000, 30_000, 0, 50_000] {
        owner.data_bytes.store(data_bytes, Ordering::Relaxed);
        owner.step();
        let held = owner.journal.stats().reserve_bytes;
        let expected = data_bytes + SEGMENT_BYTES / 8..=data_bytes + SEGMENT_BYTES / 4;
        assert!(expected.contains(&held), "{held} for {data_bytes}");
    }
}

/// The replicas that follow a checkpoint write new snapshots, and the shared ones stay.
#[test]
fn checkpoint_leaves_room_for_new_snapshots() {
    let owner = Owner::fill(100 * SEGMENT_BYTES);
    let write_with = |free_bytes| {
        owner.disk.set_free_bytes(1 << 30);
        let checkpoint = owner.journal.begin_checkpoint().expect("no fault");
        owner.disk.set_free_bytes(free_bytes);
        checkpoint.write()
    };
    assert!(write_with(owner.data_bytes() * 3 / 4).is_err());
    assert!(write_with(2 * owner.data_bytes()).is_ok());
}
