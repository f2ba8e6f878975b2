//! Every order of the commands of small cases with conditions, ranges, views and sessions. Each client has one retry.

use std::collections::BTreeSet;

use trandb_engine::SessionStep;

use super::world::{
    self, World,
    drivers::{Driver, Ending, Round, session, session_step, under},
};

/// Returns the sets of clients that commit in the complete runs.
fn explore(shards: u16, initial: &str, bodies: [&str; 2]) -> Vec<[bool; 2]> {
    let mut world = World::new(shards);
    world.transact(world.parse(initial)).expect("no lock");
    let clients = bodies.map(|text| world.start(world.parse(text)));
    explore_with(world, &(), |world, ()| {
        Some(clients.map(|client| world.has_committed(client)))
    })
}

/// Explores the transactions of `world` beside a driver. Returns the results of `describe` for the states in which no
/// transaction can go on.
fn explore_with<D: Driver, T: Ord>(
    mut world: World,
    driver: &D,
    describe: impl Fn(&World, &D) -> Option<T>,
) -> Vec<T> {
    let mut ends = BTreeSet::new();
    world.remaining.retries = 1;
    world::explore(world, driver, |world, driver| {
        if world.actions().is_empty() {
            ends.extend(describe(world, driver));
        }
    });
    ends.into_iter().collect()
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

#[test]
fn snapshot_has_all_of_a_transaction_or_nothing() {
    let mut world = World::new(2);
    world
        .transact(world.parse("p1@0=1 p2@1=1"))
        .expect("no lock");
    world.start(world.parse("p1@0=2 p2@1=2 p3@1=2"));
    let round = Round::new(0, "p", &world);
    let sizes = explore_with(world, &round, |_, round| {
        Some(round.moment.as_ref().filter(|_| round.is_open())?.len())
    });
    assert_eq!(sizes, [2, 3]);
}

#[test]
fn snapshot_keeps_the_order_of_writes_in_different_shards() {
    let mut world = World::new(2);
    for text in ["p1@0=1", "p2@1=1"] {
        world.start(world.parse(text));
    }
    let round = Round::new(0, "p", &world);
    let sizes = explore_with(world, &round, |_, round| {
        Some(round.moment.as_ref().filter(|_| round.is_open())?.len())
    });
    assert_eq!(sizes, [0, 1, 2]);
}

/// Explores the end of a session that has two keys, beside one transaction. Returns whether that has committed, and
/// the number of keys after the end.
fn explore_ending(text: &str, is_under_session: bool) -> Vec<(bool, usize)> {
    let (mut world, session) = (World::new(2), session(1, 60));
    let open = SessionStep::Open(world.now);
    let _ = session_step(&mut world, session, open);
    world
        .transact(under(session, world.parse("a@0=1 b@1=1")))
        .expect("no lock");
    let transaction = world.parse(text);
    let client = world.start(if is_under_session {
        under(session, transaction)
    } else {
        transaction
    });
    explore_with(
        world,
        &Ending::new(session, SessionStep::Close),
        |world, ending| {
            ending
                .is_done()
                .then(|| (world.has_committed(client), world.contents.len()))
        },
    )
}

#[test]
fn key_that_joins_an_ending_session_goes_with_it() {
    for text in ["c@0=1 d@1=1", "d@1=1 c@0=1"] {
        assert_eq!(explore_ending(text, true), [(false, 0), (true, 0)]);
    }
}

#[test]
fn key_that_is_overwritten_outlasts_its_session() {
    let ends = explore_ending("c@0=1 b@1=2", false);
    assert!(
        ends.contains(&(true, 2)) && !ends.contains(&(true, 1)),
        "{ends:?}"
    );
}
