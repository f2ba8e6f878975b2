//! The processes of `lock`. The integration tests cover the lock itself.

use std::{sync::mpsc, thread, time::Duration};

use nix::sys::signal::{SigSet, Signal};
use serde_json::json;
use trandb_common::{ErrorCode, Problem};
use wiremock::ResponseTemplate;

use crate::{
    fake::{Fake, no_server},
    run::trandb_at,
};

#[test]
fn unanswered_acquisition_says_that_nothing_has_run() {
    let fake = Fake::start();
    let session = json!({ "session": "0000000000000001000000000000001e", "ttl": 30 });
    fake.answer_path(
        "/sessions",
        ResponseTemplate::new(200).set_body_json(session),
    );
    let absent = Problem::new(ErrorCode::KeyNotFound, "as told");
    fake.fail("HEAD", "l", &absent);
    fake.answer("PUT", "l", ResponseTemplate::new(502));
    fake.fail_aborts();
    let stderr = trandb_at(&fake.url(), &["lock", "l", "--retries=0", "--", "true"]).fails_with(6);
    assert!(stderr.contains("nothing has run"), "{stderr}");
}

#[test]
fn lock_exits_under_a_parent_that_blocks_sigchld() {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        let blocked = SigSet::from(Signal::SIGCHLD);
        blocked.thread_block().expect("a legal signal");
        let arguments = ["lock", "l", "--retries=0", "--", "true"];
        let _ = sender.send(trandb_at(&no_server(), &arguments));
    });
    let ran = receiver.recv_timeout(Duration::from_mins(1));
    ran.expect("the command exits").fails_with(5);
}
