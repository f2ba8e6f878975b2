//! Conditions and ranges in transactions: random scenarios, and stores with bugs that the model must name.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};
use trandb_common::{KeyRange, predicate::Predicates};
use trandb_database::{
    Shards,
    hook::{Hook, Hooked},
    shards::ShardError,
};
use trandb_engine::{Command, Query, QueryReply, Reply, ShardId};
use trandb_integration_tests::{
    campaign::search,
    runner::{RunEnd, run_simulated, run_simulated_on},
    seed::{Seed, Seeds},
    watched::ranges::scenario,
};

const SEEDS: u64 = 15;

#[test]
fn random_scenarios() {
    let seeds = Seeds::from_env(SEEDS);
    let counts = search("ranges::random_scenarios", &seeds, scenario, run_simulated);
    let counts = counts.unwrap_or_else(|found| panic!("{found}"));
    for name in [
        "condition held",
        "condition failed",
        "range check held",
        "range check failed",
        "range deleted",
        "page with more",
        "page repeated",
        "results omitted",
        "key expired",
        "coordinator crashed",
        "shard response lost",
    ] {
        assert!(
            counts.runs < SEEDS || counts.faults.contains_key(name),
            "no {name}:\n{counts}"
        );
    }
}

#[test]
fn a_seed_repeats_its_run() {
    let [first, second] = [(); 2].map(|()| run_simulated(&scenario(Seed(1))).trace);
    assert!(first == second, "the traces differ");
}

/// A deliberate bug of the first shard.
#[derive(Debug, Clone, Copy)]
enum Bug {
    /// It changes the conditions and ranges of each command.
    Predicates(fn(&mut Predicates)),
    /// It confirms the ranges of an optimistic read whatever has changed.
    RangesUnconfirmed,
}

impl<S: Shards> Hook<S> for Bug {
    async fn execute(
        &self,
        inner: &Arc<S>,
        shard: ShardId,
        command: &Command,
        deadline: Instant,
    ) -> Result<Reply, ShardError> {
        let mut command = command.clone();
        if let (Self::Predicates(change), ShardId(0), Command::Extended(extension, _)) =
            (self, shard, &mut command)
        {
            change(Arc::make_mut(&mut Arc::make_mut(extension).predicates));
        }
        inner.execute(shard, &command, deadline).await
    }

    async fn query(
        &self,
        inner: &Arc<S>,
        shard: ShardId,
        query: &Query,
        deadline: Instant,
    ) -> Result<QueryReply, ShardError> {
        match (self, query) {
            (Self::RangesUnconfirmed, Query::ConfirmRanges { .. }) => {
                Ok(QueryReply::Confirm(Ok(())))
            }
            // Writes must fall between the observations of two shards.
            (Self::RangesUnconfirmed, Query::ObserveRanges { .. }) if shard == ShardId(0) => {
                sleep(Duration::from_millis(20)).await;
                inner.query(shard, query, deadline).await
            }
            _ => inner.query(shard, query, deadline).await,
        }
    }
}

/// Asserts that a run on a store with `bug` has a violation that begins with `anomaly`.
fn assert_found(bug: Bug, anomaly: &str) {
    let mut others = Vec::new();
    for seed in Seeds::fixed(Seed(1), 100).iter() {
        match run_simulated_on(&scenario(seed), |local| Hooked::new(local, bug)).end {
            RunEnd::InvariantViolated(violation) if violation.starts_with(anomaly) => return,
            RunEnd::InvariantViolated(violation) => others.push(violation),
            _ => {}
        }
    }
    panic!("no run shows {anomaly:?}; other violations: {others:#?}");
}

fn empty_range() -> KeyRange {
    KeyRange::prefix("unused/")
}

#[test]
fn a_shard_left_out_of_a_check_causes_a_phantom() {
    let bug = Bug::Predicates(|predicates| {
        for check in &mut predicates.range_checks {
            check.range = empty_range();
        }
    });
    assert_found(bug, "a phantom");
}

#[test]
fn a_shard_left_out_of_a_read_causes_a_phantom() {
    let bug = Bug::Predicates(|predicates| {
        for read in &mut predicates.range_reads {
            read.range = empty_range();
        }
    });
    assert_found(bug, "a phantom");
}

#[test]
fn an_ignored_condition_is_found() {
    let bug = Bug::Predicates(|predicates| predicates.conditions.clear());
    assert_found(bug, "a false condition");
}

#[test]
fn an_unconfirmed_page_is_found() {
    assert_found(Bug::RangesUnconfirmed, "a read fits no state");
}
