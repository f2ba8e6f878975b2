//! Files that were cut or changed.

use std::{fs, path::PathBuf, process::Command};

use trandb_integration_tests::{process::run_to_exit, raw_http::Request};
use trandb_processes::profile_dir;

use super::{server::DurableServer, startup::refusal};

const WRITES: usize = 20;

/// Returns a server that was killed after some writes, with the file and the offset of the value
/// `number`.
async fn killed_server(number: usize) -> (DurableServer, PathBuf, usize) {
    let mut server = DurableServer::start(&["--shards", "3"]);
    for number in 0..WRITES {
        let put = Request::put(format!("/keys/{number}"), format!("value {number:03}"));
        server.send(&put).await.assert_status(200);
    }
    server.kill();
    let value = format!("value {number:03}");
    for path in server.segments() {
        let bytes = fs::read(&path).expect("a readable file");
        let mut places = bytes.windows(value.len());
        if let Some(offset) = places.position(|place| place == value.as_bytes()) {
            return (server, path, offset);
        }
    }
    panic!("{value} is in no segment");
}

/// A write that was not finished when the machine crashed.
#[tokio::test]
async fn incomplete_end_is_dropped() {
    let (mut server, path, offset) = killed_server(WRITES - 1).await;
    let mut bytes = fs::read(&path).expect("a readable file");
    bytes[offset..].fill(0);
    fs::write(&path, bytes).expect("a writable file");
    server.restart();
    let last = format!("/keys/{}", WRITES - 1);
    server.send(&Request::get(last)).await.assert_status(404);
    let before = format!("/keys/{}", WRITES - 2);
    server.send(&Request::get(before)).await.assert_status(200);
    server
        .send(&Request::put("/keys/new", "1"))
        .await
        .assert_status(200);
}

#[tokio::test]
async fn damage_is_named_with_its_place() {
    let (server, path, offset) = killed_server(WRITES / 2).await;
    let mut bytes = fs::read(&path).expect("a readable file");
    bytes[offset] ^= 1;
    fs::write(&path, bytes).expect("a writable file");
    let directory = server.directory().to_str().expect("UTF-8");
    let refused = run_to_exit(&["--data-dir", directory, "--listen", "127.0.0.1:0"], &[]).await;
    assert_eq!(refused.code, Some(1), "{}", refused.stderr);
    let named = path.to_str().expect("UTF-8");
    let damaged = format!("{named} is damaged at byte ");
    let (_, place) = refused.stderr.split_once(&damaged).expect(&refused.stderr);
    let digits = place
        .find(|c: char| !c.is_ascii_digit())
        .expect("a sentence");
    let place: usize = place[..digits].parse().expect("a number");
    assert!(place <= offset && offset - place < 200, "{place} {offset}");
}

#[tokio::test]
async fn removed_directory_ends_the_server() {
    let mut server = DurableServer::start(&[]);
    let elsewhere = tempfile::tempdir().expect("a folder");
    fs::rename(server.directory(), elsewhere.path().join("data")).expect("one file system");
    let (code, log) = server.wait_for_exit().await;
    assert_eq!(code, Some(74), "{log}");
    assert!(log.contains("Put the data directory back"), "{log}");
}

/// Runs the command that follows `words` in the message of a refused start. Returns its output.
async fn follow_advice(server: &DurableServer, words: &str) -> String {
    let message = refusal(&["--data-dir", server.directory().to_str().expect("UTF-8")]).await;
    let (_, rest) = message.split_once(words).expect(&message);
    let (command, _) = rest.split_once('`').expect(&message);
    let mut shell = Command::new("sh");
    let path = format!("{}:/usr/bin:/bin", profile_dir().display());
    let output = shell.args(["-c", command]).env("PATH", path).output();
    let output = output.expect("a shell");
    assert!(output.status.success(), "{command}: {output:?}");
    String::from_utf8(output.stdout).expect("UTF-8")
}

async fn database_id(server: &DurableServer) -> String {
    let overview = server.send(&Request::get("/cluster")).await;
    let overview: serde_json::Value = serde_json::from_slice(&overview.body).expect("JSON");
    overview["database"].as_str().expect("an id").to_owned()
}

#[tokio::test]
async fn both_ways_out_allow_a_new_start() {
    const CUT: usize = WRITES / 2;
    for (advice, loses_format, keys_left) in [
        ("aside with `", false, 0),
        ("aside with `", true, 0),
        ("instead, run `", false, CUT),
        ("instead, run `", true, WRITES),
    ] {
        let (mut server, path, offset) = killed_server(CUT).await;
        server.restart();
        let id = database_id(&server).await;
        server.stop().await;
        if loses_format {
            fs::remove_file(server.directory().join("FORMAT")).expect("own files");
        } else {
            let file = fs::OpenOptions::new().write(true).open(path);
            file.and_then(|file| file.set_len(offset as u64))
                .expect("a writable file");
        }
        let output = follow_advice(&server, advice).await;
        assert!(keys_left == 0 || output.contains(&format!("{keys_left} keys are left")));

        server.restart();
        for number in 0..WRITES {
            let found = server.send(&Request::get(format!("/keys/{number}"))).await;
            found.assert_status(if number < keys_left { 200 } else { 404 });
        }
        // Mirrors and archives take another id for a loss of data.
        assert_ne!(database_id(&server).await, id);
    }
}
