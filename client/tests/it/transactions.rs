//! Transactions: their requests, their local state, and the recovery of unknown outcomes.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use bytes::Bytes;
use http::{Method, Request};
use trandb_client::{
    Client, Error, FailedCheck, Key, Operations, Outcome, Problem, RetryPolicy, TransactionBody,
    TransactionId, TransactionStatus, Write,
};
use trandb_common::{ErrorCode, wire::transaction as wire};

use crate::scripted::{Script, Sent, Step, found, problem, respond, respond_problem, version};

include!("memory.rs");

fn key(text: &str) -> Key {
    Key::new(text).expect("legal")
}

/// Decodes the body of a `POST /transactions`.
fn posted(sent: &Sent) -> wire::Request {
    assert_eq!(sent.request.uri().path(), "/transactions");
    assert_eq!(sent.request.headers()["content-type"], "application/cbor");
    minicbor_serde::from_slice(sent.request.body()).expect("CBOR")
}

fn committed(id: TransactionId) -> Step {
    let body = wire::Committed {
        id,
        outcome: wire::Decision::Committed,
        versions: [(key("a"), version("e1-9"))].into(),
        reads: Some(vec![]),
    };
    let body = minicbor_serde::to_vec(&body).expect("CBOR");
    respond(200, &["content-type: application/cbor"], body)
}

