//! Single cases of views: their lifetimes, their budget, and their meetings with expiry, queues and copies.

use std::{assert_matches, time::Duration};

use proptest::{prelude::*, test_runner::RngSeed};
use trandb_common::{
    Key, KeyRange,
    limits::{SNAPSHOT_WATCH_GRACE, SNAPSHOTS_MAX},
    predicate::RangeRead,
};
use trandb_engine::{
    AttemptId, Command, LoopOrder, Mutation, Refusal, Reply, ShardId, SnapshotRestorer, ViewError,
    ViewRead, ViewReply, ViewStep,
};

use super::{
    keys::key,
    ranges::put,
    world::{
        World,
        drivers::{Driver as _, LOCK_LIFETIME, Round, seconds},
    },
};

const SHARD: ShardId = ShardId(0);

fn pass(world: &mut World, time: Duration) {
    world.now = world.now.after(time);
    let _ = world.apply(
        SHARD,
        &Command::Expire {
            keys: Vec::new(),
            now: world.now,
        },
    );
}

fn can_write(world: &mut World, name: &str) -> bool {
    world.write(&Mutation::Delete {
        key: key(name, world.count),
    })
}

#[test]
fn lock_bars_only_its_prefix_and_ends_by_itself() {
    let mut world = World::new(1);
    let round = Round::new(0, "p", &world);
    assert_eq!(round.lock(&mut world, SHARD), Reply::Ack);
    assert!(!can_write(&mut world, "p1@0") && can_write(&mut world, "q@0"));
    pass(&mut world, LOCK_LIFETIME + Duration::from_millis(1));
    assert!(can_write(&mut world, "p1@0"));
    let opened = round.send(&mut world, SHARD, ViewStep::Open(seconds(9)));
    assert_matches!(opened, Reply::Refused(_));
}

#[test]
fn late_lock_takes_nothing() {
    let mut world = World::new(1);
    let (open, ended) = (
        Round::opened(0, "p", &mut world),
        Round::new(1, "p", &world),
    );
    ended.end(&mut world);
    for round in [open, ended] {
        assert!(matches!(round.lock(&mut world, SHARD), Reply::Refused(_)));
    }
    assert!(world.shards[0].is_unlocked());
}

#[test]
fn change_log_outlasts_the_view() {
    let mut world = World::new(1);
    let round = Round::opened(0, "p", &mut world);
    pass(&mut world, Duration::from_mins(1));
    assert_eq!(round.assert_shows_prefix(&world), Ok(()));
    pass(&mut world, SNAPSHOT_WATCH_GRACE);
    assert_eq!(round.assert_shows_prefix(&world), Err(ViewError::Ended));
    assert!(world.shards[0].change_log_end().is_some());
    pass(&mut world, Duration::from_millis(1));
    assert!(world.shards[0].change_log_end().is_none());
}

