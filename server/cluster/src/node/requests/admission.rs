//! Admission control: refuses writes for which a replica lacks the memory or the disk space.
//!
//! A follower cannot refuse what its leader has replicated. So the leader refuses a write if any
//! voter of the shard lacks the memory for it: a voter may hold more shards than the leader, or
//! have a lower limit. The leader learns the free memory of its peers once a second, so writes in
//! between may still exceed it. Unresponsive peers do not block writes.

use std::{collections::BTreeSet, num::NonZeroU16, sync::Arc};

use tokio::sync::watch;
use trandb_database::{log_space::reserve_divisor, memory::MemoryReport};
use trandb_engine::{Command, NodeRoom, Shard};
use trandb_storage::{DiskFull, Reservation};

use super::shard_request::{RequestError, RouteError};
use crate::{
    group::{Group as _, RaftGroup, Role, StateMachine as _},
    ids::NodeId,
    node::{
        health::memory::{LocalMemory, PeerMemory},
        replicas::replica::Replica,
    },
    node_health::MemoryUsage,
};

/// Refuses writes for which a replica lacks the memory or the disk space.
pub(crate) struct AdmissionControl {
    pub(crate) local_memory: Arc<LocalMemory>,
    pub(crate) peer_memory: Arc<PeerMemory>,
    /// The peers whose disks are full.
    pub(crate) full_disks: watch::Receiver<BTreeSet<NodeId>>,
}

impl AdmissionControl {
    /// Reserves [space](trandb_database::log_space) for `command` on this node's disk, if it has one. Refuses
    /// values while the disk of any voter is full.
    pub(crate) async fn reserve_disk<'a>(
        &self,
        group: &'a RaftGroup<Replica>,
        command: &Command,
    ) -> Result<Option<Reservation<'a>>, DiskFull> {
        if Shard::writes_values(command) && self.has_full_peer(group) {
            return Err(DiskFull);
        }
        let Some(store) = group.store() else {
            return Ok(None);
        };
        let divisor = reserve_divisor(store.journal(), command)?;
        store
            .reserve(Shard::command_bytes(command), divisor)
            .await
            .map(Some)
    }

    /// Returns the room that all voters have for the records of the next command of a shard, which is one of `shards`.
    pub(crate) fn outcome_room(&self, group: &RaftGroup<Replica>, shards: NonZeroU16) -> NodeRoom {
        let own = group.read_with(|replica| replica.shard().memory_use().outcomes);
        let mut room = self.local_memory.budget.report().outcome_room(own, shards);
        let is_voter = |node| group.status().membership.is_voter(node);
        if let Some(MemoryUsage { limit, used }) = self.peer_memory.find_full_outcomes(is_voter) {
            let mut peer = MemoryReport {
                limit,
                ..MemoryReport::default()
            };
            (peer.used.stored, peer.used.outcomes) = (used, peer.outcomes_max().max(own));
            room.retained = room.retained.min(peer.outcome_room(own, shards).retained);
        }
        room
    }

    fn has_full_peer(&self, group: &RaftGroup<Replica>) -> bool {
        let is_voter = |node: &NodeId| group.status().membership.is_voter(*node);
        self.full_disks.borrow().iter().any(is_voter)
    }

    /// Checks that every voter of a shard has the memory for `command`.
    pub(crate) fn check(
        &self,
        group: &RaftGroup<Replica>,
        command: &Command,
    ) -> Result<(), RouteError> {
        let local = self.local_memory.usage();
        let available = local.available().min(self.peer_memory.least_available());
        // The exact growth takes a lookup, so an upper bound comes first.
        if Shard::growth_max(command) <= available {
            return Ok(());
        }
        let growth = group.read_with(|replica| replica.shard().growth(command));
        if growth <= available {
            return Ok(());
        }
        let status = group.status();
        let is_voter = |node| status.membership.is_voter(node);
        let full = if growth > local.available() {
            local
        } else if let Some(full) = self.peer_memory.find_full(growth, is_voter) {
            full
        } else {
            return Ok(());
        };
        // Only the leader knows the current voters.
        if status.role != Role::Leader {
            return Err(RouteError::NotLeader(group.leader()));
        }
        let MemoryUsage { limit, used } = full;
        Err(RouteError::Failed(RequestError::MemoryFull { limit, used }))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};
    use trandb_common::{Key, Value};
    use trandb_engine::{Condition, LogTime, ShardId};
    use trandb_storage::disk::SimulatedDisk;

    use super::*;
    use crate::node::{
        Node, Router,
        loopback_cluster::{SEGMENT_BYTES, cluster_on_disks},
    };

    const KEY_BYTES: u64 = 200;

    fn key(number: u64) -> Key {
        Key::new(&format!("{number:0200}")).expect("legal")
    }

    fn put(number: u64) -> Command {
        Command::Put {
            key: key(number),
            value: Value::try_from(vec![7; 1_000]).expect("legal"),
            condition: Condition::default(),
        }
    }

    async fn is_refused(router: &Router, command: &Command) -> bool {
        let deadline = Instant::now() + Duration::from_mins(1);
        router.execute(ShardId(0), command, deadline).await == Err(RequestError::DiskFull)
    }

    fn leads_the_shard(node: &Node) -> bool {
        let groups = node.status().expect("a member").groups;
        let mut groups = groups.iter();
        groups.any(|group| group.shard.is_some() && group.role == Some(Role::Leader))
    }

    /// Sends a command until the disks have room for it. Snapshots take their time on other threads.
    async fn await_room(router: &Router, command: &Command) {
        let deadline = Instant::now() + Duration::from_mins(1);
        while is_refused(router, command).await {
            assert!(Instant::now() < deadline, "the log is full for good");
            sleep(Duration::from_millis(10)).await;
        }
    }

    #[tokio::test]
    async fn upkeep_and_deletes_outlast_full_disks() {
        // A full follower goes on storing values until its leader learns of it.
        for (leader_is_full, full_followers) in [(true, 0), (false, 1), (true, 2)] {
            let disks = [1, 2, 3].map(SimulatedDisk::new);
            let nodes = cluster_on_disks(&disks).await;
            let router = nodes[0].joined().await.expect("a member");
            for number in 0..100 {
                assert!(!is_refused(&router, &put(number)).await);
            }
            let (leader, followers): (Vec<_>, Vec<_>) =
                (0..3).partition(|index| leads_the_shard(&nodes[*index]));
            let leader = leader.iter().filter(|_| leader_is_full);
            for index in leader.chain(&followers[..full_followers]) {
                disks[*index].set_free_bytes(0);
            }
            let mut keys = 100;
            while !is_refused(&router, &put(keys)).await {
                keys += 1;
            }
            let upkeep = Command::Expire {
                keys: (0..5).map(key).collect(),
                now: LogTime::default(),
            };
            for _ in 0..4 * SEGMENT_BYTES / (5 * KEY_BYTES) {
                await_room(&router, &upkeep).await;
            }
            for key in (0..keys).map(key) {
                let condition = Condition::default();
                await_room(&router, &Command::Delete { key, condition }).await;
            }
            await_room(&router, &put(0)).await;
        }
    }
}
