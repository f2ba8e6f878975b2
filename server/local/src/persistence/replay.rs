//! Opens the shards of a data directory.

use std::{num::NonZeroU16, sync::Arc};

use anyhow::Context as _;
use tracing::info;
use trandb_common::Partitioning;
use trandb_database::shards::founding_layout;
use trandb_engine::{Command, Layout, LogTime, Shard};
use trandb_storage::{DataDir, Journal, JournalOptions, JournalReplay, StreamId};

use super::{DurableClock, ShardLog, load::load, record::Record};

/// The property of a data directory that holds the number of shards.
pub(super) const SHARDS: &str = DataDir::SINGLE_SERVER_PROPERTY;

/// The property of a single server's directory that holds the patterns of its partitions, if it has any.
pub const PARTITIONS_PROPERTY: &str = "partitions";

/// The shards of a data directory.
pub struct OpenedShards {
    /// All shards. Their next versions are above all that were ever used.
    pub(crate) shards: Vec<Shard>,
    pub(crate) layout: Layout,
    /// The log of their next commands.
    pub(crate) log: ShardLog,
}

impl OpenedShards {
    /// Returns the latest log time of any shard.
    fn clock(&self) -> LogTime {
        let clocks = self.shards.iter().map(Shard::clock);
        clocks.max().unwrap_or_default()
    }

