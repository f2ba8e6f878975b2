//! Snapshots and sessions across a crash and a stop.

use serde_json::Value as Json;
use trandb_integration_tests::{
    cluster::TestCluster as _,
    raw_http::{Request, Response, send_request},
};

use super::server::DurableServer;

async fn send(server: &DurableServer, request: Request) -> Response {
    let endpoint = &server.endpoints()[0];
    let address = endpoint
        .trim_start_matches("http://")
        .parse()
        .expect("an address");
    send_request(address, &request).await
}

async fn open(server: &DurableServer, name: &str) -> String {
    let response = send(
        server,
        Request::post(format!("/{name}s"), r#"{"ttl":3600}"#),
    )
    .await;
    let opened: Json = serde_json::from_slice(&response.body).expect("JSON");
    opened[name].as_str().expect("an id").to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_survives_a_crash() {
    let mut server = DurableServer::start(&[]);
    send(&server, Request::put("/keys/a", "old"))
        .await
        .assert_status(200);
    let snapshot = open(&server, "snapshot").await;
    send(&server, Request::put("/keys/a", "new"))
        .await
        .assert_status(200);
    server.kill();
    server.restart();
    assert_eq!(
        send(
            &server,
            Request::get(format!("/keys/a?snapshot={snapshot}"))
        )
        .await
        .text(),
        "old"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn session_keeps_its_keys_across_a_crash_and_a_stop() {
    let mut server = DurableServer::start(&[]);
    let session = open(&server, "session").await;
    for key in ["a", "b", "c", "d"] {
        let put = Request::put(format!("/keys/{key}"), "").header("trandb-session", &session);
        send(&server, put).await.assert_status(200);
    }
    send(&server, Request::put("/keys/d", ""))
        .await
        .assert_status(200);
    server.kill();
    server.restart();
    server.stop().await;
    server.restart();
    send(
        &server,
        Request::post(format!("/sessions/{session}/renew"), ""),
    )
    .await
    .assert_status(200);
    send(&server, Request::delete(format!("/sessions/{session}")))
        .await
        .assert_status(204);
    assert_eq!(
        send(&server, Request::get("/count")).await.text(),
        r#"{"count":1}"#
    );
}
