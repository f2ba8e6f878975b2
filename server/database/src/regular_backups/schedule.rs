//! Writes backups into a directory at regular times, and deletes the oldest ones.

use std::{
    num::NonZeroUsize,
    path::PathBuf,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, anyhow};
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{Instant, sleep},
};
use tracing::{error, info};
use trandb_backup::{Encoder, RESTORE_KEY};
use trandb_common::{Key, Value};

use super::{
    countdown::Countdown,
    directory::{BackupDirectory, PartialBackup},
    ownership::Ownership,
};
use crate::{
    Database,
    backup::BackupReader,
    clock::{new_epoch, wall_clock},
    shards::Shards,
};

/// The key in which a mirror keeps its state, as JSON.
const MIRROR_KEY: &str = "trandb/mirror";

/// The longest time between two looks at the directory, also after a failed backup.
const CHECK_INTERVAL: Duration = Duration::from_mins(1);

/// The longest wait of a starting node for its cluster to be ready. Failures are reported after it.
const START_WAIT_MAX: Duration = Duration::from_mins(1);

/// The time between two looks at the cluster during that wait.
const START_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Regular backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupSchedule {
    /// The directory, which belongs to one server or cluster.
    pub directory: PathBuf,
    /// The time between two backups.
    pub every: Duration,
    /// The number of backups to keep.
    pub keep: NonZeroUsize,
}

/// Writes the backups of a schedule.
pub struct BackupTask {
    schedule: BackupSchedule,
    directory: BackupDirectory,
    countdown: Countdown,
    /// The owner of the directory if this is a single server. A node acts for its cluster.
    server_name: Option<String>,
    ownership: Option<Ownership>,
    /// Whether another database owns the directory. The backups still belong to that database after it has
    /// stopped.
    is_refused: bool,
    is_owner: watch::Sender<bool>,
}

/// The result of one look at the directory.
enum Outcome {
    /// The next backup is due after this time.
    NotDue(Duration),
    /// Another process is writing a backup.
    Busy,
    Written,
    /// The database is empty. A server that has lost its data must not displace the backups that hold it.
    Empty,
    /// A restore or a mirror has written only a part of the keys.
    Incomplete,
}

impl BackupTask {
    /// Creates the directory, and checks that it is writable and that no other server uses it. Blocks for
    /// the disk.
    pub fn prepare<S: Shards>(
        schedule: BackupSchedule,
        database: &Database<S>,
    ) -> anyhow::Result<Self> {
        let is_node = database.cluster_report().report.status.clustered;
        let mut task = Self {
            directory: BackupDirectory::new(&schedule.directory),
            countdown: Countdown::new(schedule.every),
            schedule,
            server_name: (!is_node).then(|| format!("server {:x}", new_epoch())),
            ownership: None,
            is_refused: false,
            is_owner: watch::Sender::default(),
        };
        drop(
            task.directory
                .begin()
                .context("cannot write to --backup-dir")?,
        );
        // A full disk must not prevent the start: `run` tries again, and reports its errors.
        if let Some(name) = &task.server_name
            && let Ok(ownership) = Ownership::take(&task.directory, name)
        {
            task.ownership = Some(ownership.ok_or_else(|| task.refusal())?);
        }
        Ok(task)
    }

    /// Tells whether this database owns the directory. Nothing else may write to it otherwise.
    pub fn is_owner(&self) -> watch::Receiver<bool> {
        self.is_owner.subscribe()
    }

    /// Runs until the future is dropped. A backup is due when the latest one is as old as the interval,
    /// or there is none.
    pub async fn run<S: Shards>(mut self, database: &Database<S>) {
        let deadline = Instant::now() + START_WAIT_MAX;
        while !database.cluster_report().report.status.ready && Instant::now() < deadline {
            sleep(START_POLL_INTERVAL).await;
        }
        let retry_delay = CHECK_INTERVAL.min(self.schedule.every);
        let mut was_empty = false;
        loop {
            let outcome = self.write_if_due(database).await;
            let is_empty = matches!(outcome, Ok(Outcome::Empty | Outcome::Incomplete));
            if is_empty && !was_empty {
                info!(
                    "no backup was written: the database is empty, or has only a part of its keys"
                );
            }
            was_empty = is_empty;
            let delay = match outcome {
                Ok(Outcome::NotDue(left)) => left.min(CHECK_INTERVAL),
                Ok(Outcome::Written) => Duration::ZERO,
                // Wait a whole interval, so that the operator has time to restore a backup.
                Ok(Outcome::Empty) if self.countdown.has_backups() => self.schedule.every,
                Ok(Outcome::Empty | Outcome::Incomplete | Outcome::Busy) => retry_delay,
                Err(error) => {
                    error!(error = format!("{error:#}"), "no backup was written");
                    retry_delay
                }
            };
            sleep(delay).await;
        }
    }

