//! Snapshots over HTTP: their reads, their watch, and their end. Time is paused.

use std::time::Duration;

use serde_json::{Value as Json, json};
use tokio::time::sleep;
use trandb_integration_tests::{in_process::InProcessServer, raw_http::Request};

use super::{
    ranges::{json_of, lock, server_with, transaction},
    watches::{Event, Watch, put, run_maintenance},
};

/// Returns the ids of the snapshot and of its watch.
async fn open(server: &InProcessServer, options: Json) -> (String, String) {
    let opened = json_of(server, Request::post("/snapshots", options.to_string())).await;
    let text = |field: &str| opened[field].as_str().expect(field).to_owned();
    (text("snapshot"), text("watch"))
}

/// Returns the status and the reason of a refused request.
pub(crate) async fn refusal(server: &InProcessServer, request: Request) -> (u16, Json) {
    let response = server.send_request(&request).await;
    let mut problem: Json = serde_json::from_slice(&response.body).expect("JSON");
    (response.status, problem["reason"].take())
}

pub(crate) fn keys_of(event: &Event) -> Vec<&str> {
    let changes = event.data["changes"].as_array().into_iter().flatten();
    changes
        .map(|change| change["key"].as_str().expect("a key"))
        .collect()
}

async fn change_all(server: &InProcessServer) {
    let writes = json!([
        {"op": "put", "key": "p1", "text": "new"}, {"op": "delete", "key": "p2"}, {"op": "put", "key": "p0", "text": ""},
    ]);
    json_of(server, transaction(&json!({ "writes": writes }))).await;
}

