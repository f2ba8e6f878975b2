//! The methods of one client against the reference model, in simulated time.
//!
//! Each write is sent in all of its forms: plain, with an id, and in a transaction. Each range is listed, counted
//! and deleted. Nothing runs concurrently, so every value, error and time to live is known exactly.

use std::time::Duration;

use fastrand::Rng;
use futures_util::TryStreamExt as _;
use tokio::time::{Instant, sleep};
use trandb_client::{
    Client, Delete, Error, Key, KeyInfo, KeyUpdate, List, Mutation, Put, SetTtl, Transaction, Ttl,
    Update, Value, Version,
};
use trandb_model::{
    api::{self, Page, Range, Row, Write},
    spec::{Effect, Now, Refusal, Store, TtlShown, View},
};

use super::single_keys::in_process;

const SEEDS: u64 = 12;
const STEPS: usize = 300;

const KEYS: [&str; 8] = ["a", "a b", "a+b", "a/1", "a/2", "b", "b&c", "ä"];
const VALUES: [&str; 6] = ["", "x", "1", "-3", " 7\n", "9223372036854775807"];
const NUMBERS: [i64; 6] = [0, 1, -5, 20, i64::MAX, i64::MIN];
const PAUSES_MS: [u64; 5] = [1, 499, 500, 999, 1_000];

