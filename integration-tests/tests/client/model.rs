//! One client against a sorted map, in simulated time.
//!
//! Each write is sent in all of its forms: plain, with an id, and in a transaction. Each range is listed, counted
//! and deleted. Nothing runs concurrently, so every value, error and time to live is known exactly.

use std::{collections::BTreeMap, time::Duration};

use fastrand::Rng;
use futures_util::TryStreamExt as _;
use tokio::time::{Instant, sleep};
use trandb_client::{
    Client, Delete, Error, Key, KeyInfo, KeyUpdate, List, Mutation, Put, SetTtl, Transaction, Ttl,
    Update, Value, Version,
};

use super::single_keys::in_process;

const SEEDS: u64 = 12;
const STEPS: usize = 300;

const KEYS: [&str; 8] = ["a", "a b", "a+b", "a/1", "a/2", "b", "b&c", "ä"];
const VALUES: [&str; 6] = ["", "x", "1", "-3", " 7\n", "9223372036854775807"];
const NUMBERS: [i64; 6] = [0, 1, -5, 20, i64::MAX, i64::MIN];
const PAUSES_MS: [u64; 5] = [1, 499, 500, 999, 1_000];

#[tokio::test(start_paused = true)]
async fn client_and_server_behave_like_a_sorted_map() {
    for seed in 0..SEEDS {
        let (_server, client) = in_process(&[["--shards=1", "--shards=3"][usize::from(seed > 1)]]);
        let mut run = Run {
            client,
            rng: Rng::with_seed(seed),
            model: BTreeMap::new(),
        };
        for step in 0..STEPS {
            println!("seed {seed}, step {step}");
            run.step().await;
        }
    }
}

/// The value of a key and its deadline.
type Content = (String, Option<Instant>);

#[derive(Debug, Clone, Copy)]
enum Condition {
    Version(Version),
    Absent,
}

struct Run {
    client: Client,
    rng: Rng,
    model: BTreeMap<Key, (Content, Version)>,
}

fn time_left(deadline: Option<Instant>) -> Option<Ttl> {
    let ms = (deadline? - Instant::now()).as_millis();
    Ttl::try_from(u64::try_from(ms.div_ceil(1_000)).expect("short")).ok()
}

/// Returns a time that is rounded up to `ttl`.
fn nearly(ttl: Ttl) -> Duration {
    Duration::from(ttl).saturating_sub(Duration::from_millis(900))
}

fn text(value: &Value) -> &str {
    str::from_utf8(value.as_bytes()).expect("text")
}

