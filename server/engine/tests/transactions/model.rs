//! Model checking with the real state machines: every interleaving of small cases.
//!
//! Commands are delivered in any order, twice or never. Replies are late or lost, coordinators
//! crash, and resolvers run at any time. Every state must satisfy the oracle, and from every state
//! resolvers alone must clean up (I9). `--nocapture` prints the number of states.

use stateright::{Checker as _, HasDiscoveries, Model, Property};
use trandb_engine::TransactionOutcome;

use super::{
    cases::config,
    oracle::Invariant,
    simulation::{Action, Config, Limits, Simulation},
};

const WAITS: &str = "a command waits at a gate, if there are any";

struct Case(Config);

impl Model for Case {
    type State = Simulation;
    type Action = Action;

    fn init_states(&self) -> Vec<Simulation> {
        vec![Simulation::new(&self.0)]
    }

    fn actions(&self, state: &Simulation, actions: &mut Vec<Action>) {
        // A violation is permanent: its successors need no exploration.
        if state.oracle.violations().is_empty() {
            actions.extend(state.distinct_actions());
        }
    }

    fn next_state(&self, last: &Simulation, action: Action) -> Option<Simulation> {
        let mut next = last.clone();
        next.act(&self.0, &action);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("I1: single decision", |_, s: &Simulation| {
                holds(s, Invariant::SingleDecision)
            }),
            Property::always("I2: only decisions are finalized", |_, s| {
                holds(s, Invariant::OnlyDecisionsAreFinalized)
            }),
            Property::always("I3: locks are respected", |_, s| {
                holds(s, Invariant::LocksHold)
            }),
            Property::always("I4: a place in the serial order", |_, s| {
                holds(s, Invariant::PlaceInOrder)
            }),
            Property::always("I5: finalized attempts are remembered", |_, s| {
                holds(s, Invariant::FinalizedIsRemembered)
            }),
            Property::always("I7: reported outcomes are true", |_, s| {
                holds(s, Invariant::OutcomesAreTrue)
            }),
            Property::always("I9: resolvers clean up", |case: &Self, s: &Simulation| {
                !s.oracle.violations().is_empty()
                    || s.recover_without_clients(&case.0)
                        .oracle
                        .violations()
                        .is_empty()
            }),
            Property::always("I10: versions are unique", |_, s| {
                holds(s, Invariant::VersionsNameValues)
            }),
            Property::always(
                "I20: no deadlock at gates",
                |case: &Self, s: &Simulation| {
                    // The locks of a lost coordinator stay until a resolver comes.
                    let Limits {
                        crashes,
                        faults,
                        duplicates,
                        ..
                    } = case.0.limits;
                    crashes + faults + duplicates > 0 || !s.is_deadlocked()
                },
            ),
            Property::sometimes(WAITS, |case: &Self, s: &Simulation| {
                !case.0.has_gates || s.has_waiting_command()
            }),
            Property::sometimes("all clients commit", |case: &Self, s: &Simulation| {
                (0..case.0.clients.len()).all(|client| committed(s, client))
            }),
        ]
    }
}

fn holds(state: &Simulation, rule: Invariant) -> bool {
    !state.oracle.violations().contains_key(&rule)
}

fn committed(state: &Simulation, client: usize) -> bool {
    matches!(
        state.outcome(client),
        Some(TransactionOutcome::Committed { .. })
    )
}

/// Explores all states, or stops at the first violation.
fn explore(name: &str, mut config: Config, limits: Limits, can_all_commit: bool) {
    config.limits = limits;
    let checker = Case(config)
        .checker()
        .threads(2)
        .finish_when(HasDiscoveries::AnyFailures)
        .spawn_bfs()
        .join();
    println!(
        "{name}: {} states, {} unique, depth {}",
        checker.state_count(),
        checker.unique_state_count(),
        checker.max_depth()
    );
    for (property, path) in checker.discoveries() {
        if ["all clients commit", WAITS].contains(&property) {
            continue;
        }
        let last = path.last_state();
        let violations = last.oracle.violations().clone();
        let actions = path.into_actions();
        panic!("{name}: {property} is violated: {violations:#?}\nafter {actions:#?}");
    }
    assert!(checker.discovery(WAITS).is_some(), "{name}: never {WAITS}");
    let all = checker.discovery("all clients commit").is_some();
    assert_eq!(
        all, can_all_commit,
        "{name}: whether all clients can commit"
    );
}

/// Reordering, crashes, lost and late replies, and resolvers.
const CRASH: Limits = Limits {
    duplicates: 0,
    faults: 0,
    crashes: 1,
    time_outs: 0,
    retries: 1,
    resolvers: 2,
    ticks: 0,
    waiters: 0,
};

#[test]
fn two_transfers_and_a_crash() {
    let transfers = ["x@0?1 x@0=a y@1=a", "y@1 x@0=b"];
    let case = config(2, "x@0=0 y@1=0", &transfers, "");
    explore("two transfers and a crash", case, CRASH, true);
}

#[test]
fn opposite_homes_and_a_crash() {
    let bodies = ["x@0=a y@1=a", "y@1=b x@0=b"];
    let case = config(2, "", &bodies, "");
    explore("opposite homes and a crash", case, CRASH, true);
}

