//! Retries and timeouts, under paused time.

use std::time::Duration;

use trandb_client::{ClientBuilder, Outcome, Problem, RetryPolicy};
use trandb_common::ErrorCode;

use crate::scripted::{
    Script, Step, delayed_problem, found, problem, proxy_error, respond, respond_problem, written,
};

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// A script of many requests with the same result.
fn repeated(step: fn() -> Step) -> Script {
    Script::new(std::iter::repeat_with(step).take(100))
}

#[tokio::test(start_paused = true)]
async fn reads_retry_after_transient_failures() {
    for step in [
        Step::NotSent,
        Step::MaybeSent,
        Step::NoResponse,
        proxy_error(429),
        proxy_error(502),
        proxy_error(503),
        proxy_error(504),
        problem(ErrorCode::LockTimeout),
        problem(ErrorCode::OutcomeUnknown),
    ] {
        let script = Script::new([step, found()]);
        let entry = script.client().get("k").await.expect("the second answer");
        assert!(entry.is_some());
        assert_eq!(script.sent().len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn reads_do_not_retry_permanent_failures() {
    for step in [
        Step::ResponseTooLarge,
        proxy_error(400),
        proxy_error(404),
        proxy_error(500),
        respond(200, &[], "no version"),
        problem(ErrorCode::InvalidKey),
        problem(ErrorCode::MemoryFull),
    ] {
        let script = Script::new([step]);
        let error = script.client().get("k").await.expect_err("the only answer");
        assert_eq!(error.tries(), 1, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn unknown_outcome_write_is_sent_once() {
    for delete in [false, true] {
        for step in [
            Step::MaybeSent,
            Step::NoResponse,
            Step::ResponseTooLarge,
            proxy_error(408),
            proxy_error(502),
            proxy_error(503),
            proxy_error(504),
            problem(ErrorCode::OutcomeUnknown),
            respond(200, &[], ""),
        ] {
            let script = Script::new([step, written()]);
            let client = script.configure(|b| b.endpoint("http://a").endpoint("http://b"));
            let error = if delete {
                // A 200 violates the contract of DELETE, like a 200 without a version for a PUT.
                client.delete("k").without_id().await.expect_err("unknown")
            } else {
                client
                    .put("k", "v")
                    .without_id()
                    .await
                    .map(|_| ())
                    .expect_err("unknown")
            };
            assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
            assert_eq!((script.sent().len(), error.tries()), (1, 1), "{error}");
            assert!(
                error.to_string().contains("read the key before retrying"),
                "{error}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn uncommitted_write_is_retried() {
    let codes = [
        ErrorCode::RequestTimeout,
        ErrorCode::LockTimeout,
        ErrorCode::Overloaded,
        ErrorCode::NotReady,
        ErrorCode::ShardUnavailable,
    ];
    for step in codes.map(problem).into_iter().chain([Step::NotSent]) {
        let script = Script::new([step, written()]);
        let client = script.client();
        client
            .put("k", "v")
            .if_absent()
            .await
            .expect("the second answer");
        let sent = script.sent();
        assert_eq!(sent.len(), 2);
        assert_eq!(sent[0].request.headers(), sent[1].request.headers());
        assert_eq!(sent[0].request.body(), sent[1].request.body());
    }
}

#[tokio::test(start_paused = true)]
async fn unknown_second_attempt_ends_the_retries() {
    let script = Script::new([problem(ErrorCode::LockTimeout), Step::MaybeSent, written()]);
    let error = script
        .client()
        .put("k", "v")
        .without_id()
        .await
        .expect_err("unknown");
    assert_eq!((error.outcome(), error.tries()), (Outcome::Unknown, 2));
}

/// A last attempt cut off by the deadline would turn "not committed" into "unknown".
#[tokio::test(start_paused = true)]
async fn write_is_not_retried_near_deadline() {
    let refusal = || delayed_problem(ms(3_000), ErrorCode::ShardUnavailable);
    let script = Script::new([refusal(), refusal(), refusal()]);
    let client = script.configure(|b| b.endpoint("http://a").timeout(ms(10_000)));
    let error = client
        .put("k", "v")
        .without_id()
        .await
        .expect_err("refused");
    assert_eq!(
        (error.outcome(), error.tries()),
        (Outcome::NotCommitted, 2),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn failed_condition_is_not_retried() {
    let script = Script::new([problem(ErrorCode::PreconditionFailed)]);
    let put = script.client().put("k", "v").if_absent();
    assert!(put.await.expect_err("refused").is_conflict());
}

#[tokio::test(start_paused = true)]
async fn delays_double_with_jitter_to_a_maximum() {
    let script = repeated(|| Step::NotSent);
    let policy = RetryPolicy::default()
        .max_retries(6)
        .min_delay(ms(100))
        .max_delay(ms(800));
    let client = script.configure(|builder| builder.retries(policy));
    client.get("k").await.expect_err("never answered");
    let waits = script.waits();
    for (wait, least) in waits.iter().zip([100, 200, 400, 800, 800, 800].map(ms)) {
        // The runtime's clock rounds up to whole milliseconds.
        assert!((least..=2 * least + ms(1)).contains(wait), "{waits:?}");
    }
    assert_eq!(waits.len(), 6);
}

#[tokio::test(start_paused = true)]
async fn attempts_are_bounded() {
    for (policy, tries) in [
        (RetryPolicy::none(), 1),
        (RetryPolicy::default().max_retries(1), 2),
        (RetryPolicy::default(), 6),
    ] {
        let script = repeated(|| problem(ErrorCode::Overloaded));
        let client = script.configure(|builder| builder.retries(policy));
        let error = client.put("k", "v").await.expect_err("overloaded");
        assert_eq!(script.sent().len(), tries, "{policy:?}");
        assert_eq!(error.tries() as usize, tries);
        assert!(error.is_retryable(), "{error}");
        assert_eq!(error.to_string().contains("attempts"), tries > 1, "{error}");
    }
}

/// Returns the duration and the attempts of a read that never succeeds.
async fn failing_read(
    script: &Script,
    settings: impl FnOnce(ClientBuilder) -> ClientBuilder,
) -> (Duration, u32) {
    let client = script.configure(settings);
    let begun = tokio::time::Instant::now();
    let error = client.get("k").await.expect_err("never answered");
    (begun.elapsed(), error.tries())
}

#[tokio::test(start_paused = true)]
async fn call_ends_at_its_deadline() {
    let script = repeated(|| Step::NoResponse);
    let limits = |builder: ClientBuilder| builder.timeout(ms(2500)).try_timeout(ms(1000));
    let (took, tries) = failing_read(&script, limits).await;
    assert_eq!((took, tries), (ms(2500), 3));
}

#[tokio::test(start_paused = true)]
async fn silent_endpoints_leave_time_for_the_last_one() {
    let script = Script::new([Step::NoResponse, Step::NoResponse, found()]);
    let client = script.configure(|builder| {
        let two = builder.endpoint("http://a").endpoint("http://b");
        two.endpoint("http://c").timeout(ms(2000))
    });
    client.get("k").await.expect("the third answer");
    assert_eq!(script.waits(), [ms(800), ms(600)]);
}

/// Recovery waits for unresponsive nodes and for elections.
#[tokio::test(start_paused = true)]
async fn recover_is_sent_once_with_long_timeout() {
    let script = Script::new([Step::NoResponse]);
    let begun = tokio::time::Instant::now();
    let error = script.client().recover(&["n2"]).await;
    let error = error.expect_err("never answered");
    assert_eq!((begun.elapsed(), error.tries()), (ms(30_000), 1));
}

#[tokio::test(start_paused = true)]
async fn delays_past_the_deadline_are_skipped() {
    let script = repeated(|| problem(ErrorCode::LockTimeout));
    let (took, tries) = failing_read(&script, |builder| builder.timeout(ms(900))).await;
    assert_eq!((took, tries), (Duration::ZERO, 1));
}

#[tokio::test(start_paused = true)]
async fn attempt_timeout_applies_only_to_reads() {
    let limits = |builder: ClientBuilder| {
        let both = builder.endpoint("http://a").endpoint("http://b");
        both.timeout(ms(5000)).try_timeout(ms(1000))
    };
    let script = Script::new([Step::NoResponse, found()]);
    script
        .configure(limits)
        .get("k")
        .await
        .expect("the second answer");
    assert_eq!(
        (script.order(), script.waits()),
        ("ab".into(), vec![ms(1000)])
    );

    let script = Script::new([Step::NoResponse]);
    let begun = tokio::time::Instant::now();
    let error = script
        .configure(limits)
        .put("k", "v")
        .without_id()
        .await
        .expect_err("unknown");
    assert_eq!(begun.elapsed(), ms(5000));
    assert!(error.is_timeout() && !error.is_connect(), "{error}");
    assert!(
        error
            .to_string()
            .starts_with("http://a: no response within 5s"),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn timeout_names_the_servers_earlier_error() {
    let script = || Script::new([problem(ErrorCode::ShardUnavailable), Step::NoResponse]);
    let limits = |builder: ClientBuilder| {
        let both = builder.endpoint("http://a").endpoint("http://b");
        both.timeout(Duration::from_nanos(451_074_933))
    };
    let read = script().configure(limits).get("k").await.expect_err("late");
    let write = script().configure(limits).put("k", "v").without_id().await;
    let write = write.expect_err("late");
    for error in [&read, &write] {
        let expected = "http://b: no response within 451ms; another attempt got 503 shard_unavailable: scripted";
        assert!(error.to_string().starts_with(expected), "{error}");
        assert!(error.is_timeout() && error.problem().is_none());
    }
    assert_eq!(write.outcome(), Outcome::Unknown);
}

#[tokio::test(start_paused = true)]
async fn retry_after_is_respected() {
    let mut in_body = Problem::new(ErrorCode::Overloaded, "d");
    in_body.retry_after_ms = Some(3000);
    for step in [
        respond(503, &["retry-after: 3"], ""),
        respond_problem(&in_body),
    ] {
        let script = Script::new([step, found()]);
        script.client().get("k").await.expect("the second answer");
        // The client's own jittered delay is added.
        let wait = script.waits()[0];
        assert!((ms(3050)..=ms(3101)).contains(&wait), "{wait:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_retry_after_is_ignored() {
    for header in [
        "retry-after: Fri, 31 Dec 1999 23:59:59 GMT",
        "retry-after: -1",
        "retry-after: 99999999999999999999999",
    ] {
        let script = Script::new([respond(503, &[header], ""), found()]);
        script.client().get("k").await.expect("the second answer");
        let wait = script.waits()[0];
        assert!((ms(50)..=ms(101)).contains(&wait), "{header}: {wait:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn retry_after_is_capped() {
    let policy = RetryPolicy::default().max_retry_after(ms(700));
    for header in ["retry-after: 86400", "retry-after: 18446744073709551615"] {
        let script = Script::new([respond(503, &[header], ""), found()]);
        let client = script.configure(|builder| builder.retries(policy));
        client.get("k").await.expect("the second answer");
        let wait = script.waits()[0];
        assert!((ms(750)..=ms(801)).contains(&wait), "{wait:?}");
    }
}

/// Returns the delays of two calls of a client with this seed.
async fn waits_with(seed: u64) -> Vec<Duration> {
    let script = repeated(|| Step::NotSent);
    // Long enough to distinguish the jitter of two seeds in milliseconds.
    let policy = RetryPolicy::default()
        .min_delay(ms(1000))
        .max_delay(ms(60_000));
    let client = script.configure(|builder| {
        let patient = builder.timeout(Duration::from_secs(1000));
        patient.retries(policy).jitter_seed(seed)
    });
    for _ in 0..2 {
        client.get("k").await.expect_err("never answered");
    }
    script.waits()
}

#[tokio::test(start_paused = true)]
async fn same_seed_gives_same_delays() {
    let waits = waits_with(7).await;
    assert_eq!(waits, waits_with(7).await);
    assert_ne!(waits, waits_with(8).await);
    let (first_call, second_call) = (&waits[..5], &waits[6..]);
    assert_ne!(first_call, second_call, "each call has jitter of its own");
}

#[tokio::test(start_paused = true)]
async fn extreme_settings_are_accepted() {
    let policy = RetryPolicy::default()
        .max_retries(u32::MAX)
        .min_delay(Duration::MAX)
        .max_delay(Duration::MAX)
        .max_retry_after(Duration::MAX);
    let script = Script::new([
        respond(503, &["retry-after: 18446744073709551615"], ""),
        found(),
    ]);
    let client = script.configure(|builder| {
        let patient = builder.timeout(Duration::MAX).try_timeout(Duration::MAX);
        patient.connect_timeout(Duration::MAX).retries(policy)
    });
    client.get("k").await.expect("the second answer");
    assert!(script.waits()[0] >= Duration::from_hours(2));
}

#[tokio::test(start_paused = true)]
async fn dropped_call_sends_nothing_more() {
    let script = Script::new([Step::NoResponse, written()]);
    let client = script.client();
    let call = tokio::spawn(client.put("k", "v").into_future());
    while script.in_flight() == 0 {
        tokio::task::yield_now().await;
    }
    call.abort();
    assert!(call.await.expect_err("aborted").is_cancelled());
    assert_eq!(script.in_flight(), 0);
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert_eq!(script.steps_left(), 1, "nothing was sent afterwards");
}

#[tokio::test(start_paused = true)]
async fn unawaited_write_is_never_sent() {
    let script = Script::new([]);
    drop(script.client().put("k", "v"));
    drop(script.client().delete("k").into_future());
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert!(script.sent().is_empty());
}

/// A busy or suspended machine may wake the client after the deadline. An attempt without any time
/// left would report an unknown outcome, although the write was never sent.
#[tokio::test(start_paused = true)]
async fn late_wakeup_keeps_the_write_uncommitted() {
    let script = Script::new([problem(ErrorCode::Overloaded), Step::NoResponse]);
    let client = script.client();
    // Time passes while the client waits for its second attempt.
    let oversleep = async { tokio::time::advance(Duration::from_hours(1)).await };
    let (written, ()) = tokio::join!(client.put("k", "v").into_future(), oversleep);
    let error = written.expect_err("the time is over");
    assert_eq!(error.outcome(), Outcome::NotCommitted, "{error}");
    assert_eq!(error.code(), Some("overloaded"), "{error}");
    assert_eq!((script.sent().len(), error.tries()), (1, 1), "{error}");
}

#[tokio::test(start_paused = true)]
async fn writes_without_an_id_are_sent_once() {
    let script = repeated(|| Step::MaybeSent);
    let client = script.client();
    for error in [
        client.add("k", 1).without_id().await.expect_err("lost"),
        client
            .set_if_greater("k", 1)
            .without_id()
            .await
            .expect_err("lost"),
        client
            .append("k", "v")
            .without_id()
            .await
            .expect_err("lost"),
        client
            .set_ttl("k", ms(1_000))
            .without_id()
            .await
            .expect_err("lost"),
        client.persist("k").without_id().await.expect_err("lost"),
        client.list("k").delete_page().await.expect_err("lost"),
    ] {
        assert_eq!((error.outcome(), error.tries()), (Outcome::Unknown, 1));
    }
    assert_eq!(script.sent().len(), 6);
}
