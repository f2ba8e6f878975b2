//! Rights, rates and origins, on a service in this process and in paused time.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use futures_util::{future::join_all, stream};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use serde_json::json;
use tokio::time::{Instant, sleep};
use trandb_access::token_file::Expiry;
use trandb_common::Key;
use trandb_security::{AccessControl, Right, TokenCache};

use super::{
    secrets::{Secrets, token},
    service::{SECOND, Service, access_control, rest_of, with_tokens},
};

const RELOAD_TIME: Duration = Duration::from_millis(1_200);

#[tokio::test(start_paused = true)]
async fn each_route_needs_its_rights() {
    let tokens = json!({
        "none": {},
        "other": { "read": ["a/b/"], "write": ["a/b/"] },
        "read": { "read": ["a/"] },
        "write": { "write": ["a/"] },
        "both": { "read": ["a"], "write": ["a/"] },
        "everything": { "read": [""], "write": [""] },
    });
    let (_secrets, access) = with_tokens(&tokens, "");
    let service = Service::new(&access);
    let commit = "POST /transactions content-type=application/json";
    let id = "/transactions/0199c2f4-5d1e-7c3a-9a41-2f60c1f0a7d2";
    let (status, abort) = (format!("GET {id}"), format!("POST {id}/abort"));
    let (readers, writers) = ("read both everything", "write both everything");
    let (updaters, key_users) = ("both everything", "other read write both everything");
    for (line, body, expected) in [
        ("GET /keys/a%2F1", "", readers),
        ("GET /values?key=a/b/1&key=a/1&key=a/b/2", "", readers),
        ("HEAD /watch?key=a/1", "", readers),
        ("HEAD /watch?prefix=a/", "", readers),
        ("POST /watch/tickets?key=a/1", "", readers),
        ("POST /watch/tickets?prefix=a/", "", readers),
        ("HEAD /watch?prefix=a/&full=true", "", readers),
        (
            "HEAD /watch?key=a/1&initial=true&errors=events",
            "",
            readers,
        ),
        ("GET /values?prefix=a/&start=a/b/&end=a/b0", "", readers),
        ("POST /snapshots", r#"{"prefix":"a/"}"#, readers),
        ("POST /snapshots", "{}", "everything"),
        ("POST /sessions", "{}", key_users),
        ("PUT /keys/a%2F1 if-none-match=*", "1", writers),
        ("DELETE /keys/a%2F1/ttl", "", writers),
        ("DELETE /keys?start=a/&end=a0", "", "everything"),
        ("DELETE /keys?all=true", "", "everything"),
        (
            commit,
            r#"{"writes":[{"op":"max","key":"a/1","number":1}]}"#,
            updaters,
        ),
        ("POST /testing/reset", "", ""),
        ("GET /count?prefix=a/1", "", readers),
        ("GET /keys?prefix=a/1", "", readers),
        (commit, r#"{"reads":[{"key":"a/1"}]}"#, readers),
        ("PUT /keys/a%2F1 ttl=9", "1", writers),
        ("POST /keys/a%2F1/ttl ttl=9", "", writers),
        ("DELETE /keys/a%2F1", "", writers),
        (
            commit,
            r#"{"writes":[{"op":"delete","key":"a/1"}]}"#,
            writers,
        ),
        ("POST /keys/a%2F1/add", "1", updaters),
        ("POST /keys/a%2F1/max", "1", updaters),
        ("POST /keys/a%2F1/append", "1", updaters),
        ("DELETE /keys?prefix=a/", "", updaters),
        ("DELETE /keys?prefix=a", "", "everything"),
        (
            commit,
            r#"{"checks":[{"key":"a/1","version":null}]}"#,
            "read write both everything",
        ),
        (
            commit,
            r#"{"checks":[{"key":"a/1","at_least":0}]}"#,
            readers,
        ),
        (
            commit,
            r#"{"checks":[{"prefix":"a/","count_at_most":0}]}"#,
            readers,
        ),
        (commit, r#"{"reads":[{"prefix":"a/"}]}"#, readers),
        (
            commit,
            r#"{"writes":[{"op":"delete","prefix":"a/"}]}"#,
            updaters,
        ),
        ("GET /claims", "", key_users),
        (&status, "", key_users),
        (&abort, "", key_users),
        ("GET /backup", "", ""),
        ("GET /cluster/recover", "", ""),
        ("POST /cluster/transfer", "", ""),
        ("POST /cluster/replicas", "", ""),
        ("POST /cluster/leader-zone", "", ""),
        ("POST /cluster/reshard", "", ""),
    ] {
        for line in [line, &format!("{line} trandb-test=delay=1ms")] {
            let mut admitted = Vec::new();
            for name in ["none", "other", "read", "write", "both", "everything"] {
                if service.send(name, line, body).await.0 != 403 {
                    admitted.push(name);
                }
            }
            assert_eq!(admitted.join(" "), expected, "{line} {body}");
        }
    }
}

/// The fast path keeps the latest token of each connection.
#[tokio::test(start_paused = true)]
async fn fast_path_agrees_with_the_handlers_across_reloads() {
    let (secrets, access) = with_tokens(&json!({}), "");
    let (mut cache, mut rng) = (TokenCache::default(), fastrand::Rng::with_seed(1));
    let (names, prefixes) = (["a", "b", "ab", "unknown"], ["", "a", "a/", "b"]);
    let mut name = names[0];
    for _ in 0..20 {
        let mut tokens = json!({});
        for name in &names[..rng.usize(..4)] {
            let [read, write] = [(); 2].map(|()| &prefixes[rng.usize(..=4)..]);
            tokens[name] = json!({ "read": read, "write": write, "admin": rng.u8(..5) == 0 });
        }
        secrets.set_tokens(&tokens);
        sleep(RELOAD_TIME).await;
        for _ in 0..20 {
            let (right, field) = [(Right::Read, "read"), (Right::Write, "write")][rng.usize(..2)];
            let key = ["a", "a/1", "b", "c"][rng.usize(..4)];
            let mut given = tokens[name][field].as_array().into_iter().flatten();
            let expected = tokens[name]["admin"] == true
                || given.any(|prefix| key.starts_with(prefix.as_str().expect("text")));
            let header = format!("Bearer {}", token(name));
            let principal = access.identify(Some(&header.parse().expect("legal")));
            let found = [
                access.admits_unmetered(&mut cache, Some(header.as_bytes()), right, key),
                principal.has_right(right, &Key::new(key).expect("legal")),
            ];
            assert_eq!(found, [expected; 2], "{name}: {field} {key} by {tokens}");
            assert!(!access.admits_unmetered(&mut cache, None, right, key));
            if rng.bool() {
                name = names[rng.usize(..4)];
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn token_expires_at_its_time_of_day() {
    #[expect(clippy::disallowed_methods, reason = "tokens expire at a date")]
    let now = SystemTime::now();
    let until = |time| json!({ "admin": true, "expires": String::from(Expiry(time)) });
    let tokens = json!({ "past": until(now - SECOND), "future": until(now + 1_800 * SECOND) });
    let service = Service::new(&with_tokens(&tokens, "").1);
    for line in ["GET /limits", "GET /keys", "GET /backup"] {
        assert_eq!(service.status("past", line).await, 401);
        assert_eq!(service.status("future", line).await, 200);
    }
}

#[tokio::test(start_paused = true)]
async fn missing_file_keeps_the_tokens_and_empty_file_revokes_them() {
    let (secrets, access) = with_tokens(&json!({ "app": {} }), "");
    let service = Service::new(&access);
    fs::remove_file(&secrets.flags("@tokens")[0]).expect("own files");
    sleep(RELOAD_TIME).await;
    let (_, shown) = service.send("app", "GET /metrics", "").await;
    assert!(shown.contains(r#"reload_failing{setting="tokens"} 1"#));
    secrets.write("tokens", "# nobody\n");
    sleep(RELOAD_TIME).await;
    assert_eq!(service.status("app", "GET /limits").await, 401);
}

#[tokio::test(start_paused = true)]
async fn rate_admits_its_requests_in_each_second() {
    let metered = json!({ "admin": true, "rate": 20 });
    let (_secrets, access) = with_tokens(&json!({ "one": metered, "other": metered }), "");
    let service = Service::new(&access);
    // The request that exceeds the rate is still admitted.
    for (bytes, expected) in [(0, 21), (4_095, 21), (4_096, 11), (4 * 4_096, 5)] {
        for name in ["one", "other"] {
            let (body, mut admitted) = ("v".repeat(bytes), 0);
            for _ in 0..30 {
                admitted += u32::from(service.send(name, "PUT /keys/k", &body).await.0 == 200);
            }
            assert_eq!(admitted, expected, "{name}: {bytes} bytes");
        }
        sleep(2 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn flood_of_refusals_delays_only_refusals_and_probes() {
    let (_secrets, access) = with_tokens(&json!({ "app": { "admin": true } }), "");
    let service = Service::new(&access);
    let delay = async |name, line| {
        let sent_at = Instant::now();
        service.status(name, line).await;
        sent_at.elapsed()
    };
    let flood = join_all((0..1_000).map(|_| delay("", "GET /keys/k")));
    let others = async {
        sleep(SECOND / 100).await;
        tokio::join!(delay("", "GET /livez"), delay("app", "GET /keys/k"))
    };
    let (delays, others) = tokio::join!(flood, others);
    assert_eq!(delays.iter().filter(|delay| delay.is_zero()).count(), 251);
    assert_eq!(delays.into_iter().max(), Some(2 * SECOND));
    assert_eq!(others, (SECOND / 2, Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn only_the_exact_origin_is_allowed() {
    let flags = "--cors-origin https://first.example,https://app.example";
    let service = Service::new(&access_control(&Secrets::new(), flags));
    for (headers, expected) in [
        ("origin=https://app.example", 200),
        ("origin=http://app.example", 403),
        ("origin=https://app.example:8443", 403),
        ("origin=https://my.app.example", 403),
        ("origin=https://app.exam", 403),
        ("origin=null", 403),
        ("sec-fetch-site=same-site", 403),
        ("sec-fetch-site=cross-site sec-fetch-dest=document", 403),
        ("host=localhost origin=http://localhost.example", 403),
        ("host=localhost origin=http://localhost", 200),
    ] {
        let status = service.status("", &format!("PUT /keys/k {headers}")).await;
        assert_eq!(status, expected, "{headers}");
    }
}

#[test]
fn trial_certificates_are_private_and_replace_no_file() {
    let secrets = Secrets::new();
    let path = |name: &str| std::path::PathBuf::from(secrets.flags(&format!("@{name}")).remove(0));
    for name in ["server.key", "client.key", "peer.key"] {
        let mode = fs::metadata(path(name))
            .expect("written")
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600, "{name}");
    }
    fs::remove_file(path("ca.pem")).expect("own files");
    trandb_access::trial::write_certificates(&path(""), &[], SECOND).expect_err("files exist");
    assert!(!path("ca.pem").exists());
}

/// Two equal changes must not cancel each other out.
#[tokio::test(start_paused = true)]
async fn cached_token_admits_no_similar_header() {
    let (_secrets, access) = with_tokens(&json!({ "app": { "admin": true } }), "");
    let mut cache = TokenCache::default();
    let mut admits =
        |header: &[u8]| access.admits_unmetered(&mut cache, Some(header), Right::Read, "k");
    let valid = format!("Bearer {}", token("app")).into_bytes();
    for last in 0..valid.len() {
        assert!(admits(&valid));
        assert!(!admits(&valid[..last]), "{last} bytes");
        for first in 0..=last {
            let mut similar = valid.clone();
            for index in [first, last] {
                similar[index] = valid[index] ^ 1;
            }
            assert!(!admits(&similar), "bytes {first} and {last}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn session_serves_the_successor_of_its_token_and_admins() {
    let all = json!({ "read": [""], "write": [""] });
    let (secrets, access) = with_tokens(&json!({ "app": all }), "");
    let service = Service::new(&access);
    let id = service.created("app", "/sessions", "session").await;
    secrets.set_tokens(&json!({ "next": all, "apps": all, "admin": { "admin": true } }));
    secrets.write(
        "tokens",
        &secrets.read("tokens").replace(r#""next""#, r#""app""#),
    );
    sleep(RELOAD_TIME).await;
    let writes = [
        "PUT /keys/k",
        "POST /keys/k/add",
        "POST /keys/k/max",
        "POST /keys/k/append",
    ];
    let writes = writes.map(|write| format!("{write} trandb-session={id}"));
    for line in writes.iter().chain([&format!("POST /sessions/{id}/renew")]) {
        for (name, expected) in [("apps", 403), ("next", 200), ("admin", 200)] {
            assert_eq!(
                service.send(name, line, "1").await.0,
                expected,
                "{name}: {line}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn claim_needs_both_rights_and_shows_only_to_readers() {
    let tokens = json!({
        "a": { "read": ["a/"], "write": ["a/"] },
        "b": { "read": ["b/"], "write": ["b/"] },
        "reader": { "read": [""] },
        "writer": { "write": [""] },
        "admin": { "admin": true },
    });
    let (_secrets, access) = with_tokens(&tokens, "");
    let service = Service::new(&access);
    let take =
        r#"{"claim":{"id":"00000000000000aa","prefix":"a/","purpose":"mirror","action":"take"}}"#;
    let commit = "POST /transactions content-type=application/json";
    for (name, status) in [("b", 403), ("reader", 403), ("writer", 403), ("a", 200)] {
        assert_eq!(service.send(name, commit, take).await.0, status, "{name}");
    }
    for (name, is_shown) in [("a", true), ("b", false), ("admin", true)] {
        let (_, list) = service.send(name, "GET /claims", "").await;
        assert_eq!(
            list.contains("00000000000000aa"),
            is_shown,
            "{name}: {list}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn injected_conflict_writes_only_what_its_token_may() {
    let (_secrets, access) = with_tokens(&json!({ "app": { "read": [""], "write": ["own"] } }), "");
    let service = Service::new(&access);
    let commit = "POST /transactions content-type=application/json";
    for (line, body, expected) in [
        ("PUT /keys/k if-none-match=*", "", 403),
        (commit, r#"{"checks":[{"key":"k","version":null}]}"#, 400),
        (
            commit,
            r#"{"checks":[{"key":"own","version":null}],"writes":[{"op":"delete","key":"k"}]}"#,
            403,
        ),
    ] {
        let line = format!("{line} trandb-test=conflict");
        assert_eq!(service.send("app", &line, body).await.0, expected, "{body}");
        assert_eq!(
            service.send("app", "GET /count", "").await.1,
            r#"{"count":0}"#
        );
    }
}

#[tokio::test(start_paused = true)]
async fn late_body_is_refused_once_its_token_has_changed() {
    let app = json!({ "read": ["a/"], "write": ["a/"] });
    let put = r#"{"writes":[{"op":"put","key":"a/1","text":"1"}]}"#;
    for (line, body) in [
        ("PUT /keys/a%2F1", "1"),
        ("PUT /keys/a%2F1 trandb-test=delay=1ms", "1"),
        ("POST /keys/a%2F1/append", "1"),
        ("POST /transactions content-type=application/json", put),
        ("POST /snapshots", r#"{"prefix":"a/"}"#),
        ("POST /sessions", "{}"),
    ] {
        for (later, is_refused) in [
            (json!({ "app": app, "other": {} }), false),
            (json!({ "other": app }), true),
            (json!({ "app": { "read": ["a/"] } }), true),
            (json!({ "app": { "write": ["a/"] } }), true),
            (
                json!({ "app": { "read": ["a/"], "write": ["a/"], "expires": "2001-01-01" } }),
                true,
            ),
        ] {
            let (secrets, access) = with_tokens(&json!({ "app": app }), "");
            let (service, case) = (Service::new(&access), format!("{line}, {later}"));
            let late = stream::once(async move {
                secrets.set_tokens(&later);
                sleep(RELOAD_TIME).await;
                Ok::<_, !>(Frame::data(Bytes::from(body)))
            });
            let (status, _) = service
                .upload("app", line, StreamBody::new(Box::pin(late)))
                .await;
            let expected = if is_refused { 401..402 } else { 200..300 };
            assert!(expected.contains(&status), "{case}: {status}");
            let found = service
                .0
                .database()
                .get(&Key::new("a/1").expect("legal"))
                .await;
            assert!(!is_refused || found == Ok(None), "{case}");
        }
    }
}

/// An initial watch has not sent its present keys when the right ends.
#[tokio::test(start_paused = true)]
async fn every_kind_of_watch_ends_with_its_right() {
    let admin = json!({ "admin": true });
    for query in [
        "prefix=a/",
        "key=a/1",
        "prefix=a/&initial=true",
        "prefix=a/&full=true",
    ] {
        for later in [
            json!({ "read": ["a/2"], "write": ["a/"] }),
            json!({ "read": ["a/"], "expires": "2001-01-01" }),
        ] {
            let (secrets, access) = with_tokens(&json!({ "app": { "read": ["a/"] } }), "");
            let service = Service::new(&access);
            let (status, events) = service
                .open("app", &format!("GET /watch?{query}"), "")
                .await;
            secrets.set_tokens(&json!({ "app": later, "admin": admin }));
            sleep(RELOAD_TIME).await;
            let (written, _) = service.send("admin", "PUT /keys/a%2F1", "secret").await;
            assert_eq!((status, written), (200, 200));
            let rest = rest_of(events).await;
            assert_eq!(rest.matches("data:").count(), 1, "{query}, {later}: {rest}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn rate_counts_the_events_of_a_ticket_until_a_reload() {
    let mut tokens = json!({ "app": { "read": [""], "rate": 5 }, "admin": { "admin": true } });
    let (secrets, access) = with_tokens(&tokens, "");
    let service = Service::new(&access);
    let watch = format!(
        "GET /watch?ticket={}",
        service.created("app", "/watch/tickets", "ticket").await
    );
    let (_, mut events) = service.open("", &watch, "").await;
    let mut await_text = async |text: &str| loop {
        let frame = events.frame().await.expect("no end").expect("no error");
        if String::from_utf8_lossy(&frame.into_data().expect("data")).contains(text) {
            break Instant::now();
        }
    };
    // Each of these values counts as 16 requests, of which the burst pays five.
    let mut arrivals = Vec::new();
    for letter in ["a", "b"] {
        let value = letter.repeat(64 << 10);
        service.send("admin", "PUT /keys/k", &value).await;
        arrivals.push(await_text(&value[..100]).await);
    }
    assert!(arrivals[1] - arrivals[0] >= 2 * SECOND, "{arrivals:?}");
    // A new watch pays the debt of the others first.
    let (_, mut second) = service.open("", &watch, "").await;
    let _ready = second.frame().await;
    let pause = second.frame().await.expect("no end").expect("no error");
    assert_eq!(pause.into_data().expect("data"), ":\n");
    // Requests have a rate of their own, which admits a burst of six.
    for _ in 0..6 {
        assert_eq!(service.open("", &watch, "").await.0, 200);
    }
    assert_eq!(service.status("", &watch).await, 503);
    let (status, refusal) = service
        .send("", &format!("{watch}&errors=events"), "")
        .await;
    assert!(
        status == 200 && refusal.contains("event: unavailable"),
        "{refusal}"
    );
    assert_eq!(service.status("app", "GET /livez").await, 200);

    tokens["new"] = json!({});
    secrets.set_tokens(&tokens);
    assert_eq!(service.status("app", "GET /limits").await, 503);
    sleep(RELOAD_TIME).await;
    assert_eq!(service.status("app", "GET /limits").await, 200);
}

#[tokio::test(start_paused = true)]
async fn watchers_share_seven_eighths_of_the_connections() {
    let service = Service::new(&AccessControl::default());
    let kinds = ["prefix=a", "key=a", "initial=true"];
    let kinds = kinds.map(|query| format!("GET /watch?{query}"));
    let mut watches = Vec::new();
    for line in kinds.iter().cycle().take(14) {
        let (status, events) = service.open("", line, "").await;
        assert_eq!(status, 200, "watch {}", watches.len());
        watches.push(events);
    }
    for line in &kinds {
        assert_eq!(service.open("", line, "").await.0, 503, "{line}");
    }
    for line in &kinds {
        drop(watches.remove(0));
        let (status, events) = service.open("", line, "").await;
        assert_eq!(status, 200, "{line}");
        watches.push(events);
    }
}
