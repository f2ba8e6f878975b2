//! Change logs and expiry under two-phase commit, with arbitrary clocks.

use std::{
    collections::{BTreeMap, VecDeque},
    num::NonZeroU16,
    time::Duration,
};

use proptest::{prelude::*, test_runner::RngSeed};
use trandb_common::{Key, Value};
use trandb_engine::{
    AttemptId, ChangeMerger, Command, Condition, Coordinator, Cursor, Effect, Input, KeyChange,
    LinkedRecords, LogTime, Mutation, Prefixes, Query, QueryReply, ReadReply, Reply, Shard,
    ShardId, SnapshotRestorer, Stamp, TimedWrite, Transaction, TransactionId, TransactionOps,
    TransactionOutcome, Ttl, Update, ValidTransaction, route,
};

use super::{cases::body, keys::name};

const SHARDS: NonZeroU16 = NonZeroU16::new(3).expect("not 0");

/// A coordinator whose commands are applied one by one.
struct Running(Coordinator, VecDeque<Effect>);

impl Running {
    fn start(id: usize, operations: TransactionOps) -> Self {
        Self::of_body(id, ValidTransaction::new(operations).expect("legal"))
    }

    fn of_body(id: usize, body: ValidTransaction) -> Self {
        let transaction = Transaction {
            id: TransactionId(id as u128),
            retain_outcome: true,
            body,
        };
        let (coordinator, effects) = Coordinator::start(
            transaction,
            SHARDS,
            AttemptId(id as u128),
            Duration::from_mins(1),
            LogTime(0),
        );
        Self(coordinator, effects.into())
    }

    /// Carries out one effect, and returns whether it reports a commit. A busy transaction gives up.
    fn step(&mut self, shards: &mut [Shard], stamp: Stamp) -> bool {
        let effect = self.1.pop_front();
        let Some(Effect::Send { call, command }) = effect else {
            return matches!(
                effect,
                Some(Effect::Respond(TransactionOutcome::Committed { .. }))
            );
        };
        let reply =
            shards[usize::from(call.shard.0)].apply(&Command::Stamped(stamp, Box::new(command)));
        self.1
            .extend(self.0.step(LogTime(0), Input::Replied { call, reply }));
        false
    }

    fn finish(&mut self, shards: &mut [Shard]) -> bool {
        let mut is_committed = false;
        while !self.1.is_empty() {
            is_committed |= self.step(shards, Stamp(0));
        }
        is_committed
    }
}

/// A merge whose rounds read one shard at a time.
struct Reader {
    merger: ChangeMerger,
    prefixes: Option<Prefixes>,
    pages: Vec<trandb_engine::ChangePage>,
    events: Vec<Vec<KeyChange>>,
}

impl Reader {
    fn step(&mut self, shards: &[Shard], bytes: u64) {
        if let Some((_, record)) = self.merger.release() {
            self.events.extend(
                Some(record.changes().cloned().collect::<Vec<_>>())
                    .filter(|changes| !changes.is_empty()),
            );
        } else if let Some(shard) = shards.get(self.pages.len()) {
            let id = ShardId(u16::try_from(self.pages.len()).expect("a shard"));
            let mut query = self.merger.next_query(id, self.prefixes.as_ref());
            let (Query::Changes { bytes: size, .. } | Query::ChangesUnder { bytes: size, .. }) =
                &mut query
            else {
                panic!("another query")
            };
            *size = bytes;
            let QueryReply::Changes(page) = shard.query(&query) else {
                panic!("expired")
            };
            self.pages.push(page);
        } else {
            let mut linked = LinkedRecords::new();
            for (shard, attempt) in self
                .pages
                .iter()
                .flat_map(|page| &page.records)
                .flat_map(trandb_engine::ChangeRecord::links)
            {
                let query = Query::Linked {
                    after: self.merger.cursor().at(shard),
                    attempts: vec![attempt],
                };
                let QueryReply::Linked(found) = shards[usize::from(shard.0)].query(&query) else {
                    panic!("expired")
                };
                linked.extend(
                    found
                        .into_iter()
                        .flatten()
                        .map(|record| ((shard, attempt), record)),
                );
            }
            self.merger
                .add_round(std::mem::take(&mut self.pages), &linked)
                .expect("all votes");
        }
    }
}

fn key(number: u8) -> Key {
    Key::new(&format!("k{number}")).expect("legal")
}

fn increments(keys: impl IntoIterator<Item = u8>) -> TransactionOps {
    let add = |number| Mutation::Update {
        key: key(number),
        update: Update::Add(1),
        ttl: Ttl::try_from(u64::from(number % 2)).ok(),
    };
    TransactionOps {
        writes: keys.into_iter().map(add).collect(),
        ..TransactionOps::default()
    }
}

