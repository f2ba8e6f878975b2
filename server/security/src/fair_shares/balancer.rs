//! Sets one limit for the rates of all shares. It has no clock and does no I/O.
//!
//! 1. The server is *contended* if an active share has less than nine tenths of the highest rate, while the CPU is
//!    saturated or that share keeps waiting behind large requests.
//! 2. Lasting contention begins a *round*, which ends after 30 s, when one active share is left, or after 2 s in which
//!    the server is not contended or no share reaches the limit.
//! 3. A round first measures the *capacity*: the total rate without a limit.
//! 4. Its limit then falls by a fifth in each contended interval, and otherwise lies a fifth above the highest rate.
//! 5. The limit never falls below a max-min share of nine tenths of the capacity, given the shares'
//!    [demands](Account::demand), where a share that is held up below the limit counts as two.
//!
//! The last step bounds the cost of a share that has little to do, and of a saturation that no delay removes.
//!
//! In a cluster, rates and the limit are totals of all nodes. Each node computes them from the same reports, and applies
//! its [part](Balancer::paces).

use std::ops::Range;

use trandb_database::usage::{CpuLoad, Usage};

/// The weight of the latest interval in a smoothed value.
const SMOOTHING: f64 = 0.25;

/// The part that counts as nearly all: of the highest rate, of the capacity, or of the time.
const NEARLY_ALL: f64 = 0.9;

/// The distance between the limit and the highest rate.
const STEP: f64 = 0.2;

/// The part of the capacity above which a share gets room to grow. A starved share grows into it, and then gets more.
const LITTLE: f64 = 0.01;

/// The amount of unfinished work that holds up other requests.
const BLOCKING_BYTES: u64 = 1 << 20;

/// The intervals of a round.
const ROUND_INTERVALS: u32 = 300;

/// The intervals of a round that measure the capacity. Earlier ones may have the burst with which a flood begins.
const MEASURED: Range<u32> = 3..13;

/// The intervals for which a request, a rate or a contention is remembered.
const MEMORY_INTERVALS: u32 = 20;

/// The use of a share in one interval, at all nodes together.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct TotalUsage {
    sum: Usage,
    /// The part of the rate that other nodes have served, and the number of those nodes.
    peer_rate: f64,
    peers: f64,
}

