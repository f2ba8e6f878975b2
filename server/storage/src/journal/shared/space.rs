//! The space on the disk: the size of the [reserve](crate::reserve), and when the disk counts as full.
//!
//! **Invariant: values are accepted only while the reserve can take a snapshot of every stream.** On
//! a full disk snapshots can therefore replace the log, whose segments are then used again. Records
//! that add no data (deletes, expiry, change logs, backups, elections) never run out of space for good.
//!
//! A round of snapshots needs space for the growth of the data since the latest ones, and for one
//! snapshot beside the file that it replaces. Only the owner knows the size of the data. The reserve
//! follows that size with a delay, which a margin covers.

use std::sync::atomic::Ordering;

use super::{Shared, lock};
use crate::{JournalFailed, disk::RESERVE_FILE};

/// The reserve is adjusted after this part of a segment was written, and in steps of that size.
const STEP_DIVISOR: u64 = 16;

/// The margin of the reserve, in steps.
const MARGIN_STEPS: u64 = 2;

/// The reserve takes the last space of the disk down to this part of a segment: one block.
const PIECE_MIN_DIVISOR: u64 = 4096;

/// While the reserve is short, all snapshots are renewed when the data has shrunk by this part.
const SHRINKAGE_DIVISOR: u64 = 16;

/// Returns an upper bound of the size that snapshots of all streams would have now, in bytes.
pub(crate) type DataSize = Box<dyn Fn() -> u64 + Send + Sync>;

impl Shared {
    /// Returns whether records that add data must be refused. Without another segment they may still
    /// fill half of the last one, while snapshots free an older one.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.reserve_is_short.load(Ordering::Relaxed)
            || (self.lacks_segment() && !self.is_allocated(self.segment_bytes / 2))
    }

    /// Returns whether the latest allocation of a segment found no space.
    pub(crate) fn lacks_segment(&self) -> bool {
        self.lacks_segment.load(Ordering::Relaxed)
    }

    /// Returns whether the log must be as short as snapshots can make it.
    pub(crate) fn lacks_space(&self) -> bool {
        self.lacks_segment() || self.reserve_is_short.load(Ordering::Relaxed)
    }

    pub(crate) fn reserve_step(&self) -> u64 {
        self.segment_bytes as u64 / STEP_DIVISOR
    }

    /// Keeps the reserve between its required size and two steps more. A reserve that has been short
    /// needs one step more, so that the disk does not become full again with the next value.
    pub(super) fn adjust_reserve(&self) -> Result<(), JournalFailed> {
        let Some(data_bytes) = self.data_size.get().map(|data_size| data_size()) else {
            return Ok(());
        };
        let (reserve, step) = (self.directory.reserve(), self.reserve_step());
        // Read first: a snapshot lowers the required size before it borrows.
        let held = reserve.bytes();
        let required = lock(&self.segments).required_reserve(data_bytes, MARGIN_STEPS * step);
        let target = required + step;
        let was_short = self.reserve_is_short.load(Ordering::Relaxed);
        let minimum = if was_short { target } else { required };
        let resized = if held < minimum {
            self.grow_reserve(target - held).map(|grown| held + grown)
        } else if held > target + step {
            let shrunk = self.allocations.run(|| reserve.shrink(held - target));
            shrunk.map(|()| target)
        } else {
            Ok(held)
        };
        let is_short = resized.map_err(|e| self.fail("resize", RESERVE_FILE, e))? < minimum;
        self.reserve_is_short.store(is_short, Ordering::Relaxed);
        self.renew_snapshots_of_shrunk_data(data_bytes, is_short);
        Ok(())
    }

    /// Deletes a snapshot's file, which has stood in for `bytes` of the reserve. If the caller
    /// `may_wait` for the allocator, the reserve takes the space back before a segment or another
    /// process can.
    pub(crate) fn delete_transient(&self, name: Option<&str>, bytes: u64, may_wait: bool) {
        let maintenance = may_wait.then(|| lock(&self.maintenance));
        if let Some(name) = name
            && let Err(error) = self.disk().remove(name)
        {
            // The next start deletes it.
            tracing::warn!("cannot delete {}: {error}", self.disk().path(name));
        }
        self.count_transient(bytes, 0);
        if maintenance.is_some() {
            // An error has failed the journal.
            let _ = self.adjust_reserve();
        }
        self.wake_allocator();
    }

    /// Grows the reserve by `bytes`, or as far as the disk allows. Returns the growth.
    fn grow_reserve(&self, bytes: u64) -> std::io::Result<u64> {
        let piece_min = (self.segment_bytes as u64 / PIECE_MIN_DIVISOR).max(1);
        let mut piece_max = self.segment_bytes as u64;
        let mut grown = 0;
        while grown < bytes && piece_max >= piece_min {
            let piece = (bytes - grown).min(piece_max);
            if self
                .allocations
                .run(|| self.directory.reserve().grow(piece))?
            {
                grown += piece;
            } else {
                piece_max = piece / 2;
            }
        }
        Ok(grown)
    }

    /// Deleted data takes space until the snapshots that hold it are replaced.
    fn renew_snapshots_of_shrunk_data(&self, data_bytes: u64, is_short: bool) {
        let mut segments = lock(&self.segments);
        let shrinkage = segments.data_bytes_peak.saturating_sub(data_bytes);
        let has_shrunk = shrinkage >= (data_bytes / SHRINKAGE_DIVISOR).max(self.reserve_step());
        if is_short && has_shrunk {
            segments.snapshots_due_before = segments.position;
        }
        if (is_short && has_shrunk) || shrinkage == 0 {
            segments.data_bytes_peak = data_bytes;
        }
    }

    /// Logs the start and the end of a full disk.
    pub(super) fn log_fullness(&self) {
        let is_full = self.is_disk_full();
        if self.full_is_logged.swap(is_full, Ordering::Relaxed) == is_full {
            return;
        }
        let path = self.directory.path();
        if is_full {
            tracing::error!(
                "the disk of {path} is full: values are refused, while reads and deletes go on. \
                 Free space, or delete keys"
            );
        } else {
            tracing::info!("the disk of {path} has space again");
        }
    }
}
