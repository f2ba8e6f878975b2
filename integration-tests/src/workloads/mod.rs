//! Workloads: the calls of simulated clients, as data.
//!
//! A [`Workload`] generates a [`Schedule`], which can be printed, stored, changed and run again.
//! Each workload is a file here and an entry in [`ALL`].
//!
//! Invariants: written values are unique ([`Content`]), so a read identifies its write. Nothing is
//! drawn while a schedule runs.

mod bank;
mod blind_writes;
mod compare_and_set;
pub mod content;
mod counted_together;
mod delivery;
mod hot_key;
mod large_values;
mod many_keys;
mod mixed;
mod put_delete_list;
mod registers;
mod table;
pub mod transaction;
mod write_skew;

use std::{collections::BTreeSet, ops::RangeInclusive};

use fastrand::Rng;
use serde::{Deserialize, Serialize};

pub use self::{
    content::Content,
    delivery::{Delivery, NetworkFault},
    transaction::{Style, Transaction, Write},
};

/// A generator of schedules.
#[derive(Debug)]
pub struct Workload {
    /// Name in commands and reports.
    pub name: &'static str,
    /// One-line description.
    pub about: &'static str,
    /// Kinds of calls that every sufficiently long run contains.
    pub functions: &'static [&'static str],
    /// Whether the workload contains transactions. All of its operations are then checked together.
    pub transactional: bool,
    /// Range of the number of clients.
    pub clients: RangeInclusive<usize>,
    /// Range of the number of steps per client.
    pub steps: RangeInclusive<usize>,
    /// Creates the generator for one run.
    pub generator: fn(&mut Rng) -> CallGenerator,
}

/// Generates the call of a step.
pub type CallGenerator = Box<dyn FnMut(&mut Rng, StepId) -> Call>;

/// Position of a step in a schedule.
#[derive(Debug, Clone, Copy)]
pub struct StepId {
    /// Client, from 0.
    pub client: usize,
    /// Step of the client, from 0.
    pub step: usize,
}

impl StepId {
    /// Whether the client's plain writes have transaction ids, which makes them safe to retry. True
    /// for every other client of workloads with `transactions`, otherwise for every fourth.
    pub fn writes_with_ids(self, transactions: bool) -> bool {
        self.client % (if transactions { 2 } else { 4 }) == 1
    }
}

/// All workloads.
pub const ALL: &[&Workload] = &[
    &registers::REGISTERS,
    &compare_and_set::COMPARE_AND_SET,
    &put_delete_list::PUT_DELETE_LIST,
    &large_values::LARGE_VALUES,
    &hot_key::HOT_KEY,
    &many_keys::MANY_KEYS,
    &bank::BANK,
    &write_skew::WRITE_SKEW,
    &blind_writes::BLIND_WRITES,
    &counted_together::COUNTED_TOGETHER,
    &mixed::MIXED,
];

/// Returns the workload with this name.
pub fn by_name(name: &str) -> &'static Workload {
    let found = ALL.iter().find(|workload| workload.name == name);
    found.unwrap_or_else(|| panic!("unknown workload {name:?}"))
}

/// Calls of all clients in a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// Plans of the clients.
    pub clients: Vec<ClientPlan>,
}

/// Steps of a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientPlan {
    /// Timeout of a call, in milliseconds.
    pub timeout_ms: u64,
    /// Whether plain writes have transaction ids, which makes them safe to retry.
    #[serde(default)]
    pub writes_with_ids: bool,
    /// Steps in order.
    pub steps: Vec<Step>,
}

/// A pause followed by a call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// Pause before the call, in milliseconds.
    pub think_ms: u32,
    /// Call to make.
    pub call: Call,
    /// Network delays and fault of the call's first request.
    pub delivery: Delivery,
}

/// A call of the client library.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Call {
    /// Reads a key.
    Get {
        /// Key.
        key: String,
    },
    /// Reads a key's version and size.
    Stat {
        /// Key.
        key: String,
    },
    /// Writes a key.
    Put {
        /// Key.
        key: String,
        /// Value to write.
        content: Content,
        /// Condition for the write.
        condition: Condition,
    },
    /// Deletes a key.
    Delete {
        /// Key.
        key: String,
        /// Condition for the delete.
        condition: Condition,
    },
    /// Lists all pages of a range.
    List {
        /// Common prefix of the keys.
        prefix: String,
        /// Keys per page.
        limit: usize,
    },
    /// Reads several keys atomically.
    GetMany {
        /// Two or more distinct keys.
        keys: Vec<String>,
    },
    /// Executes a transaction.
    Transaction(Transaction),
}

