//! `GET /readyz`.
//!
//! A server that can serve reads and deletes is ready, so that load balancers keep sending them. If it refuses
//! other writes for lack of space, it is *degraded*: the body says so, and the status is 503 only with `strict`. So is a
//! server with a loading prefix, since the restore or the mirror may have to pass the same load balancer.

use std::collections::BTreeSet;

use trandb_cluster::{node::ProblemKind, node_health::MemoryUsage};
use trandb_common::{ErrorCode, Reason, wire::cluster::ClusterOverview};
use trandb_database::Shards;
use trandb_http::{Phase, rejection::Rejection};
use trandb_storage::DiskState;

use super::{Call, Inner, draining, evicted};

#[cfg_attr(test, utoipa::path(
    get, path = "/readyz", tag = "operation", operation_id = "readyz",
    summary = "Readiness check",
    description = "The body is `ok`. It begins with `degraded` while a full disk or a full budget refuses writes, \
        a restore or a mirror's full copy is unfinished, or another node has a problem that `/cluster` lists.",
    params(
        ("verbose" = Option<String>, Query, description = "List the individual checks. The value is ignored"),
        ("strict" = Option<String>, Query, description = "Fail if the server is degraded. The value is ignored"),
    ),
    responses(
        (status = 200, description = "Success", content_type = "text/plain", body = String),
    ),
))]
pub(super) async fn readyz<S: Shards>(call: Call<S>) -> Result<String, Rejection> {
    let (inner, uri) = (&call.inner, &call.head.uri);
    let has = |wanted| {
        let mut parameters = uri.query().unwrap_or_default().split('&');
        parameters.any(|pair| pair.split('=').next() == Some(wanted))
    };
    let cluster = inner.database.cluster_report();
    let disk = inner
        .database
        .shards()
        .log_stats()
        .map(|log| log.disk_state);
    let (mut lines, mut failure) = (Vec::new(), None::<Rejection>);
    let mut check = |name: &str, passed: bool, rejection: fn() -> Rejection| {
        lines.push(format!("{name}: {}", if passed { "ok" } else { "failed" }));
        if !passed {
            failure.get_or_insert_with(rejection);
        }
    };
    check("serving", !inner.has_reached(Phase::LameDuck), draining);
    if let Some(disk) = disk {
        check("disk", disk != DiskState::Stalled, disk_stalled);
    }
    if cluster.report.status.clustered {
        let rejection = if inner.database.is_evicted() {
            evicted
        } else {
            not_joined
        };
        check("cluster", cluster.report.status.ready, rejection);
    }
    let degraded = degradation(inner, &cluster, disk).await;
    lines.extend(degraded.clone());
    if let Some(degraded) = degraded.as_ref().filter(|_| has("strict")) {
        let detail = format!("The server is {degraded}. See /cluster.");
        failure.get_or_insert_with(|| Rejection::new(ErrorCode::NotReady, detail));
    }
    match (failure, has("verbose")) {
        (None, false) => Ok(format!("{}\n", degraded.as_deref().unwrap_or("ok"))),
        (None, true) => Ok(lines.join("\n") + "\n"),
        (Some(rejection), false) => Err(rejection),
        (Some(rejection), true) => {
            Err(rejection.with_detail(&format!("Checks: {}.", lines.join(", "))))
        }
    }
}

/// Names the kinds of all problems. The route is public, so it names no member.
async fn degradation<S: Shards>(
    inner: &Inner<S>,
    cluster: &ClusterOverview,
    disk: Option<DiskState>,
) -> Option<String> {
    let is_loading = inner.database.is_loading().await;
    let report = inner.database.shards().memory();
    let memory = MemoryUsage {
        limit: (inner.settings.limits.memory_bytes_max).saturating_sub(report.shortfall),
        used: inner.database.shards().stored_bytes(),
    };
    let problems = cluster.problems.iter();
    let mut kinds: BTreeSet<&str> = problems.map(|problem| problem.kind.as_str()).collect();
    kinds.extend((disk == Some(DiskState::Full)).then(|| ProblemKind::DiskFull.name()));
    kinds.extend(memory.is_full().then(|| ProblemKind::MemoryFull.name()));
    let has_full_outcomes = report.has_full_outcomes();
    kinds.extend(has_full_outcomes.then(|| ProblemKind::OutcomesFull.name()));
    kinds.extend(is_loading.then(|| Reason::Loading.as_str()));
    (!kinds.is_empty()).then(|| format!("degraded: {}", Vec::from_iter(kinds).join(" ")))
}

fn disk_stalled() -> Rejection {
    Rejection::new(
        ErrorCode::NotReady,
        "The disk of the data directory does not respond. Check the disk.",
    )
}

fn not_joined() -> Rejection {
    Rejection::new(
        ErrorCode::NotReady,
        "The node has not joined its cluster, is not yet a voter in all of its groups, or a group cannot take \
         writes. See /cluster.",
    )
}
