//! `GET /keys` and `GET /count`: the keys of a prefix or a range.

use axum::response::Response;
use serde::Serialize;
use trandb_common::{SnapshotId, wire::keys::KeyCount};
use trandb_database::{self as database, ReadSet, Shards};
use trandb_engine::ListQuery;
use trandb_http::{
    commit_request::Format,
    encode::encode_read_response,
    in_flight::Permit,
    list_query::{ListRequest, parse_range},
    moment::Moment,
    query,
    rejection::Rejection,
    results::Demand,
    staleness::Staleness,
};
use trandb_security::{Principal, forbidden};

#[cfg(test)]
use super::tests::openapi_types::RangeParameters;
use super::{Call, Inner};

#[cfg_attr(test, utoipa::path(
    get, path = "/keys", tag = "keys", operation_id = "list",
    summary = "List keys",
    description = "Keys in byte order, with version, size and time to live. A page shows one moment. With `hold` \
        the further pages can show the same moment.",
    params(
        RangeParameters,
        ("limit" = Option<usize>, Query, minimum = 1, maximum = 1000, description = "Keys per page, 100 by default"),
        ("delimiter" = Option<Vec<String>>, Query, max_items = 8, description = "Keys with one of these texts after \
            the prefix are grouped into `folders`. A folder counts as one key, and `after` skips its own folder"),
        ("reverse" = Option<bool>, Query, description = "Begins with the greatest key"),
        ("session_ttl" = Option<bool>, Query, description = "A key of a session has at most the session's time to \
            live as its `ttl`, as it has in a snapshot"),
        ("consistent" = Option<bool>, Query, description = "`false` may mix several moments, and never needs a snapshot"),
        ("snapshot" = Option<String>, Query, pattern = "^[0-9a-f]{32}$", description = "Reads from this snapshot"),
        ("hold" = Option<u32>, Query, minimum = 1, maximum = 86_400, description = "If further pages follow, opens a \
            snapshot of this page's moment for so many seconds"),
    ),
    responses((status = 200, description = "A page", body = trandb_common::wire::keys::KeyPage,
        headers(("Cache-Control" = String, description = "`no-store`")))),
))]
pub(super) async fn list<S: Shards>(call: Call<S>) -> Result<Response, Rejection> {
    let (database, in_flight) = (&call.inner.database, &call.inner.in_flight);
    let (mut staleness, query) = Staleness::parse(database, call.query()?)?;
    let mut request = ListRequest::parse(&query)?;
    let ListRequest { moment, shown, .. } = request;
    default_prefix(&call.inner, moment.snapshot, &mut request.range.prefix).await?;
    let (listing, folders) = request.selection();
    let ranges = readable_ranges(&call.principal, &listing)?;
    let mut permit = in_flight.empty_permit();
    if let Some(page) = staleness.try_read(|stale| stale.list(&ranges, &folders, shown))? {
        return Ok(staleness.mark(json_response(permit, &page)?));
    }
    let demand = Some(Demand::of_listing(&listing));
    in_flight.admit(&mut permit, database, demand).await?;
    let reads = call.gated(ReadSet::Ranges(&ranges), moment.snapshot);
    database.check_loaded(reads).await?;
    let read = |source| database.list_in(source, &ranges, &folders, shown);
    let (reader, keys) = ((database, &call.principal), (&*listing.prefix, &*ranges));
    let (mut page, snapshot) = moment
        .read(reader, keys, read, |page| page.next.clone())
        .await?;
    database.check_loaded(reads).await?;
    (page.consistent, page.snapshot) = (moment.confirmation(), snapshot);
    Ok(staleness.mark(json_response(permit, &page)?))
}

#[cfg_attr(test, utoipa::path(
    get, path = "/count", tag = "keys", operation_id = "count",
    summary = "Count keys",
    description = "The number of keys at one moment.",
    params(
        RangeParameters,
        ("consistent" = Option<bool>, Query, description = "`false` may mix several moments, and never needs a snapshot"),
        ("snapshot" = Option<String>, Query, pattern = "^[0-9a-f]{32}$", description = "Reads from this snapshot"),
    ),
    responses((status = 200, description = "The number", body = KeyCount,
        headers(("Cache-Control" = String, description = "`no-store`")))),
))]
pub(super) async fn count<S: Shards>(call: Call<S>) -> Result<Response, Rejection> {
    let (database, in_flight) = (&call.inner.database, &call.inner.in_flight);
    let (mut staleness, query) = Staleness::parse(database, call.query()?)?;
    let names = ["prefix", "start", "end", "after", "consistent", "snapshot"];
    let [range @ .., consistent, snapshot] = query::values(&query, names)?;
    let (mut range, moment) = (
        parse_range(range)?,
        Moment::parse([consistent.as_deref(), snapshot.as_deref(), None])?,
    );
    default_prefix(&call.inner, moment.snapshot, &mut range.prefix).await?;
    let ranges = &readable_ranges(&call.principal, &range)?;
    let read = |source| database.count_in(source, ranges);
    let count = if let Some(stale) = &mut staleness.0
        && let Some(count) = stale.count(ranges).await?
    {
        count
    } else {
        let reads = call.gated(ReadSet::Ranges(ranges), moment.snapshot);
        database.check_loaded(reads).await?;
        let (reader, keys) = ((database, &call.principal), (&*range.prefix, &ranges[..]));
        let (count, _) = moment.read(reader, keys, read, |_| None).await?;
        database.check_loaded(reads).await?;
        count
    };
    let consistent = moment.confirmation();
    let counted = KeyCount { count, consistent };
    Ok(staleness.mark(json_response(in_flight.empty_permit(), &counted)?))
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
fn json_response(permit: Permit, body: &impl Serialize) -> Result<Response, Rejection> {
    let response = encode_read_response(permit, Format::Json, 0, || body)?;
    Ok(response.map(axum::body::Body::new))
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
