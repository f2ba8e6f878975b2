//! A new database for each schedule, and the history of its operations.

use std::{
    num::{NonZeroU16, NonZeroUsize},
    sync::{Arc, Mutex},
};

use shuttle::rand::{Rng as _, thread_rng};
use trandb_checker::{
    Verdict,
    history::{Interval, OperationId, Value as Recorded},
    linearizability::{
        Operation, Options, check,
        models::{Condition as RecordedCondition, Kv, KvAction, KvOp},
    },
};
use trandb_common::{Key, Value, Version, wire::keys::KeyInfo};
use trandb_database::{Database, Error, transactions::TransactionContext};
use trandb_engine::{AttemptId, Command, Condition, ListQuery, Shard, VersionedValue};
use trandb_local::{LocalShards, MemoryBudget};

/// Arbitrary, because there is only one epoch.
const EPOCH: u64 = 1;

/// The attempt of the transaction that locks keys.
pub(crate) const ATTEMPT: AttemptId = AttemptId(7);

/// A limit that no scenario reaches.
pub(crate) const UNLIMITED: u64 = 1 << 40;

/// An operation on a key.
#[derive(Debug, Clone)]
pub(crate) enum Request {
    Get,
    Put(&'static str, Condition),
    Delete(Condition),
}

pub(crate) struct Harness {
    pub(crate) database: Database<LocalShards>,
    pub(crate) memory: Arc<MemoryBudget>,
    history: Mutex<History>,
}

/// Operations in the order of their calls; `None` replaces one that certainly did nothing.
#[derive(Default)]
struct History {
    ticks: u64,
    operations: Vec<Option<Operation<KvOp>>>,
}

impl History {
    fn tick(&mut self) -> u64 {
        self.ticks += 1;
        self.ticks
    }
}

pub(crate) fn key(text: &str) -> Key {
    Key::new(text).expect("legal")
}

pub(crate) fn value(text: &str) -> Value {
    Value::try_from(text).expect("legal")
}

/// Returns a number below `bound`, drawn by the schedule.
pub(crate) fn random_below(bound: usize) -> usize {
    thread_rng().gen_range(0..bound)
}

impl Harness {
    pub(crate) fn new(shards: u16, memory_limit: u64) -> Arc<Self> {
        let memory = Arc::new(MemoryBudget::new(memory_limit));
        let count = NonZeroU16::new(shards).expect("at least one");
        let local = LocalShards::new(count, EPOCH, Arc::clone(&memory));
        Arc::new(Self {
            database: Database::new(local, TransactionContext::new(1, 0)),
            memory,
            history: Mutex::default(),
        })
    }

    fn history(&self) -> std::sync::MutexGuard<'_, History> {
        self.history.lock().expect("no task panicked")
    }

    /// Runs an operation and records it. If it is dropped, its outcome stays unknown in the
    /// history.
    pub(crate) async fn run(
        &self,
        process: usize,
        name: &str,
        request: Request,
    ) -> Result<Option<VersionedValue>, Error> {
        let id = self.call(process, name, &request);
        let (result, action) = match request {
            Request::Get => {
                let result = self.database.get(&key(name)).await;
                let action = result.as_ref().ok().map(|found| seen(found.as_ref()));
                (result, action)
            }
            Request::Put(text, condition) => {
                let asked = recorded(&condition);
                let result = self.database.put(key(name), value(text), condition).await;
                let action = match &result {
                    Ok(version) => Some(KvAction::Put {
                        value: Recorded::Text(text.into()),
                        condition: asked,
                        version: Some(version_text(*version)),
                    }),
                    Err(error) => refused(error, asked),
                };
                let found = |version| VersionedValue {
                    value: value(text),
                    version,
                };
                (result.map(|version| Some(found(version))), action)
            }
            Request::Delete(condition) => {
                let asked = recorded(&condition);
                let result = self.database.delete(key(name), condition).await;
                let action = match &result {
                    Ok(()) => Some(KvAction::Delete { condition: asked }),
                    Err(error) => refused(error, asked),
                };
                (result.map(|()| None), action)
            }
        };
        self.returned(id, action);
        result
    }

