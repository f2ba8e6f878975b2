//! A single server's directory becomes that of a cluster's first node, whenever the power is cut.

use std::{
    num::{NonZeroU8, NonZeroU16},
    sync::Arc,
    time::Duration,
};

use tokio::{
    net::TcpListener,
    time::{Instant, sleep},
};
use trandb_cluster::{
    bootstrap::ClusterConfig,
    cluster_map::NodeInfo,
    group::Settings,
    node::{Config, Node, RecoveryMode, StoredNode},
    peer::network::Tcp,
    replicated::ReplicatedShards,
};
use trandb_common::{Key, Partitioning, TransactionId, Ttl, Value};
use trandb_database::{
    Database, Shards, ValueWithTtl,
    protocol::SUPPORTED,
    shards::founding_layout,
    transactions::{TransactionContext, TransactionSpec},
};
use trandb_engine::{Condition, Layout, LogTime, Mutation, TransactionOps, ValidTransaction};
use trandb_local::{LocalShards, MemoryBudget, persistence::open_directory};
use trandb_startup::conversion::{convert, shards_to_convert};
use trandb_storage::{
    DataDir, Fsync, JournalDriver, JournalOptions, StreamId, disk::SimulatedDisk,
};

const SHARDS: NonZeroU16 = NonZeroU16::new(3).expect("not 0");
const OUTCOME_BYTES: u64 = 100_000;
const ID: TransactionId = TransactionId(7);

/// The wall clock of the single server, and that of its conversion.
const BEFORE: u64 = 1_000_000_000;
const AFTER: u64 = BEFORE + 100_000;

fn options(driver: JournalDriver) -> JournalOptions {
    JournalOptions {
        fsync: Fsync::Never,
        segment_bytes: 16 << 10,
        driver,
        ..JournalOptions::default()
    }
}

/// Half of the keys share a partition. Only the directory tells the node of it.
fn layout() -> Layout {
    founding_layout(SHARDS, &"k1".parse().expect("legal"))
}

fn keys() -> impl Iterator<Item = Key> {
    (0..20).map(|number| Key::new(&format!("k{number}")).expect("legal"))
}

/// Writes all keys under [`ID`]. Every other one expires.
fn transaction() -> TransactionSpec {
    let put = |(key, number): (Key, u64)| {
        let value = Value::try_from(key.as_str()).expect("legal");
        Mutation::put(key, value, Ttl::try_from(number % 2 * 3_600).ok())
    };
    let operations = TransactionOps {
        writes: keys().zip(0..).map(put).collect(),
        ..TransactionOps::default()
    };
    TransactionSpec {
        id: Some(ID),
        body: ValidTransaction::new(operations).expect("legal"),
        timeout: Duration::from_mins(1),
    }
}

async fn contents(database: &Database<impl Shards>) -> Vec<Option<ValueWithTtl>> {
    let mut contents = Vec::new();
    for key in keys() {
        contents.push(database.get_with_ttl(&key).await.expect("a leader"));
    }
    contents
}

/// Returns the disk of a stopped server, and its keys. One shard has a snapshot, and all have later records.
async fn single_server() -> (SimulatedDisk, Vec<Option<ValueWithTtl>>) {
    let disk = SimulatedDisk::new(1);
    let directory = DataDir::on_disk(Arc::new(disk.clone())).expect("a directory");
    let opened = open_directory(
        &directory,
        options(JournalDriver::default()),
        layout(),
        1,
        |_| OUTCOME_BYTES,
    );
    let (shards, snapshots) =
        LocalShards::with_log(opened.expect("empty"), Arc::new(MemoryBudget::new(1 << 30)));
    let database = Database::new(shards.clone(), TransactionContext::new(1, BEFORE));
    database.transact(transaction()).await.expect("committed");
    snapshots
        .write_snapshot(StreamId(1))
        .await
        .expect("a snapshot");
    for key in keys().step_by(3) {
        database
            .delete(key, Condition::default())
            .await
            .expect("deleted");
    }
    let contents = contents(&database).await;
    shards.close().await.expect("synced");
    (disk.duplicate(), contents)
}

fn node_config(peer_addr: &str) -> Config {
    Config {
        info: NodeInfo {
            name: "n1".to_owned(),
            peer_addr: peer_addr.to_owned(),
            client_addr: String::new(),
            zone: String::new(),
        },
        seeds: Vec::new(),
        bootstrap_expect: 1,
        cluster: ClusterConfig {
            shards: SHARDS,
            partitioning: Partitioning::NONE,
            replicas: NonZeroU8::MIN,
            version_epoch: 2,
            outcome_bytes: OUTCOME_BYTES,
            protocol: SUPPORTED.newest,
        },
        memory_limit: 1 << 30,
        settings: Settings::default(),
        dead_after: Duration::from_secs(30),
        recovery: RecoveryMode::Manual,
        random: Arc::new(|| 9),
        wall_clock: Arc::new(|| LogTime(AFTER)),
    }
}

