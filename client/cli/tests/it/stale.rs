//! The options `--stale` and `--max-age`.

use serde_json::{Value, json};
use wiremock::{Mock, MockServer, ResponseTemplate, matchers::query_param};

use crate::run::{json_of, trandb_at};

/// Starts a server that answers only stale reads.
async fn serve(age: &str, body: Value) -> MockServer {
    let server = MockServer::start().await;
    let response = ResponseTemplate::new(200)
        .insert_header("trandb-stale", age)
        .insert_header("etag", "\"e1-1\"")
        .set_body_json(body);
    Mock::given(query_param("stale", "true"))
        .respond_with(response)
        .mount(&server)
        .await;
    server
}

#[tokio::test]
async fn age_goes_to_standard_error_or_into_json() {
    let cases: [(&[&str], Value); 4] = [
        (&["get", "k"], json!(1)),
        (&["count"], json!({ "count": 1 })),
        (
            &["get-many", "k"],
            json!({ "values": [{ "key": "k", "version": null }] }),
        ),
        (
            &["list"],
            json!({ "keys": [{ "key": "k", "version": "e1-1", "size": 1 }], "next": null }),
        ),
    ];
    for (command, body) in cases {
        let server = serve("12", body).await;
        let text = trandb_at(&server.uri(), &[command, &["--stale"]].concat());
        assert_eq!(text.stderr, "stale read: the age is 12 ms\n");
        let json = trandb_at(
            &server.uri(),
            &[command, &["--max-age=2s", "--json"]].concat(),
        );
        assert_eq!(json.stderr, "");
        assert_eq!(json_of(&json.ok())["age_ms"], 12);
        let requests = server.received_requests().await.expect("recorded");
        assert!(requests[1].url.as_str().contains("max_age_ms=2000"));
    }
}

#[tokio::test]
async fn empty_listing_reports_its_age() {
    let server = serve("unknown", json!({ "keys": [], "next": null })).await;
    let ran = trandb_at(&server.uri(), &["list", "--stale", "--json"]);
    assert_eq!(json_of(&ran.stderr), json!({ "age_ms": null }));
    assert_eq!(ran.ok(), "");
}

#[tokio::test]
async fn consistent_count_cannot_be_stale() {
    let server = MockServer::start().await;
    for flag in ["--stale", "--max-age=1s"] {
        trandb_at(&server.uri(), &["count", "--consistent", flag]).fails_with(2);
    }
}
