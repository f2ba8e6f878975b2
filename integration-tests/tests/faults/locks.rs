//! Lock waits take at most one second, and end as soon as the lock is free.
//!
//! Time is paused and only advances when all tasks are waiting, so durations are exact.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use trandb_common::{Key, limits::LOCK_WAIT_MAX};
use trandb_engine::{AttemptId, ShardId};
use trandb_integration_tests::{
    in_process::{InProcessServer, LoopbackServer},
    raw_http::{Connection, Request},
};

const ATTEMPT: AttemptId = AttemptId(7);

fn requests() -> Vec<Request> {
    vec![
        Request::get("/keys/a"),
        Request::head("/keys/a"),
        Request::put("/keys/a", "later"),
        Request::delete("/keys/a"),
    ]
}

fn key(text: &str) -> Key {
    Key::new(text).expect("legal")
}

fn shard_of(server: &InProcessServer, text: &str) -> ShardId {
    server.app.database().shard_of(&key(text))
}

async fn server_with_value() -> InProcessServer {
    let server = InProcessServer::new(&[]);
    server
        .send_request(&Request::put("/keys/a", "before"))
        .await
        .assert_status(200);
    server
}

#[tokio::test(start_paused = true)]
async fn locked_shard_is_awaited_one_second() {
    let server = server_with_value().await;
    let shard = shard_of(&server, "a");
    let occupied = server.shards.hold_write_lock(shard).await;
    let mut requests = requests();
    requests.push(Request::get("/keys"));
    for request in requests {
        let begun = Instant::now();
        let response = server.send_request(&request).await;
        assert_eq!(response.status, 503, "{}", request.method);
        assert_eq!(begun.elapsed(), LOCK_WAIT_MAX, "{}", request.method);
    }
    drop(occupied);
    assert_eq!(
        server.send_request(&Request::get("/keys/a")).await.text(),
        "before"
    );
}

#[tokio::test(start_paused = true)]
async fn locked_key_is_awaited_one_second() {
    let server = server_with_value().await;
    let shards = &server.shards;
    let shard = shard_of(&server, "a");
    shards
        .lock_keys(shard, ATTEMPT, &[], &[key("a")])
        .await
        .expect("free");
    for request in requests() {
        let begun = Instant::now();
        let response = server.send_request(&request).await;
        assert_eq!(response.status, 503, "{}", request.method);
        assert_eq!(begun.elapsed(), LOCK_WAIT_MAX, "{}", request.method);
    }
    shards.unlock_keys(shard, ATTEMPT).await;
    assert_eq!(
        server.send_request(&Request::get("/keys/a")).await.text(),
        "before"
    );
}

#[tokio::test(start_paused = true)]
async fn shared_lock_allows_reads_only() {
    let server = server_with_value().await;
    let shard = shard_of(&server, "a");
    let shards = &server.shards;
    shards
        .lock_keys(shard, ATTEMPT, &[key("a")], &[])
        .await
        .expect("free");
    let begun = Instant::now();
    server
        .send_request(&Request::get("/keys/a"))
        .await
        .assert_status(200);
    assert_eq!(begun.elapsed(), Duration::ZERO);
    server
        .send_request(&Request::put("/keys/a", "x"))
        .await
        .assert_problem(503, "lock_timeout");
    assert_eq!(begun.elapsed(), LOCK_WAIT_MAX);
}

#[tokio::test(start_paused = true)]
async fn waiters_continue_when_shard_unlocks() {
    let server = server_with_value().await;
    let shard = shard_of(&server, "a");
    for request in requests() {
        let occupied = server.shards.hold_write_lock(shard).await;
        let begun = Instant::now();
        let release = async {
            sleep(Duration::from_millis(999)).await;
            drop(occupied);
        };
        let (response, ()) = tokio::join!(server.send_request(&request), release);
        assert!(response.status < 300, "{}: {response:?}", request.method);
        assert_eq!(
            begun.elapsed(),
            Duration::from_millis(999),
            "{}",
            request.method
        );
    }
}

#[tokio::test(start_paused = true)]
async fn waiters_continue_when_key_unlocks() {
    let server = server_with_value().await;
    let shard = shard_of(&server, "a");
    let shards = &server.shards;
    for request in requests() {
        shards
            .lock_keys(shard, ATTEMPT, &[], &[key("a")])
            .await
            .expect("free");
        let begun = Instant::now();
        let release = async {
            sleep(Duration::from_millis(999)).await;
            shards.unlock_keys(shard, ATTEMPT).await;
        };
        let (response, ()) = tokio::join!(server.send_request(&request), release);
        assert!(response.status < 300, "{}: {response:?}", request.method);
        assert_eq!(
            begun.elapsed(),
            Duration::from_millis(999),
            "{}",
            request.method
        );
    }
}

