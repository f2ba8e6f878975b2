//! The requests of the harness, and the errors of the responses.

use std::{error::Error as _, fmt::Display, iter::successors, time::Duration};

use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::Value as Json;
use trandb_client::{Check, Error, Key, Outcome, SessionId, SnapshotId, TransactionId};

#[derive(Deserialize)]
pub(crate) struct Request {
    pub(crate) id: u64,
    #[serde(flatten)]
    pub(crate) operation: Operation,
}

#[derive(Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub(crate) enum Operation {
    Read {
        keys: Vec<Key>,
    },
    Commit {
        checks: Vec<Check>,
        writes: Vec<Write>,
    },
    List {
        prefix: String,
        limit: usize,
    },
    Add {
        key: Key,
        amount: i64,
        how: Addition,
    },
    AddOnce {
        transaction: TransactionId,
        key: Key,
        amount: i64,
    },
    Count {
        prefix: String,
    },
    DeletePrefix {
        prefix: String,
    },
    PutExpiring {
        check: Option<Check>,
        key: Key,
        value: String,
        ttl: Seconds,
    },
    Watch {
        prefix: String,
        after: Option<String>,
    },
    Next {
        watch: u64,
    },
    Unwatch {
        watch: u64,
    },
    ReadRange {
        prefix: String,
    },
    Transact(Transaction),
    OpenSnapshot {
        prefix: String,
        ttl: Seconds,
    },
    ReadSnapshot {
        snapshot: SnapshotId,
        prefix: String,
        after: Option<Key>,
        limit: usize,
    },
    CloseSnapshot {
        snapshot: SnapshotId,
    },
    OpenSession {
        ttl: Seconds,
    },
    RenewSession {
        session: SessionId,
    },
    CloseSession {
        session: SessionId,
    },
    Acquire {
        session: SessionId,
        key: Key,
        value: String,
    },
    Lock {
        key: Key,
        ttl: Seconds,
        wait: Seconds,
    },
    Overwrite {
        key: Key,
        ttl: Seconds,
        guard: bool,
        target: Key,
    },
    Campaign {
        key: Key,
        value: String,
        ttl: Seconds,
        wait: Seconds,
    },
    Release {
        handle: u64,
    },
    Leader {
        key: Key,
    },
    Push {
        queue: String,
        job: Job,
    },
    Work(Work),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) name: String,
    pub(crate) seconds: f64,
    pub(crate) fails: bool,
}

#[derive(Deserialize)]
pub(crate) struct Work {
    pub(crate) queue: String,
    pub(crate) name: String,
    pub(crate) concurrency: u16,
    pub(crate) attempts: u8,
}

#[derive(Deserialize)]
pub(crate) struct Write {
    pub(crate) key: Key,
    /// `None` deletes the key.
    pub(crate) value: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Addition {
    Update,
    Transaction,
}

#[derive(Deserialize)]
pub(crate) struct Transaction {
    #[serde(rename = "transaction")]
    pub(crate) id: Option<TransactionId>,
    pub(crate) conditions: Json,
    pub(crate) range_reads: Vec<String>,
    pub(crate) mutations: Json,
}

#[derive(Clone, Copy)]
pub(crate) struct Seconds(pub(crate) Duration);

impl<'de> Deserialize<'de> for Seconds {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let time = Duration::try_from_secs_f64(f64::deserialize(deserializer)?);
        time.map(Self).map_err(de::Error::custom)
    }
}

/// The `error` of a response.
#[derive(Serialize)]
#[serde(tag = "kind", content = "message", rename_all = "snake_case")]
pub(crate) enum Failure {
    Unknown(String),
    Conflict(String),
    Failed(String),
    Refused(String),
    Bug(String),
}

impl Failure {
    pub(crate) fn bug(cause: impl Display) -> Self {
        Self::Bug(cause.to_string())
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let causes = successors(error.source(), |&cause| cause.source());
        let message = causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"));
        if error.outcome() == Outcome::Unknown {
            Self::Unknown(message)
        } else if error.is_conflict() || error.is_lock_lost() {
            Self::Conflict(message)
        } else if error.is_retryable() {
            Self::Failed(message)
        } else {
            Self::Refused(message)
        }
    }
}
