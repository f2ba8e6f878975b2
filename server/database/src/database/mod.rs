//! The database: reads and writes of single keys, and transactions.
//!
//! [`Database`] routes each key to its shard and waits for keys that are locked by an undecided
//! transaction. It works alike over all implementations of [`Shards`].

mod claims;
mod expiry;
mod key_wait;
mod loading;
mod one_moment;
mod present_keys;
mod ranges;
mod session_deletion;
mod sessions;
mod stale;

use std::{
    num::NonZeroU16,
    sync::{Arc, OnceLock},
    time::Duration,
};

use trandb_common::{
    Key, TransactionId, Value, Version,
    limits::LOCK_WAIT_MAX,
    wire::{
        cluster::{ClusterOverview, ClusterReport, ClusterStatus, MemberState},
        receipt::Receipt,
    },
};
use trandb_engine::{
    Command, Condition, Input, Layout, LockMode, LogTime, Mutation, ReadReply, Refusal, Reply,
    ShardId, TimedWrite, Ttl, VersionedValue,
};
use trandb_trace::{Instrument as _, Stage};

use self::{key_wait::KeyWait, loading::LoadView, session_deletion::SessionDeletions};
pub use self::{
    loading::ReadSet,
    one_moment::Hold,
    present_keys::PresentKeys,
    ranges::{ShownTtl, Source},
    stale::StaleRead,
};
use crate::{
    backup::{BackupError, BackupReader},
    cluster_admin::ClusterAdmin,
    error::Error,
    read_counts::ReadCounts,
    shards::{ShardStats, Shards, shard_ids},
    snapshots::Snapshots,
    sync::Instant,
    transactions::{self, Committed, Status, TransactionContext, TransactionSpec, Transactions},
    watch::Watches,
};

/// A write that has succeeded without waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Written {
    /// The client may learn its version.
    Settled(Version),
    /// The client may learn its version after [`Shards::wait_durable`].
    Unsynced(Version),
}

/// A value and its time to live.
pub type ValueWithTtl = (VersionedValue, Option<Ttl>);

/// A database of keys and values over several shards.
#[derive(Debug)]
pub struct Database<S> {
    /// The id of a single server's data.
    id: u64,
    /// The result of [`id`](Self::id). It never changes within a process.
    known_id: OnceLock<String>,
    runs: Vec<u64>,
    shards: Arc<S>,
    transactions: Transactions<S>,
    reads: ReadCounts,
    watches: Watches<S>,
    snapshots: Snapshots<S>,
    session_deletions: SessionDeletions,
    load_view: LoadView,
}

impl<S: Shards> Database<S> {
    /// Creates a database over `shards`. Transactions take their ids and time from `context`.
    pub fn new(shards: S, context: TransactionContext) -> Self {
        let (id, shards) = (context.id_prefix(), Arc::new(shards));
        let transactions = Transactions::new(Arc::clone(&shards), context);
        Self {
            id,
            known_id: OnceLock::new(),
            runs: Vec::new(),
            session_deletions: SessionDeletions::default(),
            load_view: LoadView::new(),
            watches: Watches::new(Arc::clone(&shards), Arc::clone(transactions.context())),
            snapshots: Snapshots::new(Arc::clone(&shards), Arc::clone(transactions.context())),
            transactions,
            reads: ReadCounts::new(count_max(&*shards)),
            shards,
        }
    }

    /// Gives a single server the id and the [runs](ClusterOverview::runs) of the data on its disk. Otherwise each
    /// process has a new id.
    #[must_use]
    pub fn with_identity(self, id: u64, runs: Vec<u64>) -> Self {
        Self { id, runs, ..self }
    }

    /// Returns the id of the database, or `None` at a node that has not joined its cluster.
    #[inline]
    pub fn id(&self) -> Option<&str> {
        self.known_id.get().map(String::as_str).or_else(|| {
            let id = self.cluster_report().database?;
            Some(self.known_id.get_or_init(|| id))
        })
    }

    /// Returns the shards.
    pub fn shards(&self) -> &S {
        &self.shards
    }

