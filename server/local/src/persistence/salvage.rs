//! Builds a single server's directory from the remains of a damaged one.

use std::num::NonZeroU16;

use anyhow::{Context as _, anyhow};
use trandb_engine::Shard;
use trandb_storage::{DataDir, Journal, JournalOptions, Remains};

use super::{CLOCK_PROPERTY, PARTITIONS_PROPERTY, load::load, replay::SHARDS};

/// Fills the empty directory `target` with the `remains` of `damaged`. Returns the shards, or `None` for one of which
/// nothing is left. Blocks for the disk.
///
/// The directory gets no id, so it becomes another database. If `FORMAT` is the damaged file, the layout follows from the
/// data.
///
/// # Errors
///
/// Fails if `target` cannot be written.
pub fn salvage(
    damaged: &DataDir,
    remains: Remains,
    target: &DataDir,
    options: &JournalOptions,
) -> anyhow::Result<Vec<Option<Shard>>> {
    let traced = || Some((remains.streams.last()?.0 + 1).to_string());
    let count = damaged.property(SHARDS).or_else(traced);
    let count: Option<NonZeroU16> = count.and_then(|it| it.parse().ok());
    let count = count.context("neither FORMAT nor the log tells the number of shards")?;

    let (journal, _) = Journal::open(target, options.clone())?;
    remains.copy_to(&journal).map_err(|error| anyhow!(error))?;
    drop(journal);
    let (_journal, replay) = Journal::open(target, options.clone())?;
    let shards = load(replay, count)?;

    let of_shards = || Some(shards.iter().flatten().next()?.partitioning().to_string());
    let patterns = damaged.property(PARTITIONS_PROPERTY).or_else(of_shards);
    target.change_properties(&[
        (SHARDS, Some(&count.to_string())),
        (
            PARTITIONS_PROPERTY,
            patterns.as_deref().filter(|it| !it.is_empty()),
        ),
        (CLOCK_PROPERTY, damaged.property(CLOCK_PROPERTY).as_deref()),
    ])?;
    Ok(shards)
}
