//! Failover between several endpoints.

use std::time::Duration;

use trandb_client::{Client, ClientBuilder, RetryPolicy};
use trandb_common::ErrorCode;

use crate::scripted::{
    Script, Step, delayed_problem, found, problem, proxy_error, respond, response, written,
};

pub(crate) fn three(script: &Script) -> Client {
    let names = ["http://a", "http://b", "http://c"];
    script.configure(|builder| names.iter().fold(builder, ClientBuilder::endpoint))
}

#[tokio::test(start_paused = true)]
async fn requests_stay_with_a_working_endpoint() {
    let script = Script::new([found(), Step::NotSent, written(), found(), written()]);
    let client = three(&script);
    client.get("k").await.expect("at a");
    client.put("k", "v").await.expect("at b");
    client.get("k").await.expect("still at b");
    client.clone().put("k", "v").await.expect("clones too");
    assert_eq!(script.order(), "aabbb");
}

#[tokio::test(start_paused = true)]
async fn untried_endpoints_are_tried_immediately() {
    let script = Script::new([Step::NotSent, Step::NotSent, found()]);
    three(&script).get("k").await.expect("at c");
    assert_eq!(script.order(), "abc");
    assert_eq!(script.waits(), [Duration::ZERO; 2]);
}

#[tokio::test(start_paused = true)]
async fn retries_back_off_when_all_are_down() {
    let script = Script::new(std::iter::repeat_with(|| Step::NotSent).take(100));
    let error = three(&script).get("k").await.expect_err("all down");
    // One attempt per endpoint, then 5 retries.
    assert_eq!((script.order().as_str(), error.tries()), ("abcabcab", 8));
    assert!(
        script.waits()[2..]
            .iter()
            .all(|wait| *wait >= Duration::from_millis(50))
    );
    assert!(
        error.to_string().starts_with("http://b: "),
        "the last one: {error}"
    );
}

#[tokio::test(start_paused = true)]
async fn every_endpoint_is_tried_without_retries() {
    let script = Script::new(std::iter::repeat_with(|| Step::NotSent).take(100));
    let client = script.configure(|builder| {
        let both = builder.endpoint("http://a").endpoint("http://b");
        both.retries(RetryPolicy::none())
    });
    client.put("k", "v").await.expect_err("all down");
    assert_eq!(script.order(), "ab");
}

#[tokio::test(start_paused = true)]
async fn failure_of_a_node_fails_over_and_that_of_a_request_does_not() {
    for (step, order) in [
        (Step::NotSent, "ab"),
        (problem(ErrorCode::NotReady), "ab"),
        (problem(ErrorCode::ShardUnavailable), "ab"),
        (problem(ErrorCode::LockTimeout), "aa"),
        (problem(ErrorCode::Overloaded), "ab"),
        (problem(ErrorCode::RequestTimeout), "aa"),
    ] {
        let script = Script::new([step, written()]);
        three(&script)
            .put("k", "v")
            .await
            .expect("the second answer");
        assert_eq!(script.order(), order);
    }
    for (step, order) in [
        (Step::MaybeSent, "ab"),
        (Step::NoResponse, "ab"),
        (proxy_error(502), "ab"),
        (proxy_error(302), "ab"),
        (proxy_error(403), "ab"),
        (proxy_error(404), "ab"),
        (proxy_error(522), "ab"),
        (respond(200, &[], "<html>"), "ab"),
        (problem(ErrorCode::LockTimeout), "aa"),
    ] {
        let script = Script::new([step, found()]);
        three(&script).get("k").await.expect("the second answer");
        assert_eq!(script.order(), order);
    }
    let script = Script::new([404, 500, 403].map(proxy_error));
    three(&script).get("k").await.expect_err("only proxies");
    assert_eq!(script.order(), "abc");
}

#[tokio::test(start_paused = true)]
async fn failed_write_moves_the_next_call() {
    for step in [
        Step::MaybeSent,
        Step::NoResponse,
        proxy_error(502),
        proxy_error(404),
    ] {
        let script = Script::new([step, written()]);
        let client = three(&script);
        client
            .put("k", "v")
            .without_id()
            .await
            .expect_err("unknown");
        client.put("k", "v").without_id().await.expect("at b");
        assert_eq!(script.order(), "ab");
    }
}

#[tokio::test(start_paused = true)]
async fn request_errors_do_not_fail_over() {
    let script = Script::new([problem(ErrorCode::PreconditionFailed), found()]);
    let client = three(&script);
    client
        .put("k", "v")
        .if_absent()
        .await
        .expect_err("a conflict");
    client.get("k").await.expect("an answer");
    assert_eq!(script.order(), "aa");
}

