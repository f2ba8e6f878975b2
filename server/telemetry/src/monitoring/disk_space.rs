//! The space on the file system of the data directory.

use std::path::Path;

use super::measurement::Measurement;

/// The space on a file system, in bytes. Blocks that are reserved for root are not counted.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DiskSpace {
    pub(crate) size: u64,
    pub(crate) free: u64,
}

impl DiskSpace {
    pub(super) fn watch(path: &Path) -> Measurement<Self> {
        let path = path.to_owned();
        Measurement::start(move || Self::measure(&path))
    }

    fn measure(path: &Path) -> Option<Self> {
        let stats = rustix::fs::statvfs(path).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
        let used = bytes(stats.f_blocks.saturating_sub(stats.f_bfree));
        let free = bytes(stats.f_bavail);
        Some(Self {
            size: used.saturating_add(free),
            free,
        })
    }
}
