//! `GET /activity`: the recent traffic of this node, and the recent events of its cluster.

use std::sync::Arc;

use axum::{Json, extract::State};
use http::Uri;
use trandb_database::Shards;
use trandb_http::{query, rejection::Rejection};
use trandb_telemetry::activity::Activity;

use super::{App, Inner};

impl<S> App<S> {
    /// Samples the traffic every second, and never returns. Otherwise only requests for `/activity` take samples.
    pub async fn record_activity(&self) {
        self.inner.activity.run(&self.inner.metrics).await;
    }
}

#[utoipa::path(
    get, path = "/activity", tag = "operation", operation_id = "activity",
    summary = "Recent traffic of this node, and recent events of its cluster",
    params(("after_ms" = Option<u64>, Query, description = "Only samples with a greater `time_ms`")),
    responses((status = 200, description = "The samples and events since the start", body = Activity)),
)]
pub(super) async fn show<S: Shards>(
    State(inner): State<Arc<Inner<S>>>,
    uri: Uri,
) -> Result<Json<Activity>, Rejection> {
    let [after_ms] = query::values(uri.query().unwrap_or_default(), ["after_ms"])?;
    let after_ms = after_ms.map_or(Ok(0), |text| text.parse::<u64>());
    let after_ms = after_ms.map_err(|error| query::invalid_value("after_ms", error))?;
    Ok(Json(inner.activity.report(&inner.metrics, after_ms)))
}
