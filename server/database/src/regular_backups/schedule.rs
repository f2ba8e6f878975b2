//! Writes backups into a directory at regular times, and deletes the oldest ones.

use std::{
    num::NonZeroUsize,
    path::PathBuf,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, UNIX_EPOCH},
};

use anyhow::{Context as _, anyhow};
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{Instant, sleep},
};
use tracing::{error, info, warn};
use trandb_backup::{
    Contents, Encoder, MIRROR_KEY, NO_NEW_STATE, RESTORE_KEY, Series, count_recoveries,
};
use trandb_common::Key;

use super::{
    countdown::Countdown,
    directory::{BackupDirectory, PartialBackup, now},
    ownership::{Owner, Ownership},
    status::BackupStatus,
};
use crate::{
    Database,
    clock::{new_epoch, wall_clock},
    shards::Shards,
};

/// The time between two looks at a database that is empty or incomplete, or whose backup another process is writing.
const WAIT_INTERVAL: Duration = Duration::from_secs(5);

/// The longest time between two looks at the directory, also after a failed backup.
const CHECK_INTERVAL: Duration = Duration::from_mins(1);

/// The longest wait of a starting node for its cluster to be ready. Failures are reported after it.
const START_WAIT_MAX: Duration = Duration::from_mins(1);

/// The time between two looks at the cluster during that wait.
const START_POLL_INTERVAL: Duration = Duration::from_millis(250);

const MIRROR_IS_BEHIND: &str = "this database is a mirror that has fallen behind. If its clients write to it, run `trandb mirror promote --yes`";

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
    status: Arc<BackupStatus>,
    is_owner: watch::Sender<bool>,
}

