//! Seeded walks: the generator's transactions under the contention policy, beside lock rounds and the ends of sessions.
//! Messages are lost, duplicated and delayed, and coordinators die after any step.

use std::collections::BTreeMap;

use trandb_common::SessionId;
use trandb_engine::{
    Command, Input, SendFailure, SessionStep, ShardId, Transaction, TransactionId,
    TransactionOutcome, route,
};
use trandb_model::{
    api::{self, Call, PREFIX, Read, Reply, Request, Row, Rows},
    generator::{Choices, Feature, Generator, Program},
};

use super::{
    drivers::{Driver as _, Ending, Round, session, session_step},
    translation::{self, predicates, to_body},
    world::{Event, Progress, Reader, World},
};

const SEEDS: u64 = 400;
const STEPS: usize = 500;

/// The features that a walk may have. The others lie above the engine.
const FEATURES: [Feature; 6] = [
    Feature::Updates,
    Feature::Expiry,
    Feature::Conditions,
    Feature::Ranges,
    Feature::Snapshots,
    Feature::Sessions,
];

/// The number of times that each case has occurred.
type Tally = BTreeMap<&'static str, usize>;

struct Walk<'a> {
    program: Program,
    generator: Generator,
    world: World,
    /// Whether the coordinators follow the contention policy of a cluster.
    has_policy: bool,
    reader: Option<Reader>,
    rounds: Vec<Round>,
    sessions: Vec<SessionId>,
    endings: Vec<Ending>,
    tally: &'a mut Tally,
}

fn pick<T>(choices: &mut Choices, mut all: impl ExactSizeIterator<Item = T>) -> Option<T> {
    all.nth(choices.below(all.len().max(1)))
}

impl<'a> Walk<'a> {
    fn new(seed: u64, tally: &'a mut Tally) -> Self {
        let mut choices = Choices::Random(fastrand::Rng::with_seed(seed));
        let mut program = Program::draw(&mut choices);
        program
            .features
            .retain(|feature| FEATURES.contains(feature));
        println!("seed {seed}: {:?}", program.features);
        Self {
            world: World::new(*choices.pick(&[1, 2, 3, 4])),
            has_policy: choices.one_in(2),
            generator: Generator::new(program.clone(), choices),
            program,
            reader: None,
            rounds: Vec::new(),
            sessions: Vec::new(),
            endings: Vec::new(),
            tally,
        }
    }

    fn below(&mut self, count: usize) -> usize {
        self.generator.choices().below(count)
    }

    fn count(&mut self, case: &'static str, has_occurred: bool) {
        *self.tally.entry(case).or_default() += usize::from(has_occurred);
    }

    fn step(&mut self, number: u128) {
        let shard =
            ShardId(pick(self.generator.choices(), 0..self.world.count.get()).expect("a shard"));
        match self.below(100) {
            0..8 if self.world.pending.len() < 8 => self.start(),
            8..15 => {
                let body = to_body(self.generator.single_write());
                self.world.write(&body.operations().writes[0]);
            }
            15..18 => self.learn(),
            18..32 => self.read(),
            32..37 => self.fault(),
            37 => self.world.resolve(shard),
            38 => self.world.restore(shard),
            39 | 40 => self.world.now.0 += 400,
            41 => {
                if let Some(key) = pick(
                    self.generator.choices(),
                    self.world.contents.expiring.iter(),
                )
                .cloned()
                {
                    let (shard, now) = (route(&key, self.world.count), self.world.now);
                    let _ = self.world.apply(
                        shard,
                        &Command::Expire {
                            keys: vec![key],
                            now,
                        },
                    );
                }
            }
            _ => {
                if let Some(&event) = pick(self.generator.choices(), self.world.pending.iter()) {
                    self.world.run(event);
                }
            }
        }
        if self.program.has(Feature::Snapshots) {
            self.step_of_a_round(number, shard);
        }
        if self.program.has(Feature::Sessions) {
            self.step_of_a_session();
        }
        self.world.advance_gates();
        self.count("wait at a gate", self.world.has_waiting_command());
    }

    /// Starts a new transaction, or repeats an earlier one under its id.
    fn start(&mut self) {
        let earlier = pick(self.generator.choices(), self.world.actors.iter())
            .and_then(|actor| actor.transaction.clone());
        let transaction = earlier
            .filter(|earlier| earlier.retain_outcome && self.below(3) == 0)
            .unwrap_or_else(|| {
                let is_transfer = self.program.has(Feature::Conditions) && self.below(3) == 0;
                let drawn = if is_transfer {
                    self.generator.transfer()
                } else {
                    self.generator.transaction()
                };
                let id = TransactionId(self.world.actors.len() as u128);
                Transaction {
                    id,
                    retain_outcome: self.below(4) > 0,
                    body: to_body(drawn).retaining_results(),
                }
            });
        if self.has_policy {
            let has_hot_keys = self.below(3) > 0;
            self.world.start_under_policy(transaction, has_hot_keys);
        } else {
            self.world.start(transaction);
        }
    }

