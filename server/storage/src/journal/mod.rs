//! The journal: a write-ahead log that all streams share.

use std::{
    fmt,
    sync::{Arc, atomic::Ordering},
    thread::{self, JoinHandle},
    time::Duration,
};

use self::shared::Shared;
use crate::{
    DataDir, DiskFull, JournalFailed, OpenError, Position, SnapshotError, SnapshotReader, StreamId,
};

mod calls;
mod checkpoint;
mod extent;
mod format;
mod log;
mod reader;
mod remains;
mod replaced_part;
mod replay;
mod scan;
mod segment_file;
mod segments;
mod shared;
mod snapshot_writer;
mod streams;

pub use checkpoint::Checkpoint;
pub use remains::Remains;
pub use replay::{JournalReplay, Record, ReplayStep};
pub use snapshot_writer::SnapshotWriter;

/// When the journal calls `fdatasync`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Fsync {
    /// Before a record counts as durable.
    #[default]
    Always,
    /// Once a second: a crash of the machine may lose the latest second.
    EverySecond,
    /// When a segment is full, and on close. Otherwise the kernel decides.
    Never,
}

/// The caller of [`Journal::step`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum JournalDriver {
    /// Threads of the journal.
    #[default]
    Threads,
    /// The owner, so that a simulation is deterministic.
    Owner,
}

/// The condition of a journal's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum DiskState {
    /// The disk responds and has space.
    #[default]
    Healthy,
    /// Records that add data must be refused: see [`Journal::is_disk_full`].
    Full,
    /// A write or sync has not returned for 2 s. The disk may be full as well.
    Stalled,
}

/// Settings of a [`Journal`].
#[derive(Debug, Clone)]
pub struct JournalOptions {
    /// When records are synced.
    pub fsync: Fsync,
    /// Size of a segment file. It must stay the same for a directory, since a shorter file counts as damaged.
    pub segment_bytes: u64,
    /// Length of the log beyond which snapshots become due. The size of the latest snapshots
    /// replaces it where that is larger.
    pub log_bytes: u64,
    /// The caller of [`Journal::step`].
    pub driver: JournalDriver,
}

impl Default for JournalOptions {
    fn default() -> Self {
        Self {
            fsync: Fsync::default(),
            segment_bytes: 16 << 20,
            log_bytes: 48 << 20,
            driver: JournalDriver::default(),
        }
    }
}

impl JournalOptions {
    fn clamped_segment_bytes(&self) -> usize {
        /// Below this size a segment might have no room for a record beside the streams' table.
        const MIN: u64 = 1024;
        usize::try_from(self.segment_bytes.clamp(MIN, u32::MAX.into())).expect("a u32 fits")
    }
}

/// The write-ahead log of a process. Share it in an `Arc`.
///
/// Appended records wait in memory. A thread writes all that wait and syncs them together. A journal
/// that is dropped is closed too, but an error is only logged.
pub struct Journal {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

/// Space for records, from [`Journal::reserve`]. Hold it until they are appended; dropped, it is free
/// again.
#[must_use = "the space is reserved until this is dropped"]
pub struct Reservation<'a> {
    shared: &'a Shared,
    bytes: u64,
}

/// Figures for monitoring.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JournalStats {
    /// Size of the log's files, in bytes.
    pub log_bytes: u64,
    /// Size of the latest snapshots, in bytes.
    pub snapshot_bytes: u64,
    /// Space held for snapshots on a full disk, in bytes.
    pub reserve_bytes: u64,
    /// Calls of `fdatasync` on the log since the start.
    pub syncs: u64,
    /// Time since the last snapshot of any stream, or since the start.
    pub snapshot_age: Duration,
    /// The condition of the disk.
    pub disk_state: DiskState,
}

impl Journal {
    /// Opens the journal of a data directory. [`JournalReplay`] returns the state that it holds.
    ///
    /// Reads the whole log once, so that damage is found before anything is applied. Records at its
    /// end that were never durable are dropped if they are incomplete. Blocks for the disk.
    pub fn open(
        directory: &DataDir,
        options: JournalOptions,
    ) -> Result<(Self, JournalReplay), OpenError> {
        let (shared, replay) = replay::open(directory, options)?;
        let mut journal = Self {
            shared,
            threads: Vec::new(),
        };
        if journal.shared.options.driver == JournalDriver::Threads {
            journal.spawn("journal writer", Shared::run_writer)?;
            journal.spawn("journal files", Shared::run_allocator)?;
            journal.spawn("journal watch", Shared::run_watchdog)?;
        }
        Ok((journal, replay))
    }