#[tokio::test(start_paused = true)]
async fn client_and_server_behave_like_the_model() {
    for seed in 0..SEEDS {
        let (_server, client) = in_process(&[["--shards=1", "--shards=3"][usize::from(seed > 1)]]);
        let mut run = Run {
            client,
            rng: Rng::with_seed(seed),
            model: Store::default(),
            start: Instant::now(),
        };
        for step in 0..STEPS {
            println!("seed {seed}, step {step}");
            run.step().await;
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Condition {
    Version(Version),
    Absent,
}

struct Run {
    client: Client,
    rng: Rng,
    model: Store,
    start: Instant,
}

fn in_model(write: &Mutation) -> Write {
    let key = write.key().to_string();
    let ttl = write.ttl().map(|ttl| api::Ttl {
        seconds: Duration::from(ttl).as_secs(),
        is_held: false,
    });
    let update = match write.clone() {
        Mutation::Delete { .. } => return Write::Delete(key),
        Mutation::SetTtl { .. } => return Write::SetTtl(key, ttl),
        Mutation::Put { value, .. } | Mutation::PutExpiring { value, .. } => {
            return Write::Put(key, value.into_bytes(), ttl, None);
        }
        Mutation::Update { update, .. } => match update {
            Update::Add(amount) => api::Update::Add(amount),
            Update::Max(least) => api::Update::Max(least),
            Update::Append(suffix) => api::Update::Append(suffix.into_bytes()),
        },
    };
    Write::Update(key, update, ttl, None)
}

fn row(key: &Key, version: Version, ttl: Option<Ttl>) -> Row {
    Row {
        key: key.to_string(),
        version: Some(version.to_string()),
        ttl: ttl.map(|ttl| Duration::from(ttl).as_secs()),
        ..Row::default()
    }
}

/// Returns a time that is rounded up to `ttl`.
fn nearly(ttl: Ttl) -> Duration {
    Duration::from(ttl).saturating_sub(Duration::from_millis(900))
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
                for key in KEYS {
                    self.model.expire(key, self.now());
                }
            }
        }
    }

    fn now(&self) -> Now {
        let now = self.start.elapsed();
        Now {
            earliest: now,
            latest: now,
            ..Now::default()
        }
    }

    fn version_of(&self, key: &Key) -> Option<Version> {
        self.model.get(key.as_str())?.version.parse().ok()
    }

    /// Returns what a write does, or its error code.
    fn effect_of(&self, write: Write) -> Result<Effect, &'static str> {
        let transaction = api::Transaction {
            writes: vec![write],
            ..api::Transaction::default()
        };
        self.model
            .execute(&transaction, self.now())
            .map_err(|refusal| match refusal {
                Refusal::Write(_, code) => code,
                other => panic!("{other:?}"),
            })
    }

    fn assert_shows(&self, keys: Range, rows: &[Row]) {
        let view = View {
            keys: vec![keys],
            rows,
            ttl: TtlShown::Own,
            hides_due_keys: false,
        };
        assert_eq!(self.model.compare(&view, self.now()), Ok(()), "{view:?}");
    }

    /// Applies the effect of a write that has happened, and compares its key.
    async fn record(&mut self, key: &Key, effect: Effect) {
        let found = self.client.get_with_ttl(key).await.expect("read");
        let old = self.version_of(key);
        self.model.apply(effect, |_| {
            let new = found.as_ref().expect("a value").0.version;
            assert_ne!(old, Some(new));
            new.to_string()
        });
        let found = found.map(|(entry, ttl)| Row {
            value: Some(entry.value),
            ..row(key, entry.version, ttl)
        });
        self.assert_shows(Range::key(key.as_str()), found.as_slice());
    }

    async fn write_one(&mut self) {
        let key = self.draw_key();
        let current = self.version_of(&key);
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
            _ => self.effect_of(in_model(&write)),
        };
        match (
            send(&self.client, &write, condition, self.rng.bool()).await,
            expected,
        ) {
            (Ok(None), Err("key_not_found")) => {}
            (Ok(Some(result)), Ok(effect)) => {
                assert!(
                    effect.results.iter().all(|expected| *expected == result),
                    "{write:?}: {result}"
                );
                self.record(write.key(), effect).await;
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
            let effect = self.effect_of(in_model(&write));
            if let (Ok(effect), true) = (&effect, self.rng.bool()) {
                let old = self.model.get(key.as_str()).map(|old| old.value.clone());
                let expected = effect.values.get(key.as_str()).cloned().unwrap_or(old);
                let found = tx.get(key).await.expect("read");
                assert_eq!(found, expected, "{write:?}");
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
            let (key, effect) = (write.key(), effect.expect("it was committed"));
            let result = committed.result(key).cloned();
            assert_eq!(result.as_ref(), effect.results.first());
            self.record(key, effect).await;
            let version = self.version_of(key).filter(|_| write.sets_value());
            assert_eq!(committed.version(key), version);
        }
    }

    async fn read_many(&mut self) {
        let keys = self.draw_keys();
        let found = self.client.get_many(&keys).await.expect("read");
        assert_eq!(found.len(), keys.len());
        for (key, found) in keys.iter().zip(found) {
            let expected = self.model.get(key.as_str()).cloned();
            assert_eq!(
                found.map(|entry| (entry.value, entry.version.to_string())),
                expected.map(|entry| (entry.value, entry.version))
            );
        }
    }

    /// Returns a range for the client, and the same one for the model.
    fn draw_range(&mut self, is_reverse: bool) -> (List, Range) {
        let prefix = self.draw(&["", "", "a", "a", "a/", "a ", "b", "c"]);
        let [start, end, after] =
            [(); 3].map(|()| (self.rng.u8(..3) == 0).then(|| self.draw(&KEYS).to_owned()));
        let list = start.iter().fold(self.client.list(prefix), List::start);
        let list = after
            .iter()
            .fold(end.iter().fold(list, List::end), List::after);
        let range = Range {
            start,
            after,
            end,
            ..Range::prefix(prefix)
        };
        let page = Page {
            range,
            limit: None,
            is_reverse,
        };
        (
            if is_reverse { list.reverse() } else { list },
            page.covered(None),
        )
    }

    /// Lists all pages, and compares them with the keys of the model.
    async fn list_all(&self, list: List, keys: Range) -> Vec<KeyInfo> {
        let all: Vec<KeyInfo> = list.stream_with_ttl().try_collect().await.expect("listed");
        let rows = all.iter().map(|info| Row {
            size: info.size.try_into().ok(),
            ..row(&info.key, info.version, info.ttl)
        });
        self.assert_shows(keys, &rows.collect::<Vec<_>>());
        all
    }

    async fn use_range(&mut self) {
        let (reverse, limit) = (self.rng.bool(), self.rng.usize(1..4));
        let (range, keys) = self.draw_range(reverse);
        let range = range.limit(limit);
        let read = range.clone().consistent(self.rng.bool());
        let rows = self.list_all(read.clone(), keys).await;
        assert!(
            rows.is_sorted_by(|one, next| (one.key < next.key) != reverse),
            "{range:?}"
        );
        let (page, first) = (
            read.page().await.expect("listed"),
            &rows[..limit.min(rows.len())],
        );
        assert_eq!(page.keys, first, "{range:?}");
        if reverse {
            return;
        }
        let counted = read.count().await.expect("counted");
        assert_eq!(counted.count, rows.len() as u64);

        let deleted = match self.rng.u8(..6) {
            0 => {
                let range = if self.rng.bool() {
                    range
                } else {
                    range.without_id()
                };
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
            let effect = self.effect_of(Write::Delete(row.key.to_string()));
            self.record(&row.key, effect.expect("legal")).await;
        }
        self.list_all(self.client.list(""), Range::prefix("")).await;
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
        if has_id { update } else { update.without_id() }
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
            if has_id { put } else { put.without_id() }.await?;
        }
        Mutation::Delete { key } => {
            let delete = version
                .into_iter()
                .fold(client.delete(key), Delete::if_version);
            if has_id { delete } else { delete.without_id() }.await?;
        }
        Mutation::SetTtl { key, .. } => {
            let change = ttl.map_or(client.persist(&key), |ttl| client.set_ttl(&key, ttl));
            let change = version.into_iter().fold(change, SetTtl::if_version);
            let change = if has_id { change } else { change.without_id() };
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
