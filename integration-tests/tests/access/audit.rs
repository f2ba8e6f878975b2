//! The audit log, on a service in this process.

use std::{fs, os::unix::fs::PermissionsExt as _};

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use trandb_integration_tests::eventually;
use trandb_security::Principal;
use trandb_server::http::Layers;

use super::{
    secrets::Secrets,
    service::{SECOND, Service, access_control, with_tokens},
};

/// Returns the lines of the audit log up to a last one, which it appends.
async fn audit_lines(secrets: &Secrets, service: &Service) -> Vec<Value> {
    sleep(SECOND).await;
    service.status("", "GET /keys/last origin=null").await;
    tokio::time::resume();
    eventually("the last line is written", async || {
        let log = fs::read_to_string(&secrets.flags("@audit")[0]).unwrap_or_default();
        log.contains("/keys/last") && log.ends_with('\n')
    })
    .await;
    let log = secrets.read("audit");
    let parse = |line| serde_json::from_str(line).expect("JSON");
    log.lines().map(parse).collect()
}

#[tokio::test(start_paused = true)]
async fn audit_log_has_each_kind_of_refusal_and_keeps_an_existing_file() {
    let secrets = Secrets::new();
    secrets.write("audit", "{}\n");
    let path = secrets.flags("@audit").remove(0);
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).expect("own files");
    let access = access_control(&secrets, "--audit-log @audit");
    let service = Service::new(&access);
    for line in [
        "GET /keys/absent",
        "DELETE /keys/k origin=null",
        "GET /backup",
    ] {
        service.status("", line).await;
    }
    let lines = audit_lines(&secrets, &service).await;
    let fields = |line: &Value| json!([line["method"], line["status"], line["code"]]);
    let expected = json!([
        [null, null, null],
        ["DELETE", 403, "forbidden"],
        ["GET", 200, null],
        ["GET", 403, "forbidden"],
    ]);
    assert_eq!(lines.iter().map(fields).collect::<Value>(), expected);
    let mode = fs::metadata(path).expect("it exists").permissions().mode();
    assert_eq!(mode & 0o777, 0o640);
}

#[tokio::test(start_paused = true)]
async fn flood_of_refusals_is_counted_and_displaces_no_administration() {
    let (secrets, access) = with_tokens(&json!({ "app": { "admin": true } }), "--audit-log @audit");
    let service = Service::new(&access);
    for _ in 0..150 {
        service.status("", "GET /keys/k").await;
    }
    service.status("app", "GET /backup").await;
    sleep(SECOND).await;
    service.status("", "GET /keys/k").await;
    let lines = audit_lines(&secrets, &service).await;
    let fields = |line: &Value| json!([line["event"], line["suppressed"]]);
    let expected = json!([
        ["refusal", 0],
        ["administration", 0],
        ["refusal", 49],
        ["refusal", 0]
    ]);
    assert_eq!(lines[100..].iter().map(fields).collect::<Value>(), expected);
}

#[tokio::test]
async fn flush_waits_for_the_audit_log() {
    let secrets = Secrets::new();
    let access = access_control(&secrets, "--audit-log @audit");
    let layers = Layers {
        access,
        ..Layers::default()
    };
    let audit = layers.access.audit.as_ref().expect("asked for");
    let (head, ()) = http::Request::new(()).into_parts();
    for lines in 1..=200 {
        let start = Instant::now();
        drop(audit.begin(&head, None, Principal::Unrestricted, true));
        layers.flush().await;
        // A flush may give up on a busy machine.
        let has_given_up = start.elapsed() >= SECOND;
        assert!(
            has_given_up || secrets.read("audit").lines().count() == lines,
            "line {lines}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn renamed_audit_log_goes_on_in_a_private_file() {
    let (secrets, access) = with_tokens(&json!({ "app": { "read": ["a"] } }), "--audit-log @audit");
    let service = Service::new(&access);
    let paths = secrets.flags("@audit @rotated");
    fs::rename(&paths[0], &paths[1]).expect("own files");
    for line in [
        "GET /keys/a",
        "GET /values?key=b",
        "GET /watch?prefix=b&errors=events",
        "PUT /keys/a trandb-test=delay=1ms",
        "POST /testing/reset?reload=true",
    ] {
        service.status("app", line).await;
    }
    let lines = audit_lines(&secrets, &service).await;
    let fields = |line: &Value| json!([line["path"], line["token"], line["reason"].is_null()]);
    let expected = json!([
        ["/values", "app", true],
        ["/watch", "app", true],
        ["/keys/a", "app", true],
        ["/testing/reset", "app", false],
        ["/keys/last", null, false],
    ]);
    assert_eq!(lines.iter().map(fields).collect::<Value>(), expected);
    let mode = fs::metadata(&paths[0])
        .expect("it exists")
        .permissions()
        .mode();
    assert_eq!((mode & 0o777, secrets.read("rotated").len()), (0o600, 0));
}
