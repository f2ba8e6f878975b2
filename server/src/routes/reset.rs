//! `POST /testing/reset`: removes all keys and claims between two tests.

use std::collections::BTreeMap;

use http::StatusCode;
use trandb_common::{
    ErrorCode, Key, Mutation, TransactionOps, claim::ClaimAction, limits::LIST_LIMIT_MAX,
    predicate::Predicates,
};
use trandb_database::{self as database, Database, Shards};
use trandb_engine::{Condition, ListQuery, ValidTransaction};
use trandb_http::{commit_request::without_id, query, rejection::Rejection};
use trandb_security::forbidden;

use super::Call;

#[cfg_attr(test, utoipa::path(
    post, path = "/testing/reset", tag = "operation", operation_id = "reset",
    summary = "Remove all keys between two tests",
    description = "Only a server that was started with `--testing` allows it. It is not atomic.",
    params(("reload" = Option<bool>, Query, description = "Then writes the keys of `--load` again")),
    responses((status = 204, description = "The keys are removed")),
))]
pub(super) async fn reset<S: Shards>(call: Call<S>) -> Result<StatusCode, Rejection> {
    let Some(testing) = &call.inner.layers.testing else {
        return Err(forbidden("A reset needs a server that was started with --testing.").into());
    };
    let [reload] = query::values(call.query()?, ["reload"])?;
    let keys = if query::flag("reload", reload.as_deref())? {
        let detail = "The server was started without --load. This request changed nothing.";
        let loaded = testing.loaded();
        loaded.ok_or_else(|| query::invalid_query(detail))?
    } else {
        &BTreeMap::new()
    };
    testing.reset();
    let replaced = replace_keys(&call.inner.database, keys).await;
    replaced.map_err(|_| {
        Rejection::new(
            ErrorCode::OutcomeUnknown,
            "The reset has not finished, and some keys may remain. Stop all other clients, and send the \
             request again.",
        )
    })?;
    Ok(StatusCode::NO_CONTENT)
}

async fn replace_keys<S: Shards>(
    database: &Database<S>,
    keys: &BTreeMap<Key, Mutation>,
) -> Result<(), database::Error> {
    end_claims(database).await?;
    let mut range = ListQuery::new("", LIST_LIMIT_MAX);
    loop {
        let page = database.list(range.clone()).await?;
        for listed in page.keys {
            database.delete(listed.key, Condition::default()).await?;
        }
        range.after = page.next;
        if range.after.is_none() {
            break;
        }
    }
    for put in keys.values() {
        let _ = database.write(put.clone(), Condition::default()).await?;
    }
    Ok(())
}

async fn end_claims<S: Shards>(database: &Database<S>) -> Result<(), database::Error> {
    for claim in database.claims().await? {
        let mut predicates = Predicates::default();
        predicates.set_claim(claim, ClaimAction::End);
        let body = ValidTransaction::with_predicates(TransactionOps::default(), predicates);
        let spec = without_id(body.expect("a claim alone is a valid transaction"));
        database
            .transact(spec)
            .await
            .or(Err(database::Error::Unknown))?;
    }
    Ok(())
}
