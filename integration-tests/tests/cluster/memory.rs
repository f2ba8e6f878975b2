//! Memory usage while a node receives a snapshot.

use trandb_integration_tests::{
    cluster::ProcessCluster,
    raw_http::{Connection, Request},
};

const CONNECTIONS: usize = 8;
const KEYS: usize = 1_536;
const VALUE_BYTES: usize = 64 * 1024;

/// Total size of the values.
const DATA_BYTES: u64 = (KEYS * VALUE_BYTES) as u64;

async fn fill(cluster: &ProcessCluster) {
    let address = cluster.address(0);
    let writers = (0..CONNECTIONS).map(|writer| {
        tokio::spawn(async move {
            let mut connection = Connection::open(address).await;
            for number in (writer..KEYS).step_by(CONNECTIONS) {
                let put = Request::put(format!("/keys/{number}"), vec![b'v'; VALUE_BYTES]);
                connection.send_request(&put).await.assert_status(200);
            }
        })
    });
    for writer in writers.collect::<Vec<_>>() {
        writer.await.expect("every write is answered");
    }
}

/// Neither the sender nor the receiver holds a whole snapshot in memory besides its state. In a
/// container with a memory limit, replacing a node must not kill the others.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "reads memory from Linux's /proc")]
async fn replacing_a_node_needs_little_memory() {
    let mut cluster = ProcessCluster::start_with(3, &["--shards", "1"]).await;
    fill(&cluster).await;
    let before = [0, 1].map(|number| cluster.peak_memory_bytes(number));
    cluster.kill(2);
    cluster.ensure_ready().await;
    for (number, before) in before.iter().enumerate() {
        // The kernel updates the counter in batches, so it may even decrease.
        let growth = cluster.peak_memory_bytes(number).saturating_sub(*before);
        println!("{growth} bytes more at most for {DATA_BYTES} that were sent");
        assert!(growth < DATA_BYTES / 4, "{growth} bytes");
    }
    let new = cluster.peak_memory_bytes(2);
    println!("{new} bytes at most for {DATA_BYTES} that came");
    assert!(new > DATA_BYTES, "{new} bytes: it has not got all");
    // The receiver needs no second copy of the data. Other nodes have the overhead of the process
    // and the log as well.
    let old = before.into_iter().max().unwrap_or_default();
    assert!(new < old + DATA_BYTES / 2, "{new} bytes, and {old}");
}
