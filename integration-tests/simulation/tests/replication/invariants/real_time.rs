//! Real time: a time to live and a retained outcome last at least as long as promised.
//!
//! The simulator's time is the real one. A promise counts from the moment at which its request was sent.
//! Leaders count with their monotonic clocks, so under drift a promise lasts as long as on the fastest clock.

use std::time::Duration;

use trandb_cluster::ids::Epoch;
use trandb_common::{Key, Version};
use trandb_engine::{ReadReply, Shard, ShardId, TransactionId, TransactionStatus};

/// Log time counts whole milliseconds.
const PRECISION: Duration = Duration::from_millis(1);

/// The keys of locks. All other keys of a run never expire.
pub(crate) const LOCKS: [&str; 3] = ["lock0", "lock1", "lock2"];

/// The key that the transactions with retained outcomes write.
pub(crate) const TRANSACTED: &str = "transacted";

/// Something that a shard has promised to keep.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kept {
    /// The value of a key with a time to live.
    Lock(Key),
    /// The outcome of a committed transaction.
    Outcome(TransactionId),
}

/// An acknowledged write, and the time until which its shard must keep it.
#[derive(Debug, Clone)]
pub(crate) struct Promise {
    pub(crate) kept: Kept,
    pub(crate) shard: ShardId,
    pub(crate) version: Version,
    pub(crate) until: Duration,
}

/// The promises of a run.
#[derive(Debug, Default)]
pub(crate) struct Promises(Vec<Promise>);

impl Promises {
    pub(crate) fn add(&mut self, promise: Promise) {
        self.0.push(promise);
    }

    /// Checks that a replica keeps all promises whose writes it has applied or inherited.
    pub(crate) fn check(
        &self,
        (id, epoch): (ShardId, Epoch),
        shard: &Shard,
        now: Duration,
    ) -> Result<(), String> {
        let promises = self.0.iter().filter(|promise| promise.binds(id, shard));
        let mut binding = promises.filter(|promise| {
            let Version { counter, .. } = promise.version;
            now + PRECISION < promise.until
                && epoch.0 >= promise.version.epoch
                && shard.counter() >= counter
        });
        match binding.find(|promise| !promise.is_kept_by(shard)) {
            Some(Promise { kept, until, .. }) => Err(format!(
                "{kept:?} was promised until {until:?}, and is gone at {now:?}"
            )),
            None => Ok(()),
        }
    }
}

impl Promise {
    /// Whether the shard has made the promise, or has split off since, and still has its key.
    fn binds(&self, id: ShardId, shard: &Shard) -> bool {
        let Some(share) = shard.share() else {
            return id == self.shard;
        };
        let key = match &self.kept {
            Kept::Lock(key) => key.clone(),
            Kept::Outcome(_) => Key::new(TRANSACTED).expect("legal"),
        };
        id >= self.shard && key.shard(share.modulus) == id.0
    }

    fn is_kept_by(&self, shard: &Shard) -> bool {
        match &self.kept {
            Kept::Lock(key) => matches!(
                shard.read(key),
                ReadReply::Expiring(found, _) if found.version.counter == self.version.counter
            ),
            Kept::Outcome(id) => {
                shard.transaction_status(*id) == Some(TransactionStatus::Committed)
            }
        }
    }
}

/// The number of keys of [`LOCKS`] and [`TRANSACTED`] that have a value.
pub(crate) fn count_keys(shard: &Shard) -> usize {
    let keys = LOCKS.iter().chain([&TRANSACTED]);
    keys.filter(|key| shard.read(&Key::new(key).expect("legal")) != ReadReply::Done(None))
        .count()
}
