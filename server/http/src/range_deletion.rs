//! One step of the deletion of a range, for `DELETE /keys`.

use trandb_common::{
    ErrorCode, Key, Mutation, Problem, TransactionOps,
    limits::{KEY_BYTES_MAX, LIST_LIMIT_MAX},
    predicate::{Predicates, RangeCheck, RangeDelete, RangeRead, RangeTest},
    wire::keys::DeletedKeys,
};
use trandb_database::{
    Database, Shards,
    transactions::{Committed, Error},
};
use trandb_engine::{Check, Limit, ListQuery, ValidTransaction};

use crate::{
    commit_request::without_id,
    held_locks,
    list_query::{parse_limit, parse_range},
    moment::no_moment,
    query,
    rejection::Rejection,
};

/// The tries of a step that writers spoil, by adding keys beyond its limit.
const TRIES_MAX: usize = 3;

/// Counts the keys of `range`, and deletes none.
pub async fn dry_run<S: Shards>(
    database: &Database<S>,
    range: &ListQuery,
) -> Result<DeletedKeys, Rejection> {
    let ranges = std::slice::from_ref(range);
    let count = |source| database.count_in(source, ranges);
    let counted = database.at_one_moment((&range.prefix, ranges), None, count, |_| None);
    let (remaining, _) = counted.await.map_err(no_moment)?;
    Ok(DeletedKeys {
        deleted: 0,
        remaining,
        next: None,
    })
}

/// Deletes the first keys of `range` in one transaction, which needs `locks`.
pub async fn step<S: Shards>(
    database: &Database<S>,
    mut range: ListQuery,
    locks: &[Check],
) -> Result<DeletedKeys, Rejection> {
    // The last step must fit the limits of a range that a transaction deletes.
    let fitting = Limit::ReadBytes.get().div_ceil(2 * KEY_BYTES_MAX);
    range.limit = range.limit.min(fitting).min(Limit::RangeKeys.get());
    for _ in 0..TRIES_MAX {
        if let Some(result) = try_step(database, &range, locks).await? {
            return Ok(result);
        }
    }
    let detail =
        "Other clients keep adding keys to the range. This request changed nothing. Try again.";
    Err(Rejection::new(ErrorCode::LockTimeout, detail))
}

/// Returns `None`, and deletes nothing, if the last step finds more keys than expected.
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

/// The response to a step whose outcome is unknown.
pub fn deletion_unknown() -> Rejection {
    Rejection::new(
        ErrorCode::OutcomeUnknown,
        "The keys of this step may have been deleted. Send the request again.",
    )
}

/// Returns the range of one step, and whether it is a dry run.
pub fn parse(query: &str) -> Result<(ListQuery, bool), Rejection> {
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
