//! Counts the sends between nodes, and how they grow with nodes and shards.

use std::{
    collections::BTreeMap,
    num::{NonZeroU8, NonZeroU16},
    ops::Range,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};
use trandb_cluster::{
    bootstrap::ClusterConfig,
    cluster_map::NodeInfo,
    group::Settings,
    node::{Config, Node, RecoveryMode, Router},
};
use trandb_common::{Key, Value};
use trandb_engine::{Command, Condition, LogTime, route};
use trandb_simulation::{
    SimulatedListener, SimulatedNetwork, find_divergence, host_name, network, peer_address,
    sent_totals, start_node, with_seed,
};

/// The number of initial members; the other nodes join.
const FOUNDERS: usize = 3;

/// The size of the written values.
const VALUE_BYTES: usize = 100;

/// The number of sequential writes, and then of reads. Each goes through the next node.
const REQUESTS: usize = 500;

/// The duration of the measurement without load.
const IDLE: Duration = Duration::from_secs(5);

/// The nodes by host, each with a channel for the numbers of its requests. A node must send within
/// its own runtime, where simulated time passes correctly.
type Nodes = Arc<Mutex<BTreeMap<usize, (Node<SimulatedNetwork>, mpsc::UnboundedSender<usize>)>>>;

fn config(host: usize, shards: u16, read_lease: bool) -> Config {
    let rng = Mutex::new(fastrand::Rng::with_seed(host as u64));
    Config {
        info: NodeInfo {
            name: host_name(host),
            peer_addr: peer_address(host),
            client_addr: String::new(),
            zone: String::new(),
        },
        seeds: (1..=FOUNDERS).map(peer_address).collect(),
        bootstrap_expect: if host <= FOUNDERS {
            FOUNDERS
        } else {
            usize::MAX
        },
        cluster: ClusterConfig {
            shards: NonZeroU16::new(shards).expect("some"),
            replicas: NonZeroU8::new(3).expect("some"),
            version_epoch: 1,
            outcome_bytes: 1_000_000,
            protocol: trandb_cluster::protocol::SUPPORTED.newest,
        },
        memory_limit: u64::MAX,
        settings: Settings {
            read_lease,
            ..Settings::default()
        },
        dead_after: Duration::from_secs(30),
        recovery: RecoveryMode::Manual,
        random: Arc::new(move || {
            let mut rng = rng.lock().unwrap_or_else(PoisonError::into_inner);
            rng.u128(1..)
        }),
        wall_clock: Arc::new(LogTime::default),
    }
}

struct Figures {
    founded: Duration,
    grown: Duration,
    idle_sends: f64,
    idle_bytes: f64,
    sends_a_write: f64,
    bytes_a_write: f64,
    sends_a_read: f64,
}

