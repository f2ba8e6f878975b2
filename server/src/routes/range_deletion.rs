//! `DELETE /keys`: one step of the deletion of a range.

use axum::response::Response;
use trandb_common::{
    ErrorCode, Key, Mutation, Problem, TransactionOps,
    limits::LIST_LIMIT_MAX,
    predicate::{Predicates, RangeCheck, RangeDelete, RangeRead, RangeTest},
    wire::keys::DeletedKeys,
};
use trandb_database::{
    Database, Shards,
    transactions::{Committed, Error},
};
use trandb_engine::{Check, ListQuery, ValidTransaction};
use trandb_http::{
    ResponseBody,
    encode::encode_response,
    headers, held_locks,
    list_query::{parse_limit, parse_range},
    moment::no_moment,
    query,
    rejection::Rejection,
    results::Demand,
};
use trandb_security::Right;

#[cfg(test)]
use super::tests::openapi_types::RangeParameters;
use super::{Call, many_keys::without_id};

/// The tries of a step that writers spoil, by adding keys beyond its limit.
const TRIES_MAX: usize = 3;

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
    responses((status = 200, description = "The result of this step", body = DeletedKeys,
        headers(("Cache-Control" = String, description = "`no-store`")))),
))]
pub(super) async fn delete<S: Shards>(call: Call<S>) -> Result<Response<ResponseBody>, Rejection> {
    let (inner, query) = (&call.inner, call.query()?);
    headers::reject_write_options(&call.head.headers)?;
    let (range, is_dry_run) = parse_deletion(query)?;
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
    if is_dry_run {
        let ranges = std::slice::from_ref(&range);
        let count = |source| database.count_in(source, ranges);
        let counted = database.at_one_moment((&range.prefix, ranges), None, count, |_| None);
        let (remaining, _) = counted.await.map_err(no_moment)?;
        return Ok(encode_response(
            &inner.in_flight,
            &DeletedKeys {
                deleted: 0,
                remaining,
                next: None,
            },
        ));
    }
    for _ in 0..TRIES_MAX {
        if let Some(result) = try_step(database, &range, &locks).await? {
            return Ok(encode_response(&inner.in_flight, &result));
        }
    }
    let detail =
        "Other clients keep adding keys to the range. This request changed nothing. Try again.";
    Err(Rejection::new(ErrorCode::LockTimeout, detail))
}

/// Deletes the first keys of `range`. Returns `None`, and deletes nothing, if the last step finds more keys than expected.
async fn try_step<S: Shards>(
    database: &Database<S>,
    range: &ListQuery,
    locks: &[Check],
) -> Result<Option<DeletedKeys>, Rejection> {
    let listed = database.list(range.clone()).await?;
    // Counted first: an error after the deletion would wrongly say that nothing has changed.
    let remaining = match listed.next.clone() {
        Some(last) => {
            database
                .count(ListQuery {
                    after: Some(last),
                    ..range.clone()
                })
                .await?
        }
        None => 0,
    };
    let (mut operations, mut predicates) = (TransactionOps::default(), Predicates::default());
    let count = listed.keys.len() as u64;
    if remaining > 0 {
        let deletes = listed
            .keys
            .into_iter()
            .map(|row| Mutation::Delete { key: row.key });
        operations.writes = deletes.collect();
    } else {
        // The listing may have missed a key that moves. So the last step deletes the range itself, or only reads that
        // it is empty.
        let mut keys = RangeRead::from(range).range;
        keys.start = keys.start.or(Key::new("\0").ok());
        let most = if count == 0 { 0 } else { range.limit as u64 };
        predicates.range_checks = vec![RangeCheck::new(
            0,
            keys.clone(),
            RangeTest::CountAtMost(most),
        )];
        predicates
            .range_deletes
            .extend((count > 0).then(|| RangeDelete::new(0, keys)));
    }
    let body = ValidTransaction::with_predicates(operations, predicates);
    let body = body
        .map_err(|error| Problem::from(&error))?
        .guarded_by(locks.to_vec());
    match database.transact(without_id(body.clone())).await {
        Ok(Committed { ranges, .. }) => Ok(Some(DeletedKeys {
            deleted: ranges.deleted.first().copied().unwrap_or(count),
            remaining,
            next: listed.next.filter(|_| remaining > 0),
        })),
        Err(error @ Error::Conflict(..)) => held_locks::loss(&body, &error).map_or(Ok(None), Err),
        Err(Error::Unknown { .. }) => Err(deletion_unknown()),
        Err(error) => Err(error.into()),
    }
}

pub(super) fn deletion_unknown() -> Rejection {
    Rejection::new(
        ErrorCode::OutcomeUnknown,
        "The keys of this step may have been deleted. Send the request again.",
    )
}

/// Returns the range of one step, and whether it is a dry run.
fn parse_deletion(query: &str) -> Result<(ListQuery, bool), Rejection> {
    let names = ["prefix", "start", "end", "after", "limit", "dry_run", "all"];
    let [range @ .., limit, dry_run, all] = query::values(query, names)?;
    let range = ListQuery {
        limit: parse_limit(limit.as_deref(), LIST_LIMIT_MAX, LIST_LIMIT_MAX)?,
        ..parse_range(range)?
    };
    // An unset variable in a script must not empty the database.
    if !query::flag("all", all.as_deref())?
        && range.prefix.is_empty()
        && range.start.is_none()
        && range.before.is_none()
    {
        let detail = "Name a `prefix`, or confirm the deletion of all keys with `all=true`. This request changed nothing.";
        return Err(query::invalid_query(detail));
    }
    Ok((range, query::flag("dry_run", dry_run.as_deref())?))
}
