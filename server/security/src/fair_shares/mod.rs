//! Fair shares: while the server is saturated, its busiest tokens are slowed down to the level of the others.
//!
//! Without this the server is fair to connections, so a token with many connections starves the others. Each name of a
//! token has a [`Share`], which counts its work and delays its requests. Ten times a second the [`Balancer`] decides from
//! the counts which shares are slowed, and to which pace. A server with a single name has no shares.

mod balancer;
mod share;

use std::{sync::Arc, time::Duration};

use tokio::{runtime::Handle, time::sleep};
use trandb_telemetry::saturation::CpuSample;

use self::balancer::Balancer;
pub use self::share::{Share, Turn, Unfinished};

/// The time between two decisions.
const INTERVAL: Duration = Duration::from_millis(100);

/// The time between two checks for work while there is nothing to balance.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);

/// The shares of one token file.
pub(crate) type Shares = Arc<[Arc<Share>]>;

/// Balances the shares that `current` returns, until the future is dropped. A reload of the tokens starts anew.
pub(crate) async fn balance(current: impl Fn() -> Shares) {
    let runtime = Handle::current().metrics();
    loop {
        sleep(IDLE_INTERVAL).await;
        let shares = current();
        if shares
            .iter()
            .map(|share| share.take_usage().work)
            .sum::<f64>()
            < 1.0
        {
            continue;
        }
        let (mut balancer, mut earlier) = (Balancer::new(shares.len()), CpuSample::take(&runtime));
        loop {
            sleep(INTERVAL).await;
            let sample = CpuSample::take(&runtime);
            let usages = shares.iter().map(|share| share.take_usage());
            balancer.decide(usages, sample.since(&earlier), sample.load_since(&earlier));
            earlier = sample;
            for (share, pace) in shares.iter().zip(balancer.paces()) {
                share.set_pace(pace);
            }
            if balancer.is_idle() || !Arc::ptr_eq(&shares, &current()) {
                break;
            }
        }
    }
}