#[test]
fn duplicates_of_everything() {
    let limits = Limits {
        duplicates: 2,
        resolvers: 1,
        ticks: 1,
        time_outs: 1,
        ..Limits::default()
    };
    let case = config(2, "", &["x@0=a y@1=a"], "y@1=p");
    explore("duplicates of everything", case, limits, true);
}

#[test]
fn one_id_sent_twice() {
    let limits = Limits {
        retries: 0,
        ..CRASH
    };
    let case = config(2, "", &["#7 x@0=a y@1=a", "#7 x@0=a y@1=a"], "");
    explore("one id sent twice", case, limits, true);
}

#[test]
fn faults_of_the_log() {
    let limits = Limits {
        faults: 2,
        time_outs: 1,
        resolvers: 2,
        ..Limits::default()
    };
    let case = config(2, "y@1=0", &["x@0=a y@1?1 y@1=a"], "y@1=p");
    explore("faults of the log", case, limits, true);
}

/// The abort of the attempt has no record, and must still stop a late `Commit`.
#[test]
fn full_budget_for_outcomes() {
    let limits = Limits {
        duplicates: 1,
        time_outs: 1,
        resolvers: 1,
        ..Limits::default()
    };
    for (name, body, can_commit) in [
        ("a write", "x@0=a y@1=a", true),
        ("a conflict", "x@0=a y@1?9 z@2=a", false),
    ] {
        let mut case = config(3, "", &[body], "");
        case.outcome_budget = 0;
        case.clients[0].retain_outcome = !can_commit;
        explore(
            &format!("{name} and a full budget"),
            case,
            limits,
            can_commit,
        );
    }
}

#[test]
fn three_shards_and_a_crash() {
    let limits = Limits {
        crashes: 1,
        resolvers: 3,
        duplicates: 1,
        ..Limits::default()
    };
    let case = config(3, "", &["x@0=a y@1=a z@2=a"], "");
    explore("three shards and a crash", case, limits, true);
}

#[test]
fn a_reader_of_three_shards() {
    let limits = Limits {
        retries: 1,
        ..Limits::default()
    };
    let case = config(3, "", &["x@0=a y@1=a z@2=a", "x@0 y@1 z@2"], "");
    explore("a reader of three shards", case, limits, true);
}

const RING: [&str; 3] = ["x@0=a y@1=a", "y@1=b z@2=b", "z@2=c x@0=c"];

#[test]
fn three_transactions_in_a_ring() {
    let case = config(3, "", &RING, "");
    explore(
        "three transactions in a ring",
        case,
        Limits::default(),
        true,
    );
}

#[test]
fn three_transactions_of_two_shards() {
    let bodies = ["x@0 y@1=a", "y@1 x@0=b", "x@0=c"];
    let case = config(2, "", &bodies, "");
    explore(
        "three transactions of two shards",
        case,
        Limits::default(),
        true,
    );
}

/// The first `without_id` clients have no id, and so may choose their home.
fn gated(mut case: Config, without_id: usize) -> Config {
    case.has_gates = true;
    for client in &mut case.clients[..without_id] {
        client.retain_outcome = false;
        client.body = client.body.clone().with_highest_home();
    }
    case
}

const RETRY: Limits = Limits {
    crashes: 0,
    resolvers: 0,
    ..CRASH
};

#[test]
fn gates_and_opposite_homes() {
    for without_id in 0..=2 {
        let case = config(2, "", &["x@0=a y@1=a", "y@1=b x@0=b"], "");
        explore(
            "gates and opposite homes",
            gated(case, without_id),
            RETRY,
            true,
        );
    }
}

#[test]
fn gates_and_a_ring() {
    let case = gated(config(3, "", &RING, ""), 2);
    explore("gates and a ring", case, Limits::default(), true);
}

#[test]
fn gates_and_rival_checks_and_a_crash() {
    let transfers = ["x@0?1 y@1?1 x@0=a y@1=a", "y@1?1 x@0?1 y@1=b x@0=b"];
    let case = gated(config(2, "x@0=0 y@1=0", &transfers, ""), 2);
    let limits = Limits {
        resolvers: 1,
        ..CRASH
    };
    explore("gates, rival checks and a crash", case, limits, false);
}

/// The second copy finds the checks outdated by the first one, and must not be told of a conflict.
#[test]
fn gates_and_one_id_sent_twice() {
    let body = "#7 y@1?1 x@0?1 y@1=a x@0=a";
    let case = gated(config(2, "x@0=0 y@1=0", &[body, body], ""), 0);
    let limits = Limits {
        time_outs: 1,
        ..RETRY
    };
    explore("gates and one id sent twice", case, limits, true);
}

#[test]
#[ignore = "minutes: just prove-transactions"]
fn three_transactions_in_a_ring_and_a_crash() {
    let limits = Limits {
        crashes: 1,
        resolvers: 2,
        ..Limits::default()
    };
    let case = config(3, "", &RING, "");
    explore(
        "three transactions in a ring and a crash",
        case,
        limits,
        true,
    );
}

#[test]
#[ignore = "minutes: just prove-transactions"]
fn two_transfers_and_everything() {
    let limits = Limits {
        duplicates: 1,
        faults: 1,
        crashes: 1,
        time_outs: 1,
        retries: 1,
        resolvers: 2,
        ticks: 0,
        waiters: 0,
    };
    let case = config(2, "", &["x@0=a y@1=a", "y@1 x@0=b"], "");
    explore("two transfers and everything", case, limits, true);
}
