//! A shard that stays down, and a *bystander*: a client that needs only the other shards.

use std::{fmt, time::Duration};

use fastrand::Rng;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, sleep_until};
use trandb_common::Key;
use trandb_database::{Database, Shards};
use trandb_engine::{Condition, ShardId};

/// The length of an outage.
pub(crate) const LENGTH: Duration = Duration::from_secs(30);

/// The time for which the bystander may wait in all. The first transaction and the first snapshot of each service hold
/// their locks until the shard has failed to answer.
const WAIT_MAX: Duration = Duration::from_secs(6);

/// The time after an outage in which the sessions end that have become due in it.
const RECOVERY_TIME: Duration = Duration::from_secs(5);

/// The time between two requests of the bystander.
const PAUSE: Duration = Duration::from_millis(100);

/// A time in which one shard answers nothing, as without a majority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// The shard.
    pub shard: u16,
    /// The beginning, in milliseconds after the start of the server.
    pub from_ms: u64,
}

impl Outage {
    /// Draws an outage of one of `shards`.
    pub fn draw(rng: &mut Rng, shards: u16) -> Self {
        Self {
            shard: rng.u16(..shards),
            from_ms: rng.u64(10..300),
        }
    }

    fn beginning(self) -> Duration {
        Duration::from_millis(self.from_ms)
    }

    /// Whether `shard` is down at `time` after the start of the server.
    pub(crate) fn affects(self, shard: ShardId, time: Duration) -> bool {
        shard.0 == self.shard && (self.beginning()..self.beginning() + LENGTH).contains(&time)
    }

    /// Keeps deleting a key of another shard. It has no value, and lies in the ranges of programs.
    ///
    /// # Errors
    ///
    /// The deletes have waited too long.
    pub(crate) async fn check_bystander<S: Shards>(
        self,
        database: &Database<S>,
        started: Instant,
    ) -> Result<(), String> {
        let layout = database.shards().layout();
        let keys = (0..1_000).filter_map(|number| Key::new(&format!("w/a/bystander{number}")).ok());
        let Some(key) = keys
            .into_iter()
            .find(|key| layout.route(key).0 != self.shard)
        else {
            return Ok(());
        };
        sleep_until(started + self.beginning()).await;
        let mut waited = Duration::ZERO;
        while started.elapsed() < self.beginning() + LENGTH {
            let began = Instant::now();
            // A delete that fails has waited, too.
            let _ = database.delete(key.clone(), Condition::default()).await;
            waited += began.elapsed();
            sleep(PAUSE).await;
        }
        sleep(RECOVERY_TIME).await;
        if waited > WAIT_MAX {
            return Err(format!(
                "a healthy shard is locked for {waited:?} while {self}"
            ));
        }
        Ok(())
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "shard {} is down for {LENGTH:?} after {} ms",
            self.shard, self.from_ms
        )
    }
}
