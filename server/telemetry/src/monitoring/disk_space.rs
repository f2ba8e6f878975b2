//! The space on the file system of the data directory.

use std::{path::Path, time::Duration};

use tokio::{sync::watch, task::spawn_blocking, time::sleep};

const MEASURE_INTERVAL: Duration = Duration::from_secs(2);

/// The space on a file system, in bytes. Blocks that are reserved for root are not counted.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DiskSpace {
    pub(crate) size: u64,
    pub(crate) free: u64,
}

impl DiskSpace {
    /// Measures once, and then in the background until the result is dropped. A stalled file system therefore delays no
    /// request for metrics.
    pub(super) fn watch(path: &Path) -> watch::Receiver<Option<Self>> {
        let path = path.to_owned();
        let measure = move || Self::measure(&path);
        let (sender, receiver) = watch::channel(measure());
        tokio::spawn(async move {
            while !sender.is_closed() {
                sleep(MEASURE_INTERVAL).await;
                let measured = spawn_blocking(measure.clone()).await;
                sender.send_replace(measured.ok().flatten());
            }
        });
        receiver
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
