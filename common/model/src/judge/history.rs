//! The record of a run.

use std::{fmt, range::Range, time::Duration};

use crate::{
    api::{Change, Key, Reply, Request, Row, WatchRequest},
    spec::{Now, SizeLimits, Tolerance},
};

/// A moment of a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    /// The time since the beginning of the run.
    pub time: Duration,
    /// Orders moments of equal time.
    pub tick: u64,
}

/// The conditions of a run, which decide what the server may do.
#[derive(Debug, Clone, Copy, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent conditions")]
pub struct Environment {
    /// The errors of the server's time.
    pub tolerance: Tolerance,
    /// In a cluster the events of unrelated writes need not have the order of real time.
    pub is_cluster: bool,
    /// The watch of a partition may order concurrent transactions differently from other watches.
    pub has_partitions: bool,
    /// Whether nodes or shards may fail or be slow.
    pub has_faults: bool,
    /// The period in which the server must absorb the faults. They may not make a call of this period fail or hang.
    pub calm: Range<Duration>,
    /// Whether a process may restart, and so lose what it has in memory only.
    pub has_restarts: bool,
    /// Whether the shards may split.
    pub has_resharding: bool,
    /// Whether a page with values may end before its limit.
    pub has_short_pages: bool,
    /// Whether the budgets are so small that they may fill.
    pub has_small_budgets: bool,
    /// Whether the snapshots may reach their limit.
    pub has_few_snapshots: bool,
    /// Whether results may be too large to be retained.
    pub has_large_results: bool,
    /// Whether even small results may be too large to be retained.
    pub retains_few_results: bool,
    /// Whether a disk may be full.
    pub has_full_disks: bool,
    /// Whether the server may drop changes that a watch still needs.
    pub may_drop_changes: bool,
    /// Whether an earlier run has used the keys. An old replica may still show them.
    pub has_earlier_run: bool,
    /// The time for which one shard of a single server is down.
    pub outage: Duration,
    /// The most by which the reported age of a stale read is too low. `None` if there is no bound.
    pub age_error: Option<Duration>,
    /// The longest time for which the memory that a write needs may depend on a value that was replaced. `None` if
    /// there is no bound.
    pub memory_lag: Option<Duration>,
    /// The limits of sizes.
    pub limits: SizeLimits,
}

impl Environment {
    /// Whether the server must absorb all faults at this time.
    pub fn is_calm_at(&self, time: Duration) -> bool {
        !self.has_faults || self.calm.contains(&time)
    }

    /// Whether each acknowledgement must reach its outcome. In a cluster, a split may have copied that outcome before.
    pub fn delivers_acknowledgements(&self) -> bool {
        !self.is_cluster && self.is_calm_at(Duration::ZERO)
    }
}

/// One request and its reply.
#[derive(Debug, Clone)]
pub struct Record {
    /// The request.
    pub request: Request,
    /// The reply.
    pub reply: Reply,
    /// When the request was sent.
    pub invoked: Moment,
    /// When the reply arrived, or the client gave up.
    pub completed: Moment,
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (from, to) = (self.invoked.time, self.completed.time);
        let (call, reply) = (
            format!("{:?}", self.request.call),
            format!("{:?}", self.reply),
        );
        let token = self.request.token.map_or("no token", |token| token.name);
        write!(
            f,
            "{from:?} to {to:?}, {token}: {call:.700} -> {reply:.900}"
        )
    }
}

/// The changes of one transaction.
#[derive(Debug, Clone)]
pub struct Event {
    /// When the watcher got it.
    pub arrived: Moment,
    /// The changes, in byte order of their keys.
    pub changes: Vec<Change>,
}

impl Event {
    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.changes.iter().map(|change| &change.row.key)
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "event at {:?}: {:.700}",
            self.arrived.time,
            format!("{:?}", self.changes)
        )
    }
}

/// A watch that was followed until the end of the run.
#[derive(Debug, Clone)]
pub struct Watch {
    /// The request.
    pub request: WatchRequest,
    /// When the request was sent.
    pub invoked: Moment,
    /// When the watch was ready, or had all present keys.
    pub begun: Moment,
    /// The present keys of an initial watch.
    pub present: Vec<Row>,
    /// The changes of each event.
    pub events: Vec<Vec<Change>>,
}

impl fmt::Display for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (from, to, present) = (
            self.invoked.time,
            self.begun.time,
            format!("{:?}", self.present),
        );
        write!(
            f,
            "{from:?} to {to:?}: {:?} -> {present:.900}",
            self.request
        )
    }
}

/// The keys of a database that was restored from a continuous backup, or of a mirror that was promoted.
#[derive(Debug, Clone)]
pub struct Copied {
    /// The kind of the copy, for reports.
    pub name: &'static str,
    /// The copy has all writes that were acknowledged before this time.
    pub complete_until: Duration,
    /// The time at which the copy had been read.
    pub read_at: Duration,
    /// The keys, with their values and times to live.
    pub rows: Vec<Row>,
    /// A key that a client has written after the copy was complete. It is not compared.
    pub foreign_key: Option<Key>,
}

/// Everything that the clients of a run have seen. The keys of the run had no values at its beginning.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// The conditions of the run.
    pub environment: Environment,
    /// The calls.
    pub records: Vec<Record>,
    /// All changes of the run.
    pub events: Vec<Event>,
    /// Further watches.
    pub watches: Vec<Watch>,
    /// The copies that were made during the run.
    pub copies: Vec<Copied>,
}

impl History {
    /// The time of something that has happened between two moments.
    pub(super) fn between(&self, from: Moment, to: Moment) -> Now {
        Now {
            earliest: from.time,
            latest: to.time,
            tolerance: self.environment.tolerance,
        }
    }

    /// Each key that has ever had a value, at least once.
    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.events.iter().flat_map(Event::keys)
    }
}
