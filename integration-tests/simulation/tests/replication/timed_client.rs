//! A client that takes locks and commits transactions under ids. It records what the shards promise.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};
use trandb_cluster::{clock::Clock, node::Router};
use trandb_common::{Key, Ttl, Value, Version, limits::OUTCOME_KEPT};
use trandb_engine::{
    AttemptId, Command, Commit, Condition, Digest, HomeDecision, Mutation, Reply, ShardId,
    TimedWrite, TransactionId, TransactionOps, route,
};
use trandb_simulation::ClockRate;

use super::{
    client::CLIENT_TIMEOUT,
    invariants::real_time::{Kept, LOCKS, Promise, TRANSACTED},
    world::Shared,
};

pub(super) struct TimedClient {
    pub(super) rng: fastrand::Rng,
    pub(super) clock: Clock,
    /// Any node may come to lead a shard, and then counts its time.
    pub(super) fastest_clock: ClockRate,
    pub(super) router: Router,
    pub(super) world: Shared,
}

impl TimedClient {
    pub(super) async fn run(mut self) {
        loop {
            sleep(Duration::from_millis(self.rng.u64(..400))).await;
            if self.world.lock().clients_paused {
                continue;
            }
            let sent = turmoil::sim_elapsed().unwrap_or_default();
            let promise = if self.rng.u8(..10) == 0 {
                self.commit(sent).await
            } else {
                self.lock(sent).await
            };
            if let Some(promise) = promise {
                let mut world = self.world.lock();
                world.trace.add(format_args!("{promise:?}"));
                match promise.kept {
                    Kept::Lock(_) => world.counts.locks += 1,
                    Kept::Outcome(_) => world.counts.outcomes += 1,
                }
                world.promises.add(promise);
            }
        }
    }

    async fn lock(&mut self, sent: Duration) -> Option<Promise> {
        let key = Key::new(self.rng.choice(LOCKS)?).expect("legal");
        let ttl = Duration::from_secs(self.rng.u64(1..6));
        let command = Command::Write(Box::new(TimedWrite {
            mutation: Mutation::PutExpiring {
                key: key.clone(),
                value: holder(),
                ttl: Ttl::rounded_up(ttl),
            },
            condition: Condition::absent(),
            now: self.clock.now(),
        }));
        let shard = route(&key, self.router.layout());
        let Reply::Written(version) = self.execute(shard, &command).await? else {
            return None;
        };
        Some(Promise {
            kept: Kept::Lock(key),
            shard,
            version,
            until: sent + self.fastest_clock.real_time_min(ttl),
        })
    }

    async fn commit(&mut self, sent: Duration) -> Option<Promise> {
        let key = Key::new(TRANSACTED).expect("legal");
        let (shard, id) = (route(&key, self.router.layout()), self.rng.u128(..));
        let now = self.clock.now();
        let command = Command::Commit(Box::new(Commit {
            transaction: TransactionId(id),
            retain_outcome: true,
            digest: Digest([1; 32]),
            attempt: AttemptId(id),
            home: shard,
            expires: now.after(CLIENT_TIMEOUT),
            now,
            part: Arc::new(TransactionOps {
                writes: vec![Mutation::Put {
                    key,
                    value: holder(),
                }],
                ..TransactionOps::default()
            }),
            participants: Vec::new(),
            read_bytes: 0,
        }));
        Some(Promise {
            kept: Kept::Outcome(TransactionId(id)),
            shard,
            version: committed_version(self.execute(shard, &command).await?)?,
            until: sent + self.fastest_clock.real_time_min(OUTCOME_KEPT),
        })
    }

    async fn execute(&self, shard: ShardId, command: &Command) -> Option<Reply> {
        let deadline = Instant::now() + CLIENT_TIMEOUT;
        self.router.execute(shard, command, deadline).await.ok()
    }
}

fn holder() -> Value {
    Value::try_from("held".to_owned()).expect("legal")
}

fn committed_version(reply: Reply) -> Option<Version> {
    let Reply::Decided(decision) = reply else {
        return None;
    };
    match *decision {
        HomeDecision::Committed { versions, .. } => Some(versions[0].first_version),
        _ => None,
    }
}
