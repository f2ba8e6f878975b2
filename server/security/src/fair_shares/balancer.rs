//! Decides which shares are slowed, and to which pace. It has no clock and does no I/O.
//!
//! All slowed shares have the same pace. While the server is saturated, the pace falls towards the rate of the busiest
//! share that is not slowed. Otherwise the pace rises, until it delays nothing. That approaches max-min fairness without
//! knowing the server's capacity.
//!
//! Large values saturate the log of a shard before the CPU of the node that receives them. So a busy server also counts as
//! saturated while other shares wait beside the large bodies of its busiest share.

use std::time::Duration;

use trandb_telemetry::saturation::CpuLoad;

/// Rates that differ by less than this factor count as even.
const UNEVEN: f64 = 1.25;

/// The factors by which one decision lowers or raises the pace.
const DECREASE: f64 = 0.75;
const INCREASE: f64 = 1.04;

/// The part of another share's rate that a slowed share gets. Delayed requests cost more: each needs a timer, and they
/// form smaller batches.
const DELAYED_EFFICIENCY: f64 = 0.6;

/// The saturation may have a cause that no delay removes, so the slowed shares give up only what the others can use. They
/// keep `KEPT` of the earlier throughput, less `ROOM_TO_GROW` times the rates of the others, and at least `KEPT_MIN`.
const KEPT: f64 = 0.85;
const ROOM_TO_GROW: f64 = 16.0;
const KEPT_MIN: f64 = 0.1;

/// The weight of the latest interval in a rate. A flood of large values has only one request in several intervals.
const SMOOTHING: f64 = 0.15;

/// The intervals for which a share counts as active after its last request, and as slowed after it last reached its pace.
const MEMORY_INTERVALS: u32 = 20;

/// The intervals after which a new share can cause another one to be slowed. A flood that is just beginning looks small.
const SETTLING_INTERVALS: f64 = 3.0;

/// The bytes of unfinished bodies from which they hold up other requests.
const BLOCKING_BYTES: u64 = 1 << 20;

/// The use of a share in one interval.
#[derive(Debug, Clone, Copy)]
pub(super) struct Usage {
    pub(super) work: f64,
    /// The bytes of the bodies that have no response at the end of the interval.
    pub(super) unfinished: u64,
    /// Whether more requests wait than a short burst would explain.
    pub(super) has_backlog: bool,
}

#[derive(Debug, Clone, Copy, Default)]
struct Account {
    /// Work per second, smoothed.
    rate: f64,
    /// The intervals since it became active.
    intervals: f64,
    unfinished: u64,
    /// The remaining intervals in each state.
    active_for: u32,
    slowed_for: u32,
}

impl Account {
    fn is_slowed(&self) -> bool {
        self.slowed_for > 0
    }

    fn runs_freely(&self) -> bool {
        self.active_for > 0 && !self.is_slowed()
    }

    fn record(&mut self, usage: Usage, interval: Duration, pace: f64) {
        let renewed = |left: u32, is_renewed| {
            if is_renewed {
                MEMORY_INTERVALS
            } else {
                left.saturating_sub(1)
            }
        };
        self.intervals = if self.active_for == 0 {
            1.0
        } else {
            self.intervals + 1.0
        };
        let weight = SMOOTHING.max(self.intervals.recip());
        self.rate += weight * (usage.work / interval.as_secs_f64() - self.rate);
        self.active_for = renewed(self.active_for, usage.work > 0.0);
        self.unfinished = usage.unfinished;
        let reaches_pace = self.is_slowed() && (usage.has_backlog || UNEVEN * self.rate > pace);
        self.slowed_for = renewed(self.slowed_for, reaches_pace);
    }
}

/// The state between two decisions.
#[derive(Debug)]
pub(super) struct Balancer {
    accounts: Vec<Account>,
    /// Work per second for each slowed share.
    pace: f64,
    /// The total rate when the slowing began.
    throughput: f64,
}

impl Balancer {
    pub(super) fn new(shares: usize) -> Self {
        Self {
            accounts: vec![Account::default(); shares],
            pace: 0.0,
            throughput: 0.0,
        }
    }