    async fn write_if_due<S: Shards>(&mut self, database: &Database<S>) -> anyhow::Result<Outcome> {
        self.renew_ownership(database).await?;
        if let Some(left) = self.time_left().await? {
            return Ok(Outcome::NotDue(left));
        }
        let directory = self.directory.clone();
        let Some(partial) = spawn_blocking(move || directory.begin()).await?? else {
            return Ok(Outcome::Busy);
        };
        // Another node may have just finished a backup.
        if let Some(left) = self.time_left().await? {
            return Ok(Outcome::NotDue(left));
        }
        if is_incomplete(database).await? {
            return Ok(Outcome::Incomplete);
        }
        self.write(partial, database.begin_backup().await?).await
    }

    /// Takes the directory again, which may have been removed or replaced.
    async fn renew_ownership<S: Shards>(&mut self, database: &Database<S>) -> anyhow::Result<()> {
        if !self.is_refused {
            let cluster = database.cluster_report().report.status.cluster;
            let owner = self.server_name.clone().or(cluster);
            let owner = owner.context("this node has not joined its cluster")?;
            let directory = self.directory.clone();
            self.ownership = spawn_blocking(move || Ownership::take(&directory, &owner)).await??;
            self.is_refused = self.ownership.is_none();
            self.is_owner.send_replace(!self.is_refused);
        }
        if self.is_refused {
            return Err(self.refusal());
        }
        Ok(())
    }

    fn refusal(&self) -> anyhow::Error {
        anyhow!(
            "--backup-dir {} is in use by another server or cluster, and each would delete the backups of \
             the other: start this server with a directory of its own",
            self.schedule.directory.display()
        )
    }

    /// Returns the time until the next backup, or `None` if it is due.
    async fn time_left(&mut self) -> anyhow::Result<Option<Duration>> {
        let directory = self.directory.clone();
        let backups = spawn_blocking(move || directory.list()).await?;
        let backups = backups
            .with_context(|| format!("cannot list {}", self.schedule.directory.display()))?;
        let left = self.countdown.update(backups, system_time(wall_clock()));
        Ok(Some(left).filter(|left| !left.is_zero()))
    }

    async fn write<S: Shards>(
        &self,
        mut partial: PartialBackup,
        mut reader: BackupReader<S>,
    ) -> anyhow::Result<Outcome> {
        let context = || format!("cannot write to {}", self.schedule.directory.display());
        let (taken_at_ms, keep) = (wall_clock(), self.schedule.keep);
        let (mut encoder, header) = Encoder::begin(taken_at_ms);
        let written = spawn_blocking(move || partial.write(&header).map(|()| partial));
        partial = written.await?.with_context(context)?;
        let mut has_data = false;
        while let Some(block) = reader.next_block().await? {
            // A restore or a copy may have begun since the first look.
            if block
                .iter()
                .any(|(key, value, _)| shows_missing_keys(key.as_str(), value))
            {
                return Ok(Outcome::Incomplete);
            }
            has_data |= block.iter().any(|(key, ..)| key.as_str() != MIRROR_KEY);
            let written = spawn_blocking(move || {
                partial
                    .write(&encoder.block(block))
                    .map(|()| (partial, encoder))
            });
            (partial, encoder) = written.await?.with_context(context)?;
        }
        if !has_data {
            return Ok(Outcome::Empty);
        }
        let published = spawn_blocking(move || {
            partial.write(&encoder.end())?;
            partial.publish(system_time(taken_at_ms), keep)
        });
        published.await?.with_context(context)?;
        Ok(Outcome::Written)
    }
}

/// Whether a restore or a mirror has written only a part of the keys.
///
/// Their records tell that, and change together with their claims. A claim alone must not stop the backups, because a
/// token for one prefix can take one.
async fn is_incomplete<S: Shards>(database: &Database<S>) -> anyhow::Result<bool> {
    for key in [RESTORE_KEY, MIRROR_KEY] {
        let found = database
            .get(&Key::new(key)?)
            .await
            .map_err(|error| anyhow!("cannot read {key}: {error:?}"))?;
        if found.is_some_and(|found| shows_missing_keys(key, &found.value)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether this is the record of a restore, or the state of an incomplete mirror.
fn shows_missing_keys(key: &str, value: &Value) -> bool {
    let holds_no_moment = |state: serde_json::Value| {
        state.get("cursor").is_some_and(serde_json::Value::is_null)
            || state["partial_until"].is_number()
            || state["is_source_incomplete"] == true
            || state["is_source_being_restored"] == true
    };
    key == RESTORE_KEY
        || key == MIRROR_KEY && serde_json::from_slice(value.as_bytes()).is_ok_and(holds_no_moment)
}

/// Converts a time in milliseconds since 1970.
pub fn system_time(milliseconds: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(milliseconds)
}
