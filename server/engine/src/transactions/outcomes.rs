//! The decisions of a home: one record per transaction.
//!
//! | record | after `Commit` | after `Resolve` of an attempt | after `Resolve` of the transaction |
//! |---|---|---|---|
//! | none | committed; aborted if a check fails | undecided, with that attempt aborted | aborted |
//! | undecided | as none, but aborted attempts stay aborted | that attempt is aborted too | aborted |
//! | committed | unchanged | unchanged | unchanged |
//! | aborted | unchanged | unchanged | unchanged |
//!
//! A record is removed once nothing depends on it. Its attempts have expired by log time, so that
//! no late `Commit` is accepted. Every participant has finalized, so that none will ask. The client
//! has acknowledged the outcome, or its retention has ended.
//!
//! A new record needs [room](NodeRoom). Without it, new transactions with a client's id are refused, but no
//! retained outcome is lost. Other requests keep working (I15): each record is admitted by the time for which it will
//! stay, its [`Lifetime`].
//!
//! The commands of older logs and clusters tell no room. The shard's own budget admits their records, with a reserve
//! beyond it for the shorter lifetimes.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Excluded, Unbounded},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use trandb_common::{
    Partitioning,
    limits::{OUTCOME_KEPT, OUTCOME_RESERVE_BYTES},
};

use crate::{
    AttemptId, Digest, Failure, HomeDecision, LogTime, NodeRoom, OutcomeNote, PartResults,
    PartVersions, Refusal, RetainedRoom, ShardId, Share, ShortLivedRoom, Slot, TransactionId,
    TransactionStatus, UnfinalizedCommit, VersionedValue,
    commands::extension::results_bytes,
    store::undo_log::{MemorySize, SnapshotHandle, UndoLog},
};

/// Memory of a record, in bytes: its share of the nodes of three maps.
const RECORD_BYTES: u64 = 320;
/// Additional memory of each part of a committed transaction and each aborted attempt of an
/// undecided one, in bytes.
const ITEM_BYTES: u64 = 64;

/// The memory of the record of a committed transaction, in bytes. `participants` does not include
/// the home.
pub(crate) fn record_bytes(participants: usize) -> u64 {
    RECORD_BYTES + ITEM_BYTES * (2 * participants as u64 + 1)
}

/// The time for which a new record will stay. It determines the memory that the record may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lifetime {
    /// [`OUTCOME_KEPT`], for a transaction with a client's id.
    Retained,
    /// The lifetime of an abort by id, equal to that of a retained outcome. These aborts have a separate budget, so
    /// that clients can settle unknown outcomes while the outcome budget is full.
    AbortedById,
    /// Until its attempts expire.
    Short,
    /// Like `Short`, for a commit that sets no value. Such commits get more room, so that clients can delete keys when
    /// memory is full.
    ShortDelete,
}

impl Lifetime {
    /// The lifetime of the outcome of a transaction.
    pub(crate) fn of_outcome(is_retained: bool) -> Self {
        if is_retained {
            Self::Retained
        } else {
            Self::Short
        }
    }
}

