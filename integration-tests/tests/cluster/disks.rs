//! Nodes with data directories: crashes, and directories that a node must refuse.

use std::{fs, process::Command, time::Duration};

use trandb_integration_tests::{cluster::ProcessCluster, process::run_to_exit};
use trandb_storage::DataDir;

use super::{
    availability::{cluster_status, read, write},
    moments::client,
    writers::BackgroundWriters,
};

async fn refusal(flags: &[&str]) -> String {
    let exit = run_to_exit(flags, &[]).await;
    assert_eq!(exit.code, Some(1), "{}", exit.stderr);
    exit.stderr.lines().last().expect("a message").to_owned()
}

/// Runs the shell command that a message recommends.
fn follow_advice(message: &str) {
    let command = message.split('`').nth(1).expect(message);
    let status = Command::new("sh").args(["-c", command]).status();
    assert!(status.expect("a shell").success(), "{command}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn crash_of_all_nodes_loses_nothing() {
    let mut cluster = ProcessCluster::start_on_disk(3, &["--shards=4"]).await;
    let before = cluster_status(&cluster, 2).await;
    let writers = BackgroundWriters::start(&cluster);
    for _ in 0..2 {
        writers.wait_for_progress().await;
        cluster.kill_all();
        cluster.ensure_ready().await;
    }
    writers.stop_and_verify(&cluster).await;
    let after = cluster_status(&cluster, 2).await;
    assert_eq!(
        (&after["cluster"], &after["node"]),
        (&before["cluster"], &before["node"])
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn lazy_cluster_changes_epoch_only_after_crashes() {
    let mut cluster = ProcessCluster::start_on_disk(3, &["--fsync=never", "--shards=1"]).await;
    write(&cluster, 0, "k", "kept").await;
    for number in 0..3 {
        assert!(cluster.stop(number).await.success());
    }
    for epoch in [1, 2] {
        cluster.ensure_ready().await;
        assert_eq!(read(&cluster, 1, "k").await, (200, "kept".to_owned()));
        assert_eq!(
            cluster_status(&cluster, 0).await["groups"][1]["epoch"],
            epoch
        );
        cluster.kill_all();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn damaged_node_is_rebuilt_from_its_peers() {
    let mut cluster = ProcessCluster::start_on_disk(3, &["--shards=1"]).await;
    write(&cluster, 2, "early", "intact").await;
    for _ in 0..2 {
        write(&cluster, 2, "k", "kept").await;
    }
    cluster.stop(2).await;
    let log = fs::read_dir(cluster.directory(2).join("log")).expect("a log");
    let segment = log
        .map(|entry| entry.expect("readable").path())
        .min()
        .expect("a segment");
    let mut bytes = fs::read(&segment).expect("readable");
    let value = bytes.windows(4).rposition(|bytes| bytes == b"kept");
    bytes[value.expect("the write")..].fill(0);
    fs::write(&segment, bytes).expect("writable");

    let directory = cluster.directory(2);
    let message = refusal(&["salvage", directory.to_str().expect("UTF-8")]).await;
    assert!(message.contains("belongs to a cluster node"), "{message}");
    let output = directory.with_file_name("kept");
    let paths = [&directory, &output].map(|path| path.to_str().expect("UTF-8"));
    let message = refusal(&["export", paths[0], paths[1]]).await;
    assert!(message.contains("may be missing"), "{message}");
    let lines = fs::read_to_string(output.join("shard-0-epoch-1.jsonl")).expect("an export");
    assert!(lines.contains("intact"), "{lines}");
    let message = refusal(&cluster.flags(2)).await;
    assert!(message.contains("log is missing"), "{message}");
    follow_advice(&message);
    cluster.ensure_ready().await;
    assert_eq!(cluster_status(&cluster, 2).await["node"], 4);
    cluster.kill_all();
    cluster.start_node(1);
    cluster.start_node(2);
    assert_eq!(read(&cluster, 2, "k").await, (200, "kept".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn foreign_directories_are_refused() {
    let mut cluster = ProcessCluster::start_on_disk(3, &["--shards=1"]).await;
    cluster.kill_all();
    let old = cluster.directory(0).with_extension("old");
    fs::rename(cluster.directory(0), &old).expect("a directory");
    for number in [1, 2] {
        fs::remove_dir_all(cluster.directory(number)).expect("a directory");
    }
    cluster.ensure_ready().await;
    cluster.kill(0);
    let old = format!("--data-dir={}", old.display());
    let with_old = |number| {
        let mut flags = cluster.flags(number);
        *flags.last_mut().expect("the directory") = &old;
        flags
    };
    for (flags, cause) in [
        (with_old(0), "belongs to cluster"),
        (with_old(1), "belongs to the node n1"),
        (
            vec![&old, "--listen=127.0.0.1:0"],
            "belongs to a cluster node",
        ),
    ] {
        let message = refusal(&flags).await;
        assert!(message.contains(cause), "{message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn checkpoint_is_exported_and_starts_no_server() {
    let mut cluster = ProcessCluster::start_on_disk(1, &["--shards=1"]).await;
    let (client, hour) = (client(cluster.address(0)), Duration::from_hours(1));
    client.put("bytes", vec![0xff]).await.expect("written");
    client
        .put("text", "\"é\n")
        .ttl(hour)
        .await
        .expect("written");
    let brief = Duration::from_secs(1);
    client.put("code", "1").ttl(brief).await.expect("written");
    let folder = tempfile::tempdir().expect("a folder");
    let (directory, output) = (cluster.directory(0), folder.path().join("kept"));
    let paths = [&directory, &output].map(|path| path.to_str().expect("UTF-8"));
    let export = ["export", "--all", paths[0], paths[1]];
    assert!(refusal(&export).await.contains("in use"));

    cluster.kill(0);
    let marked = DataDir::open(&directory).map(|it| it.set_property("checkpoint", "yes"));
    marked.expect("a data directory").expect("written");
    let message = refusal(&cluster.flags(0)).await;
    assert!(message.contains("`trandb-server export`"), "{message}");
    // No recovery has left this checkpoint.
    assert!(
        refusal(&["export", paths[0], paths[1]])
            .await
            .contains("--all")
    );
    tokio::time::sleep(brief).await;
    assert_eq!(run_to_exit(&export, &[]).await.code, Some(0));
    assert!(refusal(&export).await.contains("exists"));

    let lines = fs::read_to_string(output.join("shard-0-epoch-1.jsonl")).expect("an export");
    let records = lines.lines().map(|line| {
        let (record, _) = trandb_common::export::parse(line.as_bytes()).expect(line);
        let value = record.value.as_bytes().to_vec();
        (record.key.to_string(), value, record.ttl.is_some())
    });
    let expected = [
        ("bytes".to_owned(), vec![0xff], false),
        ("text".to_owned(), "\"é\n".into(), true),
    ];
    assert_eq!(records.collect::<Vec<_>>(), expected);
}