/// Condition of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// No condition.
    None,
    /// The key is absent.
    Absent,
    /// The key has the version that the client saw last, or is absent if it saw none.
    LastSeen,
}

impl Call {
    /// Name of the call in histories.
    pub fn function(&self) -> &'static str {
        match self {
            Self::Get { .. } => "get",
            Self::Stat { .. } => "stat",
            Self::Put { .. } => "put",
            Self::Delete { .. } => "delete",
            Self::List { .. } => "list",
            Self::GetMany { .. } => "get-many",
            Self::Transaction(_) => "transaction",
        }
    }

    /// Returns all keys that the call names.
    pub fn keys(&self) -> Vec<&str> {
        match self {
            Self::Get { key }
            | Self::Stat { key }
            | Self::Put { key, .. }
            | Self::Delete { key, .. } => vec![key],
            Self::List { .. } => Vec::new(),
            Self::GetMany { keys } => keys.iter().map(String::as_str).collect(),
            Self::Transaction(transaction) => transaction.keys().collect(),
        }
    }

    /// Changes the call's key. Used for shrinking.
    pub fn redirect_to(&mut self, other: &str) {
        match self {
            Self::Get { key }
            | Self::Stat { key }
            | Self::Put { key, .. }
            | Self::Delete { key, .. } => other.clone_into(key),
            Self::Transaction(transaction) => transaction.redirect_to(other),
            // A read of several keys needs distinct ones.
            Self::List { .. } | Self::GetMany { .. } => {}
        }
    }

    /// Returns the values to write.
    pub fn contents(&self) -> Vec<&Content> {
        match self {
            Self::Put { content, .. } => vec![content],
            Self::Transaction(transaction) => {
                let writes = transaction.writes.iter();
                writes.filter_map(|write| write.content.as_ref()).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns the values to write, for changing them.
    pub fn contents_mut(&mut self) -> Vec<&mut Content> {
        match self {
            Self::Put { content, .. } => vec![content],
            Self::Transaction(transaction) => {
                let writes = transaction.writes.iter_mut();
                writes.filter_map(|write| write.content.as_mut()).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Whether the call can modify data.
    pub fn is_write(&self) -> bool {
        match self {
            Self::Put { .. } | Self::Delete { .. } => true,
            Self::Transaction(transaction) => !transaction.writes.is_empty(),
            _ => false,
        }
    }

    /// Whether the request has a body that can be delayed or cut.
    pub fn has_body(&self) -> bool {
        !self.contents().is_empty()
    }
}

impl Schedule {
    /// Draws a schedule without delays and faults.
    pub fn draw(workload: &Workload, rng: &mut Rng) -> Self {
        let mut call = (workload.generator)(rng);
        let clients = rng.usize(workload.clients.clone());
        let clients = (0..clients).map(|client| {
            let steps = rng.usize(workload.steps.clone());
            let think_ms_max = *rng.choice(&[0, 1, 3, 20]).unwrap_or(&0);
            let steps = (0..steps).map(|step| Step {
                think_ms: rng.u32(0..=think_ms_max),
                call: call(rng, StepId { client, step }),
                delivery: Delivery::default(),
            });
            ClientPlan {
                timeout_ms: 10_000,
                writes_with_ids: StepId { client, step: 0 }.writes_with_ids(workload.transactional),
                steps: steps.collect(),
            }
        });
        Self {
            clients: clients.collect(),
        }
    }

    /// Iterates over the steps of all clients.
    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        self.clients.iter().flat_map(|client| &client.steps)
    }

    /// Returns all keys in the schedule.
    pub fn keys(&self) -> BTreeSet<String> {
        let keys = self.steps().flat_map(|step| step.call.keys());
        keys.map(str::to_owned).collect()
    }
}

/// Returns `count` keys.
fn numbered_keys(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("k{number}")).collect()
}

/// Draws distinct keys in random order, at most all of them.
fn sample_keys(rng: &mut Rng, keys: &[String], count: RangeInclusive<usize>) -> Vec<String> {
    let count = rng.usize(count).min(keys.len());
    let mut some = keys.to_vec();
    rng.shuffle(&mut some);
    some.truncate(count);
    some
}

/// Draws one key.
fn pick_key<'a>(rng: &mut Rng, keys: &'a [String]) -> &'a String {
    &keys[rng.usize(..keys.len())]
}