/// The decision about a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum State {
    /// Undecided. Contains the aborted attempts with their expiries.
    Undecided(BTreeMap<AttemptId, LogTime>),
    Committed {
        digest: Digest,
        attempt: AttemptId,
        versions: Vec<PartVersions>,
        /// The participants that have not confirmed their finalize.
        unfinalized: BTreeSet<ShardId>,
        committed_at: LogTime,
    },
    /// Aborted permanently.
    Aborted {
        /// `None` if the transaction was aborted by id, without knowledge of its body.
        digest: Option<Digest>,
        /// A part of the record's note.
        #[serde(skip)]
        failure: Option<Box<Failure>>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Record {
    state: State,
    /// Commands of any attempt are refused once log time is later.
    expires: LogTime,
    /// The end of the retention for the client.
    retained_until: LogTime,
    /// The result of an update. A snapshot has it beside the record.
    #[serde(skip)]
    pub(crate) result: Option<Box<VersionedValue>>,
    /// The results of all shards, if they are retained. A snapshot has them beside the record.
    #[serde(skip)]
    pub(crate) results: Option<Arc<[PartResults]>>,
    /// A part of the record's note, if it has one. A snapshot has the note beside the record.
    #[serde(skip)]
    home: Option<Slot>,
}

impl Record {
    /// The note that the record has kept.
    pub(crate) fn note(&self) -> Option<OutcomeNote> {
        let failure = match &self.state {
            State::Aborted { failure, .. } => failure.as_deref().cloned(),
            _ => None,
        };
        let home = self.home?;
        Some(OutcomeNote { home, failure })
    }

    pub(crate) fn set_note(&mut self, note: OutcomeNote) {
        self.home = Some(note.home);
        if let State::Aborted { failure, .. } = &mut self.state {
            *failure = note.failure.map(Box::new);
        }
    }

    fn retain(&mut self, clock: LogTime) {
        self.retained_until = clock.after(OUTCOME_KEPT);
    }

    /// Whether a client may send the transaction again, and `share` may then be its home.
    pub(crate) fn may_belong_to(&self, share: Share, partitioning: &Partitioning) -> bool {
        self.is_of_client() && !self.has_home_outside(share, partitioning)
    }

    /// Whether the record is retained for a home outside `share`.
    pub(crate) fn has_left(&self, share: Share, partitioning: &Partitioning) -> bool {
        self.retained_until != LogTime::default() && self.has_home_outside(share, partitioning)
    }

    fn unpartitioned_bytes(&self) -> u64 {
        let slot = self.home.filter(|home| !home.is_partitioned());
        slot.map_or(0, |_| self.bytes())
    }

    fn has_home_outside(&self, share: Share, partitioning: &Partitioning) -> bool {
        self.home
            .is_some_and(|home| share.contains_slot(home, partitioning) == Some(false))
    }

    /// Whether the transaction is decided, and a client may send it again.
    fn is_of_client(&self) -> bool {
        match self.state {
            State::Undecided(_) => false,
            State::Committed { digest, .. } => digest != Digest::NONE,
            State::Aborted { digest, .. } => digest != Some(Digest::NONE),
        }
    }

    /// The time after which the record may be removed; `None` while a participant has to finalize.
    fn removable_after(&self) -> Option<LogTime> {
        match &self.state {
            State::Committed { unfinalized, .. } if !unfinalized.is_empty() => None,
            _ => Some(self.expires.max(self.retained_until)),
        }
    }
}

impl MemorySize for Record {
    fn bytes(&self) -> u64 {
        let items = match &self.state {
            State::Undecided(aborted) => aborted.len(),
            State::Committed {
                versions,
                unfinalized,
                ..
            } => versions.len() + unfinalized.len() + usize::from(self.result.is_some()),
            State::Aborted { failure, .. } => {
                return RECORD_BYTES + failure.as_deref().map_or(0, Failure::bytes);
            }
        };
        RECORD_BYTES + ITEM_BYTES * items as u64 + self.results.as_deref().map_or(0, results_bytes)
    }
}

/// The memory of some records by their kind, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Sizes {
    /// Aborts by id.
    pub(crate) aborts: u64,
    /// The other outcomes of transactions with a client's id, if they have a note.
    pub(crate) noted: u64,
    /// The outcomes of transactions with a client's id that lack a note, except aborts by id.
    pub(crate) unnoted: u64,
    /// All other records.
    pub(crate) short_lived: u64,
    /// The part of `noted` whose slots were made without partitions.
    pub(crate) unpartitioned: u64,
}

impl Sizes {
    fn of_kind(&mut self, record: &Record) -> &mut u64 {
        match record.state {
            State::Aborted { digest: None, .. } => &mut self.aborts,
            _ if !record.is_of_client() => &mut self.short_lived,
            _ if record.home.is_some() => &mut self.noted,
            _ => &mut self.unnoted,
        }
    }

    fn add(&mut self, record: &Record) {
        *self.of_kind(record) += record.bytes();
        self.unpartitioned += record.unpartitioned_bytes();
    }

    fn subtract(&mut self, record: &Record) {
        *self.of_kind(record) -= record.bytes();
        self.unpartitioned -= record.unpartitioned_bytes();
    }
}

/// A commit to record.
pub(crate) struct NewCommit {
    pub(crate) transaction: TransactionId,
    pub(crate) retain_outcome: bool,
    pub(crate) digest: Digest,
    pub(crate) attempt: AttemptId,
    pub(crate) expires: LogTime,
    /// The versions of the writes, the home's first.
    pub(crate) versions: Vec<PartVersions>,
    /// The result that a repeated `Commit` gets.
    pub(crate) result: Option<Box<VersionedValue>>,
    /// The slot in the command's note, if it has a note.
    pub(crate) home: Option<Slot>,
}

/// The records of one home.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Outcomes {
    /// Boxed, because random ids land in the middle of a node, and the records behind them would have to move.
    records: BTreeMap<TransactionId, Box<Record>>,
    undo_log: UndoLog<TransactionId, Record>,
    /// The removable records by the time of their removal.
    by_expiry: BTreeSet<(LogTime, TransactionId)>,
    /// The committed transactions that participants still have to finalize.
    unfinalized: BTreeSet<TransactionId>,
    sizes: Sizes,
    budget: u64,
    /// The room of the command that is being applied.
    pub(crate) room: Option<NodeRoom>,
}

