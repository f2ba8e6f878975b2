//! Round trips and messages between three nodes for each call of a client. `.ci/counts.txt` has their thresholds.
//!
//! One client calls the leader of the first key's shard, and each write has an id. Only the network and timers advance
//! the paused clock, so a call's duration counts its round trips.

use std::{fs, time::Duration};

use tokio::time::{Instant, sleep};
use trandb_common::{Key, TransactionId};
use trandb_database::transactions::{Committed, TransactionSpec};
use trandb_engine::{Check, Mutation, ShardId, TransactionOps, ValidTransaction};

use super::{
    cluster::{Cluster, SHARD, key, value},
    databases::NodeDatabase,
    network::LATENCY,
};

const THRESHOLDS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../.ci/counts.txt");

/// The machine that leads [`SHARD`].
const LEADER: usize = 1;

#[derive(Clone, Copy)]
enum Call {
    Get,
    Put,
    /// Reads two keys, and writes them if their versions are unchanged.
    Transfer,
}

struct Client {
    database: NodeDatabase,
    /// The shard of a transfer's second key.
    second_shard: ShardId,
    call_count: u32,
}

impl Client {
    /// Makes a call with new keys, so that it never waits for the locks of an earlier call.
    async fn call(&mut self, call: Call) {
        self.call_count += 1;
        let keys = [self.key_in(SHARD, "a"), self.key_in(self.second_shard, "b")];
        let put = |key: &Key| Mutation::put(key.clone(), value("1"), None);
        let mut commit = TransactionOps::default();
        match call {
            Call::Get => {
                self.database.get(&keys[0]).await.expect("no faults");
                return;
            }
            Call::Put => commit.writes.push(put(&keys[0])),
            Call::Transfer => {
                let read = TransactionOps {
                    reads: keys.to_vec(),
                    ..TransactionOps::default()
                };
                let reads = self.transact(None, read).await.reads.expect("results");
                for (key, found) in keys.into_iter().zip(reads) {
                    commit.writes.push(put(&key));
                    let version = found.map(|found| found.version);
                    commit.checks.push(Check { key, version });
                }
            }
        }
        let id = TransactionId(self.call_count.into());
        self.transact(Some(id), commit).await;
    }

    fn key_in(&self, shard: ShardId, name: &str) -> Key {
        let mut keys = (0..1000).map(|number| key(&format!("{name}/{}/{number}", self.call_count)));
        keys.find(|key| self.database.shard_of(key) == shard)
            .expect("a key")
    }

    async fn transact(&self, id: Option<TransactionId>, operations: TransactionOps) -> Committed {
        let spec = TransactionSpec {
            id,
            body: ValidTransaction::new(operations).expect("legal"),
            timeout: Duration::from_secs(5),
        };
        self.database.transact(spec).await.expect("no faults")
    }

    /// Returns the median of calls in a quiet cluster. Some calls queue behind a heartbeat.
    async fn count_round_trips(&mut self, call: Call) -> f64 {
        let mut durations = [Duration::ZERO; 21];
        for duration in &mut durations {
            sleep(Duration::from_millis(37)).await;
            let start = Instant::now();
            self.call(call).await;
            *duration = start.elapsed();
        }
        durations.sort_unstable();
        durations[durations.len() / 2].div_duration_f64(2 * LATENCY)
    }

    /// Returns the mean of calls without pauses, so that heartbeats add little.
    async fn count_messages(&mut self, call: Call, cluster: &Cluster) -> f64 {
        const CALLS: u32 = 300;
        let before = cluster.network.message_count();
        for _ in 0..CALLS {
            self.call(call).await;
        }
        f64::from(cluster.network.message_count() - before) / f64::from(CALLS)
    }
}

fn read_threshold(name: &str) -> f64 {
    let text = fs::read_to_string(THRESHOLDS).expect("the thresholds");
    let threshold = text
        .lines()
        .find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    threshold.expect(name)
}

#[tokio::test(start_paused = true)]
#[ignore = "part of `just counts`"]
async fn calls_stay_within_their_thresholds() {
    let mut exceeded = Vec::new();
    for (name, call, shards) in [
        ("get", Call::Get, 1),
        ("put", Call::Put, 1),
        ("transfer in one shard", Call::Transfer, 1),
        ("transfer across shards", Call::Transfer, 2),
    ] {
        let cluster = Cluster::new(3).with_shards(shards, 3);
        cluster.network.record_requests();
        let cluster = cluster.run().await;
        sleep(Duration::from_secs(20)).await;
        let mut client = Client {
            database: cluster.database(LEADER).await,
            second_shard: ShardId(shards - 1),
            call_count: 0,
        };
        for (unit, count) in [
            ("round trips", client.count_round_trips(call).await),
            ("messages", client.count_messages(call, &cluster).await),
        ] {
            let name = format!("{unit} per {name}");
            let threshold = read_threshold(&name);
            println!("{name}: {count:.2}, at most {threshold}");
            assert!(count >= 1.0, "each call needs a second node");
            if count > threshold {
                exceeded.push(name);
            }
        }
    }
    assert!(exceeded.is_empty(), "too many: {exceeded:?}");
}
