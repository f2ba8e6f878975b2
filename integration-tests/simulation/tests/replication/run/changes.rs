//! The membership changes of a plan, one after another.

use std::{collections::BTreeSet, time::Duration};

use trandb_simulation::{AdminAction, Driver as _, find_membership_divergence, host_name};

use super::{
    super::{plan::Change, world::map_revision},
    CONVERGENCE_TIMEOUT, Run,
};

/// The interval at which an unsuccessful request is repeated.
const REPEAT_REQUEST: Duration = Duration::from_secs(2);

impl Run<'_> {
    /// Runs all changes, or up to the first violation.
    pub(super) fn play_changes(&mut self) -> Result<(), String> {
        self.settle()?;
        for change in self.plan.changes.clone() {
            let now = self.now();
            self.world
                .lock()
                .trace
                .add(format_args!("{now:?} {change:?}"));
            self.play_change(change)?;
        }
        self.settle()
    }

    fn play_change(&mut self, change: Change) -> Result<(), String> {
        match change {
            Change::Join { host } => {
                self.until(|run| {
                    let is_taken = run.world.lock().nodes.contains_key(&host);
                    is_taken.then(|| format!("the removed node of host {host} has not ended"))
                })?;
                self.members.insert(host);
                self.hosts.start(host);
            }
            Change::Leave { host } => {
                self.until(|run| {
                    let has_joined = run.named_members().contains(&host);
                    (!has_joined).then(|| format!("host {host} has not joined"))
                })?;
                self.remove(host)?;
            }
            Change::Die {
                host,
                removed_after_ms,
            } => {
                self.settle()?;
                self.end_process(host);
                self.world.lock().disks.remove(&host);
                self.pause(removed_after_ms)?;
                self.remove(host)?;
                self.settle()?;
            }
            Change::Restart {
                host,
                back_ms,
                leaving,
            } => {
                self.settle()?;
                self.end_process(host);
                if let Some(leaving) = leaving {
                    self.remove(leaving)?;
                }
                self.pause(back_ms)?;
                self.hosts.start(host);
                // Until then a removal of this name would hit the crashed node.
                self.until(|run| {
                    let world = run.world.lock();
                    let status = world.nodes.get(&host).and_then(|(_, node)| node.status());
                    status
                        .is_none()
                        .then(|| format!("host {host} has not joined again"))
                })?;
            }
            Change::CompactLogs => self.compact_logs(),
            Change::Settle => self.settle()?,
            Change::Pause { ms } => self.pause(ms)?,
            Change::StallLeaderDisk => self.stall_leader_disk()?,
            Change::FillDisk { host } => self.fill_disk(host)?,
            Change::Swap { a, b } => self.swap_hosts(a, b),
        }
        Ok(())
    }

    /// Asks other members to remove the node of a host until the map confirms it.
    fn remove(&mut self, host: usize) -> Result<(), String> {
        self.members.remove(&host);
        let mut next_request = self.now();
        self.until(|run| {
            let members = run.named_members();
            if !members.contains(&host) {
                return None;
            }
            let now = run.now();
            if now >= next_request {
                next_request = now + REPEAT_REQUEST;
                let world = run.world.lock();
                let is_alive = |by: &&usize| **by != host && world.nodes.contains_key(by);
                if let Some(by) = members.iter().find(is_alive) {
                    world.admin.send(*by, AdminAction::Remove { host });
                }
            }
            Some(format!("host {host} is not removed"))
        })
    }

    /// The hosts whose names are in the newest map.
    fn named_members(&self) -> BTreeSet<usize> {
        let world = self.world.lock();
        let statuses = world.nodes().filter_map(|(_, node)| node.status());
        let newest = statuses.max_by_key(map_revision);
        let members = newest.map_or_else(Vec::new, |newest| newest.members);
        let is_named = |host: &usize| {
            let name = host_name(*host);
            members.iter().any(|member| member.info.name == name)
        };
        (1..=self.plan.hosts).filter(is_named).collect()
    }

    /// Waits until all members are ready and every group has its desired voters.
    fn settle(&mut self) -> Result<(), String> {
        self.until(|run| {
            let world = run.world.lock();
            find_membership_divergence(world.members(), run.members.len())
        })
    }

    pub(super) fn pause(&mut self, ms: u64) -> Result<(), String> {
        let end = self.now() + Duration::from_millis(ms);
        while self.now() < end {
            self.inject();
            self.tick()?;
        }
        Ok(())
    }

    /// Waits until `missing` returns `None`. Fails with its last result after
    /// [`CONVERGENCE_TIMEOUT`].
    fn until(&mut self, missing: impl FnMut(&mut Self) -> Option<String>) -> Result<(), String> {
        let end = self.now() + CONVERGENCE_TIMEOUT;
        self.run_until(end, "the membership does not settle", missing)
    }
}