/// The first step of a node's start.
fn convert_if_needed(disk: &SimulatedDisk, config: &Config) -> anyhow::Result<DataDir> {
    let directory = DataDir::on_disk(Arc::new(disk.clone()))?;
    if shards_to_convert(&directory)?.is_some() {
        convert(&directory, options(JournalDriver::Owner), config)?;
    }
    Ok(directory)
}

/// Starts the node, and compares it with the single server.
async fn check_node(
    disk: &SimulatedDisk,
    (config, listener): (Config, TcpListener),
    expected: &[Option<ValueWithTtl>],
) {
    let directory = convert_if_needed(disk, &config).expect("converted");
    let stored = StoredNode::load(&directory, options(JournalDriver::default()), &config)
        .expect("a node's directory");
    let node =
        Node::start_from(Some(stored), config, Tcp, listener).expect("a legal configuration");
    let shards = ReplicatedShards::new(node.clone(), layout());
    assert_eq!(shards.open().await, Ok(true));
    let deadline = Instant::now() + Duration::from_mins(1);
    while !node.status().is_some_and(|status| status.ready) {
        assert!(Instant::now() < deadline, "not ready");
        sleep(Duration::from_millis(10)).await;
    }
    let database = Database::new(shards, TransactionContext::with_clock(2, node.clock()));
    // The repeat must not bring the deleted keys back.
    database.transact(transaction()).await.expect("its outcome");
    for (found, expected) in contents(&database).await.iter().zip(expected) {
        assert_eq!(
            found.as_ref().map(|(value, _)| value),
            expected.as_ref().map(|(value, _)| value)
        );
        let ttl = |entry: &Option<ValueWithTtl>| entry.as_ref()?.1.map(Ttl::seconds);
        assert_eq!(ttl(found).is_some(), ttl(expected).is_some());
        assert!(
            ttl(found).is_none_or(|ttl| (3_000..=3_550).contains(&ttl)),
            "the downtime counts: {found:?}"
        );
    }
    for (key, old) in keys()
        .zip(expected)
        .filter_map(|(key, old)| Some((key, old.as_ref()?.0.version)))
    {
        let value = Value::try_from("new").expect("legal");
        let new = database
            .put(key, value, Condition::default())
            .await
            .expect("written");
        assert!(
            new.epoch == old.epoch && new.counter > old.counter,
            "{new} after {old}"
        );
    }
    node.stop(Instant::now()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn power_cut_at_any_operation_loses_nothing() {
    let (original, expected) = single_server().await;
    let mut checks = tokio::task::JoinSet::new();
    for operation in 0.. {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let config = node_config(&listener.local_addr().expect("an address").to_string());
        let disk = original.duplicate();
        disk.crash();
        let mut is_complete = false;
        // The second cut hits the conversion that the first one has interrupted.
        for cut in [operation, operation % 23] {
            disk.crash_at(disk.operations() + cut);
            is_complete |= convert_if_needed(&disk, &config).is_ok() && cut == operation;
            disk.crash();
        }
        let expected = expected.clone();
        checks.spawn(async move { check_node(&disk, (config, listener), &expected).await });
        while checks.len() >= 4 {
            checks
                .join_next()
                .await
                .expect("a check")
                .expect("it holds");
        }
        if is_complete {
            assert!(operation > 30, "{operation} operations");
            break;
        }
    }
    checks.join_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn single_server_refuses_a_directory_that_is_partly_converted() {
    let (original, _) = single_server().await;
    let mut refusals = 0;
    for operation in (0..60).step_by(3) {
        let disk = original.duplicate();
        disk.crash();
        disk.crash_at(disk.operations() + operation);
        let _ = convert_if_needed(&disk, &node_config("n1:8081"));
        disk.crash();
        let directory = DataDir::on_disk(Arc::new(disk)).expect("a directory");
        if let Err(error) =
            open_directory(&directory, options(JournalDriver::Owner), SHARDS, 3, |_| {
                OUTCOME_BYTES
            })
        {
            assert!(
                error.to_string().contains("belongs to a cluster node"),
                "{operation}: {error:#}"
            );
            refusals += 1;
        }
    }
    assert!((5..20).contains(&refusals), "{refusals}");
}

#[tokio::test]
async fn directory_refuses_other_partitions() {
    let (disk, _) = single_server().await;
    disk.crash();
    let mut config = node_config("n1:8081");
    config.cluster.partitioning = "k2".parse().expect("legal");
    let as_node = convert_if_needed(&disk, &config).map(drop);
    let directory = DataDir::on_disk(Arc::new(disk)).expect("a directory");
    let alone = open_directory(
        &directory,
        options(JournalDriver::Owner),
        config.cluster.layout(),
        3,
        |_| 0,
    );
    for refused in [as_node, alone.map(drop)] {
        let error = refused.expect_err("other patterns").to_string();
        assert!(error.contains("has the partitions `k1`"), "{error}");
    }
}
