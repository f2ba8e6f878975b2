//! The limits that cut a page, end a batch, fill a queue, or bound a request.
//!
//! A server always has the [default](Limits::DEFAULT) of each. A simulation installs small [`Limits`] on its thread, so
//! that a few keys reach a second page or a full queue. All nodes of a simulation share that thread, so their replicas
//! decide alike.

use std::cell::Cell;

use trandb_common::limits::{
    ATTEMPTS_MAX, KEY_BYTES_MAX, LOCK_QUEUE_BYTES_MAX, RANGE_KEYS_MAX, RETAINED_RESULT_BYTES_MAX,
    SESSION_KEYS_MAX, SNAPSHOTS_MAX, TRANSACTION_BYTES_MAX, TRANSACTION_OPERATIONS_MAX,
    VALUE_BYTES_MAX,
};

/// The size that a result has beside its key and value, in bytes.
pub(crate) const ITEM_BYTES: u64 = 64;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

macro_rules! limits {
    ($($(#[$doc:meta])+ $name:ident = $default:expr,)+) => {
        /// One of the [`Limits`].
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
        pub enum Limit {
            $($(#[$doc])+ $name,)+
        }

        impl Limit {
            /// All limits.
            pub const ALL: &[Self] = &[$(Self::$name),+];
        }

        impl Limits {
            /// The limits of every server.
            #[expect(clippy::cast_possible_truncation, reason = "a few MiB")]
            pub const DEFAULT: Self = Self([$($default),+]);
        }
    };
}

limits! {
    /// The size of the value that an append leaves.
    AppendedValueBytes = VALUE_BYTES_MAX,
    /// The keys of one session in one shard.
    SessionKeys = SESSION_KEYS_MAX,
    /// The size of the results that are retained with an outcome.
    RetainedResultBytes = RETAINED_RESULT_BYTES_MAX as usize,
    /// The size of a page with values. It fits the largest key with the largest value.
    PageBytes = VALUE_BYTES_MAX + KEY_BYTES_MAX + ITEM_BYTES as usize,
    /// The keys that a shard returns beyond twice its share of a page, so that small pages are full too.
    PageSlackKeys = 16,
    /// The largest value in the outline of a page.
    OutlinedValueBytes = 4 * KIB,
    /// The entries that one part of a long count examines.
    CountPartEntries = 4096,
    /// The deadline changes that a shard remembers. An optimistic read retries if more happen while it runs.
    RetimedKeys = 64,
    /// The due keys that a transaction removes from its ranges in one command.
    DueKeys = TRANSACTION_OPERATIONS_MAX,
    /// The keys in the first command of a sweep. Their shard is locked for a fraction of a millisecond.
    FirstSweepKeys = 128,
    /// The expired attempts, and the expired outcomes, that one command removes.
    ExpiredRecords = 64,
    /// The memory of a shard's lock queue.
    LockQueueBytes = LOCK_QUEUE_BYTES_MAX as usize,
    /// The requests that wait at one gate. Further ones do not wait.
    GateWaiters = 256,
    /// The items of each kind that one round of the resolver takes from a shard.
    ResolveBatch = 256,
    /// The finalized parts that wait to be forgotten at one home.
    PendingForgets = 4096,
    /// The sessions that one process ends at the same time.
    SessionEndings = 64,
    /// The sessions in one request of the search for keys without a session.
    OrphanBatch = 1024,
    /// The sessions and keys after which a page of renewals ends.
    RenewalsPage = 2048,
    /// The usual memory of a page of a change log.
    ChangePageBytes = 128 * KIB,
    /// The latest records of a change log, among which a search begins. Most readers are that close to the end.
    RecentRecords = 64,
    /// The records that a feed publishes before watchers get the lock of the topics.
    PublishedRecords = 32,
    /// The memory for the events of all topics.
    TopicBytes = 8 * MIB,
    /// The topics in a feed's filter. A shard compares each changed key with all of them.
    FilterTopics = 8,
    /// The size at which a delivery to a watcher ends. Its last event may exceed it.
    DeliveryBytes = 16 * KIB,
    /// The output after which a watcher that catches up lets others have their turn.
    CatchUpBytes = 512 * KIB,
    /// The changes in an event of a full watch with several transactions.
    FullEventChanges = 256,
    /// The keys in the first event of an initial watch.
    FirstPresentKeys = 8,
    /// The entries that one command of a split examines or deletes. Their shard is locked for about a millisecond.
    SplitStepEntries = 1024,
    /// The memory at which a page of a split ends. Its last item may exceed it.
    SplitPageBytes = 512 * KIB,
    /// The size of a chunk in a snapshot file. Writes of the shard wait while one is copied.
    DiskChunkBytes = 64 * KIB,
    /// The size of the entries in one append message of Raft. A single entry may be larger.
    AppendBytes = MIB,
    /// The entries that a replica applies before waiting readers proceed.
    ApplyBatch = 64,
    /// The proposals in the queue of a group, and in one batch.
    Proposals = 4096,
    /// The size at which a batch of commands, or the response to a batch of reads, ends.
    BatchBytes = 256 * KIB,
    /// The keys of a range that a transaction deletes, or reads without a limit.
    RangeKeys = RANGE_KEYS_MAX,
    /// The size of all that one request reads. It fits a page.
    ReadBytes = TRANSACTION_BYTES_MAX,
    /// The prepared and finalized attempts of a shard.
    Attempts = ATTEMPTS_MAX,
    /// The views of a shard.
    Snapshots = SNAPSHOTS_MAX,
    /// The keys of the large sessions that a node deletes at the same time. A larger session is deleted alone.
    SessionDeletionKeys = 1024,
    /// The size of the records that a full watcher may read ahead without the shared memory.
    OwnReadAheadBytes = 512 * KIB,
    /// The size of a reply to another node that needs no room in the memory.
    SmallReplyBytes = 64 * KIB,
}

const COUNT: usize = Limit::ALL.len();

/// A value for each [`Limit`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits([usize; COUNT]);

thread_local! {
    static VALUES: Cell<[usize; COUNT]> = const { Cell::new(Limits::DEFAULT.0) };
    /// One bit for each limit that this thread has reached.
    static REACHED: Cell<u64> = const { Cell::new(0) };
}

const _: () = assert!(COUNT <= u64::BITS as usize);

impl Limits {
    /// The limits of this thread.
    pub fn current() -> Self {
        Self(VALUES.get())
    }

    /// Changes one limit.
    pub fn set(&mut self, limit: Limit, value: usize) {
        self.0[limit as usize] = value;
    }

    /// Runs `work` on this thread under these limits. Also returns the limits that it has reached.
    pub fn apply_to<R>(self, work: impl FnOnce() -> R) -> (R, Vec<Limit>) {
        let outer = (VALUES.replace(self.0), REACHED.take());
        let result = work();
        VALUES.set(outer.0);
        let reached = REACHED.replace(outer.1);
        let all = Limit::ALL.iter().copied();
        (result, all.filter(|it| reached & it.bit() != 0).collect())
    }
}

impl Limit {
    /// The value on this thread.
    #[inline]
    pub fn get(self) -> usize {
        VALUES.with(|values| values.as_array_of_cells()[self as usize].get())
    }

    /// Whether `amount` is at the limit or beyond it.
    #[inline]
    pub fn is_reached_by(self, amount: impl TryInto<usize>) -> bool {
        let is_reached = amount.try_into().unwrap_or(usize::MAX) >= self.get();
        if is_reached {
            self.note_reached();
        }
        is_reached
    }

    /// Whether `amount` is beyond the limit.
    #[inline]
    pub fn is_exceeded_by(self, amount: impl TryInto<usize>) -> bool {
        let amount = amount.try_into().unwrap_or(usize::MAX);
        amount > 0 && self.is_reached_by(amount - 1)
    }

    /// Takes as many items as the limit allows.
    pub fn take<T>(self, items: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
        let mut taken = 0_usize;
        items.into_iter().take(self.get()).inspect(move |_| {
            taken += 1;
            self.is_reached_by(taken);
        })
    }

    /// Records that the limit has ended something. A test fails if no simulation ever reaches it.
    #[cold]
    pub fn note_reached(self) {
        REACHED.set(REACHED.get() | self.bit());
    }

    fn bit(self) -> u64 {
        1 << self as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_limits_hold_only_for_their_work() {
        let mut limits = Limits::DEFAULT;
        limits.set(Limit::ApplyBatch, 2);
        limits.set(Limit::Proposals, 3);
        let work = || {
            assert!(!Limit::Proposals.is_reached_by(2) && !Limit::Proposals.is_exceeded_by(3));
            Limit::ApplyBatch.take(0..9).count()
        };
        assert_eq!(limits.apply_to(work), (2, vec![Limit::ApplyBatch]));
        assert_eq!(Limits::current(), Limits::DEFAULT);
    }
}
