//! Power cuts: all processes end at once, and their disks lose or tear unsynced writes.

use std::time::Duration;

use trandb_simulation::Driver as _;
use trandb_storage::Fsync;

use super::Run;

/// Under a lazy policy the clients pause this long before a cut, so that it may lose none of their writes.
const PAUSE_BEFORE_CUT: Duration = Duration::from_secs(2);

impl Run<'_> {
    pub(super) fn cut_power_if_due(&mut self) {
        let now = self.now();
        let next = self
            .disks
            .cuts_ms
            .first()
            .copied()
            .map(Duration::from_millis);
        let mut world = self.world.lock();
        if self.disks.fsync != Fsync::Always
            && let Some(at) = next
        {
            world.clients_paused = now < at && now + PAUSE_BEFORE_CUT >= at;
        }
        let is_reached = |(host, operation): &mut (usize, u64)| {
            world
                .disks
                .get(host)
                .is_some_and(|(_, disk)| disk.operations() > *operation)
        };
        if next.is_some_and(|at| at <= now) {
            self.disks.cuts_ms.remove(0);
        } else if self.disks.cut_at_operation.take_if(is_reached).is_none() {
            return;
        }
        world.trace.add(format_args!("{now:?} power cut"));
        let mut running: Vec<usize> = world.disks.keys().copied().collect();
        drop(world);
        running.retain(|host| !self.hosts.has_pending_start(*host));
        let mut rng = fastrand::Rng::with_seed(self.plan.seed ^ u64::from(now.subsec_millis()));
        for host in running {
            self.end_process(host);
            self.hosts.start_after(host, rng.u64(10..800));
        }
    }
}
