//! The limit for bytes in flight, and their release.

use std::io::ErrorKind;

use futures_util::StreamExt as _;
use http_body_util::BodyExt as _;
use tokio::task::JoinSet;
use trandb_engine::ListQuery;
use trandb_http::results::Demand;
use trandb_integration_tests::{
    eventually,
    in_process::{InProcessServer, LoopbackServer},
    raw_http::{Connection, Request},
};

/// More than half of the limit.
const HALF: usize = 4_000_000;

#[tokio::test]
async fn in_flight_limit_rejects_excess_bodies() {
    let server = LoopbackServer::start(&["--in-flight-limit", "7MiB"]).await;
    let mut slow = Connection::open(server.address).await;
    let request = Request::put("/keys/slow", vec![b'x'; HALF + 1]);
    let bytes = request.encode();
    let (most, last) = bytes.split_at(bytes.len() - 1);
    slow.send(most).await;
    let in_flight = server.inner.app.in_flight();
    eventually("the slow body is in flight", async || {
        in_flight.used() == HALF as u64
    })
    .await;

    let other = Request::put("/keys/other", vec![b'x'; HALF]);
    let refusal = server.send_request(&other).await;
    refusal.assert_problem(503, "overloaded");
    assert_eq!(refusal.header("retry-after"), Some("1"));
    server
        .send_request(&Request::get("/keys/other"))
        .await
        .assert_problem(404, "key_not_found");
    server
        .send_request(&Request::put("/keys/small", "fits"))
        .await
        .assert_status(200);

    slow.send(last).await;
    slow.read_response().await.assert_status(200);
    server.wait_until_idle().await;
    server.send_request(&other).await.assert_status(200);
}

#[tokio::test]
async fn stalled_reader_is_disconnected() {
    const VALUE: usize = 4 << 20;
    let flags = ["--write-timeout", "2s", "--in-flight-limit", "7MiB"];
    let server = LoopbackServer::start(&flags).await;
    server
        .send_request(&Request::put("/keys/large", vec![b'x'; VALUE]))
        .await
        .assert_status(200);
    let in_flight = server.inner.app.in_flight();

    let mut lazy = Connection::open(server.address).await;
    // More than the kernel's socket buffers hold.
    lazy.send(Request::get("/keys/large").encode().repeat(8))
        .await;
    eventually("a large response is in flight", async || {
        in_flight.used() >= VALUE as u64
    })
    .await;
    server.wait_until_idle().await;
    server
        .send_request(&Request::get("/keys/large"))
        .await
        .assert_status(200);
    server.wait_until_idle().await;
    // The kernel would keep the unsent bytes of a connection that ends in order.
    let end = lazy.try_read_response(false).await.map(drop);
    assert_eq!(end.map_err(|it| it.kind()), Err(ErrorKind::ConnectionReset));
}

#[tokio::test]
async fn in_flight_limit_rejects_excess_responses() {
    const VALUE: usize = 4 << 20;
    let server = LoopbackServer::start(&["--in-flight-limit", "7MiB"]).await;
    server
        .send_request(&Request::put("/keys/large", vec![b'x'; VALUE]))
        .await
        .assert_status(200);
    let in_flight = server.inner.app.in_flight();
    let mut lazy = Connection::open(server.address).await;
    lazy.send(Request::get("/keys/large").encode().repeat(8))
        .await;
    eventually("a large response waits for its reader", async || {
        let before = in_flight.used();
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        before >= VALUE as u64 && in_flight.used() >= VALUE as u64
    })
    .await;
    let head = server.send_request(&Request::head("/keys/large")).await;
    head.assert_status(200);
    let refusal = server.send_request(&Request::get("/keys/large")).await;
    refusal.assert_problem(503, "overloaded");
    for _ in 0..8 {
        assert_eq!(lazy.read_response().await.body.len(), VALUE);
    }
    server
        .send_request(&Request::get("/keys/large"))
        .await
        .assert_status(200);
}

