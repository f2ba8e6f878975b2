//! Locks held for a while, so that requests have to wait: on a whole shard, or on a key by an
//! undecided transaction.

use std::{fmt, time::Duration};

use fastrand::Rng;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use trandb_common::Key;
use trandb_engine::{AttemptId, ShardId, route};
use trandb_server::{LocalShards, Shards as _};

use super::Swarm;
use crate::{counts::Tally, trace::Trace};

/// A lock held during a run. Times are in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockContention {
    /// Start, relative to the start of the run.
    pub at_ms: u64,
    /// Duration. Requests that wait for a second time out.
    pub duration_ms: u64,
    /// Lock to hold.
    pub lock: HeldLock,
}

/// Kind of lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HeldLock {
    /// Exclusive lock of a shard.
    ShardExclusive {
        /// Taken modulo the number of shards.
        shard: u16,
    },
    /// Shared lock of a shard, which blocks writers only.
    ShardShared {
        /// Taken modulo the number of shards.
        shard: u16,
    },
    /// Lock of a key by an undecided transaction attempt.
    Key {
        /// Locked key.
        key: String,
        /// Whether the lock is shared, and admits readers.
        shared: bool,
    },
}

impl HeldLock {
    fn name(&self) -> &'static str {
        match self {
            Self::ShardExclusive { .. } => "shard locked",
            Self::ShardShared { .. } => "shard locked, shared",
            Self::Key { .. } => "key locked",
        }
    }
}

impl fmt::Display for LockContention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (at, duration) = (self.at_ms, self.duration_ms);
        match &self.lock {
            HeldLock::ShardExclusive { shard } => write!(f, "exclusive lock of shard {shard}"),
            HeldLock::ShardShared { shard } => write!(f, "shared lock of shard {shard}"),
            HeldLock::Key { key, shared: true } => write!(f, "shared lock of {key}"),
            HeldLock::Key { key, shared: false } => write!(f, "exclusive lock of {key}"),
        }?;
        write!(f, " at {at} ms for {duration} ms")
    }
}

/// Draws the locks of one run.
pub fn draw(swarm: &mut Swarm, rng: &mut Rng, keys: &[String]) -> Vec<LockContention> {
    let mut kinds: Vec<fn(&mut Rng, &[String]) -> HeldLock> = Vec::new();
    if swarm.draw_enabled() {
        kinds.push(|rng, _| HeldLock::ShardExclusive { shard: rng.u16(..) });
        kinds.push(|rng, _| HeldLock::ShardShared { shard: rng.u16(..) });
    }
    if swarm.draw_enabled() && !keys.is_empty() {
        kinds.push(|rng, keys| HeldLock::Key {
            key: keys[rng.usize(..keys.len())].clone(),
            shared: rng.bool(),
        });
    }
    if kinds.is_empty() {
        return Vec::new();
    }
    let within_ms = *rng.choice(&[20, 200, 2_000]).unwrap_or(&20);
    let duration_ms_max = *rng.choice(&[5, 50, 1_500]).unwrap_or(&5);
    let count = rng.usize(1..=6);
    let locks = (0..count).map(|_| LockContention {
        at_ms: rng.u64(..within_ms),
        duration_ms: match rng.u32(..6) {
            // Close to the lock timeout of one second.
            0 => rng.u64(990..1_040),
            _ => rng.u64(..duration_ms_max),
        },
        lock: kinds[rng.usize(..kinds.len())](rng, keys),
    });
    locks.collect()
}

impl LockContention {
    /// Takes the lock, and holds it for its duration. `number` is the id of the transaction
    /// attempt.
    pub async fn inject(&self, number: u128, local: &LocalShards, tally: &Tally, trace: &Trace) {
        sleep(Duration::from_millis(self.at_ms)).await;
        let hold = || sleep(Duration::from_millis(self.duration_ms));
        let shard = |shard: u16| ShardId(shard % local.count());
        match &self.lock {
            HeldLock::ShardExclusive { shard: number } => {
                let _guard = local.hold_write_lock(shard(*number)).await;
                self.record(tally, trace);
                hold().await;
            }
            HeldLock::ShardShared { shard: number } => {
                let _guard = local.hold_read_lock(shard(*number)).await;
                self.record(tally, trace);
                hold().await;
            }
            HeldLock::Key { key, shared } => {
                let Ok(key) = Key::new(key) else { return };
                let shard = route(&key, local.layout());
                let (attempt, keys) = (AttemptId(number), [key]);
                let (shared, exclusive) = if *shared {
                    (&keys[..], &[][..])
                } else {
                    (&[][..], &keys[..])
                };
                // Skipped if the key is locked already.
                if local
                    .lock_keys(shard, attempt, shared, exclusive)
                    .await
                    .is_ok()
                {
                    self.record(tally, trace);
                    hold().await;
                    local.unlock_keys(shard, attempt).await;
                }
            }
        }
        trace.log("fault", format_args!("over: {self}"));
    }

    fn record(&self, tally: &Tally, trace: &Trace) {
        tally.count(self.lock.name());
        trace.log("fault", format_args!("{self}"));
    }
}
