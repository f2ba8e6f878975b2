//! Snapshots: one moment of a prefix, for any number of reads at any node.
//!
//! A snapshot is a [view](trandb_engine::ViewCommand) in every shard, all with one id. This process keeps nothing of
//! it. `round` opens the views, `reads` combines their replies, and `listing` finds them for an operator.
//! `leased` serves the readers in this process. A snapshot of one partition has a view only in that shard, to which its
//! `id` leads.

mod id;
mod leased;
mod listing;
mod reads;
mod round;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{
    sync::{Mutex, oneshot},
    time::Instant,
};
use trandb_common::{SessionOwner, SnapshotId, Ttl};
use trandb_engine::{AttemptId, Cursor, LoopOrder, ShardId, ViewError};
use trandb_trace::Instrument as _;

pub(crate) use self::leased::LeasedSnapshot;
use self::{leased::Openings, round::Round};
use crate::{
    Shards,
    error::Error,
    shards::{FIRST_ROUND_TIMEOUT, LATER_ROUND_TIMEOUT, ShardQueries as _},
    shared_by_key::SharedByKey,
    task,
    transactions::TransactionContext,
};

/// Time in which further lock rounds begin. It outlasts the resolution of an abandoned transaction.
const OPEN_TIMEOUT: Duration = Duration::from_secs(6);

/// A lock round is followed by a pause of this many times its length, in which writers have their keys.
const PAUSE_FACTOR: u32 = 2;

/// The least pause after a lock round that has failed.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The use of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Reads, and a watch from its moment. The shards must keep their change logs, which slows down writes.
    Watch,
    /// The reads of one request.
    Reads,
    /// The pages of a loop. The id may name an owner.
    Loop(LoopOrder, Option<SessionOwner>),
    /// A backup, whose old values have a larger budget.
    Backup,
}

/// The result of the last lock round.
#[derive(Debug, Clone, Copy)]
struct Pace {
    /// The earliest start of the next one.
    next_at: Instant,
    has_failed: bool,
}

/// A running round holds the lock.
type SharedPace = Arc<Mutex<Option<Pace>>>;

/// The snapshots over some shards. Clones share the pace of their lock rounds.
#[derive(Debug)]
pub struct Snapshots<S> {
    shards: Arc<S>,
    context: Arc<TransactionContext>,
    /// The rounds of all shards take turns, and so do those of each shard alone.
    paces: Arc<parking_lot::Mutex<BTreeMap<Option<ShardId>, SharedPace>>>,
    /// The requests for leased snapshots, by their prefix and by whether they serve a watch.
    openings: Arc<SharedByKey<(String, bool), Openings>>,
}

/// A snapshot that was just opened. Dropping it ends the snapshot, unless it is [kept](Self::keep).
#[derive(Debug)]
pub struct OwnedSnapshot<S: Shards> {
    /// `None` once it is kept.
    owner: Option<Snapshots<S>>,
    id: SnapshotId,
    /// The only shard with a view, for a snapshot of one partition.
    only: Option<ShardId>,
    shard_count: u16,
    cursor: Cursor,
}

impl<S> Clone for Snapshots<S> {
    fn clone(&self) -> Self {
        Self {
            shards: Arc::clone(&self.shards),
            context: Arc::clone(&self.context),
            paces: Arc::clone(&self.paces),
            openings: Arc::clone(&self.openings),
        }
    }
}

impl<S: Shards> Snapshots<S> {
    pub(crate) fn new(shards: Arc<S>, context: Arc<TransactionContext>) -> Self {
        Self {
            shards,
            context,
            paces: Arc::default(),
            openings: Arc::default(),
        }
    }

    /// Opens a snapshot of the keys with `prefix`, at a moment within the call.
    pub async fn open(&self, prefix: String, ttl: Ttl) -> Result<OwnedSnapshot<S>, Error> {
        self.open_for(Purpose::Watch, prefix, ttl).await
    }

    pub(crate) async fn open_for(
        &self,
        purpose: Purpose,
        prefix: String,
        ttl: Ttl,
    ) -> Result<OwnedSnapshot<S>, Error> {
        if purpose != Purpose::Backup && !self.shards.memory().has_room_for_a_snapshot() {
            return Err(Error::TooManySnapshots);
        }
        let (snapshots, (sender, receiver)) = (self.clone(), oneshot::channel());
        // A round has its own task, so that it releases its locks even if the client disconnects.
        let rounds = async move {
            let opened = snapshots
                .run_rounds(purpose, &prefix, ttl, || sender.is_closed())
                .await;
            let _ = sender.send(opened);
        };
        task::spawn(rounds.in_current_span());
        let snapshot = receiver.await.map_err(|_| Error::ShardUnavailable)??;
        self.shards
            .wait_durable()
            .await
            .map_err(|_| Error::ShardUnavailable)?;
        Ok(snapshot)
    }

