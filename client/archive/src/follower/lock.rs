//! The right to write an archive.

use std::{fs::File, sync::Arc};

use tokio::sync::watch;

use crate::{
    archive::Archive,
    error::Error,
    files::{blocking, check_name},
};

/// An archive that no other follower writes. The lock lasts until all clones are dropped and all writes have ended.
#[derive(Debug, Clone)]
pub(super) struct LockedArchive {
    archive: Archive,
    lock: Arc<File>,
    /// Each write holds a receiver. A write goes on when its future is dropped.
    writes: watch::Sender<()>,
}

impl LockedArchive {
    pub(super) async fn lock(archive: &Archive) -> Result<Self, Error> {
        let archive = archive.clone();
        blocking(move || {
            Ok(Self {
                lock: Arc::new(archive.lock()?),
                archive,
                writes: watch::Sender::default(),
            })
        })
        .await
    }

    /// Runs `work`, which may block for the disk. It fails if the directory was removed or replaced, since another
    /// follower may have locked the new one.
    pub(super) async fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Archive) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (own, running) = (self.clone(), self.writes.subscribe());
        blocking(move || {
            let path = own.archive.lock_path();
            let held = check_name(&own.lock, &path).map_err(Error::at(path));
            let result = held.and_then(|()| work(&own.archive));
            // Drop the lock first, so that it is already free when the last write counts as ended.
            drop((own, running));
            result
        })
        .await
    }

    /// Waits for the writes of dropped futures, and then [tidies](Archive::tidy) the archive.
    pub(super) async fn tidy(&self) -> Result<(), Error> {
        self.writes.closed().await;
        self.work(Archive::tidy).await
    }
}
