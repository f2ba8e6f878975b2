//! Token files and conditions as users write them.

use std::{
    fs,
    io::{self, Write as _},
    process::Stdio,
    thread,
};

use nix::{sys::stat::Mode, unistd::mkfifo};
use serde_json::json;
use trandb_access::text_file;
use trandb_integration_tests::{
    eventually,
    process::{ServerProcess, run_cli},
    raw_http::{Request, send_request},
};

use super::{
    secrets::{Secrets, borrow},
    tokens::by,
};

#[tokio::test]
async fn wildcard_in_a_prefix_is_warned_about() {
    let secrets = Secrets::new();
    secrets.set_tokens(&json!({ "app": { "read": ["users/*"] } }));
    let server = secrets.start("--tokens @tokens");
    assert!(server.log().contains("no wildcards"));
    let flags = secrets.flags("token new --write a/*/b --append @tokens");
    let new = run_cli(server.address(), &borrow(&flags), Stdio::null());
    assert_eq!(new.code, Some(0));
    assert_eq!(new.stderr.matches("no wildcards").count(), 2, "{new:?}");
}

#[tokio::test]
async fn pipe_keeps_its_content_while_a_file_is_reloaded() {
    let (secrets, other) = (Secrets::new(), Secrets::new());
    let (pipe, key) = (secrets.flags("@pipe").remove(0), secrets.read("server.key"));
    mkfifo(pipe.as_str(), Mode::S_IRWXU).expect("a pipe");
    let writer = thread::spawn(move || fs::write(pipe, key));
    let server = secrets.start("--tls-cert @server.pem --tls-key @pipe");
    writer.join().expect("no panic").expect("written");
    secrets.write(
        "server.pem",
        &(secrets.read("server.pem") + &other.read("ca.pem")),
    );
    eventually("the chain is reloaded with the same key", async || {
        server.log().contains(r#""reloaded""#)
    })
    .await;
}

#[test]
fn each_pipe_keeps_its_own_content_under_any_name() {
    let folder = tempfile::tempdir().expect("a folder");
    for name in ["one", "two"] {
        let (pipe, alias) = (
            folder.path().join(name),
            folder.path().join(format!("{name}-alias")),
        );
        mkfifo(&pipe, Mode::S_IRWXU).expect("a pipe");
        std::os::unix::fs::symlink(&pipe, &alias).expect("a link");
        let written = pipe.clone();
        thread::spawn(move || fs::write(written, name));
        assert_eq!(text_file::read(&pipe).expect("read"), name);
        // A second read of the pipe itself would get this text.
        let written = pipe.clone();
        let writer = thread::spawn(move || fs::write(written, "later"));
        assert_eq!(text_file::read(&alias).expect("read"), name);
        fs::read(&pipe).expect("read");
        writer.join().expect("no panic").expect("written");
    }
}

#[tokio::test]
async fn one_pipe_is_not_both_token_and_value() {
    let secrets = Secrets::new();
    let server = secrets.start("--tokens @tokens");
    let (reader, mut writer) = io::pipe().expect("a pipe");
    writer.write_all(b"secret-admin").expect("written");
    drop(writer);
    let put = run_cli(
        server.address(),
        &["put", "k", "--file=-", "--token-file", "/dev/stdin"],
        reader,
    );
    assert_eq!(put.code, Some(4), "{put:?}");
    send_request(server.address(), &by("admin", Request::get("/keys/k")))
        .await
        .assert_status(404);
}

#[tokio::test]
async fn no_condition_is_ignored() {
    let server = ServerProcess::start(&["--testing"]);
    let send = async |request| send_request(server.address(), &request).await;
    let old = send(Request::put("/keys/job", "a")).await.version();
    let put = || Request::put("/keys/job", "b").header("if-match", old.trim_matches('"'));
    send(put()).await.assert_status(200);
    send(put()).await.assert_status(412);

    let abort = Request::post(
        "/transactions/0199c2f4-5d1e-7c3a-9a41-2f60c1f0a7d2/abort",
        "",
    );
    let reset = Request::post("/testing/reset", "");
    let remove =
        Request::post("/cluster/remove?member=n", "").header("content-type", "application/json");
    for write in [Request::delete("/keys?prefix=job"), abort, reset, remove] {
        for name in ["if-match", "if-none-match", "if-unmodified-since"] {
            let refused = send(write.clone().header(name, "*")).await;
            refused.assert_problem(400, "invalid_header");
        }
    }
    for read in ["/keys", "/count", "/values?key=job"].map(Request::get) {
        let refused = send(read.clone().header("if-match", &old)).await;
        refused.assert_problem(400, "invalid_header");
        send(read.header("if-none-match", &old))
            .await
            .assert_status(200);
    }
    assert_eq!(send(Request::get("/keys/job")).await.text(), "b");
}
