//! Deadlines and cursors across a crash.

use std::{fs, time::Duration};

use futures_util::{StreamExt as _, TryStreamExt as _};
use trandb_client::{ChangeOp, Client};
use trandb_integration_tests::{cluster::TestCluster as _, eventually};
use trandb_storage::DataDir;

use super::server::DurableServer;

#[tokio::test(flavor = "multi_thread")]
async fn deadlines_and_cursors_survive_a_crash() {
    let mut server = DurableServer::start(&[]);
    let client = Client::connect(&server.endpoints()[0]).expect("legal");
    let cursor = client.watch("").await.expect("begun").cursor().to_owned();
    client.add("long", 7).await.expect("written");
    client
        .set_ttl("long", Duration::from_hours(1))
        .await
        .expect("written");
    client
        .put("short", "")
        .ttl(Duration::from_secs(1))
        .await
        .expect("written");
    server.kill();
    server.restart();
    let events = client
        .watch("")
        .after(cursor)
        .await
        .expect("resumed")
        .take(3);
    let changes = events
        .map_ok(|event| event.changes)
        .try_concat()
        .await
        .expect("events");
    let changes: Vec<_> = changes
        .iter()
        .map(|change| (change.op, change.key.as_str()))
        .collect();
    assert_eq!(
        changes,
        [
            (ChangeOp::Put, "long"),
            (ChangeOp::Put, "short"),
            (ChangeOp::Expire, "short")
        ]
    );
    let (entry, ttl) = client
        .get_with_ttl("long")
        .await
        .expect("read")
        .expect("a value");
    assert_eq!(entry.value, "7");
    assert!(ttl.expect("an expiry").seconds() < 3_600);
}

fn store_offset(server: &DurableServer, offset: &str) {
    let directory = DataDir::open(server.directory()).expect("a data directory");
    let stored = directory.set_property("clock-offset", offset);
    stored.expect("writable");
}

/// The directory says that the wall clock was set back by half an hour under the previous process.
#[tokio::test(flavor = "multi_thread")]
async fn start_applies_the_stored_step_of_the_clock() {
    let mut server = DurableServer::start(&[]);
    let client = Client::connect(&server.endpoints()[0]).expect("legal");
    let put = client.put("key", "").ttl(Duration::from_hours(1));
    put.await.expect("written");
    server.kill();
    store_offset(&server, "1800000");
    server.restart();
    let found = client.get_with_ttl("key").await.expect("read");
    let left = found.and_then(|(_, ttl)| ttl).expect("an expiry");
    assert!(left.seconds() <= 1_801, "{left:?}");
}

/// The start goes on from the time of the shards, which is a step. No response waits until it is stored.
#[tokio::test(flavor = "multi_thread")]
async fn idle_server_stores_a_step_of_the_clock() {
    const STORED: &str = "clock-offset -3600000\n";
    let mut server = DurableServer::start(&["--fsync=never"]);
    let client = Client::connect(&server.endpoints()[0]).expect("legal");
    let put = client.put("key", "").ttl(Duration::from_hours(1));
    put.await.expect("written");
    server.stop().await;
    let format = server.directory().join("FORMAT");
    let read = || fs::read_to_string(&format).expect("readable");
    store_offset(&server, "-3600000");
    server.restart();
    eventually("the step is stored", async || !read().contains(STORED)).await;
}
