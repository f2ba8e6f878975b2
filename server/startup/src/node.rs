//! A node of a cluster: its configuration, its data directory, and the reasons why it must exit.

use std::{path::Path, sync::Arc};

use anyhow::{anyhow, ensure};
use tokio::time::Instant;
use tracing::{info, warn};
use trandb_cluster::{
    bootstrap::{ClusterConfig, JOIN_ONLY},
    group,
    node::{self, ExitReason, StoredNode},
};
use trandb_config::{ByteLimits, Config, MemberConfig};
use trandb_database::{
    clock::{new_epoch, wall_clock},
    protocol::{PREVIOUS_RELEASE, SUPPORTED},
    shards::outcome_bytes,
};
use trandb_engine::LogTime;
use trandb_storage::{DataDir, Fsync, JournalOptions};

use crate::{
    conversion,
    disk::{self, Owner},
};

/// Loads the data directory of a node, and converts that of a single server first. Blocks this thread, which has
/// nothing else to do yet.
pub fn open_node(
    config: &Config,
    limits: ByteLimits,
    node: &node::Config,
    (path, fsync): (&Path, Fsync),
) -> anyhow::Result<StoredNode> {
    let directory = disk::open_directory(config, path)
        .map_err(|error| disk::with_remedy(error, path, Owner::Node))?;
    convert(&directory, config, limits, node)
        .map_err(|error| disk::with_remedy(error, path, Owner::SingleServer))?;
    load(&directory, fsync, node).map_err(|error| disk::with_remedy(error, path, Owner::Node))
}

/// Converts the directory if it is a single server's.
fn convert(
    directory: &DataDir,
    config: &Config,
    limits: ByteLimits,
    node: &node::Config,
) -> anyhow::Result<()> {
    let Some(stored) = conversion::shards_to_convert(directory)? else {
        return Ok(());
    };
    let mut founder = node.clone();
    founder.cluster.shards = config.shards.unwrap_or(stored);
    founder.cluster.outcome_bytes = outcome_bytes(limits.memory_limit, stored);
    conversion::convert(directory, JournalOptions::default(), &founder)
}

/// Loads the data directory.
fn load(directory: &DataDir, fsync: Fsync, config: &node::Config) -> anyhow::Result<StoredNode> {
    let path = directory.path();
    let began = Instant::now();
    info!(%path, "loading data");
    let options = JournalOptions {
        fsync,
        ..JournalOptions::default()
    };
    let stored = StoredNode::load(directory, options, config)?;
    info!(milliseconds = began.elapsed().as_millis(), "data loaded");
    tokio::spawn(disk::exit_on_failure(Arc::clone(stored.journal())));
    Ok(stored)
}

/// Lets a node with `--bootstrap-expect 1` only join, since [`open_node`] has founded its cluster if it was to found one.
/// Otherwise a founder that has lost its disk would found a second cluster.
///
/// # Errors
///
/// The node has neither a cluster nor peers.
pub fn forbid_lone_founding(
    config: &mut node::Config,
    stored: Option<&StoredNode>,
) -> anyhow::Result<()> {
    if config.bootstrap_expect != 1 {
        return Ok(());
    }
    config.bootstrap_expect = JOIN_ONLY;
    let has_peers = config.seeds.iter().any(|it| *it != config.info.peer_addr);
    ensure!(
        has_peers || stored.is_some_and(StoredNode::has_cluster),
        "--bootstrap-expect 1 founds a cluster only from the data directory of a single server, and this node has no \
         data. If it belongs to a cluster, name the other nodes in --peers. For a new cluster, first run a single \
         server, and then give its directory to this node, as in --data-dir trandb-data"
    );
    Ok(())
}

/// Logs that the node has joined, and warns of a `--partition` that its cluster does not have.
pub fn log_joined(config: &Config, node: &node::Node) {
    info!("joined the cluster");
    let flag = config.partitioning();
    match node
        .map()
        .filter(|map| !flag.is_empty() && flag != *map.partitioning())
    {
        Some(map) if map.accepts_partitioning(&flag) => {
            warn!(
                "--partition has no effect on an existing cluster: name the patterns in the first `trandb cluster reshard`"
            );
        }
        Some(map) => {
            warn!(partitions = %map.partitioning(), "--partition has no effect: the cluster keeps its own partitions");
        }
        None => {}
    }
}

