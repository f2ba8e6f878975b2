//! Conditions and ranges in transactions, and the results of repeated ones. Time is paused.

use std::time::Duration;

use serde_json::{Value as Json, json};
use trandb_integration_tests::{in_process::InProcessServer, raw_http::Request};

use super::ranges::{json_of, server_with, transaction};

const ID: &str = "0199c2f4-5d1e-7c3a-9a41-2f60c1f0a7d2";

async fn commit(server: &InProcessServer, body: &Json) -> (u16, Json) {
    let response = server.send_request(&transaction(body)).await;
    let json = serde_json::from_slice(&response.body).expect("JSON");
    (response.status, json)
}

async fn page(server: &InProcessServer, query: &str) -> Json {
    json_of(server, Request::get(format!("/values?{query}"))).await
}

fn keys_of(page: &Json) -> Vec<&str> {
    let rows = page["values"].as_array().expect("a page").iter();
    rows.map(|row| row["key"].as_str().expect("a key"))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn check_of_a_page_fails_exactly_for_changes_that_it_covers() {
    let put = |key: &str| Request::put(format!("/keys/{key}"), "1");
    for (query, change, status) in [
        ("prefix=p", put("p3"), 409),
        ("prefix=p", put("p2"), 409),
        ("prefix=p", Request::delete("/keys/p4"), 409),
        ("prefix=p", put("q"), 200),
        ("prefix=p&limit=1", put("p1"), 409),
        ("prefix=p&limit=1", put("p3"), 200),
        ("prefix=p&limit=1&reverse=true", put("p5"), 409),
        ("prefix=p&limit=1&reverse=true", put("p3"), 200),
        ("prefix=p&after=p2", put("p2"), 200),
        ("prefix=p&after=p4&reverse=true", put("p4"), 200),
        ("prefix=p&after=p4&reverse=true", put("p1"), 409),
        ("start=p2&end=p4", put("p4"), 200),
        ("prefix=z", put("z"), 409),
    ] {
        let server = server_with(["p2", "p4"]).await;
        let checks = json!([page(&server, query).await["range"]]);
        assert!(server.send_request(&change).await.status < 300);
        let read_only = json!({"checks": checks});
        let writing = json!({"checks": checks, "writes": [{"op": "put", "key": "w", "text": ""}]});
        for body in [read_only, writing] {
            assert_eq!(commit(&server, &body).await.0, status, "{query} {change:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn expired_key_leaves_its_range() {
    let server = server_with(["p1"]).await;
    let put = Request::put("/keys/p2", "x").header("ttl", "5");
    server.send_request(&put).await.assert_status(200);
    let before = page(&server, "prefix=p").await;
    assert_eq!(before["values"][1]["ttl"], 5);
    tokio::time::advance(Duration::from_secs(5)).await;
    let check = json!({"id": ID, "checks": [before["range"]]});
    let (status, problem) = commit(&server, &check).await;
    assert_eq!((status, &problem["failed"][0]["count"]), (409, &json!(1)));
    assert_eq!(keys_of(&page(&server, "prefix=p").await), ["p1"]);
}

#[tokio::test(start_paused = true)]
async fn conditions_hold_by_the_value() {
    let server = server_with(["one"]).await;
    let put = Request::put("/keys/word", "word");
    server.send_request(&put).await.assert_status(200);
    for (check, holds) in [
        (json!({"key": "one", "exists": true}), true),
        (json!({"key": "one", "exists": false}), false),
        (json!({"key": "none", "exists": true}), false),
        (json!({"key": "one", "text": "1"}), true),
        (json!({"key": "one", "value": "Mg=="}), false),
        (json!({"key": "none", "text": ""}), false),
        (json!({"key": "one", "at_least": 1, "at_most": 1}), true),
        (json!({"key": "one", "at_least": 2}), false),
        (json!({"key": "one", "at_most": 0}), false),
        (json!({"key": "none", "at_least": 0, "at_most": 0}), true),
        (json!({"key": "word", "at_most": 9}), false),
        (json!({"prefix": "", "count_at_most": 2}), true),
        (json!({"prefix": "", "count_at_most": 1}), false),
    ] {
        // The deletes make each shard the home once.
        for home in ["a", "b", "c", "d", "e", "f"] {
            let body = json!({"checks": [check], "writes": [{"op": "delete", "key": home}]});
            let expected = if holds { 200 } else { 409 };
            assert_eq!(commit(&server, &body).await.0, expected, "{body}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn results_and_errors_keep_the_places_of_the_request() {
    let server = server_with(["p1", "p2", "k"]).await;
    let body = json!({
        "reads": [{"prefix": "p", "limit": 1, "reverse": true}, {"key": "k"}, {"prefix": "p"}],
        "writes": [{"op": "delete", "prefix": "p"}, {"op": "put", "key": "p2", "text": "new"}],
    });
    let (_, response) = commit(&server, &body).await;
    assert_eq!(keys_of(&response["reads"][0]), ["p2"]);
    assert_eq!(response["reads"][1]["key"], "k");
    assert_eq!(keys_of(&response["reads"][2]), ["p1", "p2"]);
    assert_eq!(response["deleted"], json!([2]));
    let rest = page(&server, "prefix=p").await;
    assert_eq!(keys_of(&rest), ["p2"]);
    assert_eq!(rest["values"][0]["version"], response["versions"]["p2"]);

    let add = json!({"writes": [{"op": "delete", "prefix": "q"}, {"op": "add", "key": "p2", "number": 1}]});
    assert_eq!(commit(&server, &add).await.1["at"], "writes[1]");
    let checks =
        json!({"checks": [{"prefix": "q", "version": null}, {"key": "k", "version": null}]});
    assert_eq!(
        commit(&server, &checks).await.1["failed"][0]["at"],
        "checks[1]"
    );
}

#[tokio::test(start_paused = true)]
async fn deletion_of_too_many_bytes_of_keys_is_refused() {
    let server = server_with((0..1000).map(|number| format!("p{number:01000}"))).await;
    let deletes = |count| json!({"writes": vec![json!({"op": "delete", "prefix": "p"}); count]});
    assert_eq!(commit(&server, &deletes(2)).await.0, 413);
    assert_eq!(commit(&server, &deletes(1)).await.1["deleted"][0], 1000);
}

#[tokio::test(start_paused = true)]
async fn repeated_transaction_has_its_results_or_says_that_it_lacks_them() {
    let server = server_with(["job1", "job2", "a", "b", "c"]).await;
    let claim = json!({
        "id": ID,
        "checks": [{"key": "job1", "exists": true}],
        "reads": [{"prefix": "job", "limit": 1}, {"key": "a"}, {"key": "b"}],
        "writes": [{"op": "delete", "prefix": "job"}, {"op": "add", "key": "a", "number": 1},
            {"op": "add", "key": "c", "number": 1}],
    });
    let first = commit(&server, &claim).await;
    assert_eq!(keys_of(&first.1["reads"][0]), ["job1"]);
    assert_eq!(commit(&server, &claim).await, first);
    let mut other = claim.clone();
    other["checks"][0]["exists"] = false.into();
    assert_eq!(commit(&server, &other).await.1["code"], "id_reused");

    let put = Request::put("/keys/large", vec![b'x'; 64 * 1024]);
    server.send_request(&put).await.assert_status(200);
    let read = json!({"id": ID.replace('2', "3"), "reads": [{"key": "large"}]});
    let (first, second) = (
        commit(&server, &read).await.1,
        commit(&server, &read).await.1,
    );
    assert!(first["reads"].is_array() && first["results_omitted"].is_null());
    assert!(second["reads"].is_null() && second["results_omitted"] == true);
}
