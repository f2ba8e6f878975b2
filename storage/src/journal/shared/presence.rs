//! Notices a data directory that is removed or replaced under the running process.
//!
//! The open segment still takes writes and syncs then, but no restart would find them.

use std::io;

use super::{super::reader::segment_name, Shared, lock};
use crate::{JournalFailed, snapshot::snapshot_name};

impl Shared {
    /// Fails the journal if a file is missing that a restart needs.
    pub(super) fn check_presence(&self) -> Result<(), JournalFailed> {
        // No segment is deleted meanwhile.
        let _maintenance = lock(&self.maintenance);
        let missing = self.allocations.run(|| {
            let missing = self.directory.find_missing().map(str::to_owned);
            missing
                .or_else(|| self.find_missing_segment())
                .or_else(|| self.find_missing_snapshot())
        });
        let Some(name) = missing else {
            return Ok(());
        };
        let cause = "it was removed or replaced while the server ran";
        Err(self.fail(
            "find",
            &name,
            io::Error::new(io::ErrorKind::NotFound, cause),
        ))
    }

    fn find_missing_segment(&self) -> Option<String> {
        let numbers = {
            let segments = lock(&self.segments);
            let files = segments.full.len() + 1 + segments.spare.len();
            segments.next_number - files as u64..segments.next_number
        };
        numbers
            .map(segment_name)
            .find(|name| self.directory.lacks(name))
    }

    fn find_missing_snapshot(&self) -> Option<String> {
        let latest = lock(&self.segments).snapshots.clone();
        latest.into_iter().find_map(|(stream, snapshot)| {
            let name = snapshot_name(stream, snapshot.0);
            // A newer snapshot may have replaced it since.
            let is_latest = || lock(&self.segments).snapshots.get(&stream) == Some(&snapshot);
            (self.directory.lacks(&name) && is_latest()).then_some(name)
        })
    }
}