impl Run {
    fn draw<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.usize(..choices.len())]
    }

    fn draw_key(&mut self) -> Key {
        Key::new(self.draw(&KEYS)).expect("legal")
    }

    fn draw_keys(&mut self) -> Vec<Key> {
        let mut keys = KEYS.map(|name| Key::new(name).expect("legal")).to_vec();
        self.rng.shuffle(&mut keys);
        keys.truncate(self.rng.usize(1..=3));
        keys
    }

    fn draw_write(&mut self, key: Key) -> Mutation {
        let ttl = Ttl::try_from(self.draw(&[0, 0, 1, 2, 3])).ok();
        let value = Value::try_from(self.draw(&VALUES)).expect("short");
        let update = match self.rng.u8(..9) {
            0..=2 => return Mutation::put(key, value, ttl),
            3 => return Mutation::Delete { key },
            4..=5 => return Mutation::SetTtl { key, ttl },
            6 => Update::Add(self.draw(&NUMBERS)),
            7 => Update::Max(self.draw(&NUMBERS)),
            _ => Update::Append(value),
        };
        Mutation::Update { key, update, ttl }
    }

    async fn step(&mut self) {
        match self.rng.u8(..12) {
            0..=3 => self.write_one().await,
            4..=5 => self.transact().await,
            6..=7 => self.use_range().await,
            8 => self.read_many().await,
            _ => {
                sleep(Duration::from_millis(self.draw(&PAUSES_MS))).await;
                let is_alive = |deadline: Instant| deadline > Instant::now();
                self.model
                    .retain(|_, ((_, deadline), _)| deadline.is_none_or(is_alive));
            }
        }
    }

    /// Returns the content that `write` leaves, or its error code.
    fn effect_of(&self, write: &Mutation) -> Result<Option<Content>, &'static str> {
        let old = self.model.get(write.key()).map(|(old, _)| old.clone());
        let deadline = write.ttl().map(|ttl| Instant::now() + Duration::from(ttl));
        let update = match write {
            Mutation::Delete { .. } => return Ok(None),
            Mutation::SetTtl { .. } => return Ok(Some((old.ok_or("key_not_found")?.0, deadline))),
            Mutation::Put { value, .. } | Mutation::PutExpiring { value, .. } => {
                return Ok(Some((text(value).to_owned(), deadline)));
            }
            Mutation::Update { update, .. } => update,
        };
        let (old, old_deadline) = old.unzip();
        let integer = |absent: i64| match &old {
            None => Ok(absent),
            Some(old) => old.trim().parse().map_err(|_| "not_an_integer"),
        };
        let new = match update {
            Update::Add(amount) => {
                let sum = integer(0)?.checked_add(*amount);
                sum.ok_or("integer_overflow")?.to_string()
            }
            Update::Max(least) => integer(*least)?.max(*least).to_string(),
            Update::Append(suffix) => old.clone().unwrap_or_default() + text(suffix),
        };
        Ok(Some((new, old_deadline.flatten().or(deadline))))
    }

    /// Compares the key of a write that has happened with its expected content, and records it.
    async fn record(&mut self, write: &Mutation, content: Option<Content>) {
        let old = self.model.remove(write.key()).map(|(_, version)| version);
        let found = self.client.get_with_ttl(write.key()).await.expect("read");
        assert_eq!(found.is_some(), content.is_some(), "{write:?}");
        if let (Some((entry, ttl)), Some(content)) = (found, content) {
            assert_eq!(entry.value, content.0, "{write:?}");
            assert_eq!(ttl, time_left(content.1), "{write:?}");
            let keeps_version = matches!(write, Mutation::SetTtl { .. });
            assert_eq!(old == Some(entry.version), keeps_version, "{write:?}");
            self.model
                .insert(write.key().clone(), (content, entry.version));
        }
    }

    async fn write_one(&mut self) {
        let key = self.draw_key();
        let current = self.model.get(&key).map(|(_, version)| *version);
        let write = self.draw_write(key);
        let foreign = "e1-1".parse().expect("a version");
        let condition = match (self.rng.u8(..6), &write) {
            (_, Mutation::Update { .. }) => None,
            (0, _) => Some(Condition::Version(foreign)),
            (1, _) => current.map(Condition::Version),
            (2, Mutation::Put { .. } | Mutation::PutExpiring { .. }) => Some(Condition::Absent),
            _ => None,
        };
        let expected = match condition {
            Some(Condition::Version(version)) if current != Some(version) => {
                Err("precondition_failed")
            }
            Some(Condition::Absent) if current.is_some() => Err("precondition_failed"),
            _ => self.effect_of(&write),
        };
        match (
            send(&self.client, &write, condition, self.rng.bool()).await,
            expected,
        ) {
            (Ok(None), Err("key_not_found")) => {}
            (Ok(Some(result)), Ok(content)) => {
                if write.is_update() {
                    assert_eq!(Some(&result), content.as_ref().map(|(value, _)| value));
                }
                self.record(&write, content).await;
            }
            (Err(error), Err(code)) => {
                assert_eq!(error.code(), Some(code), "{write:?}");
                assert_eq!(
                    error.current_version(),
                    current.filter(|_| error.is_conflict())
                );
            }
            other => panic!("{write:?} if {condition:?}: {other:?}"),
        }
    }

    async fn transact(&mut self) {
        let (tx, mut writes) = (self.client.begin(), Vec::new());
        for key in self.draw_keys() {
            let write = match self.draw_write(key.clone()) {
                Mutation::Update { key, update, .. } => Mutation::Update {
                    key,
                    update,
                    ttl: None,
                },
                write => write,
            };
            buffer(&tx, &write).expect("one write per key");
            let effect = self.effect_of(&write);
            if let (Ok(content), true) = (&effect, self.rng.bool()) {
                let expected = content.clone().map(|(value, _)| value.into());
                assert_eq!(tx.get(key).await.expect("read"), expected, "{write:?}");
            }
            writes.push((write, effect));
        }
        let committed = match tx.commit().await {
            Ok(committed) => committed,
            Err(error) => {
                let mut codes = writes.iter().filter_map(|(_, effect)| effect.clone().err());
                assert!(
                    codes.any(|code| error.code() == Some(code)),
                    "{writes:?}: {error}"
                );
                return;
            }
        };
        for (write, effect) in writes {
            let (key, content) = (write.key(), effect.expect("it was committed"));
            let result = content.clone().filter(|_| write.is_update());
            assert_eq!(
                committed.result(key).cloned(),
                result.map(|(value, _)| value.into())
            );
            self.record(&write, content).await;
            let version = self.model.get(key).map(|(_, version)| *version);
            assert_eq!(
                committed.version(key),
                version.filter(|_| write.sets_value())
            );
        }
    }

    async fn read_many(&mut self) {
        let keys = self.draw_keys();
        let found = self.client.get_many(&keys).await.expect("read");
        let found = found
            .into_iter()
            .map(|entry| entry.map(|entry| (entry.value, entry.version)));
        let expected = keys.iter().map(|key| self.model.get(key).cloned());
        let expected =
            expected.map(|entry| entry.map(|((value, _), version)| (value.into(), version)));
        assert_eq!(found.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
    }

    /// Returns a range and its keys, in the order of the listing.
    fn draw_range(&mut self, reverse: bool) -> (List, Vec<KeyInfo>) {
        let prefix = self.draw(&["", "", "a", "a", "a/", "a ", "b", "c"]);
        let [start, end, after] =
            [(); 3].map(|()| (self.rng.u8(..3) == 0).then(|| self.draw_key()));
        let list = start.iter().fold(self.client.list(prefix), List::start);
        let list = after
            .iter()
            .fold(end.iter().fold(list, List::end), List::after);
        let selected = self.model.iter().filter(|&(key, _)| {
            let follows = |after: &Key| if reverse { key < after } else { key > after };
            key.as_str().starts_with(prefix)
                && start.as_ref().is_none_or(|start| key >= start)
                && end.as_ref().is_none_or(|end| key < end)
                && after.as_ref().is_none_or(follows)
        });
        let rows = selected.map(|(key, ((value, deadline), version))| {
            KeyInfo::new(
                key.clone(),
                *version,
                value.len() as u64,
                time_left(*deadline),
            )
        });
        if reverse {
            (list.reverse(), rows.rev().collect())
        } else {
            (list, rows.collect())
        }
    }

    async fn use_range(&mut self) {
        let (reverse, limit) = (self.rng.bool(), self.rng.usize(1..4));
        let (range, rows) = self.draw_range(reverse);
        let (range, first) = (range.limit(limit), &rows[..limit.min(rows.len())]);
        let consistent = self.rng.bool().then_some(true);
        let read = consistent.map_or(range.clone(), |_| range.clone().consistent());
        let page = read.page().await.expect("listed");
        assert_eq!(
            (&page.keys[..], page.consistent),
            (first, consistent),
            "{range:?}"
        );
        let all: Result<Vec<_>, _> = read.clone().stream_with_ttl().try_collect().await;
        assert_eq!(all.expect("listed"), rows, "{range:?}");
        if reverse {
            return;
        }
        let counted = read.count().await.expect("counted");
        assert_eq!(
            (counted.count, counted.consistent),
            (rows.len() as u64, consistent)
        );

        let deleted = match self.rng.u8(..6) {
            0 => {
                assert_eq!(
                    range.delete_all().await.expect("deleted"),
                    rows.len() as u64
                );
                &rows[..]
            }
            1 => {
                let step = range.delete_page().await.expect("deleted");
                let remaining = rows.len() - first.len();
                let next = first.last().filter(|_| remaining > 0);
                assert_eq!(
                    (step.deleted, step.remaining),
                    (first.len() as u64, remaining as u64)
                );
                assert_eq!(step.next, next.map(|row| row.key.clone()));
                first
            }
            _ => &[],
        };
        for row in deleted {
            self.model.remove(&row.key);
        }
        let left = self.client.list("").await.expect("listed").keys;
        assert!(
            left.iter().map(|row| &row.key).eq(self.model.keys()),
            "{left:?}"
        );
    }
}

