//! A client stays with its database.

use std::time::Duration;

use futures_util::StreamExt as _;
use trandb_client::{Client, ClientBuilder, Outcome, RetryPolicy};
use trandb_common::{ErrorCode, Problem, wire::Limits};

use crate::scripted::{
    Script, Step, closing, found, problem, problem_response, ready, respond, response, written,
};

const ID: &str = "00000000000000aa";
const TELLS_ID: &str = "trandb-database: 00000000000000aa";
const TELLS_OTHER_ID: &str = "trandb-database: 00000000000000bb";
const ETAG: &str = "etag: \"e1-2\"";

/// Unlike the script's own clients, this one does not accept any database.
fn two(script: &Script, settings: impl FnOnce(ClientBuilder) -> ClientBuilder) -> Client {
    let builder = Client::builder().transport(script.clone()).jitter_seed(1);
    let builder = builder.endpoint("http://a").endpoint("http://b");
    settings(builder).build().expect("a client")
}

fn limits(headers: &[&str]) -> Step {
    let limits = serde_json::to_string(&Limits::new(1, 1, 1)).expect("JSON");
    respond(200, headers, limits)
}

fn fixed(script: &Script) -> Client {
    two(script, |builder| builder.database(ID))
}

fn refused() -> Step {
    problem(ErrorCode::WrongDatabase)
}

fn problem_with_id(code: ErrorCode) -> Step {
    let mut response = problem_response(&Problem::new(code, "scripted"));
    let id = ID.parse().expect("a value");
    response.headers_mut().insert("trandb-database", id);
    Step::Response(response)
}

/// Returns the header of each request, or `-`.
fn headers(script: &Script) -> Vec<String> {
    let header = |sent: &crate::scripted::Sent| {
        let value = sent.request.headers().get("trandb-database");
        value
            .map_or("-", |it| it.to_str().expect("text"))
            .to_owned()
    };
    script.sent().iter().map(header).collect()
}

#[tokio::test(start_paused = true)]
async fn first_id_is_kept_by_all_clones() {
    let missing = problem_with_id(ErrorCode::KeyNotFound);
    let script = Script::new([found(), missing, written(), closing(ready("1"))]);
    let client = two(&script, |builder| builder);
    client.get("k").await.expect("a server without the header");
    client.clone().get("k").await.expect("no value");
    client.put("k", "v").await.expect("written");
    drop(client.watch("").await.expect("a watch"));
    assert_eq!(headers(&script), ["?", "?", ID, ID]);
}

#[tokio::test(start_paused = true)]
async fn setting_names_a_database_or_allows_any() {
    for (setting, sent) in [(ID, ID), ("any", "-")] {
        let script = Script::new([respond(200, &[ETAG, TELLS_OTHER_ID], ""), found()]);
        let client = script.configure(|builder| builder.database(setting));
        client
            .get("k")
            .await
            .and(client.get("k").await)
            .expect("read");
        assert_eq!(headers(&script), [sent; 2]);
    }
    for setting in ["", "?", "ANY", "aa", "00000000000000AA"] {
        Client::builder()
            .database(setting)
            .build()
            .expect_err(setting);
    }
}

#[tokio::test(start_paused = true)]
async fn refusal_is_final_only_if_all_endpoints_refuse() {
    let script = Script::new([refused(), written(), refused(), refused()]);
    let client = fixed(&script);
    client.put("k", "v").await.expect("written at b");
    let error = client.put("k", "v").await.expect_err("refused");
    assert!(
        error.is_wrong_database() && !error.is_retryable(),
        "{error}"
    );
    assert_eq!(error.outcome(), Outcome::NotCommitted);
    assert_eq!(script.order(), "abba");
    assert_eq!(script.waits(), [Duration::ZERO; 3]);
}

#[tokio::test(start_paused = true)]
async fn call_waits_for_its_database_beside_another_one() {
    let script = Script::new([Step::NotSent, refused(), Step::NotSent, found()]);
    fixed(&script).get("k").await.expect("read at a");
    assert_eq!(script.order(), "abaa");

    let script = Script::new([Step::NotSent, refused()]);
    let client = two(&script, |it| it.database(ID).retries(RetryPolicy::none()));
    let error = client.get("k").await.expect_err("a is down");
    assert!(error.is_retryable(), "{error}");
    assert!(error.to_string().contains("wrong_database"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn first_write_goes_only_to_the_database_that_has_told_its_id() {
    let late = response(200, &[ETAG], "");
    let late = Step::DelayedResponse(Duration::from_secs(2), late);
    let script = Script::new([
        Step::NoResponse,
        limits(&[TELLS_ID]),
        late,
        refused(),
        Step::NoResponse,
    ]);
    let client = two(&script, |builder| builder);
    client.put("k", "v").await.expect("at b");
    assert_eq!(script.order()[..4], *"abba");
    assert_eq!(headers(&script)[..4], ["?", "?", ID, ID]);
}

#[tokio::test(start_paused = true)]
async fn first_write_is_not_sent_without_an_answer() {
    let script = Script::new([Step::MaybeSent, Step::MaybeSent]);
    let client = two(&script, |builder| builder.retries(RetryPolicy::none()));
    let error = client.put("k", "v").await.expect_err("cut");
    assert_eq!(error.outcome(), Outcome::NotCommitted, "{error}");
    assert!(script.sent().iter().all(|it| it.request.uri() == "/limits"));
}

#[tokio::test(start_paused = true)]
async fn client_asks_once_even_if_the_id_is_missing() {
    let script = Script::new([limits(&[]), written(), written()]);
    let client = two(&script, |builder| builder);
    for _ in 0..2 {
        client.put("k", "v").await.expect("written");
    }
    assert_eq!(headers(&script), ["?"; 3]);
}

#[tokio::test(start_paused = true)]
async fn concurrent_first_read_returns_nothing_of_another_database() {
    let late = response(200, &[ETAG, TELLS_OTHER_ID], "other");
    let late = Step::DelayedResponse(Duration::from_millis(10), late);
    let script = Script::new([late, respond(200, &[ETAG, TELLS_ID], "own"), refused()]);
    let client = two(&script, |builder| builder);
    let (first, second) = tokio::join!(biased; client.get("k"), client.get("k"));
    assert!(first.expect_err("another database").is_wrong_database());
    second.expect("the first answer");
}

#[tokio::test(start_paused = true)]
async fn refusal_without_a_body_is_recognized() {
    let refusal = || respond(421, &["content-type: application/problem+json"], "");
    let script = Script::new([refusal(), refusal()]);
    let error = fixed(&script).stat("k").await.expect_err("refused");
    assert!(error.is_wrong_database(), "{error}");
}

#[tokio::test(start_paused = true)]
async fn watch_ends_with_the_refusal() {
    let script = Script::new([closing(ready("1")), refused(), refused()]);
    let events: Vec<_> = fixed(&script)
        .watch("")
        .await
        .expect("a watch")
        .collect()
        .await;
    assert!(
        matches!(&events[..], [Err(error)] if error.is_wrong_database()),
        "{events:?}"
    );
}
