//! The processes of `lock`. The integration tests cover the lock itself.

use std::{sync::mpsc, thread, time::Duration};

use nix::sys::signal::{SigSet, Signal};

use crate::{fake::no_server, run::trandb_at};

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