    fn spawn(&mut self, name: &str, run: fn(&Shared)) -> Result<(), OpenError> {
        let shared = Arc::clone(&self.shared);
        let thread = thread::Builder::new().name(name.to_owned());
        let thread = thread.spawn(move || run(&shared));
        let path = self.shared.disk().path("log");
        let thread = thread.map_err(|e| OpenError::io("start a thread for", path, e))?;
        self.threads.push(thread);
        Ok(())
    }

    /// Sets the bytes that may wait in memory while their records are acknowledged. It matters only without
    /// [`Fsync::Always`]. The default is 16 MiB.
    pub fn limit_backlog(&self, bytes: u64) {
        self.shared.backlog_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Reserves space for records of `bytes` in total, or returns `None` if no segment has it yet.
    /// Costs a few atomic operations.
    ///
    /// `left` bytes must remain for records that matter more, at most an eighth of a segment.
    ///
    /// Call it before a command is applied, and hold the reservation until its records are appended.
    /// A record that is appended without it waits in memory while the disk is full, and so does its
    /// [`Journal::wait_durable`].
    pub fn try_reserve(&self, bytes: usize, left: usize) -> Option<Reservation<'_>> {
        let reservation = Reservation::new(&self.shared, bytes);
        self.shared.has_room(left).then_some(reservation)
    }