#[tokio::test(start_paused = true)]
async fn concurrent_failures_fail_over_once() {
    let mut steps: Vec<_> = std::iter::repeat_with(|| Step::NoResponse)
        .take(3)
        .collect();
    steps.push(found());
    let script = Script::new(steps);
    let client = three(&script);
    let results = futures_util::future::join_all(
        (0..3).map(|_| client.put("k", "v").without_id().into_future()),
    );
    assert!(results.await.iter().all(Result::is_err));
    client.get("k").await.expect("an answer");
    assert_eq!(script.order(), "aaab");
}

#[tokio::test(start_paused = true)]
async fn spread_requests_avoid_a_failed_endpoint_for_a_while() {
    let script = Script::new(
        [Step::NotSent]
            .into_iter()
            .chain([(); 10].map(|()| found())),
    );
    let names = ["http://a", "http://b", "http://c"];
    let client = script.configure(|builder| {
        names
            .iter()
            .fold(builder.spread_requests(), ClientBuilder::endpoint)
    });
    for _ in 0..2 {
        for _ in 0..5 {
            client.get("k").await.expect("a response");
        }
        tokio::time::sleep(Duration::from_secs(10)).await;
    }
    assert_eq!(script.order(), ["abcbcb", "cabca"].concat());
}

#[tokio::test(start_paused = true)]
async fn write_waits_only_for_the_election() {
    let election = Duration::from_millis(270);
    let held = Step::DelayedResponse(election, response(200, &["etag: \"e1-2\""], ""));
    let script = Script::new([Step::NotSent, held]);
    let start = tokio::time::Instant::now();
    three(&script).put("k", "v").await.expect("at b");
    assert!(start.elapsed() < election + Duration::from_millis(5));
}

fn slow_value(seconds: f32) -> Step {
    let value = response(200, &["etag: \"e1-2\""], "slow");
    Step::DelayedResponse(Duration::from_secs_f32(seconds), value)
}

#[tokio::test(start_paused = true)]
async fn silent_call_is_hedged_after_a_second() {
    let script = Script::new([Step::NoResponse, Step::NotSent, written(), found()]);
    let client = three(&script);
    client.put("k", "v").await.expect("at c");
    assert_eq!(script.waits(), [Duration::from_secs(1), Duration::ZERO]);
    assert_eq!(script.in_flight(), 0);
    client.get("k").await.expect("at c");
    assert_eq!(script.order(), "abcc");
}

#[tokio::test(start_paused = true)]
async fn late_answer_counts_and_makes_its_endpoint_good_again() {
    for hedges in [
        vec![Step::NoResponse],
        vec![Step::NotSent, Step::NotSent],
        vec![proxy_error(404), Step::NoResponse],
    ] {
        let script = Script::new([slow_value(1.5)].into_iter().chain(hedges).chain([found()]));
        let names = ["http://a", "http://b", "http://c"];
        let client = script.configure(|builder| {
            let builder = builder.retries(RetryPolicy::none());
            names.iter().fold(builder, ClientBuilder::endpoint)
        });
        assert_eq!(client.get_value("k").await.expect("at a").unwrap(), "slow");
        client.get("k").await.expect("at a");
        assert!(script.order().ends_with('a'), "{}", script.order());
    }
}

#[tokio::test(start_paused = true)]
async fn late_conflict_ends_the_call() {
    let conflict = delayed_problem(Duration::from_millis(1500), ErrorCode::PreconditionFailed);
    let script = Script::new([conflict, Step::NoResponse]);
    let client = three(&script);
    let write = client.put("k", "v").if_absent();
    assert!(write.await.expect_err("a conflict").is_conflict());
}

#[tokio::test(start_paused = true)]
async fn write_without_an_id_and_a_large_write_are_not_hedged() {
    let script = Script::new([slow_value(3.0), slow_value(3.0)]);
    let client = three(&script);
    client.put("k", "v").without_id().await.expect("at a");
    client.put("k", vec![0; 65_537]).await.expect("at a");
    assert_eq!(script.order(), "aa");
}

#[tokio::test(start_paused = true)]
async fn hedges_add_a_tenth_to_a_slow_cluster() {
    let script = Script::new(std::iter::repeat_with(|| slow_value(3.0)).take(3000));
    let client = script.client();
    for _ in 0..1000 {
        client.get("k").await.expect("a slow value");
    }
    assert!((1100..=1110).contains(&script.sent().len()));
}

#[tokio::test(start_paused = true)]
async fn stale_reads_stay_with_a_node_that_other_calls_have_left() {
    let script = Script::new([problem(ErrorCode::ShardUnavailable), found(), found()]);
    let client = three(&script);
    client.get("k").await.expect("at b");
    client.stale().get("k").await.expect("at a");
    assert_eq!(script.order(), "aba");
}
