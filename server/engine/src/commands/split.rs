//! The commands of a split, in which a *parent* shard gives half of its keys to an empty *child*.
//!
//! One *run* of a split is driven from the parent's leader:
//!
//! | step | at | effect |
//! |---|---|---|
//! | [`Begin`](SplitCommand::Begin) | parent | ends all earlier runs |
//! | [`Clear`](SplitCommand::Clear) | child | drops what they have left |
//! | [`Import`](SplitCommand::Import) | child | takes all moving keys in pages, and then those that have changed meanwhile |
//! | [`Freeze`](SplitCommand::Freeze) | parent | bars new writers of these keys, and waits for the prepared ones |
//! | `Import` | child | takes the last changes; the child is complete |
//! | [`Decide`](SplitCommand::Decide) | parent | the commit point: the parent has given up the keys |
//! | [`Sweep`](SplitCommand::Sweep) | parent | deletes its *leftovers*, which no request sees any more |
//!
//! The child needs no word of the decision: nobody routes to it before learning the new [`Layout`](crate::Layout) from
//! the parent. A run may stop after any step. Its freeze then expires, and a later run starts over (I22).
//!
//! A sender with an outdated layout gets [`Refusal::Moved`](crate::Refusal::Moved) for a command. Reads are answered
//! from the keys that the shard has now, so their sender checks its layout afterwards.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use trandb_common::{Key, Partitioning, SessionId, Value, Version, claim::Claim};

use crate::{
    AttemptId, LogTime, OutcomeNote, PartResults, Share, Split, Stamp, TransactionId,
    VersionedValue, transactions::outcomes::Record,
};

/// A step of a split. Each may be repeated. A step of a run that has ended is [`Refused`](crate::Reply::Refused).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SplitCommand {
    /// Starts a run. Replies: [`Finalized`](crate::Reply::Finalized), or `Refused` if the shard has split already or
    /// has leftovers.
    Begin {
        /// The id of the run, which holds its freeze.
        attempt: AttemptId,
        /// The shares to reach.
        split: Split,
        /// The budget for outcomes of each shard afterwards, in bytes. A shard that needs more keeps more.
        outcome_budget: u64,
    },
    /// Empties the child for a run, a part at a time. Replies: [`Ack`](crate::Reply::Ack) once it is empty, otherwise
    /// [`Busy`](crate::Reply::Busy).
    Clear(Version),
    /// Applies the next page. Reply: [`Ack`](crate::Reply::Ack).
    Import(SplitPage),
    /// Freezes the moving keys. Replies: [`Ack`](crate::Reply::Ack) once they stand still, otherwise
    /// [`Busy`](crate::Reply::Busy).
    Freeze {
        /// The run.
        attempt: AttemptId,
        /// The shard thaws by itself once its log time is later.
        expires: LogTime,
        /// The proposer's time.
        now: LogTime,
    },
    /// Ends the freeze of a run. Reply: [`Finalized`](crate::Reply::Finalized).
    Thaw(AttemptId),
    /// Gives up the moving keys, if the freeze of the run still holds. Reply: [`Finalized`](crate::Reply::Finalized).
    Decide(AttemptId),
    /// Deletes some leftovers. Replies: [`Ack`](crate::Reply::Ack), or [`Busy`](crate::Reply::Busy) while a snapshot or
    /// a backup from before the split needs them.
    Sweep {
        /// The proposer's time.
        now: LogTime,
    },
    /// Tells a shard a share that is known to be decided. A child then takes no more pages, and a shard that has lost
    /// its split in a recovery has it again. Reply: [`Finalized`](crate::Reply::Finalized).
    Confirm(Share),
    /// Like [`Import`](Self::Import), with the notes of the page.
    ImportWithNotes(SplitPage, PageNotes),
    /// A [`Begin`](Self::Begin), a [`Clear`](Self::Clear) or a [`Confirm`](Self::Confirm) in a database with partitions.
    /// The shard adopts the patterns together with the step.
    Partitioned(Partitioning, Box<SplitCommand>),
    /// Like [`ImportWithNotes`](Self::ImportWithNotes), with the claims of the parent.
    ImportWithClaims(SplitPage, PageNotes, Vec<Claim>),
}

/// The parts of a page that its encoding lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PageNotes {
    pub(crate) outcomes: BTreeMap<TransactionId, OutcomeNote>,
    /// The sessions of the page that are [local](crate::SessionStep::OpenLocal) at the child.
    pub(crate) local_sessions: BTreeSet<SessionId>,
}

impl From<SplitPage> for SplitCommand {
    /// Converts the page into its import step. A page has notes only if the cluster supports them.
    fn from(mut page: SplitPage) -> Self {
        let claims = std::mem::take(&mut page.claims);
        match std::mem::take(&mut page.notes) {
            notes if !claims.is_empty() => Self::ImportWithClaims(page, notes, claims),
            notes if notes == PageNotes::default() => Self::Import(page),
            notes => Self::ImportWithNotes(page, notes),
        }
    }
}

