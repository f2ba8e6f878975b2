//! Locks: their requests, and the moment at which a holder gives up. Time is paused.

use std::{future::pending, iter::repeat_with, time::Duration};

use tokio::time::{Instant, sleep};
use trandb_client::{Client, Lock, RetryPolicy};
use trandb_common::ErrorCode;

use crate::scripted::{
    Script, Step, change, closing, problem, ready, respond, response, silent_after, written,
};

const TTL: Duration = Duration::from_secs(30);

/// The time to live without the holder's margin for the server's clock.
const SAFE_TIME: Duration = Duration::from_millis(29_400);

/// The time between the start of a successful request and the next renewal.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);

const DELAY: Duration = Duration::from_secs(2);

fn free() -> Step {
    problem(ErrorCode::KeyNotFound)
}

fn taken() -> Step {
    respond(200, &["etag: \"e1-1\"", "content-length: 0"], "")
}

fn done() -> Step {
    respond(204, &[], "")
}

/// Returns a client without retries, whose calls outlast a lock.
fn client(script: &Script) -> Client {
    script.configure(|builder| builder.retries(RetryPolicy::none()).timeout(4 * TTL))
}

fn client_of_two(script: &Script) -> Client {
    script.configure(|builder| builder.endpoint("http://a").endpoint("http://b"))
}

/// Acquires a lock by two requests. The later ones get `steps`.
async fn acquire(steps: impl IntoIterator<Item = Step>) -> (Script, Lock) {
    let script = Script::of_locks([free(), written()].into_iter().chain(steps));
    let lock = client(&script).lock("lock", TTL).await.expect("free");
    (script, lock)
}

/// Holds a lock during endless work. Returns the time from `start` until the work was dropped.
async fn held_for(mut lock: Lock, start: Instant) -> Duration {
    assert_eq!(lock.hold(pending::<()>()).await, None);
    start.elapsed()
}

