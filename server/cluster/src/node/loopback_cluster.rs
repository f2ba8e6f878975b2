//! A cluster for tests: three nodes on the loopback interface, with one shard.

use std::{
    num::{NonZeroU8, NonZeroU16},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{net::TcpListener, time::sleep};
use trandb_engine::LogTime;
use trandb_storage::{DataDir, JournalOptions, disk::SimulatedDisk};

use crate::{bootstrap::ClusterConfig, cluster_map::NodeInfo, group::Settings, peer::network::Tcp};

use super::{Config, Node, RecoveryMode, StoredNode};

/// Starts the nodes and waits until all are ready.
pub(super) async fn cluster() -> Vec<Node> {
    cluster_with_memory(u64::MAX).await
}

/// Like [`cluster`], with a memory limit in bytes.
pub(super) async fn cluster_with_memory(memory_limit: u64) -> Vec<Node> {
    start_nodes(memory_limit, &[]).await
}

/// Like [`cluster`], with a disk for each node.
pub(super) async fn cluster_on_disks(disks: &[SimulatedDisk; 3]) -> Vec<Node> {
    start_nodes(u64::MAX, disks).await
}

/// The size of a segment on those disks.
pub(super) const SEGMENT_BYTES: u64 = 64 << 10;

fn load(disk: &SimulatedDisk, config: &Config) -> StoredNode {
    let options = JournalOptions {
        segment_bytes: SEGMENT_BYTES,
        ..JournalOptions::default()
    };
    let directory = DataDir::on_disk(Arc::new(disk.clone())).expect("an empty disk");
    StoredNode::load(&directory, options, config).expect("an empty disk")
}

async fn start_nodes(memory_limit: u64, disks: &[SimulatedDisk]) -> Vec<Node> {
    let mut listeners = Vec::new();
    for _ in 0..3 {
        listeners.push(TcpListener::bind("127.0.0.1:0").await.expect("a port"));
    }
    let addr = |listener: &TcpListener| listener.local_addr().expect("bound").to_string();
    let seeds: Vec<String> = listeners.iter().map(addr).collect();
    let random = Arc::new(AtomicU64::new(1));
    let start = |(index, listener): (usize, TcpListener)| {
        let random = Arc::clone(&random);
        let config = Config {
            info: NodeInfo {
                name: format!("n{index}"),
                peer_addr: addr(&listener),
                client_addr: String::new(),
                zone: String::new(),
            },
            seeds: seeds.clone(),
            bootstrap_expect: 3,
            cluster: ClusterConfig {
                shards: NonZeroU16::MIN,
                partitioning: trandb_common::Partitioning::NONE,
                replicas: NonZeroU8::new(3).expect("not 0"),
                version_epoch: 1,
                outcome_bytes: 1_000_000,
                protocol: trandb_database::protocol::SUPPORTED.newest,
            },
            memory_limit,
            settings: Settings::default(),
            dead_after: Duration::from_secs(30),
            recovery: RecoveryMode::Manual,
            random: Arc::new(move || u128::from(random.fetch_add(1, Ordering::Relaxed))),
            wall_clock: Arc::new(LogTime::default),
        };
        let stored = disks.get(index).map(|disk| load(disk, &config));
        Node::start_from(stored, config, Tcp, listener).expect("a legal configuration")
    };
    let nodes: Vec<Node> = listeners.into_iter().enumerate().map(start).collect();
    for node in &nodes {
        node.joined().await.expect("a member");
        while !node.status().expect("a member").ready {
            sleep(Duration::from_millis(20)).await;
        }
    }
    nodes
}
