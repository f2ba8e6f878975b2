//! Seeded runs with lost, duplicated and delayed messages, and with coordinators that die after any step.

use std::collections::BTreeMap;

use trandb_common::{
    Key, KeyRange, Value,
    predicate::{
        KeyCondition, Predicates, RangeCheck, RangeDelete, RangeRead, RangeTest, ValueTest,
    },
};
use trandb_engine::{
    Command, Input, Mutation, SendFailure, SessionStep, ShardId, Transaction, TransactionId,
    TransactionOps, TransactionOutcome, Ttl, Update, ValidTransaction, route,
};

use super::{
    drivers::{Driver as _, Ending, Round, session, session_step, under},
    world::{Event, Progress, Reader, World},
};
use crate::transactions::{cases::next_check, simulation::transaction};

const SEEDS: u64 = 300;
const STEPS: usize = 500;
const PREFIXES: [&str; 3] = ["a", "b", "c"];

struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        usize::try_from(self.0 >> 33).expect("31 bits") % end
    }

    fn one_in(&mut self, cases: usize) -> bool {
        self.below(cases) == 0
    }

    fn pick<T>(&mut self, mut all: impl ExactSizeIterator<Item = T>) -> Option<T> {
        all.nth(self.below(all.len().max(1)))
    }

    fn key(&mut self) -> Key {
        Key::new(&format!("{}{}", PREFIXES[self.below(3)], self.below(5))).expect("legal")
    }

    fn value(&mut self) -> Value {
        Value::try_from(self.below(3).to_string()).expect("legal")
    }

    fn range(&mut self) -> KeyRange {
        if !self.one_in(3) {
            return KeyRange::prefix(PREFIXES[self.below(3)]);
        }
        let mut range = KeyRange::default();
        [range.start, range.after, range.end, range.last] =
            [(); 4].map(|()| self.one_in(3).then(|| self.key()));
        range
    }

    fn mutation(&mut self) -> Mutation {
        let key = self.key();
        match self.below(6) {
            0 | 1 => Mutation::Delete { key },
            2 => Mutation::Update {
                key,
                update: Update::Add(1),
                ttl: None,
            },
            3 => Mutation::put(key, self.value(), Ttl::try_from(1).ok()),
            _ => Mutation::put(key, self.value(), None),
        }
    }

    fn value_test(&mut self) -> ValueTest {
        match self.below(4) {
            0 => ValueTest::Equals(self.value()),
            1 => ValueTest::Between(0, 1),
            _ => ValueTest::Exists(self.one_in(2)),
        }
    }

    /// Checks the count of a range, or the version of a recent page.
    fn range_check(&mut self, at: usize, world: &World) -> RangeCheck {
        match self.pick(world.seen.0.iter().rev().take(3)) {
            Some((range, version, _)) if self.one_in(2) => {
                RangeCheck::new(at, range.clone(), RangeTest::Version(*version))
            }
            _ => RangeCheck::new(
                at,
                self.range(),
                RangeTest::CountAtMost(self.below(6) as u64),
            ),
        }
    }

    /// Returns `None` if the drawn body is invalid.
    fn body(&mut self, world: &World, is_read_only: bool) -> Option<ValidTransaction> {
        let (mut keys, mut all) = (TransactionOps::default(), Predicates::default());
        for _ in 0..=self.below(4) {
            let at = next_check(&all, &keys);
            match self.below(if is_read_only { 5 } else { 13 }) {
                0 => keys.reads.push(self.key()),
                1 | 2 => all.range_checks.push(self.range_check(at, world)),
                3 | 4 => {
                    let at = keys.reads.len() + all.range_reads.len();
                    let limit = self.one_in(2).then(|| 1 + self.below(4));
                    all.range_reads
                        .push(RangeRead::new(at, self.range(), limit, self.one_in(2)));
                }
                5 | 6 => all
                    .conditions
                    .push(KeyCondition::new(at, self.key(), self.value_test())),
                7 => {
                    let at = keys.writes.len() + all.range_deletes.len();
                    all.range_deletes.push(RangeDelete::new(at, self.range()));
                }
                _ => keys.writes.push(self.mutation()),
            }
        }
        ValidTransaction::with_predicates(keys, all).ok()
    }
}

/// The number of times that each case has occurred.
type Tally = BTreeMap<&'static str, usize>;

