//! Rules that hold for every kind of write: conditions, ids, expiry, waits and limits. Time is paused.

use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, sleep};
use trandb_common::{Key, Mutation, TransactionOps, Update, Value};
use trandb_integration_tests::raw_http::Request;

use super::ranges::{json_of, lock, server_with, transaction};

const ID: &str = "0199c2f4-5d1e-7c3a-9a41-2f60c1f0a7d2";

/// Returns each kind of write of the key `k`.
fn writes() -> [Request; 8] {
    [
        Request::put("/keys/k", "2"),
        Request::delete("/keys/k"),
        Request::post("/keys/k/add", "2"),
        Request::post("/keys/k/max", "2"),
        Request::post("/keys/k/append", "2"),
        Request::post("/keys/k/ttl", "").header("ttl", "5"),
        Request::delete("/keys/k/ttl"),
        Request::put("/keys/k?keep_ttl=true", "2"),
    ]
}

fn with_id(request: Request) -> Request {
    request.header("idempotency-key", ID)
}

#[tokio::test(start_paused = true)]
async fn no_write_ignores_a_condition_or_an_encoding() {
    for write in writes().into_iter().chain(writes().map(with_id)) {
        for (name, value, status) in [
            ("if-match", "e1-1", 412),
            ("if-none-match", "*", 412),
            ("if-unmodified-since", "Tue, 01 Jan 2030 00:00:00 GMT", 400),
            ("content-range", "bytes 0-0/2", 400),
            ("content-encoding", "gzip", 415),
        ] {
            let server = server_with(["k"]).await;
            let before = json_of(&server, Request::get("/keys")).await;
            let response = server
                .send_request(&write.clone().header(name, value))
                .await;
            assert_eq!(response.status, status, "{name}: {write:?}");
            assert_eq!(json_of(&server, Request::get("/keys")).await, before);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn copy_gets_the_first_response_and_changes_nothing() {
    let longest_integer = Request::post("/keys/k/add", i64::MIN.to_string());
    for write in writes().into_iter().chain([longest_integer]).map(with_id) {
        let server = server_with(["k"]).await;
        let first = server.send_request(&write).await;
        let other = Request::put("/keys/k", "7").header("ttl", "1000");
        server.send_request(&other).await.assert_status(200);
        sleep(Duration::from_secs(599)).await;
        server.app.database().run_resolver_once().await;
        let before = json_of(&server, Request::get("/keys")).await;

        let copy = server.send_request(&write).await;
        assert_eq!((copy.status, copy.text()), (first.status, first.text()));
        assert_eq!(copy.header("etag"), first.header("etag"), "{write:?}");
        assert_eq!(json_of(&server, Request::get("/keys")).await, before);
    }
}

#[tokio::test(start_paused = true)]
async fn id_belongs_to_one_write() {
    let expiring = |ttl| writes().map(|write| write.header("ttl", ttl));
    let [put, _, add, ..] = expiring("5");
    let [longer_put, _, longer_add, ..] = expiring("6");
    let all = [&writes()[..], &[put, add, longer_put, longer_add]].concat();
    for (index, first) in all.iter().enumerate() {
        let server = server_with(["k"]).await;
        server.send_request(&with_id(first.clone())).await;
        for second in &all[index + 1..] {
            let response = server.send_request(&with_id(second.clone())).await;
            assert_eq!(response.status, 422, "{first:?}, then {second:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn put_keeps_the_exact_deadline() {
    let server = server_with(["other"]).await;
    server
        .send_request(&Request::put("/keys/k", "").header("ttl", "2"))
        .await;
    let put = Request::put("/keys/k?keep_ttl=true", "");
    let row = json!({"op": "put", "key": "k", "text": "", "keep_ttl": true, "ttl": 9});
    for write in [
        put.clone(),
        with_id(put),
        transaction(&json!({"writes": [row]})),
    ] {
        sleep(Duration::from_millis(650)).await;
        server.send_request(&write).await.assert_status(200);
    }
    for status in [200, 404] {
        server
            .send_request(&Request::get("/keys/k"))
            .await
            .assert_status(status);
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_write_ignores_keep_ttl() {
    let server = server_with(["k"]).await;
    let put = json!({"op": "put", "key": "k", "text": "", "keep_ttl": true});
    let held =
        json!({"op": "put", "key": "k", "text": "", "keep_ttl": true, "ttl": 5, "hold": true});
    for write in [
        Request::put("/keys/k?keep_ttl=1", ""),
        Request::put("/keys/k?keep_ttl=true&ttl=5", ""),
        Request::delete("/keys/k?keep_ttl=true"),
        Request::post("/keys/k/add?keep_ttl=false", ""),
        transaction(
            &json!({"writes": [{"op": "add", "key": "k", "number": 1, "keep_ttl": false}]}),
        ),
        transaction(&json!({"writes": [held]})),
        transaction(&json!({"writes": [{"op": "delete", "prefix": "k"}, put]})),
    ] {
        assert_eq!(server.send_request(&write).await.status, 400, "{write:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn every_read_of_a_key_has_its_remaining_time() {
    let server = server_with(["other"]).await;
    let put = Request::put("/keys/k", "v").header("ttl", "4294967295");
    let version = server.send_request(&put).await.version();
    sleep(Duration::from_millis(1_999)).await;
    let unchanged = Request::get("/keys/k").header("if-none-match", version);
    for read in [Request::get("/keys/k"), Request::head("/keys/k"), unchanged] {
        assert_eq!(
            server.send_request(&read).await.header("ttl"),
            Some("4294967294")
        );
    }
    let persist = Request::delete("/keys/k/ttl").header("ttl", "5");
    server.send_request(&persist).await.assert_status(204);
    assert_eq!(
        server
            .send_request(&Request::get("/keys/k"))
            .await
            .header("ttl"),
        None
    );
}

#[tokio::test(start_paused = true)]
async fn no_read_finds_an_expired_value() {
    for target in ["/keys/k", "/values?key=k", "/keys?prefix=k"] {
        let server = server_with(["other"]).await;
        let put = Request::put("/keys/k", "1").header("ttl", "1");
        let version = server.send_request(&put).await.version();
        for (pause_ms, is_found) in [(999, true), (1, false)] {
            sleep(Duration::from_millis(pause_ms)).await;
            let response = server.send_request(&Request::get(target)).await;
            let shown = response.header("etag").is_some() || response.text().contains(&version);
            assert_eq!(shown, is_found, "{target}: {response:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_condition_finds_an_expired_value() {
    let check = |version: &str| json!({"checks": [{"key": "k", "version": version}]});
    for kind in 0..=2 * writes().len() {
        let server = server_with(["other"]).await;
        let put = Request::put("/keys/k", "1").header("ttl", "1");
        let version = server.send_request(&put).await.version();
        sleep(Duration::from_secs(1)).await;
        let (request, status) = match writes().into_iter().chain(writes().map(with_id)).nth(kind) {
            Some(write) => (write.header("if-match", version), 412),
            None => (transaction(&check(&version)), 409),
        };
        assert_eq!(
            server.send_request(&request).await.status,
            status,
            "{request:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn locked_key_is_awaited_for_the_documented_time() {
    let server = server_with(["k"]).await;
    lock(&server, "k").await;
    let writes = json!([{"op": "delete", "key": "k"}]);
    let limited = |ms: u64| transaction(&json!({"writes": writes, "timeout_ms": ms}));
    for (request, expected_ms) in [
        (with_id(Request::put("/keys/k", "")), 1_000),
        (Request::post("/keys/k/add", ""), 1_000),
        (transaction(&json!({ "writes": writes })), 5_000),
        (transaction(&json!({"reads": [{"key": "k"}]})), 5_000),
        (limited(2_500), 2_500),
        (limited(u64::MAX), 60_000),
    ] {
        let start = Instant::now();
        server
            .send_request(&request)
            .await
            .assert_problem(503, "lock_timeout");
        let waited_ms = start.elapsed().as_millis();
        assert!(
            waited_ms.abs_diff(expected_ms) < 100,
            "{waited_ms} ms: {request:?}"
        );
    }
}

#[tokio::test]
async fn key_twice_in_a_list_is_refused_at_any_distance() {
    let server = server_with(["k"]).await;
    for second in 1..12 {
        for first in 0..second {
            let keys = (0..second).chain([first]).map(|number| number.to_string());
            let writes: Vec<_> = keys
                .map(|key| json!({"op": "delete", "key": key}))
                .collect();
            let response = server
                .send_request(&transaction(&json!({ "writes": writes })))
                .await;
            response.assert_problem(400, "duplicate_key");
        }
    }
}

#[test]
fn transaction_has_up_to_16_mib_of_keys_and_values() {
    let key = |name| Key::new(name).expect("legal");
    let value = Value::try_from(vec![0; (4 << 20) - 1]).expect("legal");
    let mut operations = TransactionOps::default();
    operations
        .writes
        .extend(["a", "b", "c"].map(|name| Mutation::put(key(name), value.clone(), None)));
    operations.writes.push(Mutation::Update {
        key: key("d"),
        update: Update::Append(value),
        ttl: None,
    });
    assert!(operations.validate().is_ok());
    operations.reads.push(key("e"));
    assert!(operations.validate().is_err());
}

/// A client that has read a refusal relies on it, while another copy of its request may still be on the way.
#[tokio::test(start_paused = true)]
async fn copy_of_a_refused_write_never_happens() {
    let check = json!({"checks": [{"key": "k", "version": null}], "writes": [{"op": "put", "key": "j", "text": ""}]});
    for write in [
        Request::put("/keys/k", "").header("if-none-match", "*"),
        Request::post("/keys/k/add", i64::MAX.to_string()),
        transaction(&check),
    ] {
        let (server, write) = (server_with(["k"]).await, with_id(write));
        assert!(server.send_request(&write).await.status >= 400);
        server.send_request(&Request::delete("/keys/k")).await;
        sleep(Duration::from_secs(599)).await;
        server.app.database().run_resolver_once().await;
        assert!(server.send_request(&write).await.status >= 400, "{write:?}");
        let status = json_of(&server, Request::get(format!("/transactions/{ID}"))).await;
        assert_eq!(status["outcome"], "not_committed", "{write:?}");
    }
}
