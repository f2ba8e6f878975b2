//! Regular backups across restarts, and in directories that others change.

use std::{
    fs,
    path::{Path, PathBuf},
};

use trandb_backup::{Encoder, MIRROR_KEY};
use trandb_common::{Key, Value};
use trandb_integration_tests::{eventually, raw_http::Request};

use super::{paths::mode, server::DurableServer, startup::refusal};

const LAST_SUCCESS: &str = "trandb_backup_last_success_timestamp_seconds";

fn backups_in(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten();
    let paths = entries.map(|entry| entry.expect("readable").path());
    let mut backups: Vec<_> = paths
        .filter(|path| path.extension().is_some_and(|end| end == "backup"))
        .collect();
    backups.sort();
    backups
}

pub(crate) async fn gauge(server: &DurableServer, name: &str) -> u64 {
    let metrics = server.send(&Request::get("/metrics")).await.text();
    let value = metrics.lines().find_map(|line| line.strip_prefix(name));
    value.expect(name).trim().parse().expect("a number")
}

async fn shows(server: &DurableServer, time: u64) {
    let is_shown = async || gauge(server, LAST_SUCCESS).await == time;
    eventually(&format!("the gauge is {time}"), is_shown).await;
}

/// Starts a server that has a key before its first look at the backup directory.
async fn server_with_a_key(directory: &Path, every: &str) -> DurableServer {
    let mut server = DurableServer::start(&[]);
    let put = Request::put("/keys/a", "1");
    server.send(&put).await.assert_status(200);
    server.stop().await;
    let directory = directory.to_str().expect("UTF-8");
    server.set_flags(&["--backup-dir", directory, "--backup-every", every]);
    server.restart();
    server
}

#[tokio::test]
async fn first_backup_is_due_at_once() {
    let folder = tempfile::tempdir().expect("a folder");
    let future = folder.path().join("trandb-2999-01-01T00.00.00Z.backup");
    fs::write(&future, "").expect("own files");
    let mut server = server_with_a_key(folder.path(), "24h").await;
    eventually("the backup is measured", async || {
        gauge(&server, LAST_SUCCESS).await > 0
    })
    .await;
    let written = gauge(&server, LAST_SUCCESS).await;
    assert_eq!(backups_in(folder.path())[1..], [future]);
    server.stop().await;
    server.restart();
    shows(&server, written).await;
    let interval = gauge(&server, "trandb_backup_interval_seconds").await;
    assert_eq!(interval, 24 * 3_600);
}

#[tokio::test]
async fn gauge_shows_the_time_of_the_data_in_an_intact_backup() {
    let folder = tempfile::tempdir().expect("a folder");
    let old = folder.path().join("trandb-2001-09-09T01.46.40Z.backup");
    let (mut encoder, header) = Encoder::begin(1_000_000_000_000);
    let state = Value::try_from(r#"{"key_prefix":"","cursor":"any","time":7000}"#).expect("small");
    let block = encoder.block(vec![(Key::new(MIRROR_KEY).expect("legal"), state, None)]);
    let bytes = [header, block, encoder.end()].concat();
    fs::write(&old, &bytes).expect("own files");
    let server = DurableServer::start(&["--backup-dir", folder.path().to_str().expect("UTF-8")]);
    shows(&server, 7).await;
    fs::write(&old, &bytes[..bytes.len() - 1]).expect("own files");
    shows(&server, 0).await;
}

#[tokio::test]
async fn removed_directory_is_created_again_and_is_private() {
    let folder = tempfile::tempdir().expect("a folder");
    let directory = folder.path().join("backups");
    let _server = server_with_a_key(&directory, "1s").await;
    fs::rename(&directory, folder.path().join("moved")).expect("own files");
    eventually("a backup is written", async || {
        !backups_in(&directory).is_empty()
    })
    .await;
    let modes = (mode(&directory), mode(&backups_in(&directory)[0]));
    assert_eq!(modes, (0o700, 0o600));
}

#[tokio::test]
async fn directory_belongs_to_one_server() {
    let folder = tempfile::tempdir().expect("a folder");
    let flags = ["--backup-dir", folder.path().to_str().expect("UTF-8")];
    let _first = DurableServer::start(&flags);
    let message = refusal(&flags).await;
    assert!(message.contains("in use by another server"), "{message}");
}
