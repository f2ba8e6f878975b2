//! Expiry at the home. Until an attempt expires the home decides, and afterwards it refuses.

use std::{assert_matches, num::NonZeroU16, time::Duration};

use trandb_common::TransactionId;
use trandb_engine::{
    AttemptId, Command, Commit, Digest, HomeDecision, LogTime, Refusal, Reply, Resolve,
    ResolveScope, Shard, ShardId,
};

use super::{
    cases::body,
    ranges::put,
    world::{EPOCH, World, drivers::seconds, transaction},
};

const EXPIRES: LogTime = LogTime(5_000);
const LATER: LogTime = LogTime(5_001);

fn shard() -> Shard {
    Shard::with_outcome_budget(EPOCH, 1_000_000)
}

fn commit(now: LogTime) -> Command {
    let transaction = transaction(100, body("a@0=1", NonZeroU16::MIN));
    let part = transaction.body.operations().clone();
    Command::Commit(Box::new(Commit {
        transaction: transaction.id,
        retain_outcome: transaction.retain_outcome,
        digest: Digest([7; 32]),
        attempt: AttemptId(1),
        home: ShardId(0),
        expires: EXPIRES,
        now,
        part,
        participants: Vec::new(),
        read_bytes: 0,
    }))
}

fn resolve(now: LogTime) -> Command {
    Command::Resolve(Resolve {
        transaction: TransactionId(100),
        digest: None,
        scope: ResolveScope::Attempt {
            attempt: AttemptId(1),
            expires: EXPIRES,
        },
        now,
    })
}

#[test]
fn commit_succeeds_until_exact_expiry() {
    let in_time = shard().apply(&commit(EXPIRES));
    let Reply::Decided(decided) = in_time else {
        panic!("{in_time:?}");
    };
    assert!(
        matches!(*decided, HomeDecision::Committed { .. }),
        "{decided:?}"
    );
    let late = Reply::Refused(Refusal::Expired { clock: LATER });
    assert_eq!(shard().apply(&commit(LATER)), late);
}

/// Until the expiry the commit may still be in flight, so the abort must be recorded.
#[test]
fn abort_is_recorded_until_expiry() {
    let mut shard_in_time = shard();
    let aborted = Reply::Decided(Box::new(HomeDecision::AttemptAborted));
    assert_eq!(shard_in_time.apply(&resolve(EXPIRES)), aborted);
    assert_eq!(
        shard_in_time.apply(&commit(EXPIRES)),
        aborted,
        "the abort came first"
    );
    let late = Reply::Refused(Refusal::Expired { clock: LATER });
    assert_eq!(shard().apply(&resolve(LATER)), late);
}

fn abort(digest: Option<Digest>, expires: LogTime, now: LogTime) -> Command {
    Command::Resolve(Resolve {
        transaction: TransactionId(100),
        digest,
        scope: ResolveScope::Transaction {
            retain_outcome: true,
            expires,
            checks: Vec::new(),
        },
        now,
    })
}

/// The record of a commit without retention is soon removed. A later abort by id creates a new
/// record, which says nothing about the earlier commit.
#[test]
fn expired_attempt_is_never_told_aborted() {
    let mut shard = shard();
    let decided = shard.apply(&commit(EXPIRES));
    assert_matches!(decided, Reply::Decided(_));
    let much_later = LogTime(1_000_000);
    let aborted = Reply::Decided(Box::new(HomeDecision::Aborted { failed: Vec::new() }));
    let by_id = abort(None, much_later, much_later);
    assert_eq!(shard.apply(&by_id), aborted, "the record is gone");
    let expired = Reply::Refused(Refusal::Expired { clock: much_later });
    assert_eq!(shard.apply(&resolve(EXPIRES)), expired);
    assert_eq!(shard.apply(&commit(EXPIRES)), expired);
}

/// The sender may have sent a commit earlier. Other attempts cannot commit any more.
#[test]
fn late_abort_is_recorded_but_refused() {
    let mut shard = shard();
    let digest = Some(Digest([7; 32]));
    let expired = Reply::Refused(Refusal::Expired { clock: LATER });
    assert_eq!(shard.apply(&abort(digest, EXPIRES, LATER)), expired);
    let aborted = Reply::Decided(Box::new(HomeDecision::Aborted { failed: Vec::new() }));
    assert_eq!(shard.apply(&abort(digest, LATER, LATER)), aborted);
}

#[test]
fn recorded_commit_is_always_reported() {
    let mut shard = shard();
    for command in [commit(EXPIRES), resolve(LATER)] {
        let Reply::Decided(decided) = shard.apply(&command) else {
            panic!("the outcome is retained");
        };
        assert!(
            matches!(*decided, HomeDecision::Committed { .. }),
            "{decided:?}"
        );
    }
}

/// A due key has expired for every reader, although the shard still holds it.
#[test]
fn abort_lists_no_check_of_a_due_key() {
    let mut world = World::new(1);
    put(&mut world, "due@0", 1, Some(seconds(1)));
    put(&mut world, "alive@0", 1, Some(seconds(2)));
    let now = world.now.after(Duration::from_secs(1));
    let checks = body("due@0?9 alive@0?9", world.count);
    let checks = &checks.operations().checks;
    let abort = Command::Resolve(Resolve {
        transaction: TransactionId(100),
        digest: None,
        scope: ResolveScope::Transaction {
            retain_outcome: true,
            expires: now,
            checks: checks.clone(),
        },
        now,
    });
    let Reply::Decided(decided) = world.shards[0].apply(&abort) else {
        panic!("the abort is in time");
    };
    assert_matches!(&*decided, HomeDecision::Aborted { failed }
        if failed.iter().map(|it| &it.key).eq([&checks[1].key]));
}
