//! The clocks of simulated hosts drift as they are told.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use trandb_simulation::{ClockRate, Fault, Hosts, SharedState};

/// Each host wakes every millisecond of its own clock, and notes the time since its start.
#[test]
fn clocks_and_timers_follow_their_rates() {
    const RATES: [u32; 4] = [100, 107, 125, 400];
    let counted = SharedState::<[Duration; RATES.len()]>::default();
    let mut hosts = Hosts::new(1, RATES.len(), |host| {
        let counted = counted.clone();
        async move {
            let start = Instant::now();
            loop {
                sleep(Duration::from_millis(1)).await;
                counted.lock()[host - 1] = start.elapsed();
            }
        }
    });
    for (host, rate) in (1..).zip(RATES.map(ClockRate)) {
        hosts.inject(Fault::Drift { host, rate }, &[]);
    }
    while hosts.now() < Duration::from_secs(10) {
        hosts.step().expect("no process fails");
    }
    let percents = counted.lock().map(|time| (time.as_millis() + 50) / 100);
    assert_eq!(percents, RATES.map(u128::from));
}
