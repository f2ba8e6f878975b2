//! Operational routes: health, limits and cluster state.

use std::{fmt, sync::Arc};

use axum::{
    Json,
    extract::State,
    response::{IntoResponse as _, Response},
};
use http::Uri;
use trandb_common::{
    ErrorCode, Problem,
    wire::{Limits, cluster::ClusterReport},
};
use trandb_storage::DiskState;

use super::{Inner, Phase, draining, rejection::Rejection};
use crate::Shards;

#[utoipa::path(
    get, path = "/livez", tag = "operation", operation_id = "livez",
    summary = "Liveness check",
    description = "Succeeds while the process runs. If it fails, restart the process.",
    responses((status = 200, description = "Success", content_type = "text/plain", body = String)),
)]
pub(super) async fn livez() -> &'static str {
    "ok\n"
}

#[utoipa::path(
    get, path = "/readyz", tag = "operation", operation_id = "readyz",
    summary = "Readiness check",
    params(("verbose" = Option<String>, Query, description = "List the individual checks. The value is \
        ignored")),
    responses(
        (status = 200, description = "Success", content_type = "text/plain", body = String),
    ),
)]
pub(super) async fn readyz<S: Shards>(State(inner): State<Arc<Inner<S>>>, uri: Uri) -> Response {
    let parameters = uri.query().unwrap_or_default().split('&');
    let mut names = parameters.map(|pair| pair.split('=').next().unwrap_or_default());
    let verbose = names.any(|name| name == "verbose");
    let serving = !inner.has_reached(Phase::LameDuck);
    let cluster = inner.database.cluster_report().status;
    let log = inner.database.shards().log_stats();
    let disk = log.map(|log| log.disk_state).filter(|_| !cluster.clustered);
    let mut checks = vec![ReadinessCheck::new("serving", serving)];
    if cluster.clustered {
        checks.push(ReadinessCheck::new("cluster", cluster.ready));
    }
    checks.extend(disk.map(ReadinessCheck::of_disk));
    let rejection = || match disk {
        _ if !serving => draining(),
        Some(DiskState::Stalled) => disk_stalled(),
        _ => not_joined(),
    };
    match (checks.iter().all(|check| check.passed), verbose) {
        (true, false) if disk == Some(DiskState::Full) => DISK_FULL.into_response(),
        (true, false) => "ok\n".into_response(),
        (true, true) => {
            let checks = checks.iter().map(|check| format!("{check}\n"));
            checks.collect::<String>().into_response()
        }
        (false, false) => rejection().into(),
        (false, true) => {
            let checks: Vec<_> = checks.iter().map(ReadinessCheck::to_string).collect();
            let checks = format!("Checks: {}.", checks.join(", "));
            rejection().with_detail(&checks).into()
        }
    }
}

/// A full disk keeps the status 200: load balancers must go on sending reads and deletes.
const DISK_FULL: &str = "disk full: values are refused, reads and deletes work\n";

fn disk_stalled() -> Rejection {
    Problem::new(
        ErrorCode::NotReady,
        "The disk of the data directory does not respond. Check the disk.",
    )
    .into()
}

fn not_joined() -> Rejection {
    Problem::new(
        ErrorCode::NotReady,
        "The node has not joined its cluster, or is not yet a voter in all of its groups. See /cluster.",
    )
    .into()
}

/// A condition of readiness.
struct ReadinessCheck {
    name: &'static str,
    passed: bool,
    found: &'static str,
}

impl ReadinessCheck {
    fn new(name: &'static str, passed: bool) -> Self {
        let found = if passed { "ok" } else { "failed" };
        Self {
            name,
            passed,
            found,
        }
    }

    fn of_disk(state: DiskState) -> Self {
        let (passed, found) = match state {
            DiskState::Healthy => (true, "ok"),
            DiskState::Full => (true, "full"),
            DiskState::Stalled => (false, "stalled"),
        };
        Self {
            name: "disk",
            passed,
            found,
        }
    }
}

impl fmt::Display for ReadinessCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.found)
    }
}

#[utoipa::path(
    get, path = "/limits", tag = "operation", operation_id = "limits",
    summary = "Limits of this server",
    responses(
        (status = 200, description = "All limits", body = Limits),
    ),
)]
pub(super) async fn limits<S: Shards>(State(inner): State<Arc<Inner<S>>>) -> Json<Limits> {
    Json(inner.settings.limits.clone())
}

#[utoipa::path(
    get, path = "/cluster", tag = "operation", operation_id = "cluster",
    summary = "Cluster state as seen by this node",
    responses(
        (status = 200, description = "Members and replicas", body = ClusterReport),
    ),
)]
pub(super) async fn cluster<S: Shards>(State(inner): State<Arc<Inner<S>>>) -> Json<ClusterReport> {
    Json(inner.database.cluster_report())
}