    /// Returns the streams of changes.
    pub fn watches(&self) -> &Watches<S> {
        &self.watches
    }

    /// Returns the snapshots of clients.
    pub fn snapshots(&self) -> &Snapshots<S> {
        &self.snapshots
    }

    fn now(&self) -> LogTime {
        self.transactions.context().now()
    }

    /// Returns the state of the cluster, or that of a single server.
    pub fn cluster_report(&self) -> ClusterOverview {
        let single_server = || {
            let status = ClusterStatus {
                ready: true,
                ..ClusterStatus::default()
            };
            ClusterReport::from(status).into()
        };
        let admin = self.shards.cluster_admin();
        let mut overview = admin.map_or_else(single_server, ClusterAdmin::report);
        if admin.is_none() {
            overview.partitions = self.shards.layout().partitioning().patterns().to_vec();
        }
        overview.database = match admin {
            Some(_) => overview.report.status.database_of_cluster(),
            None => Some(format!("{:016x}", self.id)),
        };
        overview.runs = self.runs.iter().map(|run| format!("{run:016x}")).collect();
        overview
    }

    /// Like [`cluster_report`](Self::cluster_report), after a call to each member. A member whose process has just
    /// ended is then already silent, and a member that has just returned is already up.
    pub async fn probed_cluster_report(&self) -> ClusterOverview {
        let Some(admin) = self.shards.cluster_admin() else {
            return self.cluster_report();
        };
        let answers = admin.call_members().await;
        let mut overview = self.cluster_report();
        for member in &mut overview.report.status.members {
            member.state = match member.state {
                MemberState::Up if answers.contains(&(member.node, false)) => MemberState::Silent,
                MemberState::Silent if answers.contains(&(member.node, true)) => MemberState::Up,
                _ => continue,
            };
        }
        overview
    }

    /// Returns whether this is a node that was removed or replaced.
    pub fn is_evicted(&self) -> bool {
        let admin = self.shards.cluster_admin();
        admin.is_some_and(ClusterAdmin::is_evicted)
    }

    /// Returns whether `shard` has a leader, as far as this process knows. The shards of a single server need no
    /// leader.
    pub fn has_leader(&self, shard: ShardId) -> bool {
        self.shards
            .cluster_admin()
            .is_none_or(|admin| admin.has_leader(shard))
    }

    /// Returns the shard of `key`.
    pub fn shard_of(&self, key: &Key) -> ShardId {
        self.shards.layout().route(key)
    }

    /// Returns the key's value and version.
    pub async fn get(&self, key: &Key) -> Result<Option<VersionedValue>, Error> {
        Ok(self.get_with_ttl(key).await?.map(|(found, _)| found))
    }

    /// Returns the key's value, its version and the time that it has left.
    pub async fn get_with_ttl(&self, key: &Key) -> Result<Option<ValueWithTtl>, Error> {
        let shard = self.shard_of(key);
        self.count_read(shard);
        match self.try_get(shard, key) {
            Some(found) => Ok(found),
            // Boxed, because this future is large and rarely needed.
            None => Box::pin(self.wait_and_get(shard, key)).await,
        }
    }

