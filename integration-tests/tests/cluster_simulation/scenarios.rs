//! Faults at critical stages of a transaction, which random seeds rarely hit.

use trandb_integration_tests::{
    campaign::{is_single_run, search_with_shrink_time},
    counts::Counts,
    runner::simulated_cluster::{adapt_scenario, run_on_simulated_cluster},
    scenario::{ClusterPlan, CommitStage, Failpoint, FaultAction, Scenario, TransactionKind},
    seed::{Seed, Seeds},
    workloads,
};
use trandb_simulation::Fault;

use crate::seeds::{SHRINK_TIME, of_ranges, of_sessions, of_snapshots};

/// Default number of runs per scenario.
const SEEDS: u64 = 2;

/// Series of seeds until every expected fault has occurred. Some seeds have no transaction that
/// reaches the failpoint.
const ROUNDS_MAX: usize = 50;

/// Runs a workload with a plan until all `faults` have occurred. A single run requested by the
/// environment is not repeated.
fn assert_legal(test: &str, workload: &str, faults: &[&str], plan: impl Fn(Seed) -> ClusterPlan) {
    let workload = workloads::by_name(workload);
    let draw = |seed| adapt_scenario(Scenario::for_workload(workload, seed), plan(seed));
    assert_legal_scenarios(test, faults, draw);
}

pub(crate) fn assert_legal_scenarios(test: &str, faults: &[&str], draw: impl Fn(Seed) -> Scenario) {
    let mut seeds = Seeds::from_env(SEEDS);
    let mut counts = Counts::default();
    for _ in 0..ROUNDS_MAX {
        let series =
            search_with_shrink_time(SHRINK_TIME, test, &seeds, &draw, run_on_simulated_cluster);
        counts.merge(&series.unwrap_or_else(|found| panic!("{found}")));
        if is_single_run(&seeds)
            || faults
                .iter()
                .all(|fault| counts.faults.contains_key(*fault))
        {
            return;
        }
        seeds = seeds.next_series();
    }
    panic!("some of {faults:?} never occurred:\n{counts}");
}

/// Runs scenarios with one failpoint each, until `action` has hit each of the `stages`. After the first series it skips
/// the seeds whose stage has been hit.
pub(crate) fn assert_legal_at_each_stage(
    test: &str,
    stages: &[CommitStage],
    action: FaultAction,
    draw: impl Fn(Seed) -> Scenario,
) {
    let run = |seeds: &Seeds| {
        let series =
            search_with_shrink_time(SHRINK_TIME, test, seeds, &draw, run_on_simulated_cluster);
        series.unwrap_or_else(|found| panic!("{found}"))
    };
    let is_hit = |counts: &Counts, stage: &CommitStage| {
        counts
            .faults
            .contains_key(format!("{stage:?} {action:?}").as_str())
    };
    let seeds = Seeds::from_env(SEEDS);
    let mut counts = run(&seeds);
    for seed in Seeds::fixed(seeds.next_series().base, (ROUNDS_MAX * stages.len()) as u64).iter() {
        if is_single_run(&seeds) || stages.iter().all(|stage| is_hit(&counts, stage)) {
            return;
        }
        if !is_hit(
            &counts,
            &draw(seed).cluster_plan.expect("a cluster").failpoints[0].stage,
        ) {
            counts.merge(&run(&Seeds::fixed(seed, 1)));
        }
    }
    panic!("{action:?} never occurred at some of {stages:?}:\n{counts}");
}

/// Creates a plan that triggers a failpoint three times, with time for recovery in between.
fn repeated_failpoint(stage: CommitStage, action: FaultAction) -> ClusterPlan {
    let every = |n: u64| Failpoint {
        armed_ms: 300 + n * 5_500,
        stage,
        kind: None,
        action,
        delay_ms: 200,
    };
    let heal = |n: u64| (300 + n * 5_500 + 4_800, Fault::Heal);
    ClusterPlan {
        failpoints: (0..3).map(every).collect(),
        faults: (0..3).map(heal).collect(),
        faults_end_ms: 17_000,
        ..ClusterPlan::fault_free(3)
    }
}

/// The coordinator crashes after the commit.
#[test]
fn committed_transaction_survives_its_coordinator() {
    assert_legal(
        "scenarios::committed_transaction_survives_its_coordinator",
        "blind-writes",
        &["AfterCommit CrashCoordinatorIsolateLeader"],
        |_| {
            repeated_failpoint(
                CommitStage::AfterCommit,
                FaultAction::CrashCoordinatorIsolateLeader,
            )
        },
    );
}

/// Commands are repeated after the transaction has ended, some when their keys have new values.
#[test]
fn late_duplicate_commands_have_no_effect() {
    assert_legal(
        "scenarios::late_duplicate_commands_have_no_effect",
        "blind-writes",
        &[
            "Prepared RepeatCommand",
            "AfterCommit RepeatCommand",
            "Finalized RepeatCommand",
        ],
        |_| {
            let stages = [
                CommitStage::Prepared,
                CommitStage::AfterCommit,
                CommitStage::Finalized,
            ];
            let copies = stages.into_iter().cycle().zip(0..12);
            let copy = |(stage, n): (CommitStage, u64)| Failpoint {
                armed_ms: 100 + n * 400,
                stage,
                kind: None,
                action: FaultAction::RepeatCommand,
                delay_ms: 200 + n * 300,
            };
            ClusterPlan {
                failpoints: copies.map(copy).collect(),
                faults_end_ms: 9_000,
                ..ClusterPlan::fault_free(3)
            }
        },
    );
}