/// Replaces a shard by a replica that starts from its snapshot.
fn replace(shard: &mut Shard) {
    let mut cursor = shard.begin_snapshot();
    let chunk = shard.next_chunk(&mut cursor, usize::MAX).expect("a chunk");
    let copy = SnapshotRestorer::default()
        .add(&chunk)
        .expect("valid")
        .expect("complete");
    assert_eq!(copy, *shard);
    *shard = copy;
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// Each watched counter must count 1, 2, 3, … in the merged stream.
    #[test]
    fn merge_is_serial_whatever_the_stamps(
        plans in prop::collection::vec(prop::collection::btree_set(0..8_u8, 1..4), 30),
        steps in prop::collection::vec((0..20_usize, 0..1_000_u64), 400),
        filter in prop::option::of(prop::collection::btree_set(0..8_u8, 1..4)),
    ) {
        let mut shards = vec![Shard::new(1); 3];
        let watched = filter.clone().unwrap_or_else(|| (0..8).collect());
        let prefixes = filter.map(|numbers| numbers.into_iter().map(|number| key(number).as_bytes().to_vec()).collect());
        let mut running: Vec<_> = plans.iter().enumerate().map(|(id, keys)| (keys.intersection(&watched).count(), Running::start(id, increments(keys.clone())))).collect();
        // A vote may precede the logs.
        if !running[0].1.0.is_within_one_shard() {
            running[0].1.step(&mut shards, Stamp(0));
        }
        let log_changes = Command::LogChanges { expires: LogTime(1), now: LogTime(0) };
        let ends = shards.iter_mut().map(|shard| {
            let _ = shard.apply(&log_changes);
            shard.change_log_end().expect("a log")
        });
        let mut reader = Reader { merger: ChangeMerger::new(Cursor::new(ends.collect())), prefixes, pages: Vec::new(), events: Vec::new() };
        let mut committed = Vec::new();
        for (choice, number) in steps {
            running.retain(|(_, transaction)| !transaction.1.is_empty());
            match (choice, running.get_mut(choice % 3)) {
                (0, _) => {
                    reader.merger.rewind();
                    reader.pages.clear();
                }
                (1, _) => shards.iter_mut().for_each(replace),
                (2..11, Some((size, transaction))) => committed.extend(transaction.step(&mut shards, Stamp(number)).then_some(*size)),
                _ => reader.step(&shards, number),
            }
        }
        for (size, transaction) in &mut running {
            committed.extend(transaction.finish(&mut shards).then_some(*size));
        }
        (0..1_000).for_each(|_| reader.step(&shards, 1_000));
        for event in &mut reader.events {
            event.retain(|change| watched.iter().any(|number| key(*number) == *change.key()));
        }
        reader.events.retain(|event| !event.is_empty());
        committed.retain(|size| *size > 0);
        let mut counters = BTreeMap::<&Key, u32>::new();
        for change in reader.events.iter().flatten() {
            let count = counters.entry(change.key()).or_default();
            *count += 1;
            let is_next = matches!(change, KeyChange::Put { value, .. } if *value == Value::try_from(count.to_string()).ok());
            prop_assert!(is_next, "{:?} is not number {}", change, count);
        }
        let mut sizes: Vec<_> = reader.events.iter().map(Vec::len).collect();
        sizes.sort_unstable();
        committed.sort_unstable();
        prop_assert_eq!(sizes, committed);
    }
}

#[test]
fn range_deletion_is_one_event() {
    let mut shards = vec![Shard::new(1); 3];
    let fill = body("a@0=1 b1@0=1 b2@1=1 b3@1=1 b4@2=1 c@2=1", SHARDS);
    assert!(Running::of_body(1, fill).finish(&mut shards));
    let ends = shards.iter_mut().map(|shard| {
        let (expires, now) = (LogTime(1), LogTime(0));
        let _ = shard.apply(&Command::LogChanges { expires, now });
        shard.change_log_end().expect("a log")
    });
    let mut reader = Reader {
        merger: ChangeMerger::new(Cursor::new(ends.collect())),
        prefixes: None,
        pages: Vec::new(),
        events: Vec::new(),
    };
    for (id, text) in [(2, "b*! b3@1=2"), (3, "none*!"), (4, "b*!")] {
        assert!(Running::of_body(id, body(text, SHARDS)).finish(&mut shards));
    }
    (0..100).for_each(|_| reader.step(&shards, 1_000));
    let describe = |event: &Vec<KeyChange>| {
        let word = |change: &KeyChange| match change {
            KeyChange::Delete(key) => format!("{}!", name(key)),
            change => format!("{}=", name(change.key())),
        };
        let mut words: Vec<_> = event.iter().map(word).collect();
        words.sort();
        words.join(" ")
    };
    let events: Vec<_> = reader.events.iter().map(describe).collect();
    assert_eq!(events, ["b1@0! b2@1! b3@1= b4@2!", "b3@1!"]);
}

