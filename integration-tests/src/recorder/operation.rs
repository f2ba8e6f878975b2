//! A recorded operation: invocation and completion.

use std::{collections::BTreeMap, fmt};

use bytes::Bytes;
use http::{Response, StatusCode, header::ETAG};
use trandb_client::{
    Error, ListPage, Outcome, Problem, TransactionId, TransactionStatus, TransportError, Version,
};

/// Origin of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Caller {
    /// Client with this number.
    Client(usize),
    /// The simulated network, which delivered a request twice.
    Network,
    /// The auditor, which reads the final state.
    Auditor,
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Client(number) => f.pad(&format!("client {number}")),
            Self::Network => f.pad("network"),
            Self::Auditor => f.pad("auditor"),
        }
    }
}

/// Invocation of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Invocation {
    /// Reads a key's value and version.
    Get {
        /// Key to read.
        key: String,
    },
    /// Reads a key's version and size.
    Stat {
        /// Key to read.
        key: String,
    },
    /// Writes a key.
    Put {
        /// Key to write.
        key: String,
        /// Value in the notation of histories.
        value: String,
        /// Size in bytes.
        size: u64,
        /// Condition for the write.
        precondition: Option<Precondition>,
    },
    /// Deletes a key.
    Delete {
        /// Key to delete.
        key: String,
        /// Condition for the delete.
        precondition: Option<Precondition>,
    },
    /// Lists one page of keys.
    List {
        /// Common prefix of the keys.
        prefix: String,
        /// Lists keys after this one.
        after: Option<String>,
        /// Maximum number of keys.
        limit: usize,
    },
    /// Reads several keys atomically.
    GetMany {
        /// Keys to read.
        keys: Vec<String>,
    },
    /// Commits a transaction.
    Transaction(TransactionInvocation),
    /// Queries the status of a transaction.
    Status {
        /// Transaction id.
        id: TransactionId,
    },
}

/// Operations of a transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TransactionInvocation {
    /// Earlier reads, which must still be valid at the commit.
    pub observations: Vec<Observation>,
    /// Keys to read at the commit.
    pub reads: Vec<String>,
    /// Keys to write, with their new values. `None` deletes the key.
    pub writes: Vec<(String, Option<String>)>,
}

/// State of a key that a client has read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observation {
    /// Key.
    pub key: String,
    /// Value, or `None` if the key was absent.
    pub value: Option<String>,
    /// Version of the value, if known.
    pub version: Option<Version>,
}

/// Precondition of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precondition {
    /// The key has no value.
    Absent,
    /// The key has this version.
    Version(Version),
}

impl Invocation {
    /// Name of the operation in reports.
    pub fn function(&self) -> &'static str {
        match self {
            Self::Get { .. } => "get",
            Self::Stat { .. } => "stat",
            Self::Put { .. } => "put",
            Self::Delete { .. } => "delete",
            Self::List { .. } => "list",
            Self::GetMany { .. } => "get-many",
            Self::Transaction(_) => "transaction",
            Self::Status { .. } => "status",
        }
    }

    /// Returns the key of an operation on a single key.
    pub fn key(&self) -> Option<&str> {
        match self {
            Self::Get { key }
            | Self::Stat { key }
            | Self::Put { key, .. }
            | Self::Delete { key, .. } => Some(key),
            Self::List { .. }
            | Self::GetMany { .. }
            | Self::Transaction(_)
            | Self::Status { .. } => None,
        }
    }

    /// Returns the keys to write, with their new values. `None` deletes the key.
    pub fn writes(&self) -> Vec<(&str, Option<&str>)> {
        match self {
            Self::Put { key, value, .. } => vec![(key, Some(value))],
            Self::Delete { key, .. } => vec![(key, None)],
            Self::Transaction(body) => {
                let writes = body.writes.iter();
                writes
                    .map(|(key, value)| (key.as_str(), value.as_deref()))
                    .collect()
            }
            _ => Vec::new(),
        }
    }

    pub(crate) fn is_write(&self) -> bool {
        matches!(
            self,
            Self::Put { .. } | Self::Delete { .. } | Self::Transaction(_)
        )
    }

    /// Returns the state that the precondition requires, without the value.
    fn precondition_state(&self) -> Option<KeyState<'_>> {
        match self {
            Self::Put {
                key, precondition, ..
            }
            | Self::Delete { key, precondition } => Some(match (*precondition)? {
                Precondition::Absent => KeyState::absent(key),
                Precondition::Version(version) => KeyState::version(key, version),
            }),
            _ => None,
        }
    }
}

