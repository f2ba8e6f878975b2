//! The allocator: prepares segments before they are needed, and deletes those that no stream needs.

use std::{
    sync::{MutexGuard, PoisonError, atomic::Ordering},
    time::{Duration, Instant},
};

use super::{
    super::{
        StreamId,
        reader::segment_name,
        segments::{Segments, Task, allocate, is_full},
    },
    Shared, lock,
};
use crate::JournalFailed;

/// Time after which allocation is tried again on a full disk.
const ALLOCATION_INTERVAL: Duration = Duration::from_secs(1);

/// Reservations leave at most this part of a segment.
const LEFT_DIVISOR: usize = 8;

impl Shared {
    /// Allocates and deletes segments, until the journal is closed or has failed.
    pub(crate) fn run_allocator(&self) {
        while !self.is_closed() && self.failure().is_none() {
            if let Err(error) = self.maintain() {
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

    /// Takes over a durable snapshot, and returns the position of the one that it replaces.
    pub(crate) fn add_snapshot(&self, stream: StreamId, position: u64, bytes: u64) -> Option<u64> {
        let older = {
            let mut segments = lock(&self.segments);
            segments.snapshots.insert(stream, (position, bytes))
        };
        self.release(stream, position, true);
        *lock(&self.last_snapshot) = Instant::now();
        older.map(|(position, _)| position)
    }

    /// Allocates and deletes segments until all is as it should be or the disk is full.
    pub(crate) fn maintain(&self) -> Result<(), JournalFailed> {
        let _one_at_a_time = lock(&self.maintenance);
        let disk = self.disk();
        loop {
            self.check()?;
            let wanted = self.reserved_until() + (self.segment_bytes / LEFT_DIVISOR) as u64;
            let task = {
                let mut segments = lock(&self.segments);
                let task = segments.next_task(wanted, self.segment_bytes, self.is_disk_full());
                if let Some(Task::Delete { .. } | Task::Allocate { old: Some(_), .. }) = task {
                    segments.full.pop_front();
                    let log_start = segments.log_start;
                    segments.streams.forget_ended(log_start);
                }
                self.update_due(&segments);
                task
            };
            match task {
                None => break,
                Some(Task::Delete { number }) => {
                    let name = segment_name(number);
                    self.allocations
                        .run(|| disk.remove(&name).and_then(|()| disk.sync_dir("log")))
                        .map_err(|e| self.fail("delete", &name, e))?;
                }
                Some(Task::Allocate { number, old }) => {
                    match allocate(disk, &self.allocations, number, old, self.segment_bytes) {
                        Ok(segment) => {
                            let mut segments = lock(&self.segments);
                            segments.spare.push_back(segment);
                            segments.next_number += 1;
                            self.publish_room(&segments);
                            drop(segments);
                            self.set_disk_full(false);
                            self.progress.send_replace(());
                            self.wake_writer();
                        }
                        Err(error) if is_full(&error) => {
                            self.set_disk_full(true);
                            self.progress.send_replace(());
                            self.update_due(&lock(&self.segments));
                            break;
                        }
                        Err(error) => {
                            return Err(self.fail("allocate", &segment_name(number), error));
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Keeps the allocator from trying a full disk, which takes its last space for a moment.
    pub(crate) fn hold_last_space(&self) -> Option<MutexGuard<'_, ()>> {
        self.is_disk_full().then(|| lock(&self.maintenance))
    }

    fn set_disk_full(&self, full: bool) {
        if self.disk_full.swap(full, Ordering::Relaxed) != full {
            let path = self.disk().path("log");
            if full {
                tracing::error!(
                    "the disk of {path} has less than {} bytes left: writes are refused once the log is full",
                    self.segment_bytes
                );
            } else {
                tracing::info!("the disk of {path} has space again");
            }
        }
    }

    fn update_due(&self, segments: &Segments) {
        let length_max = if self.is_disk_full() {
            0
        } else {
            segments.snapshots_bytes().max(self.options.log_bytes)
        };
        let due = segments.snapshot_due(self.segment_bytes as u64, length_max);
        self.snapshot_due.send_if_modified(|current| {
            let changed = *current != due;
            *current = due;
            changed
        });
    }
}