    async fn run_rounds(
        &self,
        purpose: Purpose,
        prefix: &str,
        ttl: Ttl,
        is_abandoned: impl Fn() -> bool,
    ) -> Result<OwnedSnapshot<S>, Error> {
        let (since, deadline) = (self.context.now(), Instant::now() + OPEN_TIMEOUT);
        let mut error = Error::TooManySnapshots;
        let mut lock_timeout = FIRST_ROUND_TIMEOUT;
        let turns = self.pace_of(purpose, prefix);
        while let Ok(mut next_round) = tokio::time::timeout_at(deadline, turns.lock()).await {
            if is_abandoned() || next_round.is_some_and(|pace| pace.next_at > deadline) {
                break;
            }
            if let Some(pace) = next_round.filter(|pace| pace.next_at > Instant::now()) {
                tokio::time::sleep_until(pace.next_at).await;
            }
            // A round without one shard would only hold up the writers of the others.
            if let Some(pace) = next_round.as_mut().filter(|pace| pace.has_failed)
                && self.shards.probe_prefix(prefix).await.is_err()
            {
                pace.next_at = Instant::now() + RETRY_DELAY;
                error = Error::ShardUnavailable;
                continue;
            }
            let round = Round::new(&*self.shards, &self.context, purpose, prefix, since);
            let began = Instant::now();
            let opened = round
                .run(
                    prefix,
                    ttl,
                    std::mem::replace(&mut lock_timeout, LATER_ROUND_TIMEOUT),
                )
                .await;
            let pause = began.elapsed() * PAUSE_FACTOR;
            *next_round = Some(Pace {
                next_at: Instant::now() + opened.as_ref().map_or(pause.max(RETRY_DELAY), |_| pause),
                has_failed: opened.is_err(),
            });
            // Dropping it ends the views of a failed round, and releases its locks.
            let mut snapshot = OwnedSnapshot {
                owner: Some(self.clone()),
                id: round.view.0.into(),
                only: round.only,
                shard_count: round.layout.count().get(),
                cursor: Cursor::new(Vec::new()),
            };
            match opened {
                Ok(cursor) => {
                    snapshot.cursor = cursor;
                    return Ok(snapshot);
                }
                Err(again @ (Error::LockTimeout | Error::ShardUnavailable)) => error = again,
                Err(lasting) => return Err(lasting),
            }
        }
        Err(error)
    }

    fn pace_of(&self, purpose: Purpose, prefix: &str) -> SharedPace {
        // A backup waits for no other opening, and probes the shards before it holds up all writers.
        if purpose == Purpose::Backup {
            let (next_at, has_failed) = (Instant::now(), true);
            return Arc::new(Mutex::new(Some(Pace {
                next_at,
                has_failed,
            })));
        }
        let only = self.shards.layout().route_prefix(prefix);
        Arc::clone(self.paces.lock().entry(only).or_default())
    }

    /// Lets an open snapshot last at least `ttl` from now.
    pub async fn renew(&self, snapshot: SnapshotId, ttl: Ttl) -> Result<(), Error> {
        let only = self.only_viewer(snapshot).await?;
        self.round_of(snapshot, only).extend(ttl).await;
        Ok(())
    }

    /// Ends the view of one shard, which its reader no longer needs.
    pub(crate) async fn end_view(&self, snapshot: SnapshotId, shard: ShardId) -> Result<(), Error> {
        self.round_of(snapshot, Some(shard)).end().await
    }

    pub(crate) fn shards(&self) -> &S {
        &self.shards
    }

    /// Ends a snapshot. Also succeeds if the snapshot has already ended.
    pub async fn end(&self, snapshot: SnapshotId) -> Result<(), Error> {
        match self.only_viewer(snapshot).await {
            Err(Error::Snapshot(ViewError::Ended)) => Ok(()),
            only => self.round_of(snapshot, only?).end_in_order().await,
        }
    }

    fn round_of(&self, snapshot: SnapshotId, only: Option<ShardId>) -> Round<'_, S> {
        Round::of(
            &*self.shards,
            &self.context,
            AttemptId(snapshot.into()),
            only,
        )
    }
}

impl<S: Shards> OwnedSnapshot<S> {
    /// The id for reads.
    pub fn id(&self) -> SnapshotId {
        self.id
    }

    /// The position of the snapshot's moment among the changes of its prefix, if it was opened for a watch.
    pub fn cursor(&self) -> &Cursor {
        &self.cursor
    }

    /// Leaves the snapshot open until it is [ended](Snapshots::end), or its time to live has passed.
    pub fn keep(mut self) -> SnapshotId {
        self.owner = None;
        self.id
    }

    /// Like [`Snapshots::renew`]. If a shard misses it, the reader learns of that by a failed read.
    pub(crate) async fn renew(&self, ttl: Ttl) {
        if let Some(snapshots) = &self.owner {
            snapshots.round_of(self.id, self.only).extend(ttl).await;
        }
    }

    /// The number of shards at the opening.
    pub(crate) fn shard_count(&self) -> u16 {
        self.shard_count
    }
}

impl<S: Shards> Drop for OwnedSnapshot<S> {
    fn drop(&mut self) {
        let (id, only) = (self.id, self.only);
        if let Some(snapshots) = self.owner.take()
            && tokio::runtime::Handle::try_current().is_ok()
        {
            task::spawn(async move {
                // After two failures it ends with its lifetime.
                if snapshots.round_of(id, only).end().await.is_err() {
                    let _ = snapshots.round_of(id, only).end().await;
                }
            });
        }
    }
}
