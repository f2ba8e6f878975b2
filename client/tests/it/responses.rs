//! Interpretation of each response, over a scripted transport.

use std::error::Error as _;

use bytes::Bytes;
use http::{Method, StatusCode};
use trandb_client::{Client, Error, InvalidKey, Key, Outcome, Problem, RetryPolicy};
use trandb_common::{ErrorCode, limits::VALUE_BYTES_MAX};

use crate::scripted::{
    Script, Step, found, problem, proxy_error, respond, respond_problem, response, version, written,
};

/// A client without retries whose request gets `step`.
fn client(step: Step) -> (Script, Client) {
    let script = Script::new([step]);
    let client = script.configure(|builder| {
        let builder = builder.endpoint("http://a");
        builder.retries(RetryPolicy::none())
    });
    (script, client)
}

async fn put(step: Step) -> Error {
    let (script, client) = client(step);
    let error = client
        .put("k", "v")
        .without_id()
        .await
        .expect_err("an error");
    assert_eq!((script.sent().len(), error.tries()), (1, 1), "{error}");
    error
}

async fn get(step: Step) -> Error {
    let (_, client) = client(step);
    client.get("k").await.expect_err("an error")
}

#[tokio::test]
async fn get_returns_bytes_and_version() {
    let (script, client) = client(respond(200, &["etag: \"e3-1f4\""], &b"\0\xff"[..]));
    let entry = client.get("a/b").await.expect("answer").expect("a value");
    assert_eq!(entry.value, &b"\0\xff"[..]);
    assert_eq!(entry.version, version("e3-1f4"));
    let sent = &script.sent()[0].request;
    assert_eq!(
        (sent.method(), sent.uri().to_string()),
        (&Method::GET, "/keys/a%2Fb".into())
    );
    assert!(sent.body().is_empty());
}

#[tokio::test]
async fn missing_key_is_no_error() {
    let (_, client) = client(problem(ErrorCode::KeyNotFound));
    assert_eq!(client.get("k").await.expect("answer"), None);
}

#[tokio::test]
async fn any_other_404_is_an_error() {
    let error = get(problem(ErrorCode::RouteNotFound)).await;
    assert_eq!(error.code(), Some("route_not_found"));
    let error = get(proxy_error(404)).await;
    assert_eq!(error.status(), Some(StatusCode::NOT_FOUND));
    assert_eq!((error.code(), error.is_retryable()), (None, false));
}

#[tokio::test]
async fn value_without_version_is_rejected() {
    for headers in [
        &[][..],
        &["etag: e1-1"],
        &["etag: W/\"e1-1\""],
        &["etag: \"5f3-abc\""],
        &["etag: \""],
    ] {
        let error = get(respond(200, headers, "v")).await;
        assert_eq!(error.status(), Some(StatusCode::OK), "{headers:?}");
        assert!(error.to_string().contains("no version"), "{error}");
        assert!(!error.is_retryable(), "{headers:?}");
    }
}

#[tokio::test]
async fn oversized_value_in_response_is_rejected() {
    let etag = &["etag: \"e1-1\""];
    let (_, client) = client(respond(200, etag, vec![0; VALUE_BYTES_MAX]));
    assert!(client.get("k").await.expect("answer").is_some());
    let error = get(respond(200, etag, vec![0; VALUE_BYTES_MAX + 1])).await;
    assert!(error.to_string().contains("4 MiB"), "{error}");
}

#[tokio::test]
async fn stat_returns_version_and_size() {
    let (script, client) = client(respond(200, &["etag: \"e1-1\"", "content-length: 5"], ""));
    let stat = client.stat("k").await.expect("answer").expect("a value");
    assert_eq!((stat.version, stat.size), (version("e1-1"), 5));
    assert_eq!(script.sent()[0].request.method(), Method::HEAD);
}

#[tokio::test]
async fn stat_detects_missing_key_by_content_type() {
    for content_type in [
        "content-type: application/problem+json",
        "content-type: Application/Problem+JSON; charset=utf-8",
    ] {
        let (_, client) = client(respond(404, &[content_type], ""));
        assert_eq!(client.stat("k").await.expect("answer"), None);
    }
    for step in [
        respond(404, &[], ""),
        respond(404, &["content-type: text/html"], ""),
        respond(200, &["etag: \"e1-1\""], ""),
        respond(200, &["etag: \"e1-1\"", "content-length: many"], ""),
        respond(200, &["content-length: 5"], ""),
    ] {
        let (_, client) = client(step);
        let error = client.stat("k").await.expect_err("an error");
        assert_eq!(error.outcome(), Outcome::NotCommitted, "{error}");
    }
}

