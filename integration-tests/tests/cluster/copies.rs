//! What the commands and the server add to followers, restores and mirrors: signals, claims, ids and times to live.

use std::{fs, io::Read as _, path::Path, process::Stdio, time::Duration};

use serde_json::json;
use trandb_archive::{Archive, STATE_KEY, Time};
use trandb_backup::RESTORE_KEY;
use trandb_client::Client;
use trandb_integration_tests::{
    cluster::ProcessCluster,
    eventually,
    process::{ServerProcess, cli_command, wait_for_exit},
    raw_http::{Request, send_request},
};
use trandb_processes::{ChildProcess, Signal};

use super::moments::{cli, client};

const HOUR: Duration = Duration::from_hours(1);

fn names_in(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).expect("a folder");
    entries
        .map(|entry| entry.expect("readable").file_name().display().to_string())
        .collect()
}

/// Checks that the archive has a chain, and that its files are complete.
#[track_caller]
fn assert_is_sealed(archive: &Path) {
    let chains = names_in(archive)
        .into_iter()
        .filter(|name| name.starts_with('2'));
    let files: Vec<_> = chains
        .flat_map(|chain| names_in(&archive.join(chain)))
        .collect();
    assert!(files.contains(&"00000001.changes".to_owned()), "{files:?}");
    assert!(!files.iter().any(|name| name.starts_with('.')), "{files:?}");
}

async fn wait_for_a_chain(archive: &Path) {
    eventually("there is a chain", async || {
        Archive::new(archive).moment(None).is_ok()
    })
    .await;
}

async fn id_of(client: &Client) -> String {
    client
        .cluster_overview()
        .await
        .expect("an overview")
        .database
        .expect("an id")
}

