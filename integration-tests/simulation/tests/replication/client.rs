//! A client that writes, reads and lists keys through one node, and records the history.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};
use trandb_cluster::node::{ListQuery, Node, RequestError, Router};
use trandb_common::{Key, Value};
use trandb_engine::{Command, Condition, ReadReply, Refusal, Reply, ShardId, route};

use super::{plan::Plan, world::Shared};

/// The timeout of a client's request.
pub(super) const CLIENT_TIMEOUT: Duration = Duration::from_millis(1_500);

pub(super) struct Client {
    pub(super) host: usize,
    pub(super) process: u64,
    pub(super) number: u64,
    pub(super) node: Node,
    pub(super) rng: fastrand::Rng,
    pub(super) written: u64,
    pub(super) plan: Arc<Plan>,
    pub(super) world: Shared,
}

impl Client {
    pub(super) async fn run(mut self, router: Router) {
        loop {
            let pause = self.rng.u64(..2 * self.plan.pause_ms);
            sleep(Duration::from_millis(pause)).await;
            let now = turmoil::sim_elapsed().unwrap_or_default();
            if self.world.lock().clients_paused || self.plan.is_quiet(now) {
                continue;
            }
            let name = format!("k{}", self.rng.u64(..self.plan.keys));
            let key = Key::new(&name).expect("legal");
            match self.rng.u8(..10) {
                drawn if drawn < self.plan.writes_in_ten => self.put(&router, key).await,
                0..9 => self.read(&router, key).await,
                _ => self.list(&router).await,
            }
        }
    }

    async fn put(&mut self, router: &Router, key: Key) {
        self.written += 1;
        let (process, number, written) = (self.process, self.number, self.written);
        let filling = "x".repeat(self.rng.usize(..self.plan.value_bytes));
        let text = format!("{process}-{number}-{written} {filling}");
        let value = Value::try_from(text).expect("legal");
        let floor = self.world.lock().history.begin_put(&key, &value);
        let command = Command::Put {
            key: key.clone(),
            value: value.clone(),
            condition: Condition::default(),
        };
        let shard = route(&key, router.layout());
        let deadline = Instant::now() + CLIENT_TIMEOUT;
        let written = router.execute(shard, &command, deadline).await;
        let now = turmoil::sim_elapsed().unwrap_or_default();
        let unexplained = written.is_err()
            && self
                .node
                .status()
                .is_some_and(|status| status.ready && status.problems.is_empty());
        let mut world = self.world.lock();
        if let Err(violation) = world
            .honest_status
            .check((process, shard), unexplained, now)
        {
            world.violation = Some(violation);
        }
        match written {
            Ok(Reply::Written(version)) => {
                world
                    .trace
                    .add(format_args!("{process} put {key}: {version}"));
                world.counts.written += 1;
                world.last_written.insert(self.host, now);
                world.history.acknowledged(&key, &value, version, floor);
            }
            // A split has frozen or moved the key.
            Ok(Reply::Locked(_) | Reply::Refused(Refusal::Moved)) => {
                world.history.refused(&key, &value);
            }
            Ok(other) => panic!("unexpected reply to an unconditional write: {other:?}"),
            Err(error) if error.changed_nothing() => {
                world
                    .trace
                    .add(format_args!("{process} put {key}: {error:?}"));
                world.record_refusal(self.host);
                world.counts.overloaded += usize::from(error == RequestError::Overloaded);
                world.history.refused(&key, &value);
            }
            Err(error) => {
                world
                    .trace
                    .add(format_args!("{process} put {key}: {error:?}"));
                world.counts.unknown += 1;
            }
        }
    }

    async fn read(&mut self, router: &Router, key: Key) {
        let floor = self.world.lock().history.begin_read(&key);
        let shard = route(&key, router.layout());
        let read = router
            .read(shard, &key, Instant::now() + CLIENT_TIMEOUT)
            .await;
        let mut world = self.world.lock();
        let process = self.process;
        match read {
            Ok(_) if route(&key, router.layout()) != shard => {}
            Ok(ReadReply::Done(found)) => {
                let version = found.as_ref().map(|found| found.version);
                world
                    .trace
                    .add(format_args!("{process} read {key}: {version:?}"));
                world.counts.read += 1;
                world.history.read(&key, found.as_ref(), floor);
            }
            Ok(other) => panic!("no key is locked or expires: {other:?}"),
            Err(error) => {
                assert!(error.changed_nothing(), "a read changes nothing");
                world.record_refusal(self.host);
            }
        }
    }

    /// Lists all keys of a shard.
    async fn list(&mut self, router: &Router) {
        let layout = router.layout();
        let shard = ShardId(self.rng.u16(..layout.count().get()));
        let floors: Vec<(Key, u64)> = {
            let world = self.world.lock();
            let here = |key: &&Key| route(key, layout) == shard;
            let keys = world.history.keys().filter(here);
            keys.map(|key| (key.clone(), world.history.floor(key)))
                .collect()
        };
        let listing = ListQuery {
            prefix: String::new(),
            limit: 1_000,
            ..ListQuery::default()
        };
        let deadline = Instant::now() + CLIENT_TIMEOUT;
        let listed = router.list(shard, &listing, deadline).await;
        let mut world = self.world.lock();
        let Ok(listed) = listed else {
            world.record_refusal(self.host);
            return;
        };
        if router.layout() != layout {
            return;
        }
        world.counts.listed += 1;
        let process = self.process;
        let rows = listed.len();
        world
            .trace
            .add(format_args!("{process} listed {rows} keys of {shard}"));
        for (key, floor) in floors {
            let row = listed.iter().find(|row| row.key == key);
            let has = row.map_or(0, |row| row.version.counter);
            world.history.listed(&key, has, floor);
        }
    }
}
