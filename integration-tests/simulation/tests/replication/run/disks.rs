//! Disks that hang, fill up, or move to another host.

use trandb_engine::ShardId;
use trandb_simulation::{Driver as _, replica_hosts};

use super::Run;

/// The time in which a node with a bad disk must have handed its leaderships over, in milliseconds.
const HANDOVER_MS: u64 = 8_000;

impl Run<'_> {
    pub(super) fn stall_leader_disk(&mut self) -> Result<(), String> {
        let leader = |run: &Self| replica_hosts(run.world.lock().nodes(), ShardId(0))[0];
        let stalled = leader(self);
        let disk = self.world.lock().disks[&stalled].1.clone();
        disk.set_stalled(true);
        self.pause(HANDOVER_MS)?;
        if leader(self) == stalled {
            return Err(format!("host {stalled} leads with a disk that hangs"));
        }
        let since = self.now();
        self.pause(4_000)?;
        let is_idle = |host: &&usize| self.world.lock().last_written.get(host) < Some(&since);
        if let Some(idle) = self.members.iter().find(is_idle) {
            return Err(format!("one disk hangs, and host {idle} cannot write"));
        }
        disk.set_stalled(false);
        Ok(())
    }

    pub(super) fn fill_disk(&mut self, host: usize) -> Result<(), String> {
        let disk = self.world.lock().disks[&host].1.clone();
        // The node frees space whenever it deletes a segment.
        let keep_full = |run: &mut Self, ms: u64| {
            (0..ms / 10).try_for_each(|_| {
                disk.set_free_bytes(0);
                run.pause(10)
            })
        };
        keep_full(self, 2 * HANDOVER_MS)?;
        let reads = self.world.lock().counts.read;
        keep_full(self, 2_000)?;
        if self.world.lock().counts.read == reads {
            return Err("one disk is full, and no read succeeds".to_owned());
        }
        disk.set_free_bytes(1 << 30);
        Ok(())
    }

    pub(super) fn swap_hosts(&mut self, a: usize, b: usize) {
        for host in [a, b] {
            self.end_process(host);
            self.hosts.start_after(host, 300 * host as u64);
        }
        let mut world = self.world.lock();
        world.guests = [(a, b), (b, a)].into();
        let disks = [a, b].map(|host| world.disks.remove(&host).expect("a disk"));
        world.disks.extend([b, a].into_iter().zip(disks));
    }
}
