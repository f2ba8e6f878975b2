//! Expiry, updates, ranges and watches through the client, compared with a map.

use std::{collections::BTreeMap, num::NonZeroU16, time::Duration};

use arbitrary::{Arbitrary, Unstructured};
use futures_util::TryStreamExt as _;
use tokio::time::{Instant, sleep, timeout};
use trandb_client::{
    ChangeOp, Client, Error, Key, KeyUpdate, List, Mutation, Put, TowerTransport, TransactionOps,
    Ttl, Update, Value,
};

const STEPS_MAX: usize = 32;
const KEYS: [&str; 8] = ["\n", "a", "a/", "a/b", "a0", "b", "b b+", "ä"];

#[derive(Debug, Clone, Copy, Arbitrary)]
enum Operation<'a> {
    Put(&'a [u8]),
    Delete,
    SetTtl,
    Add(i64),
    Max(i64),
    Append(&'a [u8]),
}

/// A key, the seconds to live, and the operation.
type Write<'a> = (u8, u8, Operation<'a>);

#[derive(Debug, Clone, Copy, Arbitrary)]
struct Range {
    prefix: Option<u8>,
    start: Option<u8>,
    end: Option<u8>,
    limit: u8,
}

#[derive(Debug, Arbitrary)]
enum Step<'a> {
    Write(Write<'a>),
    Transaction(Vec<Write<'a>>),
    Get(u8),
    List(Range, bool),
    Delete(Range),
    Pause(u8),
    Resume,
}

fn key(index: u8) -> Key {
    Key::new(KEYS[usize::from(index) % KEYS.len()]).expect("legal")
}

fn mutation(&(index, seconds, operation): &Write<'_>) -> Mutation {
    let (key, ttl) = (key(index), Ttl::try_from(u64::from(seconds % 3)).ok());
    let value = |bytes: &[u8]| Value::copy_from(&bytes[..bytes.len().min(32)]).expect("short");
    let update = match operation {
        Operation::Put(bytes) => return Mutation::put(key, value(bytes), ttl),
        Operation::Delete => return Mutation::Delete { key },
        Operation::SetTtl => return Mutation::SetTtl { key, ttl },
        Operation::Add(amount) => Update::Add(amount),
        Operation::Max(least) => Update::Max(least),
        Operation::Append(bytes) => Update::Append(value(bytes)),
    };
    Mutation::Update { key, update, ttl }
}

impl Range {
    fn select(self, client: &Client) -> List {
        let list = client.list(
            self.prefix
                .map(|index| key(index).to_string())
                .unwrap_or_default(),
        );
        let list = self.start.map(key).into_iter().fold(list, List::start);
        self.end
            .map(key)
            .into_iter()
            .fold(list, List::end)
            .limit(self.limit())
    }

    fn limit(self) -> usize {
        usize::from(self.limit % 4) + 1
    }

    fn contains(self, candidate: &Key) -> bool {
        self.prefix
            .is_none_or(|prefix| candidate.as_str().starts_with(key(prefix).as_str()))
            && self.start.is_none_or(|start| *candidate >= key(start))
            && self.end.is_none_or(|end| *candidate < key(end))
    }
}

/// The new values of an event.
type Changes = BTreeMap<Key, Option<Vec<u8>>>;

#[derive(Clone, Default)]
struct Model {
    /// Values with their deadlines.
    entries: BTreeMap<Key, (Vec<u8>, Option<Instant>)>,
    /// The changes of the current step.
    changes: Changes,
}

impl Model {
    /// Applies a write, and returns the result of an update, or the error code.
    fn apply(&mut self, write: &Mutation) -> Result<Option<Vec<u8>>, String> {
        let key = write.key().clone();
        let (old, old_deadline) = self.entries.get(&key).cloned().unzip();
        let mut deadline = write.ttl().map(|ttl| Instant::now() + ttl.into());
        let integer = |absent: i64| {
            let text = old
                .as_deref()
                .map(|old| String::from_utf8_lossy(old.trim_ascii()));
            text.map_or(Ok(absent), |text| {
                text.parse().map_err(|_| "not_an_integer")
            })
        };
        let new = match write {
            Mutation::Delete { .. } => {
                self.changes
                    .extend(self.entries.remove(&key).map(|_| (key, None)));
                return Ok(None);
            }
            Mutation::SetTtl { .. } => {
                self.entries.get_mut(&key).ok_or("key_not_found")?.1 = deadline;
                return Ok(None);
            }
            Mutation::Put { value, .. } | Mutation::PutExpiring { value, .. } => {
                value.as_bytes().to_vec()
            }
            Mutation::Update { update, .. } => {
                deadline = old_deadline.flatten().or(deadline);
                match update {
                    Update::Add(amount) => integer(0)?
                        .checked_add(*amount)
                        .ok_or("integer_overflow")?
                        .to_string()
                        .into(),
                    Update::Max(least) => integer(*least)?.max(*least).to_string().into(),
                    Update::Append(suffix) => {
                        [&old.unwrap_or_default(), suffix.as_bytes()].concat()
                    }
                }
            }
        };
        self.entries.insert(key.clone(), (new.clone(), deadline));
        self.changes.insert(key, Some(new.clone()));
        Ok(write.is_update().then_some(new))
    }

    fn ttl(&self, key: &Key) -> Option<Ttl> {
        let left = self.entries.get(key)?.1? - Instant::now();
        u64::try_from(left.as_millis().div_ceil(1_000))
            .ok()?
            .try_into()
            .ok()
    }

    fn keys(&self, range: Range) -> Vec<Key> {
        self.entries
            .keys()
            .filter(|key| range.contains(key))
            .cloned()
            .collect()
    }
}

/// Runs the steps one after another. No task removes due keys, so each request has to notice them.
pub fn key_operations(data: &[u8]) {
    let mut data = Unstructured::new(data);
    super::run(async {
        let app = super::app(NonZeroU16::new(3).expect("not 0"), 64 << 20);
        let client = Client::builder()
            .transport(TowerTransport::new(app))
            .jitter_seed(1)
            .build()
            .expect("legal");
        let mut events = client.watch("a").await.expect("begun");
        let mut model = Model::default();
        for _ in 0..STEPS_MAX.min(data.len() / 4) {
            let Ok(step) = Step::arbitrary(&mut data) else {
                return;
            };
            model.entries.retain(|_, (_, deadline)| {
                deadline.is_none_or(|deadline| deadline > Instant::now())
            });
            if matches!(step, Step::Resume) {
                events = client
                    .watch("a")
                    .after(events.cursor())
                    .await
                    .expect("resumed");
            }
            run_step(&client, &mut model, &step).await;
            let mut expected = std::mem::take(&mut model.changes);
            expected.retain(|key, _| key.as_str().starts_with('a'));
            while let Ok(event) = timeout(Duration::from_millis(50), events.try_next()).await {
                let changes = event.expect("open").expect("an event").changes;
                let found: Changes = changes
                    .iter()
                    .map(|change| (change.key.clone(), change.value().map(Vec::from)))
                    .collect();
                // A plain delete may remove a due key before it expires.
                let removes_due_key =
                    matches!(step, Step::Write((.., Operation::Delete))) && expected.is_empty();
                if changes[0].op != ChangeOp::Expire && !removes_due_key {
                    assert_eq!(found, std::mem::take(&mut expected), "{step:?}");
                }
            }
            assert!(expected.is_empty(), "no event for {step:?}");
        }
    });
}

async fn run_step(client: &Client, model: &mut Model, step: &Step<'_>) {
    match *step {
        Step::Write(write) => assert_eq!(
            send(client, mutation(&write)).await,
            model.apply(&mutation(&write)),
            "{step:?}"
        ),
        Step::Transaction(ref writes) => {
            commit(client, model, writes.iter().map(mutation).collect()).await;
        }
        Step::Get(index) => {
            let found = client.get_with_ttl(key(index)).await.expect("read");
            let expected = model
                .entries
                .get(&key(index))
                .map(|(value, _)| (value.clone(), model.ttl(&key(index))));
            assert_eq!(
                found.map(|(entry, ttl)| (entry.value.into(), ttl)),
                expected
            );
        }
        Step::List(range, is_reversed) => {
            let (mut list, mut keys) = (range.select(client), model.keys(range));
            assert_eq!(
                list.count().await.expect("counted").count,
                keys.len() as u64
            );
            if is_reversed {
                list = list.reverse();
                keys.reverse();
            }
            let rows: Vec<_> = list.stream_with_ttl().try_collect().await.expect("listed");
            assert!(
                rows.iter()
                    .map(|row| (&row.key, row.ttl))
                    .eq(keys.iter().map(|key| (key, model.ttl(key)))),
                "{step:?}: {rows:?}"
            );
        }
        Step::Delete(range) => {
            for key in model.keys(range).into_iter().take(range.limit()) {
                model
                    .apply(&Mutation::Delete { key })
                    .expect("deletes apply");
            }
            let page = range.select(client).delete_page().await.expect("deleted");
            assert_eq!(
                (page.deleted, page.remaining),
                (model.changes.len() as u64, model.keys(range).len() as u64)
            );
        }
        Step::Pause(twentieths) => {
            sleep(Duration::from_millis(50) * (twentieths % 32).into()).await;
        }
        Step::Resume => {}
    }
}

async fn commit(client: &Client, model: &mut Model, writes: Vec<Mutation>) {
    let operations = TransactionOps {
        writes,
        ..TransactionOps::default()
    };
    if operations.validate().is_err() {
        return;
    }
    let mut after = model.clone();
    let expected: Vec<_> = operations
        .writes
        .iter()
        .map(|write| after.apply(write))
        .collect();
    match client.commit_ops(client.new_id(), &operations).await {
        Ok(committed) => {
            let results = operations
                .changed()
                .map(|key| Ok(committed.result(key).map(|value| value.to_vec())));
            assert_eq!(results.collect::<Vec<_>>(), expected);
            *model = after;
        }
        Err(error) => {
            let at = error
                .problem()
                .and_then(|problem| problem.at.as_ref())
                .expect("a place");
            let index: usize = at
                .trim_matches(|c: char| !c.is_ascii_digit())
                .parse()
                .expect("an index");
            assert_eq!(expected[index], Err(code(&error)));
        }
    }
}

async fn send(client: &Client, write: Mutation) -> Result<Option<Vec<u8>>, String> {
    let (key, ttl) = (write.key().clone(), write.ttl().map(Duration::from));
    let integer = async |update: KeyUpdate<i64>| {
        ttl.into_iter()
            .fold(update, KeyUpdate::ttl)
            .await
            .map(|number| Some(number.to_string().into()))
    };
    let result = match write {
        Mutation::Put { value, .. } | Mutation::PutExpiring { value, .. } => ttl
            .into_iter()
            .fold(client.put(key, value), Put::ttl)
            .await
            .map(|_| None),
        Mutation::Delete { .. } => client.delete(key).await.map(|()| None),
        Mutation::SetTtl { .. } => match ttl
            .map_or_else(|| client.persist(&key), |ttl| client.set_ttl(&key, ttl))
            .await
        {
            Ok(false) => return Err("key_not_found".to_owned()),
            other => other.map(|_| None),
        },
        Mutation::Update { update, .. } => match update {
            Update::Add(amount) => integer(client.add(key, amount)).await,
            Update::Max(least) => integer(client.set_if_greater(key, least).idempotent()).await,
            Update::Append(suffix) => ttl
                .into_iter()
                .fold(client.append(key, suffix), KeyUpdate::ttl)
                .await
                .map(|value| value.map(Vec::from)),
        },
    };
    result.map_err(|error| code(&error))
}

fn code(error: &Error) -> String {
    error.code().unwrap_or_default().to_owned()
}
