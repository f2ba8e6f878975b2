//! What outlasts the processes of one host in a deployment.

use trandb_cluster::ids::{ClusterId, Epoch};
use trandb_simulation::host_name;
use trandb_storage::disk::{Disk as _, SimulatedDisk};

/// The host of a copied disk has the number of its original, plus this one.
pub(super) const COPY_OFFSET: usize = 10;

/// The name of the node of a host. A copy has the name of its original.
pub(super) fn node_name(host: usize) -> String {
    host_name(host % COPY_OFFSET)
}

/// A disk that a process has used.
#[derive(Clone)]
pub(super) struct UsedDisk {
    pub(super) disk: SimulatedDisk,
    /// The number of its first process. All of its processes are the same node.
    pub(super) first_process: u64,
    /// The cluster of its last process that had one. `None` if its node has yet to join.
    pub(super) cluster: Option<ClusterId>,
}

/// A host of a deployment.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Machine {
    /// `None` if the disk is empty.
    pub(super) disk: Option<UsedDisk>,
    /// Earlier states of its disks.
    pub(super) copies: Vec<UsedDisk>,
    /// The disks that the operator has replaced.
    pub(super) retired: Vec<SimulatedDisk>,
    /// Whether its processes belong to another side than the one that the clients use.
    pub(super) is_apart: bool,
    /// The reason why its node must not exit at present, if there is one.
    pub(super) must_stay: Option<&'static str>,
    /// Whether its next process may found the cluster.
    pub(super) is_founder: bool,
    /// Whether its processes are single servers.
    pub(super) is_single_server: bool,
    /// Whether its processes run without `--hold-version`.
    pub(super) is_upgraded: bool,
    /// Whether its disk has yet to lose the writes that were not synced.
    pub(super) has_lost_power: bool,
    /// Whether its node has exited, because it is no member any more.
    pub(super) has_exited: bool,
    /// Whether its node may exit, because it starts beside the cluster that it was recovered from.
    pub(super) may_meet_ancestor: bool,
    /// The number of times that it has moved to the next port.
    pub(super) moves: u16,
    /// The epoch of the cluster that its last process knew.
    pub(super) epoch: Epoch,
}

impl Machine {
    /// Returns the disk as the last process has left it.
    pub(super) fn boot(&mut self, process: u64, seed: u64) -> UsedDisk {
        let used = self.disk.get_or_insert_with(|| UsedDisk {
            disk: SimulatedDisk::new(seed),
            first_process: process,
            cluster: None,
        });
        if std::mem::take(&mut self.has_lost_power) {
            used.disk.crash();
        } else {
            used.disk.restart_process();
        }
        self.has_exited = false;
        used.clone()
    }

    /// Keeps the present state of the disk.
    pub(super) fn copy_disk(&mut self) {
        let used = self.disk.as_ref().filter(|_| !self.is_single_server);
        self.copies.extend(used.map(UsedDisk::duplicate));
    }

    /// Puts one of the copies in the place of the disk, if there is any.
    pub(super) fn restore_disk(&mut self, choice: usize) {
        if let Some(index) = choice.checked_rem(self.copies.len()) {
            self.retired.extend(self.disk.take().map(|used| used.disk));
            (self.disk, self.has_lost_power) = (Some(self.copies[index].duplicate()), true);
            self.epoch = Epoch::FIRST;
        }
    }

    pub(super) fn empty_disk(&mut self) {
        self.retired.extend(self.disk.take().map(|used| used.disk));
        (self.is_founder, self.has_exited) = (false, false);
    }
}

impl UsedDisk {
    pub(super) fn duplicate(&self) -> Self {
        Self {
            disk: self.disk.duplicate(),
            ..*self
        }
    }
}

/// Returns a copy of each checkpoint on a disk.
pub(super) fn checkpoints(disk: &SimulatedDisk) -> impl Iterator<Item = SimulatedDisk> {
    (1..)
        .map(|number| format!("checkpoints/{number}"))
        .take_while(|folder| disk.identity(&format!("{folder}/FORMAT")).is_ok())
        .map(|folder| disk.duplicate_folder(&folder))
}