fn status(outcome: &str) -> Step {
    let body = format!(r#"{{"outcome":"{outcome}"}}"#);
    respond(200, &["content-type: application/json"], body)
}

fn conflict() -> Step {
    let mut problem = Problem::new(ErrorCode::Conflict, "scripted");
    problem.failed = Some(vec![FailedCheck {
        key: key("a"),
        expected: Some(version("e1-1")),
        actual: None,
    }]);
    respond_problem(&problem)
}

async fn copy_a_to_b(client: &Client) -> Result<(), Error> {
    client
        .transaction(|tx| async move {
            let value = tx.get("a").await?.unwrap_or_default();
            tx.put("b", value)
        })
        .await
}

#[tokio::test(start_paused = true)]
async fn commit_sends_checks_and_writes() {
    let script = Script::new([found(), committed(TransactionId(0))]);
    copy_a_to_b(&script.client()).await.expect("committed");
    let body = posted(&script.sent()[1]).check().expect("legal");
    assert_eq!(body.operations().checks[0].key, key("a"));
    assert_eq!(body.operations().checks[0].version, Some(version("e1-1")));
    let written = body.operations().writes[0].value().expect("a put");
    assert_eq!(written.as_bytes(), b"value");
    assert_eq!(
        (
            body.operations().checks.len(),
            body.operations().writes.len()
        ),
        (1, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn conflict_rereads_under_a_new_id() {
    let script = Script::new([found(), conflict(), found(), committed(TransactionId(0))]);
    copy_a_to_b(&script.client()).await.expect("committed");
    let sent = script.sent();
    assert_ne!(posted(&sent[1]).id, posted(&sent[3]).id);
    assert!(sent[2].at > sent[1].at, "there is a wait between");
}

/// The first attempt may have happened. The rejections of later ones do not say so.
#[tokio::test(start_paused = true)]
async fn unanswered_attempt_is_resolved_despite_later_rejections() {
    let tries = || {
        let refusals = (0..5).map(|_| problem(ErrorCode::Overloaded));
        [found(), Step::MaybeSent].into_iter().chain(refusals)
    };
    let happened = [status("committed"), committed(TransactionId(0))];
    let script = Script::new(tries().chain(happened));
    copy_a_to_b(&script.client()).await.expect("committed");

    let script = Script::new(tries().chain([status("not_committed")]));
    let error = copy_a_to_b(&script.client()).await.expect_err("aborted");
    assert_eq!(error.outcome(), Outcome::NotCommitted);
    assert!(error.transaction_id().is_some());
    assert_eq!(script.steps_left(), 0);

    // A permanent refusal stands once no earlier copy can commit.
    for (decision, code, outcome) in [
        (
            "not_committed",
            Some("not_an_integer"),
            Outcome::NotCommitted,
        ),
        ("in_progress", None, Outcome::Unknown),
    ] {
        let refusal = problem(ErrorCode::NotAnInteger);
        let script = Script::new([Step::MaybeSent, refusal, status(decision)]);
        let error = script.client().add("k", 1).await.expect_err("refused");
        assert_eq!((error.code(), error.outcome()), (code, outcome));
        assert!(!error.is_retryable(), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn conflict_retries_are_bounded() {
    let tries = || [found(), conflict()];
    let script = Script::new(tries().into_iter().chain(tries()).chain(tries()));
    let runs = AtomicUsize::new(0);
    let error = script
        .client()
        .transaction(|tx| {
            runs.fetch_add(1, Ordering::Relaxed);
            async move {
                tx.get("a").await?;
                tx.delete("b")
            }
        })
        .retries(RetryPolicy::none().max_retries(2))
        .await
        .expect_err("conflicts");
    assert!(error.is_conflict());
    assert_eq!(error.failed_checks()[0].key, key("a"));
    assert_eq!(error.outcome(), Outcome::NotCommitted);
    assert_eq!(runs.into_inner(), 3);
}

#[tokio::test(start_paused = true)]
async fn no_attempt_starts_after_the_timeout() {
    let script = Script::new([found(), conflict()]);
    let ran = script
        .client()
        .transaction(|tx| async move {
            tx.get("a").await?;
            tx.delete("b")
        })
        .timeout(Duration::ZERO)
        .await;
    assert!(ran.expect_err("no time").is_conflict());
}

#[tokio::test(start_paused = true)]
async fn caller_error_stops_the_transaction() {
    let script = Script::new([found()]);
    let ran: Result<(), Error> = script
        .client()
        .transaction(|tx| async move {
            tx.get("a").await?;
            tx.put("b", "1")?;
            tx.put("..", "not a key")
        })
        .await;
    assert_eq!(ran.expect_err("refused").code(), Some("invalid_key"));
    assert_eq!(script.sent().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn empty_commit_sends_no_request() {
    let script = Script::new([found()]);
    let client = script.client();
    client.begin().commit().await.expect("nothing to do");
    let read_one = client.begin();
    read_one.get("a").await.expect("a value");
    let committed = read_one.commit().await.expect("one read is of one moment");
    assert_eq!(committed.id(), None);
    assert_eq!(script.sent().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn read_only_transaction_checks_its_reads() {
    let script = Script::new([found(), found(), committed(TransactionId(0))]);
    let tx = script.client().begin();
    tx.get("a").await.expect("a value");
    tx.get("b").await.expect("a value");
    tx.commit().await.expect("committed");
    let body = posted(&script.sent()[2]).check().expect("legal");
    assert_eq!(
        (
            body.operations().checks.len(),
            body.operations().writes.len()
        ),
        (2, 0)
    );
}

#[tokio::test]
async fn transaction_reads_its_own_writes() {
    let client = Client::builder()
        .database("any")
        .transport(memory::Memory::default())
        .build();
    let client = client.expect("a client");
    client.put("a", "1").await.expect("written");
    let tx = client.begin();
    assert_eq!(tx.get("a").await.expect("read"), Some(Bytes::from("1")));
    client.put("a", "2").await.expect("written");
    assert_eq!(tx.get("a").await.expect("read"), Some(Bytes::from("1")));
    tx.put("a", "3").expect("legal");
    tx.delete("b").expect("legal");
    let seen = tx.get_many(["a", "b", "c"]).await.expect("read");
    assert_eq!(seen, [Some(Bytes::from("3")), None, None]);
    let error = tx.clone().commit().await.expect_err("a concurrent write");
    assert!(error.is_conflict());
    let error = tx.get("a").await.expect_err("it has ended");
    assert!(error.to_string().contains("already ended"), "{error}");
    assert_eq!(
        client.get("a").await.expect("read").expect("a value").value,
        "2"
    );
}

#[tokio::test]
async fn rollback_discards_writes() {
    let client = Client::builder()
        .database("any")
        .transport(memory::Memory::default())
        .build();
    let client = client.expect("a client");
    let tx = client.begin();
    tx.put("a", "1").expect("legal");
    let other = tx.clone();
    tx.rollback();
    assert!(other.put("a", "2").is_err());
    assert!(other.commit().await.is_err());
    assert!(client.get("a").await.expect("read").is_none());
}

fn write_a() -> TransactionBody {
    let write = Write::Put {
        key: key("a"),
        value: "1".try_into().expect("legal"),
    };
    TransactionBody::new(Operations {
        writes: vec![write],
        ..Operations::default()
    })
    .expect("legal")
}

#[tokio::test(start_paused = true)]
async fn lost_response_is_retried_under_same_id() {
    let script = Script::new([Step::MaybeSent, committed(TransactionId(0))]);
    let committed = script.client().commit(write_a()).await.expect("committed");
    assert_eq!(committed.version(&key("a")), Some(version("e1-9")));
    let sent = script.sent();
    assert_eq!(posted(&sent[0]), posted(&sent[1]));
}

/// After the timeout the client asks for a decision, and then for the response.
#[tokio::test(start_paused = true)]
async fn unanswered_transaction_is_resolved_by_abort() {
    for (outcome, then) in [("not_committed", 0), ("committed", 1)] {
        let again = (0..then).map(|_| committed(TransactionId(0)));
        let script = Script::new([Step::NoResponse, status(outcome)].into_iter().chain(again));
        let client = script.configure(|builder| {
            builder
                .timeout(Duration::from_secs(3))
                .retries(RetryPolicy::none())
        });
        let result = client.commit(write_a()).await;
        let sent = script.sent();
        let id = posted(&sent[0]).id.expect("an id");
        assert_eq!(sent[1].request.method(), Method::POST);
        assert_eq!(
            sent[1].request.uri().path(),
            format!("/transactions/{id}/abort")
        );
        match result {
            Ok(committed) => {
                assert_eq!(outcome, "committed");
                assert_eq!(committed.version(&key("a")), Some(version("e1-9")));
            }
            Err(error) => {
                assert_eq!(outcome, "not_committed");
                assert_eq!(error.outcome(), Outcome::NotCommitted);
                assert!(error.is_timeout() && error.is_retryable());
                assert_eq!(error.transaction_id(), Some(id));
                let text = error.to_string();
                assert!(
                    text.contains("was then aborted; the write did not happen"),
                    "{text}"
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn outcome_is_unknown_only_without_servers() {
    let script = Script::new([Step::MaybeSent, Step::NotSent]);
    let client = script.configure(|builder| builder.retries(RetryPolicy::none()));
    let error = client.commit(write_a()).await.expect_err("no server");
    assert_eq!(error.outcome(), Outcome::Unknown);
    assert_eq!(error.transaction_id(), posted(&script.sent()[0]).id);
}

#[tokio::test(start_paused = true)]
async fn next_commit_acknowledges_the_previous() {
    let script = Script::new([committed(TransactionId(0)), committed(TransactionId(0))]);
    let client = script.client();
    client.commit(write_a()).await.expect("committed");
    client.commit(write_a()).await.expect("committed");
    let sent = script.sent();
    let first = posted(&sent[0]);
    assert!(first.acknowledged.is_empty());
    let told = posted(&sent[1]).check_acknowledged().expect("legal");
    assert_eq!(told, [(first.id.expect("an id"), key("a"))]);
}

/// The server would run a late copy again if it had forgotten the outcome.
#[tokio::test(start_paused = true)]
async fn commit_with_an_unanswered_copy_is_never_acknowledged() {
    let retried = (vec![Step::MaybeSent], RetryPolicy::default());
    let resolved = (
        vec![Step::NoResponse, status("committed")],
        RetryPolicy::none(),
    );
    let hedged = (vec![Step::NoResponse], RetryPolicy::default());
    for (before, retries) in [retried, resolved, hedged] {
        let script = Script::new(
            before
                .into_iter()
                .chain([(); 2].map(|()| committed(TransactionId(0)))),
        );
        let client = script.configure(|builder| builder.retries(retries));
        client.commit(write_a()).await.expect("committed");
        client.commit(write_a()).await.expect("committed");
        assert!(
            posted(script.sent().last().expect("sent"))
                .acknowledged
                .is_empty()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn response_that_a_proxy_may_have_asked_for_twice_is_not_acknowledged() {
    for (delay_ms, is_acknowledged) in [(900, true), (1_000, false)] {
        let Step::Response(response) = committed(TransactionId(0)) else {
            panic!("a commit has a response");
        };
        let first = Step::DelayedResponse(Duration::from_millis(delay_ms), response);
        let script = Script::new([first, committed(TransactionId(0))]);
        let client = script.client();
        client.commit(write_a()).await.expect("committed");
        client.commit(write_a()).await.expect("committed");
        assert_ne!(
            posted(&script.sent()[1]).acknowledged.is_empty(),
            is_acknowledged
        );
    }
}

#[tokio::test(start_paused = true)]
async fn id_of_the_caller_is_never_acknowledged() {
    let script = Script::new([committed(TransactionId(7)), committed(TransactionId(0))]);
    let client = script.client();
    let first = client.commit_as(TransactionId(7), write_a()).await;
    first.expect("committed");
    client.commit(write_a()).await.expect("committed");
    assert!(posted(&script.sent()[1]).acknowledged.is_empty());
}

#[tokio::test(start_paused = true)]
async fn mismatched_response_is_rejected() {
    let client = Script::new([committed(TransactionId(0))]).client();
    let error = client.get_many(["a", "b"]).await.expect_err("no reads");
    assert!(error.to_string().contains("does not belong to"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn invalid_transaction_is_not_sent() {
    let client = Script::new([]).client();
    let error = client.get_many(["a", "b", "a"]).await.expect_err("twice");
    assert_eq!(error.code(), Some("duplicate_key"));
    let tx = client.begin();
    for n in 0..1025 {
        tx.put(format!("{n}"), "").expect("legal");
    }
    let error = tx.commit().await.expect_err("too many");
    assert_eq!(error.code(), Some("transaction_too_large"));
    assert_eq!(error.outcome(), Outcome::NotCommitted);
}

#[tokio::test(start_paused = true)]
async fn transaction_status_reports_the_outcome() {
    let script = Script::new([
        status("committed"),
        status("in_progress"),
        problem(ErrorCode::TransactionNotFound),
        problem(ErrorCode::RouteNotFound),
    ]);
    let client = script.client();
    let id = TransactionId(1);
    let ask = async || client.transaction_status(id).await;
    assert_eq!(
        ask().await.expect("known"),
        Some(TransactionStatus::Committed)
    );
    assert_eq!(
        ask().await.expect("known"),
        Some(TransactionStatus::InProgress)
    );
    assert_eq!(ask().await.expect("unknown"), None);
    assert_eq!(
        ask().await.expect_err("no such path").code(),
        Some("route_not_found")
    );
    assert_eq!(
        script.sent()[0].request.uri().path(),
        format!("/transactions/{id}")
    );
}

#[tokio::test(start_paused = true)]
async fn idempotent_write_is_retried_under_its_id() {
    let written = || respond(200, &["etag: \"e1-2\""], "");
    let script = Script::new([
        Step::MaybeSent,
        written(),
        problem(ErrorCode::OutcomeUnknown),
        respond(204, &[], ""),
    ]);
    let client = script.client();
    let new = client.put("a", "1").await.expect("written");
    assert_eq!(new, version("e1-2"));
    client.delete("a").await.expect("deleted");
    let id = |request: &Request<Bytes>| request.headers()["idempotency-key"].clone();
    let sent = script.sent();
    assert_eq!(id(&sent[0].request), id(&sent[1].request));
    assert_eq!(id(&sent[2].request), id(&sent[3].request));
    assert_ne!(id(&sent[0].request), id(&sent[2].request));
    let id = id(&sent[0].request);
    assert!(id.to_str().expect("text").parse::<TransactionId>().is_ok());
}

/// Only the answer `not_committed` to the abort proves that a write has not happened.
#[tokio::test(start_paused = true)]
async fn outcome_stays_unknown_without_proof() {
    let endings: [fn() -> Vec<Step>; 3] = [
        || vec![status("committed"), problem(ErrorCode::Overloaded)],
        || vec![status("in_progress")],
        || vec![problem(ErrorCode::Overloaded)],
    ];
    let client = |steps: Vec<Step>| {
        let script = Script::new([Step::MaybeSent].into_iter().chain(steps));
        script.configure(|builder| builder.retries(RetryPolicy::none()))
    };
    for ending in endings {
        let put = client(ending()).put("a", "1").await;
        let run = client(ending()).transaction(|tx| async move { tx.add("a", 1) });
        for error in [put.expect_err("lost"), run.await.expect_err("lost")] {
            assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
            assert!(error.transaction_id().is_some(), "{error}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn commit_checks_absent_keys_and_has_the_timeout() {
    let script = Script::new([problem(ErrorCode::KeyNotFound), committed(TransactionId(0))]);
    let client = script.configure(|builder| builder.timeout(Duration::from_secs(42)));
    copy_a_to_b(&client).await.expect("committed");
    let request = posted(&script.sent()[1]);
    assert_eq!(request.timeout_ms, Some(42_000));
    let body = request.check().expect("legal");
    let checks = body.operations().checks.iter();
    assert!(
        checks
            .map(|check| (check.key.as_str(), check.version))
            .eq([("a", None)])
    );
}

#[tokio::test(start_paused = true)]
async fn first_of_two_concurrent_reads_is_checked() {
    let newer = crate::scripted::response(200, &["etag: \"e1-2\""], "newer");
    let late = Step::DelayedResponse(Duration::from_secs(1), newer);
    let script = Script::new([late, found(), committed(TransactionId(0))]);
    let tx = script.client().begin();
    let reads = futures_util::future::try_join(tx.get("a"), tx.get("a")).await;
    let (slow, fast) = reads.expect("read");
    assert_eq!(slow, fast);
    tx.delete("b").expect("legal");
    tx.commit().await.expect("committed");
    let body = posted(&script.sent()[2]).check().expect("legal");
    assert_eq!(body.operations().checks[0].version, Some(version("e1-1")));
}

#[tokio::test(start_paused = true)]
async fn nothing_commits_while_work_is_under_way() {
    let script = Script::new([Step::NoResponse]);
    let forgotten = script.client().transaction(|tx| async move {
        tx.add("a", -1)?;
        tokio::spawn(async move { tx.add("b", 1) });
        Ok::<_, Error>(())
    });
    let error = forgotten.await.expect_err("half a transfer");
    assert!(error.to_string().contains("still in use"), "{error}");

    let tx = script.client().begin();
    tx.add("a", -1).expect("legal");
    let both = futures_util::future::try_join(tx.get("b"), tx.clone().commit());
    let error = both.await.expect_err("a read is in flight");
    assert!(error.to_string().contains("has not ended"), "{error}");
    assert_eq!(script.sent().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_sent_after_the_outcome_may_be_gone() {
    let hour = Duration::from_hours(1);
    for try_timeout in [Duration::from_secs(30), hour] {
        let script = Script::new([(); 200].map(|()| Step::NoResponse));
        let retries = RetryPolicy::default().max_retries(u32::MAX);
        let client = script.configure(|builder| {
            builder
                .timeout(hour)
                .try_timeout(try_timeout)
                .retries(retries)
        });
        let error = client.add("n", 1).await.expect_err("no response");
        assert!(!error.is_retryable(), "a second call has another id");
        let id = error.transaction_id().expect("an id");
        tokio::time::sleep(Duration::from_mins(5)).await;
        for error in [
            client
                .add("n", 1)
                .idempotent_as(id)
                .await
                .expect_err("too late"),
            client.abort_transaction(id).await.expect_err("too late"),
        ] {
            assert_eq!(
                (error.outcome(), error.is_retryable()),
                (Outcome::Unknown, false)
            );
        }
        let last = script.sent().pop().expect("sent");
        assert!(last.request.uri().path().ends_with("/abort"));
        assert!(last.at < Duration::from_mins(5));
    }
}

/// Older servers know this encoding alone.
#[tokio::test(start_paused = true)]
async fn commit_without_predicates_has_the_bytes_of_a_commit_request() {
    let script = Script::new([found(), committed(TransactionId(0))]);
    copy_a_to_b(&script.client()).await.expect("committed");
    let sent = script.sent().remove(1).request.into_body();
    let request: wire::CommitRequest = minicbor_serde::from_slice(&sent).expect("CBOR");
    assert_eq!(sent, minicbor_serde::to_vec(&request).expect("CBOR"));
}

#[tokio::test(start_paused = true)]
async fn transaction_without_a_key_is_acknowledged_at_its_prefix() {
    let script = Script::new([committed(TransactionId(0)), committed(TransactionId(0))]);
    let client = script.client();
    let (first, second) = (client.begin(), client.begin());
    first
        .delete_range(trandb_client::KeyRange::prefix("p/"))
        .expect("legal");
    first.commit().await.expect("committed");
    second.delete("a").expect("legal");
    second.commit().await.expect("committed");
    let acknowledged = posted(&script.sent()[1]).check_acknowledged();
    assert_eq!(acknowledged.expect("legal")[0].1, key("p/"));
}

#[tokio::test(start_paused = true)]
async fn unknown_outcome_is_retryable_only_under_an_id_of_the_caller() {
    let script = Script::new([(); 200].map(|()| Step::NoResponse));
    let client = script.configure(|builder| builder.retries(RetryPolicy::none()));
    let errors = [
        client.commit(write_a()).await.err(),
        client.put("a", "1").await.err(),
        client.commit_as(TransactionId(7), write_a()).await.err(),
    ];
    let verdicts = errors.map(|error| error.map(|it| (it.outcome(), it.is_retryable())));
    assert_eq!(
        verdicts,
        [false, false, true].map(|it| Some((Outcome::Unknown, it)))
    );
}

#[tokio::test(start_paused = true)]
async fn commit_inside_the_function_of_a_transaction_sends_nothing() {
    let script = Script::new([committed(TransactionId(0))]);
    let client = script.client();
    let run = client.transaction(|tx| async move {
        tx.put("a", "1")?;
        tx.commit().await
    });
    let error = run.await.expect_err("refused");
    assert_eq!(
        (error.outcome(), script.sent().len()),
        (Outcome::NotCommitted, 0)
    );
}
