//! A rehearsal: copies of the disks run at other addresses, with only copies in their seeds. The original gets no
//! command, and must not notice them. Its clients are judged as strictly as ever.

use std::sync::Arc;

use trandb_cluster::ids::ClusterId;
use trandb_simulation::host_name;

use super::{
    machine::{COPY_OFFSET, UsedDisk, checkpoints},
    process,
    simulation::Simulation,
};
use crate::scenario::Rehearsal;

/// The time that the copy gets after each step, in which it elects its leaders and calls its peers.
const STEP_MS: u64 = 2_000;

impl Simulation<'_> {
    /// Copies the disk of `first` and those of the next hosts, uses the copy, and ends it.
    pub(super) fn rehearse(&mut self, first: usize, rehearsal: Rehearsal) -> Result<(), String> {
        self.settle()?;
        let mut originals = self.running_hosts();
        let start = originals.partition_point(|host| *host < first);
        originals.rotate_left(start);
        let before = self.describe_originals(&originals);
        self.protect(&originals, Some("the original of a copy"));
        let first_mark = self.operator.marks.next();

        let copied = &originals[..rehearsal.disks.min(originals.len())];
        let mut copies: Vec<_> = copied.iter().map(|host| host + COPY_OFFSET).collect();
        self.start_copies(&copies, true);
        self.pause(STEP_MS)?;
        if rehearsal.recovers && !self.repeat_recovery(copies[0])?.is_empty() {
            self.count("copy recovered");
        }
        let missing = originals[copied.len()..].iter().copied();
        let names = missing.filter(|_| rehearsal.reuses_names);
        let names = names.chain(self.context.plan.hosts + 1..).take(2);
        let added: Vec<_> = names.map(|host| host + COPY_OFFSET).collect();
        self.start_copies(&added, false);
        self.pause(STEP_MS)?;
        let has_joined = |host: &usize| {
            let cluster = self.cluster.lock();
            cluster.any_node(*host).is_some_and(|it| it.map().is_some())
        };
        if added.iter().any(has_joined) {
            self.count("node added to a copy");
        }
        self.write_marks(&copies);
        self.write_marks(&originals);
        self.await_marks(first_mark)?;
        for host in &copies {
            self.kill(*host);
            self.hosts.start(*host);
        }
        self.pause(STEP_MS)?;

        self.check_sides(&originals, first_mark)?;
        let after = self.describe_originals(&originals);
        if after != before {
            return Err(format!(
                "a copy has harmed its original: hosts, clusters and checkpoints {before:?} became {after:?}"
            ));
        }
        if let Some(call) = self.cluster.lock().stray_call.take() {
            return Err(format!("a copy has called its original: {call}"));
        }
        self.protect(&originals, None);
        copies.extend(added);
        self.give_up(&copies)
    }

    /// Starts the hosts of a copy, from the disks of their originals or from empty disks.
    fn start_copies(&mut self, hosts: &[usize], has_data: bool) {
        let mut is_new = Vec::new();
        for host in hosts {
            let mut cluster = self.cluster.lock();
            is_new.push(!cluster.machines.contains_key(host));
            let original = cluster.machines.get(&(host - COPY_OFFSET));
            let disk = original.and_then(|it| it.disk.as_ref().filter(|_| has_data));
            let disk = disk.map(UsedDisk::duplicate);
            let is_upgraded = original.is_some_and(|it| it.is_upgraded);
            let copy = cluster.machine(*host);
            (copy.disk, copy.is_upgraded, copy.is_apart) = (disk, is_upgraded, true);
        }
        for (&host, is_new) in hosts.iter().zip(is_new) {
            if is_new {
                let (context, cluster) = (Arc::clone(&self.context), self.cluster.clone());
                let process = move || process::run(host, Arc::clone(&context), cluster.clone());
                self.hosts.simulator().host(host_name(host), process);
            } else {
                self.hosts.start(host);
            }
        }
    }

    /// The cluster of each host, and the number of its checkpoints.
    fn describe_originals(&self, hosts: &[usize]) -> Vec<(usize, Option<ClusterId>, usize)> {
        let mut cluster = self.cluster.lock();
        let describe = |&host: &usize| {
            let id = cluster.node(host).and_then(|it| Some(it.map()?.cluster()));
            let disks = cluster.machine(host).disk.iter();
            (host, id, disks.flat_map(|it| checkpoints(&it.disk)).count())
        };
        hosts.iter().map(describe).collect()
    }
}
