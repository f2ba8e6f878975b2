//! A shard that fails at each step of a call, in simulated time. No read returns a part of its result, and each
//! error tells the truth about its write.

use std::{
    num::NonZeroU16,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use futures_util::{StreamExt as _, TryStreamExt as _};
use tokio::time::{Instant, sleep, timeout};
use trandb_client::{
    Client, Error, Key, Mutation, Outcome, RetryPolicy, TowerTransport, TransactionId,
    TransactionOps, TransactionStatus, Update,
};
use trandb_common::wire::Limits;
use trandb_database::{
    hook::{Hook, Hooked},
    shards::ShardError,
    transactions::TransactionContext,
};
use trandb_engine::{Command, Query, QueryReply, ReadReply, Reply, ShardId};
use trandb_server::{
    App, Database, LocalShards, Shards as _,
    http::{ServerShards, Settings},
    memory::MemoryBudget,
};

const SHARDS: NonZeroU16 = NonZeroU16::new(3).expect("not 0");
const MEMORY_BYTES: u64 = 64 << 20;

/// These keys lie in all shards.
const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// The id of the transaction that has given each key the value `1`.
const SETUP: TransactionId = TransactionId(1);

#[derive(Debug, Clone, Copy, Default)]
enum Loss {
    #[default]
    Refusal,
    Request,
    Reply,
}

#[derive(Debug, Default)]
struct Plan {
    /// The number of operations before the one that fails.
    countdown: Option<usize>,
    /// Whether the shard of that operation keeps failing.
    lasts: bool,
    /// The way in which commands fail. Reads are always refused.
    loss: Loss,
    failing: Option<ShardId>,
}

#[derive(Debug, Clone, Default)]
struct Outage(Arc<Mutex<Plan>>);

impl Outage {
    fn plan(&self) -> MutexGuard<'_, Plan> {
        self.0.lock().expect("not poisoned")
    }

    fn next_loss(&self, shard: ShardId) -> Option<Loss> {
        let mut plan = self.plan();
        let begins = plan.countdown == Some(0);
        plan.countdown = plan.countdown.and_then(|left| left.checked_sub(1));
        if begins && plan.lasts {
            plan.failing = Some(shard);
        }
        (begins || plan.failing == Some(shard)).then_some(plan.loss)
    }
}

impl Hook<LocalShards> for Outage {
    async fn read(
        &self,
        inner: &Arc<LocalShards>,
        shard: ShardId,
        key: &Key,
        deadline: Instant,
    ) -> Result<ReadReply, ShardError> {
        match self.next_loss(shard) {
            None => inner.read(shard, key, deadline).await,
            Some(_) => Err(ShardError::Unavailable),
        }
    }

    async fn query(
        &self,
        inner: &Arc<LocalShards>,
        shard: ShardId,
        query: &Query,
        deadline: Instant,
    ) -> Result<QueryReply, ShardError> {
        match self.next_loss(shard) {
            None => inner.query(shard, query, deadline).await,
            Some(_) => Err(ShardError::Unavailable),
        }
    }

    async fn execute(
        &self,
        inner: &Arc<LocalShards>,
        shard: ShardId,
        command: &Command,
        deadline: Instant,
    ) -> Result<Reply, ShardError> {
        match self.next_loss(shard) {
            None => inner.execute(shard, command, deadline).await,
            Some(Loss::Refusal) => Err(ShardError::Unavailable),
            Some(Loss::Request) => Err(ShardError::Unknown),
            Some(Loss::Reply) => inner
                .execute(shard, command, deadline)
                .await
                .and(Err(ShardError::Unknown)),
        }
    }
}

fn add_to_all() -> TransactionOps {
    let add = |name| Mutation::Update {
        key: Key::new(name).expect("legal"),
        update: Update::Add(1),
        ttl: None,
    };
    TransactionOps {
        writes: KEYS.map(add).into(),
        ..TransactionOps::default()
    }
}

struct Server {
    app: App<ServerShards>,
    outage: Outage,
    /// It does not retry.
    client: Client,
}

impl Server {
    async fn start() -> Self {
        let shards = LocalShards::new(SHARDS, 1, Arc::new(MemoryBudget::new(MEMORY_BYTES)));
        let outage = Outage::default();
        let database = Database::new(
            ServerShards::boxed(Hooked::new(shards, outage.clone())),
            TransactionContext::new(1, 1_000),
        );
        let settings = Settings {
            limits: Limits::new(MEMORY_BYTES, MEMORY_BYTES, 100),
            body_timeout: Duration::from_secs(1),
        };
        let app = App::new(database, settings);
        let connect = || {
            let builder = Client::builder().transport(TowerTransport::new(app.clone()));
            builder
                .retries(RetryPolicy::none())
                .build()
                .expect("legal settings")
        };
        // By another client, which never acknowledges it.
        connect()
            .commit_ops(SETUP, &add_to_all())
            .await
            .expect("committed");
        let client = connect();
        Self {
            app,
            outage,
            client,
        }
    }

    fn plan(&self) -> MutexGuard<'_, Plan> {
        self.outage.plan()
    }

    /// Ends the outage. Returns the values of all keys once every transaction is decided.
    async fn final_values(&self) -> String {
        *self.plan() = Plan::default();
        sleep(Duration::from_mins(1)).await;
        self.app.database().resolve_all().await;
        values(&self.client).await.expect("no outage")
    }
}