    fn call(&self, process: usize, name: &str, request: &Request) -> usize {
        let action = match request {
            Request::Get => None,
            Request::Put(text, condition) => Some(KvAction::Put {
                value: Recorded::Text((*text).into()),
                condition: recorded(condition),
                version: None,
            }),
            Request::Delete(condition) => Some(KvAction::Delete {
                condition: recorded(condition),
            }),
        };
        let mut history = self.history();
        let call = history.tick();
        let id = history.operations.len();
        history.operations.push(Some(Operation {
            id: OperationId(id),
            process: i64::try_from(process).expect("few"),
            interval: Interval {
                call,
                ret: Interval::NEVER,
            },
            unknown: true,
            op: KvOp {
                key: Recorded::Text(name.into()),
                // A read that never returns has no result.
                action: action.unwrap_or(KvAction::Get {
                    value: None,
                    version: None,
                }),
            },
        }));
        id
    }

    fn returned(&self, id: usize, action: Option<KvAction>) {
        let mut history = self.history();
        let ret = history.tick();
        let Some(action) = action else {
            history.operations[id] = None;
            return;
        };
        let operation = history.operations[id].as_mut().expect("it was called");
        operation.interval.ret = ret;
        operation.unknown = false;
        operation.op.action = action;
    }

    /// Reads `keys` at the end, then asserts that the history is linearizable and that the memory
    /// counter matches the content.
    pub(crate) async fn assert_consistent(&self, keys: &[&str]) {
        for name in keys {
            self.run(usize::MAX >> 1, name, Request::Get)
                .await
                .expect("nothing is locked any more");
        }
        let operations: Vec<_> = self
            .history()
            .operations
            .iter()
            .flatten()
            .cloned()
            .collect();
        let options = Options {
            threads: NonZeroUsize::MIN,
            ..Options::default()
        };
        match check(&Kv::default(), &operations, &options) {
            Verdict::Ok => {}
            Verdict::Illegal(evidence) => panic!("{}{operations:#?}", evidence[0]),
            Verdict::Unknown(reason) => panic!("not decided: {reason}"),
        }
        assert_eq!(
            self.memory.used(),
            self.content_bytes().await,
            "the memory counter"
        );
    }

    /// Returns all keys.
    pub(crate) async fn list(&self) -> Vec<KeyInfo> {
        let all = ListQuery {
            prefix: String::new(),
            limit: 100,
            ..ListQuery::default()
        };
        self.database
            .list(all)
            .await
            .expect("nothing is locked")
            .keys
    }

    /// Returns the size of all entries, each measured in an empty shard.
    async fn content_bytes(&self) -> u64 {
        let mut bytes = 0;
        for listed in self.list().await {
            let found = self
                .database
                .get(&listed.key)
                .await
                .expect("free")
                .expect("it is listed");
            bytes += Shard::new(EPOCH).growth(&Command::Put {
                key: listed.key,
                value: found.value,
                condition: Condition::default(),
            });
        }
        bytes
    }
}

fn seen(found: Option<&VersionedValue>) -> KvAction {
    match found {
        None => KvAction::GetAbsent,
        Some(found) => {
            let text = std::str::from_utf8(found.value.as_bytes()).expect("we wrote text");
            KvAction::Get {
                value: Some(Recorded::Text(text.into())),
                version: Some(version_text(found.version)),
            }
        }
    }
}

/// Returns what a rejected write reveals about the key, or `None` if nothing.
fn refused(error: &Error, condition: Option<RecordedCondition>) -> Option<KvAction> {
    match error {
        Error::LockTimeout
        | Error::MemoryFull { .. }
        | Error::DiskFull
        | Error::Inapplicable(_)
        | Error::ShardUnavailable
        | Error::Unknown => None,
        Error::PreconditionFailed(current) => Some(KvAction::ConditionFailed {
            condition: condition.expect("it failed"),
            current: Some(current.map_or(Recorded::Nil, version_text)),
        }),
        other => unreachable!("no scenario has snapshots or sessions: {other:?}"),
    }
}

fn version_text(version: Version) -> Recorded {
    Recorded::Text(version.to_string().into())
}

fn recorded(condition: &Condition) -> Option<RecordedCondition> {
    use trandb_engine::Tags;
    match (&condition.if_match, &condition.if_none_match) {
        (None, None) => None,
        (None, Some(Tags::Any)) => Some(RecordedCondition::Absent),
        (Some(Tags::Any), None) => Some(RecordedCondition::Present),
        (Some(Tags::OneOf(versions)), None) => {
            Some(RecordedCondition::Version(version_text(versions[0])))
        }
        other => panic!("no scenario asks for {other:?}"),
    }
}
