//! Tokens, their rights, and the audit log.

use futures_util::StreamExt as _;
use serde_json::{Value, json};
use trandb_client::Client;
use trandb_integration_tests::{
    eventually,
    process::ServerProcess,
    raw_http::{Connection, Request, Response, send_request},
};
use trandb_processes::Signal;

use super::secrets::{Secrets, token};

fn start() -> (Secrets, ServerProcess) {
    let secrets = Secrets::new();
    let server = secrets.start("--tokens @tokens --audit-log @audit");
    (secrets, server)
}

pub(crate) fn by(name: &str, request: Request) -> Request {
    request.header("authorization", format!("Bearer {}", token(name)))
}

async fn send(server: &ServerProcess, name: &str, request: Request) -> Response {
    send_request(server.address(), &by(name, request)).await
}

fn client(server: &ServerProcess, name: &str) -> Client {
    Client::builder()
        .endpoint(format!("http://{}", server.address()))
        .token(token(name))
        .build()
        .expect("valid")
}

#[tokio::test]
async fn both_paths_enforce_rights_to_keys() {
    let (_secrets, server) = start();
    for (name, key, read, write) in [
        ("admin", "other", 200, 200),
        ("app", "users%2Fme%2F1", 200, 200),
        ("app", "users%2Fmei", 200, 403),
        ("app", "inbox%2F1", 403, 200),
        ("app", "users", 403, 403),
        ("monitor", "other", 403, 403),
        ("expired", "other", 401, 401),
        ("unknown", "other", 401, 401),
    ] {
        let path = format!("/keys/{key}");
        // The fast path does not know a request id.
        for header in ["user-agent", "x-request-id"] {
            send(&server, "admin", Request::put(&path, "old"))
                .await
                .assert_status(200);
            let delete = if write == 200 { 204 } else { write };
            for (request, status) in [
                (Request::get(&path), read),
                (Request::head(&path), read),
                (Request::put(&path, "new"), write),
                (Request::delete(&path), delete),
            ] {
                let request = request.header(header, "test");
                assert_eq!(send_request(server.address(), &request).await.status, 401);
                assert_eq!(
                    send(&server, name, request.clone()).await.status,
                    status,
                    "{name}: {request:?}"
                );
            }
            let is_unchanged = send(&server, "admin", Request::get(&path)).await.text() == "old";
            assert_eq!(is_unchanged, write != 200, "{name}: {key}");
        }
    }
}

#[tokio::test]
async fn refusals_do_not_depend_on_keys() {
    let (_secrets, server) = start();
    send(&server, "admin", Request::put("/keys/present", ""))
        .await
        .assert_status(200);
    for name in ["app", "unknown"] {
        let probe = async |path| {
            let response = send(
                &server,
                name,
                Request::put(path, "").header("if-none-match", "*"),
            )
            .await;
            (response.text(), response.header("etag").is_some())
        };
        assert_eq!(probe("/keys/present").await, probe("/keys/absent").await);
    }
}

/// Walks the description, so that a new route is covered.
#[tokio::test]
async fn every_other_route_needs_admin() {
    let (_secrets, server) = start();
    let description: Value = serde_json::from_str(
        &send(&server, "monitor", Request::get("/openapi.json"))
            .await
            .text(),
    )
    .expect("JSON");
    let paths = description["paths"].as_object().expect("paths");
    assert!(paths.contains_key("/backup"));
    for (path, methods) in paths {
        let expected = match path.as_str() {
            "/" | "/livez" | "/readyz" => [true; 3],
            "/metrics" | "/activity" | "/cluster" | "/limits" | "/openapi.json" => {
                [false, true, true]
            }
            path => [
                false,
                false,
                [
                    "/keys",
                    "/transactions",
                    "/count",
                    "/values",
                    "/watch",
                    "/sessions/",
                    "/snapshots/",
                    "/claims",
                ]
                .iter()
                .any(|data| path.starts_with(data)),
            ],
        };
        let method = if methods.get("get").is_some() {
            "GET"
        } else {
            "POST"
        };
        let target = match path.as_str() {
            "/watch" => "/watch?after=".to_owned(),
            "/watch/tickets" => "/watch/tickets?prefix=users/".to_owned(),
            _ => path.replace("{key}", "users%2Fme%2F1").replace("{id}", "1"),
        };
        for (name, passes) in ["unknown", "monitor", "app"].into_iter().zip(expected) {
            let status = send(&server, name, Request::new(method, &target))
                .await
                .status;
            assert_eq!(!matches!(status, 401 | 403), passes, "{name}: {path}");
        }
    }
}