#[tokio::test]
async fn refusal_without_a_body_or_of_a_watch_names_the_key() {
    let (_, head) = client(respond(
        403,
        &["content-type: application/problem+json"],
        "",
    ));
    let (_, watch) = client(problem(ErrorCode::Forbidden));
    for error in [head.stat("k").await.err(), watch.watch_key("k").await.err()] {
        let error = error.expect("a refusal");
        assert_eq!(error.code(), Some("forbidden"), "{error}");
        assert!(error.to_string().contains("the key \"k\""), "{error}");
    }
}

#[tokio::test]
async fn put_sends_bytes_and_returns_version() {
    let (script, client) = client(written());
    let made = client
        .put("k", &b"\0\xff"[..])
        .without_id()
        .await
        .expect("written");
    assert_eq!(made, version("e1-2"));
    let sent = &script.sent()[0].request;
    assert_eq!(
        (sent.method(), sent.body()),
        (&Method::PUT, &Bytes::from_static(b"\0\xff"))
    );
    assert_eq!(sent.headers()["content-type"], "application/octet-stream");
    assert_eq!(sent.headers().len(), 1, "{:?}", sent.headers());
}

#[tokio::test]
async fn last_condition_is_sent_as_header() {
    let script = Script::new([written(), written(), written(), respond(204, &[], "")]);
    let client = script.client();
    let v = version("e1-1");
    client.put("k", "v").if_version(v).await.expect("written");
    client.put("k", "v").if_absent().await.expect("written");
    let last = client.put("k", "v").if_absent().if_version(v);
    last.await.expect("written");
    client.delete("k").if_version(v).await.expect("deleted");
    let conditions: Vec<_> = script
        .sent()
        .iter()
        .map(|sent| {
            let headers = sent.request.headers();
            let text = |name| {
                headers
                    .get(name)
                    .map(|value| value.to_str().expect("text").to_owned())
            };
            (text("if-match"), text("if-none-match"))
        })
        .collect();
    let matches = (Some("\"e1-1\"".to_owned()), None);
    assert_eq!(
        conditions,
        [
            matches.clone(),
            (None, Some("*".to_owned())),
            matches.clone(),
            matches
        ]
    );
}

#[tokio::test]
async fn success_without_version_leaves_outcome_unknown() {
    for step in [
        respond(200, &[], ""),
        respond(200, &["etag: W/\"e1-1\""], ""),
        respond(
            200,
            &["etag: \"garbage\""],
            "<html>Welcome to the hotel</html>",
        ),
        respond(201, &["etag: \"e1-1\""], ""),
        respond(204, &[], ""),
    ] {
        let error = put(step).await;
        assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
        assert!(!error.is_retryable(), "{error}");
        assert!(error.to_string().contains("the write happened"), "{error}");
        assert!(error.status().expect("status").is_success());
    }
}

#[tokio::test]
async fn delete_accepts_only_204() {
    let (script, deleting) = client(respond(204, &[], ""));
    deleting.delete("k").without_id().await.expect("deleted");
    assert_eq!(script.sent()[0].request.method(), Method::DELETE);
    let (_, deleting) = client(respond(200, &[], "deleted"));
    let error = deleting
        .delete("k")
        .without_id()
        .await
        .expect_err("not the contract");
    assert_eq!(error.outcome(), Outcome::Unknown);
}

#[tokio::test]
async fn errors_report_the_server_code_and_outcome() {
    for code in ErrorCode::ALL {
        let error = put(problem(code)).await;
        assert_eq!(error.outcome(), code.outcome(), "{code}");
        assert_eq!(error.code(), Some(code.as_str()));
        assert_eq!(
            error.status().map(|s| s.as_u16()),
            Some(code.status()),
            "{code}"
        );
        assert_eq!(error.problem(), Some(&Problem::new(code, "scripted")));
        let certain = code.outcome() == Outcome::NotCommitted;
        assert_eq!(error.is_retryable(), certain && code.retryable(), "{code}");
        let text = error.to_string();
        assert!(
            text.starts_with(&format!("{} {code}: scripted; ", code.status())),
            "{text}"
        );
        assert_eq!(text.contains("the write did not happen"), certain, "{text}");
        assert_eq!(
            text.contains("may be retried"),
            error.is_retryable(),
            "{text}"
        );
    }
}

#[tokio::test]
async fn conflict_reports_current_version() {
    let failed = || Problem::new(ErrorCode::PreconditionFailed, "d");
    let now = version("e1-9");
    let error = put(respond_problem(&failed().with_current_version(Some(now)))).await;
    assert!(error.is_conflict());
    assert_eq!(error.current_version(), Some(now));
    let error = put(respond_problem(&failed().with_current_version(None))).await;
    assert!(error.is_conflict());
    assert_eq!(error.current_version(), None);
    assert!(put(problem(ErrorCode::Conflict)).await.is_conflict());
    assert!(!put(problem(ErrorCode::LockTimeout)).await.is_conflict());
    assert!(!put(proxy_error(412)).await.is_conflict(), "a proxy's 412");
}