/// A replica receives a snapshot between the votes and the decision, and then becomes leader.
#[test]
fn snapshot_preserves_prepared_transactions() {
    assert_legal(
        "scenarios::snapshot_preserves_prepared_transactions",
        "bank",
        &["Prepared SendSnapshot", "snapshot sent"],
        |_| {
            let begins = |n: u64| 200 + n * 4_000;
            let snapshot = |n: u64| Failpoint {
                armed_ms: begins(n) + 1_000,
                stage: CommitStage::Prepared,
                kind: None,
                action: FaultAction::SendSnapshot,
                delay_ms: 1_500,
            };
            let cut = |n: u64| {
                [
                    (begins(n), Fault::IsolateFollower { nth: 0 }),
                    (begins(n) + 2_000, Fault::IsolateLeader),
                    (begins(n) + 3_500, Fault::Heal),
                ]
            };
            ClusterPlan {
                failpoints: (0..3).map(snapshot).collect(),
                faults: (0..3).flat_map(cut).collect(),
                faults_end_ms: 13_000,
                ..ClusterPlan::fault_free(3)
            }
        },
    );
}

/// Only the resolver can release these locks.
#[test]
fn locks_of_crashed_coordinator_are_released() {
    assert_legal(
        "scenarios::locks_of_crashed_coordinator_are_released",
        "bank",
        &["Prepared CrashCoordinator"],
        |_| repeated_failpoint(CommitStage::Prepared, FaultAction::CrashCoordinator),
    );
}

/// All nodes are replaced while transactions are undecided. The short logs force the use of
/// snapshots.
#[test]
fn in_doubt_transactions_survive_node_replacement() {
    assert_legal(
        "scenarios::in_doubt_transactions_survive_node_replacement",
        "bank",
        &["node crashed"],
        |_| ClusterPlan {
            faults: (0..3)
                .map(|n| {
                    let host = usize::try_from(n).expect("small") + 1;
                    (
                        1_500 + n * 5_000,
                        Fault::Crash {
                            host,
                            back_ms: 1_500,
                        },
                    )
                })
                .collect(),
            failpoints: (0..6)
                .map(|n| Failpoint {
                    armed_ms: 1_400 + n * 2_500,
                    stage: CommitStage::Prepared,
                    kind: None,
                    action: FaultAction::IsolateCoordinator,
                    delay_ms: 200,
                })
                .collect(),
            log_compact_at_bytes: 3_000,
            faults_end_ms: 17_000,
            ..ClusterPlan::fault_free(3)
        },
    );
}

/// Every process has a wall clock with a different offset. Outcomes must be retained and locks
/// released nevertheless.
#[test]
fn clock_skew_of_hours_is_tolerated() {
    const HOUR_MS: u64 = 3_600_000;
    assert_legal(
        "scenarios::clock_skew_of_hours_is_tolerated",
        "mixed",
        &["Prepared CrashCoordinator"],
        |seed| {
            let mut rng = seed.rng("clocks");
            let mut clocks_ms = vec![0, 2 * HOUR_MS, 5 * HOUR_MS, HOUR_MS, 3 * HOUR_MS];
            rng.shuffle(&mut clocks_ms);
            ClusterPlan {
                clock_offsets_ms: clocks_ms,
                ..repeated_failpoint(CommitStage::Prepared, FaultAction::CrashCoordinator)
            }
        },
    );
}

/// Crashes a coordinator once in each run, until that has happened at each of the `steps`. The clients must finish
/// without an anomaly, and no lock and no session may remain.
fn assert_survives_coordinator(test: &str, scenario: fn(Seed) -> Scenario, steps: &[Step]) {
    let action = FaultAction::CrashCoordinator;
    let stages: Vec<_> = steps.iter().map(|(stage, _)| *stage).collect();
    assert_legal_at_each_stage(test, &stages, action, |seed| {
        let (stage, kind) = *seed.rng("step").choice(steps).expect("a step");
        let mut rng = seed.rng("failpoint");
        let failpoint = Failpoint {
            armed_ms: rng.u64(..1_000),
            stage,
            kind,
            action,
            delay_ms: rng.u64(200..3_000),
        };
        let plan = ClusterPlan {
            failpoints: vec![failpoint],
            faults_end_ms: 6_000,
            ..ClusterPlan::fault_free(3)
        };
        adapt_scenario(scenario(seed), plan)
    });
}

/// A stage, and the kind of transaction that has to reach it.
type Step = (CommitStage, Option<TransactionKind>);

fn steps(stages: &[CommitStage], kind: Option<TransactionKind>) -> Vec<Step> {
    stages.iter().map(|stage| (*stage, kind)).collect()
}

#[test]
fn range_transaction_survives_its_coordinator() {
    let mut all = steps(CommitStage::OF_TRANSACTION, Some(TransactionKind::Range));
    all.push((CommitStage::Enqueued, None));
    assert_survives_coordinator(
        "scenarios::range_transaction_survives_its_coordinator",
        of_ranges,
        &all,
    );
}

#[test]
fn lock_round_ends_without_its_driver() {
    assert_survives_coordinator(
        "scenarios::lock_round_ends_without_its_driver",
        of_snapshots,
        &steps(CommitStage::OF_LOCK_ROUND, None),
    );
}

#[test]
fn end_of_a_session_survives_its_driver() {
    let deletion = Some(TransactionKind::CheckedDeletion);
    let mut all = steps(CommitStage::OF_SESSION_END, None);
    all.extend(steps(CommitStage::OF_TRANSACTION, deletion));
    assert_survives_coordinator(
        "scenarios::end_of_a_session_survives_its_driver",
        of_sessions,
        &all,
    );
}