/// Returns the field `name` of the response to a POST.
async fn opened(server: &ServerProcess, by: &str, name: &str, options: Value) -> String {
    let response = send(
        server,
        by,
        Request::post(format!("/{name}s"), options.to_string()),
    )
    .await;
    response.assert_status(200);
    let opened: Value = serde_json::from_slice(&response.body).expect("JSON");
    opened[name].as_str().expect("an id").to_owned()
}

#[tokio::test]
async fn snapshot_shows_a_token_only_its_readable_keys() {
    let (_secrets, server) = start();
    for key in ["users%2F1", "secret"] {
        send(&server, "admin", Request::put(format!("/keys/{key}"), ""))
            .await
            .assert_status(200);
    }
    let own = opened(&server, "app", "snapshot", json!({"prefix": "users/"})).await;
    let all = opened(&server, "admin", "snapshot", json!({})).await;
    for (request, status) in [
        (Request::post("/snapshots", r#"{"prefix":"users"}"#), 403),
        (Request::get(format!("/values?snapshot={own}")), 200),
        (Request::get(format!("/values?snapshot={all}")), 403),
        (
            Request::get(format!("/values?key=secret&snapshot={all}")),
            403,
        ),
        (Request::get(format!("/keys/secret?snapshot={all}")), 403),
        (Request::get("/watch?initial=true"), 403),
        (Request::delete(format!("/snapshots/{all}")), 403),
        (Request::delete(format!("/snapshots/{own}")), 204),
    ] {
        assert_eq!(
            send(&server, "app", request.clone()).await.status,
            status,
            "{request:?}"
        );
    }
    let count = send(
        &server,
        "app",
        Request::get(format!("/count?snapshot={all}")),
    )
    .await;
    assert_eq!(count.text(), r#"{"count":1}"#);

    // A page opens a snapshot beyond the token's keys, which that token may renew and close.
    let page = send(&server, "app", Request::get("/keys?limit=1&hold=30")).await;
    let page: Value = serde_json::from_slice(&page.body).expect("JSON");
    let held = page["snapshot"].as_str().expect("an id");
    for (request, status) in [
        (Request::get(format!("/keys/secret?snapshot={held}")), 403),
        (Request::post(format!("/snapshots/{all}/renew"), ""), 403),
        (Request::post(format!("/snapshots/{held}/renew"), ""), 204),
        (Request::delete(format!("/snapshots/{held}")), 204),
        (
            Request::put("/keys/users%2F1", "").header("trandb-lock", "secret=e1-1"),
            403,
        ),
    ] {
        send(&server, "app", request).await.assert_status(status);
    }
}

#[tokio::test]
async fn session_belongs_to_the_name_of_its_token() {
    let (_secrets, server) = start();
    let own = opened(&server, "app", "session", json!({})).await;
    let foreign = opened(&server, "admin", "session", json!({})).await;
    let commit = |body: Value| {
        Request::post("/transactions", body.to_string()).header("content-type", "application/json")
    };
    for (name, session, is_allowed) in [
        ("app", &foreign, false),
        ("app", &own, true),
        ("admin", &foreign, true),
    ] {
        send(
            &server,
            name,
            commit(json!({"checks": [{"session": session}]})),
        )
        .await
        .assert_status(200);
        for request in [
            Request::post(format!("/sessions/{session}/renew"), ""),
            Request::put("/keys/inbox%2F1", "").header("trandb-session", session),
            commit(
                json!({"writes": [{"op": "put", "key": "inbox/2", "text": "", "session": session}]}),
            ),
            Request::delete(format!("/sessions/{session}")),
        ] {
            let status = send(&server, name, request.clone()).await.status;
            assert!(
                if is_allowed {
                    status < 300
                } else {
                    status == 403
                },
                "{name}: {status} for {request:?}"
            );
        }
    }
}

#[tokio::test]
async fn transaction_needs_rights_to_every_key() {
    let (_secrets, server) = start();
    let commit = async |check: &str, read: &str, write: &str| {
        let body = json!({
            "checks": [{ "key": "inbox/1", "version": null }, { "key": check, "version": null }],
            "reads": [{ "key": "users/1" }, { "key": read }],
            "writes": [{ "op": "put", "key": "inbox/1", "text": "" }, { "op": "delete", "key": write }],
        });
        send(
            &server,
            "app",
            Request::post("/transactions", body.to_string())
                .header("content-type", "application/json"),
        )
        .await
    };
    for (check, read, write, at) in [
        ("other", "users/2", "inbox/2", "checks[1]"),
        ("users/2", "inbox/2", "inbox/2", "reads[1]"),
        ("users/2", "users/2", "users/2", "writes[1]"),
    ] {
        let refused = commit(check, read, write).await;
        refused.assert_problem(403, "forbidden");
        assert_eq!(refused.problem().at.as_deref(), Some(at));
    }
    // Its first check proves that the refused ones wrote nothing.
    commit("users/2", "users/2", "inbox/2")
        .await
        .assert_status(200);
}

#[tokio::test]
async fn listing_pages_through_readable_keys_only() {
    let (_secrets, server) = start();
    for key in [
        "a", "config/1", "config/2", "inbox/1", "users", "users/1", "users/2", "z",
    ] {
        client(&server, "admin")
            .put(key, "")
            .await
            .expect("written");
    }
    for (query, keys, next) in [
        (
            "limit=9",
            json!(["config/1", "config/2", "users/1", "users/2"]),
            json!(null),
        ),
        (
            "limit=2",
            json!(["config/1", "config/2"]),
            json!("config/2"),
        ),
        (
            "limit=2&after=config/1",
            json!(["config/2", "users/1"]),
            json!("users/1"),
        ),
        ("prefix=use&after=users/1", json!(["users/2"]), json!(null)),
        ("prefix=users/1", json!(["users/1"]), json!(null)),
    ] {
        let page: Value = serde_json::from_str(
            &send(&server, "app", Request::get(format!("/keys?{query}")))
                .await
                .text(),
        )
        .expect("JSON");
        let listed: Value = page["keys"]
            .as_array()
            .expect("keys")
            .iter()
            .map(|key| key["key"].clone())
            .collect();
        assert_eq!((listed, &page["next"]), (keys, &next), "{query}");
    }
    send(&server, "app", Request::get("/keys?prefix=inbox/"))
        .await
        .assert_status(403);
}

#[tokio::test]
async fn revocation_reaches_open_connections() {
    let (secrets, server) = start();
    let mut connection = Connection::open(server.address()).await;
    let mut put = async |name| {
        connection
            .send_request(&by(name, Request::put("/keys/k", "")))
            .await
            .status
    };
    secrets.write("tokens", "broken");
    eventually("the invalid file is reported", async || {
        let metrics = send(&server, "monitor", Request::get("/metrics"))
            .await
            .text();
        metrics.contains(r#"trandb_reload_failing{setting="tokens"} 1"#)
    })
    .await;
    assert_eq!(put("admin").await, 200);
    assert_eq!(put("admim").await, 401);
    secrets.set_tokens(&json!({ "next": { "admin": true } }));
    eventually("the old token is refused", async || {
        put("admin").await == 401
    })
    .await;
    assert_eq!(put("next").await, 200);
}

#[tokio::test]
async fn rate_counts_bodies_in_both_directions() {
    let large = || Request::put("/keys/large", vec![0; 1 << 20]);
    for request in [large(), Request::get("/keys/large")] {
        let (_secrets, server) = start();
        send(&server, "admin", large()).await.assert_status(200);
        send(&server, "metered", request).await.assert_status(200);
        send(&server, "metered", Request::put("/keys/small", ""))
            .await
            .assert_problem(503, "overloaded");
        send(&server, "admin", Request::get("/keys/small"))
            .await
            .assert_status(404);
    }
}

#[tokio::test]
async fn audit_log_has_refusals_and_administration() {
    let (secrets, mut server) = start();
    for name in ["admin", "app", "expired", "unknown"] {
        send(&server, name, Request::put("/keys/k", "secret value")).await;
    }
    send(&server, "monitor", Request::get("/backup?token=secret")).await;
    client(&server, "admin")
        .remove_member("n1")
        .await
        .expect_err("no cluster");
    let commit = |action| {
        let claim = json!({ "id": "00000000000000aa", "prefix": "a/", "purpose": "mirror", "action": action });
        Request::post("/transactions", json!({ "claim": claim }).to_string())
            .header("content-type", "application/json")
    };
    for action in ["take", "use"] {
        send(&server, "admin", commit(action)).await;
    }
    // Without tokens the fast path takes transactions.
    let mut open = secrets.start("--audit-log @audit");
    for server in [&mut server, &mut open] {
        send_request(server.address(), &commit("end")).await;
        server.signal(Signal::SIGTERM);
        server.wait_for_exit().await;
    }
    let log = secrets.read("audit");
    assert!(
        !log.contains("secret") && !server.log().contains("secret"),
        "{log}"
    );
    let lines = log.lines().map(|line| {
        let line: Value = serde_json::from_str(line).expect("JSON");
        assert!(
            line["client"]
                .as_str()
                .expect("an address")
                .starts_with("127.0.0.1:")
        );
        json!([line["event"], line["token"], line["path"], line["status"]])
    });
    let expected = json!([
        ["refusal", "app", "/keys/k", 403],
        ["refusal", "expired", "/keys/k", 401],
        ["refusal", null, "/keys/k", 401],
        ["refusal", "monitor", "/backup", 403],
        ["administration", "admin", "/cluster/remove?member=n1", 409],
        ["claim", "admin", "/transactions", 200],
        ["refusal", null, "/transactions", 401],
        ["claim", null, "/transactions", 200],
    ]);
    assert!(log.contains(r#""action":"end","claim":{"id":"00000000000000aa""#));
    assert_eq!(lines.collect::<Value>(), expected);
}

#[tokio::test]
async fn updates_and_ranges_need_their_rights() {
    let (_secrets, server) = start();
    for key in ["inbox/1", "users/1", "config/1"] {
        client(&server, "admin")
            .put(key, "1")
            .await
            .expect("written");
    }
    let append = r#"{"writes":[{"op":"append","key":"inbox/1","text":""}]}"#;
    for (request, status) in [
        (Request::post("/keys/users%2Fme%2F1/add", ""), 200),
        (Request::post("/keys/users%2F1/add", ""), 403),
        (Request::post("/keys/inbox%2F1/add", ""), 403),
        (Request::post("/keys/inbox%2F1/append", ""), 403),
        (
            Request::post("/transactions", append).header("content-type", "application/json"),
            403,
        ),
        (Request::delete("/keys/users%2F1/ttl"), 403),
        (Request::delete("/keys/inbox%2F1/ttl"), 204),
        (Request::get("/values?key=users/1&key=inbox/1"), 403),
        (Request::head("/watch?prefix=users"), 403),
        (Request::delete("/keys?prefix=users/"), 403),
        (Request::delete("/keys?prefix=users/me/"), 200),
    ] {
        assert_eq!(
            send(&server, "app", request.clone()).await.status,
            status,
            "{request:?}"
        );
    }
    let all = client(&server, "app").list("");
    assert_eq!(all.count().await.expect("counted").count, 2);
    assert_eq!(
        all.reverse().await.expect("listed").keys[0].key.as_str(),
        "users/1"
    );
}

/// The token may read `users/`, write `inbox/`, and do both with `users/me/`.
#[tokio::test]
async fn conditions_and_ranges_reveal_only_readable_keys() {
    let (_secrets, server) = start();
    for (body, status) in [
        (r#"{"checks":[{"key":"inbox/1","exists":false}]}"#, 200),
        (r#"{"checks":[{"key":"inbox/1","at_most":5}]}"#, 403),
        (r#"{"checks":[{"key":"inbox/1","text":""}]}"#, 403),
        (r#"{"checks":[{"key":"users/1","at_most":5}]}"#, 200),
        (r#"{"checks":[{"prefix":"users/","version":null}]}"#, 200),
        (r#"{"checks":[{"prefix":"users","version":null}]}"#, 403),
        (r#"{"checks":[{"prefix":"inbox/","count_at_most":1}]}"#, 403),
        (r#"{"reads":[{"prefix":"users/"}]}"#, 200),
        (r#"{"reads":[{"start":"users/"}]}"#, 403),
        (r#"{"writes":[{"op":"delete","prefix":"users/"}]}"#, 403),
        (r#"{"writes":[{"op":"delete","prefix":"inbox/"}]}"#, 403),
        (r#"{"writes":[{"op":"delete","prefix":"users/me/"}]}"#, 200),
    ] {
        let request =
            Request::post("/transactions", body).header("content-type", "application/json");
        assert_eq!(send(&server, "app", request).await.status, status, "{body}");
    }
    for (prefix, status) in [("users/", 200), ("users", 403)] {
        let request = Request::get(format!("/values?prefix={prefix}"));
        assert_eq!(
            send(&server, "app", request).await.status,
            status,
            "{prefix}"
        );
    }
}

#[tokio::test]
async fn revoked_token_ends_its_watch() {
    let (secrets, server) = start();
    let mut events = client(&server, "app").watch("users/").await.expect("begun");
    secrets.set_tokens(&json!({ "admin": { "admin": true } }));
    server.signal(Signal::SIGHUP);
    eventually("the token is revoked", async || {
        send(&server, "app", Request::get("/limits")).await.status == 401
    })
    .await;
    client(&server, "admin")
        .put("users/1", "secret")
        .await
        .expect("written");
    assert_eq!(
        events
            .next()
            .await
            .expect("an error")
            .expect_err("no event")
            .code(),
        Some("unauthorized")
    );
}
