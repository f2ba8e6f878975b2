//! Validation of runs. Each rule is a file here and an entry in `RULES`.
//!
//! The assumptions of the checkers come first, then the checkers, then TranDB's own rules. Each rule holds for
//! every workload.
//! `tests/simulation/detects_bugs.rs` verifies each rule with a store that violates it.

mod assumptions;
mod linearizable;
mod listings;
mod lost_writes;
mod monotonic_versions;
mod no_leaks;
mod refused_writes;
mod serializable;
mod single_outcome;
mod unique_versions;

use trandb_checker::{Evidence, Verdict, evidence::Shown, history::OperationId};

use crate::{
    recorder::Operation,
    report::Failure,
    runner::{Run, RunEnd},
};

/// Returns evidence of violations.
type Rule = fn(&Run) -> Vec<Evidence>;

/// Rules in the order of evaluation.
const RULES: &[Rule] = &[
    assumptions::check,
    linearizable::check,
    serializable::check,
    single_outcome::check,
    unique_versions::check,
    monotonic_versions::check,
    lost_writes::check,
    refused_writes::check,
    listings::check,
    no_leaks::check,
];

/// Checks a run against all rules.
///
/// # Errors
///
/// All violations.
pub fn validate(run: &Run) -> Result<(), Box<Failure>> {
    let evidence = match &run.end {
        RunEnd::Panicked(message) => vec![new_evidence("panic", message.clone(), &[])],
        RunEnd::InvariantViolated(violation) => vec![evidence_of_violation(violation)],
        RunEnd::TimedOut => {
            let sentence = "the clients did not finish within two hours";
            vec![new_evidence("stalled", sentence.to_owned(), &[])]
        }
        RunEnd::Completed(_) => RULES.iter().flat_map(|rule| rule(run)).collect(),
    };
    if evidence.is_empty() {
        Ok(())
    } else {
        Err(Box::new(Failure::new(run, evidence)))
    }
}

/// Converts a checker's verdict to evidence.
fn evidence_of(verdict: Verdict) -> Vec<Evidence> {
    match verdict {
        Verdict::Ok => Vec::new(),
        Verdict::Illegal(evidence) => evidence,
        Verdict::Unknown(reason) => vec![new_evidence("undecided", reason, &[])],
    }
}

/// Shows each line of a violation by itself, because a report cuts every text after a few lines.
fn evidence_of_violation(violation: &str) -> Evidence {
    let (sentence, details) = violation.split_once('\n').unwrap_or((violation, ""));
    let shown = (1..).zip(details.lines()).map(|(number, line)| Shown {
        id: OperationId(number),
        text: line.to_owned(),
        offending: false,
    });
    Evidence {
        operations: shown.collect(),
        ..new_evidence("violation", sentence.to_owned(), &[])
    }
}

/// Creates evidence from operations. The last one is marked as the offending one.
fn new_evidence(anomaly: &str, sentence: String, operations: &[&Operation]) -> Evidence {
    let last = operations.len().saturating_sub(1);
    let shown = operations
        .iter()
        .enumerate()
        .map(|(place, operation)| Shown {
            id: OperationId(operation.id),
            text: operation.to_string(),
            offending: place == last,
        });
    Evidence {
        anomaly: anomaly.to_owned(),
        sentence,
        operations: shown.collect(),
        edges: Vec::new(),
    }
}
