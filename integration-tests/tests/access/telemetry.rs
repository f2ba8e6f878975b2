//! Traces at a collector that decodes OTLP, and the slow log.

use std::{collections::BTreeSet, process::Stdio};

use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
    },
    trace::v1::Span,
};
use prost::Message as _;
use serde_json::json;
use trandb_client::slow::SlowRequest;
use trandb_integration_tests::{
    cluster::ProcessCluster,
    eventually,
    process::{ServerProcess, run_cli},
    raw_http::{Request, send_request},
};
use trandb_processes::Signal;
use wiremock::{
    Mock, MockServer, ResponseTemplate,
    matchers::{header, path},
};

use super::secrets::Secrets;

const CALLER: u64 = 7;

async fn start_collector(status: u16) -> MockServer {
    let collector = MockServer::builder().start().await;
    let export =
        Mock::given(path("/v1/traces")).and(header("content-type", "application/x-protobuf"));
    export
        .respond_with(ResponseTemplate::new(status))
        .mount(&collector)
        .await;
    collector
}

fn traced(request: Request, trace: u128, flags: u8) -> Request {
    request.header(
        "traceparent",
        format!("00-{trace:032x}-{CALLER:016x}-{flags:02x}"),
    )
}

/// Returns the path from the caller to each span that the collector has. `=>` marks a step to another node.
async fn span_paths(collector: &MockServer) -> BTreeSet<String> {
    let mut spans = Vec::new();
    for request in collector.received_requests().await.expect("recorded") {
        assert!(!String::from_utf8_lossy(&request.body).contains("private"));
        for node in ExportTraceServiceRequest::decode(&request.body[..])
            .expect("OTLP")
            .resource_spans
        {
            let of_node = node.scope_spans.into_iter().flat_map(|scope| scope.spans);
            spans.extend(of_node.map(|span| (format!("{:?}", node.resource), span)));
        }
    }
    spans.iter().map(|span| span_path(&spans, span)).collect()
}

fn span_path(all: &[(String, Span)], (node, span): &(String, Span)) -> String {
    assert!((1..=span.end_time_unix_nano).contains(&span.start_time_unix_nano));
    if span.parent_span_id.is_empty() {
        return format!("new: {}", span.name);
    }
    if span.parent_span_id == CALLER.to_be_bytes() {
        return format!("{}: {}", span.trace_id[15], span.name);
    }
    let parent = all.iter().find(|(_, other)| {
        (&other.trace_id, &other.span_id) == (&span.trace_id, &span.parent_span_id)
    });
    let parent = parent.expect("each span has its parent");
    let step = if parent.0 == *node { ">" } else { "=>" };
    format!("{} {step} {}", span_path(all, parent), span.name)
}

#[tokio::test]
async fn caller_decides_about_sampling() {
    let collector = start_collector(200).await;
    let mut server = ServerProcess::start(&[
        "--otlp-endpoint",
        &collector.uri(),
        "--otlp-headers",
        "api-key=abc",
    ]);
    let send = async |request| send_request(server.address(), &request).await;
    let sampled = send(traced(Request::put("/keys/private", "private"), 1, 1)).await;
    assert!(
        sampled
            .header("traceparent")
            .expect("returned")
            .starts_with(&format!("00-{:032x}-", 1))
    );
    assert_eq!(
        send(traced(Request::get("/keys/private"), 2, 0))
            .await
            .header("traceparent"),
        None
    );
    send(Request::get("/keys/private")).await;
    send(Request::get("/livez")).await;
    server.signal(Signal::SIGTERM);
    server.wait_for_exit().await;
    let mut paths = span_paths(&collector).await;
    paths.retain(|path| !path.contains('>') || path.ends_with("shard"));
    let expected = [
        "1: PUT /keys/{key}",
        "1: PUT /keys/{key} > shard",
        "new: GET /keys/{key}",
        "new: GET /keys/{key} > shard",
    ];
    assert_eq!(Vec::from_iter(paths), expected);
    assert_eq!(
        collector.received_requests().await.expect("recorded")[0].headers["api-key"],
        "abc"
    );
    assert!(!server.log().contains("traces are dropped"));
}