#[tokio::test(start_paused = true)]
async fn lock_timeout_spans_several_holders() {
    let server = server_with_value().await;
    let shard = shard_of(&server, "a");
    let shards = &server.shards;
    shards
        .lock_keys(shard, AttemptId(0), &[], &[key("a")])
        .await
        .expect("free");
    let hand_over = async {
        for holder in 0..4 {
            sleep(Duration::from_millis(400)).await;
            shards.unlock_keys(shard, AttemptId(holder)).await;
            let taken = shards
                .lock_keys(shard, AttemptId(holder + 1), &[], &[key("a")])
                .await;
            taken.expect("no other task takes the lock");
        }
    };
    let put = async {
        let begun = Instant::now();
        server
            .send_request(&Request::put("/keys/a", "x"))
            .await
            .assert_problem(503, "lock_timeout");
        assert_eq!(begun.elapsed(), LOCK_WAIT_MAX);
    };
    tokio::join!(put, hand_over);
}

#[tokio::test(start_paused = true)]
async fn unrelated_locks_do_not_block() {
    let server = server_with_value().await;
    let shards = &server.shards;
    let shard = shard_of(&server, "a");
    let numbers = || (0..1000).map(|number| number.to_string());
    let same = numbers()
        .find(|key| shard_of(&server, key) == shard)
        .expect("a matching key");
    let other = numbers()
        .find(|key| shard_of(&server, key) != shard)
        .expect("a matching key");
    let begun = Instant::now();
    shards
        .lock_keys(shard, ATTEMPT, &[], &[key("a")])
        .await
        .expect("free");
    server
        .send_request(&Request::put(format!("/keys/{same}"), "x"))
        .await
        .assert_status(200);
    for listing in [
        format!("/keys?prefix={same}"),
        "/keys?consistent=false".to_owned(),
    ] {
        let listed = server.send_request(&Request::get(listing)).await;
        listed.assert_status(200);
    }
    let _occupied = shards.hold_write_lock(shard).await;
    server
        .send_request(&Request::put(format!("/keys/{other}"), "x"))
        .await
        .assert_status(200);
    server
        .send_request(&Request::get(format!("/keys/{other}")))
        .await
        .assert_status(200);
    assert_eq!(begun.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn cancelled_waiting_write_has_no_effect() {
    let server = server_with_value().await;
    let shard = shard_of(&server, "a");
    let shards = &server.shards;
    shards
        .lock_keys(shard, ATTEMPT, &[], &[key("a")])
        .await
        .expect("free");
    let write = Request::put("/keys/a", "given up");
    let given_up =
        tokio::time::timeout(Duration::from_millis(500), server.send_request(&write)).await;
    assert!(given_up.is_err(), "{given_up:?}");
    assert_eq!(server.app.in_flight().used(), 0);
    shards.unlock_keys(shard, ATTEMPT).await;
    sleep(LOCK_WAIT_MAX).await;
    assert_eq!(
        server.send_request(&Request::get("/keys/a")).await.text(),
        "before"
    );
}

/// The requests would time out if the upload held a lock.
#[tokio::test]
async fn slow_upload_holds_no_lock() {
    let server = LoopbackServer::start(&["--shards", "1"]).await;
    let mut slow = Connection::open(server.address).await;
    let bytes = Request::put("/keys/a", vec![b's'; 100_000]).encode();
    let (most, last) = bytes.split_at(bytes.len() - 1);
    slow.send(most).await;
    let in_flight = server.inner.app.in_flight();
    trandb_integration_tests::eventually("the slow body is in flight", async || {
        in_flight.used() == 99_999
    })
    .await;
    for round in 0..20 {
        let value = format!("round {round}");
        server
            .send_request(&Request::put("/keys/a", &value))
            .await
            .assert_status(200);
        let read = server.send_request(&Request::get("/keys/a")).await;
        assert_eq!((read.status, read.text()), (200, value));
        server
            .send_request(&Request::get("/keys"))
            .await
            .assert_status(200);
        server
            .send_request(&Request::delete("/keys/a"))
            .await
            .assert_status(204);
    }
    slow.send(last).await;
    slow.read_response().await.assert_status(200);
    assert_eq!(
        server
            .send_request(&Request::get("/keys/a"))
            .await
            .body
            .len(),
        100_000
    );
}