    /// Whether no share has been used for a while. None is slowed then.
    pub(super) fn is_idle(&self) -> bool {
        self.accounts.iter().all(|account| account.active_for == 0)
    }

    /// The pace of each share that is slowed.
    pub(super) fn paces(&self) -> impl Iterator<Item = Option<f64>> {
        self.accounts
            .iter()
            .map(|account| account.is_slowed().then_some(self.pace))
    }

    /// Takes the usage of each share in the last `interval`.
    pub(super) fn decide(
        &mut self,
        usages: impl Iterator<Item = Usage>,
        interval: Duration,
        load: CpuLoad,
    ) {
        for (account, usage) in self.accounts.iter_mut().zip(usages) {
            account.record(usage, interval, self.pace);
        }
        if self.free_rates().next().is_none() {
            // Nobody would gain from a delay.
            for account in &mut self.accounts {
                account.slowed_for = 0;
            }
            return;
        }
        let is_blocked = load != CpuLoad::Idle && self.busiest_blocks_another();
        if load == CpuLoad::Saturated || is_blocked {
            self.slow_the_busiest();
            if is_blocked {
                // The rates of the blocked shares do not show how much they could use.
                self.throughput *= DECREASE;
            }
            let even = DELAYED_EFFICIENCY * self.free_rates().fold(0.0, f64::max);
            self.pace = (DECREASE * self.pace).max(even).max(self.pace_min());
        } else {
            self.pace *= INCREASE;
        }
    }

    fn busiest_blocks_another(&self) -> bool {
        let busiest = self
            .accounts
            .iter()
            .max_by(|one, other| one.rate.total_cmp(&other.rate));
        busiest.is_some_and(|busiest| {
            let is_held_up = |other: &Account| {
                other.runs_freely() && other.unfinished > 0 && other.rate < busiest.rate
            };
            busiest.unfinished >= BLOCKING_BYTES && self.accounts.iter().any(is_held_up)
        })
    }

    fn pace_min(&self) -> f64 {
        let slowed: f64 = self
            .accounts
            .iter()
            .map(|account| f64::from(account.is_slowed()))
            .sum();
        let kept = KEPT * self.throughput - ROOM_TO_GROW * self.free_rates().sum::<f64>();
        kept.max(KEPT_MIN * self.throughput) / slowed.max(1.0)
    }

    fn free_rates(&self) -> impl Iterator<Item = f64> {
        self.accounts
            .iter()
            .filter(|account| account.runs_freely())
            .map(|account| account.rate)
    }

