//! Operational routes: liveness, limits and cluster state.

use std::sync::Arc;

use axum::{Json, extract::State};
use trandb_common::wire::{Limits, cluster::ClusterOverview};
use trandb_database::Shards;

use super::Inner;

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
        (status = 200, description = "Members, replicas and problems", body = ClusterOverview),
    ),
)]
pub(super) async fn cluster<S: Shards>(
    State(inner): State<Arc<Inner<S>>>,
) -> Json<ClusterOverview> {
    Json(inner.database.cluster_report())
}