impl TotalUsage {
    pub(super) fn new(own: Usage, of_peers: impl IntoIterator<Item = Usage>) -> Self {
        let mut total = Self {
            sum: own,
            ..Self::default()
        };
        for usage in of_peers {
            total.sum.rate += usage.rate;
            total.sum.unfinished += usage.unfinished;
            total.sum.has_backlog |= usage.has_backlog;
            total.peer_rate += usage.rate;
            total.peers += 1.0;
        }
        total
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Account {
    latest: TotalUsage,
    /// Work per second at all nodes, and at the other nodes. Both are smoothed.
    rate: f64,
    peer_rate: f64,
    /// The smoothed rates of the latest intervals.
    recent_rates: [f64; MEMORY_INTERVALS as usize],
    /// The rate without a limit, as long as the limit has not changed it.
    steady_rate: Option<f64>,
    /// The part of the time in which the share has unfinished requests, smoothed.
    waiting: f64,
    /// The intervals for which it still counts as active, and as a sender of large requests.
    active_for: u32,
    blocks_for: u32,
    /// The intervals for which a probe's finding holds that the share wants [little](LITTLE).
    light_for: u32,
    /// Whether such a finding held when the round began.
    is_known_light: bool,
}

impl Account {
    fn record(&mut self, usage: TotalUsage) {
        let waits = usage.sum.unfinished > 0;
        self.latest = usage;
        self.rate += SMOOTHING * (usage.sum.rate - self.rate);
        self.recent_rates.rotate_right(1);
        self.recent_rates[0] = self.rate;
        self.peer_rate += SMOOTHING * (usage.peer_rate - self.peer_rate);
        self.waiting += SMOOTHING * (f64::from(waits) - self.waiting);
        let is_active = usage.sum.rate > 0.0 || waits || usage.sum.has_backlog;
        remember(&mut self.active_for, is_active);
        remember(&mut self.blocks_for, usage.sum.unfinished >= BLOCKING_BYTES);
    }

    /// The highest recent rate. It outlasts a short pause of the clients.
    fn peak_rate(&self) -> f64 {
        self.recent_rates.into_iter().fold(0.0, f64::max)
    }

    fn always_waits(&self) -> bool {
        self.waiting > NEARLY_ALL
    }

    /// Measures the share's rate without a limit, during the probe, and under the later limit.
    fn follow(&mut self, round: &Round) {
        self.light_for = self.light_for.saturating_sub(1);
        if round.age == 0 {
            (self.steady_rate, self.is_known_light) = (Some(0.0), self.light_for > 0);
        } else if MEASURED.contains(&round.age) {
            let part = self.latest.sum.rate / f64::from(MEASURED.end - MEASURED.start);
            self.steady_rate = self.steady_rate.map(|rate| rate + part);
        } else if !round.is_probing() {
            let mean = self.recent_rates.iter().sum::<f64>() / f64::from(MEMORY_INTERVALS);
            self.steady_rate
                .take_if(|rate| (mean - *rate).abs() > STEP * *rate);
        } else if round.limit.is_some() && self.active_for > 0 && !self.is_known_light {
            let is_light = self.peak_rate() < LITTLE * round.capacity;
            self.light_for = if is_light { ROUND_INTERVALS / 2 } else { 0 };
        }
    }

    /// Estimates the rate that the share wants. A share that recently had n % of the capacity wants n² %.
    ///
    /// A starved share's rate says nothing about its demand. So a share wants any amount if it always waits, unless its
    /// rate is the same with and without the limit. Requests may also wait unseen, in their sockets. So a new limit
    /// *probes* the shares: each wants any amount, unless a recent probe has shown that it wants little.
    fn demand(&self, round: &Round) -> f64 {
        let is_probed = round.is_probing() && !self.is_known_light;
        if is_probed || self.always_waits() && self.steady_rate.is_none() {
            return f64::INFINITY;
        }
        let peak = self.peak_rate();
        peak * (peak / (LITTLE * round.capacity)).max(1.0)
    }

    /// This node gets an equal part of the limit, or more if the other nodes leave more. A share far below the limit
    /// needs no pace, and saves its cost.
    fn pace(&self, limit: f64) -> Option<f64> {
        let is_near = self.rate > STEP * limit || self.latest.sum.has_backlog;
        is_near.then(|| (limit / (self.latest.peers + 1.0)).max(limit - self.peer_rate))
    }
}

#[derive(Debug, Default)]
struct Round {
    /// The intervals since its beginning.
    age: u32,
    /// The intervals for which it goes on without further contention.
    contended_for: u32,
    /// The total rate without a limit.
    capacity: f64,
    limit: Option<f64>,
}

impl Round {
    /// Whether the limit is still too new to tell what the shares want.
    fn is_probing(&self) -> bool {
        self.age < MEASURED.end + MEMORY_INTERVALS
    }
}

/// The state between two decisions.
#[derive(Debug)]
pub(super) struct Balancer {
    accounts: Vec<Account>,
    /// The part of the time in which the CPU is saturated, smoothed.
    saturation: f64,
    round: Option<Round>,
}

impl Balancer {
    pub(super) fn new(shares: usize) -> Self {
        Self {
            accounts: vec![Account::default(); shares],
            saturation: 0.0,
            round: None,
        }
    }

    /// Whether no share has been used for a while.
    pub(super) fn is_idle(&self) -> bool {
        self.active().next().is_none()
    }

    /// This node's pace for each share that the limit may delay.
    pub(super) fn paces(&self) -> impl Iterator<Item = Option<f64>> {
        let limit = self.round.as_ref().and_then(|round| round.limit);
        self.accounts
            .iter()
            .map(move |account| account.pace(limit?))
    }

    /// Takes the usage of each share in the last interval, and the load of the busiest node.
    pub(super) fn decide(&mut self, usages: impl Iterator<Item = TotalUsage>, load: CpuLoad) {
        for (account, usage) in self.accounts.iter_mut().zip(usages) {
            account.record(usage);
        }
        self.saturation += SMOOTHING * (f64::from(load == CpuLoad::Saturated) - self.saturation);
        let round = self.round.take().filter(|_| self.active().count() > 1);
        let Some(busiest) = self
            .active()
            .max_by(|one, other| one.rate.total_cmp(&other.rate))
        else {
            return;
        };
        let blocks = load != CpuLoad::Idle && busiest.blocks_for > 0;
        // Only lasting contention begins a round. The limit itself relieves the server, so less contention continues it.
        let (is_saturated, waiting_min) = if round.is_some() {
            (load == CpuLoad::Saturated, 1.0 - NEARLY_ALL)
        } else {
            (self.saturation > 1.0 - SMOOTHING, NEARLY_ALL)
        };
        let is_contended = self.active().any(|account| {
            let is_held_up = is_saturated || blocks && account.waiting > waiting_min;
            is_held_up && account.rate < NEARLY_ALL * busiest.rate
        });
        let mut round = round.unwrap_or_default();
        // A limit that nobody reaches stems from an outdated capacity.
        let is_reached =
            |limit| busiest.rate > NEARLY_ALL * limit || busiest.latest.sum.has_backlog;
        remember(
            &mut round.contended_for,
            is_contended && round.limit.is_none_or(is_reached),
        );
        let highest_rate = busiest.rate;
        for account in &mut self.accounts {
            account.follow(&round);
        }
        if MEASURED.contains(&round.age) {
            let total: f64 = self.active().map(|it| it.latest.sum.rate).sum();
            round.capacity += total / f64::from(MEASURED.end - MEASURED.start);
        } else if round.age >= MEASURED.end {
            let limit = if is_contended {
                (1.0 - STEP) * round.limit.unwrap_or(f64::INFINITY).min(highest_rate)
            } else {
                (1.0 + STEP) * highest_rate
            };
            round.limit = Some(limit.max(self.floor(&round, limit, load)));
        }
        round.age += 1;
        self.round = (round.age < ROUND_INTERVALS && round.contended_for > 0).then_some(round);
    }

    /// The lower bound for `limit`. A share that is held up counts as two, which leaves a flood a third instead of half.
    /// Delayed requests form smaller batches, so half of a flood's rate would cost more than half of the server.
    fn floor(&self, round: &Round, limit: f64, load: CpuLoad) -> f64 {
        let mut demands = Vec::new();
        for account in self.active() {
            let demand = account.demand(round);
            let is_held_up = load == CpuLoad::Saturated || account.always_waits();
            if is_held_up && account.peak_rate() < limit {
                demands.extend([demand / 2.0; 2]);
            } else {
                demands.push(demand);
            }
        }
        max_min_level(NEARLY_ALL * round.capacity, demands)
    }

    fn active(&self) -> impl Iterator<Item = &Account> {
        self.accounts
            .iter()
            .filter(|account| account.active_for > 0)
    }
}

/// Counts down the intervals for which an event is remembered.
fn remember(intervals: &mut u32, has_happened: bool) {
    *intervals = if has_happened {
        MEMORY_INTERVALS
    } else {
        intervals.saturating_sub(1)
    };
}

/// The most that one of `demands` gets if they share `capacity` max-min fairly. The highest demand gets all that is left.
#[expect(clippy::cast_precision_loss, reason = "there are few shares")]
pub(super) fn max_min_level(mut capacity: f64, mut demands: Vec<f64>) -> f64 {
    demands.sort_by(f64::total_cmp);
    for (demand, sharers) in demands.iter().zip((2..=demands.len()).rev()) {
        capacity -= demand.min(capacity / sharers as f64);
    }
    capacity
}
