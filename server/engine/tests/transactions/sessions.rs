//! Single cases of sessions: their deadline, their limit, and their keys in backups and views.

use std::time::Duration;

use trandb_common::SessionId;
use trandb_engine::{
    Command, Condition, Mutation, Query, QueryReply, Renewals, Reply, SessionQuery, SessionReply,
    SessionState, SessionStep, ShardId, TimedWrite, TransactionOutcome, ViewRead, ViewReply,
};

use super::{
    keys::key,
    ranges::put,
    world::{
        World,
        drivers::{Round, seconds, session, session_step, under},
    },
};

const ALIVE: Reply = Reply::Session(SessionState::Alive);
const ENDED: Reply = Reply::Session(SessionState::Ended);

/// A world of one shard, with a session of ten seconds.
fn with_session() -> (World, SessionId) {
    let (mut world, session) = (World::new(1), session(1, 10));
    let open = SessionStep::Open(world.now.after(Duration::from_secs(5)));
    assert_eq!(session_step(&mut world, session, open), ALIVE);
    (world, session)
}

fn commits(world: &mut World, session: SessionId, text: &str) -> bool {
    let outcome = world.transact(under(session, world.parse(text)));
    matches!(
        outcome.expect("no lock"),
        TransactionOutcome::Committed { .. }
    )
}

fn key_count(world: &World, session: SessionId) -> usize {
    match world.shards[0].query(&Query::Sessions(SessionQuery::Keys(session))) {
        QueryReply::Sessions(SessionReply::Keys(keys)) => keys.len(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn session_ends_its_time_to_live_after_the_last_renewal() {
    let (mut world, session) = with_session();
    world.now.0 += 9_999;
    assert_eq!(session_step(&mut world, session, SessionStep::Renew), ALIVE);
    world.now.0 += 9_999;
    for step in [SessionStep::Expire, SessionStep::Remove] {
        assert_eq!(session_step(&mut world, session, step), ALIVE);
    }
    assert!(commits(&mut world, session, "a@0=1"));
    world.now.0 += 1;
    assert!(!commits(&mut world, session, "b@0=1"));
    assert_eq!(session_step(&mut world, session, SessionStep::Renew), ENDED);
    assert_eq!(world.shards[0].len(), 1, "only the deletion removes a key");
}

#[test]
fn late_open_revives_nothing() {
    let (mut world, session) = with_session();
    let open = SessionStep::Open(world.now.after(Duration::from_secs(5)));
    for step in [SessionStep::Close, SessionStep::Remove, open] {
        assert_eq!(session_step(&mut world, session, step), ENDED);
    }
    world.now.0 += 5_001;
    assert!(matches!(
        session_step(&mut world, session, open),
        Reply::Refused(_)
    ));
    assert_eq!(world.shards[0].session_count(), 0);
}

#[test]
fn key_stays_in_its_session_until_it_gets_another_value() {
    let (mut world, session) = with_session();
    assert!(commits(&mut world, session, "a@0=1 b@0=1 c@0=1"));
    let (ttl, now) = (Some(seconds(99)), world.now);
    let mutation = Mutation::SetTtl {
        key: key("a@0", world.count),
        ttl,
    };
    let write = TimedWrite {
        mutation,
        condition: Condition::default(),
        now,
    };
    assert!(matches!(
        world.apply(ShardId(0), &Command::Write(Box::new(write))),
        Reply::Written(_)
    ));
    assert_eq!(key_count(&world, session), 3);
    put(&mut world, "b@0", 1, None);
    assert!(world.write(&Mutation::Delete {
        key: key("c@0", world.count)
    }));
    assert_eq!(key_count(&world, session), 1);
}

/// The commands are not accounted, so they have the limit of earlier releases.
#[test]
fn full_session_takes_only_its_own_keys() {
    let (mut world, session) = with_session();
    let writes: Vec<_> = (1..1024).map(|number| format!("k{number}@0=1")).collect();
    assert!(commits(&mut world, session, &writes.join(" ")));
    assert!(!commits(&mut world, session, "x@0=1 y@0=1"));
    assert!(commits(&mut world, session, "x@0=1 k1@0=2"));
    assert!(!commits(&mut world, session, "y@0=1"));
    assert_eq!(key_count(&world, session), 1024);
}

#[test]
fn copies_of_keys_expire_like_their_session() {
    let (mut world, session) = with_session();
    assert!(commits(&mut world, session, "a@0=1 b@0=1 c@0=1 d@0=1"));
    let round = Round::opened(0, "", &mut world);
    world.now.0 += 3_000;
    // One key stays as it is, and the others change in each possible way.
    put(&mut world, "b@0", 1, None);
    let keys = ["a@0", "b@0", "c@0", "d@0"].map(|name| key(name, world.count));
    let [.., deleted, shortened] = keys.clone();
    assert!(world.write(&Mutation::Delete { key: deleted }));
    assert!(world.write(&Mutation::SetTtl {
        key: shortened,
        ttl: Some(seconds(2)),
    }));

    let Ok([ViewReply::Keys(rows)]) = &round
        .read(&world, &ViewRead::Keys(keys.into()))
        .map(|all| <[_; 1]>::try_from(all).expect("one shard"))
    else {
        panic!("no rows");
    };
    assert_eq!(
        rows.iter().map(|row| row.ttl).collect::<Vec<_>>(),
        [Some(seconds(10)); 4]
    );
}

#[test]
fn copies_of_a_prefix_are_renewed_three_times_within_the_session() {
    let (mut world, session) = with_session();
    assert!(commits(&mut world, session, "p@0=1 q@0=1"));
    let renewed_in_second = |second: u64| {
        let [since, now] =
            [second, second + 1].map(|second| world.now.after(Duration::from_secs(second)));
        let renewals = Renewals {
            prefix: "p".to_owned(),
            since,
            now,
            after: None,
        };
        match world.shards[0].query(&Query::Sessions(SessionQuery::Renewals(Box::new(renewals)))) {
            QueryReply::Sessions(SessionReply::Renewals(keys, None)) => keys,
            other => panic!("{other:?}"),
        }
    };
    let renewed: Vec<_> = (0..10).flat_map(renewed_in_second).collect();
    assert_eq!(renewed, vec![(key("p@0", world.count), 10_000); 3]);
}
