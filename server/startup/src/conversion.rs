//! Converts the data directory of a single server into that of a cluster's first node.
//!
//! A single server keeps shard *s* in stream *s*, a node in stream *s* + 1. The conversion writes one shard after
//! another as a node's snapshot, from the last to the first. Each snapshot thus replaces a stream whose shard is safe
//! already, and the disk needs room for one more shard only.
//!
//! ```text
//! stream           0        1        2        3
//! unconverted 3    single 0 single 1 single 2
//! unconverted 2    single 0 single 1 single 2 node 2
//! unconverted 1    single 0 single 1 node 1   node 2
//! unconverted 0    single 0 node 0   node 1   node 2
//! a node           map      node 0   node 1   node 2
//! ```
//!
//! The property `unconverted` follows each snapshot. After a crash the next start repeats at most one snapshot.
//!
//! Tests: `tests/conversion.rs` cuts the power at each operation of the disk.

use std::{num::NonZeroU16, sync::Arc};

use anyhow::{Context as _, ensure};
use tracing::info;
use trandb_cluster::{
    bootstrap::JOIN_ONLY,
    limits::SHARDS_MAX,
    node::{Config, FirstNode},
    protocol::SUPPORTED,
};
use trandb_engine::ShardId;
use trandb_local::persistence::{
    CLOCK_PROPERTY, PARTITIONS_PROPERTY, open_unconverted, stored_partitioning,
};
use trandb_storage::{DataDir, Journal, JournalOptions};

use crate::identity::{RUNS_PROPERTY, database_id};

/// The property with the number of shards that still have the format of a single server.
const UNCONVERTED: &str = "unconverted";

/// Returns the number of shards of a single server's directory; `None` for any other directory.
pub fn shards_to_convert(directory: &DataDir) -> anyhow::Result<Option<NonZeroU16>> {
    number(directory, DataDir::SINGLE_SERVER_PROPERTY)
}

/// Converts the directory of a single server, or continues its conversion. `config` describes the node and its new
/// cluster, which must have [as many shards](shards_to_convert). It keeps the partitions. Blocks for the disk.
pub fn convert(
    directory: &DataDir,
    options: JournalOptions,
    config: &Config,
) -> anyhow::Result<()> {
    check(directory, config)?;
    let mut config = config.clone();
    config.cluster.partitioning = stored_partitioning(directory, &config.cluster.partitioning)?;
    // The data may need every feature. At a held version nobody could end a claim.
    config.cluster.protocol = SUPPORTED.newest;
    let (cluster, node) = (&config.cluster, FirstNode(&config));
    let left = number(directory, UNCONVERTED)?.unwrap_or(cluster.shards.get());
    let (journal, shards) = match NonZeroU16::new(left) {
        Some(count) => {
            let versions_and_outcomes = (cluster.version_epoch, cluster.outcome_bytes);
            let now = (config.wall_clock)().0;
            open_unconverted(directory, options, count, versions_and_outcomes, now)?
        }
        None => (Arc::new(Journal::open(directory, options)?.0), Vec::new()),
    };
    info!(
        shards = left,
        "converting the directory of a single server: this node founds a cluster with its data"
    );
    let interrupted = || {
        format!(
            "the conversion of {} is interrupted, and no data is lost: remove the cause, and start again with the \
             same flags",
            directory.path()
        )
    };
    let store_progress = |left: u16| {
        let (owner, value) = FirstNode::PROPERTY;
        directory.change_properties(&[(owner, Some(value)), (UNCONVERTED, Some(&left.to_string()))])
    };
    store_progress(left).with_context(interrupted)?;
    for (id, shard) in (0..left).zip(shards).rev() {
        let stored = node.store_shard(&journal, ShardId(id), shard);
        stored.with_context(interrupted)?;
        store_progress(id).with_context(interrupted)?;
    }
    let stored = node.store_identity(&journal, database_id(directory));
    stored.with_context(interrupted)?;
    let obsolete = [
        DataDir::SINGLE_SERVER_PROPERTY,
        CLOCK_PROPERTY,
        PARTITIONS_PROPERTY,
        RUNS_PROPERTY,
        UNCONVERTED,
    ];
    let removed = directory.change_properties(&obsolete.map(|name| (name, None)));
    removed.with_context(interrupted)
}

/// Refuses flags that ask for something else than a new cluster with this data.
fn check(directory: &DataDir, config: &Config) -> anyhow::Result<()> {
    let path = directory.path();
    ensure!(
        config.bootstrap_expect != JOIN_ONLY,
        "{path} belongs to a single server, whose data cannot enter an existing cluster. To found a cluster with \
         it, add --bootstrap-expect 1. To join a cluster, choose an empty directory"
    );
    let count = shards_to_convert(directory)?.context("the directory is not a single server's")?;
    ensure!(
        count.get() <= SHARDS_MAX,
        "{path} has {count} shards, and a cluster at most {SHARDS_MAX}: move the data with `trandb backup` and \
         `trandb restore`"
    );
    ensure!(
        count == config.cluster.shards,
        "{path} belongs to a single server with {count} shards, which its cluster keeps: omit --shards"
    );
    Ok(())
}

fn number<N: std::str::FromStr>(directory: &DataDir, name: &str) -> anyhow::Result<Option<N>> {
    let parse = |text: String| {
        let path = directory.path();
        let number = text.parse().ok();
        number.with_context(|| format!("the line `{name}` of {path}/FORMAT has no valid number"))
    };
    directory.property(name).map(parse).transpose()
}
