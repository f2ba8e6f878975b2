//! `/metrics`: the exposed metrics and their values.

use std::collections::BTreeMap;

use trandb_engine::ShardId;
use trandb_integration_tests::{
    eventually,
    in_process::{InProcessServer, LoopbackServer},
    raw_http::{Connection, Request},
};

/// Parses samples into a map from name and labels to value.
fn samples(text: &str) -> BTreeMap<String, String> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let samples = lines.map(|line| {
        let (name, value) = line.rsplit_once(' ').expect("a name and a value");
        (name.to_owned(), value.to_owned())
    });
    samples.collect()
}

async fn fetch_samples(server: &InProcessServer) -> BTreeMap<String, String> {
    let response = server.send_request(&Request::get("/metrics")).await;
    response.assert_status(200);
    samples(&response.text())
}

#[tokio::test]
async fn metric_descriptions_match_snapshot() {
    let server = InProcessServer::new(&[]);
    let response = server.send_request(&Request::get("/metrics")).await;
    assert_eq!(
        response.header("content-type"),
        Some("text/plain; version=0.0.4; charset=utf-8")
    );
    let text = response.text();
    let described = text.lines().filter(|line| line.starts_with('#'));
    let described: Vec<_> = described.collect();
    insta::with_settings!({snapshot_path => "recorded", prepend_module_to_snapshot => false}, {
        insta::assert_snapshot!("metrics", described.join("\n"));
    });
}

#[tokio::test]
async fn requests_are_counted_by_route_and_result() {
    let server = InProcessServer::new(&[]);
    let transaction = r#"{"checks":[{"key":"a","version":null}]}"#;
    let requests = [
        Request::put("/keys/a", "value"),
        Request::put("/keys/a", "value").header("if-none-match", "*"),
        Request::get("/keys/a"),
        Request::get("/keys/a"),
        Request::get("/keys/b"),
        Request::delete("/keys/a%2Fb"),
        Request::get("/keys?prefix=a"),
        Request::post("/transactions", transaction).header("content-type", "application/json"),
        Request::get("/transactions/00000000-0000-4000-8000-000000000000"),
        Request::new("BREW", "/keys/a"),
        Request::get("/a/stranger's/path"),
    ];
    for request in &requests {
        server.send_request(request).await;
    }
    let shown = fetch_samples(&server).await;
    let counted = shown.iter().filter_map(|(name, count)| {
        let labels = name.strip_prefix("trandb_requests_total")?;
        Some(format!("{labels} {count}").replace('"', ""))
    });
    let expected = [
        "{method=DELETE,route=/keys/{key},status=204,error=} 1",
        "{method=GET,route=/keys,status=200,error=} 1",
        "{method=GET,route=/keys/{key},status=200,error=} 2",
        "{method=GET,route=/keys/{key},status=404,error=key_not_found} 1",
        "{method=GET,route=/transactions/{id},status=404,error=transaction_not_found} 1",
        "{method=GET,route=other,status=404,error=route_not_found} 1",
        "{method=POST,route=/keys/{key}/add,status=200,error=} 0",
        "{method=POST,route=/transactions,status=200,error=} 0",
        "{method=POST,route=/transactions,status=409,error=conflict} 1",
        "{method=PUT,route=/keys/{key},status=200,error=} 1",
        "{method=PUT,route=/keys/{key},status=412,error=precondition_failed} 1",
        "{method=other,route=/keys/{key},status=405,error=method_not_allowed} 1",
    ];
    assert_eq!(counted.collect::<Vec<_>>(), expected);
    let stored = server.memory.used().to_string();
    assert_eq!(shown["trandb_stored_bytes"], stored, "{shown:?}");
}

#[tokio::test]
async fn only_waiting_requests_are_timed() {
    let server = InProcessServer::new(&["--shards", "1"]);
    let waited = "trandb_request_wait_seconds_count{method=\"PUT\",route=\"/keys/{key}\"}";
    server
        .send_request(&Request::put("/keys/a", "one request"))
        .await;
    assert_eq!(fetch_samples(&server).await.get(waited), None);

    let occupied = server.shards.hold_write_lock(ShardId(0)).await;
    let request = Request::put("/keys/a", "later");
    let put = server.send_request(&request);
    let release = async {
        tokio::task::yield_now().await;
        drop(occupied);
    };
    let (response, ()) = tokio::join!(put, release);
    response.assert_status(200);
    assert_eq!(fetch_samples(&server).await[waited], "1");
}

#[tokio::test]
async fn open_connections_are_counted() {
    let server = LoopbackServer::start(&["--connections-max", "1"]).await;
    let open = async || {
        let shown = fetch_samples(&server.inner).await;
        let names = ["trandb_connections", "trandb_connections_refused_total"];
        names.map(|name| shown[name].clone())
    };
    assert_eq!(open().await, ["0", "0"]);
    let mut connection = Connection::open(server.address).await;
    connection
        .send_request(&Request::get("/livez"))
        .await
        .assert_status(200);
    assert_eq!(open().await, ["1", "0"]);
    server
        .send_request(&Request::get("/keys"))
        .await
        .assert_status(503);
    assert_eq!(open().await, ["1", "1"]);
    drop(connection);
    eventually("the connection is closed", async || {
        open().await == ["0", "1"]
    })
    .await;
}