#[tokio::test(start_paused = true)]
async fn every_read_shows_the_moment_of_its_snapshot() {
    let server = server_with(["p1", "p2", "p3", "q"]).await;
    let reads = [
        "/keys?prefix=p",
        "/keys?prefix=p&reverse=true&after=p3&limit=1&consistent=true",
        "/count?prefix=p&start=p2",
        "/values?prefix=p",
        "/values?prefix=p&limit=2&reverse=true",
        "/values?key=p2&key=p0&key=p1",
    ];
    let mut before = Vec::new();
    for read in reads {
        before.push(json_of(&server, Request::get(read)).await);
    }
    let (id, _) = open(&server, json!({"prefix": "p"})).await;
    change_all(&server).await;
    lock(&server, "p3").await;
    for (read, before) in reads.iter().zip(&before) {
        assert_eq!(
            json_of(&server, Request::get(format!("{read}&snapshot={id}"))).await,
            *before,
            "{read}"
        );
    }
    for (route, before) in [("keys", &before[0]), ("values", &before[3])] {
        assert_eq!(
            json_of(&server, Request::get(format!("/{route}?snapshot={id}"))).await,
            *before,
            "{route}"
        );
    }
    let get = async |key| {
        server
            .send_request(&Request::get(format!("/keys/{key}?snapshot={id}")))
            .await
    };
    assert_eq!(
        (get("p2").await.text(), get("p0").await.status),
        ("1".to_owned(), 404)
    );
    for outside in ["/keys/q?", "/count?prefix=q&", "/values?key=p1&key=q&"] {
        let request = Request::get(format!("{outside}snapshot={id}"));
        assert_eq!(
            refusal(&server, request).await,
            (400, json!("outside_snapshot"))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn snapshot_ends_by_request_or_by_time() {
    let server = server_with(["a"]).await;
    run_maintenance(&server);
    let (deleted, _) = open(&server, json!({})).await;
    let (short, _) = open(&server, json!({"ttl": 10})).await;
    let read = |id: &str| Request::get(format!("/count?snapshot={id}"));
    let end = Request::delete(format!("/snapshots/{deleted}"));
    server.send_request(&end).await.assert_status(204);
    assert_eq!(
        refusal(&server, read(&deleted)).await,
        (410, json!("snapshot_ended"))
    );
    sleep(Duration::from_secs(10)).await;
    assert_eq!(json_of(&server, read(&short)).await["count"], 1);
    sleep(Duration::from_secs(2)).await;
    assert_eq!(
        refusal(&server, read(&short)).await,
        (410, json!("snapshot_ended"))
    );
}

#[tokio::test(start_paused = true)]
async fn writes_go_on_beyond_the_budget() {
    let server = InProcessServer::new(&["--shards=1", "--memory-limit=16MiB"]);
    let (value, keys) = (vec![b'x'; 400_000], ["a", "b", "c"]);
    for key in keys {
        put(&server, key, &value).await;
    }
    let (id, _) = open(&server, json!({})).await;
    for key in keys {
        assert_eq!(
            json_of(&server, Request::get(format!("/count?snapshot={id}"))).await["count"],
            3
        );
        put(&server, key, "").await;
    }
    let read = Request::get(format!("/keys/a?snapshot={id}"));
    assert_eq!(refusal(&server, read).await, (410, json!("snapshot_lost")));
}

#[tokio::test(start_paused = true)]
async fn failed_opening_leaves_no_lock() {
    let server = server_with(["p1"]).await;
    lock(&server, "p9").await;
    let response = server.send_request(&Request::post("/snapshots", "")).await;
    response.assert_problem(503, "lock_timeout");
    for key in ["p1", "p2", "p3", "p4"] {
        put(&server, key, "").await;
    }
    open(&server, json!({"prefix": "p1"})).await;
}

#[tokio::test(start_paused = true)]
async fn watch_continues_from_the_snapshot() {
    let server = server_with(["p1", "p2"]).await;
    run_maintenance(&server);
    let (_, cursor) = open(&server, json!({"prefix": "p", "ttl": 3600})).await;
    change_all(&server).await;
    sleep(Duration::from_mins(15)).await;
    let events = Watch::begin(&server, &format!("prefix=p&after={cursor}"))
        .await
        .until_quiet()
        .await;
    assert_eq!(
        events.iter().map(keys_of).collect::<Vec<_>>(),
        [["p0", "p1", "p2"]]
    );
}

#[tokio::test(start_paused = true)]
async fn initial_watch_has_the_present_keys_and_then_the_changes() {
    let present: Vec<_> = (1..600).map(|number| format!("p{number}")).collect();
    let server = server_with(present.iter().chain([&"q".to_owned()])).await;
    let mut watch = Watch::begin(&server, "prefix=p&initial=true").await;
    let mut of_key = Watch::begin(&server, "key=p1&initial=true").await;
    change_all(&server).await;

    let events = watch.until_quiet().await;
    let [initial @ .., synced, change] = &events[..] else {
        panic!("{events:?}")
    };
    let mut expected = present.clone();
    expected.sort();
    assert_eq!(
        initial.iter().flat_map(keys_of).collect::<Vec<_>>(),
        expected
    );
    assert_eq!(initial[0].data["changes"][0]["text"], "1");
    assert!(initial.iter().all(|event| event.id.is_empty()));
    assert_eq!(
        (synced.name.as_str(), keys_of(change)),
        ("synced", vec!["p0", "p1", "p2"])
    );

    let resumed = format!("prefix=p&initial=true&after={}", synced.id);
    let resumed = Watch::begin(&server, &resumed).await.until_quiet().await;
    assert_eq!(resumed, std::slice::from_ref(change));
    let events = of_key.until_quiet().await;
    assert_eq!(
        events.iter().map(keys_of).collect::<Vec<_>>(),
        [vec!["p1"], vec![], vec!["p1"]]
    );
    let stats = server.app.database().shard_stats().await;
    assert!(
        stats.iter().all(|(_, shard)| shard.snapshots == 0),
        "{stats:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn loop_rewrites_more_keys_than_the_budget_holds() {
    for (route, reverse) in [
        ("keys", false),
        ("keys", true),
        ("values", false),
        ("values", true),
    ] {
        let server = InProcessServer::new(&["--shards=2", "--memory-limit=16MiB"]);
        for number in 10..40 {
            put(&server, &format!("p{number}"), vec![b'x'; 200_000]).await;
        }
        let (mut position, mut snapshot, mut seen) = ("hold=30".to_owned(), Json::Null, 0);
        loop {
            let target = format!("/{route}?prefix=p&limit=10&reverse={reverse}&{position}");
            let page = json_of(&server, Request::get(target)).await;
            for row in page[route].as_array().expect("rows") {
                put(&server, row["key"].as_str().expect("a key"), "").await;
                seen += 1;
            }
            let Some(next) = page["next"].as_str() else {
                break;
            };
            if snapshot.is_null() {
                snapshot = page["snapshot"].clone();
            }
            position = format!(
                "after={next}&snapshot={}",
                snapshot.as_str().expect("an id")
            );
        }
        assert_eq!(seen, 30);
    }
}

#[tokio::test(start_paused = true)]
async fn held_page_opens_a_snapshot_only_if_further_pages_follow() {
    for (route, rows) in [("keys", "keys"), ("values", "values")] {
        let server = server_with(["p1", "p2", "p3"]).await;
        let get = async |query: &str| {
            json_of(&server, Request::get(format!("/{route}?prefix=p&{query}"))).await
        };
        assert_eq!(get("hold=30").await["snapshot"], Json::Null);
        assert_eq!(
            json_of(&server, Request::get("/snapshots")).await["snapshots"],
            json!([])
        );

        let first = get("hold=30&limit=1").await;
        let id = first["snapshot"].as_str().expect("a snapshot");
        change_all(&server).await;
        let renewal = || Request::post(format!("/snapshots/{id}/renew"), r#"{"ttl":30}"#);
        for _ in 0..3 {
            sleep(Duration::from_secs(20)).await;
            server.send_request(&renewal()).await.assert_status(204);
        }
        let rest = get(&format!("after=p1&snapshot={id}")).await;
        assert_eq!([&rest[rows][0]["key"], &rest[rows][1]["key"]], ["p2", "p3"]);

        let closed = server
            .send_request(&Request::delete(format!("/snapshots/{id}")))
            .await;
        closed.assert_status(204);
        assert_eq!(
            refusal(&server, renewal()).await,
            (410, json!("snapshot_ended"))
        );
    }
}