/// Completion of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Completion {
    /// Get: value and version, or `None` if the key is absent.
    Value(Option<(String, Version)>),
    /// Stat: version and size in bytes, or `None` if the key is absent.
    Stat(Option<(Version, u64)>),
    /// Put: the new version.
    Written(Version),
    /// Delete.
    Deleted,
    /// The precondition failed. Contains the current version, or `None` if the key is absent.
    ConditionFailed(Option<Version>),
    /// List: one page.
    Page(ListPage),
    /// Get-many: values and versions.
    Values(Vec<Option<(String, Version)>>),
    /// Transaction.
    Committed {
        /// Versions of the written keys.
        versions: BTreeMap<String, Version>,
        /// Results of the reads in order, or `None` if they are unknown.
        reads: Option<Vec<Option<(String, Version)>>>,
    },
    /// Status of a transaction, or `None` if the server does not know it.
    Status(Option<TransactionStatus>),
    /// The response was lost, but the transaction's status confirms that it was committed.
    ConfirmedLater,
    /// Aborted for good: a retry cannot commit either.
    Aborted(String),
    /// Not executed, with the reason.
    Failed(String),
    /// Possibly executed, now or later, with the reason for the doubt.
    Unknown(String),
    /// Not completed.
    Pending,
}

impl Completion {
    /// Converts an error. The client library determines the outcome.
    pub fn from_error(invocation: &Invocation, error: &Error) -> Self {
        if error.is_conflict() && invocation.key().is_some() && invocation.is_write() {
            return Self::ConditionFailed(error.current_version());
        }
        let reason = error
            .code()
            .map_or_else(|| error.to_string(), str::to_owned);
        match error.outcome() {
            Outcome::NotCommitted if error.is_conflict() || error.transaction_id().is_some() => {
                Self::Aborted(reason)
            }
            Outcome::NotCommitted => Self::Failed(reason),
            Outcome::Unknown => Self::Unknown(reason),
        }
    }

    /// Converts the response to a write that no client awaits.
    pub fn from_detached_response(response: Result<Response<Bytes>, TransportError>) -> Self {
        let response = match response {
            Ok(response) => response,
            Err(error) => return Self::Unknown(error.to_string()),
        };
        match response.status() {
            StatusCode::NO_CONTENT => Self::Deleted,
            StatusCode::OK => {
                let tag = response
                    .headers()
                    .get(ETAG)
                    .and_then(|tag| tag.to_str().ok());
                let version = tag.and_then(|tag| tag.trim_matches('"').parse().ok());
                version.map_or_else(|| Self::Unknown("no version".into()), Self::Written)
            }
            status => match serde_json::from_slice::<Problem>(response.body()) {
                Ok(problem) if status == StatusCode::PRECONDITION_FAILED => {
                    Self::ConditionFailed(problem.current_version.flatten())
                }
                Ok(problem) if problem.outcome == Outcome::NotCommitted => {
                    Self::Failed(problem.code.into_owned())
                }
                _ => Self::Unknown(status.to_string()),
            },
        }
    }

    /// Name of the outcome in reports.
    pub fn outcome(&self) -> &'static str {
        match self {
            Self::ConditionFailed(_) => "refused",
            Self::Failed(_) => "failed",
            Self::Aborted(_) => "aborted",
            // The client did not know the outcome.
            Self::Unknown(_) | Self::Pending | Self::ConfirmedLater => "unknown",
            Self::Value(_)
            | Self::Stat(_)
            | Self::Written(_)
            | Self::Deleted
            | Self::Page(_)
            | Self::Values(_)
            | Self::Committed { .. }
            | Self::Status(_) => "ok",
        }
    }

    /// Whether the operation may or may not have been executed.
    pub fn is_indeterminate(&self) -> bool {
        matches!(self, Self::Unknown(_) | Self::Pending)
    }
}

