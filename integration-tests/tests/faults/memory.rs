//! The memory limit rejects writes, while other requests succeed.

use serde_json::{Value, json};
use trandb_integration_tests::{
    in_process::InProcessServer,
    raw_http::{Body, Request},
};

const LIMIT: u64 = 6_000_000;
const VALUE: usize = 150_000;

fn put(number: usize, bytes: usize) -> Request {
    Request::put(format!("/keys/{number}"), vec![b'x'; bytes])
}

/// Writes until a write is rejected. Returns the number of accepted ones.
async fn fill(server: &InProcessServer) -> usize {
    for number in 0..1000 {
        let response = server.send_request(&put(number, VALUE)).await;
        if response.status != 200 {
            response.assert_problem(507, "memory_full");
            let problem = response.problem();
            assert_eq!((problem.limit, problem.retryable), (Some(LIMIT), false));
            assert_eq!(problem.actual, Some(server.memory.used()));
            return number;
        }
    }
    panic!(
        "{} bytes are used, and no write is refused",
        server.memory.used()
    );
}

#[tokio::test]
async fn full_memory_rejects_only_writes() {
    let server = InProcessServer::new(&["--memory-limit", "6000000B"]);
    let stored = fill(&server).await;
    assert!(
        stored >= 38,
        "only {stored} values of {VALUE} bytes fit into {LIMIT}"
    );
    assert!(server.memory.used() <= LIMIT);

    let first = server.send_request(&Request::get("/keys/0")).await;
    assert_eq!((first.status, first.body.len()), (200, VALUE));
    server
        .send_request(&Request::head("/keys/1"))
        .await
        .assert_status(200);
    server
        .send_request(&Request::get("/keys?limit=5"))
        .await
        .assert_status(200);
    server
        .send_request(&Request::get("/readyz"))
        .await
        .assert_status(200);
    server
        .send_request(&put(stored, VALUE))
        .await
        .assert_problem(507, "memory_full");

    for number in 0..2 {
        server
            .send_request(&Request::delete(format!("/keys/{number}")))
            .await
            .assert_status(204);
    }
    server
        .send_request(&put(stored, VALUE))
        .await
        .assert_status(200);
    server
        .send_request(&put(stored + 1, VALUE))
        .await
        .assert_status(200);
    server
        .send_request(&put(stored + 2, VALUE))
        .await
        .assert_problem(507, "memory_full");
}

/// A retry after a lost response must report the commit, even with full memory.
#[tokio::test]
async fn full_memory_allows_identified_writes_that_do_not_grow() {
    let server = InProcessServer::new(&["--memory-limit", "6000000B"]);
    let id = |last: u8| format!("01978f00-0000-7000-8000-0000000000{last:02}");
    let write = Request::put("/keys/early", "value").header("idempotency-key", id(1));
    let first = server.send_request(&write).await;
    first.assert_status(200);
    let stored = fill(&server).await;
    let mut small = stored;
    while server.send_request(&put(small, 10)).await.status == 200 {
        small += 1;
    }
    let again = server.send_request(&write).await;
    again.assert_status(200);
    assert_eq!(again.header("etag"), first.header("etag"));
    let read = r#"{"reads": [{"key": "early"}]}"#;
    let read = Request::new("POST", "/transactions")
        .header("content-type", "application/json")
        .body(Body::Sized(read.into()));
    server.send_request(&read).await.assert_status(200);
    let overwrite = put(1, VALUE).header("idempotency-key", id(4));
    server.send_request(&overwrite).await.assert_status(200);
    let late = Request::put("/keys/early", "longer").header("idempotency-key", id(2));
    let refused = server.send_request(&late).await;
    refused.assert_problem(507, "memory_full");
    let delete = Request::delete("/keys/0").header("idempotency-key", id(3));
    server.send_request(&delete).await.assert_status(204);
    server.send_request(&late).await.assert_status(200);
}

/// Writes until not even a small value fits.
async fn fill_completely(server: &InProcessServer) {
    let mut number = fill(server).await;
    while server.send_request(&put(number, 10)).await.status == 200 {
        number += 1;
    }
}