    /// Tells the generator the present versions and values, and the latest page, for its checks.
    fn learn(&mut self) {
        let all = api::Range::default();
        let present = self
            .world
            .contents
            .store
            .range(&all)
            .map(|(key, entry)| Row {
                key: key.clone(),
                version: Some(entry.version.clone()),
                value: Some(entry.value.clone()),
                ..Row::default()
            });
        let page = self.world.seen.0.last().map(|(range, version, _)| Rows {
            covered: Some((
                translation::range(range),
                version.map(|version| version.to_string()),
            )),
            ..Rows::default()
        });
        let request = Request {
            call: Call::Commit(api::Transaction::default()),
            token: None,
        };
        for found in page.into_iter().chain([Rows {
            rows: present.collect(),
            ..Rows::default()
        }]) {
            self.generator.observe(&request, &Reply::Rows(found));
        }
    }

    fn read(&mut self) {
        let Some(reader) = &mut self.reader else {
            let drawn = api::Transaction {
                writes: Vec::new(),
                ..self.generator.transaction()
            };
            let is_empty = drawn.checks.is_empty() && drawn.reads.is_empty();
            self.reader = (!is_empty)
                .then(|| Reader::new(to_body(drawn), &self.world))
                .flatten();
            return;
        };
        let case = match reader.step(&mut self.world) {
            Progress::Running => return,
            Progress::Unsettled => "unsettled read",
            Progress::Done(_) => "optimistic read",
        };
        self.count(case, true);
        self.reader = None;
    }

    fn fault(&mut self) {
        let (choices, world) = (self.generator.choices(), &mut self.world);
        let Some(&event) = pick(choices, world.pending.iter()) else {
            return;
        };
        match (choices.below(6), event) {
            (0 | 1, _) => {
                if let Some(&(actor, call)) = pick(choices, world.sent.keys().rev().take(12)) {
                    world.run(Event::Deliver(actor, call));
                }
            }
            (_, Event::Apply(_)) => {}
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

    fn step_of_a_round(&mut self, number: u128, shard: ShardId) {
        let index = self.below(self.rounds.len().max(1));
        match (self.below(24), self.rounds.len()) {
            (0, ..5) | (_, 0) => {
                let prefix = *self.generator.choices().pick(&["", PREFIX, "w/a", "w/n/"]);
                self.rounds.push(Round::new(number, prefix, &self.world));
            }
            (1, _) => self.rounds.remove(index).end(&mut self.world),
            // A late copy.
            (2, _) => drop(self.rounds[index].lock(&mut self.world, shard)),
            (..12, _) if self.rounds[index].is_open() => self.read_round(index),
            _ => {
                if let Some(shard) = pick(
                    self.generator.choices(),
                    self.rounds[index].next_shards().into_iter(),
                ) {
                    self.rounds[index].step(&mut self.world, shard);
                }
            }
        }
    }

    fn read_round(&mut self, index: usize) {
        let reads = vec![Read::Page(api::Page {
            limit: Some(1 + self.below(6)),
            ..self.generator.page()
        })];
        let mut read = predicates(&to_body(api::Transaction {
            reads,
            ..api::Transaction::default()
        }))
        .range_reads
        .remove(0);
        let round = &self.rounds[index];
        read.range.prefix.clone_from(&round.prefix);
        assert_eq!(round.assert_shows_moment(&self.world, &read), Ok(()));
        let then = round
            .moment
            .as_ref()
            .expect("open")
            .versions_in(&read.range);
        self.count(
            "read of old values",
            then != self.world.contents.versions_in(&read.range),
        );
    }

    fn step_of_a_session(&mut self) {
        let recent = pick(self.generator.choices(), self.sessions.iter().rev().take(2)).copied();
        match (self.below(40), recent) {
            (0, _) | (_, None) => {
                let (id, open) = (
                    session(self.sessions.len() as u64, 2),
                    SessionStep::Open(self.world.now),
                );
                let _ = session_step(&mut self.world, id, open);
                self.sessions.push(id);
                let request = Request {
                    call: Call::OpenSession(2),
                    token: None,
                };
                self.generator
                    .observe(&request, &Reply::Session(id.to_string(), 2));
            }
            (1, Some(recent)) => drop(session_step(&mut self.world, recent, SessionStep::Renew)),
            (2, Some(recent)) if self.below(2) == 0 => {
                let first = *self
                    .generator
                    .choices()
                    .pick(&[SessionStep::Close, SessionStep::Expire]);
                self.endings.push(Ending::new(recent, first));
            }
            _ => {
                let choices = self.generator.choices();
                if let Some(ending) = pick(choices, self.endings.iter_mut())
                    && let Some(shard) = pick(choices, ending.next_shards().into_iter())
                {
                    ending.step(&mut self.world, shard);
                    let is_done = ending.is_done();
                    self.count("end of a session", is_done);
                }
            }
        }
    }

    fn finish(mut self) {
        self.judge_repeats();
        let keys_of_sessions = self
            .sessions
            .iter()
            .map(|session| self.world.contents.keys_of(*session).len());
        self.count("keys of a session", keys_of_sessions.sum::<usize>() > 0);
        for round in &self.rounds {
            round.abandon(&mut self.world);
        }
        assert!(
            self.world
                .shards
                .iter()
                .all(|shard| shard.view_bytes() == 0)
        );
        for ending in &self.endings {
            ending.abandon(&mut self.world);
        }
        self.world.assert_recovers();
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
fn walks_match_the_model() {
    let mut tally = Tally::new();
    for seed in 0..SEEDS {
        let mut walk = Walk::new(seed, &mut tally);
        (0..STEPS as u128).for_each(|number| walk.step(number));
        walk.finish();
    }
    assert!(
        tally.len() == 10 && tally.values().all(|times| *times > 50),
        "{tally:?}"
    );
}
