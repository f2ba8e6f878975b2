//! Checks that all operations together are strictly serializable. Plain operations count as
//! transactions on one key.

use std::{collections::HashSet, time::Duration};

use trandb_checker::{
    Evidence, Verdict, decode,
    history::Operations,
    serializability::{Consistency, Options, RegisterOp, Transaction, check_registers},
};

use super::{evidence_of, new_evidence};
use crate::{recorder::Invocation, runner::Run};

/// Time limit of the search for the order of deletes, which have no versions. Far above what runs
/// need.
const TIME_MAX: Duration = Duration::from_secs(20);

pub(super) fn check(run: &Run) -> Vec<Evidence> {
    if !run.history.has_transactions() || is_ambiguous(run) {
        return Vec::new();
    }
    match check_history(run) {
        Ok(verdict) => evidence_of(verdict),
        Err(evidence) => vec![evidence],
    }
}

/// Whether a value may have been written twice under unknown versions, by a duplicated request
/// without a response. The checker identifies writes by value or version and cannot handle this;
/// other rules still apply.
fn is_ambiguous(run: &Run) -> bool {
    let mut unknown = HashSet::new();
    run.history.operations.iter().any(|operation| {
        let is_unknown = operation.completion.outcome() == "unknown";
        match &operation.invocation {
            Invocation::Put { key, value, .. } if is_unknown => !unknown.insert((key, value)),
            _ => false,
        }
    })
}

/// Whether a run without transactions is strictly serializable.
pub(super) fn is_strictly_serializable(run: &Run) -> bool {
    matches!(check_history(run), Ok(Verdict::Ok))
}

fn check_history(run: &Run) -> Result<Verdict, Evidence> {
    let options = Options {
        time_limit: Some(TIME_MAX),
        ..Options::new(Consistency::StrictSerializable)
    };
    check_registers(&transactions(run)?, &options)
        .map_err(|unusable| new_evidence("unusable-history", unusable.reason, &[]))
}

/// Converts the operations for the checker.
fn transactions(run: &Run) -> Result<Vec<Transaction<RegisterOp>>, Evidence> {
    let events = run.history.transaction_events().into_iter().map(Ok);
    decode::transactions(&decode::RwRegister, Operations::new(events))
        .map_err(|bad| new_evidence("unusable-history", bad.reason, &[]))
}

#[cfg(test)]
mod tests {
    use super::{check, check_history, is_ambiguous, is_strictly_serializable};
    use crate::{
        recorder::{Completion, Invocation, Operation},
        runner::run_simulated,
        scenario::Scenario,
        seed::Seed,
        validate::validate,
        workloads,
    };

    /// Every put is duplicated, and neither copy is answered.
    #[test]
    fn ambiguous_histories_are_not_checked() {
        let workload = workloads::by_name("blind-writes");
        let mut runs =
            (1..=20).map(|seed| run_simulated(&Scenario::for_workload(workload, Seed(seed))));
        let is_put =
            |operation: &&Operation| matches!(operation.invocation, Invocation::Put { .. });
        let run = runs.find(|run| run.history.operations.iter().filter(is_put).count() >= 5);
        let mut run = run.expect("a run with puts");
        assert!(!is_ambiguous(&run) && check_history(&run).is_ok());
        let operations = &mut run.history.operations;
        for index in 0..operations.len() {
            if is_put(&&operations[index]) {
                operations[index].completion = Completion::Unknown("no response".to_owned());
                let mut copy = operations[index].clone();
                operations[index].process = 100_000 + 2 * i64::try_from(index).expect("small");
                (copy.id, copy.process) = (operations.len(), operations[index].process + 1);
                operations.push(copy);
            }
        }
        assert!(is_ambiguous(&run));
        let refusal = check_history(&run).expect_err("it cannot be judged");
        assert!(format!("{refusal:?}").contains("unusable-history"));
        assert!(check(&run).is_empty());
    }

    /// Covers the fallback of the linearizability checker.
    #[test]
    fn legal_runs_without_transactions_are_serializable() {
        let workload = workloads::by_name("hot-key");
        let mut noticed = 0;
        for seed in (1..=10).map(Seed) {
            let mut run = run_simulated(&Scenario::for_workload(workload, seed));
            assert!(validate(&run).is_ok());
            assert!(is_strictly_serializable(&run), "seed {seed}");
            let operations = &mut run.history.operations;
            operations.retain(|operation| !matches!(operation.invocation, Invocation::Put { .. }));
            // The reads have lost their writes. A run without successful reads stays legal.
            noticed += usize::from(!is_strictly_serializable(&run));
        }
        assert!(noticed >= 5, "{noticed}");
    }
}
