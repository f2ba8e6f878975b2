//! Gateways with a path, and proxies that decode slashes.

use trandb_client::{Client, Outcome, Problem, RetryPolicy};
use trandb_common::{ErrorCode, PROBLEM_CONTENT_TYPE};
use wiremock::{
    Mock, MockServer, ResponseTemplate,
    matchers::{any, path},
};

const PROBE: &str = "/db/watch%2Ftickets";

fn problem(code: ErrorCode) -> ResponseTemplate {
    let body = serde_json::to_vec(&Problem::new(code, "mocked")).expect("JSON");
    ResponseTemplate::new(code.status()).set_body_raw(body, PROBLEM_CONTENT_TYPE)
}

fn written() -> ResponseTemplate {
    ResponseTemplate::new(200).insert_header("etag", "\"e1-1\"")
}

async fn gateway(to_probe: ResponseTemplate, to_others: ResponseTemplate) -> (MockServer, Client) {
    let server = MockServer::start().await;
    server
        .register(Mock::given(path(PROBE)).respond_with(to_probe))
        .await;
    server
        .register(Mock::given(any()).respond_with(to_others))
        .await;
    let client = Client::builder()
        .database("any")
        .endpoint(format!("{}/db/", server.uri()));
    (
        server,
        client.retries(RetryPolicy::none()).build().expect("legal"),
    )
}

async fn paths(server: &MockServer) -> Vec<String> {
    let requests = server.received_requests().await.expect("recorded");
    requests
        .iter()
        .map(|request| request.url.path().into())
        .collect()
}

#[tokio::test]
async fn sound_gateway_is_probed_once_and_only_for_an_odd_key() {
    let (server, client) = gateway(problem(ErrorCode::RouteNotFound), written()).await;
    for key in ["a/b", "/a", "a/"] {
        client.put(key, "").await.expect("written");
    }
    assert_eq!(
        paths(&server).await,
        ["/db/keys/a%2Fb", PROBE, "/db/keys/%2Fa", "/db/keys/a%2F"]
    );
}

#[tokio::test]
async fn key_that_would_change_is_not_sent_after_a_failed_probe() {
    for to_probe in [
        problem(ErrorCode::MethodNotAllowed),
        ResponseTemplate::new(502),
    ] {
        let (server, client) = gateway(to_probe, written()).await;
        for key in ["/a", "b/../a", "a/ttl"] {
            let error = client.delete(key).await.expect_err(key);
            assert_eq!(error.outcome(), Outcome::NotCommitted);
        }
        assert_eq!(paths(&server).await, [PROBE; 3]);
    }
}

#[tokio::test]
async fn missing_route_names_the_proxy() {
    let (_server, client) = gateway(
        problem(ErrorCode::MethodNotAllowed),
        problem(ErrorCode::RouteNotFound),
    )
    .await;
    for error in [
        client.get("a/b").await.expect_err("no route"),
        client.stat("a/b").await.expect_err("no route"),
    ] {
        assert!(error.to_string().contains("a proxy decodes %2F"), "{error}");
    }
}
