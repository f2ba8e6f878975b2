//! Background writes during changes of the cluster.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};

use tokio::task::JoinHandle;
use trandb_client::Client;
use trandb_integration_tests::{
    cluster::{ProcessCluster, TestCluster as _},
    eventually,
};

use super::availability::read;

const WRITERS: usize = 4;

/// Minimum number of acknowledged writes, however long they take.
const WRITES_MIN: usize = 100;

/// Clients that write one key after another, at any node.
pub(crate) struct BackgroundWriters {
    stopped: Arc<AtomicBool>,
    /// Number of acknowledged writes.
    acknowledged: Arc<AtomicUsize>,
    tasks: Vec<JoinHandle<Vec<String>>>,
}

impl BackgroundWriters {
    pub(crate) fn start(cluster: &ProcessCluster) -> Self {
        let stopped = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(AtomicUsize::new(0));
        let endpoints = cluster.endpoints();
        let begin = |number| {
            let mut client = Client::builder();
            for endpoint in &endpoints {
                client = client.endpoint(endpoint);
            }
            let client = client.build().expect("legal endpoints");
            tokio::spawn(write_until_stopped(
                client,
                number,
                Arc::clone(&stopped),
                Arc::clone(&acknowledged),
            ))
        };
        Self {
            tasks: (0..WRITERS).map(begin).collect(),
            stopped,
            acknowledged,
        }
    }

    /// Waits until some more writes are acknowledged.
    pub(crate) async fn wait_for_progress(&self) {
        let count = || self.acknowledged.load(Ordering::Relaxed);
        let target = count() + 5 * WRITERS;
        eventually("writes go on", async || count() >= target).await;
    }

    /// Stops the clients, and verifies all acknowledged writes.
    pub(crate) async fn stop_and_verify(self, cluster: &ProcessCluster) {
        eventually("enough writes are acknowledged", async || {
            self.acknowledged.load(Ordering::Relaxed) >= WRITES_MIN
        })
        .await;
        self.stopped.store(true, Ordering::Relaxed);
        let mut acknowledged = Vec::new();
        for task in self.tasks {
            acknowledged.extend(task.await.expect("it does not panic"));
        }
        println!("{} writes were acknowledged", acknowledged.len());
        for key in acknowledged {
            assert_eq!(read(cluster, 0, &key).await, (200, key));
        }
    }
}

/// Returns the acknowledged keys.
async fn write_until_stopped(
    client: Client,
    number: usize,
    over: Arc<AtomicBool>,
    count: Arc<AtomicUsize>,
) -> Vec<String> {
    let mut acknowledged = Vec::new();
    for n in 0_u32.. {
        if over.load(Ordering::Relaxed) {
            break;
        }
        let key = format!("w{number}-{n}");
        // Failed writes are not retried. They may or may not exist.
        if client.put(&*key, key.clone()).await.is_ok() {
            acknowledged.push(key);
            count.fetch_add(1, Ordering::Relaxed);
        }
    }
    acknowledged
}
