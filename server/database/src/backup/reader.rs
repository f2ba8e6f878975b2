//! Reads a snapshot of all keys, shard by shard.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use trandb_backup::Block;
use trandb_common::{KeyRange, Ttl, limits::TRANSACTION_OPERATIONS_MAX, predicate::RangeRead};
use trandb_engine::{Query, QueryReply, RangeRow, ShardId};

use crate::{
    Error,
    shards::{ShardQueries as _, Shards},
    snapshots::{OwnedSnapshot, Purpose, Snapshots},
};

/// Time after which the shards drop their views, in case this process dies or its client stalls.
const LIFETIME: Duration = Duration::from_mins(1);

/// Time between two renewals of that lifetime.
const RENEW_INTERVAL: Duration = Duration::from_secs(5);

/// The longest wait for the end of another backup.
const OTHER_BACKUP_WAIT: Duration = Duration::from_secs(6);

/// The reason why a backup has failed. No entry has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// The shards serve another backup.
    #[error("another backup is running, or was cut off within the last minute")]
    InProgress,
    /// The shards have no room for the backup's snapshot.
    #[error("too many snapshots are open")]
    TooManySnapshots,
    /// A shard has not answered, or was not locked in time.
    #[error("a shard is unavailable, or has an undecided transaction")]
    Unavailable,
    /// A shard has lost the backup's view.
    #[error(
        "the backup has stalled for too long, has run out of memory, or a shard has moved to a new replica"
    )]
    Lost,
    /// A shard cannot log the backup's commands.
    #[error("the disk is full")]
    DiskFull,
}

impl From<Error> for BackupError {
    fn from(error: Error) -> Self {
        match error {
            Error::TooManySnapshots => Self::TooManySnapshots,
            Error::Snapshot(_) => Self::Lost,
            Error::DiskFull => Self::DiskFull,
            _ => Self::Unavailable,
        }
    }
}

/// Reads the entries of one moment. Dropping it ends the backup.
pub struct BackupReader<S: Shards> {
    snapshots: Snapshots<S>,
    snapshot: OwnedSnapshot<S>,
    /// The shard that is being read, and its keys that are still to come.
    rest: (u16, KeyRange),
    renewed_at: Instant,
}

impl<S: Shards> BackupReader<S> {
    pub(crate) async fn begin(snapshots: &Snapshots<S>) -> Result<Self, BackupError> {
        let deadline = Instant::now() + OTHER_BACKUP_WAIT;
        // Two backups that begin together both run.
        while is_backed_up(snapshots.shards()).await {
            if Instant::now() >= deadline {
                return Err(BackupError::InProgress);
            }
            sleep(OTHER_BACKUP_WAIT / 60).await;
        }
        let opening = snapshots.open_for(Purpose::Backup, String::new(), Ttl::rounded_up(LIFETIME));
        Ok(Self {
            snapshots: snapshots.clone(),
            snapshot: opening.await?,
            rest: (0, KeyRange::default()),
            renewed_at: Instant::now(),
        })
    }

    /// Returns the next entries, which fit into one transaction, or `None` after the last ones.
    pub async fn next_block(&mut self) -> Result<Option<Block>, BackupError> {
        if self.renewed_at.elapsed() >= RENEW_INTERVAL {
            self.snapshot.renew(Ttl::rounded_up(LIFETIME)).await;
            self.renewed_at = Instant::now();
        }
        let (id, (shard, range)) = (self.snapshot.id(), &mut self.rest);
        while *shard < self.snapshot.shard_count() {
            let read = RangeRead::new(0, range.clone(), Some(TRANSACTION_OPERATIONS_MAX), false);
            let rows = self
                .snapshots
                .rows_of_shard(id, ShardId(*shard), read)
                .await?;
            range.after = rows.last().map(|last| last.key.clone());
            if !rows.is_empty() {
                let entry = |row: RangeRow| (row.key, row.found.value, row.ttl);
                return Ok(Some(rows.into_iter().map(entry).collect()));
            }
            // That frees the shard's old values. After a failure they go when the reader is dropped.
            let _ = self.snapshots.end_view(id, ShardId(*shard)).await;
            *shard += 1;
        }
        Ok(None)
    }
}

/// Whether a backup is running. The last shard has its view longest.
async fn is_backed_up(shards: &impl Shards) -> bool {
    let last = ShardId(shards.count().get() - 1);
    let reply = shards.ask(last, &Query::Views).await;
    matches!(reply, Ok(QueryReply::Views(views)) if views.iter().any(|open| open.view.is_of_backup()))
}
