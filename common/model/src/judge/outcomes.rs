//! The rules of ids: all copies of a request are one transaction, with one outcome.

use std::collections::BTreeMap;

use super::{History, Moment, Record, responses::refusal};
use crate::api::{Call, Committed, Id, Problem, Reply, Transaction};

/// A transaction, with the evidence from its copies and from the status requests for its id.
pub(super) struct Attempt<'a> {
    pub(super) transaction: &'a Transaction,
    /// The first copy that may have decided the outcome.
    pub(super) first: &'a Record,
    /// Whether there was no other copy, and no abort.
    pub(super) is_alone: bool,
    /// Whether a request has tried to abort it.
    pub(super) has_abort: bool,
    pub(super) outcome: Outcome<'a>,
}

pub(super) enum Outcome<'a> {
    /// The transaction was known to be committed at this moment. Holds the most complete response, if a client has
    /// received any.
    Committed(Moment, Option<&'a Committed>),
    /// It was refused, first by this copy.
    Refused(&'a Record, &'a Problem),
    /// It was aborted, or no copy has been carried out.
    NotCommitted,
    Unknown,
}

/// Finds all transactions of a history.
pub(super) fn attempts(history: &History) -> Result<Vec<Attempt<'_>>, String> {
    let (mut groups, mut by_id) = (Vec::new(), BTreeMap::<&Id, Vec<&Record>>::new());
    for record in history
        .records
        .iter()
        .filter(|record| refusal(record).is_none())
    {
        match (&record.request.call, record.request.call.id()) {
            (Call::Status(id) | Call::Abort(id), _) | (_, Some(id)) => {
                by_id.entry(id).or_default().push(record);
            }
            (Call::Write(_) | Call::Commit(_), None) => groups.push(vec![record]),
            _ => {}
        }
    }
    let mut attempts = Vec::new();
    for mut records in groups.into_iter().chain(by_id.into_values()) {
        records.sort_by_key(|record| record.completed);
        let describe = |anomaly| {
            records.iter().fold(format!("{anomaly}:"), |text, record| {
                format!("{text}\n  {record}")
            })
        };
        check_agreement(&records, history.environment.has_faults).map_err(describe)?;
        check_repeats(&records, history.environment.has_resharding).map_err(describe)?;
        attempts.extend(attempt(&records));
    }
    Ok(attempts)
}

/// Whether the transaction is committed according to a reply. Returns `None` if the reply does not say.
fn verdict(record: &Record) -> Option<bool> {
    match &record.reply {
        Reply::Committed(_) => Some(true),
        Reply::Outcome(outcome) => *outcome,
        Reply::Failed(problem) if !problem.is_transient() => {
            record.request.call.transaction().map(|_| false)
        }
        _ => None,
    }
}

/// Whether a record is a copy of a transaction that may have been carried out. A `503` or `507` rules that out.
fn may_be_carried_out(record: &Record) -> bool {
    let is_turned_away = record.reply.is_undecided() && !record.reply.is_unknown();
    record.request.call.transaction().is_some() && !is_turned_away
}

fn responses<'a>(records: &[&'a Record]) -> impl Iterator<Item = &'a Committed> {
    records.iter().filter_map(|record| match &record.reply {
        Reply::Committed(committed) => Some(committed),
        _ => None,
    })
}

fn fullest_response<'a>(records: &[&'a Record]) -> Option<&'a Committed> {
    responses(records).min_by_key(|committed| committed.are_results_omitted)
}

