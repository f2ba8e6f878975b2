//! The allocator: prepares segments before they are needed, and deletes those that no stream needs.

use std::{
    sync::{MutexGuard, PoisonError, atomic::Ordering},
    time::{Duration, Instant},
};

use super::{
    super::{
        extent::{LAST_SEGMENT, LOG_END},
        reader::segment_name,
        segments::{Segments, Task, allocate},
    },
    Shared, lock,
};
use crate::{JournalFailed, StreamId, disk::is_shortage};

/// Time after which allocation is tried again on a full disk, and the files are looked for again.
const ALLOCATION_INTERVAL: Duration = Duration::from_secs(1);

/// Reservations leave at most this part of a segment.
const LEFT_DIVISOR: usize = 8;

impl Shared {
    /// Allocates and deletes segments, until the journal is closed or has failed.
    pub(crate) fn run_allocator(&self) {
        let mut checked_at = Instant::now();
        while !self.has_ended() {
            let mut present = Ok(());
            if checked_at.elapsed() >= ALLOCATION_INTERVAL {
                present = self.check_files_exist();
                if present.is_ok() && !self.lacks_space() {
                    present = self.record_end();
                }
                checked_at = Instant::now();
            }
            if let Err(error) = present.and_then(|()| self.maintain()) {
                tracing::error!("{error}");
                return;
            }
            let segments = lock(&self.segments);
            let wait = self
                .allocator
                .wait_timeout_while(segments, ALLOCATION_INTERVAL, |s| !s.allocator_called);
            wait.unwrap_or_else(PoisonError::into_inner)
                .0
                .allocator_called = false;
        }
    }

    /// Records the durable end of the log, so that later damage before it cannot pass for an unfinished write.
    pub(super) fn record_end(&self) -> Result<(), JournalFailed> {
        // No earlier end can overwrite a later one.
        let _one_at_a_time = lock(&self.maintenance);
        self.allocations
            .run(|| self.record_extent(LOG_END, self.durable()))
    }

    pub(crate) fn release(&self, stream: StreamId, from: u64, has_snapshot: bool) {
        let mut segments = lock(&self.segments);
        segments.streams.release(stream, from, has_snapshot);
        let table_is_due = segments.table_is_due();
        self.update_due(&segments);
        drop(segments);
        if table_is_due {
            self.wake_writer();
        }
    }

    /// Returns the bytes of a stream's records that a snapshot of this moment replaces, and the size
    /// of its latest snapshot.
    pub(crate) fn replaced_bytes(&self, stream: StreamId) -> (u64, u64) {
        let segments = lock(&self.segments);
        (
            segments.streams.logged(stream),
            segments.snapshot_bytes(stream),
        )
    }

    /// Notes that a snapshot's files which are about to be deleted take `after` bytes, not `before`.
    pub(crate) fn count_transient(&self, before: u64, after: u64) {
        let mut segments = lock(&self.segments);
        segments.transient_bytes = segments.transient_bytes + after - before;
    }

    /// Takes over a durable snapshot of `bytes`, which holds records of `logged` bytes. Returns the
    /// position of the snapshot that it replaces, whose size becomes `transient`.
    pub(crate) fn add_snapshot(
        &self,
        stream: StreamId,
        (position, bytes): (u64, u64),
        logged: u64,
        transient: &mut u64,
    ) -> Option<u64> {
        let older = {
            let mut segments = lock(&self.segments);
            let older_bytes = segments.snapshot_bytes(stream);
            segments.transient_bytes = segments.transient_bytes + older_bytes - *transient;
            *transient = older_bytes;
            segments.streams.subtract_logged(stream, logged);
            segments.snapshots.insert(stream, (position, bytes))
        };
        self.release(stream, position, true);
        *lock(&self.last_snapshot) = Instant::now();
        older.map(|(position, _)| position)
    }

    /// Adjusts the reserve, and allocates and deletes segments, until all is as it should be or the
    /// disk is full.
    pub(crate) fn maintain(&self) -> Result<(), JournalFailed> {
        let _one_at_a_time = lock(&self.maintenance);
        loop {
            self.check()?;
            self.adjust_reserve()?;
            match self.take_task() {
                Some(Task::Delete { number }) => self.delete_segment(number)?,
                Some(Task::Allocate { number, old }) => {
                    if !self.add_spare(number, old)? {
                        break;
                    }
                }
                None => break,
            }
        }
        self.log_fullness();
        Ok(())
    }

    fn take_task(&self) -> Option<Task> {
        let wanted = self.reserved_until() + (self.segment_bytes / LEFT_DIVISOR) as u64;
        let mut segments = lock(&self.segments);
        let task = segments.next_task(wanted, self.segment_bytes, self.lacks_segment());
        if let Some(Task::Delete { .. } | Task::Allocate { old: Some(_), .. }) = task {
            segments.full.pop_front();
            let log_start = segments.log_start;
            segments.streams.forget_ended(log_start);
        }
        self.update_due(&segments);
        task
    }

    fn delete_segment(&self, number: u64) -> Result<(), JournalFailed> {
        let (disk, name) = (self.disk(), segment_name(number));
        self.allocations
            .run(|| disk.remove(&name).and_then(|()| disk.sync_dir("log")))
            // A segment that returns after a crash is deleted again.
            .or_else(|e| if is_shortage(&e) { Ok(()) } else { Err(e) })
            .map_err(|e| self.fail("delete", &name, e))
    }

    /// Allocates an empty segment. Returns `false` if space or a file descriptor is lacking.
    fn add_spare(&self, number: u64, old: Option<u64>) -> Result<bool, JournalFailed> {
        let spare = match allocate(
            self.disk(),
            &self.allocations,
            number,
            old,
            self.segment_bytes,
        ) {
            Ok(segment) => Some(segment),
            Err(error) if is_shortage(&error) => None,
            Err(error) => return Err(self.fail("allocate", &segment_name(number), error)),
        };
        let is_added = spare.is_some();
        if is_added {
            self.allocations
                .run(|| self.record_extent(LAST_SEGMENT, number))?;
        }
        let mut segments = lock(&self.segments);
        segments.spare.extend(spare);
        segments.next_number += u64::from(is_added);
        self.publish_room(&segments);
        self.lacks_segment.store(!is_added, Ordering::Relaxed);
        self.update_due(&segments);
        drop(segments);
        self.progress.send_replace(());
        if is_added {
            self.wake_writer();
        }
        Ok(is_added)
    }

    /// Keeps the allocator from trying a full disk, which takes its last space for a moment.
    pub(crate) fn hold_last_space(&self) -> Option<MutexGuard<'_, ()>> {
        self.lacks_space().then(|| lock(&self.maintenance))
    }

    fn update_due(&self, segments: &Segments) {
        let length_max = if self.lacks_space() {
            0
        } else {
            segments.snapshots_bytes().max(self.options.log_bytes)
        };
        let due = segments.snapshot_due(self.segment_bytes as u64, length_max);
        self.snapshot_due
            .send_if_modified(|current| std::mem::replace(current, due) != due);
    }
}
