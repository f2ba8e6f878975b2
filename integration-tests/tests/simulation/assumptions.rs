//! Checks that the validation detects histories that violate its assumptions.

use trandb_integration_tests::{
    recorder::{Caller, Invocation, Operation},
    runner::{Run, run_simulated},
    scenario::Scenario,
    seed::Seed,
    validate::validate,
    workloads,
};

/// Modifies the operations of a legal run, and returns the detected anomaly.
fn anomaly_of(tamper: impl FnOnce(&mut Vec<Operation>)) -> Option<String> {
    let workload = workloads::by_name("registers");
    let mut run: Run = run_simulated(&Scenario::for_workload(workload, Seed(3)));
    tamper(&mut run.history.operations);
    let failure = validate(&run).err()?;
    Some(failure.anomaly().to_owned())
}

fn is_put(operation: &&mut Operation) -> bool {
    matches!(operation.invocation, Invocation::Put { .. }) && operation.caller != Caller::Network
}

#[test]
fn unmodified_run_is_legal() {
    assert_eq!(anomaly_of(|_| {}), None);
}

#[test]
fn duplicate_values_are_detected() {
    let anomaly = anomaly_of(|operations| {
        let mut puts = operations.iter_mut().filter(is_put);
        let first = puts.next().expect("a put").invocation.clone();
        puts.next().expect("another").invocation = first;
    });
    assert_eq!(anomaly.as_deref(), Some("values-not-unique"));
}

#[test]
fn concurrent_operations_of_a_process_are_detected() {
    let anomaly = anomaly_of(|operations| {
        let process = operations[0].process;
        for operation in operations {
            operation.process = process;
        }
    });
    assert_eq!(anomaly.as_deref(), Some("unsound-interval"));
}

#[test]
fn returns_before_calls_are_detected() {
    let anomaly = anomaly_of(|operations| operations[0].completed_at = Some(0));
    assert_eq!(anomaly.as_deref(), Some("unsound-interval"));
}

#[test]
fn missing_steps_are_detected() {
    let anomaly = anomaly_of(|operations| {
        let place = operations
            .iter()
            .position(|o| matches!(o.invocation, Invocation::Put { .. }));
        operations.remove(place.expect("a put"));
    });
    assert_eq!(anomaly.as_deref(), Some("nothing-tested"));
}
