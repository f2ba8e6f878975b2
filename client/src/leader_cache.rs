//! A cache of the shards' leaders, which saves a hop between nodes.
//!
//! In a *lookup*, each endpoint reports the shards that it leads itself. So a leader in the cache has responded to this
//! client, whatever address it advertises. An outdated entry is harmless, because any node serves any key.

use std::{
    collections::HashMap,
    num::NonZeroU16,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;
use trandb_common::{
    Partitioning,
    wire::cluster::{ClusterOverview, ClusterStatus},
};

use crate::Endpoint;

/// The least number of calls before each lookup. A client with few calls would gain less than the lookup costs.
const LOOKUP_CALLS_MIN: u32 = 8;

/// The shortest interval between two lookups.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);

/// Shorter than the interval, so that lookups do not overlap.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The time for which an answer counts. Longer than the interval, so that the lookups of a busy client leave no gap.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(6);

/// A leader gets no further calls once it has owed an answer for this long.
const SILENCE_MAX: Duration = Duration::from_millis(500);

/// A lookup ends only a silence of this length. A leader that is cut off answers lookups, but no calls.
const TRIAL_INTERVAL: Duration = Duration::from_secs(30);

/// The leaders of a cluster, as far as the client knows them.
#[derive(Debug)]
pub(crate) struct LeaderCache {
    /// Whether an endpoint's report also names other leaders, by their advertised addresses.
    uses_advertised: bool,
    state: Mutex<CacheState>,
}

#[derive(Debug, Default)]
struct CacheState {
    /// The leader of each shard. Empty while nothing is known, or without a cluster.
    by_shard: Vec<Option<Leader>>,
    partitioning: Partitioning,
    /// The cluster of each endpoint.
    clusters: Vec<Cluster>,
    contacts: HashMap<Endpoint, Contact>,
    calls_since_lookup: u32,
    looked_up_at: Option<Instant>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Cluster {
    id: Option<String>,
    /// The epoch of each group. A recovery by an earlier release changes only the epochs, and keeps the cluster's id.
    epochs: Vec<u64>,
}

#[derive(Debug, Clone)]
struct Leader {
    endpoint: Arc<Endpoint>,
    /// The index of the endpoint that has reported this leader.
    reporter: usize,
}

/// The evidence that a leader is responsive.
#[derive(Debug)]
struct Contact {
    /// The time of its last answer to a call, or of the last report of its shards.
    answered_at: Instant,
    /// The start of the first call that was routed to it since its last answer to a call.
    silent_since: Option<Instant>,
}

impl Contact {
    fn new(answered_at: Instant) -> Self {
        Self {
            answered_at,
            silent_since: None,
        }
    }

    /// Returns whether the leader is responsive. If so, it owes an answer from now on.
    fn admit_call(&mut self, now: Instant) -> bool {
        now < self.answered_at + ANSWER_AGE_MAX
            && now < *self.silent_since.get_or_insert(now) + SILENCE_MAX
    }
}

impl LeaderCache {
    pub(crate) fn new(endpoint_count: usize, uses_advertised: bool) -> Self {
        let state = Mutex::new(CacheState {
            clusters: vec![Cluster::default(); endpoint_count],
            ..CacheState::default()
        });
        Self {
            uses_advertised,
            state,
        }
    }

    /// No code panics while it holds the lock, so a poisoned state is still valid.
    fn state(&self) -> MutexGuard<'_, CacheState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the leader of `key`'s shard, if it is responsive and in the cluster of the endpoint `current`. A later
    /// endpoint may belong to a standby cluster, which must get no request before a failover.
    pub(crate) fn route(&self, key: &str, current: usize, now: Instant) -> Option<Arc<Endpoint>> {
        let known = &mut *self.state();
        let count = NonZeroU16::new(u16::try_from(known.by_shard.len()).ok()?)?;
        let shard = known.partitioning.shard(key.as_bytes(), count);
        let leader = known.by_shard[usize::from(shard)].as_ref()?;
        let contact = known.contacts.get_mut(&*leader.endpoint)?;
        (known.clusters[leader.reporter] == known.clusters[current] && contact.admit_call(now))
            .then(|| Arc::clone(&leader.endpoint))
    }

    /// Counts a call, and returns whether its caller must start a lookup.
    pub(crate) fn claim_lookup(&self, now: Instant) -> bool {
        let mut known = self.state();
        known.calls_since_lookup = known.calls_since_lookup.saturating_add(1);
        let is_due = known.calls_since_lookup >= LOOKUP_CALLS_MIN
            && known
                .looked_up_at
                .is_none_or(|at| now >= at + LOOKUP_INTERVAL);
        if is_due {
            (known.calls_since_lookup, known.looked_up_at) = (0, Some(now));
        }
        is_due
    }

    /// Records that `leader` has answered a call.
    pub(crate) fn record_answer(&self, leader: &Endpoint) {
        if let Some(contact) = self.state().contacts.get_mut(leader) {
            *contact = Contact::new(Instant::now());
        }
    }

    /// Forgets the shards of `endpoint`.
    pub(crate) fn forget(&self, endpoint: &Endpoint) {
        for leader in &mut self.state().by_shard {
            leader.take_if(|it| *it.endpoint == *endpoint);
        }
    }

    /// Replaces the earlier report of `endpoint`, which has the index `reporter`.
    pub(crate) fn update(&self, reporter: usize, endpoint: &Endpoint, overview: &ClusterOverview) {
        let status = &overview.report.status;
        let own = Arc::new(endpoint.clone());
        let locate = |node| {
            if Some(node) == status.node {
                Some(Arc::clone(&own))
            } else if self.uses_advertised {
                advertised_endpoint(status, node, endpoint).map(Arc::new)
            } else {
                None
            }
        };
        let shards = status.groups.iter().filter(|group| group.shard.is_some());
        let reported: Vec<_> = shards.map(|group| group.leader.and_then(locate)).collect();

        let (known, now) = (&mut *self.state(), Instant::now());
        known.clusters[reporter] = Cluster {
            id: status.cluster.clone(),
            epochs: status.groups.iter().map(|group| group.epoch).collect(),
        };
        known
            .contacts
            .retain(|_, it| now < it.silent_since.unwrap_or(it.answered_at) + TRIAL_INTERVAL);
        for leader in &mut known.by_shard {
            leader.take_if(|leader| leader.reporter == reporter);
        }
        // A node that is cut off or still joining may have an outdated number of shards.
        if reported.iter().all(Option::is_none) {
            return;
        }
        // Patterns of a later release that this client cannot read count as none.
        known.partitioning = Partitioning::new(&overview.partitions).unwrap_or_default();
        known.by_shard.resize(reported.len(), None);
        for (leader, found) in known.by_shard.iter_mut().zip(reported) {
            if let Some(endpoint) = found {
                let contact = known.contacts.entry(Endpoint::clone(&endpoint));
                contact.or_insert(Contact::new(now)).answered_at = now;
                *leader = Some(Leader { endpoint, reporter });
            }
        }
    }
}

/// Returns the address that `node` advertises, with the scheme of `like`.
fn advertised_endpoint(status: &ClusterStatus, node: u64, like: &Endpoint) -> Option<Endpoint> {
    let member = status.members.iter().find(|member| member.node == node)?;
    let scheme = if like.is_https() { "https" } else { "http" };
    format!("{scheme}://{}", member.address).parse().ok()
}
