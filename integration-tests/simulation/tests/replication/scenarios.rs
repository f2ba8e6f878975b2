//! Situations that random plans rarely produce.

use super::{
    plan::Plan,
    run::{Outcome, run},
};

mod bootstrap;
mod failover;
mod leases;
mod log;
mod membership;
mod recovery;

/// The seeds of each scenario.
const SEEDS: std::ops::Range<u64> = 1..3;

/// Runs `plan`, and fails if it violates an invariant.
fn run_without_violation(plan: &Plan) -> Outcome {
    let outcome = run(plan);
    if let Some(violation) = &outcome.violation {
        panic!(
            "{plan:#?}\n{violation}\n\nThis test always uses the same seeds; this one is {}.",
            plan.seed
        );
    }
    outcome
}