    /// Like [`Journal::try_reserve`], but waits while segments are allocated.
    pub async fn reserve(&self, bytes: usize, left: usize) -> Result<Reservation<'_>, DiskFull> {
        let shared = &*self.shared;
        let mut progress = shared.progress.subscribe();
        // Held while it waits, so that the allocator counts its bytes.
        let reservation = Reservation::new(shared, bytes);
        if !shared.has_room(left) {
            shared.wake_allocator();
        }
        while !shared.has_room(left) {
            if shared.lacks_segment() {
                return Err(DiskFull);
            }
            let _ = progress.changed().await;
        }
        Ok(reservation)
    }

    /// Appends a record and returns the position after it. Copies the record and never blocks for
    /// the disk. A record has less than 4 GiB.
    ///
    /// A record appended after [`Journal::close`] is dropped. Its position never becomes durable.
    pub fn append(&self, stream: StreamId, record: &[u8]) -> Position {
        Position(self.shared.append(stream, record))
    }

    /// Returns the position after the last record that was appended.
    pub fn end(&self) -> Position {
        Position(self.shared.end())
    }

    /// Returns the position up to which all records are on disk.
    pub fn durable(&self) -> Position {
        Position(self.shared.durable())
    }

    /// Returns whether [`Journal::wait_durable`] would return at once. Costs an atomic load.
    pub fn is_durable(&self, position: Position) -> bool {
        self.shared.is_settled(position.0)
    }

    /// Waits until all records before `position` are durable. Returns at once unless the policy is
    /// [`Fsync::Always`] or the disk is 16 MiB behind.
    pub async fn wait_durable(&self, position: Position) -> Result<(), JournalFailed> {
        self.wait_until(|shared| shared.is_settled(position.0))
            .await
    }

    /// Syncs all records before `position`, whatever the policy.
    pub async fn sync_to(&self, position: Position) -> Result<(), JournalFailed> {
        self.shared.request_sync(position.0);
        self.wait_until(|shared| position.0 <= shared.durable())
            .await
    }

    /// Waits until the journal has failed. The process must end then.
    pub async fn failed(&self) -> JournalFailed {
        self.wait_for(|shared| shared.failure().cloned()).await
    }

    /// Syncs all records, whatever the policy. Blocks for the disk, and fails if that is full: for the
    /// first records of a process, which appends them without a reservation.
    pub fn sync_first_records(&self) -> Result<(), OpenError> {
        if self.shared.sync_through(self.shared.end())? {
            return Ok(());
        }
        Err(OpenError::DiskFull {
            path: self.shared.disk().path("log"),
            bytes: self.shared.segment_bytes as u64,
        })
    }

    async fn wait_until(&self, is_done: impl Fn(&Shared) -> bool) -> Result<(), JournalFailed> {
        if is_done(&self.shared) {
            return Ok(());
        }
        let outcome = move |shared: &Shared| {
            // Read first: the last records may become durable just before the end.
            let end = shared.failure().cloned();
            let end = end.or_else(|| shared.is_closed().then(|| shared.closed_error()));
            is_done(shared).then_some(Ok(())).or(end.map(Err))
        };
        self.wait_for(outcome).await
    }

    /// Calls `outcome` after each progress of the journal, until it returns a value.
    async fn wait_for<T>(&self, outcome: impl Fn(&Shared) -> Option<T>) -> T {
        let mut progress = self.shared.progress.subscribe();
        loop {
            if let Some(outcome) = outcome(&self.shared) {
                return outcome;
            }
            // The sender lives as long as `self`.
            let _ = progress.changed().await;
        }
    }

    /// Tells that a stream needs neither its records before `from` nor its snapshots of earlier
    /// positions. `Position(u64::MAX)` ends the stream. [`SnapshotWriter::finish`] calls it.
    pub fn release(&self, stream: StreamId, from: Position) {
        self.shared.release(stream, from.0, false);
    }

    /// Waits until the log is too long, and returns the stream that needs its oldest records. Call
    /// it again after that stream's snapshot is finished; after a failed one, wait some seconds.
    pub async fn wait_snapshot_due(&self) -> StreamId {
        let mut due = self.shared.snapshot_due.subscribe();
        loop {
            if let Some(stream) = *due.borrow_and_update() {
                return stream;
            }
            let _ = due.changed().await;
        }
    }

    /// Begins a snapshot of the state that all of the stream's records before `position` have led
    /// to. A stream has at most one unfinished snapshot. Blocks for the disk.
    pub fn begin_snapshot(
        &self,
        stream: StreamId,
        position: Position,
    ) -> Result<SnapshotWriter, SnapshotError> {
        SnapshotWriter::create(Arc::clone(&self.shared), stream, position)
    }

    /// Opens the finished snapshot of `stream` at `position`. The caller must not replace it meanwhile. Blocks for the
    /// disk.
    pub fn read_snapshot(
        &self,
        stream: StreamId,
        position: Position,
    ) -> Result<SnapshotReader, OpenError> {
        SnapshotReader::open(self.shared.disk(), stream, position.0)
    }

    /// Begins a copy of the directory with all records so far. Write only one at a time. Blocks for the disk.
    pub fn begin_checkpoint(&self) -> std::io::Result<Checkpoint> {
        Checkpoint::begin(&self.shared)
    }

    /// Returns the directory.
    pub fn directory(&self) -> &DataDir {
        &self.shared.directory
    }

    /// Returns the settings.
    pub fn options(&self) -> &JournalOptions {
        &self.shared.options
    }

    /// Holds enough space from now on to write snapshots on a full disk, so that the log can be used
    /// again. `data_size` returns an upper bound of the size that snapshots of all streams would have
    /// now, and must not block. Call it once, after the data is loaded.
    pub fn hold_reserve(&self, data_size: impl Fn() -> u64 + Send + Sync + 'static) {
        self.shared.data_size.get_or_init(|| Box::new(data_size));
        self.shared.wake_allocator();
    }

    /// Returns whether records that add data must be refused: the disk lacks the space for the
    /// [reserve](Journal::hold_reserve), or for the next segment. Other records still have room.
    pub fn is_disk_full(&self) -> bool {
        self.shared.is_disk_full()
    }

    /// Returns the condition of the disk. Costs a few atomic loads, and never waits for the disk.
    pub fn disk_state(&self) -> DiskState {
        self.shared.disk_state()
    }

    /// Fails the journal, because a snapshot that later records depend on is unusable.
    pub fn fail(&self, cause: impl std::error::Error + Send + Sync + 'static) {
        self.shared
            .fail("write", "snapshots", std::io::Error::other(cause));
    }

    /// Returns figures for monitoring.
    pub fn stats(&self) -> JournalStats {
        self.shared.stats()
    }

    /// Writes and syncs all records, and records the end of the log. Records appended later are dropped.
    pub async fn close(&self) -> Result<(), JournalFailed> {
        if self.shared.options.driver == JournalDriver::Owner {
            return self.shared.finish();
        }
        self.shared.request_close();
        self.wait_for(|it| it.has_ended().then(|| it.check())).await
    }

    /// Writes the waiting records, syncs them under [`Fsync::Always`], and allocates and deletes
    /// segments. Only for [`JournalDriver::Owner`].
    ///
    /// On a [stalled](crate::disk::Disk::is_stalled) disk it only times the stall, by tokio's clock.
    pub fn step(&self) -> Result<(), JournalFailed> {
        self.shared.step()
    }
}

impl fmt::Debug for Journal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Journal")
            .field("directory", &self.shared.directory)
            .field("end", &self.end())
            .field("durable", &self.durable())
            .finish_non_exhaustive()
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        if !self.threads.is_empty() {
            self.shared.request_close();
        }
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a thread of the journal has panicked");
            }
        }
    }
}

impl<'a> Reservation<'a> {
    fn new(shared: &'a Shared, bytes: usize) -> Self {
        let bytes = shared.reserve(bytes);
        Self { shared, bytes }
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.shared.unreserve(self.bytes);
    }
}
