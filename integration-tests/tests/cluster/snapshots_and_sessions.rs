//! A snapshot and a session outlive the node that has opened them.

use std::net::SocketAddr;

use futures_util::StreamExt as _;
use serde_json::{Value as Json, json};
use trandb_client::Client;
use trandb_integration_tests::{
    cluster::ProcessCluster,
    eventually,
    raw_http::{Request, send_request},
};

/// Sends a request that may be repeated until a shard serves it.
async fn served(node: SocketAddr, request: Request) -> Json {
    let body = std::cell::RefCell::new(Json::Null);
    eventually("the request is served", async || {
        let response = send_request(node, &request).await;
        assert!(
            matches!(response.status, 200 | 204 | 503 | 504),
            "{}",
            response.text()
        );
        body.replace(serde_json::from_slice(&response.body).unwrap_or_default());
        response.status < 300
    })
    .await;
    body.into_inner()
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_of_a_session_go_in_one_event_after_a_failover_and_stay_in_a_snapshot() {
    let mut cluster = ProcessCluster::start(3).await;
    let [dying, survivor] = [0, 1].map(|number| cluster.address(number));
    let session =
        served(dying, Request::post("/sessions", r#"{"ttl":3600}"#)).await["session"].take();
    let writes = (0..20).map(
        |number| json!({"op": "put", "key": format!("k{number}"), "text": "", "session": session}),
    );
    let commit = Request::post(
        "/transactions",
        json!({"writes": writes.collect::<Vec<_>>()}).to_string(),
    );
    served(dying, commit.header("content-type", "application/json")).await;
    let opened = served(dying, Request::post("/snapshots", r#"{"ttl":3600}"#)).await;
    let [session, snapshot, cursor] =
        [&session, &opened["snapshot"], &opened["watch"]].map(|id| id.as_str().expect("an id"));

    cluster.kill(0);
    served(survivor, Request::delete(format!("/sessions/{session}"))).await;

    assert_eq!(served(survivor, Request::get("/count")).await["count"], 0);
    assert_eq!(
        served(
            survivor,
            Request::get(format!("/count?snapshot={snapshot}"))
        )
        .await["count"],
        20
    );
    let client = Client::connect(format!("http://{survivor}")).expect("legal");
    let mut watch = std::pin::pin!(client.watch("").after(cursor).await.expect("resumed"));
    assert_eq!(
        watch
            .next()
            .await
            .expect("an event")
            .expect("no error")
            .changes
            .len(),
        20
    );
}
