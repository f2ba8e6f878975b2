//! The rule of acknowledgements: the server forgets an outcome that a committed transaction has acknowledged.

use std::time::Duration;

use super::{History, Record};
use crate::api::{Call, Id, Reply, Request};

/// The time in which a server without faults forgets such an outcome. It keeps it while a copy of the request could
/// still commit.
pub const FORGOTTEN_WITHIN: Duration = Duration::from_secs(15);

/// Judges the questions for acknowledged outcomes, and removes them from the history.
pub(super) fn check_and_remove(history: &mut History) -> Result<(), String> {
    let mut rest = Vec::new();
    for record in &history.records {
        let acknowledging = match &record.request.call {
            Call::Status(id) => acknowledging(id, history).map(|it| (id, it)),
            _ => None,
        };
        let Some((id, acknowledging)) = acknowledging else {
            rest.push(record.clone());
            continue;
        };
        if matches!(acknowledging.reply, Reply::Committed(_))
            && !is_ignored(id, acknowledging)
            && acknowledging.completed.time + FORGOTTEN_WITHIN <= record.invoked.time
            && matches!(record.reply, Reply::Outcome(_))
            && history.environment.delivers_acknowledgements()
        {
            return Err(format!(
                "an acknowledged outcome is kept: {record}\n  after {acknowledging}"
            ));
        }
    }
    history.records = rest;
    Ok(())
}

/// Whether the request acknowledges `id` by a key to which its token has no right.
fn is_ignored(id: &Id, acknowledging: &Record) -> bool {
    let Request { call, token } = &acknowledging.request;
    let mut by_key = call
        .transaction()
        .into_iter()
        .flat_map(|it| &it.acknowledged);
    by_key.any(|(named, key)| named == id && token.is_some_and(|token| !token.checks(key)))
}

/// The first request that acknowledges the outcome of `id`, by its key or by its receipt.
fn acknowledging<'a>(id: &Id, history: &'a History) -> Option<&'a Record> {
    let receipt = history
        .records
        .iter()
        .find_map(|record| match &record.reply {
            Reply::Committed(committed) if record.request.call.id() == Some(id) => {
                committed.receipt.as_ref()
            }
            _ => None,
        });
    history.records.iter().find(|record| {
        record.request.call.transaction().is_some_and(|later| {
            later.acknowledged.iter().any(|(named, _)| named == id)
                || receipt.is_some_and(|receipt| later.receipts.contains(receipt))
        })
    })
}
