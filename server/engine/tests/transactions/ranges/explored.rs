//! Every order of the commands of small cases, with one retry for each client. From each state resolvers alone must
//! clean up, as after the death of all coordinators.

use std::{
    collections::{BTreeSet, HashSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use trandb_engine::TransactionOutcome;

use super::world::{Event, World};

/// Returns the sets of clients that commit in the complete runs.
fn explore(shards: u16, initial: &str, bodies: [&str; 2]) -> Vec<[bool; 2]> {
    let mut world = World::new(shards);
    world.transact(world.parse(initial)).expect("no lock");
    let clients = bodies.map(|text| world.start(world.parse(text)));
    let (mut open, mut visited, mut ends) = (vec![world], HashSet::new(), BTreeSet::new());
    while let Some(world) = open.pop() {
        let is_allowed = |event: &&Event| !matches!(event, Event::Retry(actor) if world.actors[*actor].retries > 0);
        let events: Vec<_> = world.pending.iter().filter(is_allowed).copied().collect();
        if events.is_empty() {
            let outcomes = clients.map(|client| &world.actors[client].outcome);
            ends.insert(
                outcomes
                    .map(|outcome| matches!(outcome, Some(TransactionOutcome::Committed { .. }))),
            );
        }
        for event in events {
            let next = successor(&world, event);
            let mut hasher = DefaultHasher::new();
            next.hash(&mut hasher);
            if visited.insert(hasher.finish()) {
                open.push(next);
            }
        }
        world.assert_recovers();
    }
    println!("{} states", visited.len());
    ends.into_iter().collect()
}

/// A reply affects only its receiver, so it follows its command at once.
fn successor(world: &World, event: Event) -> World {
    let mut next = world.clone();
    next.run(event);
    if let Event::Deliver(actor, call) = event {
        next.sent.remove(&(actor, call));
        next.run(Event::Reply(actor, call));
    }
    next
}

#[test]
fn only_one_rival_gets_the_last_booking() {
    let ends = explore(2, "day/a@0=1", ["day/*?1 day/b@0=1", "day/*?1 day/c@1=1"]);
    assert!(ends.contains(&[true, false]) && ends.contains(&[false, true]));
    assert!(!ends.contains(&[true, true]));
}

#[test]
fn insert_is_ordered_with_a_range_check() {
    let ends = explore(2, "other@0=1", ["p*? x@0=1", "y@0=1 p@1=1"]);
    assert!(ends.contains(&[true, true]) && ends.contains(&[false, true]));
}

#[test]
fn write_is_ordered_with_a_condition() {
    let ends = explore(2, "a@1=1", ["a@1>1 x@0=1", "a@1=0"]);
    assert!(ends.contains(&[true, true]) && ends.contains(&[false, true]));
}

#[test]
fn range_deletion_is_ordered_with_a_range_read() {
    let ends = explore(2, "p1@0=1 p2@1=1", ["p*! p3@0=1", "x@1=1 p*"]);
    assert!(ends.contains(&[true, true]));
}