/// Returns the message for the operator, or `None` if the exit is no failure.
pub fn exit_error(
    reason: ExitReason,
    name: &str,
    directory: Option<&Path>,
) -> Option<anyhow::Error> {
    let start_empty = match directory.map(disk::set_aside_command) {
        Some(command) => format!("set the data aside with `{command}` and restart this server"),
        None => "restart this server".to_owned(),
    };
    Some(match reason {
        ExitReason::Removed | ExitReason::Rejoin => return None,
        ExitReason::Superseded(_) => anyhow!(
            "a new node has replaced this one: was another server started with --name {name}? If that one is gone, \
             {start_empty}"
        ),
        ExitReason::NameInUse => anyhow!(
            "the cluster has a running node {name}: choose another --name. To replace that node, stop it first"
        ),
        ExitReason::Copy => anyhow!(
            "{name} still runs at its earlier address, so this data directory is a copy, and must not vote \
             too. To move {name}, stop it and copy its directory again. To add a node, use another --name and \
             an empty directory"
        ),
        ExitReason::MovedOn => anyhow!(
            "{name} has moved to another address with a copy of this data directory, so this one is outdated: \
             see `trandb cluster status`, and do not start it again. If the other one is lost, {start_empty}"
        ),
        ExitReason::ReplicaFailed(group) => anyhow!(
            "the replica of {group} has failed, see the log above: {start_empty} to get a new one"
        ),
        ExitReason::OtherCluster { ours, theirs } if ours.database() == theirs.database() => {
            anyhow!(
                "{name} has survived a recovery, but the dead nodes have returned and run without it, so there are two \
             clusters. To keep this node's data, stop those nodes and start this server before them. To keep their \
             data, {start_empty}"
            )
        }
        ExitReason::UnsupportedProtocol(version) if version < SUPPORTED.oldest => anyhow!(
            "other nodes use protocol version {version}, and this release needs at least {}: first upgrade all nodes \
             to release {PREVIOUS_RELEASE}, and start them without --hold-version. If all nodes have data \
             directories, you can also stop them all, and start them with this release",
            SUPPORTED.oldest
        ),
        ExitReason::UnsupportedProtocol(version) => anyhow!(
            "the cluster has protocol version {version}, and this release speaks {} to {}: start the \
             release that the other nodes run",
            SUPPORTED.oldest,
            SUPPORTED.newest
        ),
        ExitReason::OtherCluster { ours, theirs } => anyhow!(
            "the data directory belongs to cluster {ours}, and the peers to cluster {theirs}: correct \
             --data-dir or --peers. To join the peers, {start_empty}"
        ),
    })
}

/// Returns the configuration of a node with these flags.
pub fn node_config(config: &Config, limits: ByteLimits, member: MemberConfig) -> node::Config {
    node::Config {
        info: member.info,
        seeds: member.peers,
        bootstrap_expect: member.bootstrap_expect.map_or(JOIN_ONLY, usize::from),
        cluster: ClusterConfig {
            shards: config.shards(),
            partitioning: config.partitioning(),
            replicas: member.replicas,
            version_epoch: new_epoch(),
            outcome_bytes: outcome_bytes(limits.memory_limit, config.shards()),
            protocol: if config.cluster.hold_version {
                SUPPORTED.oldest
            } else {
                SUPPORTED.newest
            },
        },
        memory_limit: limits.memory_limit,
        settings: group::Settings {
            read_lease: config.cluster.read_lease,
            ..group::Settings::default()
        },
        dead_after: member.dead_after,
        recovery: member.recovery,
        random: Arc::new(random_id),
        wall_clock: Arc::new(|| LogTime(wall_clock())),
    }
}

/// Returns a random number that is never repeated.
fn random_id() -> u128 {
    let low = getrandom::u64().unwrap_or_else(|_| u64::from(std::process::id()));
    u128::from(new_epoch()) << 64 | u128::from(low)
}
