//! One step of the deletion of a range, for `DELETE /keys`.

use trandb_common::{
    ErrorCode, InvalidTransaction, Key, Mutation, Problem, TransactionOps,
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
const TRIES_MAX: usize = 8;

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
    for index in 0..TRIES_MAX {
        let listed = database.list(range.clone()).await?;
        let count = listed.keys.len() as u64;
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
        if remaining > 0 {
            let deletes = listed
                .keys
                .into_iter()
                .map(|row| Mutation::Delete { key: row.key });
            let operations = TransactionOps {
                writes: deletes.collect(),
                ..TransactionOps::default()
            };
            let committed = commit(database, ValidTransaction::new(operations), locks).await?;
            committed.ok_or(Error::ShardUnavailable)?;
            return Ok(DeletedKeys {
                deleted: count,
                remaining,
                next: listed.next,
            });
        }
        // The listing may have missed a key that moves. So the last step deletes the range itself.
        if let Some(committed) =
            commit(database, last_step(&range, count == 0 && index == 0), locks).await?
        {
            let deleted = committed.ranges.deleted.first().copied().unwrap_or(count);
            return Ok(DeletedKeys {
                deleted,
                remaining,
                next: None,
            });
        }
    }
    let detail =
        "Other clients keep adding keys to the range. This request changed nothing. Try again.";
    Err(Rejection::new(ErrorCode::LockTimeout, detail))
}

/// The transaction that deletes `range`, unless it has more keys than its limit. If the range `seems_empty`, the
/// transaction only checks that, and needs no log entry.
fn last_step(range: &ListQuery, seems_empty: bool) -> Result<ValidTransaction, InvalidTransaction> {
    let (mut keys, mut predicates) = (RangeRead::from(range).range, Predicates::default());
    // The least key: a deletion needs a prefix or a bound.
    keys.start = keys.start.or(Key::new("\0").ok());
    let most = if seems_empty { 0 } else { range.limit as u64 };
    predicates.range_checks = vec![RangeCheck::new(
        0,
        keys.clone(),
        RangeTest::CountAtMost(most),
    )];
    predicates
        .range_deletes
        .extend((!seems_empty).then(|| RangeDelete::new(0, keys)));
    ValidTransaction::with_predicates(TransactionOps::default(), predicates)
}

/// Commits `body` under `locks`. Returns `None` if its range has too many keys.
async fn commit<S: Shards>(
    database: &Database<S>,
    body: Result<ValidTransaction, InvalidTransaction>,
    locks: &[Check],
) -> Result<Option<Committed>, Rejection> {
    let body = body
        .map_err(|error| Problem::from(&error))?
        .guarded_by(locks.to_vec());
    match database.transact(without_id(body.clone())).await {
        Ok(committed) => Ok(Some(committed)),
        Err(
            error @ (Error::Conflict(..) | Error::TooManyKeys { .. } | Error::TooMuchRead { .. }),
        ) => held_locks::loss(&body, &error).map_or(Ok(None), Err),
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
