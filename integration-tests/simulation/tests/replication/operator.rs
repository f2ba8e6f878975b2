//! An operator who recovers a cluster at one node. It declares only nodes dead that do not run, and lets no
//! shard start empty.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use trandb_cluster::node::{AdminError, Node};
use trandb_simulation::host_name;

use super::world::Shared;

/// Repeats each recovery that is meant for `host` until it succeeds.
pub(super) async fn run(host: usize, node: Node, world: Shared) {
    loop {
        sleep(Duration::from_millis(500)).await;
        let pending = world.lock().recovery.clone();
        let Some(mut pending) = pending.filter(|pending| pending.at == host) else {
            continue;
        };
        let deadline = Instant::now() + Duration::from_secs(10);
        let result = node.recover(&pending.dead, &[], deadline).await;
        let mut world = world.lock();
        world.trace.add(format_args!("{pending:?}: {result:?}"));
        if let Err(AdminError::MayHoldNewerData(name)) = &result
            && !world.nodes.keys().any(|host| host_name(*host) == *name)
        {
            pending.dead.push(name.clone());
        }
        world.counts.recovered += result.as_ref().map_or(0, Vec::len);
        pending.error = result.err();
        world.recovery = pending.error.is_some().then_some(pending);
    }
}