#[tokio::test]
async fn in_flight_limit_rejects_excess_pages() {
    let server = InProcessServer::new(&["--in-flight-limit", "7MiB"]);
    for key in ["p1", "p2"] {
        let put = Request::put(format!("/keys/{key}"), vec![b'x'; HALF]);
        server.send_request(&put).await.assert_status(200);
    }
    let transaction = |body: &str| {
        Request::post("/transactions", body).header("content-type", "application/json")
    };
    for read in [
        Request::get("/values?prefix=p"),
        // These responses are larger than the limit.
        Request::get("/values?key=p1&key=p2"),
        transaction(r#"{"reads":[{"prefix":"p"}]}"#),
    ] {
        let other_body = server.app.in_flight().try_acquire(HALF as u64);
        let refusal = server.send_request(&read).await;
        refusal.assert_problem(503, "overloaded");
        drop(other_body);
        server.send_request(&read).await.assert_status(200);
    }
    // A refusal would hide that the write has happened.
    let _other_body = server.app.in_flight().try_acquire(HALF as u64);
    let taking = transaction(r#"{"reads":[{"key":"p1"}],"writes":[{"op":"delete","key":"p1"}]}"#);
    server.send_request(&taking).await.assert_status(200);
}

#[tokio::test(start_paused = true)]
async fn present_keys_wait_for_room() {
    let server = InProcessServer::new(&["--in-flight-limit", "8MiB"]);
    let put = Request::put("/keys/k", vec![b'v'; 100_000]);
    server.send_request(&put).await.assert_status(200);
    let slow_readers = server.app.in_flight().force_acquire(5 << 20);
    let watch = server
        .start_request(&Request::get("/watch?prefix=k&initial=true"))
        .await;
    let mut chunks = watch.into_body().into_data_stream();
    let mut next = async || {
        let chunk = chunks.next().await.expect("the stream goes on");
        String::from_utf8_lossy(&chunk.expect("no error")).into_owned()
    };
    assert!(next().await.contains("ready"));
    assert_eq!([next().await, next().await], [":\n", ":\n"]);
    drop(slow_readers);
    assert!(next().await.contains(r#""key":"k""#));
    assert!(next().await.contains("synced"));
}

#[tokio::test(start_paused = true)]
async fn watch_that_is_behind_advances_beside_slow_readers() {
    let server = InProcessServer::new(&["--in-flight-limit", "8MiB"]);
    // Returns the chunks of a watch up to its end or its first heartbeat.
    let read = async |request: Request| {
        let mut chunks = server
            .start_request(&request)
            .await
            .into_body()
            .into_data_stream();
        let mut text = String::new();
        while !text.contains("heartbeat")
            && let Some(chunk) = chunks.next().await
        {
            text += str::from_utf8(&chunk.expect("no error")).expect("text");
        }
        text
    };
    let mut text = read(Request::get("/watch?prefix=k")).await;
    for _ in 0..70 {
        let put = Request::put("/keys/k", vec![b'v'; 1_000]);
        server.send_request(&put).await.assert_status(200);
    }
    let _slow_readers = server.app.in_flight().force_acquire(5 << 20);
    for _ in 0..4 {
        let id = text
            .lines()
            .rev()
            .find_map(|line| line.strip_prefix("id: "));
        let resume = Request::get("/watch?prefix=k").header("last-event-id", id.expect("an id"));
        text += &read(resume).await;
    }
    assert_eq!(text.matches(r#""key":"k""#).count(), 70);
}

/// The response to a write cannot be refused, so the results of 100 appends would pile up.
#[tokio::test(start_paused = true)]
async fn large_results_are_made_only_when_they_have_room() {
    let server = InProcessServer::new(&["--in-flight-limit", "8MiB"]);
    let put = Request::put("/keys/k", vec![b'v'; 2 << 20]);
    server.send_request(&put).await.assert_status(200);
    let _slow_readers = server.app.in_flight().force_acquire(9 << 20);
    let (append, mut waiting) = (Request::post("/keys/k/append", ""), JoinSet::new());
    for _ in 0..100 {
        waiting.spawn(server.start_request(&append));
    }
    let unread = waiting.join_all().await;
    let count = |status| unread.iter().filter(|it| it.status() == status).count();
    assert_eq!((count(200), count(503)), (1, 99));
}

#[tokio::test(start_paused = true)]
async fn rows_need_room_while_repeats_and_small_requests_go_on() {
    let server = InProcessServer::new(&["--in-flight-limit", "8MiB"]);
    let body = r#"{"id":"0199c2f4-5d1e-7c3a-9a41-2f60c1f0a7d2","reads":[{"prefix":"p"}]}"#;
    let repeat = Request::post("/transactions", body).header("content-type", "application/json");
    server.send_request(&repeat).await.assert_status(200);
    let put = Request::put("/keys/k", vec![b'v'; 4 << 20]);
    server.send_request(&put).await.assert_status(200);
    let _slow_readers = server.app.in_flight().force_acquire(9 << 20);
    // Its response keeps the spare place of writes.
    let _unread = server
        .start_request(&Request::post("/keys/k/append", ""))
        .await;
    let listing = Request::get("/keys?prefix=p&limit=50");
    server.send_request(&listing).await.assert_status(200);
    let (in_flight, database) = (server.app.in_flight(), server.app.database());
    let (all, mut other_read) = (ListQuery::new("", 10_000), in_flight.empty_permit());
    let admitted = in_flight.admit(&mut other_read, database, Some(Demand::of_listing(&all)));
    admitted.await.expect("reads have their own spare place");
    for (request, status) in [
        (listing, 503),
        (Request::get("/values?prefix=p&limit=50"), 503),
        (Request::delete("/keys?prefix=p"), 503),
        (Request::get("/keys?prefix=p&limit=5"), 200),
        (Request::put("/keys/small", "v"), 200),
        (repeat, 200),
    ] {
        server.send_request(&request).await.assert_status(status);
    }
}
