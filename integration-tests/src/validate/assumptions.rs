//! Assumptions of the checkers. A history that violates them is an error of the harness.
//!
//! - Written values are unique per key, except for duplicated requests and the empty value.
//! - Every step was executed by its client, and every planned fault occurred.
//! - A process has one operation at a time, which completes after its invocation.

use std::collections::{BTreeMap, BTreeSet};

use trandb_checker::Evidence;

use super::new_evidence;
use crate::{
    recorder::Caller,
    runner::Run,
    workloads::{Call, NetworkFault, Style},
};

pub(super) fn check(run: &Run) -> Vec<Evidence> {
    let mut evidence = unique_values(run);
    evidence.extend(sound_intervals(run));
    evidence.extend(complete_schedule(run));
    evidence
}

fn unique_values(run: &Run) -> Vec<Evidence> {
    let mut writers = BTreeMap::new();
    let mut evidence = Vec::new();
    for operation in &run.history.operations {
        for (key, value) in operation.invocation.writes() {
            if operation.caller != Caller::Network
                && let Some(value) = value.filter(|value| !value.is_empty())
                && let Some(earlier) = writers.insert((key, value), operation)
            {
                let sentence =
                    format!("#{} and #{} write the same value", earlier.id, operation.id);
                evidence.push(new_evidence(
                    "values-not-unique",
                    sentence,
                    &[earlier, operation],
                ));
            }
        }
    }
    evidence
}

fn sound_intervals(run: &Run) -> Vec<Evidence> {
    let mut free_from = BTreeMap::new();
    let mut evidence = Vec::new();
    for operation in &run.history.operations {
        let free = free_from.get(&operation.process).copied().unwrap_or(0);
        let returned = operation.completed_at.unwrap_or(u64::MAX);
        if operation.invoked_at <= free || returned <= operation.invoked_at {
            let sentence = format!(
                "#{} of process {} is called at {} and returns at {returned}, but its process is \
                 free from {free} on",
                operation.id, operation.process, operation.invoked_at
            );
            evidence.push(new_evidence("unsound-interval", sentence, &[operation]));
        }
        free_from.insert(operation.process, returned);
    }
    evidence
}

fn is_interactive(call: &Call) -> bool {
    matches!(call, Call::Transaction(transaction) if transaction.style == Style::Interactive)
}

fn complete_schedule(run: &Run) -> Vec<Evidence> {
    let mut evidence = Vec::new();
    let mut missing = |what: String| evidence.push(new_evidence("nothing-tested", what, &[]));
    let mut planned: BTreeMap<&str, u64> = BTreeMap::new();
    for step in run.scenario.schedule.steps() {
        *planned.entry(step.call.function()).or_default() += 1;
        match &step.delivery.fault {
            // A call can return before its cancellation, or be cancelled before it is sent.
            None | Some(NetworkFault::CancelledCall { .. }) => {}
            // The transaction can fail before its commit.
            Some(_) if is_interactive(&step.call) => {}
            Some(fault) => *planned.entry(fault.name()).or_default() += 1,
        }
    }
    for (name, planned) in planned {
        let operations = run.history.operations.iter();
        let calls = operations
            .filter(|operation| matches!(operation.caller, Caller::Client(_)))
            .filter(|operation| operation.invocation.function() == name)
            .count() as u64;
        let happened = run.counts.faults.get(name).copied().unwrap_or(calls);
        // Each page of a listing is a call.
        if happened < planned {
            missing(format!(
                "{name} was planned {planned} times and happened {happened} times"
            ));
        }
    }
    let clients: BTreeSet<Caller> = run.history.operations.iter().map(|o| o.caller).collect();
    for (number, plan) in run.scenario.schedule.clients.iter().enumerate() {
        if !plan.steps.is_empty() && !clients.contains(&Caller::Client(number)) {
            missing(format!("client {number} executed no step"));
        }
    }
    evidence
}