/// The result of one look at the directory.
#[derive(PartialEq, Eq)]
enum Outcome {
    /// The next backup is due after this time.
    NotDue(Duration),
    /// Another process is writing a backup.
    Busy,
    /// The database is empty. A server that has lost its data must not displace the backups that hold it.
    Empty,
    /// The present data is not saved, for this reason.
    Stopped(String),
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
            status: Arc::new(BackupStatus {
                interval: schedule.every,
                ..BackupStatus::default()
            }),
            schedule,
            server_name: (!is_node).then(|| format!("server {:x}", new_epoch())),
            ownership: None,
            is_owner: watch::Sender::default(),
        };
        drop(
            task.directory
                .begin()
                .context("cannot write to --backup-dir")?,
        );
        // A full disk must not prevent the start: `run` tries again, and reports its errors.
        if let Some(name) = &task.server_name
            && let Ok(ownership) = Ownership::take(&task.directory, &Owner::Server(name.clone()))
        {
            task.ownership = Some(ownership.ok_or_else(|| task.refusal())?);
        }
        Ok(task)
    }

    /// Tells whether this database owns the directory. Nothing else may write to it otherwise.
    pub fn is_owner(&self) -> watch::Receiver<bool> {
        self.is_owner.subscribe()
    }

    /// Returns the status, which is kept up to date while the task runs.
    pub fn status(&self) -> Arc<BackupStatus> {
        Arc::clone(&self.status)
    }

    /// Runs until the future is dropped. A backup is due when the latest intact one is as old as the interval,
    /// or there is none.
    pub async fn run<S: Shards>(self, database: &Database<S>) {
        let (status, directory) = (self.status(), self.directory.clone());
        tokio::join!(status.measure(&directory), self.write_regularly(database));
    }

    async fn write_regularly<S: Shards>(mut self, database: &Database<S>) {
        let deadline = Instant::now() + START_WAIT_MAX;
        while !database.cluster_report().report.status.ready && Instant::now() < deadline {
            sleep(START_POLL_INTERVAL).await;
        }
        let mut previous = None;
        loop {
            let outcome = self.write_if_due(database).await;
            match &outcome {
                Ok(outcome) if previous.as_ref() == Some(outcome) => {}
                Ok(Outcome::NotDue(_) | Outcome::Busy) => {}
                Ok(Outcome::Empty) => info!("no backup was written: the database is empty"),
                Ok(Outcome::Stopped(cause)) => warn!("{NO_NEW_STATE}: {cause}"),
                Err(error) => error!("{NO_NEW_STATE}: {error:#}"),
            }
            previous = outcome.ok();
            let delay = match previous {
                Some(Outcome::NotDue(left)) => left.min(CHECK_INTERVAL),
                Some(_) => WAIT_INTERVAL,
                None => CHECK_INTERVAL,
            };
            sleep(delay.min(self.schedule.every)).await;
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
        let marks = read_marks(database).await?;
        if let Some(key) = marks.unfinished {
            return Ok(Outcome::incomplete(key));
        }
        self.write(partial, database, &marks).await
    }

    /// Takes the directory again, which may have been removed or replaced.
    async fn renew_ownership<S: Shards>(&mut self, database: &Database<S>) -> anyhow::Result<()> {
        let is_refused = &self.status.is_refused;
        if !is_refused.load(Relaxed) {
            let cluster = database.cluster_report().report.status.cluster;
            let server = self.server_name.clone().map(Owner::Server);
            let owner = server.or(cluster.map(Owner::Cluster));
            let owner = owner.context("this node has not joined its cluster")?;
            let directory = self.directory.clone();
            self.ownership = spawn_blocking(move || Ownership::take(&directory, &owner)).await??;
            is_refused.store(self.ownership.is_none(), Relaxed);
            self.is_owner.send_replace(self.ownership.is_some());
        }
        if is_refused.load(Relaxed) {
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
        let backups = spawn_blocking(move || directory.list_to_intact(now())).await?;
        let backups = backups
            .with_context(|| format!("cannot list {}", self.schedule.directory.display()))?;
        let left = self.countdown.update(backups, now());
        Ok(Some(left).filter(|left| !left.is_zero()))
    }

    /// Returns the series of the next backup: that of the latest backup, unless the database may have lost data since.
    /// A mirror also loses data when it starts over from a source that has lost some.
    async fn series<S: Shards>(
        &self,
        database: &Database<S>,
        marks: &Contents,
    ) -> anyhow::Result<Series> {
        let directory = self.directory.clone();
        let latest = spawn_blocking(move || directory.series(directory.latest(now())?)).await?;
        let overview = database.cluster_report();
        let (id, status) = (
            overview.database.unwrap_or_default(),
            overview.report.status,
        );
        let recoveries = count_recoveries(status.groups.iter().map(|group| group.epoch));
        let name = |run: &str| format!("{id} {recoveries} {run} {}", marks.mirror_source);
        let writer = name(overview.runs.first().map_or("", String::as_str));
        let has_kept_all = |earlier: &Series| {
            earlier.writer == writer || overview.runs.iter().any(|run| earlier.writer == name(run))
        };
        let id = latest
            .filter(has_kept_all)
            .map_or_else(new_epoch, |it| it.id);
        Ok(Series { id, writer })
    }

    async fn write<S: Shards>(
        &self,
        mut partial: PartialBackup,
        database: &Database<S>,
        marks: &Contents,
    ) -> anyhow::Result<Outcome> {
        let context = || format!("cannot write to {}", self.schedule.directory.display());
        let (mut reader, mut contents) = (database.begin_backup().await?, Contents::default());
        let (taken_at_ms, keep) = (wall_clock(), self.schedule.keep);
        // A loss before the moment of the backup has shown by now.
        let series = self.series(database, marks).await?;
        let (mut encoder, header) = Encoder::begin_in(&series, taken_at_ms);
        let written = spawn_blocking(move || partial.write(&header).map(|()| partial));
        partial = written.await?.with_context(context)?;
        while let Some(block) = reader.next_block().await? {
            contents.add(&block);
            // A restore or a copy may have begun since the first look.
            if let Some(key) = contents.unfinished {
                return Ok(Outcome::incomplete(key));
            }
            let written = spawn_blocking(move || {
                partial
                    .write(&encoder.block(block))
                    .map(|()| (partial, encoder))
            });
            (partial, encoder) = written.await?.with_context(context)?;
        }
        if !contents.has_data() {
            return Ok(Outcome::Empty);
        }
        let published = spawn_blocking(move || {
            partial.write(&encoder.end())?;
            partial.publish(UNIX_EPOCH + Duration::from_millis(taken_at_ms), keep)
        });
        published.await?.with_context(context)?;
        let age = Duration::from_millis(taken_at_ms - contents.time_ms(taken_at_ms));
        Ok(if age.saturating_sub(WAIT_INTERVAL) > self.schedule.every {
            Outcome::Stopped(MIRROR_IS_BEHIND.to_owned())
        } else {
            Outcome::NotDue(Duration::ZERO)
        })
    }
}

impl Outcome {
    fn incomplete(key: &str) -> Self {
        Self::Stopped(format!("the key {key} marks the data as incomplete"))
    }
}

/// Reads the keys of a restore and of a mirror.
///
/// These keys change together with their claims. A claim alone must not stop the backups, because a token for one
/// prefix can take one.
async fn read_marks<S: Shards>(database: &Database<S>) -> anyhow::Result<Contents> {
    let mut contents = Contents::default();
    for key in [Key::new(MIRROR_KEY)?, Key::new(RESTORE_KEY)?] {
        let found = database.get(&key).await;
        if let Some(found) = found.map_err(|error| anyhow!("cannot read {key}: {error:?}"))? {
            contents.add(&vec![(key, found.value, None)]);
        }
    }
    Ok(contents)
}
