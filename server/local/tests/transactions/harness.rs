//! A database over shards that inject faults into single commands. Time is paused, so waiting is
//! instantaneous.

use std::{
    num::NonZeroU16,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU16, AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::time::{Instant, sleep};
use trandb_common::{Key, TransactionId, Value, Version};
use trandb_database::{
    Database, Shards,
    hook::{Hook, Hooked},
    shards::{ShardError, ShardQueries as _},
    transactions::{TransactionContext, TransactionSpec},
};
use trandb_engine::{
    Check, Command, Condition, LogTime, Mutation, Query, QueryReply, Reply, ShardId, Step,
    TransactionOps, Unresolved, ValidTransaction, VersionedValue, route,
};
use trandb_local::{LocalShards, MemoryBudget};

pub(crate) const EPOCH: u64 = 1;
pub(crate) const ID: TransactionId = TransactionId(7);
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const SHARDS: NonZeroU16 = NonZeroU16::new(3).expect("not 0");

/// A fault of one command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommandFault {
    /// The command is rejected and changes nothing.
    Rejected(ShardError),
    /// The shard turns out to be unavailable after this time, and changes nothing.
    RejectedLate(Duration),
    /// The command is delayed.
    DelayedCommand(Duration),
    /// The command is applied, and its reply is delayed.
    DelayedReply(Duration),
    /// The command is lost, and its outcome reported as unknown.
    RequestLost,
    /// The command is applied, but its outcome reported as unknown.
    ResponseLost,
}

/// Selects the fault of each command.
pub(crate) type FaultPlan = Box<dyn Fn(Step, ShardId) -> Option<CommandFault> + Send + Sync>;

/// Local shards with the faults of a test.
pub(crate) type FaultyShards = Hooked<LocalShards, CommandFaults>;

/// Injects faults into single commands, and records the commands.
pub(crate) struct CommandFaults {
    plan: Mutex<Arc<FaultPlan>>,
    /// The number of further commands that are processed. All later ones hang forever.
    commands_left: AtomicUsize,
    /// The received commands and their times.
    received: Mutex<Vec<(Step, ShardId, Instant)>>,
    /// The shard whose reads fail; no shard's number if there is none.
    unavailable: AtomicU16,
}

fn step(command: &Command) -> Option<Step> {
    Some(match command.unstamped() {
        Command::Prepare(_) => Step::Prepare,
        Command::Commit(_) | Command::WriteOnce(..) => Step::Commit,
        Command::Resolve(_) => Step::Resolve,
        Command::Finalize(_) => Step::Finalize,
        Command::Forget(_) => Step::Forget,
        _ => return None,
    })
}

impl CommandFaults {
    fn new() -> Self {
        Self {
            plan: Mutex::new(Arc::new(Box::new(|_, _| None))),
            commands_left: AtomicUsize::new(usize::MAX),
            received: Mutex::new(Vec::new()),
            unavailable: AtomicU16::new(u16::MAX),
        }
    }

    /// Makes this shard unavailable, and all others available.
    pub(crate) fn make_unavailable(&self, lost: ShardId) {
        self.unavailable.store(lost.0, Ordering::Relaxed);
        self.set_faults(Box::new(move |_, shard| {
            (shard == lost).then_some(CommandFault::Rejected(ShardError::Unavailable))
        }));
    }

    /// Replaces the fault plan.
    pub(crate) fn set_faults(&self, plan: FaultPlan) {
        *self.plan.lock().expect("not poisoned") = Arc::new(plan);
    }

    /// Processes `count` further commands and drops all later ones.
    pub(crate) fn drop_after(&self, count: usize) {
        self.commands_left.store(count, Ordering::Relaxed);
    }

    /// Returns the times at which commands of this kind arrived.
    pub(crate) fn times(&self, wanted: Step) -> Vec<Instant> {
        let seen = self.received.lock().expect("not poisoned");
        let times = seen.iter().filter(|(step, ..)| *step == wanted);
        times.map(|(_, _, time)| *time).collect()
    }

    /// Returns the received commands in order.
    pub(crate) fn steps(&self) -> Vec<(Step, ShardId)> {
        let seen = self.received.lock().expect("not poisoned");
        seen.iter()
            .map(|(step, shard, _)| (*step, *shard))
            .collect()
    }
}

impl Hook<LocalShards> for CommandFaults {
    async fn execute(
        &self,
        inner: &Arc<LocalShards>,
        shard: ShardId,
        command: &Command,
        deadline: Instant,
    ) -> Result<Reply, ShardError> {
        let Some(step) = step(command) else {
            return inner.execute(shard, command, deadline).await;
        };
        let now = Instant::now();
        self.received
            .lock()
            .expect("not poisoned")
            .push((step, shard, now));
        let left = self.commands_left.load(Ordering::Relaxed);
        self.commands_left
            .store(left.saturating_sub(1), Ordering::Relaxed);
        if left == 0 {
            return std::future::pending().await;
        }
        let plan = Arc::clone(&self.plan.lock().expect("not poisoned"));
        match plan(step, shard) {
            None => inner.execute(shard, command, deadline).await,
            Some(CommandFault::Rejected(error)) => Err(error),
            Some(CommandFault::RejectedLate(time)) => {
                sleep(time).await;
                Err(ShardError::Unavailable)
            }
            Some(CommandFault::DelayedCommand(time)) => {
                sleep(time).await;
                inner.execute(shard, command, deadline).await
            }
            Some(CommandFault::DelayedReply(time)) => {
                let reply = inner.execute(shard, command, deadline).await;
                sleep(time).await;
                reply
            }
            Some(CommandFault::RequestLost) => Err(ShardError::Unknown),
            Some(CommandFault::ResponseLost) => {
                let reply = inner.execute(shard, command, deadline).await;
                reply.and(Err(ShardError::Unknown))
            }
        }
    }