/// Sends one write. Returns the result of an update, and `None` if a change of the expiry finds no value.
async fn send(
    client: &Client,
    write: &Mutation,
    condition: Option<Condition>,
    has_id: bool,
) -> Result<Option<String>, Error> {
    fn configure<T>(update: KeyUpdate<T>, ttl: Option<Duration>, has_id: bool) -> KeyUpdate<T> {
        let update = ttl.into_iter().fold(update, KeyUpdate::ttl);
        if has_id { update.idempotent() } else { update }
    }
    let ttl = write.ttl().map(nearly);
    let version = match condition {
        Some(Condition::Version(version)) => Some(version),
        _ => None,
    };
    match write.clone() {
        Mutation::Put { key, value } | Mutation::PutExpiring { key, value, .. } => {
            let put = ttl.into_iter().fold(client.put(key, value), Put::ttl);
            let put = match condition {
                Some(Condition::Absent) => put.if_absent(),
                _ => version.into_iter().fold(put, Put::if_version),
            };
            if has_id { put.idempotent() } else { put }.await?;
        }
        Mutation::Delete { key } => {
            let delete = version
                .into_iter()
                .fold(client.delete(key), Delete::if_version);
            if has_id { delete.idempotent() } else { delete }.await?;
        }
        Mutation::SetTtl { key, .. } => {
            let change = ttl.map_or(client.persist(&key), |ttl| client.set_ttl(&key, ttl));
            let change = version.into_iter().fold(change, SetTtl::if_version);
            return Ok(change.await?.then(String::new));
        }
        Mutation::Update { key, update, .. } => {
            let update = match update {
                Update::Add(amount) => client.add(key, amount),
                Update::Max(least) => client.set_if_greater(key, least),
                Update::Append(suffix) => {
                    let value = configure(client.append(key, suffix), ttl, has_id).await?;
                    return Ok(value.map(|value| String::from_utf8_lossy(&value).into_owned()));
                }
            };
            return Ok(Some(configure(update, ttl, has_id).await?.to_string()));
        }
    }
    Ok(Some(String::new()))
}

fn buffer(tx: &Transaction, write: &Mutation) -> Result<(), Error> {
    match write.clone() {
        Mutation::Put { key, value } => tx.put(key, value),
        Mutation::PutExpiring { key, value, ttl } => tx.put_with_ttl(key, value, nearly(ttl)),
        Mutation::Delete { key } => tx.delete(key),
        Mutation::SetTtl { key, ttl: None } => tx.persist(key),
        Mutation::SetTtl {
            key,
            ttl: Some(ttl),
        } => tx.set_ttl(key, nearly(ttl)),
        Mutation::Update { key, update, .. } => match update {
            Update::Add(amount) => tx.add(key, amount),
            Update::Max(least) => tx.set_if_greater(key, least),
            Update::Append(suffix) => tx.append(key, suffix),
        },
    }
}
