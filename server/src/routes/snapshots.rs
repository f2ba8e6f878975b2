//! `/snapshots`: lists, opens, renews and closes snapshots.

use axum::body::Body;
use http::{Response, StatusCode};
use trandb_common::{
    SnapshotId,
    limits::{SNAPSHOT_TTL_DEFAULT, SNAPSHOT_TTL_MAX},
    wire::snapshots::{OpenedSnapshot, SnapshotRenewal, SnapshotRequest},
};
use trandb_database::{Error, ReadSet, Shards, watch::cursor_text};
use trandb_engine::ViewError;
use trandb_http::{
    ResponseBody,
    commit_request::Format,
    encode::{encode_read_response, encode_response},
    id_in_path, json, query,
    rejection::Rejection,
};
use trandb_security::{Principal, Right};

use super::Call;

#[cfg_attr(test, utoipa::path(
    get, path = "/snapshots", tag = "snapshots", operation_id = "list_snapshots",
    summary = "List the open snapshots",
    description = "It needs an admin token.",
    responses((status = 200, description = "All open snapshots", body = trandb_common::wire::snapshots::SnapshotList,
        headers(("Cache-Control" = String, description = "`no-store`")))),
))]
pub(super) async fn list<S: Shards>(call: Call<S>) -> Result<Response<ResponseBody>, Rejection> {
    call.principal.admin_refusal().map_or(Ok(()), Err)?;
    let [] = query::values(call.query()?, [])?;
    let list = call.inner.database.snapshots().list_open().await?;
    let permit = call.inner.in_flight.empty_permit();
    encode_read_response(permit, Format::Json, 0, || list)
}

#[cfg_attr(test, utoipa::path(
    post, path = "/snapshots", tag = "snapshots", operation_id = "open_snapshot",
    summary = "Open a snapshot",
    description = "Reads with the parameter `snapshot` see one moment within this request, at any node.",
    request_body(content = SnapshotRequest, content_type = "application/json"),
    responses((status = 200, description = "The snapshot is open", body = OpenedSnapshot,
        headers(("Cache-Control" = String, description = "`no-store`")))),
))]
pub(super) async fn open<S: Shards>(
    call: Call<S>,
    body: Body,
) -> Result<Response<ResponseBody>, Rejection> {
    let options: SnapshotRequest = call
        .read_options(body, r#"{"prefix":"accounts/","ttl":60}"#)
        .await?;
    let ttl = json::ttl_option(options.ttl, SNAPSHOT_TTL_DEFAULT, SNAPSHOT_TTL_MAX)?;
    let prefix = query::prefix(Some(options.prefix.into()))?;
    if let Some(problem) = call.principal.prefix_refusal(Right::Read, &prefix) {
        return Err(problem.into());
    }
    let (database, reads) = (
        &call.inner.database,
        call.gated(ReadSet::Prefix(&prefix), None),
    );
    database.check_loaded(reads).await?;
    let snapshot = database.snapshots().open(prefix.clone(), ttl).await?;
    database.check_loaded(reads).await?;
    let opened = OpenedSnapshot::new(snapshot.id(), cursor_text(snapshot.cursor()), ttl);
    snapshot.keep();
    Ok(encode_response(&call.inner.in_flight, &opened))
}

#[cfg_attr(test, utoipa::path(
    post, path = "/snapshots/{id}/renew", tag = "snapshots", operation_id = "renew_snapshot",
    summary = "Keep a snapshot open",
    params(("id" = String, Path, pattern = "^[0-9a-f]{32}$", description = "Id of the snapshot")),
    request_body(content = SnapshotRenewal, content_type = "application/json"),
    responses((status = 204, description = "The snapshot is renewed")),
))]
pub(super) async fn renew<S: Shards>(call: Call<S>, body: Body) -> Result<StatusCode, Rejection> {
    let (snapshots, snapshot) = (call.inner.database.snapshots(), id_in_path(&call.head)?);
    let options: SnapshotRenewal = call.read_options(body, r#"{"ttl":60}"#).await?;
    let ttl = json::ttl_option(options.ttl, SNAPSHOT_TTL_DEFAULT, SNAPSHOT_TTL_MAX)?;
    authorize(
        &call.principal,
        snapshot,
        &snapshots.prefix(snapshot).await?,
    )?;
    snapshots.renew(snapshot, ttl).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Refuses a client that neither owns `snapshot` nor may read all keys with its `prefix`.
fn authorize(principal: &Principal, snapshot: SnapshotId, prefix: &str) -> Result<(), Rejection> {
    match principal.prefix_refusal(Right::Read, prefix) {
        Some(problem) if !snapshot.is_owned_by(principal.session_owner()) => Err(problem.into()),
        _ => Ok(()),
    }
}

#[cfg_attr(test, utoipa::path(
    delete, path = "/snapshots/{id}", tag = "snapshots", operation_id = "end_snapshot",
    summary = "End a snapshot",
    params(("id" = String, Path, pattern = "^[0-9a-f]{32}$", description = "Id of the snapshot")),
    responses((status = 204, description = "The snapshot has ended, now or earlier")),
))]
pub(super) async fn end<S: Shards>(call: Call<S>) -> Result<StatusCode, Rejection> {
    let (snapshots, snapshot) = (call.inner.database.snapshots(), id_in_path(&call.head)?);
    match snapshots.prefix_of_remains(snapshot).await {
        Ok(prefix) => {
            authorize(&call.principal, snapshot, &prefix)?;
            snapshots.end(snapshot).await?;
        }
        Err(Error::Snapshot(ViewError::Ended)) => {}
        Err(error) => return Err(error.into()),
    }
    // Otherwise a crash could open the snapshot again.
    let durable = call.inner.database.shards().wait_durable().await;
    durable.or(Err(Error::ShardUnavailable))?;
    Ok(StatusCode::NO_CONTENT)
}