struct Run<'a> {
    random: Random,
    world: World,
    reader: Option<Reader>,
    tally: &'a mut Tally,
}

impl Run<'_> {
    fn step(&mut self) {
        let Self { random, world, .. } = self;
        let shard = ShardId(random.pick(0..world.count.get()).expect("a shard"));
        match random.below(100) {
            0..8 if world.pending.len() < 8 => self.start(),
            8..18 => drop(world.write(&random.mutation())),
            18..32 => self.read(),
            32..37 => self.fault(),
            37 => world.resolve(shard),
            38 => world.restore(shard),
            39 | 40 => world.now.0 += 400,
            41 => {
                let (key, now) = (random.key(), world.now);
                let _ = world.apply(
                    route(&key, world.count),
                    &Command::Expire {
                        keys: vec![key],
                        now,
                    },
                );
            }
            _ => {
                if let Some(&event) = random.pick(world.pending.iter()) {
                    world.run(event);
                }
            }
        }
    }

    /// Starts a new transaction, or repeats an earlier one under its id.
    fn start(&mut self) {
        let Self { random, world, .. } = self;
        let earlier = random
            .pick(world.actors.iter())
            .and_then(|actor| actor.transaction.clone());
        if let Some(earlier) = earlier.filter(|earlier| earlier.retain_outcome && random.one_in(2))
        {
            world.start(earlier);
        } else if let Some(body) = random.body(world, false) {
            world.start(Transaction {
                id: TransactionId(world.actors.len() as u128),
                retain_outcome: !random.one_in(4),
                body: body.retaining_results(),
            });
        }
    }

    fn read(&mut self) {
        let Some(reader) = &mut self.reader else {
            let body = self.random.body(&self.world, true);
            self.reader = body.and_then(|body| Reader::new(body, &self.world));
            return;
        };
        let case = match reader.step(&mut self.world) {
            Progress::Running => return,
            Progress::Unsettled => "unsettled read",
            Progress::Done(_) => "optimistic read",
        };
        *self.tally.entry(case).or_default() += 1;
        self.reader = None;
    }

    fn fault(&mut self) {
        let Self { random, world, .. } = self;
        let Some(&event) = random.pick(world.pending.iter()) else {
            return;
        };
        match (random.below(6), event) {
            (0 | 1, _) => {
                let recent = world.sent.keys().rev().take(12);
                let &(actor, call) = random.pick(recent).expect("a command");
                world.run(Event::Deliver(actor, call));
            }
            (2, Event::Retry(actor)) => world.enqueue(actor),
            (_, Event::Retry(actor)) => world.input(actor, Input::Timeout),
            (2, Event::Deliver(actor, _) | Event::Reply(actor, _)) => world.kill(actor),
            (kind, Event::Deliver(actor, call) | Event::Reply(actor, call)) => {
                // Otherwise the message arrives after its sender has given up.
                if kind > 3 {
                    world.pending.remove(&event);
                }
                let failure = SendFailure::Unknown;
                world.input(actor, Input::Failed { call, failure });
            }
        }
    }

    /// Checks that all copies of a transaction have got the same decision and the same results.
    fn judge_repeats(&mut self) {
        let mut first = BTreeMap::new();
        for actor in &self.world.actors {
            let (Some(transaction), Some(outcome)) = (&actor.transaction, &actor.outcome) else {
                continue;
            };
            let (commit, case) = match outcome {
                TransactionOutcome::Committed { reads, ranges, .. } => {
                    assert!(
                        reads.is_some() || !transaction.retain_outcome,
                        "{transaction:?}"
                    );
                    let has_deleted = ranges.deleted.iter().any(|count| *count > 0);
                    (
                        Some(outcome),
                        if has_deleted {
                            "deleted range"
                        } else {
                            "commit"
                        },
                    )
                }
                TransactionOutcome::Conflict { .. } => (None, "conflict"),
                _ => continue,
            };
            *self.tally.entry(case).or_default() += 1;
            if let Some(earlier) = first.insert(transaction.id, commit) {
                assert_eq!(earlier, commit, "{transaction:?}");
                *self.tally.entry("repeat").or_default() += 1;
            }
        }
    }
}