fn post(path: &str, body: &Value) -> Request {
    Request::post(path, body.to_string()).header("content-type", "application/json")
}

async fn open_session(server: &InProcessServer) -> String {
    let opened = server
        .send_request(&post("/sessions", &json!({ "ttl": 600 })))
        .await;
    let body: Value = serde_json::from_str(&opened.text()).expect("JSON");
    body["session"].as_str().expect("an id").to_owned()
}

#[tokio::test]
async fn full_memory_allows_each_write_of_the_same_size() {
    let server = InProcessServer::new(&["--memory-limit", "6000000B"]);
    let session = open_session(&server).await;
    let writes = |text: &str| {
        let put = |number| json!({ "op": "put", "key": format!("k{number}"), "text": text });
        let wide = json!({ "writes": (0..8).map(put).collect::<Vec<_>>() });
        [
            Request::put("/keys/member", text).header("trandb-session", &session),
            Request::put("/keys/expiring", text).header("ttl", "600"),
            post("/transactions", &wide),
        ]
    };
    for write in writes("old") {
        server.send_request(&write).await.assert_status(200);
    }
    fill_completely(&server).await;
    for write in writes("new") {
        server.send_request(&write).await.assert_status(200);
    }
    for write in writes(&"longer".repeat(20)) {
        let refused = server.send_request(&write).await;
        refused.assert_problem(507, "memory_full");
    }
}

/// The locks of the session's keys in one shard exceed the reserve.
#[tokio::test]
async fn full_memory_allows_the_end_of_a_large_session() {
    let server = InProcessServer::new(&["--memory-limit", "32MiB", "--shards", "2"]);
    let session = open_session(&server).await;
    for batch in 0..50 {
        let put = |number| {
            let key = format!("s{batch:02}{number:0>1000}");
            json!({ "op": "put", "key": key, "text": "", "session": session })
        };
        let writes = json!({ "writes": (0..100).map(put).collect::<Vec<_>>() });
        let written = server.send_request(&post("/transactions", &writes)).await;
        written.assert_status(200);
    }
    let mut number = 0;
    while server.send_request(&put(number, VALUE)).await.status == 200 {
        number += 1;
    }
    let close = Request::delete(format!("/sessions/{session}"));
    server.send_request(&close).await.assert_status(204);
}

#[tokio::test]
async fn full_memory_allows_shrinking_values() {
    let server = InProcessServer::new(&["--memory-limit", "6000000B"]);
    let stored = fill(&server).await;
    server.send_request(&put(0, VALUE)).await.assert_status(200);
    server
        .send_request(&put(0, 2 * VALUE))
        .await
        .assert_problem(507, "memory_full");
    assert_eq!(
        server
            .send_request(&Request::get("/keys/0"))
            .await
            .body
            .len(),
        VALUE
    );
    server.send_request(&put(0, 10)).await.assert_status(200);
    server.send_request(&put(1, 10)).await.assert_status(200);
    server
        .send_request(&put(stored, VALUE))
        .await
        .assert_status(200);
}

#[tokio::test]
async fn failed_conditional_write_uses_no_memory() {
    let server = InProcessServer::new(&["--memory-limit", "6000000B"]);
    let stored = fill(&server).await;
    let forbidden = put(0, 2 * VALUE).header("if-none-match", "*");
    let status = server.send_request(&forbidden).await.status;
    assert!(matches!(status, 412 | 507), "{status}");
    server
        .send_request(&put(stored, 10))
        .await
        .assert_status(200);
}

#[tokio::test]
async fn deletes_free_all_memory() {
    let server = InProcessServer::new(&["--memory-limit", "6000000B"]);
    for _ in 0..3 {
        let stored = fill(&server).await;
        for number in 0..stored {
            server
                .send_request(&Request::delete(format!("/keys/{number}")))
                .await
                .assert_status(204);
        }
        assert_eq!(server.memory.used(), 0);
    }
}
