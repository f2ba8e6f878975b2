//! `GET /values`: many keys at one moment.

use axum::response::Response;
use serde::Serialize;
use trandb_common::{
    Key, KeyRange, Problem, TransactionOps,
    limits::{RANGE_KEYS_MAX, RANGE_LIMIT_DEFAULT},
    predicate::{Predicates, RangeRead},
    wire::{keys::KeyValues, ranges::RangePage},
};
use trandb_database::{
    Database, ReadSet, Shards,
    transactions::{self, Committed},
};
use trandb_engine::{Page, RangeRow, ValidTransaction, VersionedValue};
use trandb_http::{
    ResponseBody,
    commit::{key_value, range_page, read_bytes},
    commit_request::{Format, without_id},
    encode::encode_read_response,
    list_query::{parse_limit, parse_range},
    moment::{Moment, no_moment},
    query,
    rejection::Rejection,
    results::Demand,
    staleness::Staleness,
};

#[cfg(test)]
use super::tests::openapi_types::{RangeParameters, ValuesSchema};
use super::{Call, listing::default_prefix, transactions::refusal};

#[cfg_attr(test, utoipa::path(
    get, path = "/values", tag = "keys", operation_id = "get_many",
    summary = "Read several keys or a range at one moment",
    description = "Takes either keys or a range. The page of a range has `range`, which a transaction takes as a \
        check. The head of a request has at most 64 KiB. The `reads` of a transaction take longer lists of keys.",
    params(
        ("key" = Option<Vec<String>>, Query, max_items = 1024, description = "Once for each key"),
        RangeParameters,
        ("limit" = Option<usize>, Query, minimum = 1, maximum = 10_000, description = "Keys per page of a range, 1,000 by default"),
        ("reverse" = Option<bool>, Query, description = "Begins the range with its greatest key"),
        ("snapshot" = Option<String>, Query, pattern = "^[0-9a-f]{32}$", description = "Reads from this snapshot"),
        ("hold" = Option<u32>, Query, minimum = 1, maximum = 86_400, description = "If further pages of a range follow, \
            opens a snapshot of this page's moment for so many seconds"),
    ),
    responses((status = 200, description = "The values", body = ValuesSchema,
        headers(("Cache-Control" = String, description = "`no-store`"))),
        (status = 414, description = "The list of keys is too long. The response has no body")),
))]
pub(super) async fn get<S: Shards>(call: Call<S>) -> Result<Response<ResponseBody>, Rejection> {
    let inner = &call.inner;
    let (mut staleness, query) = Staleness::parse(&inner.database, call.query()?)?;
    let (operations, mut predicates, moment) = parse_read(&query)?;
    let (snapshot, mut held) = (moment.snapshot, None);
    if let Some(read) = predicates.range_reads.first_mut() {
        default_prefix(inner, snapshot, &mut read.range.prefix).await?;
    }
    let body = ValidTransaction::with_predicates(operations, predicates)
        .map_err(|error| Problem::from(&error))?;
    if let Some(problem) = refusal(&call.principal, &body) {
        return Err(problem.into());
    }
    let (database, keys) = (&inner.database, &body.operations().reads);
    let range = body.predicates().and_then(|all| all.range_reads.first());
    let of_page = |page| (Vec::new(), Some(page));
    let of_rows = |rows: Vec<Option<RangeRow>>| {
        (rows.into_iter().map(|row| Some(row?.found)).collect(), None)
    };
    let stale = match range {
        Some(read) => staleness.try_read(|stale| stale.page(read))?.map(of_page),
        None => staleness.try_read(|stale| stale.get(keys))?.map(of_rows),
    };
    // The result of a stale read waits for nothing, so it needs no room.
    let demand = Demand::of_transaction(&body, false).filter(|_| stale.is_none());
    let mut permit = inner.in_flight.empty_permit();
    permit.book_work(keys.iter())?;
    inner.in_flight.admit(&mut permit, database, demand).await?;
    let (found, page) = match (stale, snapshot, range) {
        (Some(result), ..) => result,
        (None, None, _) => {
            let reads = call.gated(ReadSet::Transaction(&body), None);
            database.check_loaded(reads).await?;
            let mut result = read_now(database, &body).await?;
            let has_next = |page: &Page| page.has_more;
            if let Some(read) = range.filter(|_| result.1.as_ref().is_some_and(has_next))
                && let Some(hold) = moment.hold(&call.principal, &read.range.prefix, read.reverse)
            {
                result.1 = None;
                let page = |id| database.snapshots().page(id, read);
                let holding = database.hold(&read.range.prefix, hold, page, has_next);
                let (page, snapshot) = holding.await.map_err(no_moment)?;
                (result.1, held) = (Some(page), snapshot);
            }
            database.check_loaded(reads).await?;
            result
        }
        (None, Some(id), Some(read)) => of_page(database.snapshots().page(id, read).await?),
        (None, Some(id), None) => of_rows(database.snapshots().get(id, keys).await?),
    };
    let bytes = read_bytes(&found, page.as_slice());
    let values = || {
        if let Some(page) = page {
            let mut page = range_page(page);
            page.snapshot = held;
            Values::Range(Box::new(page))
        } else {
            let values = keys.iter().zip(found).map(key_value).collect();
            Values::Keys(KeyValues { values })
        }
    };
    Ok(staleness.mark(encode_read_response(permit, Format::Json, bytes, values)?))
}

