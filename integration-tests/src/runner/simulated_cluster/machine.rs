//! What outlasts the processes of one host in a deployment.

use trandb_cluster::ids::Epoch;
use trandb_storage::disk::SimulatedDisk;

/// A disk that a process has used.
#[derive(Clone)]
pub(super) struct UsedDisk {
    pub(super) disk: SimulatedDisk,
    /// The number of its first process. All of its processes are the same node.
    pub(super) first_process: u64,
}

/// A host of a deployment.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Machine {
    /// `None` if the disk is empty.
    pub(super) disk: Option<UsedDisk>,
    /// Earlier states of its disks.
    pub(super) copies: Vec<UsedDisk>,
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
    /// Whether it has been down since a recovery from one other node. No group then depends on its disk.
    pub(super) is_recovered_over: bool,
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
        });
        if std::mem::take(&mut self.has_lost_power) {
            used.disk.crash();
        } else {
            used.disk.restart_process();
        }
        (self.has_exited, self.is_recovered_over) = (false, false);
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
            (self.disk, self.has_lost_power) = (Some(self.copies[index].duplicate()), true);
            self.epoch = Epoch::FIRST;
        }
    }

    pub(super) fn empty_disk(&mut self) {
        (self.disk, self.is_founder, self.has_exited) = (None, false, false);
    }
}

impl UsedDisk {
    fn duplicate(&self) -> Self {
        Self {
            disk: self.disk.duplicate(),
            first_process: self.first_process,
        }
    }
}
