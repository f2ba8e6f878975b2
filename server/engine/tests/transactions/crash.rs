//! Fault injection after every step of every path, once and twice. Each run then continues to its
//! end, and resolvers must clean up (omicron tests its sagas in the same way).

use std::panic::{self, AssertUnwindSafe};

use super::{
    cases,
    world::{Action, Limits, World},
};

/// Enough of every fault.
const ALL: Limits = Limits {
    waiters: 0,
    aborts: 0,
    ..Limits::all(9)
};

/// Runs without faults to the end.
fn finish(world: &mut World) {
    for _ in 0..1_000 {
        match world.next_fault_free_action() {
            Some(action) => world.act(&action),
            None => return,
        }
    }
    panic!("the run does not end");
}

/// Runs every path that contains exactly `depth` faults, and returns the number of runs.
fn walk(mut world: World, path: &mut Vec<Action>, depth: usize) -> usize {
    if depth == 0 {
        finish(&mut world);
        world.assert_recovers();
        return 1;
    }
    let (begun, mut runs) = (path.len(), 0);
    loop {
        for fault in world
            .actions()
            .into_iter()
            .filter(|action| !action.is_fault_free())
        {
            let mut other = world.clone();
            path.push(fault);
            other.act(&fault);
            runs += walk(other, path, depth - 1);
            path.pop();
        }
        let Some(action) = world.next_fault_free_action() else {
            break;
        };
        path.push(action);
        world.act(&action);
    }
    path.truncate(begun);
    runs
}

fn explore_faults(name: &str, world: World, depth: usize) -> usize {
    let mut path = Vec::new();
    let runs = panic::catch_unwind(AssertUnwindSafe(|| walk(world, &mut path, depth)));
    runs.unwrap_or_else(|_| panic!("{name} fails after {path:#?}"))
}

#[test]
fn fault_free_run_answers_every_client() {
    for (name, case) in cases::all() {
        let mut world = case.start(ALL);
        finish(&mut world);
        assert!(
            world.clients.iter().all(|client| client.outcome.is_some()),
            "{name}"
        );
        for shard in &world.shards {
            assert!(shard.is_unlocked() && shard.prepared_count() == 0, "{name}");
        }
        world.assert_recovers();
    }
}

#[test]
fn single_fault_after_every_step() {
    for (name, case) in cases::all() {
        let runs = explore_faults(name, case.start(ALL), 1);
        assert!(runs > 20, "{name}: {runs} runs");
    }
}

/// Three shards are for the model and for walks.
#[test]
#[ignore = "slow: just suite long-searches"]
fn two_faults_after_every_two_steps() {
    for (name, case) in cases::all()
        .into_iter()
        .filter(|(_, case)| case.shards.get() < 3)
    {
        let runs = explore_faults(name, case.start(ALL), 2);
        assert!(runs > 400, "{name}: {runs} runs");
    }
}
