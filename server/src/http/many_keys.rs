//! `GET /values` and `DELETE /keys`: many keys in one transaction.

use std::sync::Arc;

use axum::{Extension, extract::State, response::Response};
use http::request;
use trandb_common::{
    ErrorCode, Key, Mutation, Problem, TransactionOps,
    limits::{LIST_LIMIT_MAX, TRANSACTION_TIMEOUT_DEFAULT},
    wire::keys::{DeletedKeys, KeyValues},
};
use trandb_database::{
    Shards,
    transactions::{self, TransactionSpec},
};
use trandb_engine::ListQuery;
use trandb_http::{ResponseBody, headers, query, rejection::Rejection};
use trandb_security::{Principal, Right};

use super::{
    Inner,
    listing::{RangeParameters, parse_limit, parse_range},
    transactions::{Format, encode_response, key_value},
};

#[utoipa::path(
    get, path = "/values", tag = "keys", operation_id = "get_many",
    summary = "Read several keys at one moment",
    description = "The head of a request has at most 64 KiB. The `reads` of a transaction take longer lists.",
    params(("key" = Vec<String>, Query, min_items = 1, max_items = 1024, description = "Once for each key")),
    responses((status = 200, description = "The values", body = KeyValues,
        headers(("Cache-Control" = String, description = "`no-store`"))),
        (status = 414, description = "The list of keys is too long. The response has no body")),
)]
pub(super) async fn get<S: Shards>(
    State(inner): State<Arc<Inner<S>>>,
    Extension(principal): Extension<Principal>,
    head: request::Parts,
) -> Result<Response<ResponseBody>, Rejection> {
    headers::reject_conditions(&head.method, &head.headers)?;
    let keys = query::pairs(head.uri.query().unwrap_or_default(), ["key"])?.into_iter();
    let keys =
        keys.map(|(_, text)| Key::new(&text).map_err(|error| query::invalid_value("key", error)));
    let keys: Vec<_> = keys.collect::<Result<_, _>>()?;
    if keys.is_empty() {
        return Err(query::invalid_query(
            "Name the keys, as in `?key=a&key=b`.".to_owned(),
        ));
    }
    let operations = TransactionOps {
        reads: keys.clone(),
        ..TransactionOps::default()
    };
    if let Some(problem) = principal.transaction_refusal(&operations) {
        return Err(problem.into());
    }
    let found = match inner.database.transact(anonymous(operations)?).await {
        Ok(committed) => committed.reads,
        Err(transactions::Error::Unknown { .. }) => None,
        Err(error) => return Err(error.into()),
    };
    let found = found.ok_or(transactions::Error::ShardUnavailable)?;
    let values = keys.iter().zip(found).map(key_value).collect();
    Ok(encode_response(&inner, Format::Json, &KeyValues { values }))
}

#[utoipa::path(
    delete, path = "/keys", tag = "keys", operation_id = "delete_many",
    summary = "Delete the keys of a prefix or a range",
    description = "Deletes the first `limit` keys in one transaction. Repeat it until `remaining` is 0.",
    params(
        RangeParameters,
        ("limit" = Option<usize>, Query, minimum = 1, maximum = 1000, description = "Keys per request, 1,000 by default"),
        ("dry_run" = Option<bool>, Query, description = "Deletes nothing, and counts the keys as `remaining`"),
        ("all" = Option<bool>, Query, description = "Confirms a deletion without `prefix`, `start` and `end`"),
    ),
    responses((status = 200, description = "The result of this step", body = DeletedKeys,
        headers(("Cache-Control" = String, description = "`no-store`")))),
)]
pub(super) async fn delete<S: Shards>(
    State(inner): State<Arc<Inner<S>>>,
    Extension(principal): Extension<Principal>,
    head: request::Parts,
) -> Result<Response<ResponseBody>, Rejection> {
    headers::reject_conditions(&head.method, &head.headers)?;
    let (range, is_dry_run) = parse_deletion(head.uri.query().unwrap_or_default())?;
    if let Some(problem) = principal.prefix_refusal(Right::Update, &range.prefix) {
        return Err(problem.into());
    }
    let database = &inner.database;
    let listed = if is_dry_run {
        Vec::new()
    } else {
        database.list(range.clone()).await?.keys
    };
    let last = listed.last().map(|last| last.key.clone());
    // Counted first: an error after the deletion would wrongly say that nothing has changed.
    let remaining = database
        .count(ListQuery {
            after: last.clone().or(range.after),
            ..range
        })
        .await?;
    let result = DeletedKeys {
        deleted: listed.len() as u64,
        remaining,
        next: last.filter(|_| remaining > 0),
    };
    if !listed.is_empty() {
        let writes = listed
            .into_iter()
            .map(|row| Mutation::Delete { key: row.key })
            .collect();
        let deleted = database
            .transact(anonymous(TransactionOps {
                writes,
                ..TransactionOps::default()
            })?)
            .await;
        deleted.map_err(|error| match error {
            transactions::Error::Unknown { .. } => deletion_unknown(),
            error => error.into(),
        })?;
    }
    Ok(encode_response(&inner, Format::Json, &result))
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
        limit: limit.as_deref().map_or(Ok(LIST_LIMIT_MAX), parse_limit)?,
        ..parse_range(range)?
    };
    // An unset variable in a script must not empty the database.
    if !query::flag("all", all.as_deref())?
        && range.prefix.is_empty()
        && range.start.is_none()
        && range.before.is_none()
    {
        let detail = "Name a `prefix`, or confirm the deletion of all keys with `all=true`. This request changed nothing.";
        return Err(query::invalid_query(detail.to_owned()));
    }
    Ok((range, query::flag("dry_run", dry_run.as_deref())?))
}

/// Creates a transaction without an id.
fn anonymous(operations: TransactionOps) -> Result<TransactionSpec, Rejection> {
    let body =
        trandb_engine::ValidTransaction::new(operations).map_err(|error| Problem::from(&error))?;
    Ok(TransactionSpec {
        id: None,
        body,
        timeout: TRANSACTION_TIMEOUT_DEFAULT,
    })
}
