//! The state that the simulated processes share with the test.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use trandb_cluster::{
    group::{Group as _, RaftGroup},
    ids::NodeId,
    transport::Address,
};
use trandb_engine::Shard;
use trandb_simulation::{SharedState, peer_address};

use super::{invariants::History, trace::Trace};

/// One start of a process.
pub(crate) struct Process {
    pub(crate) node: NodeId,
    pub(crate) host: usize,
    pub(crate) alive: bool,
    pub(crate) group: Option<RaftGroup<Shard>>,
}

/// A membership change that replaces dead nodes of a host by its new process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Replacement {
    pub(crate) dead: BTreeSet<NodeId>,
    pub(crate) new: Address,
}

/// Events of a run. They reveal runs in which nothing happened.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) elections: usize,
    pub(crate) written: usize,
    pub(crate) read: usize,
    pub(crate) refused: usize,
    /// Refusals because of a full log.
    pub(crate) overloaded: usize,
    pub(crate) unknown: usize,
    pub(crate) crashes: usize,
    pub(crate) replaced: usize,
    /// Membership changes whose joint configuration reached a majority.
    pub(crate) joint: usize,
    /// Faults of [`Plan::joint_fault`](super::plan::Plan::joint_fault) that took effect.
    pub(crate) joint_faults: usize,
    pub(crate) snapshots: usize,
}

impl Counts {
    pub(crate) fn labelled(&self) -> [(&'static str, usize); 9] {
        [
            ("elected", self.elections),
            ("written", self.written),
            ("read", self.read),
            ("refused", self.refused),
            ("unknown", self.unknown),
            ("crashed", self.crashes),
            ("replaced", self.replaced),
            ("joint", self.joint),
            ("sent as a snapshot", self.snapshots),
        ]
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.elections += other.elections;
        self.written += other.written;
        self.read += other.read;
        self.refused += other.refused;
        self.overloaded += other.overloaded;
        self.unknown += other.unknown;
        self.crashes += other.crashes;
        self.replaced += other.replaced;
        self.joint += other.joint;
        self.joint_faults += other.joint_faults;
        self.snapshots += other.snapshots;
    }
}

#[derive(Default)]
pub(crate) struct World {
    /// Sorted by node id, from 1.
    pub(crate) processes: Vec<Process>,
    /// Pending replacements, oldest first.
    pub(crate) replacements: VecDeque<Replacement>,
    pub(crate) history: History,
    pub(crate) counts: Counts,
    /// Whether clients send no requests.
    pub(crate) clients_paused: bool,
    pub(crate) trace: Trace,
}

impl World {
    /// Starts a process on `host`.
    pub(crate) fn start_process(&mut self, host: usize) -> NodeId {
        let node = NodeId(self.processes.len() as u64 + 1);
        let at = peer_address(host);
        let last = self.processes.iter().rev().find(|one| one.host == host);
        if let Some(dead) = last.map(|dead| dead.node) {
            let new = Address { node, addr: at };
            // The predecessor may have died before it replaced its own predecessor.
            let open = self
                .replacements
                .iter()
                .position(|one| one.new.node == dead);
            let earlier = open.and_then(|open| self.replacements.remove(open));
            let mut all = earlier.map_or_else(BTreeSet::new, |earlier| earlier.dead);
            all.insert(dead);
            self.replacements.push_back(Replacement { dead: all, new });
        }
        self.processes.push(Process {
            node,
            host,
            alive: true,
            group: None,
        });
        node
    }

    pub(crate) fn process(&mut self, node: NodeId) -> &mut Process {
        let index = usize::try_from(node.0 - 1).expect("small");
        &mut self.processes[index]
    }

    /// Marks the process on `host` as dead.
    pub(crate) fn end_process(&mut self, host: usize) -> Option<NodeId> {
        let mut all = self.processes.iter_mut();
        let ended = all.find(|process| process.host == host && process.alive)?;
        ended.alive = false;
        ended.group = None;
        self.counts.crashes += 1;
        Some(ended.node)
    }

    pub(crate) fn alive(&self) -> impl Iterator<Item = (&Process, &RaftGroup<Shard>)> {
        let alive = self.processes.iter().filter(|process| process.alive);
        alive.filter_map(|process| Some((process, process.group.as_ref()?)))
    }

    /// The number of members that are dead or not yet replaced.
    pub(crate) fn missing_members(&self) -> usize {
        let hosts: BTreeMap<usize, bool> = self
            .processes
            .iter()
            .map(|process| (process.host, process.alive))
            .collect();
        let dead = hosts.values().filter(|alive| !**alive).count();
        dead + self.replacements.len()
    }

    /// Whether a majority of every voter set survives without the process on `host`. A replica that
    /// missed the end of a membership change still uses both sets.
    pub(crate) fn has_quorum_without(&self, host: usize) -> bool {
        let others = self.alive().filter(|(process, _)| process.host != host);
        let statuses: Vec<_> = others.map(|(_, group)| group.status()).collect();
        let lives = |node: &&_| statuses.iter().any(|status| status.node == **node);
        let mut sets = statuses.iter().flat_map(|status| &status.membership.voters);
        sets.all(|voters| 2 * voters.iter().filter(lives).count() > voters.len())
    }

    /// All hosts, that of the latest leader first. Empty without a leader.
    pub(crate) fn hosts_leader_first(&self, hosts: usize) -> Vec<usize> {
        let leads = self.alive().filter_map(|(process, group)| {
            let status = group.status();
            let leads = status.role == trandb_cluster::group::Role::Leader;
            leads.then_some((status.term, process.host))
        });
        let Some((_, leader)) = leads.max() else {
            return Vec::new();
        };
        let others = (1..=hosts).filter(|host| *host != leader);
        std::iter::once(leader).chain(others).collect()
    }
}

pub(crate) type Shared = SharedState<World>;
