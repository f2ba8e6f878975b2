//! Lists of endpoints, and the credentials for them.

use std::{
    fs,
    io::{BufRead as _, BufReader},
};

use trandb_common::{ErrorCode, Problem};
use wiremock::{
    Mock, MockServer, Request, ResponseTemplate,
    matchers::{any, header, method},
};

use crate::{
    fake::{Fake, answer_with, no_server},
    run::{Ran, command, command_at, trandb_at, trandb_fed},
};

#[test]
fn status_finds_the_ready_endpoint() {
    let (ready, not_ready) = (Fake::start(), Fake::start());
    not_ready.set_not_ready();
    let others = format!("{},{}", no_server(), not_ready.url());
    let all = format!("{others},{}", ready.url());
    assert_eq!(trandb_at(&all, &["status"]).ok(), "ready\n");
    let stderr = trandb_at(&others, &["status"]).fails_with(5);
    assert!(stderr.contains("is not ready"), "{stderr}");
}

#[test]
fn list_of_endpoints_may_end_with_a_comma() {
    let fake = Fake::start();
    trandb_at(&format!("{0}, {0},", fake.url()), &["count"]).ok();
    trandb_at(",", &["count"]).fails_with(2);
}

#[test]
fn backup_reports_a_refusal_before_a_dead_endpoint() {
    let fake = Fake::start();
    let refusal = Problem::new(ErrorCode::Forbidden, "as told");
    fake.answer_path("/backup", answer_with(&refusal));
    let both = format!("{},{}", fake.url(), no_server());
    trandb_at(&both, &["backup", "-"]).fails_with(4);
}

#[tokio::test(flavor = "multi_thread")]
async fn continuous_backup_outlasts_the_500_of_a_proxy() {
    let (proxy, folder) = (
        MockServer::start().await,
        tempfile::tempdir().expect("a folder"),
    );
    Mock::given(any())
        .respond_with(ResponseTemplate::new(500))
        .mount(&proxy)
        .await;
    let mut command = command_at(&proxy.uri(), &["backup", "--follow", "copy"]);
    let mut child = command.current_dir(&folder).spawn().expect("it runs");
    let said = BufReader::new(child.stderr.take().expect("piped")).lines();
    let failure = said
        .map_while(Result::ok)
        .find(|line| line.contains("from a proxy"));
    child.kill().and_then(|()| child.wait()).expect("ended");
    assert!(failure.expect("a failure").contains("trying again"));
}

#[tokio::test(flavor = "multi_thread")]
async fn token_comes_from_a_renewed_file_or_from_standard_input() {
    let (server, file) = (
        MockServer::start().await,
        tempfile::NamedTempFile::new().expect("a file"),
    );
    let path = file.path().to_owned();
    fs::write(&path, "old\n").expect("written");
    let count = ResponseTemplate::new(200).set_body_json(serde_json::json!({ "count": 7 }));
    let accepted = Mock::given(header("authorization", "Bearer new"));
    accepted.respond_with(count).mount(&server).await;
    let renew_and_refuse = move |_: &Request| {
        fs::write(&path, "new\n").expect("written");
        answer_with(&Problem::new(ErrorCode::Unauthorized, "as told"))
    };
    let others = Mock::given(any()).respond_with(renew_and_refuse);
    others.mount(&server).await;

    let flag = format!("--token-file={}", file.path().display());
    assert_eq!(trandb_at(&server.uri(), &["count", &flag]).ok(), "7\n");
    let fed = trandb_fed(&server.uri(), &["count", "--token-file=-"], b"new\n");
    assert_eq!(fed.ok(), "7\n");

    // A gateway may have forwarded the write before its own refusal, so the new token is no reason to send it again.
    let (gateway, path) = (MockServer::start().await, file.path().to_owned());
    let renew_and_refuse = move |_: &Request| {
        fs::write(&path, "newer\n").expect("written");
        ResponseTemplate::new(401).set_body_raw(r#"{"status":401}"#, "application/problem+json")
    };
    let once = Mock::given(method("PUT"))
        .respond_with(renew_and_refuse)
        .expect(1);
    once.mount(&gateway).await;
    trandb_at(&gateway.uri(), &["put", "k", "v", &flag]).fails_with(6);
}

/// Linux connects `0.0.0.0` to this machine, and the command takes it for another one.
#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn token_for_another_machine_needs_tls_or_an_explicit_scheme() {
    let server = MockServer::start().await;
    let count = ResponseTemplate::new(200).set_body_json(serde_json::json!({ "count": 7 }));
    let with_token = Mock::given(header("authorization", "Bearer secret"));
    with_token
        .respond_with(count)
        .expect(1)
        .mount(&server)
        .await;
    let address = format!("0.0.0.0:{}", server.address().port());
    let arguments = ["count", "--token=secret", "--retries=0"];
    let stderr = trandb_at(&address, &arguments).fails_with(5);
    assert!(stderr.contains("write http://HOST:PORT"), "{stderr}");
    trandb_at(&format!("http://{address}"), &arguments).ok();
}

#[tokio::test(flavor = "multi_thread")]
async fn admin_token_of_the_server_goes_to_no_other_endpoint() {
    let server = MockServer::start().await;
    let mut command = command_at(&server.uri(), &["count"]);
    let ran = command.env("TRANDB_ADMIN_TOKEN", "secret").output();
    ran.expect("it runs");
    let requests = server.received_requests().await.expect("recorded");
    assert!(!requests[0].headers.contains_key("authorization"));
}

/// The command fails at the file, before it connects.
#[test]
fn admin_token_of_the_server_is_the_default() {
    let mut command = command(&["count"]);
    command.env("TRANDB_ADMIN_TOKEN_FILE", "missing-admin-token");
    let stderr = Ran::from(command.output().expect("it runs")).fails_with(7);
    assert!(stderr.contains("missing-admin-token"), "{stderr}");
}