impl Outcomes {
    /// Creates an empty table with a `budget` in bytes.
    pub(crate) fn new(budget: u64) -> Self {
        Self {
            records: BTreeMap::new(),
            undo_log: UndoLog::default(),
            by_expiry: BTreeSet::new(),
            unfinalized: BTreeSet::new(),
            sizes: Sizes::default(),
            budget,
            room: None,
        }
    }

    /// All records: together with the budget the complete state.
    pub(crate) fn records(&self) -> &BTreeMap<TransactionId, Box<Record>> {
        &self.records
    }

    /// The budget in bytes.
    pub(crate) fn budget(&self) -> u64 {
        self.budget
    }

    /// Changes the budget. Records beyond a smaller one stay until they expire.
    pub(crate) fn set_budget(&mut self, budget: u64) {
        self.budget = budget;
    }

    /// Starts recording before-images for the snapshot `handle`.
    pub(crate) fn begin_snapshot(&mut self, handle: &SnapshotHandle) {
        self.undo_log.begin_snapshot(handle);
    }

    /// Stops recording before-images and drops them.
    pub(crate) fn end_snapshot(&mut self) {
        self.undo_log.end_snapshot();
    }

    /// The memory of the before-images, in bytes. It does not count towards the budget, which must
    /// be equal on all replicas.
    pub(crate) fn undo_bytes(&self) -> u64 {
        self.undo_log.bytes()
    }

    /// The records after `after` as they were when the snapshot began. Returns `None` if a newer
    /// snapshot has replaced it.
    pub(crate) fn iter_at_snapshot(
        &self,
        handle: &SnapshotHandle,
        after: Option<&TransactionId>,
    ) -> Option<impl Iterator<Item = (&TransactionId, &Record)>> {
        let now = self.records_after(after.copied());
        self.undo_log.iter_at_snapshot(handle, after, now, |id| id)
    }

