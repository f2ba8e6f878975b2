//! Random calls and their records. Each write has a unique operand, so an event identifies its call.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use fastrand::Rng;
use tokio::time::sleep;
use trandb_client::{
    Check, Client, Error, Key, KeyUpdate, Mutation, Outcome, Put, TransactionOps, Ttl, Update,
    Value, Version,
};

use super::{Moment, Timeline};

pub(super) const PREFIX: &str = "w/";

/// The key that only the last transaction writes.
pub(super) const END_KEY: &str = "w/end";

/// The keys in byte order. Those with an `n` hold integers.
const KEYS: [&str; 7] = ["w/n0", "w/n1", "w/n2", "w/t0", "w/t1", "w/t2", "w/t3"];

/// A call that may have had an effect or has observed something.
#[derive(Debug, Clone)]
pub(super) struct Record {
    pub(super) invoked: Moment,
    /// `None` if the outcome is unknown.
    pub(super) completed: Option<Moment>,
    pub(super) call: Call,
}

#[derive(Debug, Clone)]
pub(super) enum Call {
    /// Operations with the results of their reads, then of their updates. There are none after a lost response.
    Write(TransactionOps, Vec<Option<Bytes>>),
    Get(Key, Option<Seen>),
    /// The keys that a page has covered, and whether it claims to be of one moment.
    List {
        keys: BTreeMap<Key, Option<Seen>>,
        is_consistent: bool,
    },
}

/// The state of a key with a value, as a read has shown it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Seen {
    pub(super) version: Version,
    pub(super) expires: bool,
}

impl Seen {
    fn new(version: Version, ttl: Option<Ttl>) -> Self {
        Self {
            version,
            expires: ttl.is_some(),
        }
    }
}

pub(super) struct Caller<'a> {
    client: Client,
    rng: Rng,
    timeline: &'a Timeline,
    /// The last unique operand.
    serial: i64,
    last_read: Option<Check>,
    history: Vec<Record>,
}

fn key(name: &str) -> Key {
    Key::new(name).expect("a legal key")
}

impl<'a> Caller<'a> {
    pub(super) fn new(client: Client, rng: Rng, number: usize, timeline: &'a Timeline) -> Self {
        let serial = 1_000 * i64::try_from(number).expect("a few callers");
        Self {
            client,
            rng,
            timeline,
            serial,
            last_read: None,
            history: Vec::new(),
        }
    }

    pub(super) async fn run(mut self, calls: usize) -> Vec<Record> {
        for _ in 0..calls {
            // Bursts for contention, and pauses in which keys expire. Whole tenths keep the callers in step.
            let tenths = if self.rng.u8(..3) == 0 {
                self.rng.u64(..10)
            } else {
                0
            };
            sleep(Duration::from_millis(100 * tenths)).await;
            let mut keys = KEYS.map(key).to_vec();
            self.rng.shuffle(&mut keys);
            match self.rng.u8(..10) {
                0..=1 => self.get(keys.swap_remove(0)).await,
                2 => self.list(&keys[0]).await,
                3..=5 => self.write_one(keys.swap_remove(0)).await,
                _ => {
                    let operations = self.draw_transaction(&keys);
                    self.commit(operations).await;
                }
            }
        }
        self.history
    }

    /// Deletes all keys and writes [`END_KEY`]. This transaction follows every other one in each valid order.
    pub(super) async fn finish(mut self) -> Vec<Record> {
        let mut writes = KEYS
            .map(|name| Mutation::Delete { key: key(name) })
            .to_vec();
        writes.push(Mutation::put(key(END_KEY), self.unique_text(), None));
        let operations = TransactionOps {
            writes,
            ..TransactionOps::default()
        };
        let invoked = self.timeline.now();
        super::persistently(|| self.client.commit_ops(self.client.new_id(), &operations)).await;
        self.record_write(invoked, operations, Ok(Vec::new()));
        self.history
    }

    fn unique_number(&mut self) -> i64 {
        self.serial += 1;
        self.serial
    }

    fn unique_text(&mut self) -> Value {
        Value::try_from(format!("<{}>", self.unique_number())).expect("short")
    }

    fn draw_ttl(&mut self) -> Option<Ttl> {
        Ttl::try_from(self.rng.u64(..2)).ok()
    }

    fn draw_unique_write(&mut self, key: Key) -> Mutation {
        let ttl = self.draw_ttl();
        let update = match (key.as_str().contains('n'), self.rng.bool()) {
            (true, _) => Update::Add(self.unique_number()),
            (false, true) => Update::Append(self.unique_text()),
            (false, false) => return Mutation::put(key, self.unique_text(), ttl),
        };
        Mutation::Update { key, update, ttl }
    }