/// Returns the values of all keys, with `-` for none.
async fn values(client: &Client) -> Result<String, Error> {
    let entries = client.get_many(KEYS).await?.into_iter();
    Ok(entries
        .map(|entry| entry.map_or('-', |entry| entry.value[0].into()))
        .collect())
}

/// Makes `call` once for each operation of a shard that it causes and each way in which that can fail. If the
/// call succeeds, the keys must have the values `after`.
async fn fail_each_step(after: &str, call: impl AsyncFn(&Client) -> Result<(), Error>) {
    const BEFORE: &str = "111111";
    let only_reads = after == BEFORE;
    let losses = [Loss::Refusal, Loss::Request, Loss::Reply];
    for loss in losses
        .into_iter()
        .take(if only_reads { 1 } else { losses.len() })
    {
        for lasts in [false, true] {
            for step in 0.. {
                let server = Server::start().await;
                *server.plan() = Plan {
                    countdown: Some(step),
                    lasts,
                    loss,
                    failing: None,
                };
                let result = call(&server.client).await;
                let was_undisturbed = server.plan().countdown.is_some();
                let possible = match result.as_ref().map_err(Error::outcome) {
                    Ok(()) => [after, after],
                    Err(Outcome::NotCommitted) => [BEFORE, BEFORE],
                    Err(Outcome::Unknown) => [BEFORE, after],
                };
                let found = server.final_values().await;
                assert!(
                    possible.contains(&found.as_str()),
                    "{loss:?} at step {step}: {found} after {result:?}"
                );
                if was_undisturbed {
                    result.expect("no outage");
                    break;
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn error_tells_the_truth_about_its_write() {
    fail_each_step("211111", async |client| {
        client.put("a", "2").await.map(drop)
    })
    .await;
    fail_each_step("211111", async |client| {
        client.add("a", 1).without_id().await.map(drop)
    })
    .await;
    fail_each_step("211111", async |client| client.add("a", 1).await.map(drop)).await;
    fail_each_step("-----1", async |client| {
        let step = client.list("").limit(5).delete_page().await?;
        assert_eq!((step.deleted, step.remaining), (5, 1));
        Ok(())
    })
    .await;
    fail_each_step("222222", async |client| {
        client
            .commit_ops(client.new_id(), &add_to_all())
            .await
            .map(drop)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn read_is_complete_or_fails() {
    fail_each_step("111111", async |client| {
        assert!(client.get("a").await?.is_some());
        assert_eq!(values(client).await?, "111111");
        assert_eq!(client.list("").await?.keys.len(), KEYS.len());
        assert_eq!(client.list("").count().await?.count, 6);
        assert_eq!(
            client.transaction_status(SETUP).await?,
            Some(TransactionStatus::Committed)
        );
        Ok(())
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn abort_is_final_or_unknown() {
    for shard in 0..SHARDS.get() {
        let server = Server::start().await;
        server.plan().failing = Some(ShardId(shard));
        // Any shard may be the home of an unknown transaction.
        let error = server
            .client
            .abort_transaction(TransactionId(2))
            .await
            .expect_err("no answer");
        assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
        server
            .client
            .transaction_status(TransactionId(2))
            .await
            .expect_err("no answer");
        let too_late = server.client.abort_transaction(SETUP).await;
        assert_ne!(too_late.ok(), Some(TransactionStatus::NotCommitted));
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_close_ends_a_snapshot_in_every_shard() {
    for shard in 0..SHARDS.get() {
        let server = Server::start().await;
        let snapshot = server.client.snapshot("", Duration::from_mins(5)).await;
        let snapshot = snapshot.expect("no outage");
        server.plan().failing = Some(ShardId(shard));
        for _ in 0..2 {
            let closed = snapshot.close().await;
            closed.expect_err("a shard still has the snapshot");
        }
        *server.plan() = Plan::default();
        snapshot.close().await.expect("no outage");
        for key in KEYS {
            let read = snapshot.get(key).await;
            assert!(read.is_err(), "shard {shard} was down: {key} is {read:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn watch_reports_a_long_outage_and_misses_nothing() {
    for (seconds, is_reported) in [(2, false), (5, true)] {
        let server = Server::start().await;
        let mut events = server.client.watch("").await.expect("begun");
        server.plan().failing = Some(ShardId(0));
        let mut written = Vec::new();
        for key in KEYS {
            written.extend(server.client.put(key, "").await.ok().map(|_| key));
        }
        assert!((1..KEYS.len()).contains(&written.len()), "{written:?}");
        let next = timeout(Duration::from_secs(seconds), events.next()).await;
        let error = next
            .ok()
            .map(|item| item.expect("an item").expect_err("a shard is missing"));
        assert_eq!(error.is_some_and(|error| error.is_retryable()), is_reported);

        *server.plan() = Plan::default();
        let keys = events.map_ok(|event| event.changes[0].key.to_string());
        let keys = timeout(
            Duration::from_mins(1),
            keys.take(written.len()).try_collect::<Vec<_>>(),
        )
        .await;
        let mut keys = keys.expect("no event is lost").expect("no outage");
        keys.sort_unstable();
        assert_eq!(keys, written);
    }
}
