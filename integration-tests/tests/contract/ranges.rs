//! Requests for many keys: the guard of a deletion, the default limits, and reads at one moment. Time is paused.

use std::cell::Cell;

use serde_json::{Value as Json, json};
use trandb_common::Key;
use trandb_database::Source;
use trandb_engine::{AttemptId, ListQuery};
use trandb_integration_tests::{in_process::InProcessServer, raw_http::Request};

/// Returns a server with three shards, on which each of `keys` has the value `1`.
pub(crate) async fn server_with(
    keys: impl IntoIterator<Item = impl AsRef<str>>,
) -> InProcessServer {
    let server = InProcessServer::new(&["--shards=3"]);
    for key in keys {
        let put = Request::put(format!("/keys/{}", key.as_ref()), "1");
        server.send_request(&put).await.assert_status(200);
    }
    server
}

/// Locks `key` for good, like a transaction that writes it.
pub(crate) async fn lock(server: &InProcessServer, key: &str) {
    let (database, key) = (server.app.database(), Key::new(key).expect("legal"));
    let (shard, keys) = (database.shard_of(&key), [key]);
    let locked = server.shards.lock_keys(shard, AttemptId(1), &[], &keys);
    locked.await.expect("free");
}

pub(crate) fn transaction(body: &Json) -> Request {
    Request::post("/transactions", body.to_string()).header("content-type", "application/json")
}

/// Returns the JSON of a request that must succeed.
pub(crate) async fn json_of(server: &InProcessServer, request: Request) -> Json {
    let response = server.send_request(&request).await;
    response.assert_status(200);
    serde_json::from_slice(&response.body).expect("JSON")
}

async fn count(server: &InProcessServer) -> Json {
    json_of(server, Request::get("/count")).await["count"].take()
}

