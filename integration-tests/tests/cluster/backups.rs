//! `trandb backup` and `trandb restore`, between clusters and single servers.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    net::SocketAddr,
    process::Stdio,
};

use trandb_backup::{Block, Decoder};
use trandb_client::Client;
use trandb_integration_tests::{
    cluster::ProcessCluster,
    eventually,
    process::{ProcessOutput, ServerProcess, run_cli},
    raw_http::{Request, send_request},
};

use super::availability::send_until_available;

fn cli(address: SocketAddr, arguments: &[&str], code: i32) -> ProcessOutput {
    let output = run_cli(address, arguments, Stdio::null());
    assert_eq!(output.code, Some(code), "{arguments:?}: {}", output.stderr);
    output
}

/// Writes `value` to the first `count` keys in one transaction. Returns whether it has committed.
async fn write_keys(address: SocketAddr, count: usize, value: &str) -> bool {
    let transaction = Client::connect(format!("http://{address}"))
        .expect("legal")
        .begin();
    for number in 0..count {
        transaction
            .put(format!("k/{number}"), value)
            .expect("legal");
    }
    transaction.commit().await.is_ok()
}

fn entries(backup: &[u8]) -> Block {
    let mut decoder = Decoder::default();
    decoder.push(backup);
    let blocks = std::iter::from_fn(|| decoder.next_block().expect("undamaged"));
    let entries = blocks.flatten().collect();
    decoder.finish().expect("complete");
    entries
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn backup_under_load_restores_to_any_size() {
    const KEYS: usize = 20;
    let cluster = ProcessCluster::start_on_disk(3, &["--shards=4"]).await;
    let address = cluster.address(0);
    eventually("the keys exist", async || {
        write_keys(address, KEYS, "first").await
    })
    .await;
    let writer = tokio::spawn(async move {
        for round in 0..u32::MAX {
            write_keys(address, KEYS, &round.to_string()).await;
        }
    });
    let (mut moments, mut backup) = (BTreeSet::new(), Vec::new());
    eventually("backups have seen five moments", async || {
        let response = send_until_available(&cluster, 1, &Request::get("/backup")).await;
        response.assert_status(200);
        backup = response.body;
        let entries = entries(&backup);
        let values: BTreeSet<_> = entries
            .iter()
            .map(|(_, value, _)| value.as_bytes().to_vec())
            .collect();
        assert_eq!((entries.len(), values.len()), (KEYS, 1), "{entries:?}");
        moments.extend(values);
        moments.len() >= 5
    })
    .await;
    writer.abort();
    drop(cluster);

    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, &backup).expect("writable");
    let (one, five) = (
        ServerProcess::start(&[]),
        ProcessCluster::start_with(5, &["--shards=3"]).await,
    );
    let exports = [one.address(), five.address(4)].map(|address| {
        cli(
            address,
            &["restore", file.path().to_str().expect("UTF-8")],
            0,
        );
        cli(address, &["export"], 0).stdout
    });
    assert_eq!(
        (exports[0].lines().count(), &exports[0]),
        (KEYS, &exports[1])
    );
    let (key, value, _) = &entries(&backup)[0];
    assert_eq!(
        cli(one.address(), &["get", key.as_str()], 0)
            .stdout
            .as_bytes(),
        value.as_bytes()
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn interrupted_restore_resumes() {
    let servers = [ServerProcess::start(&[]), ServerProcess::start(&[])];
    let [source, target] = servers.each_ref().map(ServerProcess::address);
    assert!(write_keys(source, 200, "value").await);
    let folder = tempfile::tempdir().expect("a folder");
    let [whole, half] =
        &["whole", "half"].map(|name| folder.path().join(name).display().to_string());
    cli(source, &["backup", whole], 0);
    let verified = cli(source, &["backup", "verify", whole], 0).stderr;
    assert!(verified.contains("200 keys"), "{verified}");
    let bytes = fs::read(whole).expect("readable");
    fs::write(half, &bytes[..bytes.len() / 2]).expect("writable");
    let export = |address| cli(address, &["export"], 0).stdout;

    cli(target, &["backup", "verify", half], 4);
    cli(target, &["restore", half], 4);
    assert_eq!(export(target), "", "a file is verified first");
    let piped = run_cli(
        target,
        &["restore", "-"],
        File::open(half).expect("readable"),
    );
    assert!(
        piped.stderr.contains("repeat the command"),
        "{}",
        piped.stderr
    );
    let count = Request::get("/count?prefix=k/");
    send_request(target, &count).await.assert_status(503);
    let count = send_request(target, &count.header("trandb-partial", "true")).await;
    let count: serde_json::Value = serde_json::from_slice(&count.body).expect("JSON");
    assert!((1..200).contains(&count["count"].as_u64().expect("a count")));
    cli(target, &["put", "k/0", "early"], 4);
    cli(target, &["restore", whole], 0);
    assert_eq!(export(target), export(source));

    assert!(write_keys(target, 200, "newer").await);
    cli(target, &["restore", "--resume", whole], 3);
    assert!(!export(target).contains(":\"value\""));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn schedule_keeps_the_newest_backups() {
    let folder = tempfile::tempdir().expect("a folder");
    let [old, foreign] = ["trandb-2001-01-01T00.00.00Z.backup", "trandb-mine.backup"]
        .map(|name| folder.path().join(name));
    for path in [&old, &foreign] {
        fs::write(path, "").expect("writable");
    }
    let directory = format!("--backup-dir={}", folder.path().display());
    let server = ServerProcess::start(&[&directory, "--backup-every=1s", "--backup-keep=1"]);
    eventually("a backup is skipped", async || {
        server.log().contains("is empty")
    })
    .await;
    assert!(old.exists());
    assert!(write_keys(server.address(), 3, "value").await);
    eventually("the old backup is deleted", async || !old.exists()).await;
    drop(server);
    fs::remove_file(foreign).expect("other files stay");
    let files = fs::read_dir(&folder).expect("a folder");
    let newest = files.map(|entry| entry.expect("readable").path()).max();
    assert_eq!(
        entries(&fs::read(newest.expect("a file")).expect("readable")).len(),
        3
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn nodes_share_a_backup_directory_and_strangers_do_not() {
    let folder = tempfile::tempdir().expect("a folder");
    let directory = format!("--backup-dir={}", folder.path().display());
    let flags = ["--shards=4", &*directory, "--backup-every=1s"];
    let cluster = ProcessCluster::start_with(3, &flags).await;
    eventually("the keys exist", async || {
        write_keys(cluster.address(0), 3, "value").await
    })
    .await;
    eventually("backups are written", async || {
        cluster.log().matches("backup written").count() >= 3
    })
    .await;
    let stranger = ProcessCluster::start_with(1, &flags).await;
    eventually("the other cluster is refused", async || {
        stranger.log().contains("in use by another")
    })
    .await;
    assert!(!cluster.log().contains("in use by another"));
}

#[test]
#[ignore = "slow: just suite process-clusters"]
fn backup_and_export_keep_expiries() {
    let source = ServerProcess::start(&[]);
    cli(source.address(), &["put", "stays", "1"], 0);
    cli(source.address(), &["put", "expires", "1", "--ttl", "1h"], 0);
    let folder = tempfile::tempdir().expect("a folder");
    let file = &folder.path().join("file").display().to_string();
    for (save, load) in [
        (&["backup", file][..], &["restore", file][..]),
        (&["export", "-o", file], &["import", "-i", file]),
    ] {
        let target = ServerProcess::start(&[]);
        cli(source.address(), save, 0);
        cli(target.address(), load, 0);
        let ttl = |key| {
            cli(target.address(), &["ttl", key], 0)
                .stdout
                .trim()
                .parse::<u32>()
                .ok()
        };
        assert!(
            matches!((ttl("stays"), ttl("expires")), (None, Some(1_000..3_700))),
            "{save:?}"
        );
    }
}
