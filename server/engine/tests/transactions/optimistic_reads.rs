//! Optimistic reads show one moment (I13), whatever happens between their queries.

use std::num::NonZeroU16;

use trandb_common::Key;
use trandb_engine::{
    Command, Condition, LogTime, Mutation, Observation, OptimisticRead, Query, QueryReply,
    RangeResults, Shard, ShardId, SnapshotRestorer, TimedWrite, TransactionOps, TransactionOutcome,
    Unsettled, ValidTransaction, Withheld, route,
};

use super::{
    cases::body,
    keys::{key, value},
    walks::seeded,
    world::{EPOCH, NOW, Walk},
};

const TWO: NonZeroU16 = NonZeroU16::new(2).expect("not 0");

/// One try of a read, a query at a time.
struct Reader {
    read: OptimisticRead,
    /// The remaining queries of the round.
    queries: Vec<(ShardId, Query)>,
    observations: Vec<Observation>,
    earlier: Vec<Observation>,
}

impl Reader {
    fn new(text: &str, shards: NonZeroU16) -> Self {
        Self::of(&body(text, shards), shards)
    }

    fn of(body: &ValidTransaction, shards: NonZeroU16) -> Self {
        let read = OptimisticRead::new(body, shards).expect("no writes");
        Self {
            queries: read.observe(NOW),
            observations: Vec::new(),
            earlier: Vec::new(),
            read,
        }
    }

    /// Takes the earlier observations from `copies` of the shards, unless a key is locked there.
    fn peek(mut self, copies: &[Shard]) -> Self {
        let observe =
            |(shard, query): &(ShardId, Query)| match copies[usize::from(shard.0)].query(query) {
                QueryReply::Observe(observed) => observed.ok(),
                other => panic!("{other:?}"),
            };
        let earlier: Option<_> = self.queries.iter().map(observe).collect();
        self.earlier = earlier.unwrap_or_default();
        self
    }

    /// Sends the next query. Returns whether it has completed the first round.
    fn step(&mut self, shards: &[Shard], now: LogTime) -> Result<bool, Unsettled> {
        let (shard, query) = self.queries.remove(0);
        match shards[usize::from(shard.0)].query(&query) {
            QueryReply::Observe(observed) => self.observations.push(observed?),
            QueryReply::Confirm(confirmed) => return confirmed.map(|()| false),
            other => panic!("{other:?}"),
        }
        let is_observed = self.queries.is_empty();
        if is_observed {
            self.queries = self.read.confirm(&self.earlier, &self.observations, now);
        }
        Ok(is_observed)
    }

    fn outcome(&self) -> Option<TransactionOutcome> {
        let outcome = || {
            self.read
                .outcome(self.observations.clone(), Vec::new(), &Withheld::default())
        };
        self.queries.is_empty().then(outcome)
    }
}

/// Half of the tries peek at the shards as they were when the try before it began.
#[test]
fn confirmed_read_shows_one_moment_of_its_try() {
    let mut confirmed = 0;
    for choices in seeded(100) {
        let mut walk = Walk::new(choices, &[]);
        let mut copies = walk.world.shards.clone();
        for _ in 0..100 {
            walk.step();
            let named = walk.world.keys.keys().cloned().collect::<Vec<_>>();
            let keys: Vec<_> = named.into_iter().filter(|_| walk.below(2) == 0).collect();
            let Ok(body) = ValidTransaction::new(TransactionOps {
                reads: keys.clone(),
                ..TransactionOps::default()
            }) else {
                continue;
            };
            let earlier = std::mem::replace(&mut copies, walk.world.shards.clone());
            let mut reader = Reader::of(&body, walk.world.count);
            if walk.below(2) == 0 {
                reader = reader.peek(&earlier);
            }
            let mut moments = vec![walk.world.contents.clone()];
            while !reader.queries.is_empty() && reader.step(&walk.world.shards, NOW).is_ok() {
                if let Some(TransactionOutcome::Committed {
                    reads: Some(reads), ..
                }) = reader.outcome()
                {
                    let is_shown = moments.iter().any(|moment| {
                        keys.iter()
                            .zip(&reads)
                            .all(|(key, found)| moment.has(key, found.as_ref()))
                    });
                    assert!(is_shown, "{reads:?} is none of {moments:?}");
                    confirmed += 1;
                }
                for _ in 0..walk.below(4) {
                    walk.step();
                    moments.push(walk.world.contents.clone());
                }
            }
        }
    }
    assert!(confirmed > 1_000, "{confirmed}");
}

fn write(shards: &mut [Shard], mutation: Mutation) {
    let shard = usize::from(route(mutation.key(), TWO).0);
    let _ = shards[shard].apply(&Command::Write(Box::new(TimedWrite {
        mutation,
        condition: Condition::default(),
        now: NOW,
    })));
}

fn put(shards: &mut [Shard], name: &str, text: &str) {
    write(shards, Mutation::put(key(name, TWO), value(text), None));
}

fn delete(shards: &mut [Shard], name: &str) {
    let key = key(name, TWO);
    write(shards, Mutation::Delete { key });
}

