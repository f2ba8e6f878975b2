//! `GET /keys` and `GET /count`: the keys of a prefix or a range.

use std::{borrow::Cow, sync::Arc};

use axum::{
    Extension,
    extract::State,
    response::{IntoResponse as _, Response},
};
use http::{
    header::{CACHE_CONTROL, CONTENT_TYPE},
    request,
};
use serde::Serialize;
use trandb_common::{
    Key, SnapshotId,
    limits::{LIST_LIMIT_DEFAULT, LIST_LIMIT_MAX},
    wire::keys::{KeyCount, KeyPage},
};
use trandb_database::{self as database, Shards, ShownTtl};
use trandb_engine::ListQuery;
use trandb_http::{
    ResponseBody, headers, moment::Moment, query, rejection::Rejection, results::Demand, upload,
};
use trandb_security::{Principal, forbidden};
use utoipa::IntoParams;

use super::Inner;

#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "it only describes the interface")]
pub(super) struct RangeParameters {
    /// Only keys with this prefix, up to 1,024 bytes
    #[param(max_length = 1024)]
    prefix: Option<String>,
    /// Only this key and greater ones
    #[param(
        min_length = 1,
        max_length = 1024,
        pattern = r"^([^.]|\.[^.]|\.\.[\s\S])"
    )]
    start: Option<String>,
    /// Only keys less than this one
    #[param(
        min_length = 1,
        max_length = 1024,
        pattern = r"^([^.]|\.[^.]|\.\.[\s\S])"
    )]
    end: Option<String>,
    /// Only keys that follow this one: `next` of the previous response
    #[param(
        min_length = 1,
        max_length = 1024,
        pattern = r"^([^.]|\.[^.]|\.\.[\s\S])"
    )]
    after: Option<String>,
}

#[utoipa::path(
    get, path = "/keys", tag = "keys", operation_id = "list",
    summary = "List keys",
    description = "Keys in byte order, with version, size and time to live. Listing is not transactional: a key \
        that is created or deleted between two pages may be missing or not. A key that exists throughout is \
        listed exactly once.",
    params(
        RangeParameters,
        ("limit" = Option<usize>, Query, minimum = 1, maximum = 1000, description = "Keys per page, 100 by default"),
        ("reverse" = Option<bool>, Query, description = "Begins with the greatest key"),
        ("session_ttl" = Option<bool>, Query, description = "A key of a session has at most the session's time to \
            live as its `ttl`, as it has in a snapshot"),
        ("consistent" = Option<bool>, Query, description = "Reads at one moment, and says whether that succeeded"),
        ("snapshot" = Option<String>, Query, pattern = "^[0-9a-f]{32}$", description = "Reads from this snapshot"),
    ),
    responses((status = 200, description = "A page", body = KeyPage,
        headers(("Cache-Control" = String, description = "`no-store`")))),
)]
pub(super) async fn list<S: Shards>(
    State(inner): State<Arc<Inner<S>>>,
    Extension(principal): Extension<Principal>,
    head: request::Parts,
) -> Result<Response, Rejection> {
    headers::reject_conditions(&head.method, &head.headers)?;
    let (mut listing, moment, has_session_ttls) =
        parse_listing(head.uri.query().unwrap_or_default())?;
    default_prefix(&inner, moment.snapshot, &mut listing.prefix).await?;
    let ranges = readable_ranges(&principal, &listing)?;
    let shown = if has_session_ttls {
        ShownTtl::OfCopy
    } else {
        ShownTtl::Own
    };
    let _room = inner
        .in_flight
        .reserve_results(&inner.database, Some(Demand::of_listing(listing.limit)))
        .await?;
    let read = |snapshot| inner.database.list_in(snapshot, &ranges, shown);
    let (mut page, consistent) = moment
        .read(&inner.database, &listing, read, |page| page.next.clone())
        .await?;
    page.consistent = consistent;
    json_response(&inner, &page)
}

#[utoipa::path(
    get, path = "/count", tag = "keys", operation_id = "count",
    summary = "Count keys",
    description = "A key that is created or deleted meanwhile may be counted or not.",
    params(
        RangeParameters,
        ("consistent" = Option<bool>, Query, description = "Reads at one moment, and says whether that succeeded"),
        ("snapshot" = Option<String>, Query, pattern = "^[0-9a-f]{32}$", description = "Reads from this snapshot"),
    ),
    responses((status = 200, description = "The number", body = KeyCount,
        headers(("Cache-Control" = String, description = "`no-store`")))),
)]
pub(super) async fn count<S: Shards>(
    State(inner): State<Arc<Inner<S>>>,
    Extension(principal): Extension<Principal>,
    head: request::Parts,
) -> Result<Response, Rejection> {
    headers::reject_conditions(&head.method, &head.headers)?;
    let names = ["prefix", "start", "end", "after", "consistent", "snapshot"];
    let [range @ .., consistent, snapshot] =
        query::values(head.uri.query().unwrap_or_default(), names)?;
    let (mut range, moment) = (
        parse_range(range)?,
        Moment::parse(consistent.as_deref(), snapshot.as_deref())?,
    );
    default_prefix(&inner, moment.snapshot, &mut range.prefix).await?;
    let (database, ranges) = (&inner.database, &readable_ranges(&principal, &range)?);
    let read = |snapshot| database.count_in(snapshot, ranges);
    let (count, consistent) = moment.read(database, &range, read, |_| None).await?;
    json_response(&inner, &KeyCount { count, consistent })
}