    async fn query(
        &self,
        inner: &Arc<LocalShards>,
        shard: ShardId,
        query: &Query,
        deadline: Instant,
    ) -> Result<QueryReply, ShardError> {
        let is_unavailable = self.unavailable.load(Ordering::Relaxed) == shard.0;
        if is_unavailable && matches!(query, Query::TransactionStatus(_) | Query::View(..)) {
            return Err(ShardError::Unavailable);
        }
        inner.query(shard, query, deadline).await
    }
}

/// A database and its memory, with helpers for assertions.
pub(crate) struct Harness(pub(crate) Arc<Database<FaultyShards>>, Arc<MemoryBudget>);

impl Harness {
    pub(crate) fn new() -> Self {
        Self::with_memory(1 << 30)
    }

    pub(crate) fn with_memory(bytes: u64) -> Self {
        let memory = Arc::new(MemoryBudget::new(bytes));
        let local = LocalShards::new(SHARDS, EPOCH, Arc::clone(&memory));
        let shards = Hooked::new(local, CommandFaults::new());
        let database = Database::new(shards, TransactionContext::new(EPOCH, 0));
        Self(Arc::new(database), memory)
    }

    pub(crate) fn with_identity(self, id: u64, runs: Vec<u64>) -> Self {
        let database = Arc::into_inner(self.0).expect("not shared yet");
        Self(Arc::new(database.with_identity(id, runs)), self.1)
    }

    pub(crate) fn faults(&self) -> &CommandFaults {
        self.0.shards().hook()
    }

    /// Returns the shards without their faults.
    pub(crate) fn local(&self) -> &LocalShards {
        self.0.shards().inner()
    }

    pub(crate) fn memory(&self) -> &MemoryBudget {
        &self.1
    }

    pub(crate) async fn put(&self, key: &Key, text: &str) -> Version {
        let put = self.0.put(key.clone(), value(text), Condition::default());
        put.await.expect("not locked")
    }

    pub(crate) async fn get(&self, key: &Key) -> Option<VersionedValue> {
        self.0.get(key).await.expect("not locked")
    }

    /// Lets time pass, with one round of the resolver per second.
    pub(crate) async fn run_for_seconds(&self, seconds: u64) {
        for _ in 0..seconds {
            sleep(Duration::from_secs(1)).await;
            self.0.run_resolver_once().await;
        }
    }

    /// Asserts that nothing is locked, prepared or unfinalized, and that writes need not wait.
    pub(crate) async fn assert_all_resolved(&self, about: &str) {
        for shard in 0..SHARDS.get() {
            let everything = LogTime(u64::MAX);
            let left =
                self.local()
                    .unresolved(ShardId(shard), everything, usize::MAX, Instant::now());
            let left = left.await.expect("not occupied");
            assert_eq!(left, Unresolved::default(), "{about}: shard {shard}");
        }
        let before = Instant::now();
        for key in keys() {
            let again = self.get(&key).await;
            if let Some(found) = again {
                let same = Condition::version(found.version);
                let put = self.0.put(key, found.value, same).await;
                put.unwrap_or_else(|error| panic!("{about}: {error:?}"));
            }
        }
        assert_eq!(before.elapsed(), Duration::ZERO, "{about}: nothing waits");
    }
}

/// Returns the first of the keys `name`, `name'`, `name''`, … that belongs to this shard.
pub(crate) fn key(name: &str, shard: u16) -> Key {
    let mut name = name.to_owned();
    loop {
        let key = Key::new(&name).expect("legal");
        if route(&key, SHARDS) == ShardId(shard) {
            return key;
        }
        name.push('\'');
    }
}

/// Returns one key per shard.
pub(crate) fn keys() -> [Key; 3] {
    [key("a", 0), key("b", 1), key("c", 2)]
}

pub(crate) fn value(text: &str) -> Value {
    Value::try_from(text).expect("legal")
}

pub(crate) fn put(key: &Key, text: &str) -> Mutation {
    let (key, value) = (key.clone(), value(text));
    Mutation::Put { key, value }
}

pub(crate) fn absent(key: &Key) -> Check {
    Check {
        key: key.clone(),
        version: None,
    }
}

pub(crate) fn transaction(
    checks: Vec<Check>,
    reads: Vec<Key>,
    writes: Vec<Mutation>,
) -> TransactionSpec {
    let operations = TransactionOps {
        checks,
        reads,
        writes,
    };
    TransactionSpec {
        id: Some(ID),
        body: ValidTransaction::new(operations).expect("legal"),
        timeout: TIMEOUT,
    }
}

/// Writes this text to one key per shard. The first shard is the home.
pub(crate) fn write_to_all_shards(text: &str) -> TransactionSpec {
    let writes = keys().iter().map(|key| put(key, text)).collect();
    transaction(Vec::new(), Vec::new(), writes)
}
