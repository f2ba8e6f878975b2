//! Situations that random plans rarely produce.

use super::{
    plan::NodesPlan,
    run::{Outcome, run},
};

mod bootstrap;
mod failover;
mod leases;
mod membership;
mod recovery;

/// The seeds of each scenario.
const SEEDS: std::ops::Range<u64> = 1..3;

/// Runs `plan`, and fails if it violates an invariant.
fn run_without_violation(plan: &NodesPlan) -> Outcome {
    let outcome = run(plan);
    if let Some(violation) = &outcome.violation {
        panic!(
            "{plan:#?}\n{violation}\n\nThis test always uses the same seeds; this one is {}.",
            plan.seed
        );
    }
    outcome
}

#[test]
fn node_runs_repeat_exactly_per_seed() {
    // The second seed has leases, and so its clocks drift.
    for seed in [1_001, 1_002] {
        let plan = NodesPlan::from_seed(seed).with_drift();
        assert_eq!(run(&plan), run(&plan), "seed {seed}");
    }
}
