//! Directories and flags that cannot be used, each with a remedy.

use std::fs;

use trandb_integration_tests::{eventually, process::run_to_exit, raw_http::Request};

use super::{backups::gauge, server::DurableServer};

/// Starts a server that must fail. Returns its message.
pub(crate) async fn refusal(arguments: &[&str]) -> String {
    let listen = ["--listen", "127.0.0.1:0"];
    let refused = run_to_exit(&[&listen, arguments].concat(), &[]).await;
    assert_eq!(refused.code, Some(1), "{}", refused.stderr);
    refused.stderr
}

#[tokio::test]
async fn directory_belongs_to_one_process() {
    let server = DurableServer::start(&[]);
    let directory = server.directory().to_str().expect("UTF-8");
    let message = refusal(&["--data-dir", directory]).await;
    assert!(message.contains("in use by process"), "{message}");
    server
        .send(&Request::put("/keys/a", "1"))
        .await
        .assert_status(200);
}

#[tokio::test]
async fn newer_format_is_refused() {
    let mut server = DurableServer::start(&[]);
    server.stop().await;
    let format = server.directory().join("FORMAT");
    let text = fs::read_to_string(&format).expect("readable");
    fs::write(&format, text.replace("trandb data 1", "trandb data 2")).expect("writable");
    let directory = server.directory().to_str().expect("UTF-8");
    let message = refusal(&["--data-dir", directory]).await;
    assert!(message.contains("newer version"), "{message}");
}

#[tokio::test]
async fn unusable_directories_are_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("file");
    fs::write(&file, "not TranDB's").expect("writable");
    let file = file.to_str().expect("UTF-8");
    let message = refusal(&["--data-dir", file]).await;
    assert!(message.contains("not a directory"), "{message}");
    let folder = folder.path().to_str().expect("UTF-8");
    let message = refusal(&["--data-dir", folder]).await;
    assert!(message.contains("not empty"), "{message}");
    if cfg!(target_os = "linux") {
        // Even root cannot create files there.
        let message = refusal(&["--data-dir", "/proc/self/trandb"]).await;
        assert!(message.contains("/proc/self"), "{message}");
    }
}

#[tokio::test]
async fn servers_directory_is_converted_only_to_found_its_own_cluster() {
    let mut server = DurableServer::start(&[]);
    server.stop().await;
    let directory = format!("--data-dir={}", server.directory().display());
    let node = ["--name=n1", "--advertise=n1:8080", &directory];
    for (flags, remedy) in [
        (&["--peers=127.0.0.1:1"][..], "add --bootstrap-expect 1"),
        (&["--bootstrap-expect=1", "--shards=4"], "omit --shards"),
    ] {
        let message = refusal(&[&node, flags].concat()).await;
        assert!(message.contains("belongs to a single server"), "{message}");
        assert!(message.contains(remedy), "{message}");
    }
    let format = std::fs::read_to_string(server.directory().join("FORMAT")).expect("a file");
    assert!(!format.contains("entries"), "{format}");
}

#[tokio::test]
async fn directory_keeps_its_number_of_shards() {
    let mut server = DurableServer::start(&["--shards", "3"]);
    for number in 0..10 {
        let put = Request::put(format!("/keys/{number}"), "1");
        server.send(&put).await.assert_status(200);
    }
    server.stop().await;
    server.set_flags(&["--shards", "5"]);
    server.restart();
    assert!(
        server.log().contains("keeps its number of shards"),
        "{}",
        server.log()
    );
    for number in 0..10 {
        let get = Request::get(format!("/keys/{number}"));
        server.send(&get).await.assert_status(200);
    }
}

#[tokio::test]
async fn log_is_measured() {
    let server = DurableServer::start(&[]);
    let syncs = async || {
        let metrics = server.send(&Request::get("/metrics")).await.text();
        let value = |name: &str| {
            let line = metrics.lines().find_map(|line| line.strip_prefix(name));
            line.and_then(|value| value.trim().parse::<u64>().ok())
        };
        assert!(value("trandb_log_bytes ") > Some(0), "{metrics}");
        value("trandb_log_syncs_total ").expect("a number")
    };
    let before = syncs().await;
    server
        .send(&Request::put("/keys/a", "1"))
        .await
        .assert_status(200);
    assert!(syncs().await > before);
}

#[tokio::test]
async fn fsync_flag_decides_about_syncs() {
    const WRITES: u64 = 3;
    for fsync in ["always", "everysec", "never"] {
        let server = DurableServer::start(&["--fsync", fsync]);
        let syncs = async || gauge(&server, "trandb_log_syncs_total").await;
        let before = syncs().await;
        for _ in 0..WRITES {
            let put = Request::put("/keys/a", "1");
            server.send(&put).await.assert_status(200);
        }
        match fsync {
            "always" => assert!(syncs().await >= before + WRITES),
            "everysec" => eventually("a sync", async || syncs().await > before).await,
            _ => assert_eq!(syncs().await, before),
        }
    }
}

#[tokio::test]
async fn loaded_data_counts_against_the_memory_limit() {
    let mut server = DurableServer::start(&[]);
    let put = |key| Request::put(format!("/keys/{key}"), vec![0; 3 << 20]);
    for key in ["a", "b"] {
        server.send(&put(key)).await.assert_status(200);
    }
    let stored = gauge(&server, "trandb_stored_bytes ").await;
    server.stop().await;
    server.set_flags(&["--memory-limit=5MiB"]);
    server.restart();
    assert_eq!(gauge(&server, "trandb_stored_bytes ").await, stored);
    server
        .send(&put("c"))
        .await
        .assert_problem(507, "memory_full");
    let ready = server.send(&Request::get("/readyz")).await;
    assert_eq!(
        (ready.status, &*ready.text()),
        (200, "degraded: memory_full\n")
    );
    server
        .send(&Request::get("/readyz?strict"))
        .await
        .assert_status(503);

    server
        .send(&Request::delete("/keys/a"))
        .await
        .assert_status(204);
    server
        .send(&Request::get("/readyz?strict"))
        .await
        .assert_status(200);
}

#[tokio::test]
async fn healthy_server_measures_its_disk_and_logs_no_warning() {
    let mut server = DurableServer::start(&[]);
    for _ in 0..2 {
        server
            .send(&Request::put("/keys/a", "1"))
            .await
            .assert_status(200);
        let free = gauge(&server, "trandb_disk_free_bytes").await;
        assert!((1..gauge(&server, "trandb_disk_size_bytes").await).contains(&free));
        let log = server.log();
        let is_healthy = |line: &str| line.contains(r#""INFO""#) || line.contains("ulimit");
        assert!(log.lines().all(is_healthy), "{log}");
        server.stop().await;
        server.restart();
    }
}