    /// Continues the log time of the previous process. `wall_clock` returns the time in milliseconds since
    /// 1970. The caller [runs](DurableClock::run) the result.
    ///
    /// # Errors
    ///
    /// Fails if the directory's record of the time is invalid.
    pub fn resume_clock(
        &mut self,
        wall_clock: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> anyhow::Result<DurableClock> {
        let clock = DurableClock::resume(self.log.journal.directory(), self.clock(), wall_clock)?;
        self.log.clock = Some(clock.clone());
        Ok(clock)
    }

    /// Returns the log.
    pub fn log(&self) -> &ShardLog {
        &self.log
    }
}

/// Loads the shards of a data directory. Blocks for the disk.
///
/// A new directory gets `layout`; an existing one keeps its own. `epoch` comes from
/// [`new_epoch`](trandb_database::clock::new_epoch). `outcome_bytes` returns the budget for outcomes of each
/// shard, given their number.
///
/// # Errors
///
/// Fails if the directory cannot be used or is damaged. The message names the remedy.
pub fn open_directory(
    directory: &DataDir,
    options: JournalOptions,
    layout: impl Into<Layout>,
    epoch: u64,
    outcome_bytes: impl FnOnce(NonZeroU16) -> u64,
) -> anyhow::Result<OpenedShards> {
    anyhow::ensure!(
        !directory.belongs_to_node(),
        "{} belongs to a cluster node: start it with its --name and --peers, or choose an empty directory",
        directory.path()
    );
    let layout = layout.into();
    let count = shard_count(directory, layout)?;
    stored_partitioning(directory, layout.partitioning())?;
    let (journal, replay) = Journal::open(directory, options)?;
    open_shards(journal, replay, count, epoch, outcome_bytes(count))
}

/// Loads the first `count` shards of a directory that becomes a node's, and brings them to the present time. Later
/// streams are converted already. Blocks for the disk.
///
/// # Errors
///
/// See [`open_directory`].
pub fn open_unconverted(
    directory: &DataDir,
    options: JournalOptions,
    count: NonZeroU16,
    (epoch, outcome_bytes): (u64, u64),
    wall_clock: u64,
) -> anyhow::Result<(Arc<Journal>, Vec<Shard>)> {
    let (journal, mut replay) = Journal::open(directory, options)?;
    replay.skip_streams_from(StreamId(count.get().into()));
    let mut opened = open_shards(journal, replay, count, epoch, outcome_bytes)?;
    let now = opened.resume_clock(move || wall_clock)?.log_clock().now();
    for shard in &mut opened.shards {
        let keys = Vec::new();
        let _ = shard.apply(&Command::Expire { keys, now });
    }
    Ok((opened.log.journal, opened.shards))
}

fn open_shards(
    journal: Journal,
    replay: JournalReplay,
    count: NonZeroU16,
    epoch: u64,
    outcome_bytes: u64,
) -> anyhow::Result<OpenedShards> {
    let mut shards = load(replay, count)?;
    let partitioning = stored_partitioning(journal.directory(), &Partitioning::NONE)?;
    let mut record = Vec::new();
    for (stream, shard) in (0..).map(StreamId).zip(&mut shards) {
        let opened: Record = Record::Opened {
            epoch,
            counter: first_counter(epoch, shard.as_ref()),
            outcome_bytes,
        };
        let partitioned =
            (!partitioning.is_empty()).then(|| Record::Partitioned(partitioning.clone()));
        for first in [opened].into_iter().chain(partitioned) {
            first.encode(&mut record);
            first.replay(shard)?;
            journal.append(stream, &record);
        }
    }
    // Sync under every `--fsync` policy. Otherwise a crash could make the next process reuse versions.
    journal.sync_first_records()?;
    Ok(OpenedShards {
        shards: shards.into_iter().flatten().collect(),
        layout: founding_layout(count, &partitioning),
        log: ShardLog::new(Arc::new(journal)),
    })
}

/// Returns a counter above those of all versions that the shard has ever used.
///
/// A crash may have undone writes whose versions clients know, and so has a user who restores an
/// older copy of the directory. The time in `epoch` is ahead of all counters, since no shard writes
/// 4,096 values in a millisecond. The gap helps if the clock of the machine was set back. It exceeds the
/// number of versions in the 32 MiB of records that a crash can undo, and is only 16 seconds of time: a
/// longer one would put the counters ahead of the time after a quick restart.
fn first_counter(epoch: u64, shard: Option<&Shard>) -> u64 {
    const GAP: u64 = 1 << 26;
    let time = epoch >> 10;
    shard.map_or(0, |shard| time.max(shard.counter().saturating_add(GAP)))
}

/// Returns the patterns of a single server's directory.
///
/// # Errors
///
/// Fails if `requested` has patterns, and they differ.
pub fn stored_partitioning(
    directory: &DataDir,
    requested: &Partitioning,
) -> anyhow::Result<Partitioning> {
    let (path, text) = (directory.path(), directory.property(PARTITIONS_PROPERTY));
    let stored: Partitioning = text
        .as_deref()
        .unwrap_or_default()
        .parse()
        .with_context(|| format!("the line `{PARTITIONS_PROPERTY}` of {path}/FORMAT is invalid"))?;
    anyhow::ensure!(
        requested.is_empty() || *requested == stored,
        "{path} has {}, which cannot change: omit --partition, or move the data into an empty directory with \
         `trandb backup` and `trandb restore`",
        text.map_or("no partitions".to_owned(), |it| format!(
            "the partitions `{it}`"
        ))
    );
    Ok(stored)
}

/// Returns the number of shards that the directory has. A new directory gets `layout`.
fn shard_count(directory: &DataDir, layout: Layout) -> anyhow::Result<NonZeroU16> {
    let count = layout.count();
    let Some(stored) = directory.property(SHARDS) else {
        let patterns = Some(layout.partitioning().to_string()).filter(|text| !text.is_empty());
        directory
            .change_properties(&[
                (SHARDS, Some(&count.to_string())),
                (PARTITIONS_PROPERTY, patterns.as_deref()),
            ])
            .context("cannot write to the data directory")?;
        return Ok(count);
    };
    let stored = stored
        .parse()
        .with_context(|| format!("the data directory has no valid number of shards: {stored}"))?;
    if stored != count {
        info!(
            shards = stored,
            requested = count,
            "the data directory keeps its number of shards"
        );
    }
    Ok(stored)
}
