//! The header `Trandb-Lock` on each kind of write. Time is paused.

use serde_json::{Value as Json, json};
use trandb_integration_tests::{in_process::InProcessServer, raw_http::Request};

use super::ranges::{json_of, server_with, transaction};

const ID: &str = "0199c2f4-5d1e-7c3a-9a41-2f60c1f0a7d2";

/// Returns a server with the key `k` and two locks, and the header for these locks.
async fn with_locks() -> (InProcessServer, String) {
    let server = server_with(["k", "lock%2Fa", "lock%3D%2C"]).await;
    let locks = json_of(&server, Request::get("/keys?prefix=lock")).await;
    let version = |index: usize| locks["keys"][index]["version"].as_str().expect("a version");
    let header = format!("lock%2Fa={}, lock%3D%2C={}", version(0), version(1));
    (server, header)
}

async fn data(server: &InProcessServer) -> Json {
    json_of(server, Request::get("/values?prefix=k")).await
}

#[tokio::test(start_paused = true)]
async fn each_write_needs_all_its_locks() {
    let puts: Vec<_> = (0..1_024)
        .map(|number| json!({"op": "put", "key": format!("k{number}"), "text": ""}))
        .collect();
    for write in [
        Request::put("/keys/k", "2"),
        Request::put("/keys/k", "2").header("idempotency-key", ID),
        Request::put("/keys/k2", "2").header("if-none-match", "*"),
        Request::delete("/keys/k"),
        Request::post("/keys/k/add", "1"),
        Request::post("/keys/k/append", "1"),
        Request::post("/keys/k/max", "5"),
        Request::post("/keys/k/ttl", "").header("ttl", "9"),
        Request::delete("/keys?prefix=k"),
        transaction(&json!({"writes": [{"op": "delete", "prefix": "k"}]})),
        transaction(&json!({"id": ID, "writes": puts})),
    ] {
        for lost in [None, Some("lock%2Fa"), Some("lock%3D%2C")] {
            let (server, header) = with_locks().await;
            let (before, write) = (
                data(&server).await,
                write.clone().header("trandb-lock", &header),
            );
            let Some(lost) = lost else {
                assert!(server.send_request(&write).await.status < 300, "{write:?}");
                assert_ne!(data(&server).await, before, "{write:?}");
                continue;
            };
            server
                .send_request(&Request::put(format!("/keys/{lost}"), "next"))
                .await;
            // The repeat of an id finds only an outcome.
            for _ in 0..2 {
                server
                    .send_request(&write)
                    .await
                    .assert_problem(409, "lock_lost");
            }
            assert_eq!(data(&server).await, before, "{write:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn lost_lock_changes_no_earlier_outcome_no_read_and_no_check_of_the_client() {
    let (server, header) = with_locks().await;
    let send = async |request: Request| {
        server
            .send_request(&request.header("trandb-lock", &header))
            .await
    };
    let add = || Request::post("/keys/k/add", "1").header("idempotency-key", ID);
    let lock = json_of(&server, Request::get("/values?key=lock%2Fa")).await;
    let check = json!({"key": "lock/a", "version": lock["values"][0]["version"]});
    send(add()).await.assert_status(200);
    send(Request::put("/keys/k", "").header("if-none-match", "*"))
        .await
        .assert_status(412);

    send(Request::delete("/keys/lock%2Fa"))
        .await
        .assert_status(204);
    assert_eq!(send(add()).await.body, &b"2"[..]);
    send(transaction(&json!({"reads": [{"key": "k"}]})))
        .await
        .assert_status(200);
    let checked = json!({"checks": [check], "writes": [{"op": "delete", "key": "k"}]});
    send(transaction(&checked))
        .await
        .assert_problem(409, "conflict");
}

#[tokio::test(start_paused = true)]
async fn malformed_header_writes_nothing() {
    let (server, header) = with_locks().await;
    let (before, (_, version)) = (
        data(&server).await,
        header.rsplit_once('=').expect("a version"),
    );
    let too_many: Vec<_> = (0..65)
        .map(|number| format!("l{number}={version}"))
        .collect();
    for header in [
        "",
        "lock",
        "lock=",
        &format!("={version}"),
        &format!("{header},"),
        &too_many.join(","),
    ] {
        let write = Request::put("/keys/k", "2").header("trandb-lock", header);
        server
            .send_request(&write)
            .await
            .assert_problem(400, "invalid_header");
    }
    assert_eq!(data(&server).await, before);
}
