//! Transactions with conditions and ranges, as a [`Store`](crate::Store) takes and answers them.

/// A transaction that goes beyond the versions of single keys. A range is a prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Transaction {
    /// An id under which the transaction is sent again, at whatever nodes, for nine minutes. All
    /// copies run once together, and each returns the same [`Results`].
    pub id: Option<u64>,
    /// The conditions, which must hold before the mutations.
    pub conditions: Vec<Condition>,
    /// The ranges to read before the mutations.
    pub range_reads: Vec<String>,
    /// The mutations, in their order.
    pub mutations: Vec<Mutation>,
}

/// A condition of a [`Transaction`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Condition {
    /// The range has the [version](Page::version) that a read returned.
    RangeVersion(String, Option<String>),
    /// The range has at most this many keys.
    CountAtMost(String, u64),
    /// The key has a value, or has none.
    Exists(String, bool),
    /// The key has this value.
    Equals(String, String),
    /// The key has at least this decimal integer. A key without a value counts as 0.
    AtLeast(String, i64),
    /// The key has at most this decimal integer. A key without a value counts as 0.
    AtMost(String, i64),
    /// The session with this id has not ended.
    SessionAlive(String),
}

/// A change that a [`Transaction`] makes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutation {
    /// Gives the key this value.
    Put(String, String),
    /// Deletes the key.
    Delete(String),
    /// Adds to the key's decimal integer. A key without a value counts as 0.
    Add(String, i64),
    /// Deletes all keys of the range.
    DeleteRange(String),
    /// Puts a key that the end of a session deletes. It is a conflict if the session has ended.
    PutInSession {
        /// The key.
        key: String,
        /// The value.
        value: String,
        /// The id of the session.
        session: String,
    },
}

/// The results of a committed [`Transaction`]. A store fills in the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Results {
    /// One page for each range that was read.
    pub pages: Vec<Page>,
    /// The sum of each addition.
    pub sums: Vec<i64>,
    /// The number of keys that each deleted range had.
    pub deleted: Vec<u64>,
    /// Whether the store says that it has left all these out.
    pub is_omitted: bool,
}

/// Keys of a range with their values, at one moment. A store fills in the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page {
    /// The keys in byte order, each with its value.
    pub entries: Vec<(String, String)>,
    /// The store's token for [`Condition::RangeVersion`]. An empty range needs none.
    pub version: Option<String>,
    /// The key after which the next page begins; `None` at the end of the range.
    pub next: Option<String>,
}

impl Transaction {
    pub(crate) fn new(
        conditions: impl IntoIterator<Item = Condition>,
        mutations: impl IntoIterator<Item = Mutation>,
    ) -> Self {
        Self {
            conditions: Vec::from_iter(conditions),
            mutations: Vec::from_iter(mutations),
            ..Self::default()
        }
    }

    /// Returns the same transaction with `prefix` before each key and range.
    pub(crate) fn below(mut self, prefix: &str) -> Self {
        let checked = self.conditions.iter_mut().filter_map(|one| match one {
            Condition::RangeVersion(key, _)
            | Condition::CountAtMost(key, _)
            | Condition::Exists(key, _)
            | Condition::Equals(key, _)
            | Condition::AtLeast(key, _)
            | Condition::AtMost(key, _) => Some(key),
            Condition::SessionAlive(_) => None,
        });
        let changed = self.mutations.iter_mut().map(|one| match one {
            Mutation::Put(key, _)
            | Mutation::Delete(key)
            | Mutation::Add(key, _)
            | Mutation::DeleteRange(key)
            | Mutation::PutInSession { key, .. } => key,
        });
        for key in checked.chain(changed).chain(&mut self.range_reads) {
            key.insert_str(0, prefix);
        }
        self
    }

    /// Describes the transaction in a step of an anomaly.
    pub(crate) fn describe(&self) -> String {
        let conditions = self.conditions.iter().map(|one| match one {
            Condition::RangeVersion(range, _) => format!("if {range}* is unchanged"),
            Condition::CountAtMost(range, most) => format!("if {range}* has at most {most} keys"),
            Condition::Exists(key, true) => format!("if {key} exists"),
            Condition::Exists(key, false) => format!("if {key} is absent"),
            Condition::Equals(key, value) => format!("if {key} is {value}"),
            Condition::AtLeast(key, least) => format!("if {key} is at least {least}"),
            Condition::AtMost(key, most) => format!("if {key} is at most {most}"),
            Condition::SessionAlive(session) => format!("if session {session} is alive"),
        });
        let reads = self
            .range_reads
            .iter()
            .map(|range| format!("read {range}*"));
        let mutations = self.mutations.iter().map(|one| match one {
            Mutation::Put(key, value) => format!("{key}={value}"),
            Mutation::Delete(key) => format!("{key}=nil"),
            Mutation::Add(key, amount) => format!("add {amount} to {key}"),
            Mutation::DeleteRange(range) => format!("delete {range}*"),
            Mutation::PutInSession { key, value, .. } => format!("{key}={value} in the session"),
        });
        let id = self.id.map(|id| format!("under id {id:x}"));
        let parts: Vec<_> = conditions.chain(reads).chain(mutations).chain(id).collect();
        parts.join(", ")
    }
}

impl Results {
    /// Describes the results in a step of an anomaly.
    pub(crate) fn describe(&self) -> String {
        let state = if self.is_omitted { "omitted" } else { "ok" };
        let pages = self.pages.iter().map(Page::describe);
        let sums = self.sums.iter().map(|sum| format!("sum {sum}"));
        let deleted = self.deleted.iter().map(|count| format!("{count} deleted"));
        let parts = [state.to_owned()].into_iter().chain(pages).chain(sums);
        parts.chain(deleted).collect::<Vec<_>>().join(", ")
    }
}

impl Page {
    /// Removes `prefix` from each key that has it.
    pub(crate) fn strip_prefix(&mut self, prefix: &str) {
        let keys = self.entries.iter_mut().map(|(key, _)| key);
        for key in keys.chain(&mut self.next) {
            if key.starts_with(prefix) {
                key.drain(..prefix.len());
            }
        }
    }

    /// Describes the entries in a step of an anomaly.
    pub(crate) fn describe(&self) -> String {
        let entries = self.entries.iter();
        let entries: Vec<_> = entries
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        format!("[{}]", entries.join(" "))
    }
}