/// State of a key at some moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyState<'a> {
    /// Key.
    pub key: &'a str,
    /// Whether the key had a value.
    pub exists: bool,
    /// Value, if known.
    pub value: Option<&'a str>,
    /// Version, if known.
    pub version: Option<Version>,
}

impl<'a> KeyState<'a> {
    fn absent(key: &'a str) -> Self {
        Self {
            key,
            exists: false,
            value: None,
            version: None,
        }
    }

    /// An existing key of which only the version is known.
    fn version(key: &'a str, version: Version) -> Self {
        Self {
            exists: true,
            version: Some(version),
            ..Self::absent(key)
        }
    }

    fn value(key: &'a str, found: Option<&'a (String, Version)>) -> Self {
        match found {
            None => Self::absent(key),
            Some((value, version)) => Self {
                value: Some(value),
                ..Self::version(key, *version)
            },
        }
    }
}

impl Observation {
    fn key_state(&self) -> KeyState<'_> {
        KeyState {
            key: &self.key,
            exists: self.value.is_some(),
            value: self.value.as_deref(),
            version: self.version,
        }
    }
}

/// An operation of a history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// Id in the checker's evidence.
    pub id: usize,
    /// Process number. A process has one operation at a time.
    pub process: i64,
    /// Origin of the operation.
    pub caller: Caller,
    /// Invocation.
    pub invocation: Invocation,
    /// Completion.
    pub completion: Completion,
    /// Transaction id, if the request had one.
    pub transaction: Option<TransactionId>,
    /// Whether a duplicate could arrive after the completion.
    pub may_be_duplicated: bool,
    /// Logical time of the invocation.
    pub invoked_at: u64,
    /// Logical time of the completion, if there was one.
    pub completed_at: Option<u64>,
}

impl Operation {
    /// Returns the states that the operation observed, before its own writes. Pages are excluded.
    pub fn observed_states(&self) -> Vec<KeyState<'_>> {
        let key = self.invocation.key().unwrap_or_default();
        match (&self.completion, &self.invocation) {
            (Completion::Value(found), _) => vec![KeyState::value(key, found.as_ref())],
            (Completion::Stat(None) | Completion::ConditionFailed(None), _) => {
                vec![KeyState::absent(key)]
            }
            (
                Completion::Stat(Some((version, _))) | Completion::ConditionFailed(Some(version)),
                _,
            ) => {
                vec![KeyState::version(key, *version)]
            }
            (Completion::Values(values), Invocation::GetMany { keys }) => {
                let values = keys.iter().zip(values);
                values
                    .map(|(key, found)| KeyState::value(key, found.as_ref()))
                    .collect()
            }
            (
                Completion::Committed { .. } | Completion::ConfirmedLater,
                Invocation::Transaction(body),
            ) => {
                let mut found: Vec<_> = body
                    .observations
                    .iter()
                    .map(Observation::key_state)
                    .collect();
                if let Completion::Committed {
                    reads: Some(reads), ..
                } = &self.completion
                {
                    let reads = body.reads.iter().zip(reads);
                    found.extend(reads.map(|(key, read)| KeyState::value(key, read.as_ref())));
                }
                found
            }
            (
                Completion::Written(_) | Completion::Deleted | Completion::ConfirmedLater,
                invocation,
            ) => invocation.precondition_state().into_iter().collect(),
            _ => Vec::new(),
        }
    }

    /// Returns the version that the operation gave to `key`, if known.
    pub fn written_version(&self, key: &str) -> Option<Version> {
        match &self.completion {
            Completion::Written(version) if self.invocation.key() == Some(key) => Some(*version),
            Completion::Committed { versions, .. } => versions.get(key).copied(),
            _ => None,
        }
    }

    /// Whether the operation was certainly executed.
    pub fn has_taken_effect(&self) -> bool {
        matches!(
            self.completion,
            Completion::Written(_)
                | Completion::Deleted
                | Completion::Committed { .. }
                | Completion::ConfirmedLater
        )
    }
}