/// Runs one try at `now`, with `between` between its rounds.
fn try_read(
    shards: &mut [Shard],
    text: &str,
    now: LogTime,
    between: impl FnOnce(&mut [Shard]),
) -> Result<TransactionOutcome, Unsettled> {
    let mut reader = Reader::new(text, TWO);
    while !reader.step(shards, now)? {}
    between(shards);
    loop {
        match reader.outcome() {
            Some(outcome) => return Ok(outcome),
            None => reader.step(shards, now)?,
        };
    }
}

fn two_shards() -> [Shard; 2] {
    [Shard::new(EPOCH), Shard::new(EPOCH)]
}

fn restored(shard: &mut Shard) -> Shard {
    let mut snapshot = shard.begin_snapshot();
    let all = shard
        .next_chunk(&mut snapshot, usize::MAX)
        .expect("a chunk");
    let restored = SnapshotRestorer::default().add(&all);
    restored.expect("valid").expect("complete")
}

/// A new leader, which has started from a snapshot, must notice it too.
#[test]
fn value_that_came_and_went_is_a_change() {
    for has_new_leader in [false, true] {
        let read = try_read(&mut two_shards(), "x@0 y@1", NOW, |shards| {
            put(shards, "x@0", "1");
            delete(shards, "x@0");
            if has_new_leader {
                shards[0] = restored(&mut shards[0]);
            }
        });
        assert_eq!(read, Err(Unsettled::Changed), "{has_new_leader}");
    }
}

/// Returns the shards that a try has to confirm, if `change` has happened since its peek.
fn confirmed_shards(change: impl FnOnce(&mut [Shard])) -> Vec<u16> {
    let mut shards = two_shards();
    put(&mut shards, "x@0", "1");
    let mut reader = Reader::new("x@0 y@1", TWO).peek(&shards);
    change(&mut shards);
    while !reader.step(&shards, NOW).expect("settled") {}
    reader.queries.iter().map(|(shard, _)| shard.0).collect()
}

#[test]
fn earlier_observations_save_confirmations() {
    assert_eq!(
        confirmed_shards(|shards| put(shards, "other@0", "1")),
        [0; 0]
    );
    assert_eq!(confirmed_shards(|shards| put(shards, "x@0", "2")), [1]);
    let came_and_went = |shards: &mut [Shard]| {
        put(shards, "y@1", "1");
        delete(shards, "y@1");
    };
    assert_eq!(confirmed_shards(came_and_went), [0]);
    let both = confirmed_shards(|shards| {
        put(shards, "x@0", "2");
        put(shards, "y@1", "1");
    });
    assert_eq!(both, [0, 1]);
}

#[test]
fn recovery_is_a_change() {
    let recover = |shards: &mut [Shard]| shards[0].begin_epoch(EPOCH + 1);
    let read = try_read(&mut two_shards(), "x@0 y@1", NOW, recover);
    assert_eq!(read, Err(Unsettled::Changed));
}

#[test]
fn writes_of_other_keys_are_no_change() {
    let mut shards = two_shards();
    put(&mut shards, "old@0", "1");
    put(&mut shards, "y@1", "1");
    let read = try_read(&mut shards, "x@0 y@1", NOW, |shards| {
        delete(shards, "old@0");
        put(shards, "new@0", "1");
        put(shards, "new@1", "1");
        delete(shards, "new@1");
    });
    assert!(read.is_ok(), "{read:?}");
}

#[test]
fn due_key_is_neither_shown_nor_hidden() {
    let (mut shards, due) = (two_shards(), key("x@0", TWO));
    write(
        &mut shards,
        Mutation::put(due.clone(), value("1"), "1".parse().ok()),
    );
    let deadline = LogTime(NOW.0 + 1_000);
    let read = |shards: &mut [Shard], now| try_read(shards, "x@0 y@1", now, |_| {});
    assert!(read(&mut shards, LogTime(deadline.0 - 1)).is_ok());
    let keys: Vec<Key> = vec![due];
    assert_eq!(
        read(&mut shards, deadline),
        Err(Unsettled::Due(keys.clone()))
    );
    let _ = shards[0].apply(&Command::Expire {
        keys,
        now: deadline,
    });
    let (versions, reads) = (Vec::new(), Some(vec![None, None]));
    let absent = TransactionOutcome::Committed {
        versions,
        reads,
        ranges: RangeResults::default(),
    };
    assert_eq!(
        read(&mut shards, NOW),
        Ok(absent),
        "also by an earlier clock"
    );
}

#[test]
fn failed_checks_of_all_shards_precede_the_limit_of_reads() {
    let mut shards = two_shards();
    for name in ["a@0", "b@0", "c@0", "d@0", "e@0", "y@1"] {
        put(&mut shards, name, "*4000000");
    }
    let mut read = |text| try_read(&mut shards, text, NOW, |_| {});
    let too_much = |bytes| Ok(TransactionOutcome::TooMuchRead { bytes });
    assert_eq!(read("a@0 b@0 c@0 d@0 y@1"), too_much(20_000_000));
    assert_eq!(read("a@0 b@0 c@0 d@0 e@0 y@1"), too_much(24_000_000));
    let conflict = read("a@0? b@0?2 y@1?7 a@0 b@0 c@0 d@0 e@0");
    assert!(
        matches!(conflict, Ok(TransactionOutcome::Conflict { failed, .. }) if failed.len() == 2)
    );
}