#[tokio::test]
async fn foreign_errors_leave_write_outcome_unknown() {
    let wrong_status = {
        let mut problem = Problem::new(ErrorCode::LockTimeout, "d");
        problem.status = 507;
        let body = serde_json::to_vec(&problem).expect("JSON");
        respond(503, &["content-type: application/problem+json"], body)
    };
    let cut = respond(
        503,
        &["content-type: application/problem+json"],
        "{\"type\":",
    );
    let of_another_api = respond(
        503,
        &["content-type: application/problem+json"],
        r#"{"type":"about:blank","title":"Unavailable","status":503}"#,
    );
    let json = respond(503, &["content-type: application/json"], {
        serde_json::to_vec(&Problem::new(ErrorCode::LockTimeout, "d")).expect("JSON")
    });
    let of_a_gateway = respond(
        409,
        &["content-type: application/problem+json"],
        r#"{"type":"about:blank","title":"t","status":409,"detail":"d","code":"conflict"}"#,
    );
    let statuses = [301, 307, 400, 404, 408, 413, 429, 500, 502, 503, 504, 507];
    let steps = [wrong_status, cut, of_another_api, json, of_a_gateway]
        .into_iter()
        .chain(statuses.map(proxy_error));
    for step in steps {
        let error = put(step).await;
        assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
        assert!(!error.is_retryable(), "{error}");
        assert!(error.problem().is_none());
        assert!(error.to_string().contains("is unknown"), "{error}");
    }
}

#[tokio::test]
async fn unknown_error_code_is_accepted() {
    let mut newer = Problem::new(ErrorCode::LockTimeout, "d");
    newer.code = "lease_lost".into();
    let error = put(respond_problem(&newer)).await;
    assert_eq!(error.code(), Some("lease_lost"));
    assert!(error.is_retryable());
    assert_eq!(error.outcome(), Outcome::NotCommitted);
}

#[tokio::test]
async fn failed_read_is_not_committed() {
    for step in [
        proxy_error(502),
        Step::MaybeSent,
        problem(ErrorCode::OutcomeUnknown),
    ] {
        let error = get(step).await;
        assert_eq!(error.outcome(), Outcome::NotCommitted, "{error}");
        assert!(error.is_retryable(), "{error}");
        assert!(!error.to_string().contains("the write"), "{error}");
    }
}

#[tokio::test]
async fn control_characters_in_errors_are_escaped() {
    let error = put(respond_problem(&Problem::new(
        ErrorCode::InvalidKey,
        "a\u{1b}[2Jb",
    )))
    .await;
    let text = error.to_string();
    assert!(text.contains(r"a\u{1b}[2Jb"), "{text}");
    assert!(!text.contains('\u{1b}'));
}

#[tokio::test]
async fn error_text_is_one_sentence() {
    let problem = Problem::new(ErrorCode::MemoryFull, "Nothing was changed.");
    let error = put(respond_problem(&problem)).await;
    assert_eq!(
        error.to_string(),
        "507 memory_full: Nothing was changed; the write did not happen"
    );
}

#[tokio::test]
async fn connection_error_source_appears_once() {
    let error = put(Step::NotSent).await;
    assert!(error.is_connect());
    assert_eq!(
        error.to_string(),
        "http://a: no connection to the server; the write did not happen and may be retried"
    );
    let source = error.source().expect("a source");
    assert_eq!(source.to_string(), "scripted refusal");
}

#[tokio::test]
async fn invalid_keys_are_rejected_before_sending() {
    let script = Script::new([]);
    let client = script.client();
    let long = "x".repeat(1025);
    for (key, code) in [
        ("", "invalid_key"),
        (".", "invalid_key"),
        ("..", "invalid_key"),
        (long.as_str(), "key_too_long"),
    ] {
        let errors = [
            client.get(key).await.map(|_| ()).expect_err("illegal"),
            client.stat(key).await.map(|_| ()).expect_err("illegal"),
            client.put(key, "v").await.map(|_| ()).expect_err("illegal"),
            client.delete(key).await.expect_err("illegal"),
            client
                .list("")
                .after(key)
                .await
                .map(|_| ())
                .expect_err("illegal"),
        ];
        for error in errors {
            assert_eq!(error.code(), Some(code), "{key:?}");
            assert_eq!(error.outcome(), Outcome::NotCommitted);
            assert_eq!((error.is_retryable(), error.tries()), (false, 0));
            assert!(
                error.to_string().starts_with("nothing was sent: "),
                "{error}"
            );
        }
    }
    let error = client.get(&b"\xff"[..]).await.expect_err("not UTF-8");
    assert_eq!(error.code(), Some("invalid_utf8"));
    assert!(script.sent().is_empty());
}

