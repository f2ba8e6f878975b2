//! The life of a process that is a node of a cluster.

use std::{
    env, future::pending, num::NonZeroU16, os::unix::process::CommandExt as _, path::Path,
    process::Command, sync::Arc,
};

use anyhow::Context as _;
use tokio::{net::TcpListener, sync::SetOnce, time::Instant};
use tracing::info;
use trandb_cluster::{
    node::{ExitReason, Node, StoredNode},
    peer::IpHints,
    replicated::{LayoutMismatch, ReplicatedShards},
};
use trandb_config::{ByteLimits, Config, MemberConfig};
use trandb_database::{
    Database, ceiling::Ceiling, clock::new_epoch, transactions::TransactionContext,
};
use trandb_engine::Layout;
use trandb_startup::node::{exit_error, forbid_lone_founding, log_joined, node_config, open_node};
use trandb_storage::Fsync;
use trandb_telemetry::logging;

use super::serving::{End, serve_database};
use crate::{
    peer_network::PeerNetwork,
    routes::{Layers, ServerShards},
};

/// Passes the addresses of a successor to the next process, since a node may have no data directory.
const SUCCESSOR_VARIABLE: &str = "_TRANDB_SUCCESSOR";

pub(super) async fn serve_cluster_node(
    config: &Config,
    (limits, ceiling): (ByteLimits, Arc<Ceiling>),
    layers: &Layers,
    member: MemberConfig,
    directory: Option<(&Path, Fsync)>,
) -> anyhow::Result<()> {
    let (peer_listen, name) = (member.peer_listen, member.info.name.clone());
    let mut node_config = node_config(config, limits, member);
    node_config.settings.ceiling = ceiling;
    if let Ok(addresses) = env::var(SUCCESSOR_VARIABLE) {
        node_config.join_successor(&addresses);
    }
    let stored = directory.map(|directory| open_node(config, limits, &node_config, directory));
    let stored = stored.transpose()?;
    forbid_lone_founding(&mut node_config, stored.as_ref())?;
    let expected = stored.as_ref().and_then(StoredNode::founding_layout);
    let fits_flag =
        |founding: &Layout| config.shards.is_none_or(|flag| is_doubled(*founding, flag));
    let expected = expected.filter(fits_flag).unwrap_or(config.layout());
    let listener = TcpListener::bind(peer_listen)
        .await
        .with_context(|| format!("cannot listen for peers on {peer_listen}"))?;
    info!(address = %listener.local_addr()?, name, "listening for peers");
    let network = PeerNetwork {
        tls: layers.access.tls.peers.clone(),
        allows_plain: config.access.allow_plain_peers,
        ip_hints: IpHints::for_node_at(&node_config.info.peer_addr),
    };
    let listener = network.listen(listener);
    let node = Node::start_from(stored, node_config, network, listener)?;
    let process = Process {
        config,
        limits,
        layers,
        node: &node,
        name: &name,
        directory: directory.map(|(path, _)| path),
    };
    let mut served = process.serve(expected, None).await;
    if let Ok(Next::Layout(layout, listener)) = served {
        served = process.serve(layout, Some(listener)).await;
    }
    node.stop(Instant::now() + config.drain_timeout).await;
    let Next::Rejoin = served? else {
        return Ok(());
    };
    layers.flush().await;
    logging::flush();
    let mut again = Command::new(env::current_exe()?);
    let again = again.args(env::args_os().skip(1));
    let error = again
        .envs(node.successor().map(|it| (SUCCESSOR_VARIABLE, it)))
        .exec();
    Err(error).context("cannot restart to join the recovered cluster: start this server again")
}

/// The step after a node has stopped serving its clients.
enum Next {
    Exit,
    /// It serves this layout at the same socket.
    Layout(Layout, TcpListener),
    /// The program replaces itself, and joins the successor of its cluster as an empty node.
    Rejoin,
}

/// Whether a cluster that has begun with `founding` may have `count` shards.
fn is_doubled(founding: Layout, count: NonZeroU16) -> bool {
    founding.doublings().any(|it| it == count)
}

/// A running node, and the settings with which it serves clients.
struct Process<'a> {
    config: &'a Config,
    limits: ByteLimits,
    layers: &'a Layers,
    node: &'a Node,
    name: &'a str,
    directory: Option<&'a Path>,
}

impl Process<'_> {
    /// Serves a cluster that has begun with `layout`, until the process ends.
    ///
    /// Probes need an answer before the node has found its cluster, so `layout` may be a guess. If the guess is wrong
    /// and `--shards` allows the cluster's layout, returns that layout and the socket for clients. In that case no
    /// request has reached a shard.
    async fn serve(&self, layout: Layout, listener: Option<TcpListener>) -> anyhow::Result<Next> {
        let Self { config, node, .. } = *self;
        let shards = ReplicatedShards::new(node.clone(), layout);
        let (open, corrected) = (shards.open(), SetOnce::new());
        let opened = async {
            match open.await {
                Ok(true) => log_joined(config, node),
                Ok(false) => {}
                Err(mismatch)
                    if config
                        .shards
                        .is_some_and(|flag| !is_doubled(mismatch.theirs, flag)) =>
                {
                    return anyhow::Error::from(mismatch);
                }
                Err(LayoutMismatch { theirs, .. }) => {
                    info!(
                        shards = theirs.count(),
                        partitions = %theirs.partitioning(),
                        "this node adopts the cluster's shards, and restarts its service for clients"
                    );
                    let _ = corrected.set(theirs);
                }
            }
            pending().await
        };
        let failed = async {
            match exit_error(node.exit_reason().await, self.name, self.directory) {
                Some(error) => error,
                None => pending().await,
            }
        };
        let fatal = async {
            tokio::select! {
                error = opened => error,
                error = failed => error,
            }
        };
        let shutdown = async {
            tokio::select! {
                () = self.dismissed() => {}
                _ = corrected.wait() => {}
            }
        };
        let context = TransactionContext::with_clock(new_epoch(), node.clock());
        let shards = ServerShards::boxed(shards);
        let service = (Database::new(shards, context), listener);
        let (shutdown, fatal) = (Box::pin(shutdown), Box::pin(fatal));
        let end =
            serve_database(config, self.limits, self.layers, service, shutdown, fatal).await?;
        Ok(match (end, corrected.get()) {
            (End::Shutdown(listener), Some(layout)) => Next::Layout(*layout, listener),
            (End::Shutdown(_), None) if node.exit_reason().await == ExitReason::Rejoin => {
                Next::Rejoin
            }
            _ => Next::Exit,
        })
    }

    async fn dismissed(&self) {
        match self.node.exit_reason().await {
            ExitReason::Removed if self.directory.is_some() => info!(
                "shutting down: removed from the cluster. To join again, start with an empty data directory. \
                 Keep this one if it may have writes that a recovery has lost"
            ),
            ExitReason::Removed => info!("shutting down: removed from the cluster"),
            ExitReason::Rejoin => {
                info!("restarting: this node joins the recovered cluster without its data");
            }
            _ => pending().await,
        }
    }
}
