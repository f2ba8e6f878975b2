//! `GET /keys`: keys by prefix, in pages.

use std::sync::Arc;

use axum::{
    Extension,
    extract::State,
    response::{IntoResponse as _, Response},
};
use http::{
    Uri,
    header::{CACHE_CONTROL, CONTENT_TYPE},
};
use trandb_common::{
    InvalidKey, Key,
    limits::{KEY_BYTES_MAX, LIST_LIMIT_DEFAULT, LIST_LIMIT_MAX},
    wire::ListPage,
};

use super::{Body, Inner, query, rejection::Rejection, upload};
use crate::{
    Database, Shards,
    access::{Principal, forbidden},
    shards::ListQuery,
};

#[utoipa::path(
    get, path = "/keys", tag = "keys", operation_id = "list",
    summary = "List keys",
    description = "Keys in byte order, with version and size. Listing is not transactional: a key that is \
        created or deleted between two pages may be missing or not. A key that exists throughout is listed \
        exactly once.",
    params(
        ("prefix" = Option<String>, Query, max_length = 1024,
            description = "Lists only keys with this prefix, up to 1,024 bytes"),
        ("after" = Option<String>, Query, min_length = 1, max_length = 1024,
            pattern = r"^([^.]|\.[^.]|\.\.[\s\S])",
            description = "Lists only keys after this one: `next` of the previous page"),
        ("limit" = Option<usize>, Query, minimum = 1, maximum = 1000, description = "Keys per page, 100 by \
            default"),
    ),
    responses(
        (status = 200, description = "A page", body = ListPage,
            headers(("Cache-Control" = String, description = "`no-store`"))),
    ),
)]
pub(super) async fn list<S: Shards>(
    State(inner): State<Arc<Inner<S>>>,
    Extension(principal): Extension<Principal>,
    uri: Uri,
) -> Result<Response, Rejection> {
    let listing = parse(uri.query().unwrap_or_default())?;
    let page = list_readable(&inner.database, &principal, &listing).await?;
    // Keys, numbers and versions: serialization cannot fail.
    let json = serde_json::to_vec(&page).unwrap_or_default();
    let permit = inner
        .in_flight
        .try_acquire(json.len() as u64)
        .ok_or_else(upload::overloaded)?;
    let headers = [
        (CONTENT_TYPE, "application/json"),
        (CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, axum::body::Body::new(Body::buffered(json, permit))).into_response())
}

/// Fills a page from each readable prefix in turn. Other keys are not visited, so `next` reveals none.
async fn list_readable<S: Shards>(
    database: &Database<S>,
    principal: &Principal,
    listing: &ListQuery,
) -> Result<ListPage, Rejection> {
    let prefixes = principal.readable_prefixes(&listing.prefix);
    if prefixes.is_empty() {
        // An empty page would pass for an empty database.
        return Err(forbidden("The token may not read any key with this prefix.").into());
    }
    let mut keys = Vec::new();
    for prefix in prefixes {
        let rest = ListQuery {
            prefix: prefix.to_owned(),
            limit: listing.limit - keys.len(),
            ..listing.clone()
        };
        let page = database.list(rest).await?;
        keys.extend(page.keys);
        if page.next.is_some() {
            return Ok(ListPage {
                keys,
                next: page.next,
            });
        }
    }
    Ok(ListPage { keys, next: None })
}

fn parse(query: &str) -> Result<ListQuery, Rejection> {
    let [prefix, after, limit] = query::values(query, ["prefix", "after", "limit"])?;
    let prefix = prefix.unwrap_or_default().into_owned();
    if prefix.len() > KEY_BYTES_MAX {
        let actual = prefix.len();
        return Err(query::invalid_value(
            "prefix",
            InvalidKey::TooLong { actual },
        ));
    }
    let after = after.map(|key| Key::new(&key)).transpose();
    let limit = limit.map(|limit| parse_limit(&limit)).transpose()?;
    Ok(ListQuery {
        prefix,
        after: after.map_err(|error| query::invalid_value("after", error))?,
        before: None,
        limit: limit.unwrap_or(LIST_LIMIT_DEFAULT),
    })
}

fn parse_limit(text: &str) -> Result<usize, Rejection> {
    let limit = text
        .parse()
        .ok()
        .filter(|limit| (1..=LIST_LIMIT_MAX).contains(limit));
    limit.ok_or_else(|| {
        query::invalid_query(format!(
            "`limit` must be a number from 1 to {LIST_LIMIT_MAX}."
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn omitted_list_parameters_have_defaults() {
        let listing = parse("").expect("legal");
        assert_eq!(
            listing,
            ListQuery {
                prefix: String::new(),
                after: None,
                before: None,
                limit: 100
            }
        );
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
        ] {
            assert!(parse(query).is_err(), "{query}");
        }
        assert!(parse(&format!("prefix={}", "a".repeat(1024))).is_ok());
        assert!(parse(&format!("prefix={}", "a".repeat(1025))).is_err());
    }
}