/// The last step of a split that a shard has applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SplitStage {
    /// A parent has a run.
    Begun,
    /// A child has no page of its run.
    Cleared,
    /// A child has some pages.
    Copying,
    /// A parent has frozen its moving keys.
    Frozen,
    /// A child has all pages, but has not learned of the decision.
    Complete,
    /// A parent has decided, and has leftovers.
    Decided,
}

/// A part of the moving state. An item without content is deleted.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SplitPage {
    /// The version that the run has taken from its parent. Later runs have later ones.
    pub(crate) run: Version,
    /// The number of the run's earlier pages.
    pub(crate) number: u64,
    /// The parent's counter and times. The child goes on from them, so versions and deadlines need no translation.
    pub(crate) counter: u64,
    pub(crate) clock: LogTime,
    pub(crate) skipped_ms: Option<u64>,
    pub(crate) entries: Vec<(Key, Option<MovedEntry>)>,
    pub(crate) outcomes: Vec<(TransactionId, Option<MovedOutcome>)>,
    pub(crate) sessions: Vec<(SessionId, Option<LogTime>)>,
    /// The memory that the items take at most, in bytes.
    pub(crate) bytes: u64,
    /// Whether the scan of all entries goes on after the page.
    pub(crate) is_of_scan: bool,
    /// Whether the page has all that had changed when it was read.
    pub(crate) is_current: bool,
    pub(crate) handover: Option<Handover>,
    /// The notes, until the page becomes a command.
    #[serde(skip)]
    pub(crate) notes: PageNotes,
    /// The parent's claims, until the last page becomes a command.
    #[serde(skip)]
    pub(crate) claims: Vec<Claim>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct MovedEntry {
    pub(crate) value: Value,
    pub(crate) counter: u64,
    pub(crate) deadline: Option<LogTime>,
    pub(crate) session: Option<SessionId>,
}

/// A record with the results that its encoding lacks.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct MovedOutcome {
    pub(crate) record: Record,
    pub(crate) result: Option<Box<VersionedValue>>,
    pub(crate) results: Option<Arc<[PartResults]>>,
}

impl From<Record> for MovedOutcome {
    fn from(mut record: Record) -> Self {
        Self {
            result: record.result.take(),
            results: record.results.take(),
            record,
        }
    }
}

impl MovedOutcome {
    pub(crate) fn into_record(self, note: Option<OutcomeNote>) -> Record {
        let mut record = self.record;
        (record.result, record.results) = (self.result, self.results);
        if let Some(note) = note {
            record.set_note(note);
        }
        record
    }
}

/// The end of the last page.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Handover {
    pub(crate) attempt: AttemptId,
    pub(crate) split: Split,
    pub(crate) outcome_budget: u64,
    /// The state of the parent's change log.
    pub(crate) log_end: Stamp,
    pub(crate) log_expires: LogTime,
    pub(crate) logs_deadlines: bool,
    pub(crate) logs_fully: bool,
}

impl SplitCommand {
    /// Adds the patterns of the database to the step, if there are any.
    #[must_use]
    pub fn partitioned(self, partitioning: &Partitioning) -> Self {
        if partitioning.is_empty() {
            return self;
        }
        Self::Partitioned(partitioning.clone(), Box::new(self))
    }

    /// The time that the step carries. A child takes its time from its pages alone.
    pub fn time(&self) -> Option<LogTime> {
        match self {
            Self::Freeze { now, .. } | Self::Sweep { now } => Some(*now),
            _ => None,
        }
    }

    /// Whether a child has all its keys after this step.
    pub fn completes_child(&self) -> bool {
        match self {
            Self::Import(page)
            | Self::ImportWithNotes(page, _)
            | Self::ImportWithClaims(page, ..) => page.is_last(),
            Self::Confirm(_) => true,
            Self::Partitioned(_, step) => step.completes_child(),
            _ => false,
        }
    }

    /// An upper bound of the memory that the step adds to a shard, and of its encoded items, in bytes.
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Import(page)
            | Self::ImportWithNotes(page, _)
            | Self::ImportWithClaims(page, ..) => page.bytes,
            _ => 0,
        }
    }
}

impl SplitPage {
    /// Whether the page belongs to the scan of all entries, which the changes follow.
    pub fn is_of_scan(&self) -> bool {
        self.is_of_scan
    }

    /// Whether the child has caught up with this page, so that a freeze would be short.
    pub fn is_current(&self) -> bool {
        self.is_current
    }

    /// Whether the child is complete with this page.
    pub fn is_last(&self) -> bool {
        self.handover.is_some()
    }
}