#[tokio::test(start_paused = true)]
async fn deletion_needs_a_selection_or_a_confirmation() {
    for (query, status, left) in [
        ("", 400, 3),
        ("all=false", 400, 3),
        ("all", 400, 3),
        ("all=0", 400, 3),
        ("prefix=&all=false", 400, 3),
        ("start=", 400, 3),
        ("end=&all=true", 400, 3),
        ("after=a", 400, 3),
        ("limit=2", 400, 3),
        ("dry_run=false", 400, 3),
        ("all=true&dry_run=1", 400, 3),
        ("all=true&perfix=a", 400, 3),
        ("all=true&reverse=true&limit=1", 400, 3),
        ("all=true&limit=1001", 400, 3),
        ("all=true&dry_run=true", 200, 3),
        ("all=true&dry_run=false", 200, 0),
        ("all=true&prefix=a", 200, 2),
        ("all=true&after=a", 200, 1),
        ("all=false&prefix=a", 200, 2),
        ("start=b", 200, 1),
        ("end=b", 200, 2),
    ] {
        let server = server_with(["a", "b", "c"]).await;
        let response = server
            .send_request(&Request::delete(format!("/keys?{query}")))
            .await;
        assert_eq!(
            (response.status, count(&server).await),
            (status, json!(left)),
            "{query}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn transaction_refuses_the_parameters_of_other_requests() {
    let server = server_with(["a"]).await;
    let body = json!({ "writes": [{ "op": "delete", "key": "a" }] }).to_string();
    for query in ["dry_run=true", "other=1&snapshot=1"] {
        let request = Request::post(format!("/transactions?{query}"), &body);
        let request = request.header("content-type", "application/json");
        let response = server.send_request(&request).await;
        response.assert_problem(400, "invalid_query");
    }
    assert_eq!(count(&server).await, 1);
}

#[tokio::test(start_paused = true)]
async fn limits_have_their_documented_values() {
    let keys: Vec<_> = (0..1_250).map(|number| format!("{number:04}")).collect();
    let server = server_with(&keys).await;
    assert_eq!(
        json_of(&server, Request::get("/keys")).await["next"],
        "0099"
    );
    assert_eq!(count(&server).await, 1_250);

    let values =
        |count: usize| Request::get(format!("/values?key={}", keys[..count].join("&key=")));
    assert_eq!(
        json_of(&server, values(1_024)).await["values"][1_023]["key"],
        "1023"
    );
    let refused = server.send_request(&values(1_025)).await;
    refused.assert_problem(413, "transaction_too_large");

    for (query, deleted, remaining, next) in [
        ("&dry_run=true", 0, 1_250, None),
        ("&dry_run=true&after=0999", 0, 250, None),
        ("", 1_000, 250, Some("0999")),
        ("&limit=250", 250, 0, None),
    ] {
        let step = json_of(&server, Request::delete(format!("/keys?all=true{query}"))).await;
        assert_eq!(
            step,
            json!({"deleted": deleted, "remaining": remaining, "next": next})
        );
    }
}

#[tokio::test(start_paused = true)]
async fn locked_key_stops_a_whole_deletion_and_a_read_of_values() {
    let server = server_with(["a", "b", "c", "d"]).await;
    lock(&server, "c").await;
    for request in [
        Request::delete("/keys?all=true"),
        Request::get("/values?key=a&key=c"),
    ] {
        server
            .send_request(&request)
            .await
            .assert_problem(503, "lock_timeout");
    }
    let left = json_of(&server, Request::get("/count?consistent=false")).await;
    assert_eq!(left["count"], 4);
}

#[tokio::test(start_paused = true)]
async fn result_of_one_moment_is_refused_if_it_covers_a_locked_key() {
    let server = server_with(["a", "b", "c"]).await;
    lock(&server, "b").await;
    for (target, status) in [
        ("/keys?limit=1", 200),
        ("/keys?limit=2", 503),
        ("/keys?consistent=true", 503),
        ("/keys?reverse=true&limit=1", 200),
        ("/keys?reverse=true&limit=2", 503),
        ("/keys?consistent=true&after=b", 200),
        ("/keys?consistent=false", 200),
        ("/count", 503),
        ("/count?consistent=true&end=b", 200),
        ("/count?consistent=false", 200),
    ] {
        let response = server.send_request(&Request::get(target)).await;
        assert_eq!(response.status, status, "{target}");
        let body: Json = serde_json::from_slice(&response.body).expect("JSON");
        let is_confirmed = status == 200 && target.contains("consistent=true");
        assert_eq!(
            body["consistent"].as_bool(),
            is_confirmed.then_some(true),
            "{target}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn read_is_repeated_after_any_change_in_its_range() {
    let keys = ["a", "b", "c", "d", "e"];
    let everywhere = keys.map(|key| json!({"op": "add", "key": key, "number": 1}));
    let changes = |key: &str| {
        [
            Request::put(format!("/keys/{key}"), "2"),
            Request::post(format!("/keys/{key}/add"), ""),
            Request::delete(format!("/keys/{key}")),
            transaction(&json!({ "writes": everywhere })),
        ]
    };
    for (key, change) in keys
        .iter()
        .flat_map(|key| changes(key).map(|change| (key, change)))
    {
        let (server, reads) = (server_with(keys).await, Cell::new(0));
        let read = |_| async {
            if reads.replace(reads.get() + 1) == 0 {
                server.send_request(&change).await;
            }
            Ok(reads.get())
        };
        let ranges = [ListQuery::new(key, 10)];
        let result = server
            .app
            .database()
            .at_one_moment((key, &ranges), None, read, |_| None);
        assert_eq!(result.await, Ok((2, None)), "{key}: {change:?}");
    }

    // A key that comes and goes during each read needs a snapshot, but only within the range.
    for (key, needs_snapshot) in [("a1", true), ("b1", false)] {
        let (server, ranges) = (&server_with(keys).await, [ListQuery::new("a", 10)]);
        let read = |source| async move {
            server
                .send_request(&Request::put(format!("/keys/{key}"), ""))
                .await;
            server
                .send_request(&Request::delete(format!("/keys/{key}")))
                .await;
            Ok(matches!(source, Source::Snapshot(_)))
        };
        let result = server
            .app
            .database()
            .at_one_moment(("a", &ranges), None, read, |_| None);
        assert_eq!(result.await, Ok((needs_snapshot, None)), "{key}");
    }
}
