//! Change logs that exceed their budgets, in memory and in the data directory.

use std::{fs, path::Path};

use futures_util::StreamExt as _;
use trandb_client::Client;
use trandb_integration_tests::{
    TEST_TIMEOUT,
    cluster::{ProcessCluster, TestCluster as _},
    eventually,
};

use super::server::DurableServer;

const MIB: u64 = 1024 * 1024;

/// Each change log may take 16 MiB of memory.
const FLAGS: [&str; 3] = ["--shards=4", "--memory-limit=8GiB", "--fsync=never"];

const KEYS: u64 = 32;
const VALUE_BYTES: u16 = 60_000;

/// Twice the memory of the change logs.
const WRITES: u64 = 128 * MIB / VALUE_BYTES as u64;

/// Cursors before and after the flood of writes.
struct Cursors {
    old: String,
    recent: String,
}

fn connect(endpoints: &[String]) -> Client {
    let builder = Client::builder().endpoint(&endpoints[0]);
    builder.timeout(TEST_TIMEOUT).build().expect("legal")
}

/// A file that vanishes meanwhile counts as empty.
fn bytes_below(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|one| bytes_below(&one.path())).sum(),
        Err(_) => fs::metadata(path).map_or(0, |file| file.len()),
    }
}

async fn cursor(client: &Client) -> String {
    client.watch("").await.expect("begun").cursor().to_owned()
}

async fn overwrite(client: &Client, writes: u64) {
    for number in 0..writes {
        let put = client.put(format!("k{}", number % KEYS), vec![0; VALUE_BYTES.into()]);
        put.await.expect("written");
    }
}

/// Overwrites a few keys until the change logs overflow, and checks the size of the directory.
async fn flood(client: &Client, directory: &Path) -> Cursors {
    let old = cursor(client).await;
    // No snapshot is due yet, so the reserve must hold all that the first ones will take.
    overwrite(client, WRITES / 10).await;
    let reserve = directory.join("RESERVE");
    eventually("the reserve covers the change logs", async || {
        bytes_below(&reserve) > 9 * MIB
    })
    .await;
    overwrite(client, WRITES).await;
    let expired = client.watch("").after(&old).await.expect_err("dropped");
    assert_eq!(expired.code(), Some("cursor_expired"));
    let counted = client.list("k").count().await;
    assert_eq!(counted.expect("counted").count, KEYS);

    let (stored, snapshots) = (KEYS * u64::from(VALUE_BYTES), directory.join("snapshots"));
    eventually("a snapshot", async || bytes_below(&snapshots) > MIB).await;
    assert!(bytes_below(&snapshots) <= 2 * (stored + 8 * MIB));
    let is_within_bound = async || bytes_below(directory) <= 3 * stored + 100 * MIB;
    eventually("the directory is within its bound", is_within_bound).await;
    let recent = cursor(client).await;
    overwrite(client, KEYS).await;
    Cursors { old, recent }
}

async fn assert_only_the_recent_cursor_resumes(client: &Client, cursors: Cursors) {
    let expired = client.watch("").after(cursors.old).await;
    assert_eq!(expired.expect_err("dropped").code(), Some("cursor_expired"));
    let resumed = client.watch("").after(cursors.recent).await;
    let mut events = resumed.expect("retained");
    for number in 0..KEYS {
        let event = events.next().await.expect("no end").expect("an event");
        assert_eq!(event.changes[0].key.as_str(), format!("k{number}"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn server_keeps_its_directory_bounded() {
    let mut server = DurableServer::start(&FLAGS);
    let cursors = flood(&connect(&server.endpoints()), server.directory()).await;
    server.stop().await;
    server.restart();
    assert_only_the_recent_cursor_resumes(&connect(&server.endpoints()), cursors).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_keeps_its_directory_bounded() {
    let mut cluster = ProcessCluster::start_on_disk(1, &FLAGS).await;
    let cursors = flood(&connect(&cluster.endpoints()), &cluster.directory(0)).await;
    assert!(cluster.stop(0).await.success());
    cluster.ensure_ready().await;
    assert_only_the_recent_cursor_resumes(&connect(&cluster.endpoints()), cursors).await;
}