#[test]
fn oldest_view_is_lost_beyond_the_budget() {
    let mut world = World::with_outcome_budget(1, 2 * 25_000);
    for name in ["p1", "p2", "p3"] {
        put(&mut world, name, 10_000, None);
    }
    let unchanged = Round::opened(2, "q", &mut world);
    let same_images = Round::opened(3, "", &mut world);
    let older = Round::opened(0, "p", &mut world);
    put(&mut world, "p1", 1, None);
    let newer = Round::opened(1, "p", &mut world);
    Round::opened(4, "r", &mut world);
    Round::opened(5, "p", &mut world).end(&mut world);
    put(&mut world, "p2", 1, None);
    assert_eq!(
        older.assert_shows_prefix(&world),
        Ok(()),
        "each image is stored once"
    );
    put(&mut world, "p3", 1, None);
    assert_eq!(unchanged.assert_shows_prefix(&world), Ok(()));
    assert_eq!(
        same_images.assert_shows_prefix(&world),
        Err(ViewError::Lost)
    );
    assert_eq!(older.assert_shows_prefix(&world), Err(ViewError::Lost));
    assert_eq!(newer.assert_shows_prefix(&world), Ok(()));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// The reads themselves check what they show.
    #[test]
    fn views_beyond_the_budget_show_their_moment_or_nothing(
        steps in prop::collection::vec((0..10_u8, 0..8_usize, 0..3_usize), 0..40),
    ) {
        let names = ["p1", "p2", "p3", "p4", "q1", "q2", "q3", "q4"];
        let orders = [None, Some(LoopOrder::Forward), Some(LoopOrder::Reverse)];
        let (mut world, mut rounds) = (World::with_outcome_budget(1, 2 * 35_000), Vec::new());
        for name in names {
            put(&mut world, name, 10_000, None);
        }
        for (number, (kind, index, choice)) in (0..).zip(steps) {
            let key = Key::new(names[index]).expect("legal");
            match kind {
                0 | 1 => {
                    let prefix = ["", "p", "q"][index % 3];
                    rounds.push(Round::opened_for(orders[choice], number, prefix, &mut world));
                }
                2 if index < rounds.len() => rounds.remove(index).end(&mut world),
                3 => assert!(world.write(&Mutation::Delete { key })),
                4..7 if !world.contents.versions_in(&KeyRange::prefix(names[index])).is_empty() => {
                    let ttl = [None, Some(seconds(60)), Some(seconds(90))][choice];
                    world.write(&Mutation::SetTtl { key, ttl });
                }
                _ => put(&mut world, names[index], 10_000, None),
            }
            prop_assert!(world.shards[0].view_bytes() <= 35_000);
            for (round, name) in rounds.iter().flat_map(|round| names.map(|name| (round, name))) {
                let key = Key::new(name).expect("legal");
                let rest = KeyRange::prefix(&round.prefix).following(key, choice == 0);
                let shown = round.assert_shows_moment(&world, &RangeRead::new(0, rest, Some(9), false));
                prop_assert!(matches!(shown, Ok(()) | Err(ViewError::Lost)));
            }
        }
    }
}

#[test]
fn copied_replica_has_lost_the_view() {
    let mut world = World::new(1);
    let older = Round::opened(0, "p", &mut world);
    put(&mut world, "p1", 1, None);
    let mut cursor = world.shards[0].begin_snapshot();
    let chunk = world.shards[0]
        .next_chunk(&mut cursor, usize::MAX)
        .expect("a chunk");
    world.shards[0] = SnapshotRestorer::default()
        .add(&chunk)
        .expect("valid")
        .expect("whole");
    let newer = Round::opened(1, "p", &mut world);
    put(&mut world, "p2", 1, None);
    assert_eq!(older.assert_shows_prefix(&world), Err(ViewError::Lost));
    assert_eq!(newer.assert_shows_prefix(&world), Ok(()));
}

#[test]
fn new_epoch_ends_all_views() {
    let mut world = World::new(1);
    let open = Round::opened(0, "p", &mut world);
    assert_eq!(
        Round::new(1, "p", &world).lock(&mut world, SHARD),
        Reply::Ack
    );
    world.shards[0].begin_epoch(u64::MAX);
    assert_eq!(open.assert_shows_prefix(&world), Err(ViewError::Ended));
    assert!(world.shards[0].is_unlocked());
}

#[test]
fn view_has_only_its_prefix() {
    let mut world = World::new(1);
    let round = Round::opened(0, "p/", &mut world);
    for read in [
        ViewRead::Count(KeyRange::prefix("p")),
        ViewRead::Keys(vec![key("q@0", world.count)]),
    ] {
        assert_eq!(round.read(&world, &read), Err(ViewError::Outside));
    }
}

#[test]
fn view_lacks_keys_that_were_due_and_keeps_later_ones() {
    let mut world = World::new(1);
    put(&mut world, "p1", 1, Some(seconds(1)));
    put(&mut world, "p2", 1, Some(seconds(5)));
    world.now = world.now.after(Duration::from_secs(1));
    let round = Round::opened(0, "p", &mut world);
    pass(&mut world, Duration::from_secs(10));
    let count = round.read(&world, &ViewRead::Count(KeyRange::prefix("p")));
    assert_eq!(count, Ok(vec![ViewReply::Count(1)]));
}