#[tokio::test(start_paused = true)]
async fn no_work_begins_after_a_refused_renewal() {
    for refusal in [free(), problem(ErrorCode::PreconditionFailed)] {
        let (_script, mut lock) = acquire([refusal]).await;
        assert!(!lock.renew().await.expect("answered"));
        assert_eq!(lock.hold(async {}).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn every_request_has_its_condition() {
    let script = Script::of_locks([free(), written(), done(), done()]);
    let lock = client(&script)
        .lock("l", Duration::from_millis(1_001))
        .await;
    let lock = lock.expect("free");
    assert!(lock.renew().await.expect("renewed"));
    assert!(lock.release().await.expect("released"));

    let sent = script.sent();
    let requests = sent.iter().map(|sent| {
        let (request, names) = (&sent.request, ["if-match", "if-none-match", "ttl"]);
        let headers = names.map(|name| request.headers().get(name));
        let headers = headers.map(|value| value.map_or("-", |value| value.to_str().expect("text")));
        format!(
            "{} {} {}",
            request.method(),
            request.uri(),
            headers.join(" ")
        )
    });
    assert_eq!(
        requests.collect::<Vec<_>>(),
        [
            "HEAD /keys/l - - -",
            "PUT /keys/l - * 2",
            "POST /keys/l/ttl \"e1-2\" - 2",
            "DELETE /keys/l \"e1-2\" - -",
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn lost_responses_are_recovered_by_id() {
    let script = Script::of_locks([free(), Step::MaybeSent, written(), Step::MaybeSent, done()]);
    let lock = script.client().try_lock("lock", TTL).await;
    let lock = lock.expect("answered").expect("free");
    assert!(lock.release().await.expect("answered"));
}

/// Waits for a lock while the server responds by `steps`, and then lets it win. Returns the time that this took.
async fn wait_through(steps: impl IntoIterator<Item = Step>) -> (Script, Duration) {
    let (script, start) = (
        Script::of_locks(steps.into_iter().chain([free(), written()])),
        Instant::now(),
    );
    drop(client(&script).lock("lock", TTL).await.expect("free"));
    assert_eq!(script.steps_left(), 0);
    (script, start.elapsed())
}

#[tokio::test(start_paused = true)]
async fn release_before_the_watch_begins_is_not_missed() {
    let (script, waited) = wait_through([taken(), silent_after(ready("r0"))]).await;
    assert_eq!(waited, Duration::ZERO);
    assert_eq!(script.sent()[1].request.uri(), "/watch?key=lock");
}

#[tokio::test(start_paused = true)]
async fn waiter_tries_after_each_deletion_and_after_no_put() {
    let put = change("p1").replace("delete", "put");
    let watch = silent_after(ready("r0") + &put + &change("d2") + &put + &change("d3"));
    let lost_race = [free(), problem(ErrorCode::PreconditionFailed)];
    let (_, waited) = wait_through([taken(), watch, taken()].into_iter().chain(lost_race)).await;
    assert!(waited <= Duration::from_millis(50), "one backoff");

    // Without a deletion only the read every five seconds remains.
    let (_, waited) = wait_through([taken(), silent_after(ready("r0") + &put), taken()]).await;
    assert_eq!(waited, Duration::from_secs(5));
}

#[tokio::test(start_paused = true)]
async fn waiter_polls_without_a_watch() {
    let watches = [
        vec![problem(ErrorCode::RouteNotFound)],
        vec![problem(ErrorCode::Forbidden)],
        vec![problem(ErrorCode::Overloaded)],
        vec![Step::NotSent],
        vec![Step::NoResponse],
        vec![
            closing(ready("r0")),
            taken(),
            problem(ErrorCode::CursorExpired),
        ],
    ];
    for watch in watches {
        let polls = repeat_with(taken).take(40);
        let (script, _) = wait_through([taken()].into_iter().chain(watch).chain(polls)).await;
        let (waits, expected) = (
            script.waits(),
            Duration::from_millis(1)..=Duration::from_millis(401),
        );
        assert!(
            waits[3..40].iter().all(|wait| expected.contains(wait)),
            "{waits:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn errors_are_no_answers() {
    let refusal = || problem(ErrorCode::Overloaded);
    for steps in [vec![refusal()], vec![free(), refusal()]] {
        let error = client(&Script::of_locks(steps)).lock("lock", TTL).await;
        assert_eq!(error.expect_err("refused").code(), Some("overloaded"));
    }
    let (_, lock) = acquire([refusal(), refusal()]).await;
    lock.renew().await.expect_err("refused");
    lock.release().await.expect_err("refused");
}

#[tokio::test(start_paused = true)]
async fn fencing_token_grows_with_epoch_then_counter() {
    let mut tokens = Vec::new();
    for version in [
        "e1-1",
        "e1-2",
        "e1-ffffffffffffffff",
        "e2-1",
        "e100000000-1",
    ] {
        let script =
            Script::of_locks([free(), respond(200, &[&format!("etag: \"{version}\"")], "")]);
        let lock = client(&script).lock("lock", TTL).await.expect("free");
        tokens.push(lock.fencing_token());
    }
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}

/// The server may have counted the time to live from the moment at which the request was sent.
#[tokio::test(start_paused = true)]
async fn time_counts_from_the_request_not_its_response() {
    let silence = || repeat_with(|| Step::NoResponse).take(10);
    let start = Instant::now();
    let late = Step::DelayedResponse(DELAY, response(200, &["etag: \"e1-2\""], ""));
    let script = Script::of_locks([free(), late].into_iter().chain(silence()));
    let lock = client(&script).lock("lock", TTL).await.expect("free");
    assert_eq!(held_for(lock, start).await, SAFE_TIME);

    let start = Instant::now();
    let late = Step::DelayedResponse(DELAY, response(204, &[], ""));
    let (_, lock) = acquire([late].into_iter().chain(silence())).await;
    assert_eq!(held_for(lock, start).await, RENEWAL_INTERVAL + SAFE_TIME);
}

#[tokio::test(start_paused = true)]
async fn failed_renewals_do_not_extend_the_time() {
    let failures: [fn() -> Step; 3] = [
        || Step::NotSent,
        || Step::MaybeSent,
        || problem(ErrorCode::OutcomeUnknown),
    ];
    for failure in failures {
        let start = Instant::now();
        let (_, lock) = acquire(repeat_with(failure).take(200)).await;
        assert_eq!(held_for(lock, start).await, SAFE_TIME);
    }
}

#[tokio::test(start_paused = true)]
async fn work_outlasts_a_node_that_hangs() {
    for seconds in 1..=20 {
        let ttl = Duration::from_secs(seconds);
        let script = Script::of_locks([free(), written(), Step::NoResponse]);
        script.extend(repeat_with(done).take(9));
        let mut lock = client_of_two(&script)
            .lock("lock", ttl)
            .await
            .expect("free");
        assert_eq!(lock.hold(sleep(2 * ttl)).await, Some(()), "{seconds}");

        // Under a session, either the renewal or the check of the key hangs.
        for position in [3, 4] {
            let body = format!(r#"{{"session":"0000000000000001{seconds:016x}","ttl":{seconds}}}"#);
            let live = || respond(200, &["etag: \"e1-2\"", "content-length: 0"], body.clone());
            let mut steps = vec![live(), free(), written()];
            steps.extend(repeat_with(live).take(20));
            steps.insert(position, Step::NoResponse);
            let client = client_of_two(&Script::of_locks(steps));
            let session = client.open_session(ttl).await.expect("opened");
            let mut lock = session.lock("lock").await.expect("free");
            assert_eq!(lock.hold(sleep(2 * ttl)).await, Some(()), "{seconds}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn work_outlasts_failed_renewals() {
    let failures = repeat_with(|| Step::MaybeSent).take(20);
    let (_, mut lock) = acquire(failures.chain(repeat_with(done).take(20))).await;
    assert_eq!(lock.hold(sleep(5 * TTL)).await, Some(()));
}

#[tokio::test(start_paused = true)]
async fn work_ends_at_the_first_refused_renewal() {
    for code in [ErrorCode::PreconditionFailed, ErrorCode::KeyNotFound] {
        let start = Instant::now();
        let (_, lock) = acquire([problem(code)]).await;
        assert_eq!(held_for(lock, start).await, RENEWAL_INTERVAL, "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn work_does_not_begin_after_the_time() {
    let (_, mut lock) = acquire([Step::NoResponse, Step::NoResponse, Step::NoResponse]).await;
    sleep(SAFE_TIME).await;
    assert_eq!(lock.hold(async {}).await, None);
}

#[tokio::test(start_paused = true)]
async fn waiter_polls_often_at_first_and_backs_off() {
    let refused = [taken(), problem(ErrorCode::RouteNotFound)];
    let (script, _) = wait_through(refused.into_iter().chain(repeat_with(taken).take(10))).await;
    let waits = script.waits();
    assert!(waits[1] * 4 < waits[10], "{waits:?}");
}

/// Otherwise the waiter would wait for its own key, and keep it alive.
#[tokio::test(start_paused = true)]
async fn waiter_under_a_session_settles_its_unanswered_put() {
    let live = || {
        respond(
            200,
            &[],
            r#"{"session":"0000000000000001000000000000001e","ttl":30}"#,
        )
    };
    let waits = [live(), taken(), silent_after(ready("r0")), free()];
    let outage = [Step::MaybeSent, Step::NotSent, Step::NotSent];
    let own = respond(200, &["etag: \"e1-2\"", "content-length: 0"], "");
    let settles = [
        respond(200, &[], r#"{"outcome":"committed"}"#),
        written(),
        live(),
        own,
    ];
    let script = Script::of_locks(waits.into_iter().chain(outage).chain(settles));
    let session = client(&script).open_session(TTL).await.expect("opened");
    assert!(session.lock("lock").await.expect("its own").is_held());
    let sent = script.sent();
    assert_eq!(sent[4].request.headers(), sent[8].request.headers());
    assert_eq!(script.steps_left(), 0);
}

#[tokio::test(start_paused = true)]
async fn block_reports_its_own_error_before_a_lost_lock() {
    for (key, time, is_lost) in [("k", DELAY, true), ("k", TTL, true), ("", DELAY, false)] {
        let refusals = repeat_with(|| problem(ErrorCode::PreconditionFailed)).take(2);
        let client = client(&Script::of_locks(
            [free(), written()].into_iter().chain(refusals),
        ));
        let task = tokio::spawn(async move {
            let work = async |_: &Lock| {
                sleep(time).await;
                client.begin().delete(key.to_owned())
            };
            client.with_lock("lock", TTL, work).await
        });
        let error = task.await.expect("no panic").expect_err("lost");
        assert_eq!(error.is_lock_lost(), is_lost, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn lock_whose_response_outlasts_its_time_is_confirmed() {
    for (renewal, is_held) in [
        (done(), Some(true)),
        (problem(ErrorCode::PreconditionFailed), None),
    ] {
        let ttl = Duration::from_secs(1);
        let late = Step::DelayedResponse(2 * ttl, response(200, &["etag: \"e1-2\""], ""));
        let script = Script::of_locks([free(), late, renewal]);
        let lock = client(&script)
            .try_lock("lock", ttl)
            .await
            .expect("answered");
        assert_eq!(lock.map(|lock| lock.is_held()), is_held);
    }
}
