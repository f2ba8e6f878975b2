//! One database from a single server to five replicas, and back to the moment before a mistake.

use std::{net::SocketAddr, process::Stdio, time::Duration};

use trandb_archive::{Archive, Time};
use trandb_client::Client;
use trandb_integration_tests::{
    cluster::ProcessCluster,
    eventually,
    process::{ServerProcess, run_cli},
};
use trandb_processes::Signal;

use super::{availability::cluster_status, writers::BackgroundWriters};

/// Runs `trandb`, and returns all that it prints. Spaces separate the arguments.
#[track_caller]
pub(crate) fn cli(address: SocketAddr, command: &str, code: i32) -> String {
    let arguments: Vec<_> = command.split(' ').collect();
    let output = run_cli(address, &arguments, Stdio::null());
    assert_eq!(output.code, Some(code), "{command}: {}", output.stderr);
    output.stdout + &output.stderr
}

pub(crate) fn client(address: SocketAddr) -> Client {
    Client::connect(format!("http://{address}")).expect("legal")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn single_server_grows_into_a_cluster_of_five_replicas() {
    let mut cluster = ProcessCluster::on_disk(3, &[]);
    let directory = format!("--data-dir={}", cluster.directory(0).display());
    let mut single = ServerProcess::start(&[&directory, "--shards=2"]);
    let old = client(single.address());
    let version = old
        .put("k", "v")
        .ttl(Duration::from_hours(1))
        .await
        .expect("written");
    let mut watch = old.watch_full("later", None).await.expect("a watch");
    let cursor = watch.next().await.expect("a heartbeat").cursor;
    drop(watch);
    single.signal(Signal::SIGKILL);
    single.wait_for_exit().await;

    // The other nodes expect one shard, and three founders.
    cluster.ensure_ready().await;
    let writers = BackgroundWriters::start(&cluster);
    cluster.add().await;
    cluster.add().await;
    let address = cluster.address(1);
    assert!(cli(address, "cluster replicas 5", 0).contains("replicas of each shard: 5"));
    let status = cluster_status(&cluster, 4).await;
    assert_eq!(
        (
            &status["replicas"],
            status["groups"].as_array().map(Vec::len)
        ),
        (&5.into(), Some(3))
    );

    cluster.kill(0);
    cluster.kill(2);
    writers.wait_for_progress().await;
    cluster.ensure_ready().await;
    assert!(cli(address, "cluster replicas 3", 4).contains("--yes"));
    cli(address, "cluster replicas 3 --yes", 0);
    writers.stop_and_verify(&cluster).await;

    let new = client(cluster.address(4));
    assert_eq!(
        new.get("k").await.expect("read").map(|entry| entry.version),
        Some(version)
    );
    assert!(cli(address, "ttl k", 0).trim().parse::<u32>().is_ok());
    new.put("later", "v").await.expect("written");
    let mut watch = new
        .watch_full("later", Some(&cursor))
        .await
        .expect("the id of the single server");
    while watch
        .next()
        .await
        .expect("an event")
        .transactions
        .is_empty()
    {}
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn prefix_is_restored_to_the_moment_before_its_deletion() {
    let folder = tempfile::tempdir().expect("a folder");
    let backups = folder.path().display().to_string();
    let flags = [
        "--backup-dir",
        &backups,
        "--backup-follow",
        "1h",
        "--shards=2",
    ];
    let mut cluster = ProcessCluster::start_on_disk(3, &flags).await;
    // Returns a time that the clocks of all nodes put between the earlier writes and the later ones.
    let wait_until_saved = async || {
        let now = Time(Time::now().0 + 250);
        let later = Some(Time(now.0 + 250));
        eventually("the changes are saved", async || {
            Archive::new(folder.path()).moment(later).is_ok()
        })
        .await;
        now
    };
    eventually("the base is saved", async || {
        Archive::new(folder.path()).moment(None).is_ok()
    })
    .await;
    // Each node dies once, so the follower dies at least once.
    for node in 0..3 {
        let address = cluster.address(node);
        cli(address, &format!("put user/{node} old --timeout 1m"), 0);
        cluster.kill(node);
        wait_until_saved().await;
        cluster.ensure_ready().await;
    }
    let (address, before) = (cluster.address(0), wait_until_saved().await);
    cli(address, "delete --prefix user/", 0);
    for key in ["user/0", "user/new", "other"] {
        cli(address, &format!("put {key} new"), 0);
    }
    wait_until_saved().await;
    assert!(!cli(address, &format!("backup verify {backups}"), 0).contains("GAP"));

    let restore = format!("restore {backups} --at {before}");
    let values = |address| cli(address, "get --prefix user/", 0).replace(['\t', '\n'], " ");
    let refusal = cli(address, &format!("{restore} --prefix user/"), 3);
    assert!(
        refusal.contains("1 key changed and 1 key added"),
        "{refusal}"
    );
    cli(address, &format!("{restore} --prefix user/ --if-absent"), 0);
    assert_eq!(
        values(address),
        "user/0 new user/1 old user/2 old user/new new "
    );
    cli(address, &format!("{restore} --prefix user/ --replace"), 0);
    assert_eq!(values(address), "user/0 old user/1 old user/2 old ");
    cli(address, "get other", 0);

    let empty = ServerProcess::start(&[]);
    assert!(
        cli(
            empty.address(),
            &format!("restore {backups} --at 2020-01-01T00:00:00Z"),
            4
        )
        .contains("the first moment is")
    );
    assert!(cli(empty.address(), &restore, 0).contains("restored 3 keys"));
    assert_eq!(values(empty.address()), "user/0 old user/1 old user/2 old ");
}
