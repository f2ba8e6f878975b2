//! Waits until the server is ready, and tells systemd. Without `NOTIFY_SOCKET` nothing is sent.
//!
//! Tests: `server/tests/log_output.rs`, and under real systemd `docker/dist/tests/test_install.py`.

use std::time::Duration;

use sd_notify::NotifyState;
use tokio::time::{sleep, timeout};
use tracing::warn;
use trandb_database::Shards;

/// Time between two checks whether a node has become ready.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Longest time for which a node holds up systemd while it waits for its cluster.
///
/// No node is ready without a majority, so a script that starts one node after another would hang at the first.
const START_DELAY_MAX: Duration = Duration::from_secs(30);

/// Tells systemd that the server is ready.
pub fn notify_ready() {
    notify(&[NotifyState::Ready, NotifyState::Status("serving")]);
}

/// Waits until this node is ready in its cluster, as `/readyz` requires. Lets systemd go on if that takes long.
pub async fn wait_for_cluster(shards: &impl Shards) {
    notify(&[NotifyState::Status("waiting for the cluster")]);
    if timeout(START_DELAY_MAX, poll_until_ready(shards))
        .await
        .is_err()
    {
        notify(&[NotifyState::Ready]);
        poll_until_ready(shards).await;
    }
}

async fn poll_until_ready(shards: &impl Shards) {
    while shards
        .cluster_admin()
        .is_some_and(|admin| !admin.report().report.status.ready)
    {
        sleep(POLL_INTERVAL).await;
    }
}

fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        warn!(%error, "systemd could not be notified: check the variable NOTIFY_SOCKET");
    }
}
