//! The fast path of a node, whose responses wait for other nodes.

use serde_json::Value as Json;
use trandb_integration_tests::{
    cluster::ProcessCluster,
    eventually,
    raw_http::{Connection, Request, send_request},
};

/// Pipelines the requests, and returns the responses without their dates and versions.
async fn responses(cluster: &ProcessCluster, requests: &[Request]) -> Vec<(String, Vec<u8>)> {
    let mut connection = Connection::open(cluster.address(0)).await;
    connection
        .send(
            requests
                .iter()
                .flat_map(Request::encode)
                .collect::<Vec<_>>(),
        )
        .await;
    let mut responses = Vec::new();
    for _ in requests {
        let mut response = connection.read_response().await;
        for (name, value) in &mut response.headers {
            if ["date", "etag", "ttl"].contains(&name.as_str()) {
                value.clear();
            }
        }
        responses.push((
            format!("{} {:?}", response.status, response.headers),
            response.body,
        ));
    }
    responses
}

/// Returns whether the samples of the second node have a write. No client writes through that node.
async fn shows_writes(cluster: &ProcessCluster, target: &str) -> bool {
    let response = send_request(cluster.address(1), &Request::get(target)).await;
    let activity: Json = serde_json::from_str(&response.text()).expect("JSON");
    let mut samples = activity["traffic"].as_array().expect("samples").iter();
    samples.any(|sample| sample["writes"].as_f64() > Some(0.0))
}

#[tokio::test(flavor = "multi_thread")]
async fn both_paths_give_the_same_responses() {
    let cluster = ProcessCluster::start(3).await;
    let large: Vec<u8> = (0..=250).cycle().take(1 << 20).collect();
    responses(&cluster, &[Request::put("/keys/large", &large)]).await;
    let requests = || {
        [
            Request::get("/keys/a"),
            Request::put("/keys/a", "text").header("ttl", "3600"),
            Request::get("/keys/a").header("connection", "keep-alive"),
            Request::post("/keys/a/add", "1").header("connection", "keep-alive"),
            Request::get("/keys/large"),
            Request::put("/keys/a", "40"),
            Request::post("/keys/a/add", "2"),
            Request::delete("/keys/a"),
            Request::get("/keys/a"),
        ]
    };
    let fast = responses(&cluster, &requests()).await;
    // An unknown header sends a request to hyper.
    let regular = responses(
        &cluster,
        &requests().map(|request| request.header("x-unknown", "1")),
    )
    .await;
    for (index, (fast, regular)) in fast.iter().zip(&regular).enumerate() {
        assert_eq!(fast.0, regular.0, "head {index}");
        assert!(fast.1 == regular.1, "body {index}");
    }
    assert!(fast[4].1 == large && fast[6].1 == b"42");

    eventually("another node charts these writes", async || {
        shows_writes(&cluster, "/activity?cluster=true").await
    })
    .await;
    assert!(!shows_writes(&cluster, "/activity").await);
}