/// Compares the replies for one id, which are in the order of their arrival.
fn check_agreement(records: &[&Record], has_faults: bool) -> Result<(), &'static str> {
    let Some((decided, is_committed)) = records
        .iter()
        .find_map(|record| Some((record, verdict(record)?)))
    else {
        return Ok(());
    };
    if records
        .iter()
        .any(|record| verdict(record) == Some(!is_committed))
    {
        return Err("a transaction has two outcomes");
    }
    if is_committed && !records.iter().copied().any(may_be_carried_out) {
        return Err("a transaction is committed without a request that could commit");
    }
    // Under faults the locks of a refused transaction may stay for a while, and make it look as if it were in progress.
    let may_be_in_progress = !is_committed && has_faults;
    // An abort that has reached only some shards refuses the transaction without leaving an outcome at its home.
    let may_be_unknown = |query: &Record| {
        let mut aborts = records
            .iter()
            .filter(|it| matches!(it.request.call, Call::Abort(_)));
        let is_under_way =
            |abort: &Record| abort.invoked < decided.completed && query.invoked < abort.completed;
        !is_committed && aborts.any(|it| it.reply.is_undecided() || is_under_way(it))
    };
    let is_forgotten = |record: &&Record| {
        let is_in_progress = record.reply == Reply::Outcome(None) && !may_be_in_progress;
        let is_unknown =
            record.reply.code() == Some("transaction_not_found") && !may_be_unknown(record);
        decided.completed < record.invoked && (is_in_progress || is_unknown)
    };
    if records.iter().any(is_forgotten) {
        return Err("an outcome is forgotten");
    }
    let is_the_same = |one: &Committed, fullest: &Committed| {
        if one.are_results_omitted {
            one.versions == fullest.versions
        } else {
            // The protocol may rise between two copies, and bring receipts.
            let receipt = fullest.receipt.clone();
            Committed {
                receipt,
                ..one.clone()
            } == *fullest
        }
    };
    match fullest_response(records) {
        Some(fullest) if !responses(records).all(|one| is_the_same(one, fullest)) => {
            Err("a repeated transaction has other results")
        }
        _ => Ok(()),
    }
}

/// Checks that each repeat is answered from the outcome: with the first error, and before any admission.
fn check_repeats(records: &[&Record], has_resharding: bool) -> Result<(), &'static str> {
    let is_copy = |record: &&Record| record.request.call.transaction().is_some();
    let copies = || records.iter().copied().filter(is_copy);
    let Some(first) = copies().find(|record| verdict(record).is_some()) else {
        return Ok(());
    };
    // An abort by id records no failed check. So the 412 of each copy has the version that the key has at that time.
    let is_abort = |record: &&Record| matches!(record.request.call, Call::Abort(_));
    let is_412 = |record: &Record| record.reply.code() == Some("precondition_failed");
    let has_changing_version = is_412(first) && records.iter().any(is_abort);
    for repeat in copies() {
        let Reply::Failed(problem) = &repeat.reply else {
            continue;
        };
        let lacks_room = problem.status == 507 || problem.reason == "outcomes_full";
        // A repeat that meets a split may ask the former home, which no longer has the outcome.
        if lacks_room && first.completed < repeat.invoked && !has_resharding {
            return Err("a repeat is refused for lack of room");
        }
        let is_the_same = repeat.reply == first.reply || (has_changing_version && is_412(repeat));
        if !problem.is_transient() && !is_the_same {
            return Err("a repeat has another error");
        }
    }
    Ok(())
}

fn attempt<'a>(records: &[&'a Record]) -> Option<Attempt<'a>> {
    let copies = || {
        records
            .iter()
            .copied()
            .filter(|record| record.request.call.transaction().is_some())
    };
    // A copy that was turned away may still have left its refusal at the home.
    let is_refused = records.iter().any(|record| verdict(record) == Some(false));
    let first = copies()
        .filter(|record| is_refused || may_be_carried_out(record))
        .min_by_key(|record| record.invoked)?;
    let refused = copies().find_map(|record| match &record.reply {
        Reply::Failed(problem) if !problem.is_transient() => {
            Some(Outcome::Refused(record, problem))
        }
        _ => None,
    });
    let outcome = match records
        .iter()
        .find_map(|record| Some((record.completed, verdict(record)?)))
    {
        Some((known, true)) => Outcome::Committed(known, fullest_response(records)),
        Some((_, false)) => refused.unwrap_or(Outcome::NotCommitted),
        None if copies().any(|record| record.reply.is_unknown()) => Outcome::Unknown,
        None => Outcome::NotCommitted,
    };
    let is_question = |record: &&&Record| matches!(record.request.call, Call::Status(_));
    Some(Attempt {
        transaction: first.request.call.transaction()?,
        first,
        is_alone: records.len() - records.iter().filter(is_question).count() == 1,
        has_abort: records
            .iter()
            .any(|record| matches!(record.request.call, Call::Abort(_))),
        outcome,
    })
}
