//! Refuses the reads of a prefix that a restore or a mirror has written only in part.
//!
//! A prefix is *loading* while a restore claims it, or while a mirror claims it whose state tells of missing keys.
//! Every shard has all claims, so a process reads them from any one shard, and keeps the result as its *view*. It renews
//! that view in the background. A read passes if a valid view allows it, and otherwise asks its own shard for a new view.
//! So a refusal is never out of date.
//!
//! A load begins with a transaction that takes its claim. The response to that transaction waits until all earlier views
//! are invalid: those of this process at once, and those of other nodes after [`VIEW_LEASE`].

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use trandb_backup::{MIRROR_KEY, RESTORE_KEY, mirror_is_loading};
use trandb_common::{
    Key,
    claim::{Claim, ClaimPurpose},
    limits::LOCK_WAIT_MAX,
    predicate::KeyCondition,
};
use trandb_engine::{Layout, ListQuery, ShardId, ValidTransaction};

use super::Database;
use crate::{Error, Shards, sync};

/// The time for which a node's view is valid, from the start of its request. That of a single server does not expire.
const VIEW_LEASE: Duration = Duration::from_millis(750);

/// The wait for the views of other nodes, whose clocks may run slower.
const VIEWS_EXPIRED_AFTER: Duration = Duration::from_millis(800);

/// The time between two renewals in the background.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(300);

/// The longest wait of a readiness check for a new view.
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);