    /// The memory of the records, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        let sizes = self.sizes;
        sizes.aborts + sizes.noted + sizes.unnoted + sizes.short_lived
    }

    /// The memory of the records by their kind.
    pub(crate) fn sizes(&self) -> Sizes {
        self.sizes
    }

    /// Whether `bytes` more fit, for a record with this lifetime.
    pub(crate) fn has_room(&self, bytes: u64, lifetime: Lifetime) -> bool {
        if let Some(room) = self.room {
            return match lifetime {
                Lifetime::Retained => room.retained >= RetainedRoom::Outcomes,
                Lifetime::AbortedById => room.aborts,
                Lifetime::Short => room.short_lived == ShortLivedRoom::All,
                Lifetime::ShortDelete => room.short_lived >= ShortLivedRoom::Deletes,
            };
        }
        let reserve = match lifetime {
            Lifetime::Retained => 0,
            Lifetime::AbortedById => OUTCOME_RESERVE_BYTES / 4,
            Lifetime::Short | Lifetime::ShortDelete => OUTCOME_RESERVE_BYTES,
        };
        self.bytes() + bytes <= self.budget + reserve
    }

    /// Whether `bytes` of results fit. They use only half of the budget, so that the outcomes themselves, which are
    /// a promise, keep the other half.
    pub(crate) fn has_room_for_results(&self, bytes: u64) -> bool {
        match self.room {
            Some(room) => room.retained == RetainedRoom::Results,
            None => self.bytes() + bytes <= self.budget / 2,
        }
    }

    /// The existing decision about `attempt`, if any (I1: the first decision stays). Keeps the
    /// record at least until `expires`.
    ///
    /// An attempt with another body than the transaction's can never commit: first the record
    /// prevents it, and the record is kept until the attempt has expired.
    ///
    /// # Errors
    ///
    /// The transaction with this id has another `digest`.
    pub(crate) fn decision(
        &mut self,
        transaction: TransactionId,
        attempt: Option<AttemptId>,
        digest: Option<Digest>,
        expires: LogTime,
    ) -> Result<Option<HomeDecision>, Refusal> {
        let Some(record) = self.records.get(&transaction) else {
            return Ok(None);
        };
        let (known, decided) = match &record.state {
            State::Undecided(aborted) => {
                let aborted = attempt.is_some_and(|attempt| aborted.contains_key(&attempt));
                return Ok(aborted.then_some(HomeDecision::AttemptAborted));
            }
            State::Committed {
                digest,
                attempt,
                versions,
                ..
            } => (
                Some(*digest),
                HomeDecision::Committed {
                    attempt: *attempt,
                    versions: versions.clone(),
                    reads: record.result.clone().map(|result| vec![Some(*result)]),
                },
            ),
            State::Aborted { digest, .. } => {
                (*digest, HomeDecision::Aborted { failed: Vec::new() })
            }
        };
        self.update(transaction, |record| {
            record.expires = record.expires.max(expires);
        });
        match (known, digest) {
            (Some(known), Some(given)) if known != given => Err(Refusal::IdReused),
            _ => Ok(Some(decided)),
        }
    }

    /// Records a commit. The transaction must be undecided.
    pub(crate) fn record_commit(&mut self, commit: NewCommit, clock: LogTime) {
        let participants = commit.versions.iter().skip(1);
        let state = State::Committed {
            digest: commit.digest,
            attempt: commit.attempt,
            unfinalized: participants.map(|part| part.shard).collect(),
            versions: commit.versions,
            committed_at: clock,
        };
        self.set_state(commit.transaction, state, commit.expires, |record| {
            (record.result, record.home) = (commit.result, commit.home);
            if commit.retain_outcome {
                record.retain(clock);
            }
        });
    }

    /// Adds the results of all shards to the record of a commit.
    pub(crate) fn set_results(&mut self, transaction: TransactionId, results: Arc<[PartResults]>) {
        self.update(transaction, |record| record.results = Some(results));
    }

    /// The retained results of a committed transaction.
    pub(crate) fn results(&self, transaction: TransactionId) -> Option<&Arc<[PartResults]>> {
        self.records.get(&transaction)?.results.as_ref()
    }

    /// Adds a note to the record of a decision.
    pub(crate) fn set_note(&mut self, transaction: TransactionId, note: OutcomeNote) {
        self.update(transaction, |record| record.set_note(note));
    }

    /// The reason why a transaction was aborted, if the record tells it.
    pub(crate) fn failure(&self, transaction: TransactionId) -> Option<Failure> {
        match &self.records.get(&transaction)?.state {
            State::Aborted { digest: None, .. } => Some(Failure::default()),
            State::Aborted { failure, .. } => failure.as_deref().cloned(),
            _ => None,
        }
    }

    /// Records a permanent abort. The transaction must be undecided.
    pub(crate) fn record_abort(
        &mut self,
        transaction: TransactionId,
        digest: Option<Digest>,
        retain_outcome: bool,
        expires: LogTime,
        clock: LogTime,
    ) {
        let state = State::Aborted {
            digest,
            failure: None,
        };
        self.set_state(transaction, state, expires, |record| {
            if retain_outcome {
                record.retain(clock);
            }
        });
    }

    /// Records the abort of one attempt. The transaction must be undecided.
    pub(crate) fn record_aborted_attempt(
        &mut self,
        transaction: TransactionId,
        attempt: AttemptId,
        expires: LogTime,
        clock: LogTime,
    ) {
        let mut aborted = match self.records.get(&transaction).map(|r| &r.state) {
            Some(State::Undecided(aborted)) => aborted.clone(),
            _ => BTreeMap::new(),
        };
        aborted.retain(|_, expires| *expires >= clock);
        aborted.insert(attempt, expires);
        self.set_state(transaction, State::Undecided(aborted), expires, |_| ());
    }

    /// Records that a participant has finalized.
    pub(crate) fn mark_finalized(
        &mut self,
        transaction: TransactionId,
        by: AttemptId,
        shard: ShardId,
    ) {
        self.update(transaction, |record| {
            if let State::Committed {
                attempt,
                unfinalized,
                ..
            } = &mut record.state
                && *attempt == by
            {
                unfinalized.remove(&shard);
            }
        });
    }

    /// Records that the client has received the outcome. Returns `false` if there is no outcome to acknowledge.
    pub(crate) fn mark_acknowledged(&mut self, transaction: TransactionId) -> bool {
        let mut is_decided = false;
        self.update(transaction, |record| {
            is_decided = !matches!(record.state, State::Undecided(_));
            if is_decided {
                record.retained_until = LogTime::default();
            }
        });
        is_decided
    }

    /// Removes up to `count` records that are no longer needed.
    pub(crate) fn remove_expired(&mut self, clock: LogTime, count: usize) {
        for _ in 0..count {
            match self.by_expiry.first().copied() {
                Some((due, transaction)) if due < clock => self.remove(transaction),
                _ => return,
            }
        }
    }

    /// Removes a record, if it exists.
    pub(crate) fn remove(&mut self, transaction: TransactionId) {
        let Some(record) = self.records.remove(&transaction) else {
            return;
        };
        match record.removable_after() {
            Some(due) => self.by_expiry.remove(&(due, transaction)),
            None => self.unfinalized.remove(&transaction),
        };
        self.sizes.subtract(&record);
        self.undo_log.record(&transaction, || Some(*record));
        self.undo_log.note_removal(&transaction);
    }

    /// The records after `after`, ascending by id.
    pub(crate) fn records_after(
        &self,
        after: Option<TransactionId>,
    ) -> impl Iterator<Item = (&TransactionId, &Record)> {
        self.records
            .range((after.map_or(Unbounded, Excluded), Unbounded))
            .map(|(transaction, record)| (transaction, &**record))
    }

    /// The record that the child of a split needs of a transaction. Attempts keep their home, so their aborts and
    /// their participants are no part of it.
    pub(crate) fn copy_for_child(
        &self,
        transaction: TransactionId,
        child: Share,
        partitioning: &Partitioning,
    ) -> Option<Record> {
        let mut record = self
            .records
            .get(&transaction)
            .filter(|it| it.may_belong_to(child, partitioning))?
            .as_ref()
            .clone();
        if let State::Committed { unfinalized, .. } = &mut record.state {
            unfinalized.clear();
        }
        Some(record)
    }

    /// The status of a transaction, if there is a record.
    pub(crate) fn status(&self, transaction: TransactionId) -> Option<TransactionStatus> {
        Some(match self.records.get(&transaction)?.state {
            State::Undecided(_) => TransactionStatus::InProgress,
            State::Committed { .. } => TransactionStatus::Committed,
            State::Aborted {
                digest: Some(_), ..
            } => TransactionStatus::Aborted,
            State::Aborted { digest: None, .. } => TransactionStatus::AbortedById,
        })
    }

    /// Whether the transaction is committed or permanently aborted.
    pub(crate) fn is_decided(&self, transaction: TransactionId) -> bool {
        let record = self.records.get(&transaction);
        record.is_some_and(|record| !matches!(record.state, State::Undecided(_)))
    }

    /// The transactions committed at `not_after` or earlier that participants still have to
    /// finalize.
    pub(crate) fn unfinalized(
        &self,
        not_after: LogTime,
    ) -> impl Iterator<Item = UnfinalizedCommit> {
        self.unfinalized.iter().filter_map(move |transaction| {
            let record = self.records.get(transaction)?;
            let State::Committed {
                attempt,
                unfinalized,
                committed_at,
                ..
            } = &record.state
            else {
                return None;
            };
            (*committed_at <= not_after).then(|| UnfinalizedCommit {
                transaction: *transaction,
                attempt: *attempt,
                expires: record.expires,
                shards: unfinalized.iter().copied().collect(),
            })
        })
    }

    /// Sets the state of the transaction's record, and creates the record if necessary. `complete` sets the other fields
    /// before the record is indexed.
    fn set_state(
        &mut self,
        transaction: TransactionId,
        state: State,
        expires: LogTime,
        complete: impl FnOnce(&mut Record),
    ) {
        if self.records.contains_key(&transaction) {
            self.update(transaction, |record| {
                record.state = state;
                record.expires = record.expires.max(expires);
                complete(record);
            });
            return;
        }
        let mut record = Record {
            state,
            expires,
            retained_until: LogTime::default(),
            result: None,
            results: None,
            home: None,
        };
        complete(&mut record);
        self.insert(transaction, record);
    }

    /// Adds a record. The transaction must have none.
    pub(crate) fn insert(&mut self, transaction: TransactionId, record: Record) {
        self.undo_log.record(&transaction, || None);
        self.sizes.add(&record);
        match record.removable_after() {
            Some(due) => self.by_expiry.insert((due, transaction)),
            None => self.unfinalized.insert(transaction),
        };
        self.records.insert(transaction, Box::new(record));
    }

    /// Changes a record, if it exists, and updates everything derived from it.
    fn update(&mut self, transaction: TransactionId, change: impl FnOnce(&mut Record)) {
        let Some(record) = self.records.get_mut(&transaction) else {
            return;
        };
        self.undo_log
            .record(&transaction, || Some(Record::clone(record)));
        let due = record.removable_after();
        self.sizes.subtract(record);
        change(record);
        self.sizes.add(record);
        let now_due = record.removable_after();
        if now_due == due {
            return;
        }
        match due {
            Some(due) => self.by_expiry.remove(&(due, transaction)),
            None => self.unfinalized.remove(&transaction),
        };
        match now_due {
            Some(due) => self.by_expiry.insert((due, transaction)),
            None => self.unfinalized.insert(transaction),
        };
    }
}

#[cfg(test)]
mod tests;
