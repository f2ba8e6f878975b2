//! Stale reads: their requests, their ages and their failover.

use std::time::Duration;

use futures_util::TryStreamExt as _;
use serde_json::{Value, json};
use trandb_client::{Problem, Reason, RetryPolicy};
use trandb_common::ErrorCode;

use crate::{
    failover::three,
    scripted::{Script, Step, found, problem, respond},
};

fn aged(age: &str, mut step: Step) -> Step {
    if let Step::Response(response) = &mut step {
        response
            .headers_mut()
            .insert("trandb-stale", age.parse().expect("a header"));
    }
    step
}

fn aged_json(age: &str, body: &Value) -> Step {
    aged(age, respond(200, &[], body.to_string()))
}

fn refusal(reason: Reason) -> Step {
    let mut body = json!(Problem::new(ErrorCode::ShardUnavailable, "scripted"));
    body["reason"] = reason.as_str().into();
    respond(
        503,
        &["content-type: application/problem+json"],
        body.to_string(),
    )
}

fn targets(script: &Script) -> Vec<String> {
    script
        .sent()
        .iter()
        .map(|sent| sent.request.uri().to_string())
        .collect()
}

#[tokio::test(start_paused = true)]
async fn present_and_missing_keys_have_an_age() {
    let script = Script::new([
        aged("unknown", found()),
        aged("7", problem(ErrorCode::KeyNotFound)),
        found(),
    ]);
    let client = script.client();
    let read = client.stale().get_value("k").await.expect("read");
    assert_eq!((read.value, read.age), (Some("value".into()), None));
    let read = client.stale().get_value("k").await.expect("read");
    assert_eq!(
        (read.value, read.age),
        (None, Some(Duration::from_millis(7)))
    );
    client.get("k").await.expect("an ordinary read");
    assert_eq!(targets(&script)[1..], ["/keys/k?stale=true", "/keys/k"]);
}

#[tokio::test(start_paused = true)]
async fn max_age_is_rounded_down() {
    for (age, sent) in [
        (Duration::from_micros(999), 0),
        (Duration::from_micros(2_999), 2),
        (Duration::MAX, u64::MAX),
    ] {
        let script = Script::new([aged_json("0", &json!({ "count": 3 }))]);
        let reader = script.client().stale().max_age(age);
        assert_eq!(reader.count("p").await.expect("read").value.count, 3);
        assert_eq!(
            targets(&script),
            [format!("/count?prefix=p&stale=true&max_age_ms={sent}")]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn next_node_is_tried_without_a_pause() {
    for reason in [Reason::TooStale, Reason::NoReplica] {
        let script = Script::new([refusal(reason), Step::NotSent, aged("1", found())]);
        three(&script).stale().get("k").await.expect("at c");
        assert_eq!(script.order(), "abc");
        assert_eq!(script.waits(), [Duration::ZERO; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn refusal_has_its_reason() {
    let script = Script::new([refusal(Reason::TooStale)]);
    let client =
        script.configure(|builder| builder.endpoint("http://a").retries(RetryPolicy::none()));
    let error = client.stale().get("k").await.expect_err("too old");
    assert_eq!(error.reason(), Some(Reason::TooStale));
    assert!(error.is_retryable());
}

#[tokio::test(start_paused = true)]
async fn many_keys_have_the_largest_age() {
    // Seven of these keys fit into a request.
    let keys: Vec<_> = (0..8).map(|number| format!("{number:01000}")).collect();
    let rows: Vec<_> = keys
        .iter()
        .map(|key| json!({ "key": key, "version": null }))
        .collect();
    for (first, largest) in [("9", Some(9)), ("1", Some(5)), ("unknown", None)] {
        let script = Script::new([
            aged_json(first, &json!({ "values": rows[..7] })),
            aged_json("5", &json!({ "values": rows[7..] })),
        ]);
        let reader = script.client().stale();
        let read = reader.get_many(keys.clone()).await.expect("read");
        assert_eq!(
            (read.value.len(), read.age),
            (8, largest.map(Duration::from_millis))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn streamed_keys_have_the_age_of_their_page() {
    let row = |key| json!({ "key": key, "version": "e1-1", "size": 0 });
    let script = Script::new([
        aged_json("3", &json!({ "keys": [row("a")], "next": "a" })),
        aged_json("unknown", &json!({ "keys": [row("b")], "next": null })),
    ]);
    let keys = script.client().stale().list("").stream();
    let ages: Vec<_> = keys
        .map_ok(|key| key.age)
        .try_collect()
        .await
        .expect("read");
    assert_eq!(ages, [Some(Duration::from_millis(3)), None]);
    assert_eq!(targets(&script)[1], "/keys?after=a&limit=1000&stale=true");
}

#[tokio::test(start_paused = true)]
async fn invalid_options_send_nothing() {
    let reader = Script::new([]).client().stale();
    reader.get("").await.expect_err("no key");
    reader
        .list("")
        .limit(0)
        .values()
        .await
        .expect_err("no limit");
    reader
        .list("")
        .folder_page(&[])
        .await
        .expect_err("no delimiter");
}