    fn draw_transaction(&mut self, keys: &[Key]) -> TransactionOps {
        let mut writes = vec![self.draw_unique_write(keys[0].clone())];
        for key in keys[1..self.rng.usize(1..=3)].iter().cloned() {
            writes.push(match self.rng.u8(..5) {
                0 => Mutation::Delete { key },
                1 => Mutation::SetTtl {
                    key,
                    ttl: self.draw_ttl(),
                },
                // It fails the transaction if the key has a text.
                2 => Mutation::Update {
                    key,
                    update: Update::Max(self.rng.i64(0..10_000)),
                    ttl: None,
                },
                _ => self.draw_unique_write(key),
            });
        }
        self.rng.shuffle(&mut writes);
        TransactionOps {
            checks: self.last_read.take().into_iter().collect(),
            reads: keys[2..self.rng.usize(2..=4)].to_vec(),
            writes,
        }
    }

    async fn commit(&mut self, operations: TransactionOps) {
        let invoked = self.timeline.now();
        let committed = self
            .client
            .commit_ops(self.client.new_id(), &operations)
            .await;
        let results = committed.map(|committed| {
            let reads = committed
                .reads()
                .iter()
                .map(|(_, entry)| entry.as_ref().map(|entry| entry.value.clone()));
            reads
                .chain(
                    operations
                        .updated()
                        .filter_map(|key| committed.result(key).cloned())
                        .map(Some),
                )
                .collect()
        });
        self.record_write(invoked, operations, results);
    }

    async fn write_one(&mut self, key: Key) {
        fn configure<T>(update: KeyUpdate<T>, ttl: Option<Duration>, has_id: bool) -> KeyUpdate<T> {
            ttl.into_iter().fold(
                if has_id { update.idempotent() } else { update },
                KeyUpdate::ttl,
            )
        }
        let write = self.draw_unique_write(key.clone());
        let (ttl, has_id, invoked) = (
            write.ttl().map(Duration::from),
            self.rng.bool(),
            self.timeline.now(),
        );
        let operand = write.value().cloned().unwrap_or_default();
        let result = match write {
            Mutation::Update {
                update: Update::Add(amount),
                ..
            } => configure(self.client.add(key, amount), ttl, has_id)
                .await
                .map(|sum| Some(sum.to_string().into())),
            Mutation::Update { .. } => {
                configure(self.client.append(key, operand), ttl, has_id).await
            }
            _ => ttl
                .into_iter()
                .fold(self.client.put(key, operand), Put::ttl)
                .await
                .map(|_| None),
        };
        let operations = TransactionOps {
            writes: vec![write],
            ..TransactionOps::default()
        };
        self.record_write(
            invoked,
            operations,
            result.map(|result| result.into_iter().map(Some).collect()),
        );
    }

    fn record_write(
        &mut self,
        invoked: Moment,
        operations: TransactionOps,
        results: Result<Vec<Option<Bytes>>, Error>,
    ) {
        match results {
            Ok(results) => self.record(invoked, Call::Write(operations, results)),
            Err(error) if error.outcome() == Outcome::Unknown => self.history.push(Record {
                invoked,
                completed: None,
                call: Call::Write(operations, Vec::new()),
            }),
            Err(_) => {}
        }
    }

    async fn get(&mut self, key: Key) {
        let invoked = self.timeline.now();
        if let Ok(entry) = self.client.get_with_ttl(&key).await {
            let seen = entry.map(|(entry, ttl)| Seen::new(entry.version, ttl));
            self.last_read = Some(Check {
                key: key.clone(),
                version: seen.map(|seen| seen.version),
            });
            self.record(invoked, Call::Get(key, seen));
        }
    }

    async fn list(&mut self, start: &Key) {
        let (invoked, limit) = (self.timeline.now(), self.rng.usize(1..10));
        let list = self.client.list(PREFIX).start(start).reverse().limit(limit);
        let list = if self.rng.u8(..3) == 0 {
            list
        } else {
            list.consistent()
        };
        let Ok(page) = list.page().await else {
            return;
        };
        let covered = KEYS
            .map(key)
            .into_iter()
            .filter(|key| key >= page.next.as_ref().unwrap_or(start));
        let mut keys: BTreeMap<_, _> = covered.map(|key| (key, None)).collect();
        let rows = page.keys.into_iter();
        keys.extend(rows.map(|row| (row.key, Some(Seen::new(row.version, row.ttl)))));
        let is_consistent = page.consistent == Some(true);
        self.record(
            invoked,
            Call::List {
                keys,
                is_consistent,
            },
        );
    }

    fn record(&mut self, invoked: Moment, call: Call) {
        self.history.push(Record {
            invoked,
            completed: Some(self.timeline.now()),
            call,
        });
    }
}
