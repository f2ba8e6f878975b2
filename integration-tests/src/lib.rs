//! Test harness of TranDB: servers under test, simulated clients, and fault injection.
//!
//! Contract tests send single requests and compare the responses with snapshots ([`contract`]).
//!
//! Simulated clients test consistency. A [`seed`] determines a [`scenario`]: the calls of the
//! clients ([`workloads`]) and the injected [`faults`]. The [`runner`] executes it against a server
//! in simulated time, over sockets, or on a cluster. Each [`scripted_client`] makes its calls, the
//! [`recorder`] collects the history, and [`validate`] checks it. [`campaign`] repeats this for many
//! seeds and reports the smallest failing scenario ([`report`]).
//!
//! A scenario may also have one of the [`programs`], which use the whole API and are judged by its reference model.
//!
//! Servers and clusters stop on drop. Waits fail after [`TEST_TIMEOUT`].

pub mod campaign;
pub mod cluster;
pub mod contract;
pub mod counts;
pub mod faults;
pub mod in_process;
pub mod peer_proxy;
pub mod process;
pub mod programs;
pub mod raw_http;
pub mod recorder;
pub mod report;
pub mod runner;
pub mod scenario;
pub mod scripted_client;
pub mod seed;
pub mod trace;
pub mod validate;
pub mod workloads;

use std::time::Duration;

/// Limit for anything that is expected to happen. Generous, since it only turns a hanging test into
/// a failing one.
pub const TEST_TIMEOUT: Duration = Duration::from_mins(2);

/// Polls until `holds` returns `true`. Fails with `what` after [`TEST_TIMEOUT`].
pub async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    const PAUSE: Duration = Duration::from_millis(10);
    let deadline = tokio::time::Instant::now() + TEST_TIMEOUT;
    while !holds().await {
        assert!(
            tokio::time::Instant::now() < deadline,
            "not within {TEST_TIMEOUT:?}: {what}"
        );
        tokio::time::sleep(PAUSE).await;
    }
}