    /// Like [`get_with_ttl`](Self::get_with_ttl), but returns `None` instead of waiting. `shard` is the
    /// [shard of the key](Self::shard_of).
    #[expect(
        clippy::option_option,
        reason = "whether it is known, and whether there is a value"
    )]
    pub fn try_get(&self, shard: ShardId, key: &Key) -> Option<Option<ValueWithTtl>> {
        match self.shards.try_read(shard, key)? {
            ReadReply::Done(found) => Some(found.map(|found| (found, None))),
            ReadReply::Expiring(found, deadline) => self
                .now()
                .ttl_until(deadline)
                .map(|ttl| Some((found, Some(ttl)))),
            ReadReply::Locked(_) => None,
        }
    }

    async fn wait_and_get(
        &self,
        mut shard: ShardId,
        key: &Key,
    ) -> Result<Option<ValueWithTtl>, Error> {
        let deadline = Instant::now() + LOCK_WAIT_MAX;
        let mut wait = KeyWait::new(&self.transactions, LockMode::Shared);
        loop {
            // Subscribed before the attempt, so that no release is missed.
            let released = self.shards.lock_released(shard);
            let reply = self.shards.read(shard, key, deadline).await?;
            if self.reroute(key, &mut shard) {
                continue;
            }
            match reply {
                ReadReply::Done(found) => return Ok(found.map(|found| (found, None))),
                ReadReply::Expiring(found, due) => {
                    if let Some(ttl) = self.now().ttl_until(due) {
                        return Ok(Some((found, Some(ttl))));
                    }
                    // The log decides the expiry, so that no later read finds the value again.
                    match self.expire(shard, vec![key.clone()], deadline).await {
                        Ok(Reply::Locked(_)) => wait.until(released, key, deadline).await?,
                        Ok(_) => {}
                        Err(_) => return Err(Error::ShardUnavailable),
                    }
                }
                ReadReply::Locked(_) => wait.until(released, key, deadline).await?,
            }
        }
    }

    /// Updates the `shard` of `key`, and returns whether a split has changed it.
    fn reroute(&self, key: &Key, shard: &mut ShardId) -> bool {
        let layout = self.shards.layout();
        layout.has_split() && std::mem::replace(shard, layout.route(key)) != *shard
    }

    /// Writes a value, if the condition holds.
    pub async fn put(
        &self,
        key: Key,
        value: Value,
        condition: Condition,
    ) -> Result<Version, Error> {
        match self.write(Mutation::Put { key, value }, condition).await? {
            Reply::Written(version) => Ok(version),
            other => unreachable!("a put is answered by {other:?}"),
        }
    }

    /// Writes a value, if that needs no waiting and succeeds. After `None` nothing was written.
    pub fn try_put(&self, key: Key, value: Value, ttl: Option<Ttl>) -> Option<Written> {
        let shard = self.shard_of(&key);
        let command = match ttl {
            None => Command::Put {
                key,
                value,
                condition: Condition::default(),
            },
            Some(ttl) => self.write_command(
                Mutation::PutExpiring { key, value, ttl },
                Condition::default(),
            ),
        };
        match self.try_write(shard, &command) {
            Some(Ok(Reply::Written(version))) => Some(Written::Settled(version)),
            Some(_) => None,
            None => match self.shards.try_execute_unsynced(shard, &command)? {
                Reply::Written(version) => Some(Written::Unsynced(version)),
                _ => None,
            },
        }
    }

    /// Deletes the key's value, if the condition holds.
    pub async fn delete(&self, key: Key, condition: Condition) -> Result<(), Error> {
        self.write(Mutation::Delete { key }, condition)
            .await
            .map(drop)
    }

    /// Carries out any write, if the condition holds. The reply is `Written`, `Updated` or `Deleted`.
    pub async fn write(&self, mutation: Mutation, condition: Condition) -> Result<Reply, Error> {
        let shard = self.shard_of(mutation.key());
        let command = self.write_command(mutation, condition);
        match self.try_write(shard, &command) {
            Some(reply) => reply,
            None => Box::pin(self.wait_and_write(shard, command)).await,
        }
    }

    /// Like [`write`](Self::write) without a condition, if that needs no waiting and succeeds. After `None` nothing
    /// was written.
    pub fn try_mutate(&self, mutation: Mutation) -> Option<Reply> {
        let shard = self.shard_of(mutation.key());
        self.try_write(shard, &self.write_command(mutation, Condition::default()))?
            .ok()
    }

    /// Like [`try_mutate`](Self::try_mutate), as the transaction `id`. Also returns the receipt for its outcome.
    pub fn try_write_once(&self, id: TransactionId, write: &Mutation) -> Option<(Reply, Receipt)> {
        let (shard, command) = (self.transactions).write_once_command(id, write, LOCK_WAIT_MAX)?;
        match self.shards.try_execute(shard, &command)? {
            Ok(reply @ (Reply::Written(_) | Reply::Updated(_) | Reply::Deleted)) => {
                Some((reply, self.receipt(id, write.key())))
            }
            _ => None,
        }
    }

    /// Chooses the cheapest command. A condition needs the time, since it must not hold for a key that is due.
    fn write_command(&self, mutation: Mutation, condition: Condition) -> Command {
        let is_timeless = condition == Condition::default();
        match mutation {
            Mutation::Put { key, value } if is_timeless => Command::Put {
                key,
                value,
                condition,
            },
            Mutation::Delete { key } if is_timeless => Command::Delete { key, condition },
            mutation => Command::Write(Box::new(TimedWrite {
                mutation,
                condition,
                now: self.now(),
            })),
        }
    }

    /// Runs `command`, unless it has to wait.
    fn try_write(&self, shard: ShardId, command: &Command) -> Option<Result<Reply, Error>> {
        match self.shards.try_execute(shard, command)? {
            Ok(reply) => write_result(reply),
            Err(error) => Some(Err(error.into())),
        }
    }

    async fn wait_and_write(&self, mut shard: ShardId, command: Command) -> Result<Reply, Error> {
        let deadline = Instant::now() + LOCK_WAIT_MAX;
        let mut wait = KeyWait::new(&self.transactions, LockMode::Exclusive);
        loop {
            let released = self.shards.lock_released(shard);
            let reply = self.shards.execute(shard, &command, deadline).await?;
            if let Some(done) = write_result(reply) {
                return done;
            }
            let key = command.key().expect("a plain write has a key");
            if !self.reroute(key, &mut shard) {
                wait.until(released, key, deadline).await?;
            }
        }
    }

    /// Fixes one moment of all shards, and returns the reader of its entries.
    pub async fn begin_backup(&self) -> Result<BackupReader<S>, BackupError> {
        BackupReader::begin(&self.snapshots).await
    }

    /// Runs a transaction atomically.
    pub async fn transact(
        &self,
        mut spec: TransactionSpec,
    ) -> Result<Committed, transactions::Error> {
        if let Some((id, write)) = spec.id.zip(spec.body.only_write())
            && let Some(command) = (self.transactions).write_once_command(id, write, spec.timeout)
        {
            // Boxed, so that other transactions reserve no space for this future.
            return Box::pin(self.transactions.write_once(id, spec, command)).await;
        }
        if expiry::can_outrun_sweeps(&spec) {
            // Boxed, so that other transactions reserve no space for this future.
            Box::pin(self.await_sweeps(&mut spec)).await;
        }
        self.transactions
            .run(spec, None)
            .in_span(Stage::Coordinator)
            .await
    }

    /// Returns the outcome of an earlier copy of a transaction, without running it. That needs only its home.
    pub async fn recall(
        &self,
        spec: TransactionSpec,
    ) -> Option<Result<Committed, transactions::Error>> {
        if spec.id.is_none() || !self.has_leader(self.shard_of(&spec.body.home_key())) {
            return None;
        }
        match self.transactions.run(spec, Some(Input::ShardDown)).await {
            Err(error) if error.is_transient() => None,
            outcome => Some(outcome),
        }
    }

    /// Returns the status of the transaction `id`, or `None` if no shard knows it.
    ///
    /// Queries all shards, because the id does not identify the home shard. A decision of the home
    /// is returned even if other shards do not respond.
    pub fn transaction_status(
        &self,
        id: TransactionId,
    ) -> impl Future<Output = Result<Option<Status>, transactions::Error>> + Send {
        self.transactions.status(id)
    }

    /// Aborts the transaction `id`, unless it is committed, and returns its final status. It stays
    /// aborted even if its request arrives later.
    ///
    /// Sends the abort to all shards, since any of them may be the home. If some of them fail, the
    /// transaction may still commit there. Repeating the call is safe.
    pub fn abort_transaction(
        &self,
        id: TransactionId,
    ) -> impl Future<Output = Result<Status, transactions::Error>> + Send {
        self.transactions.abort(id)
    }

    /// Records that the clients have received the outcomes of these transactions, which need not be
    /// retained. The key of each identifies its home: the first key written, else checked, else
    /// read. With another key the resolver has to tell all shards.
    ///
    /// A shard that is busy is informed by the next [round of the
    /// resolver](Self::run_resolver_once).
    pub fn acknowledge(&self, transactions: Vec<(TransactionId, Key)>) {
        let layout = self.shards.layout();
        let receipt = |(id, key)| Receipt::new(id, layout.slot(&key).0);
        self.hand_back(transactions.into_iter().map(receipt));
    }

    /// Like [`acknowledge`](Self::acknowledge), by [receipts](Self::receipt).
    pub fn hand_back(&self, receipts: impl IntoIterator<Item = Receipt>) {
        self.transactions.acknowledge(receipts);
    }

    /// Returns the receipt for the outcome of the transaction `id`, whose home is the shard of `key`.
    pub fn receipt(&self, id: TransactionId, key: &Key) -> Receipt {
        Receipt::new(id, self.shards.layout().slot(key).0)
    }

    /// Resolves abandoned transactions, removes expired keys and sessions, and looks for loading prefixes, until the
    /// future is dropped.
    pub async fn run_maintenance(&self) {
        futures_util::future::join5(
            self.transactions.run_resolver(),
            self.transactions.run_crash_cleanup(),
            self.run_expiry(),
            self.run_session_expiry(),
            self.run_view_renewal(),
        )
        .await;
    }

    /// Runs one round over all shards. It delivers acknowledgements, and resolves abandoned
    /// transactions where this process [is responsible](Shards::is_responsible_for). A busy shard
    /// is left to the next round.
    pub fn run_resolver_once(&self) -> impl Future<Output = ()> + Send {
        self.transactions.run_resolver_once()
    }

    /// Resolves all undecided transactions, whatever their age. Only for a process that has not served
    /// anything yet, and whose predecessors are gone: otherwise it would abort running transactions.
    pub fn resolve_all(&self) -> impl Future<Output = ()> + Send {
        self.transactions.resolve_all()
    }

    /// Returns the number of overdue undecided attempts that the last [round of the
    /// resolver](Self::run_resolver_once) found, at the shards for which this process is
    /// responsible.
    pub fn in_doubt(&self) -> u64 {
        self.transactions.in_doubt()
    }

    /// Counts a read of one key. A caller of [`try_get`](Self::try_get) does so if it uses the result.
    pub fn count_read(&self, shard: ShardId) {
        self.reads.record(shard);
    }

    /// Returns the number of this process's reads of single keys of `shard`.
    pub fn reads(&self, shard: ShardId) -> u64 {
        self.reads.total(shard)
    }

    /// Returns the figures of the shards that this process holds. A shard that stays locked is left out.
    pub async fn shard_stats(&self) -> Vec<(ShardId, ShardStats)> {
        const WAIT_MAX: Duration = Duration::from_millis(100);
        let (overdue, deadline) = (self.transactions.overdue(), Instant::now() + WAIT_MAX);
        let mut all = Vec::new();
        for shard in shard_ids(self.shards.count()) {
            if let Some(stats) = self.shards.stats(shard, overdue, deadline).await {
                all.push((shard, stats));
            }
        }
        all
    }
}

/// The most shards that a database can come to have.
fn count_max(shards: &impl Shards) -> NonZeroU16 {
    let count = shards.count();
    let growing = NonZeroU16::new(Layout::COUNT_MAX).filter(|_| shards.is_replicated());
    growing.map_or(count, |most| most.max(count))
}

/// Returns the result of a command, or `None` if its key is locked or has moved.
fn write_result(reply: Reply) -> Option<Result<Reply, Error>> {
    match reply {
        Reply::Locked(_) | Reply::Refused(Refusal::Moved) => None,
        Reply::ConditionFailed(current) => Some(Err(Error::PreconditionFailed(current))),
        Reply::Refused(Refusal::Inapplicable { error, .. }) => {
            Some(Err(Error::Inapplicable(error)))
        }
        Reply::Refused(Refusal::Claim(refusal)) => Some(Err(Error::Claim(refusal))),
        Reply::Written(_) | Reply::Updated(_) | Reply::Deleted => Some(Ok(reply)),
        other => unreachable!("a plain write is answered by {other:?}"),
    }
}