impl fmt::Display for Invocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Get { key } => write!(f, "get {key}"),
            Self::Stat { key } => write!(f, "stat {key}"),
            Self::Put {
                key,
                value,
                precondition,
                ..
            } => write!(
                f,
                "put {key} := {value}{}",
                PreconditionSuffix(precondition.as_ref())
            ),
            Self::Delete { key, precondition } => write!(
                f,
                "delete {key}{}",
                PreconditionSuffix(precondition.as_ref())
            ),
            Self::List {
                prefix,
                after,
                limit,
            } => {
                write!(f, "list {prefix:?}")?;
                if let Some(after) = after {
                    write!(f, " after {after}")?;
                }
                write!(f, " up to {limit}")
            }
            Self::GetMany { keys } => write!(f, "get {}", keys.join(", ")),
            Self::Transaction(body) => body.fmt(f),
            Self::Status { id } => write!(f, "status of {id}"),
        }
    }
}

impl fmt::Display for TransactionInvocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seen = self.observations.iter().map(|seen| {
            let value = seen.value.as_deref().unwrap_or("absent");
            match seen.version {
                Some(version) => format!("{} was {value} ({version})", seen.key),
                None => format!("{} was {value}", seen.key),
            }
        });
        let reads = self.reads.iter().map(|key| format!("get {key}"));
        let writes = self.writes.iter().map(|(key, value)| match value {
            Some(value) => format!("put {key} := {value}"),
            None => format!("delete {key}"),
        });
        let parts: Vec<_> = seen.chain(reads).chain(writes).collect();
        write!(f, "transaction {{ {} }}", parts.join("; "))
    }
}

struct PreconditionSuffix<'a>(Option<&'a Precondition>);

impl fmt::Display for PreconditionSuffix<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            None => Ok(()),
            Some(Precondition::Absent) => f.write_str(" if absent"),
            Some(Precondition::Version(version)) => write!(f, " if {version}"),
        }
    }
}

impl fmt::Display for Completion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Value(None) | Self::Stat(None) => f.write_str("absent"),
            Self::Value(Some((value, version))) => write!(f, "{value} ({version})"),
            Self::Stat(Some((version, size))) => write!(f, "{size} bytes ({version})"),
            Self::Written(version) => write!(f, "written ({version})"),
            Self::Deleted => f.write_str("deleted"),
            Self::ConditionFailed(None) => f.write_str("refused: absent"),
            Self::ConditionFailed(Some(version)) => write!(f, "refused: {version}"),
            Self::Page(page) => {
                let rows = page.keys.iter().map(|row| {
                    let (key, version) = (row.key.as_str(), row.version);
                    format!("{key} {} bytes ({version})", row.size)
                });
                let more = if page.next.is_some() { ", …" } else { "" };
                write!(f, "[{}{more}]", rows.collect::<Vec<_>>().join(", "))
            }
            Self::Values(values) => f.write_str(&format_values(values)),
            Self::Committed { versions, reads } => {
                f.write_str("committed")?;
                for (key, version) in versions {
                    write!(f, ", {key} ({version})")?;
                }
                match reads.as_deref() {
                    None | Some([]) => Ok(()),
                    Some(reads) => write!(f, ", found {}", format_values(reads)),
                }
            }
            Self::Status(None) => f.write_str("not known"),
            Self::Status(Some(status)) => write!(f, "{status:?}"),
            Self::ConfirmedLater => f.write_str("happened, as its status said"),
            Self::Aborted(reason) => write!(f, "aborted: {reason}"),
            Self::Failed(reason) => write!(f, "failed: {reason}"),
            Self::Unknown(reason) => write!(f, "unknown: {reason}"),
            Self::Pending => f.write_str("never returned"),
        }
    }
}

fn format_values(values: &[Option<(String, Version)>]) -> String {
    let values = values.iter().map(|found| match found {
        None => "absent".to_owned(),
        Some((value, version)) => format!("{value} ({version})"),
    });
    values.collect::<Vec<_>>().join(", ")
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: {} -> {}",
            self.caller, self.invocation, self.completion
        )
    }
}
