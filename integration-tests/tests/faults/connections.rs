//! Connection limit, and connections that end early.

use trandb_common::Key;
use trandb_database::ceiling::Pressure;
use trandb_engine::AttemptId;
use trandb_integration_tests::{
    eventually,
    in_process::LoopbackServer,
    raw_http::{Connection, Request},
};

#[tokio::test]
async fn excess_connections_serve_only_health() {
    let server = LoopbackServer::start(&["--connections-max", "2"]).await;
    let livez = Request::get("/livez");
    let put = Request::put("/keys/a", "value");
    let mut first = Connection::open(server.address).await;
    let mut second = Connection::open(server.address).await;
    // The responses show that both connections were accepted.
    first.send_request(&put).await.assert_status(200);
    second.send_request(&put).await.assert_status(200);

    let mut third = Connection::open(server.address).await;
    third.send_request(&livez).await.assert_status(200);
    third.expect_close().await;
    // The server reads even the largest value, so that the client receives the error.
    for value in [vec![], vec![b'x'; 4 << 20]] {
        let mut third = Connection::open(server.address).await;
        let refusal = third.send_request(&Request::put("/keys/a", value)).await;
        refusal.assert_problem(503, "overloaded");
        assert_eq!(refusal.header("retry-after"), Some("1"));
        assert_eq!(refusal.header("connection"), Some("close"));
        assert!(refusal.problem().retryable);
        third.expect_close().await;
    }
    first.send_request(&put).await.assert_status(200);

    drop(second);
    eventually("a closed connection frees its slot", async || {
        server.send_request(&put).await.status == 200
    })
    .await;
}

#[tokio::test]
async fn keys_can_be_deleted_under_any_pressure_whatever_the_number_of_watches() {
    let (watch, delete) = (Request::get("/watch"), Request::delete("/keys/a"));
    let transaction = Request::post("/transactions", r#"{"writes":[{"op":"delete","key":"b"}]}"#)
        .header("content-type", "application/json");
    for (pressure, of_transaction) in [(Pressure::Overfull, 200), (Pressure::Critical, 503)] {
        for count in [63, 64, 65] {
            let server = LoopbackServer::start(&[]).await;
            let put = server.send_request(&Request::put("/keys/a", "v")).await;
            put.assert_status(200);
            let mut watches = Vec::new();
            for _ in 0..count {
                watches.push(Connection::open(server.address).await);
                watches.last_mut().expect("one").send(watch.encode()).await;
            }
            let watched = server.inner.app.database().watches();
            eventually("all watches begin", async || watched.count() == count).await;
            // No monitor measures this server.
            let memory = server.inner.memory.ceiling();
            memory.record(memory.threshold(pressure));

            let refusal = server.send_request(&watch).await;
            refusal.assert_problem(503, "overloaded");
            let transacted = server.send_request(&transaction).await;
            transacted.assert_status(of_transaction);
            assert!(server.send_request(&delete).await.status < 300);
        }
    }
}

#[tokio::test]
async fn operator_is_served_beyond_the_limit() {
    let server = LoopbackServer::start(&["--connections-max", "1"]).await;
    let mut only = Connection::open(server.address).await;
    let count = Request::get("/count");
    only.send_request(&count).await.assert_status(200);
    let served = ["/livez", "/readyz", "/metrics", "/diagnostics", "/cluster"];
    let refused = ["/", "/limits", "/slow", "/backup", "/openapi.json"];
    for (paths, status) in [(served, 200), (refused, 503)] {
        for path in paths {
            let request = Request::get(path).header("accept", "text/html, */*");
            assert_eq!(server.send_request(&request).await.status, status, "{path}");
        }
    }
}

#[tokio::test]
async fn health_works_among_idle_connections() {
    let server = LoopbackServer::start(&["--connections-max", "1"]).await;
    let mut only = Connection::open(server.address).await;
    only.send_request(&Request::get("/keys"))
        .await
        .assert_status(200);
    let mut idle = Vec::new();
    for _ in 0..200 {
        idle.push(Connection::open(server.address).await);
    }
    for _ in 0..10 {
        server
            .send_request(&Request::get("/livez"))
            .await
            .assert_status(200);
        let refusal = server.send_request(&Request::get("/keys/a")).await;
        refusal.assert_problem(503, "overloaded");
    }
    only.send_request(&Request::get("/keys"))
        .await
        .assert_status(200);
}

#[tokio::test]
async fn disconnected_client_frees_its_slot() {
    let server = LoopbackServer::start(&["--connections-max", "1"]).await;
    for beginning in [
        "",
        "GET /li",
        "PUT /keys/a HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9\r\n\r\nx",
    ] {
        eventually("a slot is free", async || {
            server.send_request(&Request::get("/limits")).await.status == 200
        })
        .await;
        let mut connection = Connection::open(server.address).await;
        let _ = connection.try_send(beginning).await;
    }
    eventually("a slot is free", async || {
        server.send_request(&Request::get("/limits")).await.status == 200
    })
    .await;
}

/// A client may close its sending side before it has received all responses.
#[tokio::test]
async fn half_closed_connection_receives_responses() {
    const ATTEMPT: AttemptId = AttemptId(7);
    let server = LoopbackServer::start(&[]).await;
    let app = &server.inner.app;
    let key = Key::new("a").expect("legal");
    let (shard, shards) = (app.database().shard_of(&key), &server.inner.shards);
    let locked = shards.lock_keys(shard, ATTEMPT, &[], &[key]).await;
    locked.expect("free");
    let mut connection = Connection::open(server.address).await;
    connection
        .send(Request::put("/keys/a", "value").encode())
        .await;
    connection.shutdown_write().await;
    eventually("the write waits for the lock", async || {
        app.in_flight().used() == 5
    })
    .await;
    shards.unlock_keys(shard, ATTEMPT).await;
    connection.read_response().await.assert_status(200);
    connection.expect_close().await;
}
