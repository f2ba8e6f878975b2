//! Clients and servers that stop within a transaction across 16 shards. It is executed completely
//! or not at all, and leaves no locks.

use std::net::SocketAddr;

use trandb_integration_tests::{
    eventually,
    in_process::LoopbackServer,
    process::ServerProcess,
    raw_http::{self, Connection, Request},
};
use trandb_processes::Signal;

const KEYS: usize = 8;

fn id(round: usize) -> String {
    format!("00000000-0000-4000-8000-{round:012}")
}

/// Creates a transaction that writes `round` to every key.
fn transaction(round: usize) -> Request {
    let rows: Vec<_> = (0..KEYS)
        .map(|n| format!(r#"{{"op":"put","key":"k{n}","text":"{round}"}}"#))
        .collect();
    let body = format!(r#"{{"id":"{}","writes":[{}]}}"#, id(round), rows.join(","));
    Request::post("/transactions", body).header("content-type", "application/json")
}

/// Returns the value that all keys share, or `None` if all are absent.
async fn common_value(address: SocketAddr) -> Option<String> {
    let mut values = Vec::new();
    for n in 0..KEYS {
        let found = raw_http::send_request(address, &Request::get(format!("/keys/k{n}"))).await;
        values.push((found.status == 200).then(|| found.text()));
    }
    let first = values[0].clone();
    assert!(values.iter().all(|value| *value == first), "{values:?}");
    first
}

/// Each round sends a longer part of the request before it disconnects; the last one sends all of
/// it.
#[tokio::test]
async fn disconnected_transaction_is_atomic() {
    const ROUNDS: usize = 40;
    let server = LoopbackServer::start(&["--shards", "16"]).await;
    let mut committed = 0;
    for round in 1..=ROUNDS {
        let wire = transaction(round).encode();
        let mut connection = Connection::open(server.address).await;
        connection.send(&wire[..wire.len() * round / ROUNDS]).await;
        connection.shutdown_write().await;
        drop(connection);
        server.wait_until_idle().await;
        let status = Request::get(format!("/transactions/{}", id(round)));
        // An abort decides the transaction if it is still undecided.
        let abort = Request::new("POST", format!("/transactions/{}/abort", id(round)));
        let response = server.send_request(&abort).await;
        response.assert_status(200);
        let is_committed = response.text().contains(r#""committed""#);
        assert_eq!(server.send_request(&status).await.text(), response.text());
        let value = common_value(server.address).await;
        assert_eq!(value == Some(round.to_string()), is_committed, "{value:?}");
        assert!(
            round == ROUNDS || !is_committed,
            "an incomplete transaction was committed"
        );
        committed += usize::from(is_committed);
    }
    assert!(committed <= 1, "{committed}");
    for n in 0..KEYS {
        let put = Request::put(format!("/keys/k{n}"), "free");
        server.send_request(&put).await.assert_status(200);
    }
}

/// SIGTERM arrives before the transaction's body. Other requests are rejected.
#[tokio::test]
async fn shutdown_completes_transaction_in_flight() {
    let mut process = ServerProcess::start(&["--shards", "16", "--drain-timeout", "30s"]);
    let address = process.address();
    let request = transaction(1).header("expect", "100-continue");
    let wire = request.encode();
    let (head, body) = wire.split_at(request.encode_head().len());
    let mut slow = Connection::open(address).await;
    slow.send(head).await;
    // The request has reached its handler.
    slow.read_response().await.assert_status(100);
    process.signal(Signal::SIGTERM);
    eventually("new requests are rejected", async || {
        // A connection opened during the signal may close without a response.
        let mut other = Connection::open(address).await;
        other.try_send(transaction(2).encode()).await.is_ok()
            && matches!(other.try_read_response(false).await, Ok(Some(response)) if response.status == 503)
    })
    .await;
    let refusal = raw_http::send_request(address, &transaction(3)).await;
    refusal.assert_problem(503, "not_ready");
    slow.send(body).await;
    let response = slow.read_response().await;
    response.assert_status(200);
    assert!(response.text().contains(r#""outcome":"committed""#));
    assert_eq!(
        process.wait_for_exit().await.code(),
        Some(0),
        "{}",
        process.log()
    );
}
