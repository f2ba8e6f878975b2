//! The life of a process that is a node of a cluster.

use std::{future::pending, path::Path, sync::Arc};

use anyhow::{Context as _, anyhow};
use tokio::{net::TcpListener, time::Instant};
use tracing::info;
use trandb_cluster::{
    bootstrap::{ClusterConfig, JOIN_ONLY},
    group,
    node::{self, ExitReason, Node, StoredNode},
    replicated::ReplicatedShards,
};
use trandb_config::{ByteLimits, Config, MemberConfig};
use trandb_database::{
    Database,
    clock::{new_epoch, wall_clock},
    protocol::SUPPORTED,
    shards::outcome_bytes,
    transactions::TransactionContext,
};
use trandb_engine::LogTime;
use trandb_server::{http::Layers, peer_network::PeerNetwork};
use trandb_storage::{DataDir, Fsync, JournalOptions};

use super::{disk, serving::serve_database};

pub(super) async fn serve_cluster_node(
    config: &Config,
    limits: ByteLimits,
    layers: &Layers,
    member: MemberConfig,
    directory: Option<(&Path, Fsync)>,
) -> anyhow::Result<()> {
    let (peer_listen, name) = (member.peer_listen, member.info.name.clone());
    let node_config = node_config(config, limits, member);
    let stored = directory.map(|(path, fsync)| {
        let refill = "the node then rebuilds itself from its peers";
        disk::open_directory(config, path)
            .and_then(|directory| load(&directory, fsync, &node_config))
            .map_err(|error| disk::with_remedy(error, path, refill))
    });
    let stored = stored.transpose()?;
    if stored.is_none() {
        info!(
            "data is not kept on this node: it is lost when a majority stops. Use --data-dir to keep it"
        );
    }
    let listener = TcpListener::bind(peer_listen)
        .await
        .with_context(|| format!("cannot listen for peers on {peer_listen}"))?;
    info!(address = %listener.local_addr()?, name, "listening for peers");
    let network = PeerNetwork(layers.access.tls.peers.clone());
    let listener = network.listen(listener);
    let node = Node::start_from(stored, node_config, network, listener)?;
    let shards = ReplicatedShards::new(node.clone(), config.shards());
    let open = shards.open();
    let opened = async move {
        match open.await {
            Ok(is_open) => {
                if is_open {
                    info!("joined the cluster");
                }
                pending().await
            }
            Err(error) => anyhow::Error::from(error),
        }
    };
    let failed = async {
        match exit_error(
            node.exit_reason().await,
            &name,
            directory.map(|(path, _)| path),
        ) {
            Some(error) => error,
            None => pending().await,
        }
    };
    let removed = async {
        match node.exit_reason().await {
            ExitReason::Removed if directory.is_some() => info!(
                "shutting down: removed from the cluster. To join again, start with an empty data directory"
            ),
            ExitReason::Removed => info!("shutting down: removed from the cluster"),
            _ => pending().await,
        }
    };
    let fatal = async {
        tokio::select! {
            error = opened => error,
            error = failed => error,
        }
    };
    let context = TransactionContext::with_clock(new_epoch(), node.clock());
    let database = Database::new(shards, context);
    let served = serve_database(config, limits, layers, database, removed, fatal).await;
    node.stop(Instant::now() + config.drain_timeout).await;
    served
}

/// Loads the data directory. Blocks this thread, which has nothing else to do yet.
fn load(directory: &DataDir, fsync: Fsync, config: &node::Config) -> anyhow::Result<StoredNode> {
    let path = directory.path();
    anyhow::ensure!(
        !directory.belongs_to_single_server(),
        "{path} belongs to a single server: choose an empty directory, and move the data with \
         `trandb backup` and `trandb restore`"
    );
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

/// Returns the message for the operator, or `None` if the exit is no failure.
fn exit_error(reason: ExitReason, name: &str, directory: Option<&Path>) -> Option<anyhow::Error> {
    let start_empty = match directory.map(disk::set_aside_command) {
        Some(command) => format!("set the data aside with `{command}` and restart this server"),
        None => "restart this server".to_owned(),
    };
    Some(match reason {
        ExitReason::Removed => return None,
        ExitReason::Superseded(_) => anyhow!(
            "a new node has replaced this one: was another server started with --name {name}?"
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

fn node_config(config: &Config, limits: ByteLimits, member: MemberConfig) -> node::Config {
    node::Config {
        info: member.info,
        seeds: member.peers,
        bootstrap_expect: member.bootstrap_expect.map_or(JOIN_ONLY, usize::from),
        cluster: ClusterConfig {
            shards: config.shards(),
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
