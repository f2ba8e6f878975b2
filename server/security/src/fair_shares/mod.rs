//! Fair shares: while the server is saturated, its busiest tokens are slowed down to the level of the others.
//!
//! Without this the server is fair to connections, so a token with many connections starves the others. Each name of a
//! token has a [`Share`], which counts its work and delays its requests. Ten times a second the [`Balancer`] decides from
//! the counts on one limit for all shares. A server with a single name has no shares.
//!
//! In a cluster, tokens compete for the same leaders through different nodes. So the nodes exchange their counts, and
//! each node decides from the totals.

mod balancer;
mod share;
#[cfg(test)]
mod tests;
mod weights;

use std::{sync::Arc, time::Duration};

use tokio::{runtime::Handle, time::sleep};
use trandb_database::usage::{CpuLoad, Usage, UsageExchange, UsageReport};
use trandb_telemetry::saturation::CpuSample;

pub use self::share::{Share, Turn, Unfinished};
use self::{
    balancer::{Balancer, TotalUsage},
    weights::Weights,
};

/// The time between two decisions.
const INTERVAL: Duration = Duration::from_millis(100);

/// The time between two checks for work while there is nothing to balance.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);

/// The shares of one token file.
pub(crate) type Shares = Arc<[Arc<Share>]>;

/// Balances the shares that `current` returns, until the future is dropped. A reload of the tokens starts anew.
pub(crate) async fn balance(
    current: impl Fn() -> Shares,
    cluster: Option<&dyn UsageExchange>,
    has_disk: bool,
) {
    let runtime = Handle::current().metrics();
    loop {
        let mut controller = Controller::new(current(), cluster, has_disk);
        let mut earlier = CpuSample::take(&runtime);
        while Arc::ptr_eq(&controller.shares, &current()) {
            sleep(controller.interval()).await;
            if !controller.shares.is_empty() {
                let sample = CpuSample::take(&runtime);
                controller.step(sample.since(&earlier), sample.load_since(&earlier));
                earlier = sample;
            }
        }
    }
}

/// Connects the balancer of one node to its shares, and to the other nodes.
struct Controller<'a> {
    shares: Shares,
    balancer: Balancer,
    cluster: Option<&'a dyn UsageExchange>,
}

impl<'a> Controller<'a> {
    fn new(shares: Shares, cluster: Option<&'a dyn UsageExchange>, has_disk: bool) -> Self {
        for share in &*shares {
            share.set_weights(Weights::new(cluster.is_some(), has_disk));
        }
        Self {
            balancer: Balancer::new(shares.len()),
            shares,
            cluster,
        }
    }

    fn interval(&self) -> Duration {
        if self.balancer.is_idle() {
            IDLE_INTERVAL
        } else {
            INTERVAL
        }
    }

    /// Sets the paces after an `interval` in which this node had `load`.
    fn step(&mut self, interval: Duration, load: CpuLoad) {
        let shares = || self.shares.iter();
        let own: Vec<_> = shares().map(|share| share.take_usage(interval)).collect();
        let peers = self.exchange(&own, load);
        let total = |(share, own): (&Arc<Share>, Usage)| {
            let of_peers = peers.iter().filter_map(|it| it.tokens.get(share.name()));
            TotalUsage::new(own, of_peers.copied())
        };
        let totals: Vec<_> = shares().zip(own).map(total).collect();
        let highest_load = peers.iter().map(|peer| peer.load).fold(load, Ord::max);
        // Long requests delay this step. It then makes up for the decisions that were due.
        let due = interval.as_millis() / self.interval().as_millis();
        for _ in 0..due.clamp(1, IDLE_INTERVAL.as_millis() / INTERVAL.as_millis()) {
            self.balancer.decide(totals.iter().copied(), highest_load);
        }
        for (share, pace) in shares().zip(self.balancer.paces()) {
            share.set_pace(pace);
        }
    }

    /// Publishes this node's report, and returns the reports of the other nodes. An idle cluster sends no messages.
    fn exchange(&self, own: &[Usage], load: CpuLoad) -> Vec<UsageReport> {
        let Some(cluster) = self.cluster else {
            return Vec::new();
        };
        let tokens = (self.shares.iter().zip(own))
            .filter(|(_, usage)| **usage != Usage::default())
            .map(|(share, usage)| (share.name().to_owned(), *usage))
            .collect();
        cluster.publish_usage(UsageReport { load, tokens });
        if self.balancer.is_idle() {
            return Vec::new();
        }
        cluster.poll_peer_usage()
    }
}

impl Drop for Controller<'_> {
    fn drop(&mut self) {
        for share in &*self.shares {
            share.set_pace(None);
        }
        if let Some(cluster) = self.cluster {
            cluster.publish_usage(UsageReport::default());
        }
    }
}