    /// Slows the shares at the top, unless they are even with all others.
    fn slow_the_busiest(&mut self) {
        let known = self
            .accounts
            .iter()
            .filter(|account| account.runs_freely() && account.intervals >= SETTLING_INTERVALS);
        let least = known
            .map(|account| account.rate)
            .fold(f64::INFINITY, f64::min);
        let rates = self.accounts.iter().map(|account| account.rate);
        let top = rates.clone().fold(0.0, f64::max);
        if !self.accounts.iter().any(Account::is_slowed) {
            (self.pace, self.throughput) = (top, rates.sum());
        }
        for account in &mut self.accounts {
            if account.runs_freely() && account.rate > UNEVEN * least && UNEVEN * account.rate > top
            {
                account.slowed_for = MEMORY_INTERVALS;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client that would do `.1` work per second over `.0` connections.
    type Client = (f64, f64);

    const FLOOD: Client = (256.0, f64::INFINITY);
    const BUSY: Client = (32.0, f64::INFINITY);
    const LIGHT: Client = (1.0, 10.0);
    const ABSENT: Client = (1.0, 0.0);

    /// Runs a server with a capacity of 1,000 that is fair to connections. Returns the mean rates after a warm-up.
    fn run<const N: usize>(
        balancer: &mut Balancer,
        clients: [Client; N],
        saturated_at: f64,
    ) -> [f64; N] {
        let mut means = [0.0; N];
        for round in 0..130 {
            let paces: Vec<_> = balancer
                .paces()
                .map(|pace| pace.unwrap_or(f64::INFINITY))
                .collect();
            let rates_at = |level: f64| -> [f64; N] {
                std::array::from_fn(|at| (clients[at].0 * level).min(clients[at].1).min(paces[at]))
            };
            let levels = (0..500).map(|step| rates_at(1.01_f64.powi(step)));
            let rates = levels
                .take_while(|rates| rates.iter().sum::<f64>() <= 1_000.0)
                .last()
                .unwrap();
            let usages = rates.iter().zip(&paces).map(|(&work, &pace)| Usage {
                work,
                unfinished: 0,
                has_backlog: work >= pace,
            });
            balancer.decide(
                usages,
                Duration::from_secs(1),
                if rates.iter().sum::<f64>() > saturated_at {
                    CpuLoad::Saturated
                } else {
                    CpuLoad::Busy
                },
            );
            for (mean, rate) in means.iter_mut().zip(rates).filter(|_| round >= 30) {
                *mean += rate / 100.0;
            }
        }
        means
    }

    fn rates<const N: usize>(clients: [Client; N]) -> [f64; N] {
        run(&mut Balancer::new(N), clients, 850.0)
    }

    #[test]
    fn busy_tokens_share_a_saturated_server() {
        let [flood, busy] = rates([FLOOD, BUSY]);
        assert!(busy > 500.0 && flood > 350.0, "{flood}, {busy}");
        let three = rates([FLOOD, (128.0, f64::INFINITY), BUSY]);
        assert!(three.iter().all(|rate| *rate > 250.0), "{three:?}");
    }

    #[test]
    fn slowed_token_is_released_when_another_one_floods() {
        let mut balancer = Balancer::new(2);
        run(&mut balancer, [BUSY, LIGHT], 850.0);
        let [busy, _] = run(&mut balancer, [BUSY, FLOOD], 850.0);
        assert!(busy > 500.0, "{busy}");
    }

    #[test]
    fn flood_gets_what_a_light_token_leaves() {
        let [flood, light] = rates([FLOOD, LIGHT]);
        assert!(flood > 700.0 && light > 9.9, "{flood}, {light}");
    }

    #[test]
    fn slowing_needs_saturation_and_an_uneven_rival() {
        for clients in [
            [FLOOD, ABSENT],
            [(256.0, 700.0), LIGHT],
            [(256.0, 300.0), (32.0, 300.0)],
        ] {
            let mut balancer = Balancer::new(2);
            run(&mut balancer, [FLOOD, BUSY], 850.0);
            assert_eq!(
                balancer
                    .paces()
                    .map(|pace| pace.is_some())
                    .collect::<Vec<_>>(),
                [true, false]
            );
            run(&mut balancer, clients, 850.0);
            assert!(balancer.paces().all(|pace| pace.is_none()), "{clients:?}");
        }
    }

    #[test]
    fn large_bodies_are_slowed_while_others_wait_at_a_busy_server() {
        let pace = |unfinished: [u64; 2], load| {
            let mut balancer = Balancer::new(2);
            for _ in 0..15 {
                let usage = |(work, unfinished)| Usage {
                    work,
                    unfinished,
                    has_backlog: false,
                };
                balancer.decide(
                    [1_000.0, 1.0].into_iter().zip(unfinished).map(usage),
                    Duration::from_secs(1),
                    load,
                );
            }
            balancer.paces().next().flatten()
        };
        assert!(pace([4 << 20, 1], CpuLoad::Busy).is_some_and(|pace| pace < 100.0));
        assert_eq!(pace([4 << 20, 1], CpuLoad::Idle), None);
        assert_eq!(pace([4 << 20, 0], CpuLoad::Busy), None);
        assert_eq!(pace([1, 4 << 20], CpuLoad::Busy), None);
    }

    #[test]
    fn saturation_by_another_cause_costs_little() {
        let [flood, _] = run(&mut Balancer::new(2), [FLOOD, LIGHT], 0.0);
        assert!(flood > 650.0, "{flood}");
    }
}