#[tokio::test]
async fn oversized_values_are_rejected_before_sending() {
    let script = Script::new([written()]);
    let client = script.client();
    let error = client.put("k", vec![0; VALUE_BYTES_MAX + 1]).await;
    let error = error.expect_err("too large");
    assert_eq!(error.code(), Some("value_too_large"));
    assert_eq!(error.outcome(), Outcome::NotCommitted);
    assert!(script.sent().is_empty());
    let largest = client.put("k", vec![0; VALUE_BYTES_MAX]).await;
    largest.expect("4 MiB are legal");
    assert_eq!(script.sent()[0].request.body().len(), VALUE_BYTES_MAX);
}

#[tokio::test]
async fn keys_convert_from_common_types() {
    let key = Key::new("k").expect("legal");
    let script = Script::new(std::iter::repeat_with(found).take(5));
    let client = script.client();
    client.get(&key).await.expect("answer");
    client.get(key).await.expect("answer");
    client.get(String::from("k")).await.expect("answer");
    client.get(&String::from("k")).await.expect("answer");
    client.get(&b"k"[..]).await.expect("answer");
    assert!(
        script
            .sent()
            .iter()
            .all(|sent| sent.request.uri() == "/keys/k")
    );
    let _: InvalidKey = Key::new("").expect_err("empty");
}

#[tokio::test]
async fn limits_come_from_the_server() {
    let body = br#"{"key_bytes_max":1024,"value_bytes_max":4194304,"lock_wait_ms_max":1000,
        "list_limit_default":100,"list_limit_max":1000,"memory_bytes_max":7,
        "in_flight_bytes_max":8,"connections_max":9,"added_later":true}"#;
    let (script, asking) = client(respond(200, &[], &body[..]));
    let limits = asking.limits().await.expect("limits");
    assert_eq!((limits.memory_bytes_max, limits.connections_max), (7, 9));
    assert_eq!(script.sent()[0].request.uri(), "/limits");
    let (_, asking) = client(respond(200, &[], "<html>"));
    let error = asking.limits().await.expect_err("not JSON");
    assert!(error.source().is_some(), "{error}");
}

#[tokio::test]
async fn cluster_returns_the_server_status() {
    let body = br#"{"clustered":true,"ready":true,"cluster":"c0ffee","node":4,"map_version":2,
        "members":[],"groups":[],"added_later":true}"#;
    let (script, asking) = client(respond(200, &[], &body[..]));
    let cluster = asking.cluster().await.expect("a cluster");
    assert_eq!((cluster.clustered, cluster.node), (true, Some(4)));
    assert_eq!(script.sent()[0].request.uri(), "/cluster");
    let (_, asking) = client(respond(200, &[], "<html>"));
    let error = asking.cluster().await.expect_err("not JSON");
    assert!(error.source().is_some(), "{error}");
}

#[tokio::test]
async fn readiness_is_checked_without_retries() {
    for (step, ready) in [
        (respond(200, &[], "ready"), true),
        (problem(ErrorCode::NotReady), false),
        (proxy_error(503), false),
    ] {
        let script = Script::new([step]);
        let client = script.configure(|builder| builder.endpoint("http://a").endpoint("http://b"));
        assert_eq!(client.is_ready().await.expect("an answer"), ready);
        assert_eq!(script.sent()[0].request.uri(), "/readyz");
    }
    for step in [proxy_error(404), Step::NotSent, Step::MaybeSent] {
        let script = Script::new([step]);
        let error = script.client().is_ready().await.expect_err("no answer");
        assert_eq!(error.tries(), 1);
    }
}

#[test]
fn invalid_settings_are_rejected() {
    let error = Client::connect("localhost:8080").expect_err("no scheme");
    assert_eq!(error.outcome(), Outcome::NotCommitted);
    let reason = error.source().expect("a reason").to_string();
    assert!(reason.contains("http://"), "{reason}");
    let no_time = Client::builder().timeout(std::time::Duration::ZERO).build();
    assert!(no_time.is_err());
}

#[test]
fn scripted_response_has_its_headers() {
    let made = response(200, &["etag: \"x\""], "");
    assert_eq!(made.headers()["etag"], "\"x\"");
}

#[tokio::test]
async fn json_is_never_changed_silently() {
    let (_, client) = client(respond(200, &["etag: \"e1-1\""], "\"text\""));
    client.get_json::<u32>("k").await.expect_err("no number");
    let nested = |number: f32| {
        [std::collections::BTreeMap::from([(
            "k",
            (u128::MAX, Ok::<_, ()>(vec![Some(number), None])),
        )])]
    };
    for number in [1.5, f32::NAN, f32::NEG_INFINITY] {
        assert_eq!(
            client.put_json("k", &nested(number)).is_ok(),
            number.is_finite()
        );
    }
}