/// Gives a read of a snapshot that has no prefix the prefix of the snapshot.
pub(super) async fn default_prefix<S: Shards>(
    inner: &Inner<S>,
    snapshot: Option<SnapshotId>,
    prefix: &mut String,
) -> Result<(), database::Error> {
    if let Some(snapshot) = snapshot.filter(|_| prefix.is_empty()) {
        *prefix = inner.database.snapshots().prefix(snapshot).await?;
    }
    Ok(())
}

/// Serializes the response to a read.
pub(super) fn json_response<S>(
    inner: &Inner<S>,
    body: &impl Serialize,
) -> Result<Response, Rejection> {
    // Keys, numbers and versions: serialization cannot fail.
    let json = serde_json::to_vec(body).unwrap_or_default();
    let permit = inner
        .in_flight
        .try_acquire(json.len() as u64)
        .ok_or_else(upload::overloaded)?;
    let headers = [
        (CONTENT_TYPE, "application/json"),
        (CACHE_CONTROL, "no-store"),
    ];
    Ok((
        headers,
        axum::body::Body::new(ResponseBody::buffered(json, permit)),
    )
        .into_response())
}

/// The readable parts of a range, in its order. Other keys are not visited, so `next` reveals none.
fn readable_ranges(
    principal: &Principal,
    listing: &ListQuery,
) -> Result<Vec<ListQuery>, Rejection> {
    let mut prefixes = principal.readable_prefixes(&listing.prefix);
    if prefixes.is_empty() {
        // An empty page would pass for an empty database.
        return Err(forbidden("The token may not read any key with this prefix.").into());
    }
    if listing.reverse {
        prefixes.reverse();
    }
    Ok(prefixes
        .into_iter()
        .map(|prefix| ListQuery {
            prefix: prefix.to_owned(),
            ..listing.clone()
        })
        .collect())
}

/// Returns the selection, its moment, and the parameter `session_ttl`.
fn parse_listing(query: &str) -> Result<(ListQuery, Moment, bool), Rejection> {
    let names = [
        "prefix",
        "start",
        "end",
        "after",
        "limit",
        "reverse",
        "session_ttl",
        "consistent",
        "snapshot",
    ];
    let [
        range @ ..,
        limit,
        reverse,
        session_ttl,
        consistent,
        snapshot,
    ] = query::values(query, names)?;
    let mut listing = ListQuery {
        limit: limit
            .as_deref()
            .map_or(Ok(LIST_LIMIT_DEFAULT), parse_limit)?,
        reverse: query::flag("reverse", reverse.as_deref())?,
        ..parse_range(range)?
    };
    if listing.reverse {
        // The keys that follow `after` are the lesser ones.
        listing.before = listing.before.into_iter().chain(listing.after.take()).min();
    }
    Ok((
        listing,
        Moment::parse(consistent.as_deref(), snapshot.as_deref())?,
        query::flag("session_ttl", session_ttl.as_deref())?,
    ))
}

/// Parses the [`RangeParameters`].
pub(super) fn parse_range(
    [prefix, start, end, after]: [Option<Cow<'_, str>>; 4],
) -> Result<ListQuery, Rejection> {
    let key = |name, text: Option<Cow<'_, str>>| {
        text.map(|text| Key::new(&text).map_err(|error| query::invalid_value(name, error)))
            .transpose()
    };
    Ok(ListQuery {
        prefix: query::prefix(prefix)?,
        start: key("start", start)?,
        before: key("end", end)?,
        after: key("after", after)?,
        ..ListQuery::default()
    })
}

pub(super) fn parse_limit(text: &str) -> Result<usize, Rejection> {
    parse_limit_up_to(text, LIST_LIMIT_MAX)
}

pub(super) fn parse_limit_up_to(text: &str, most: usize) -> Result<usize, Rejection> {
    let limit = text.parse().ok().filter(|limit| (1..=most).contains(limit));
    limit.ok_or_else(|| query::invalid_query(format!("`limit` must be a number from 1 to {most}.")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str) -> Result<ListQuery, Rejection> {
        parse_listing(query).map(|(listing, ..)| listing)
    }

    #[test]
    fn omitted_list_parameters_have_defaults() {
        let listing = parse("").expect("legal");
        assert_eq!(listing, ListQuery::new("", 100));
    }

    #[test]
    fn list_parameters_are_form_decoded() {
        let listing = parse("prefix=a%2Fb+c%2520&after=%C3%A4+%2B&limit=7").expect("legal");
        assert_eq!(listing.prefix, "a/b c%20");
        assert_eq!(listing.after, Key::new("ä +").ok());
        assert_eq!(listing.limit, 7);
    }

    #[test]
    fn invalid_list_queries_are_rejected() {
        for query in [
            "perfix=a",
            "prefix=a&prefix=b",
            "limit=0",
            "limit=1001",
            "limit=",
            "limit=-1",
            "limit=1e2",
            "after=",
            "after=.",
            "prefix=%zz",
            "prefix=%FF",
            "Prefix=a",
            "reverse=1",
            "start=",
            "consistent=yes",
            "snapshot=7",
        ] {
            assert!(parse(query).is_err(), "{query}");
        }
        assert!(parse(&format!("prefix={}", "a".repeat(1024))).is_ok());
        assert!(parse(&format!("prefix={}", "a".repeat(1025))).is_err());
    }
}