#[tokio::test(flavor = "multi_thread")]
async fn sigterm_completes_the_files_of_both_followers() {
    let (own, other) = (
        tempfile::tempdir().expect("a folder"),
        tempfile::tempdir().expect("a folder"),
    );
    let mut server = ServerProcess::start(&[
        &format!("--backup-dir={}", own.path().display()),
        "--backup-follow=1h",
    ]);
    let mut command = cli_command(server.address());
    command
        .args(["backup", "--follow"])
        .arg(other.path())
        .stderr(Stdio::null());
    let mut follower = ChildProcess::spawn(&mut command).expect("the command");
    tokio::join!(wait_for_a_chain(own.path()), wait_for_a_chain(other.path()));

    follower.signal(Signal::SIGTERM).expect("our own child");
    assert_eq!(wait_for_exit(&mut follower).await.code(), Some(143));
    assert_is_sealed(other.path());
    server.signal(Signal::SIGTERM);
    assert_eq!(server.wait_for_exit().await.code(), Some(0));
    assert_is_sealed(own.path());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn sigterm_ends_the_snapshot_of_a_blocked_export() {
    let server = ServerProcess::start(&[]);
    // More than a pipe takes.
    client(server.address())
        .put("large", "v".repeat(1 << 20))
        .await
        .expect("written");
    let has_snapshot = async || {
        let metrics = send_request(server.address(), &Request::get("/metrics"))
            .await
            .body;
        let is_open =
            |line: &str| line.starts_with("trandb_shard_open_snapshots") && !line.ends_with(" 0");
        String::from_utf8_lossy(&metrics).lines().any(is_open)
    };
    let (mut unread, pipe) = std::io::pipe().expect("a pipe");
    let mut export = ChildProcess::spawn(cli_command(server.address()).arg("export").stdout(pipe))
        .expect("the command");
    unread.read_exact(&mut [0]).expect("the first byte");
    assert!(has_snapshot().await);
    export.signal(Signal::SIGTERM).expect("our own child");
    assert_eq!(wait_for_exit(&mut export).await.code(), Some(143));
    assert!(!has_snapshot().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_does_not_follow_into_a_directory_that_another_database_has_claimed() {
    let folder = tempfile::tempdir().expect("a folder");
    let directory = format!("--backup-dir={}", folder.path().display());
    let _owner = ServerProcess::start(&[&directory]);
    let flags = [&directory, "--backup-follow=1h", "--backup-every=1s"];
    let foreign = ProcessCluster::start_with(1, &flags).await;
    eventually("the node is refused three times", async || {
        foreign.log().matches("in use by another").count() >= 3
    })
    .await;
    assert!(Archive::new(folder.path()).moment(None).is_err());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn database_that_is_being_restored_gets_no_regular_backup() {
    let folder = tempfile::tempdir().expect("a folder");
    let server = ServerProcess::start(&[
        &format!("--backup-dir={}", folder.path().display()),
        "--backup-every=1s",
    ]);
    let (client, has_backup) = (client(server.address()), || {
        names_in(folder.path())
            .iter()
            .any(|name| name.starts_with("trandb-"))
    });
    client.put(RESTORE_KEY, "{}").await.expect("written");
    client.put("k", "v").await.expect("written");
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    assert!(!has_backup());
    let copying = json!({ "key_prefix": "", "cursor": null, "time": 0 });
    client
        .put(STATE_KEY, copying.to_string())
        .await
        .expect("written");
    client.delete(RESTORE_KEY).await.expect("deleted");
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    assert!(!has_backup());
    let in_a_transaction =
        json!({ "key_prefix": "", "cursor": "any", "time": 0, "partial_until": 1 });
    client
        .put(STATE_KEY, in_a_transaction.to_string())
        .await
        .expect("written");
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    assert!(!has_backup());
    client.delete("k").await.expect("deleted");
    let empty = json!({ "key_prefix": "", "cursor": "any", "time": 0 });
    client
        .put(STATE_KEY, empty.to_string())
        .await
        .expect("written");
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    assert!(!has_backup());
    client.put("k", "v").await.expect("written");
    eventually("there is a backup", async || has_backup()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn id_lasts_as_long_as_the_data() {
    let mut cluster = ProcessCluster::on_disk(1, &[]);
    let directory = format!("--data-dir={}", cluster.directory(0).display());
    let mut ids = Vec::new();
    for flags in [&[][..], &[&*directory, "--shards=2"], &[&*directory]] {
        let mut server = ServerProcess::start(flags);
        ids.push(id_of(&client(server.address())).await);
        server.signal(Signal::SIGKILL);
        server.wait_for_exit().await;
    }
    cluster.ensure_ready().await;
    assert_ne!(ids[0], ids[1]);
    assert_eq!(
        [&ids[1]; 2],
        [&ids[2], &id_of(&client(cluster.address(0))).await]
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn only_a_run_that_has_stopped_cleanly_stays_listed() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut runs = Vec::new();
    for signal in [Signal::SIGTERM, Signal::SIGKILL, Signal::SIGKILL] {
        let mut server =
            ServerProcess::start(&[&format!("--data-dir={}", folder.path().display())]);
        runs.push(
            client(server.address())
                .cluster_overview()
                .await
                .expect("an overview")
                .runs,
        );
        server.signal(signal);
        server.wait_for_exit().await;
    }
    assert_eq!([&runs[1][1..], &runs[2][1..]], [&runs[0]; 2]);
    assert_ne!(runs[1][0], runs[2][0]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn backup_of_an_incomplete_database_is_no_success() {
    for key in [STATE_KEY, RESTORE_KEY] {
        let (folder, source, server) = (
            tempfile::tempdir().expect("a folder"),
            ServerProcess::start(&[]),
            ServerProcess::start(&[]),
        );
        let state = json!({ "prefix": "", "cursor": null, "time": 0 }).to_string();
        client(source.address())
            .put(key, state)
            .await
            .expect("written");
        let backup = folder.path().join("backup").display().to_string();
        cli(source.address(), &format!("backup {backup}"), 0);
        assert!(
            cli(server.address(), &format!("restore {backup}"), 3).contains("keys may be missing")
        );
        cli(
            server.address(),
            &format!("restore {backup} --prefix k --replace"),
            4,
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn server_follows_into_an_archive_only_with_data_of_that_archive() {
    let archive = tempfile::tempdir().expect("a folder");
    let backups = format!("--backup-dir={}", archive.path().display());
    for (value, expected) in [
        ("old", "saved all keys"),
        ("other", "another database"),
        ("old", "saved all keys"),
    ] {
        let folder = tempfile::tempdir().expect("a folder");
        let data = format!("--data-dir={}", folder.path().display());
        let mut server = ServerProcess::start(&[&data]);
        client(server.address())
            .put("k", value)
            .await
            .expect("written");
        server.signal(Signal::SIGTERM);
        server.wait_for_exit().await;
        let mut server = ServerProcess::start(&[&data, &backups, "--backup-follow=1h"]);
        eventually(expected, async || server.log().contains(expected)).await;
        server.signal(Signal::SIGTERM);
        server.wait_for_exit().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn export_and_repair_have_the_true_times_to_live() {
    let (folder, server) = (
        tempfile::tempdir().expect("a folder"),
        ServerProcess::start(&[]),
    );
    let (address, client) = (server.address(), client(server.address()));
    let session = client.open_session(HOUR).await.expect("a session");
    client
        .put("k/session", "v")
        .session(session.id())
        .await
        .expect("written");
    for key in ["k/aged", "k/longer", "k/shorter"] {
        client.put(key, "v").ttl(HOUR).await.expect("written");
    }
    assert!(cli(address, "export k/session", 0).contains(r#""ttl":3600"#));

    let backup = folder.path().join("backup").display().to_string();
    cli(address, &format!("backup {backup}"), 0);
    client.set_ttl("k/longer", 2 * HOUR).await.expect("written");
    client
        .set_ttl("k/shorter", HOUR / 60)
        .await
        .expect("written");
    let repaired = cli(
        address,
        &format!("restore {backup} --prefix k/ --replace"),
        0,
    );
    assert!(
        repaired.contains("2 replaced, 0 deleted, 2 unchanged"),
        "{repaired}"
    );
    for listed in client.list("k/").page().await.expect("a page").keys {
        let expected = (listed.key.as_str() != "k/session").then_some(true);
        assert_eq!(
            listed
                .ttl
                .map(|ttl| (3_000..=3_600).contains(&ttl.seconds())),
            expected,
            "{listed:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn backup_of_a_mirror_of_the_last_release_restores_the_true_times() {
    let (folder, mirror) = (
        tempfile::tempdir().expect("a folder"),
        ServerProcess::start(&[]),
    );
    let state = json!({ "prefix": "", "cursor": "any", "time": 0 }).to_string();
    client(mirror.address())
        .put(STATE_KEY, state)
        .await
        .expect("written");
    client(mirror.address())
        .put("lock", "v")
        .ttl((50 * 365 * 24 + 1) * HOUR)
        .await
        .expect("written");
    let backup = folder.path().join("backup").display().to_string();
    cli(mirror.address(), &format!("backup {backup}"), 0);
    for flags in ["", " --prefix l"] {
        let server = ServerProcess::start(&[]);
        cli(server.address(), &format!("restore {backup}{flags}"), 0);
        let keys = client(server.address())
            .list("")
            .page()
            .await
            .expect("a page")
            .keys;
        let ttls: Vec<_> = keys
            .iter()
            .map(|listed| listed.ttl.map(|ttl| ttl.seconds().div_ceil(600)))
            .collect();
        assert_eq!(ttls, [Some(6)], "{flags}: {keys:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn repair_notices_a_copy_of_other_keys() {
    let folder = tempfile::tempdir().expect("a folder");
    let (archive, backup) = (folder.path().join("archive"), folder.path().join("backup"));
    let mirror = ServerProcess::start(&[
        "--backup-dir",
        &archive.display().to_string(),
        "--backup-follow",
        "1h",
    ]);
    let server = ServerProcess::start(&[]);
    wait_for_a_chain(&archive).await;
    client(server.address())
        .put("app/orders/1", "v")
        .await
        .expect("written");
    let refusal = cli(
        server.address(),
        &format!("restore {} --prefix app/", archive.display()),
        3,
    );
    assert!(
        refusal.contains(&id_of(&client(mirror.address())).await),
        "{refusal}"
    );

    let state = json!({ "prefix": "app/users/", "cursor": "any", "time": 0 });
    client(mirror.address())
        .put(STATE_KEY, state.to_string())
        .await
        .expect("written");
    client(mirror.address())
        .put("app/own", "v")
        .await
        .expect("written");
    cli(mirror.address(), &format!("backup {}", backup.display()), 0);
    let repair = |prefix| format!("restore {} --replace --prefix {prefix}", backup.display());
    assert!(cli(server.address(), &repair("app/"), 4).contains("mirror of"));
    assert!(cli(server.address(), &repair("app/users/"), 4).contains("has no key"));

    let export = folder.path().join("export");
    fs::write(
        &export,
        cli(mirror.address(), "export trandb/", 0)
            .lines()
            .next()
            .expect("the state"),
    )
    .expect("written");
    cli(
        server.address(),
        &format!("import --input {}", export.display()),
        0,
    );
    assert_eq!(
        client(server.address()).get(STATE_KEY).await.expect("read"),
        None
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn moment_in_the_future_is_no_lag_of_zero() {
    let mirror = ServerProcess::start(&[]);
    let state = json!({ "prefix": "", "cursor": "any", "time": Time::now().0 + 3_600_000 });
    client(mirror.address())
        .put(STATE_KEY, state.to_string())
        .await
        .expect("written");
    assert!(cli(mirror.address(), "mirror status", 5).contains("in the future"));
    assert!(cli(mirror.address(), "mirror promote", 0).contains("ahead of this machine's clock"));
}
