//! A cache of the shards' leaders, which saves a hop between nodes.
//!
//! Entries may be stale without harm, because any node serves any key. The cache is refreshed
//! periodically while it is used, and drops leaders that fail.

use std::{
    num::NonZeroU16,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;
use trandb_common::{Key, Partitioning, wire::cluster::ClusterStatus};

use crate::Endpoint;

/// The age at which the cache is refreshed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// The shortest interval between two refreshes, used while an entry is known to be wrong.
const STALE_REFRESH_INTERVAL: Duration = Duration::from_millis(250);

/// The leaders of a cluster, as far as the client knows them.
#[derive(Debug)]
pub(crate) struct LeaderCache {
    /// The scheme of the configured endpoints, `http` or `https`.
    scheme: String,
    state: Mutex<CacheState>,
}

#[derive(Debug, Default)]
struct CacheState {
    /// The leader of each shard. Empty while nothing is known, or without a cluster.
    by_shard: Vec<Option<Arc<Endpoint>>>,
    partitioning: Partitioning,
    refreshed_at: Option<Instant>,
    /// A leader failed or is missing, so the next refresh comes early.
    is_stale: bool,
}

impl LeaderCache {
    pub(crate) fn new(like: &Endpoint) -> Self {
        let url = like.to_string();
        let scheme = url.split(':').next().unwrap_or("http").to_owned();
        Self {
            scheme,
            state: Mutex::default(),
        }
    }

    /// No code panics while it holds the lock, so a poisoned state is still valid.
    fn state(&self) -> MutexGuard<'_, CacheState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the leader of `key`'s shard, if it is known.
    pub(crate) fn leader_of(&self, key: &Key) -> Option<Arc<Endpoint>> {
        let known = self.state();
        let count = NonZeroU16::new(u16::try_from(known.by_shard.len()).ok()?)?;
        known.by_shard[usize::from(known.partitioning.shard(key.as_bytes(), count))].clone()
    }

    /// Returns the partition of the keys with `prefix`, if they have one.
    pub(crate) fn partition_of(&self, prefix: &str) -> Option<Key> {
        Key::new(self.state().partitioning.partition_of(prefix)?).ok()
    }

    /// Replaces the patterns. Those of a later release that this client cannot read count as none.
    pub(crate) fn set_partitions(&self, patterns: &[String]) {
        self.state().partitioning = Partitioning::new(patterns).unwrap_or_default();
    }

    /// Returns whether a refresh is due, and if so claims it: other callers get `false` until the
    /// next interval.
    pub(crate) fn claim_refresh(&self, now: Instant) -> bool {
        let mut known = self.state();
        let pause = if known.is_stale {
            STALE_REFRESH_INTERVAL
        } else {
            REFRESH_INTERVAL
        };
        let is_time = known
            .refreshed_at
            .is_none_or(|refreshed_at| now >= refreshed_at + pause);
        if is_time {
            known.refreshed_at = Some(now);
        }
        is_time
    }

    /// Removes a leader that failed.
    pub(crate) fn remove(&self, endpoint: &Arc<Endpoint>) {
        let mut known = self.state();
        known.is_stale = true;
        let forgotten = known.by_shard.iter_mut();
        for leader in forgotten.filter(|leader| leader.as_ref() == Some(endpoint)) {
            *leader = None;
        }
    }

    /// Replaces the cache with the leaders in `status`.
    pub(crate) fn update(&self, status: &ClusterStatus) {
        let address = |node| {
            let mut members = status.members.iter();
            let leader = members.find(|member| Some(member.node) == node)?;
            let url = format!("{}://{}", self.scheme, leader.address);
            url.parse().ok().map(Arc::new)
        };
        let mut of_shards = Vec::new();
        for group in &status.groups {
            let Some(shard) = group.shard.map(usize::from) else {
                continue;
            };
            if of_shards.len() <= shard {
                of_shards.resize(shard + 1, None);
            }
            of_shards[shard] = address(group.leader);
        }
        let mut known = self.state();
        // A shard without a leader will soon elect one.
        known.is_stale = of_shards.iter().any(Option::is_none);
        known.by_shard = of_shards;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn leaders() -> LeaderCache {
        LeaderCache::new(&"http://seed:1".parse().expect("legal"))
    }

    /// A cluster of the nodes 4 and 5, with these leaders of its shards.
    fn status(leaders: &[Option<u64>]) -> ClusterStatus {
        let member = |node: u64| {
            json!({"name": format!("n{node}"), "node": node, "address": format!("n{node}:8080"),
                "peer_address": "", "zone": "", "state": "up", "leads": 0})
        };
        let group = |shard: Option<usize>, leader| {
            json!({"shard": shard, "epoch": 0, "role": "follower", "term": 1, "leader": leader,
                "voters": [4, 5], "changing": false, "lag": 0, "lagging": {}, "ready": true})
        };
        let shards = leaders.iter().enumerate();
        let groups = shards.map(|(shard, leader)| group(Some(shard), *leader));
        let groups: Vec<_> = std::iter::once(group(None, Some(4)))
            .chain(groups)
            .collect();
        serde_json::from_value(
            json!({"clustered": true, "ready": true, "cluster": "c", "node": 4,
            "map_version": 1, "members": [member(4), member(5)], "groups": groups}),
        )
        .expect("a status")
    }

    fn leader_of(leaders: &LeaderCache, key: &str) -> Option<String> {
        let key = Key::new(key).expect("legal");
        Some(leaders.leader_of(&key)?.to_string())
    }

    fn key_of(shard: u16, shards: u16) -> String {
        let shards = NonZeroU16::new(shards).expect("not 0");
        let names = (0..).map(|number| format!("k{number}"));
        let is_there = |name: &String| Key::new(name).expect("legal").shard(shards) == shard;
        names.into_iter().find(is_there).expect("there are many")
    }

    #[test]
    fn key_maps_to_its_shard_leader() {
        let leaders = leaders();
        assert_eq!(leader_of(&leaders, "k"), None, "nothing is known");
        leaders.update(&status(&[Some(5), Some(4), None, Some(6)]));
        let [on_five, on_four, leaderless, on_unknown] = [0, 1, 2, 3].map(|shard| key_of(shard, 4));
        assert_eq!(
            leader_of(&leaders, &on_five).as_deref(),
            Some("http://n5:8080")
        );
        assert_eq!(
            leader_of(&leaders, &on_four).as_deref(),
            Some("http://n4:8080")
        );
        assert_eq!(leader_of(&leaders, &leaderless), None);
        assert_eq!(leader_of(&leaders, &on_unknown), None, "it is no member");
        leaders.update(&ClusterStatus::default());
        assert_eq!(leader_of(&leaders, &on_five), None, "there is no cluster");
    }

    #[test]
    fn failed_leader_is_removed_others_stay() {
        let leaders = leaders();
        leaders.update(&status(&[Some(4), Some(5), Some(4)]));
        let four = leaders.leader_of(&Key::new(&key_of(0, 3)).expect("legal"));
        leaders.remove(&four.expect("known"));
        let known = [0, 1, 2].map(|shard| leader_of(&leaders, &key_of(shard, 3)).is_some());
        assert_eq!(known, [false, true, false]);
    }

    #[test]
    fn stale_cache_is_refreshed_sooner() {
        let leaders = leaders();
        let start = Instant::now();
        let at = |time| leaders.claim_refresh(start + time);
        let moment = Duration::from_millis(1);
        assert!(at(Duration::ZERO), "never refreshed");
        leaders.update(&status(&[Some(4)]));
        assert!(!at(REFRESH_INTERVAL.saturating_sub(moment)));
        assert!(at(REFRESH_INTERVAL));
        leaders.remove(
            &leaders
                .leader_of(&Key::new("k").expect("legal"))
                .expect("known"),
        );
        assert!(!at(
            (REFRESH_INTERVAL + STALE_REFRESH_INTERVAL).saturating_sub(moment)
        ));
        assert!(at(REFRESH_INTERVAL + STALE_REFRESH_INTERVAL));
        leaders.update(&status(&[None]));
        assert!(
            at(REFRESH_INTERVAL + 2 * STALE_REFRESH_INTERVAL),
            "there is no leader yet"
        );
    }
}