#[test]
fn checked_key_expires_after_the_transaction() {
    let mut shards = vec![Shard::new(1); 3];
    let expiring = (1..9)
        .map(key)
        .find(|expiring| route(expiring, SHARDS) != route(&key(0), SHARDS))
        .expect("another shard");
    let participant = usize::from(route(&expiring, SHARDS).0);
    let mutation = Mutation::put(expiring.clone(), Value::default(), Ttl::try_from(1).ok());
    let put = Command::Write(Box::new(TimedWrite {
        mutation,
        condition: Condition::default(),
        now: LogTime(0),
    }));
    let Reply::Written(version) = shards[participant].apply(&put) else {
        panic!("not written")
    };
    let checks = vec![trandb_engine::Check {
        key: expiring.clone(),
        version: Some(version),
    }];
    let [mut first, mut second, mut third] = [1, 2, 3].map(|id| {
        Running::start(
            id,
            TransactionOps {
                checks: checks.clone(),
                ..increments([0])
            },
        )
    });
    first.step(&mut shards, Stamp(0));
    let expire = Command::Expire {
        keys: vec![expiring.clone()],
        now: LogTime(1_000),
    };
    assert_eq!(
        shards[participant].apply(&expire),
        Reply::Locked(AttemptId(1))
    );
    assert!(
        !second.finish(&mut shards),
        "a due key takes no further lock"
    );
    assert!(first.finish(&mut shards));
    assert!(!third.finish(&mut shards));
    assert_eq!(shards[participant].read(&expiring), ReadReply::Done(None));
}

fn begin_logs(shards: &mut [Shard], command: &Command) -> Reader {
    let ends = shards.iter_mut().map(|shard| match shard.apply(command) {
        Reply::Logging(end) => end,
        other => panic!("{other:?}"),
    });
    Reader {
        merger: ChangeMerger::new(Cursor::new(ends.collect())),
        prefixes: None,
        pages: Vec::new(),
        events: Vec::new(),
    }
}

/// The log becomes full after each step of a transaction, also between its votes and its commit.
#[test]
fn full_log_has_large_values_and_deadlines_of_each_later_commit() {
    let (expires, now) = (LogTime(1), LogTime(0));
    let large = Value::try_from(vec![7; 70_000]).expect("legal");
    let write = |number: u8| match number % 3 {
        0 => Mutation::put(key(number), large.clone(), None),
        1 => Mutation::put(key(number), large.clone(), Ttl::try_from(5).ok()),
        _ => Mutation::SetTtl {
            key: key(number),
            ttl: None,
        },
    };
    let mut complete_events = 0;
    for steps in 0..8 {
        let mut shards = vec![Shard::new(1); 3];
        assert!(Running::start(1, increments(0..24)).finish(&mut shards));
        begin_logs(&mut shards, &Command::LogChanges { expires, now });
        let writes = (0..24).map(write).collect();
        let mut running = Running::start(
            2,
            TransactionOps {
                writes,
                ..TransactionOps::default()
            },
        );
        for _ in 0..steps {
            running.step(&mut shards, Stamp(0));
        }
        let mut reader = begin_logs(&mut shards, &Command::LogFullChanges { expires, now });
        shards.iter_mut().for_each(replace);
        running.finish(&mut shards);
        (0..100).for_each(|_| reader.step(&shards, 1_000_000));
        let Some(event) = reader.events.pop() else {
            continue;
        };
        complete_events += 1;
        for number in 0..24 {
            let of_key = event.iter().filter(|change| *change.key() == key(number));
            let words = of_key.map(|change| match change {
                KeyChange::Put { value, .. } if *value == Some(large.clone()) => "large".to_owned(),
                KeyChange::Deadline(_, left) => format!("{left:?}"),
                other => panic!("{other:?}"),
            });
            let expected = ["large", "large Some(5000)", "None"][usize::from(number % 3)];
            assert_eq!(
                words.collect::<Vec<_>>().join(" "),
                expected,
                "after {steps} steps"
            );
        }
    }
    assert_eq!(
        complete_events, 3,
        "before each of two votes, and before the commit"
    );
}