/// Runs a transaction that only reads, and returns the values of its keys or the page of its range.
async fn read_now<S: Shards>(
    database: &Database<S>,
    body: &ValidTransaction,
) -> Result<(Vec<Option<VersionedValue>>, Option<Page>), transactions::Error> {
    match database.transact(without_id(body.clone())).await {
        Ok(Committed {
            reads: Some(found),
            mut ranges,
            ..
        }) => Ok((found, ranges.pages.pop())),
        Ok(_) | Err(transactions::Error::Unknown { .. }) => {
            Err(transactions::Error::ShardUnavailable)
        }
        Err(error) => Err(error),
    }
}

/// The values of keys, or a page of a range.
#[derive(Serialize)]
#[serde(untagged)]
enum Values {
    Keys(KeyValues),
    Range(Box<RangePage>),
}

/// Parses the query of `GET /values` into a transaction that only reads, and its moment.
fn parse_read(query: &str) -> Result<(TransactionOps, Predicates, Moment), Rejection> {
    let names = [
        "key", "snapshot", "prefix", "start", "end", "after", "limit", "reverse", "hold",
    ];
    let (keys, others): (Vec<_>, Vec<_>) = query::pairs(query, names)?
        .into_iter()
        .partition(|(name, _)| *name == 0);
    let [_, snapshot, range @ .., limit, reverse, hold] = query::once_each(others, names)?;
    let (mut operations, mut predicates) = (TransactionOps::default(), Predicates::default());
    let names_range = range
        .iter()
        .chain([&limit, &reverse, &hold])
        .any(Option::is_some);
    // A snapshot alone stands for its range.
    let is_range = names_range || (keys.is_empty() && snapshot.is_some());
    if keys.is_empty() != is_range {
        return Err(query::invalid_query(
            "Name either keys, as in `?key=a&key=b`, or a range, as in `?prefix=a`.",
        ));
    }
    for (_, text) in keys {
        let key = Key::new(&text).map_err(|error| query::invalid_value("key", error))?;
        operations.reads.push(key);
    }
    if is_range {
        let (bounds, reverse) = (
            parse_range(range)?,
            query::flag("reverse", reverse.as_deref())?,
        );
        let mut range = KeyRange::prefix(bounds.prefix);
        (range.start, range.end) = (bounds.start, bounds.before);
        if let Some(after) = bounds.after {
            range = range.following(after, reverse);
        }
        let limit = parse_limit(limit.as_deref(), RANGE_LIMIT_DEFAULT, RANGE_KEYS_MAX)?;
        predicates.range_reads = vec![RangeRead::new(0, range, Some(limit), reverse)];
    }
    Ok((
        operations,
        predicates,
        Moment::parse([None, snapshot.as_deref(), hold.as_deref()])?,
    ))
}
