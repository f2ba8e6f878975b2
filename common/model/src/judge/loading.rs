//! The rules of a restore's claim: its keys cannot be read until it ends. No program writes the state of a mirror, so
//! the claim of a mirror refuses no read.

use super::{History, Record};
use crate::api::{Call, Check, Claim, ClaimAction, Problem, Query, Range, Read, Reply};

/// The keys that a call reads, unless it may read them during a restore.
pub(super) fn gated_reads(call: &Call) -> Vec<Range> {
    match call {
        Call::Read(Query::Backup | Query::DryRun(_), _) => Vec::new(),
        Call::Read(query, None) => query.keys(),
        Call::OpenSnapshot(prefix, _) => vec![Range::prefix(prefix)],
        Call::Commit(transaction) | Call::ReuseId(transaction) if transaction.claim.is_none() => {
            let reads = transaction.reads.iter().map(|read| match read {
                Read::Key(key) => Range::key(key),
                Read::Page(page) => page.range.clone(),
            });
            let checks = transaction.checks.iter().filter_map(Check::keys);
            reads.chain(checks).collect()
        }
        _ => Vec::new(),
    }
}

/// Whether `claim` may refuse a read of `ranges`. The server compares only their prefixes.
pub(super) fn may_refuse(claim: &Claim, ranges: &[Range]) -> bool {
    let overlaps = |it: &Range| claim.covers(&it.prefix) || claim.prefix.starts_with(&it.prefix);
    claim.purpose == "restore" && ranges.iter().any(overlaps)
}

/// Whether a restore may explain a refusal with 503. The search finds out whether the claim has existed at that time.
pub(super) fn explains(record: &Record, problem: &Problem, history: &History) -> bool {
    let ranges = match &record.request.call {
        Call::Probe(probe) if probe.line.contains("/readyz?strict") => vec![Range::prefix("")],
        // A response to HEAD has no reason.
        call @ Call::Read(Query::Head(..), _) => gated_reads(call),
        call if problem.reason == "loading" => gated_reads(call),
        _ => return false,
    };
    changes(history, ClaimAction::Take)
        .any(|(take, claim)| take.invoked < record.completed && may_refuse(claim, &ranges))
}

/// Whether a read has succeeded although a restore has claimed its keys during the whole call. A repeated transaction
/// returns its earlier outcome.
pub(super) fn is_ignored_by(record: &Record, history: &History) -> bool {
    let call = &record.request.call;
    let has_read = match &record.reply {
        Reply::Failed(problem) => problem.status == 404,
        Reply::Lost | Reply::Malformed(_) => false,
        _ => true,
    };
    let has_copy_before = |take: &Record| {
        let is_copy =
            |it: &Record| it.request.call.id() == call.id() && it.invoked < take.completed;
        call.id().is_some() && history.records.iter().any(is_copy)
    };
    let may_have_ended = |claim: &Claim| {
        changes(history, ClaimAction::End)
            .any(|(end, it)| it == claim && end.invoked < record.completed)
    };
    has_read
        && changes(history, ClaimAction::Take).any(|(take, claim)| {
            claim.purpose == "restore"
                && matches!(take.reply, Reply::Committed(_))
                && take.completed < record.invoked
                && gated_reads(call).iter().any(|it| claim.covers(&it.prefix))
                && !may_have_ended(claim)
                && !has_copy_before(take)
        })
}

/// The calls with this action, and their claims.
fn changes(history: &History, action: ClaimAction) -> impl Iterator<Item = (&Record, &Claim)> {
    history.records.iter().filter_map(move |record| {
        let (claim, its_action) = record.request.call.transaction()?.claim.as_ref()?;
        (*its_action == action).then_some((record, claim))
    })
}
