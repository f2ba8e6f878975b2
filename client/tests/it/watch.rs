//! Watches over broken connections: no change is lost or repeated, and a gap is never silent. Time is paused.

use std::time::Duration;

use futures_util::StreamExt as _;
use trandb_client::{Client, Problem, RetryPolicy, WatchStream};
use trandb_common::{ErrorCode, limits::WATCH_HEARTBEAT};

use crate::scripted::{Script, Step, problem, respond};

const EVENT_STREAM: &str = "content-type: text/event-stream; charset=utf-8";

fn ready(id: &str) -> String {
    format!("retry: 1000\nevent: ready\ndata: {{}}\nid: {id}\n\n")
}

fn heartbeat(id: &str) -> String {
    format!("event: heartbeat\ndata: {{}}\nid: {id}\n\n")
}

/// The deletion of the key `id`.
fn change(id: &str) -> String {
    format!("data: {{\"changes\":[{{\"op\":\"delete\",\"key\":\"{id}\"}}]}}\nid: {id}\n\n")
}

/// A stream that ends after `text`.
fn closing(text: String) -> Step {
    respond(200, &[EVENT_STREAM, "connection: close"], text)
}

/// A stream that stays silent after `text`.
fn open(text: String) -> Step {
    respond(200, &[EVENT_STREAM], text)
}

fn two_endpoints(script: &Script) -> Client {
    script.configure(|builder| {
        let both = builder.endpoint("http://a").endpoint("http://b");
        both.retries(RetryPolicy::none())
    })
}

fn queries(script: &Script) -> Vec<String> {
    let sent = script.sent();
    let queries = sent.iter().filter_map(|sent| sent.request.uri().query());
    queries.map(str::to_owned).collect()
}

async fn next_key(events: &mut WatchStream) -> String {
    let event = events.next().await.expect("an event").expect("no error");
    assert_eq!(events.cursor(), event.cursor);
    event.changes[0].key.to_string()
}

#[tokio::test(start_paused = true)]
async fn cut_at_any_byte_resumes_after_the_last_whole_event() {
    let ids = ["c1", "h2", "c3"];
    let texts = [change(ids[0]), heartbeat(ids[1]), change(ids[2])];
    let all = texts.concat();
    for cut in 0..=all.len() {
        let whole = all[..cut].matches("\n\n").count();
        let last = ids[..whole].last().unwrap_or(&"r0");
        let script = Script::new([
            closing(ready("r0") + &all[..cut]),
            open(ready(last) + &texts[whole..].concat() + &change("c4")),
        ]);
        let mut events = two_endpoints(&script).watch("c").await.expect("begun");
        assert_eq!(events.cursor(), "r0");
        for key in ["c1", "c3", "c4"] {
            assert_eq!(next_key(&mut events).await, key, "cut at {cut}");
        }
        let resumed = format!("prefix=c&after={last}");
        assert_eq!(queries(&script), ["prefix=c", &resumed], "cut at {cut}");
        assert_eq!(script.order(), "ab");
    }
}

#[tokio::test(start_paused = true)]
async fn silent_connection_is_replaced() {
    let script = Script::new([open(ready("r0")), open(ready("r0") + &change("k"))]);
    let watch = two_endpoints(&script).watch_key("a+b").after("r0");
    let mut events = watch.await.expect("begun");
    let next = tokio::time::timeout(4 * WATCH_HEARTBEAT, next_key(&mut events)).await;
    assert_eq!(next.expect("a new connection"), "k");
    assert!(script.waits()[0] > 2 * WATCH_HEARTBEAT + Duration::from_secs(1));
    assert_eq!(queries(&script), ["key=a%2Bb&after=r0"; 2]);
}

#[tokio::test(start_paused = true)]
async fn outage_is_reported_and_keeps_the_place() {
    let script = Script::new([
        Step::NotSent,
        closing(ready("r0") + &change("c1")),
        Step::NotSent,
        problem(ErrorCode::ShardUnavailable),
        open(ready("c1") + &change("c2")),
    ]);
    let mut events = two_endpoints(&script).watch("").await.expect("begun");
    assert_eq!(next_key(&mut events).await, "c1");
    let error = events.next().await.expect("an item").expect_err("down");
    assert!(error.is_retryable(), "{error}");
    assert_eq!(next_key(&mut events).await, "c2");
    assert_eq!(queries(&script)[2..], ["prefix=&after=c1"; 3]);
    assert_eq!(script.order(), "ababa");
}

#[tokio::test(start_paused = true)]
async fn gap_ends_the_stream_with_an_error() {
    let expired = serde_json::to_string(&Problem::new(ErrorCode::CursorExpired, "scripted"));
    let lost = format!("event: lost\ndata: {}\n\n", expired.expect("JSON"));
    let then = |text: &str| vec![open(ready("r0") + text + &change("later"))];
    let refused = vec![closing(ready("r0")), problem(ErrorCode::CursorExpired)];
    for (steps, reason) in [
        (then(&lost), "cursor_expired"),
        (refused, "cursor_expired"),
        (then("data: {\"changes\":7}\nid: c1\n\n"), "not valid JSON"),
        (then(&change("c1").replace("id: c1\n", "")), "without an id"),
    ] {
        let client = two_endpoints(&Script::new(steps));
        let mut events = client.watch("").await.expect("begun");
        let error = events.next().await.expect("an item").expect_err(reason);
        assert!(error.to_string().contains(reason), "{error}");
        assert!(!error.is_retryable(), "{error}");
        assert!(events.next().await.is_none(), "{reason}");
        assert_eq!(events.cursor(), "r0");
    }
}

#[tokio::test(start_paused = true)]
async fn watch_begins_only_with_its_first_event() {
    let page = respond(200, &["content-type: text/html"], ready("r0"));
    for (step, reason) in [
        (page, "not a stream of events"),
        (open(String::new()), "no response within 4s"),
        (closing(String::new()), "connection failed"),
    ] {
        let client = Script::new([step]).configure(|builder| builder.retries(RetryPolicy::none()));
        let error = client.watch("").await.expect_err(reason);
        assert!(error.to_string().contains(reason), "{error}");
    }
}