/// The keys that a request reads.
#[derive(Debug, Clone, Copy)]
pub enum ReadSet<'a> {
    /// These keys.
    Keys(&'a [Key]),
    /// The keys with this prefix.
    Prefix(&'a str),
    /// The keys with the prefix of one of these ranges.
    Ranges(&'a [ListQuery]),
    /// The keys and ranges that a transaction reads or checks.
    Transaction(&'a ValidTransaction),
}

impl<'a> ReadSet<'a> {
    /// Returns the keys and the prefixes. The keys of a restore and of a mirror themselves are always readable.
    fn parts(self) -> (Vec<&'a Key>, Vec<&'a str>) {
        let (mut keys, mut prefixes) = (Vec::new(), Vec::new());
        match self {
            Self::Keys(all) => keys.extend(all),
            Self::Prefix(prefix) => prefixes.push(prefix),
            Self::Ranges(ranges) => prefixes.extend(ranges.iter().map(|it| &*it.prefix)),
            Self::Transaction(body) => {
                keys.extend(body.operations().looked_at());
                if let Some(all) = body.predicates() {
                    let conditions = all.conditions.iter().filter(|it| !it.is_implied());
                    keys.extend(conditions.filter_map(KeyCondition::tested_key));
                    let checks = all.range_checks.iter().filter(|it| !it.is_implied());
                    prefixes.extend(checks.map(|it| &*it.range.prefix));
                    prefixes.extend(all.range_reads.iter().map(|it| &*it.range.prefix));
                }
            }
        }
        keys.retain(|key| ![MIRROR_KEY, RESTORE_KEY].contains(&key.as_str()));
        (keys, prefixes)
    }

    /// Whether `claim` may cover one of the keys.
    pub(super) fn overlaps(self, claim: &Claim) -> bool {
        let (keys, prefixes) = self.parts();
        keys.iter().any(|key| claim.covers(key)) || prefixes.iter().any(|it| claim.overlaps(it))
    }

    /// Returns a shard that the read needs anyway, or `None` if it reads nothing.
    fn any_shard(self, layout: Layout) -> Option<ShardId> {
        let (keys, prefixes) = self.parts();
        let of_key = keys.first().map(|key| layout.route(key));
        of_key.or_else(|| layout.shards_of(prefixes.first()?).next())
    }
}

/// The claims whose keys may not be read, each with the error of such a read.
type Refusals = Vec<(Claim, Error)>;

/// The view of this process. Its times are milliseconds since `origin`.
#[derive(Debug)]
pub(super) struct LoadView {
    origin: Instant,
    /// The end of the view if it allows all reads, and otherwise 0. Most reads look at nothing else.
    open_until: AtomicU64,
    state: Mutex<ViewState>,
}

#[derive(Debug, Default)]
struct ViewState {
    refusals: Refusals,
    valid_until: u64,
    /// The number of invalidations. A view that was requested before one of them is dropped.
    generation: u64,
}

impl LoadView {
    pub(super) fn new() -> Self {
        Self {
            origin: Instant::now(),
            open_until: AtomicU64::new(0),
            state: Mutex::default(),
        }
    }

    fn time_after(&self, time: Duration) -> u64 {
        u64::try_from((self.origin.elapsed() + time).as_millis()).unwrap_or(u64::MAX)
    }

    #[inline]
    fn is_before(&self, end: u64) -> bool {
        end == u64::MAX || self.time_after(Duration::ZERO) < end
    }

    fn allows(&self, reads: ReadSet<'_>) -> bool {
        let state = self.state.lock();
        self.is_before(state.valid_until) && check(&state.refusals, reads).is_ok()
    }

    fn replace(&self, generation: u64, refusals: &Refusals, valid_until: u64) {
        let mut state = self.state.lock();
        if state.generation == generation {
            state.refusals.clone_from(refusals);
            state.valid_until = valid_until;
            let open_until = if refusals.is_empty() { valid_until } else { 0 };
            self.open_until.store(open_until, Ordering::Release);
        }
    }

    fn invalidate(&self) {
        let mut state = self.state.lock();
        state.generation += 1;
        state.valid_until = 0;
        self.open_until.store(0, Ordering::Release);
    }
}

fn check(refusals: &Refusals, reads: ReadSet<'_>) -> Result<(), Error> {
    let refusal = refusals.iter().find(|(claim, _)| reads.overlaps(claim));
    refusal.map_or(Ok(()), |(_, error)| Err(*error))
}

pub(super) fn mirror_key() -> Key {
    Key::new(MIRROR_KEY).expect("a legal key")
}

impl<S: Shards> Database<S> {
    /// Returns whether this process knows that no prefix is loading.
    #[inline]
    pub fn is_known_loaded(&self) -> bool {
        let view = &self.load_view;
        view.is_before(view.open_until.load(Ordering::Acquire))
    }

    /// Fails with [`Error::Loading`] if one of the `reads` is loading. `None` passes.
    ///
    /// A read of several keys calls this before and after it reads, because a load may begin or end meanwhile. One key
    /// needs only the first call: a later load gives it its old or its new value.
    #[inline]
    pub async fn check_loaded(&self, reads: Option<ReadSet<'_>>) -> Result<(), Error> {
        match reads {
            Some(reads) if !self.is_known_loaded() && !self.load_view.allows(reads) => {
                // Boxed, because this future is large and rarely needed.
                Box::pin(self.check_at_shard(reads)).await
            }
            _ => Ok(()),
        }
    }

    async fn check_at_shard(&self, reads: ReadSet<'_>) -> Result<(), Error> {
        let Some(shard) = reads.any_shard(self.shards.layout()) else {
            return Ok(());
        };
        let checked = check(&self.renew_view(shard, Some(reads)).await?, reads);
        if checked != Err(Error::LockTimeout) {
            return checked;
        }
        // Only the reads that a pending change concerns wait for its decision.
        let deadline = sync::Instant::now() + LOCK_WAIT_MAX;
        self.claims_of(shard, deadline).await?;
        check(&self.renew_view(shard, Some(reads)).await?, reads)
    }

    /// Returns whether any prefix is loading. The answer may be out of date if the shards are slow.
    pub async fn is_loading(&self) -> bool {
        if !self.is_known_loaded() {
            let _ = timeout(PROBE_TIMEOUT, self.renew_view_anywhere()).await;
        }
        let state = self.load_view.state.lock();
        (state.refusals.iter()).any(|(_, error)| *error == Error::Loading)
    }

    /// Returns once all processes refuse the reads of a claim that a transaction has just taken.
    pub async fn announce_claim(&self) {
        self.load_view.invalidate();
        if self.shards.is_replicated() {
            sleep(VIEWS_EXPIRED_AFTER).await;
        }
    }

    /// Keeps the view valid, so that no read has to ask for it. Never returns.
    pub(super) async fn run_view_renewal(&self) {
        loop {
            self.renew_view_anywhere().await;
            self.shards.sleep_between_rounds(RENEWAL_INTERVAL).await;
        }
    }

    /// Prefers a shard that this process leads. After a failure the reads ask their own shards.
    async fn renew_view_anywhere(&self) {
        let available = self
            .shards
            .layout()
            .shards()
            .filter(|it| self.has_leader(*it));
        if let Some(shard) = available.min_by_key(|it| !self.shards.is_responsible_for(*it)) {
            let _ = self.renew_view(shard, None).await;
        }
    }

    /// For the sake of some `reads`, it does not wait for the state of a mirror that they do not touch.
    async fn renew_view(
        &self,
        shard: ShardId,
        reads: Option<ReadSet<'_>>,
    ) -> Result<Refusals, Error> {
        let view = &self.load_view;
        let generation = view.state.lock().generation;
        let valid_until = if self.shards.is_replicated() {
            view.time_after(VIEW_LEASE)
        } else {
            u64::MAX
        };
        let deadline = sync::Instant::now() + LOCK_WAIT_MAX;
        let (held, changing) = self.unsettled_claims_of(shard, deadline).await?;
        let mut refusals = Refusals::from_iter(changing.map(|it| (it, Error::LockTimeout)));
        for claim in held {
            let checked = match claim.purpose {
                ClaimPurpose::Mirror if reads.is_none_or(|it| it.overlaps(&claim)) => {
                    self.check_mirror(&claim).await
                }
                ClaimPurpose::Mirror => Err(Error::ShardUnavailable),
                _ => Err(Error::Loading),
            };
            refusals.extend(checked.err().map(|error| (claim, error)));
        }
        view.replace(generation, &refusals, valid_until);
        Ok(refusals)
    }

    /// Fails if the mirror with this `claim` is loading, or if that is unknown.
    async fn check_mirror(&self, claim: &Claim) -> Result<(), Error> {
        let key = mirror_key();
        let shard = self.shard_of(&key);
        // The reads of other keys must not wait for an election.
        if !self.has_leader(shard) {
            return Err(Error::ShardUnavailable);
        }
        match self.wait_and_get(shard, &key).await? {
            Some((state, _)) if mirror_is_loading(&state.value, claim.id) => Err(Error::Loading),
            _ => Ok(()),
        }
    }
}
