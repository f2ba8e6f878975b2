//! Checks that a transaction has a single outcome: all responses agree on it and on the written
//! versions, and so does the final status.

use std::collections::BTreeMap;

use trandb_checker::Evidence;
use trandb_client::{TransactionId, TransactionStatus};

use super::new_evidence;
use crate::{
    recorder::{Completion, Operation, TransactionOutcome},
    runner::Run,
};

pub(super) fn check(run: &Run) -> Vec<Evidence> {
    let mut evidence = check_reported_outcomes(run);
    evidence.extend(check_final_statuses(run));
    evidence
}

/// Checks that no two responses contradict each other.
fn check_reported_outcomes(run: &Run) -> Vec<Evidence> {
    let mut decided: BTreeMap<TransactionId, bool> = BTreeMap::new();
    let mut versions = BTreeMap::new();
    let mut evidence = Vec::new();
    for report in &run.history.reported_outcomes {
        let id = report.transaction;
        let of_it = operations_of(run, id);
        let committed = matches!(report.outcome, TransactionOutcome::Committed(_));
        if *decided.entry(id).or_insert(committed) != committed {
            let sentence = format!("transaction {id} was reported as committed and as aborted");
            evidence.push(new_evidence("decided-twice", sentence, &of_it));
        }
        if let TransactionOutcome::Committed(Some(reported)) = &report.outcome
            && versions.entry(id).or_insert(reported) != &reported
        {
            let sentence = format!("transaction {id} was reported with different versions");
            evidence.push(new_evidence("answered-otherwise", sentence, &of_it));
        }
    }
    evidence
}

/// Checks that the final status matches the clients' completions.
fn check_final_statuses(run: &Run) -> Vec<Evidence> {
    use TransactionStatus::{Committed, NotCommitted};
    let statuses = run.history.statuses();
    let mut evidence = Vec::new();
    for operation in &run.history.operations {
        let Some((id, status)) = operation
            .transaction
            .and_then(|id| Some((id, *statuses.get(&id)?)))
        else {
            continue;
        };
        // The server may forget an acknowledged transaction.
        let forgotten = status.is_none() && run.history.acknowledged.contains(&id);
        let right = match &operation.completion {
            Completion::Written(_) | Completion::Deleted | Completion::Committed { .. } => {
                status == Some(Committed) || forgotten
            }
            Completion::Aborted(_) => status == Some(NotCommitted) || forgotten,
            Completion::Failed(_) => status != Some(Committed),
            _ => true,
        };
        if !right {
            let status = status.map_or("not known".to_owned(), |status| format!("{status:?}"));
            let sentence = format!(
                "transaction {id} of #{} is {status} at the end",
                operation.id
            );
            evidence.push(new_evidence("outcome-changed", sentence, &[operation]));
        }
    }
    evidence
}

fn operations_of(run: &Run, id: TransactionId) -> Vec<&Operation> {
    let operations = run.history.operations.iter();
    operations
        .filter(|operation| operation.transaction == Some(id))
        .collect()
}
