//! Graceful shutdown: repeated signals, and requests that never end.

use std::net::SocketAddr;

use tokio::net::TcpStream;
use trandb_integration_tests::{
    eventually,
    process::ServerProcess,
    raw_http::{self, Connection, Request, Response},
};
use trandb_processes::Signal;

/// Starts a PUT of ten bytes and sends half of them. The handler is waiting for the rest.
async fn slow_put(address: SocketAddr) -> Connection {
    let mut slow = Connection::open(address).await;
    let put = Request::new("PUT", "/keys/slow")
        .header("expect", "100-continue")
        .header("content-length", "10");
    slow.send(put.encode()).await;
    slow.read_response().await.assert_status(100);
    slow.send("first").await;
    slow
}

async fn readiness(address: SocketAddr) -> Option<Response> {
    // A refused connection means that the process has ended.
    TcpStream::connect(address).await.ok()?;
    let mut connection = Connection::open(address).await;
    connection
        .try_send(Request::get("/readyz").encode())
        .await
        .ok()?;
    connection.try_read_response(false).await.ok()?
}

async fn until_not_ready(address: SocketAddr) {
    eventually("the server is not ready", async || {
        readiness(address)
            .await
            .is_none_or(|response| response.status == 503)
    })
    .await;
}

#[tokio::test]
async fn shutdown_completes_requests_in_flight() {
    for signal in [Signal::SIGTERM, Signal::SIGINT, Signal::SIGQUIT] {
        let mut process = ServerProcess::start(&["--drain-timeout", "30s"]);
        let address = process.address();
        let mut idle = Connection::open(address).await;
        idle.send_request(&Request::get("/livez"))
            .await
            .assert_status(200);
        let mut slow = slow_put(address).await;

        process.signal(signal);
        // An idle connection does not delay the shutdown.
        idle.expect_close().await;
        until_not_ready(address).await;
        let refusal = raw_http::send_request(address, &Request::put("/keys/new", "x")).await;
        refusal.assert_problem(503, "not_ready");
        assert_eq!(refusal.header("retry-after"), Some("1"));
        raw_http::send_request(address, &Request::get("/keys"))
            .await
            .assert_problem(503, "not_ready");
        raw_http::send_request(address, &Request::get("/livez"))
            .await
            .assert_status(200);

        slow.send("other").await;
        let response = slow.read_response().await;
        response.assert_status(200);
        assert!(!response.version().is_empty());
        assert_eq!(
            process.wait_for_exit().await.code(),
            Some(0),
            "{}",
            process.log()
        );
        TcpStream::connect(address)
            .await
            .expect_err("the listener is closed");
    }
}

#[tokio::test]
async fn daemon_signals_do_not_stop_the_server() {
    let process = ServerProcess::start(&[]);
    let put = raw_http::send_request(process.address(), &Request::put("/keys/a", "x")).await;
    put.assert_status(200);
    for signal in [
        Signal::SIGHUP,
        Signal::SIGUSR1,
        Signal::SIGUSR2,
        Signal::SIGPIPE,
        Signal::SIGXFSZ,
    ] {
        process.signal(signal);
    }
    eventually("the last signal is logged", async || {
        process.log().contains("SIGUSR2")
    })
    .await;
    let get = raw_http::send_request(process.address(), &Request::get("/keys/a")).await;
    get.assert_status(200);
}

#[tokio::test]
async fn drain_delay_serves_while_unready() {
    let mut process = ServerProcess::start(&["--drain-delay", "3s"]);
    let address = process.address();
    let mut kept = Connection::open(address).await;
    kept.send_request(&Request::put("/keys/a", "x"))
        .await
        .assert_status(200);
    process.signal(Signal::SIGTERM);
    eventually("the server is not ready", async || {
        let readiness = raw_http::send_request(address, &Request::get("/readyz")).await;
        readiness.status == 503
    })
    .await;
    raw_http::send_request(address, &Request::get("/readyz"))
        .await
        .assert_problem(503, "not_ready");
    // Load balancers need time to react: old and new connections are still served.
    let last = kept.send_request(&Request::put("/keys/b", "y")).await;
    last.assert_status(200);
    assert_eq!(last.header("connection"), Some("close"));
    raw_http::send_request(address, &Request::get("/keys/b"))
        .await
        .assert_status(200);
    assert_eq!(
        process.wait_for_exit().await.code(),
        Some(0),
        "{}",
        process.log()
    );
}

#[tokio::test]
async fn second_signal_exits_immediately() {
    for (first, second) in [
        (Signal::SIGTERM, Signal::SIGTERM),
        (Signal::SIGINT, Signal::SIGINT),
        (Signal::SIGTERM, Signal::SIGINT),
    ] {
        // Longer than the test's timeout, so only the second signal can end the process.
        let mut process = ServerProcess::start(&["--drain-timeout", "10m"]);
        let mut slow = slow_put(process.address()).await;
        process.signal(first);
        until_not_ready(process.address()).await;
        process.signal(second);
        assert_eq!(
            process.wait_for_exit().await.code(),
            Some(1),
            "{}",
            process.log()
        );
        assert!(process.log().contains("second signal"), "{}", process.log());
        slow.expect_close().await;
    }
}

#[tokio::test]
async fn endless_body_does_not_block_shutdown() {
    let mut process = ServerProcess::start(&["--drain-timeout", "300ms", "--body-timeout", "10m"]);
    let mut slow = slow_put(process.address()).await;
    process.signal(Signal::SIGTERM);
    assert_eq!(
        process.wait_for_exit().await.code(),
        Some(0),
        "{}",
        process.log()
    );
    assert!(process.log().contains("\"cut_off\":1"), "{}", process.log());
    slow.expect_close().await;
}