#[test]
fn waiting_rounds_do_not_keep_each_other_from_a_due_key() {
    let mut world = World::new(2);
    put(&mut world, "p1@0", 1, Some(seconds(1)));
    world.start(world.parse("x@1=1 p2@0=1"));
    let prepare = world.actions()[0];
    world.act(&prepare);
    world.now = world.now.after(Duration::from_secs(1));
    let rounds = [0, 1].map(|number| Round::new(number, "p", &world));
    for round in &rounds {
        assert!(matches!(round.lock(&mut world, SHARD), Reply::Busy { .. }));
    }
    world.settle();
    for round in &rounds {
        assert_eq!(round.lock(&mut world, SHARD), Reply::Ack);
    }
    assert_eq!(world.shards[0].len(), 1);
}

#[test]
fn of_two_rounds_that_keep_due_keys_one_gives_way() {
    let mut world = World::new(2);
    put(&mut world, "p1@0", 1, Some(seconds(1)));
    put(&mut world, "p2@1", 1, Some(seconds(1)));
    world.now = world.now.after(Duration::from_millis(999));
    let (rounds, other) = (
        [0, 1].map(|number| Round::new(number, "p", &world)),
        ShardId(1),
    );
    assert_eq!(rounds[0].lock(&mut world, SHARD), Reply::Ack);
    assert_eq!(rounds[1].lock(&mut world, other), Reply::Ack);
    world.now.0 += 1;
    let lock = ViewStep::LockWithAge {
        prefix: "p".to_owned(),
        since: world.now,
    };
    let first = rounds[0].send(&mut world, other, lock.clone());
    let second = rounds[1].send(&mut world, SHARD, lock);
    assert_matches!((first, second), (Reply::Locked(_), Reply::Busy { .. }));
}

#[test]
fn lock_gives_way_to_an_older_writer() {
    let mut world = World::new(1);
    let mut first = Round::new(0, "p", &world);
    first.step(&mut world, SHARD);
    let writer = world.start(world.parse("p1@0=1"));
    world.settle();
    world.enqueue(writer);
    first.step(&mut world, SHARD);
    world.now.0 += 1;
    let second = Round::new(1, "p", &world);
    assert!(matches!(second.lock(&mut world, SHARD), Reply::Locked(_)));
    assert!(world.shards[0].is_unlocked());
}

#[test]
fn views_are_limited() {
    let mut world = World::new(1);
    let rounds: Vec<_> = (0..SNAPSHOTS_MAX as u128)
        .map(|number| Round::opened(number, "", &mut world))
        .collect();
    let excess = Round::new(SNAPSHOTS_MAX as u128, "", &world);
    assert_eq!(
        excess.lock(&mut world, SHARD),
        Reply::Refused(Refusal::Overloaded)
    );
    let number = u128::MAX - AttemptId(u128::MAX).of_backup().0;
    let backup = Round::new(number, "", &world);
    let (prefix, since) = (String::new(), world.now);
    let lock = ViewStep::LockWithoutLog { prefix, since };
    assert_eq!(backup.send(&mut world, SHARD, lock), Reply::Ack);
    backup.end(&mut world);
    rounds[7].end(&mut world);
    assert_eq!(excess.lock(&mut world, SHARD), Reply::Ack);
}

#[test]
fn old_request_gets_no_key_that_is_due_at_its_lock() {
    let mut world = World::new(1);
    put(&mut world, "p1@0", 1, Some(seconds(1)));
    let (round, since) = (Round::new(0, "p", &world), world.now);
    world.now = since.after(Duration::from_millis(1_001));
    let prefix = "p".to_owned();
    let lock = ViewStep::LockWithAge { prefix, since };
    assert_eq!(round.send(&mut world, SHARD, lock), Reply::Ack);
    let opened = round.send(&mut world, SHARD, ViewStep::Open(seconds(9)));
    assert_eq!(opened, Reply::Finalized);
    let count = round.read(&world, &ViewRead::Count(KeyRange::prefix("p")));
    assert_eq!(count, Ok(vec![ViewReply::Count(0)]));
}
