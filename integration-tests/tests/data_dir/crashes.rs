//! Nothing that was answered is lost when the process is killed.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};

use trandb_client::Client;
use trandb_integration_tests::{
    campaign::search_without_shrinking,
    cluster::TestCluster as _,
    eventually,
    raw_http::Request,
    runner::{
        real_cluster::{ClusterFixture, adapt_scenario},
        run_on_cluster,
    },
    scenario::Scenario,
    seed::Seeds,
};

use super::server::DurableServer;

/// Default number of runs.
const SEEDS: u64 = 4;

/// Clients see a killed server as one that was slow: versions, locks and outcomes are as before.
#[test]
fn histories_with_crashes_are_legal() {
    let fixture = ClusterFixture::start(async { DurableServer::start(&[]) });
    let counts = search_without_shrinking(
        "data_dir crashes::histories_with_crashes_are_legal",
        &Seeds::from_env(SEEDS),
        |seed| adapt_scenario(Scenario::draw(seed)),
        |scenario| run_on_cluster(&fixture, scenario),
    );
    let counts = counts.unwrap_or_else(|found| panic!("{found}"));
    println!("{counts}");
    assert!(counts.operations() > 0, "{counts}");
}

const WRITERS: usize = 8;
const CRASHES: usize = 5;

/// Number of acknowledged writes between two crashes.
const WRITES: usize = 100;

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_writes_survive_repeated_crashes() {
    let mut server = DurableServer::start(&[]);
    let mut acknowledged = Vec::new();
    for crash in 0..CRASHES {
        let stopped = Arc::new(AtomicBool::new(false));
        let count = Arc::new(AtomicUsize::new(0));
        let writers = (0..WRITERS).map(|writer| {
            let client = Client::connect(&server.endpoints()[0]).expect("a URL");
            let name = format!("{crash}-{writer}");
            tokio::spawn(write_until(
                client,
                name,
                Arc::clone(&stopped),
                Arc::clone(&count),
            ))
        });
        let writers: Vec<_> = writers.collect();
        eventually("enough writes are acknowledged", async || {
            count.load(Ordering::Relaxed) >= WRITES
        })
        .await;
        server.kill();
        stopped.store(true, Ordering::Relaxed);
        for writer in writers {
            acknowledged.extend(writer.await.expect("it does not panic"));
        }
        server.restart();
        for (key, version) in &acknowledged {
            let found = server.send(&Request::get(format!("/keys/{key}"))).await;
            assert_eq!(
                (found.text(), found.version()),
                (key.clone(), version.clone())
            );
        }
    }
    assert!(acknowledged.len() >= CRASHES * WRITES);
}

/// Writes one key after another. Returns those that were acknowledged, with their versions.
async fn write_until(
    client: Client,
    name: String,
    stopped: Arc<AtomicBool>,
    count: Arc<AtomicUsize>,
) -> Vec<(String, String)> {
    let mut acknowledged = Vec::new();
    for number in 0_u32.. {
        if stopped.load(Ordering::Relaxed) {
            break;
        }
        let key = format!("{name}-{number}");
        if let Ok(version) = client.put(&*key, key.clone()).await {
            acknowledged.push((key, version.to_string()));
            count.fetch_add(1, Ordering::Relaxed);
        }
    }
    acknowledged
}

/// Without a sync the kernel still has what the process wrote.
#[tokio::test]
async fn graceful_stop_keeps_everything() {
    for fsync in ["always", "everysec", "never"] {
        let mut server = DurableServer::start(&["--fsync", fsync]);
        let written = server.send(&Request::put("/keys/a", "1")).await;
        server.stop().await;
        server.restart();
        let found = server.send(&Request::get("/keys/a")).await;
        assert_eq!(
            (found.text(), found.version()),
            ("1".to_owned(), written.version())
        );
        let update = Request::put("/keys/a", "2")
            .header("if-match", written.header("etag").expect("a version"));
        server.send(&update).await.assert_status(200);
    }
}