#[allow(clippy::cast_precision_loss)] // Figures for people.
fn measure(hosts: usize, shards: u16, read_lease: bool) -> Figures {
    let nodes = Nodes::default();
    let mut sim = network(1).build();
    let joins = Arc::new(AtomicU64::new(0));
    let answered = Arc::new(AtomicU64::new(0));
    for host in 1..=hosts {
        let (nodes, joins) = (Arc::clone(&nodes), Arc::clone(&joins));
        let answered = Arc::clone(&answered);
        sim.host(host_name(host), move || {
            let (nodes, joins) = (Arc::clone(&nodes), Arc::clone(&joins));
            let answered = Arc::clone(&answered);
            let live = async move {
                while host > FOUNDERS && joins.load(Ordering::Relaxed) == 0 {
                    sleep(Duration::from_millis(10)).await;
                }
                let listener = SimulatedListener::bind().await?;
                let node = start_node(None, config(host, shards, read_lease), listener)?;
                let (asked, mut numbers) = mpsc::unbounded_channel();
                nodes
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .insert(host, (node.clone(), asked));
                let router = node.joined().await.expect("the node runs");
                while let Some(number) = numbers.recv().await {
                    request(&router, number).await;
                    answered.fetch_add(1, Ordering::Relaxed);
                }
                Ok(())
            };
            with_seed(host as u64, live)
        });
    }
    let until_equal = |sim: &mut turmoil::Sim<'_>, expected: usize| {
        let began = sim.elapsed();
        loop {
            for _ in 0..20 {
                let _ = sim.step().expect("no process fails");
            }
            let nodes = nodes.lock().unwrap_or_else(PoisonError::into_inner);
            let all = nodes.iter().map(|(host, (node, _))| (*host, node));
            match find_divergence(all, expected) {
                None => return sim.elapsed().saturating_sub(began),
                Some(divergence) => assert!(
                    sim.elapsed().saturating_sub(began) < Duration::from_mins(10),
                    "{hosts} nodes do not agree: {divergence}"
                ),
            }
        }
    };
    let founded = until_equal(&mut sim, FOUNDERS);
    joins.store(1, Ordering::Relaxed);
    let grown = until_equal(&mut sim, hosts);
    let run = |sim: &mut turmoil::Sim<'_>, time: Duration| {
        let end = sim.elapsed() + time;
        while sim.elapsed() < end {
            let _ = sim.step().expect("no process fails");
        }
    };
    // Wait until leaders are balanced and retired replicas are deleted.
    run(&mut sim, Duration::from_secs(10 + u64::from(shards)));
    let before = sent_totals();
    run(&mut sim, IDLE);
    let idle = (sent_totals().0 - before.0, sent_totals().1 - before.1);
    // Returns the sends and bytes of each request, without those of an idle cluster.
    let mut send = |numbers: Range<usize>| {
        let (before, began) = (sent_totals(), sim.elapsed());
        for number in numbers {
            let host = 1 + number % hosts;
            let nodes = nodes.lock().unwrap_or_else(PoisonError::into_inner).clone();
            nodes[&host].1.send(number).expect("the node runs");
            while answered.load(Ordering::Relaxed) <= number as u64 {
                let _ = sim.step().expect("no process fails");
            }
        }
        let busy = (sent_totals().0 - before.0, sent_totals().1 - before.1);
        let share = (sim.elapsed().saturating_sub(began)).as_secs_f64() / IDLE.as_secs_f64();
        let of_one = |busy: u64, idle: u64| (busy as f64 - idle as f64 * share) / REQUESTS as f64;
        (of_one(busy.0, idle.0), of_one(busy.1, idle.1))
    };
    let (sends_a_write, bytes_a_write) = send(0..REQUESTS);
    let (sends_a_read, _) = send(REQUESTS..2 * REQUESTS);
    nodes.lock().unwrap_or_else(PoisonError::into_inner).clear();
    let each = |count: u64| count as f64 / IDLE.as_secs_f64() / hosts as f64;
    Figures {
        founded,
        grown,
        idle_sends: each(idle.0),
        idle_bytes: each(idle.1),
        sends_a_write,
        bytes_a_write,
        sends_a_read,
    }
}

async fn request(router: &Router<SimulatedNetwork>, number: usize) {
    let key = Key::new(&format!("key {number}")).expect("legal");
    let shard = route(&key, router.shard_count());
    let deadline = Instant::now() + Duration::from_secs(10);
    if number >= REQUESTS {
        let _ = router.read(shard, &key, deadline).await.expect("no faults");
        return;
    }
    let command = Command::Put {
        key,
        value: Value::try_from(vec![b'x'; VALUE_BYTES]).expect("legal"),
        condition: Condition::default(),
    };
    let reply = router.execute(shard, &command, deadline).await;
    let _ = reply.expect("no faults");
}

/// A read takes 4 sends at the leader and 2 at a follower. With a confirmation after the forwarding it would take
/// 6 there.
#[test]
fn forwarded_read_takes_one_round_trip() {
    let sends = measure(3, 1, false).sends_a_read;
    assert!((2.0..3.0).contains(&sends), "{sends}");
}

/// A read takes no send at the leader and 2 at a follower.
#[test]
fn leased_read_asks_no_voter() {
    let sends = measure(3, 1, true).sends_a_read;
    assert!((1.0..1.5).contains(&sends), "{sends}");
}

/// Under a lease no heartbeat is skipped.
#[test]
fn quiet_groups_skip_heartbeats() {
    let [quiet, leased] = [false, true].map(|read_lease| measure(3, 1, read_lease).idle_sends);
    assert!(quiet < 0.75 * leased, "{quiet}, {leased}");
}

#[test]
#[ignore = "measures for some minutes, see docs/reference/performance.md"]
fn cost_by_nodes_and_shards() {
    println!("nodes  shards  founded  grown  an idle node:              a write:");
    println!("                 s        s      sends/s      bytes/s      sends   bytes");
    for (hosts, shards) in [
        (3, 4),
        (3, 64),
        (3, 256),
        (8, 16),
        (16, 64),
        (32, 128),
        (64, 64),
        (64, 256),
    ] {
        let figures = measure(hosts, shards, false);
        println!(
            "{hosts:5}  {shards:6}  {:7.2}  {:5.1}  {:7.0}  {:11.0}  {:9.1}  {:6.0}",
            figures.founded.as_secs_f64(),
            figures.grown.as_secs_f64(),
            figures.idle_sends,
            figures.idle_bytes,
            figures.sends_a_write,
            figures.bytes_a_write,
        );
    }
}
