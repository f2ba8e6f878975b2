//! `DELETE /keys`.

use axum::response::Response;
use trandb_database::Shards;
use trandb_http::{
    ResponseBody, encode::encode_response, headers, held_locks, range_deletion,
    rejection::Rejection, results::Demand,
};
use trandb_security::Right;

use super::Call;
#[cfg(test)]
use super::tests::openapi_types::RangeParameters;

#[cfg_attr(test, utoipa::path(
    delete, path = "/keys", tag = "keys", operation_id = "delete_many",
    summary = "Delete the keys of a prefix or a range",
    description = "Deletes the first `limit` keys in one transaction. Repeat it until `remaining` is 0: the range \
        was then empty at one moment.",
    params(
        RangeParameters,
        ("limit" = Option<usize>, Query, minimum = 1, maximum = 1000, description = "Keys per request, 1,000 by default"),
        ("dry_run" = Option<bool>, Query, description = "Deletes nothing, and counts the keys as `remaining`"),
        ("all" = Option<bool>, Query, description = "Confirms a deletion without `prefix`, `start` and `end`"),
    ),
    responses((status = 200, description = "The result of this step", body = trandb_common::wire::keys::DeletedKeys,
        headers(("Cache-Control" = String, description = "`no-store`")))),
))]
pub(super) async fn delete<S: Shards>(call: Call<S>) -> Result<Response<ResponseBody>, Rejection> {
    let (inner, query) = (&call.inner, call.query()?);
    headers::reject_write_options(&call.head.headers)?;
    let (range, is_dry_run) = range_deletion::parse(query)?;
    if let Some(problem) = call.principal.prefix_refusal(Right::Update, &range.prefix) {
        return Err(problem.into());
    }
    let (database, locks) = (
        &inner.database,
        held_locks::parse(&call.head.headers, &call.principal)?,
    );
    let demand = (!is_dry_run).then(|| Demand::of_listing(&range));
    let mut permit = inner.in_flight.empty_permit();
    inner.in_flight.admit(&mut permit, database, demand).await?;
    let result = if is_dry_run {
        range_deletion::dry_run(database, &range).await?
    } else {
        range_deletion::step(database, range, &locks).await?
    };
    Ok(encode_response(&inner.in_flight, &result))
}