#[tokio::test(flavor = "multi_thread")]
async fn trace_follows_a_transaction_across_nodes() {
    let collector = start_collector(200).await;
    let cluster = ProcessCluster::start_on_disk(
        3,
        &[
            "--shards=4",
            "--otlp-endpoint",
            &collector.uri(),
            "--otlp-rate=0",
        ],
    )
    .await;
    let writes: Vec<_> = (0..16)
        .map(|key| json!({ "op": "put", "key": format!("private{key}"), "text": "" }))
        .collect();
    let commit = Request::post("/transactions", json!({ "writes": writes }).to_string())
        .header("content-type", "application/json");
    // A leader whose followers sync first has no span for its disk.
    eventually("a trace reaches another node's disk", async || {
        for node in 0..2 {
            send_request(cluster.address(node), &traced(commit.clone(), 1, 1)).await;
        }
        span_paths(&collector).await.contains(
            "1: POST /transactions > coordinator > shard > peer => request > consensus > disk",
        )
    })
    .await;
}

#[tokio::test]
async fn failing_collector_costs_only_traces() {
    let collector = start_collector(503).await;
    let server = ServerProcess::start(&["--otlp-endpoint", &collector.uri()]);
    send_request(server.address(), &Request::put("/keys/k", ""))
        .await
        .assert_status(200);
    eventually("the loss is reported", async || {
        let metrics = send_request(server.address(), &Request::get("/metrics"))
            .await
            .text();
        metrics.contains("trandb_traces_dropped_total 1\n")
            && server.log().contains("has returned 503")
    })
    .await;
}

#[tokio::test]
async fn rejected_spans_are_reported() {
    let response = ExportTraceServiceResponse {
        partial_success: Some(ExportTracePartialSuccess {
            rejected_spans: 1,
            error_message: "over quota".to_owned(),
        }),
    };
    let collector = MockServer::builder().start().await;
    Mock::given(path("/v1/traces"))
        .respond_with(ResponseTemplate::new(200).set_body_bytes(response.encode_to_vec()))
        .mount(&collector)
        .await;
    let server = ServerProcess::start(&["--otlp-endpoint", &collector.uri()]);
    send_request(server.address(), &Request::put("/keys/k", "")).await;
    eventually("the loss is reported", async || {
        let metrics = send_request(server.address(), &Request::get("/metrics")).await;
        metrics.text().contains("trandb_traces_dropped_total 1\n")
            && server.log().contains("over quota")
    })
    .await;
}

#[tokio::test]
async fn slow_log_attributes_syncs_to_disk() {
    let secrets = Secrets::new();
    let server = secrets.start("--data-dir @data --slow-log 0s");
    // A sync that ends before its request waits has no span.
    eventually("a write has waited for the disk", async || {
        send_request(server.address(), &Request::put("/keys/private", "")).await;
        let printed = run_cli(server.address(), &["slow", "--json", "-n1"], Stdio::null()).stdout;
        let latest: SlowRequest = serde_json::from_str(&printed).expect("one request");
        assert_eq!(
            (latest.path.as_str(), latest.status),
            ("/keys/private", 200)
        );
        latest.disk_us > 0 && server.log().contains("slow request")
    })
    .await;
    assert!(!server.log().contains("private"));
}

/// Reads a key at each node. Returns whether a leader has answered without asking its followers.
async fn reads_under_lease(cluster: &ProcessCluster) -> bool {
    let mut is_leased = false;
    for address in (0..3).map(|node| cluster.address(node)) {
        send_request(address, &Request::get("/keys/k")).await;
        let printed = run_cli(address, &["slow", "--json", "-n1"], Stdio::null()).stdout;
        let latest: SlowRequest = serde_json::from_str(&printed).expect("one request");
        is_leased |= (latest.status, latest.peer_us, latest.consensus_us) == (404, 0, 0);
    }
    is_leased
}

#[tokio::test(flavor = "multi_thread")]
async fn leased_read_waits_for_no_consensus() {
    let cluster =
        ProcessCluster::start_with(3, &["--shards=4", "--read-lease", "--slow-log=0s"]).await;
    // A lease lapses if heartbeats are late.
    eventually("a read is served under a lease", async || {
        reads_under_lease(&cluster).await
    })
    .await;
}

#[tokio::test]
async fn slow_log_skips_fast_requests() {
    let server = ServerProcess::start(&["--slow-log", "1h"]);
    send_request(server.address(), &Request::delete("/keys/k")).await;
    assert_eq!(
        run_cli(server.address(), &["slow"], Stdio::null()).stdout,
        "no request has taken 3600s or longer\n"
    );
}
