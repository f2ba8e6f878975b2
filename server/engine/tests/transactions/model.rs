//! Model checking with the real state machines: every interleaving of small cases.
//!
//! Commands are delivered in any order, twice or never. Replies are late or lost, coordinators
//! crash, and resolvers run at any time. Every state must satisfy the oracle, and from every state
//! resolvers alone must clean up (I9). `--nocapture` prints the number of states.

use super::{
    cases::{Case, case},
    world::{self, Limits},
};

fn explore(case: &Case, limits: Limits, can_all_commit: bool) {
    // The locks of a lost coordinator stay until a resolver comes.
    let may_stall = limits.crashes + limits.faults + limits.duplicates > 0;
    let (mut have_all_committed, mut has_waited) = (false, false);
    world::explore(case.start(limits), &(), |world, ()| {
        assert!(
            may_stall || !world.is_deadlocked(),
            "I20: a deadlock at the gates"
        );
        have_all_committed |= (0..case.clients.len()).all(|client| world.has_committed(client));
        has_waited |= world.has_waiting_command();
    });
    assert_eq!(
        has_waited, case.has_gates,
        "whether a command waits at a gate"
    );
    assert_eq!(
        have_all_committed, can_all_commit,
        "whether all clients can commit"
    );
}

/// Reordering, crashes, lost and late replies, and resolvers.
const CRASH: Limits = Limits {
    crashes: 1,
    retries: 1,
    resolvers: 2,
    ..Limits::all(0)
};

#[test]
fn two_transfers_and_a_crash() {
    let transfers = ["x@0?1 x@0=a y@1=a", "y@1 x@0=b"];
    let case = case(2, "x@0=0 y@1=0", &transfers, "");
    explore(&case, CRASH, true);
}

#[test]
#[ignore = "slow: just suite long-searches"]
fn opposite_homes_and_a_crash() {
    let bodies = ["x@0=a y@1=a", "y@1=b x@0=b"];
    let case = case(2, "", &bodies, "");
    explore(&case, CRASH, true);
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
    let case = case(2, "", &["x@0=a y@1=a"], "y@1=p");
    explore(&case, limits, true);
}

#[test]
fn one_id_sent_twice() {
    let limits = Limits {
        retries: 0,
        ..CRASH
    };
    let case = case(2, "", &["#7 x@0=a y@1=a", "#7 x@0=a y@1=a"], "");
    explore(&case, limits, true);
}

#[test]
fn faults_of_the_log() {
    let limits = Limits {
        faults: 2,
        time_outs: 1,
        resolvers: 2,
        ..Limits::default()
    };
    let case = case(2, "y@1=0", &["x@0=a y@1?1 y@1=a"], "y@1=p");
    explore(&case, limits, true);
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
    for (body, can_commit) in [("x@0=a y@1=a", true), ("x@0=a y@1?9 z@2=a", false)] {
        let mut case = case(3, "", &[body], "");
        case.outcome_budget = 0;
        case.clients[0].retain_outcome = !can_commit;
        explore(&case, limits, can_commit);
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
    let case = case(3, "", &["x@0=a y@1=a z@2=a"], "");
    explore(&case, limits, true);
}

#[test]
fn a_reader_of_three_shards() {
    let limits = Limits {
        retries: 1,
        ..Limits::default()
    };
    let case = case(3, "", &["x@0=a y@1=a z@2=a", "x@0 y@1 z@2"], "");
    explore(&case, limits, true);
}

const RING: [&str; 3] = ["x@0=a y@1=a", "y@1=b z@2=b", "z@2=c x@0=c"];

#[test]
fn three_transactions_in_a_ring() {
    let case = case(3, "", &RING, "");
    explore(&case, Limits::default(), true);
}

#[test]
fn three_transactions_of_two_shards() {
    let bodies = ["x@0 y@1=a", "y@1 x@0=b", "x@0=c"];
    let case = case(2, "", &bodies, "");
    explore(&case, Limits::default(), true);
}

/// The first `without_id` clients have no id, and so may choose their home.
fn gated(mut case: Case, without_id: usize) -> Case {
    case.has_gates = true;
    for client in &mut case.clients[..without_id] {
        client.retain_outcome = false;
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
        let case = case(2, "", &["x@0=a y@1=a", "y@1=b x@0=b"], "");
        explore(&gated(case, without_id), RETRY, true);
    }
}

#[test]
fn gates_and_a_ring() {
    let case = gated(case(3, "", &RING, ""), 2);
    explore(&case, Limits::default(), true);
}

#[test]
fn gates_and_rival_checks_and_a_crash() {
    let transfers = ["x@0?1 y@1?1 x@0=a y@1=a", "y@1?1 x@0?1 y@1=b x@0=b"];
    let case = gated(case(2, "x@0=0 y@1=0", &transfers, ""), 2);
    let limits = Limits {
        resolvers: 1,
        ..CRASH
    };
    explore(&case, limits, false);
}

/// The second copy finds the checks outdated by the first one, and must not be told of a conflict.
#[test]
fn gates_and_one_id_sent_twice() {
    let body = "#7 y@1?1 x@0?1 y@1=a x@0=a";
    let case = gated(case(2, "x@0=0 y@1=0", &[body, body], ""), 0);
    let limits = Limits {
        time_outs: 1,
        ..RETRY
    };
    explore(&case, limits, true);
}

/// The transfer that the manual recommends, twice from an account that has enough for one.
#[test]
fn gates_and_rival_transfers() {
    let transfer = "a@0>5 a@0+-5 b@1+5";
    for without_id in [0, 2] {
        explore(
            &gated(case(2, "a@0=5 b@1=0", &[transfer; 2], ""), without_id),
            RETRY,
            false,
        );
    }
}

#[test]
#[ignore = "minutes: just prove-transactions"]
fn three_transactions_in_a_ring_and_a_crash() {
    let limits = Limits {
        crashes: 1,
        resolvers: 2,
        ..Limits::default()
    };
    let case = case(3, "", &RING, "");
    explore(&case, limits, true);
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
        ..Limits::default()
    };
    let case = case(2, "", &["x@0=a y@1=a", "y@1 x@0=b"], "");
    explore(&case, limits, true);
}