#[test]
fn results_match_a_sorted_map() {
    let mut tally = Tally::new();
    for seed in 0..SEEDS {
        let mut run = new_run(seed, &mut tally);
        (0..STEPS).for_each(|_| run.step());
        run.judge_repeats();
        run.world.assert_recovers();
    }
    println!("{tally:?}");
    assert!(
        tally.len() == 6 && tally.values().all(|times| *times > 100),
        "{tally:?}"
    );
}

fn new_run(seed: u64, tally: &mut Tally) -> Run<'_> {
    println!("seed {seed}");
    Run {
        random: Random(seed),
        world: World::new(1 + u16::try_from(seed % 4).expect("small")),
        reader: None,
        tally,
    }
}

#[test]
fn snapshots_keep_their_moment() {
    let mut tally = Tally::new();
    for seed in 0..SEEDS / 2 {
        let (mut run, mut rounds) = (new_run(seed, &mut tally), Vec::<Round>::new());
        for number in 0..STEPS as u128 {
            run.step();
            let Run {
                random,
                world,
                tally,
                ..
            } = &mut run;
            let (index, shard) = (
                random.below(rounds.len().max(1)),
                ShardId(random.pick(0..world.count.get()).expect("a shard")),
            );
            match (random.below(24), rounds.len()) {
                (0, ..5) | (_, 0) => rounds.push(Round::new(
                    number,
                    ["", "a", "b", "a1"][random.below(4)],
                    world,
                )),
                (1, _) => rounds.remove(index).end(world),
                // A late copy.
                (2, _) => drop(rounds[index].lock(world, shard)),
                _ if rounds[index].is_open() => {
                    let mut range = random.range();
                    range.prefix.clone_from(&rounds[index].prefix);
                    let read =
                        RangeRead::new(0, range, Some(1 + random.below(6)), random.one_in(2));
                    assert_eq!(rounds[index].assert_shows_moment(world, &read), Ok(()));
                    let then = rounds[index]
                        .moment
                        .as_ref()
                        .expect("open")
                        .versions_in(&read.range);
                    let is_old = then != world.contents.versions_in(&read.range);
                    *tally.entry("read of old values").or_default() += usize::from(is_old);
                }
                _ => {
                    if let Some(shard) = random.pick(rounds[index].next_shards().into_iter()) {
                        rounds[index].step(world, shard);
                    }
                }
            }
        }
        for round in rounds {
            round.abandon(&mut run.world);
        }
        assert!(run.world.shards.iter().all(|shard| shard.view_bytes() == 0));
        run.world.assert_recovers();
    }
    assert!(tally["read of old values"] > 1000, "{tally:?}");
}

#[test]
fn sessions_end_whole() {
    let mut tally = Tally::new();
    for seed in 0..SEEDS / 2 {
        let (mut run, mut endings, mut opened) =
            (new_run(seed, &mut tally), Vec::<Ending>::new(), 0);
        for _ in 0..STEPS {
            run.step();
            let Run {
                random,
                world,
                tally,
                ..
            } = &mut run;
            let recent = session(opened - opened.min(random.below(2) as u64), 2);
            match random.below(40) {
                0 => {
                    opened += 1;
                    let _ = session_step(world, session(opened, 2), SessionStep::Open(world.now));
                }
                1 => drop(session_step(world, recent, SessionStep::Renew)),
                2 if opened > 0 => endings.push(Ending::new(
                    recent,
                    [SessionStep::Close, SessionStep::Expire][random.below(2)],
                )),
                3..8 if opened > 0 && world.pending.len() < 8 => {
                    let writes = [(); 2].map(|()| random.mutation()).into();
                    if let Ok(body) = ValidTransaction::new(TransactionOps {
                        writes,
                        ..TransactionOps::default()
                    }) {
                        world.start(under(recent, transaction(world.actors.len() as u128, body)));
                    }
                }
                _ => {
                    let index = random.below(endings.len().max(1));
                    if let Some(ending) = endings.get_mut(index)
                        && let Some(shard) = random.pick(ending.next_shards().into_iter())
                    {
                        ending.step(world, shard);
                        *tally.entry("end").or_default() += usize::from(ending.is_done());
                    }
                }
            }
        }
        for ending in endings {
            ending.abandon(&mut run.world);
        }
        run.world.assert_recovers();
    }
    assert!(tally["end"] > 300, "{tally:?}");
}
