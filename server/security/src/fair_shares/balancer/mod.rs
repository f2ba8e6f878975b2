//! Decides which shares are slowed, and to which pace. It has no clock and does no I/O.
//!
//! A slowed share *yields* to the shares that run freely, and to those that were slowed after it. While the server is
//! saturated, its pace falls towards the highest of their rates. Otherwise its pace rises, until it delays nothing. That
//! approaches max-min fairness without knowing the server's capacity.
//!
//! Large values and large transactions saturate the log of a shard before they saturate any CPU. So a busy server also
//! counts as saturated while other shares wait beside much unfinished work of its busiest share.
//!
//! In a cluster, all rates and paces are totals of all nodes. Only [`Balancer::paces`] returns the part of this node.
//! The nodes decide independently, and may disagree. Two shares must not yield to each other at different nodes, since
//! both paces would keep falling.

use trandb_database::usage::{CpuLoad, Usage};

/// Rates that differ by less than this factor count as even.
const UNEVEN: f64 = 1.25;

/// The factors by which one decision lowers or raises the pace.
const DECREASE: f64 = 0.75;
const INCREASE: f64 = 1.04;

/// The part of another share's rate that a slowed share gets. Delayed requests cost more: each needs a timer, and they
/// form smaller batches.
const DELAYED_EFFICIENCY: f64 = 0.6;

/// The saturation may have a cause that no delay removes, so a slowed share gives up only what the others can use. It
/// keeps `KEPT` of its earlier rate, less `ROOM_TO_GROW` times the rates of the others, and at least `KEPT_MIN`.
const KEPT: f64 = 0.85;
const ROOM_TO_GROW: f64 = 16.0;
const KEPT_MIN: f64 = 0.1;

/// A rate is negligible beside one that is this many times as high. Such a share is either starved or has little to do. It
/// has little to do if it is still negligible after `TRIAL_INTERVALS` of slowing, and is then ignored for `SPARED_INTERVALS`.
const NEGLIGIBLE: f64 = 50.0;
const TRIAL_INTERVALS: u32 = 20;
const SPARED_INTERVALS: u32 = 100;

/// A rate is light beside one that is this many times as high.
const LIGHT_FACTOR: f64 = 4.0;

/// A rate counts as unchanged while it stays within this factor.
const UNCHANGED: f64 = 1.5;

/// The least number of intervals between two [retests](Balancer::release_overtaken) of a share.
const RETESTED_INTERVALS: u32 = 50;

/// The weight of the latest interval in a rate. A flood of large values has only one request in several intervals.
const SMOOTHING: f64 = 0.15;

/// The intervals for which a share counts as active after its last request, and as slowed after it last reached its pace.
const MEMORY_INTERVALS: u32 = 20;

/// The intervals after which a new share can cause another one to be slowed. A flood that is just beginning looks small.
const SETTLING_INTERVALS: f64 = 3.0;

/// The amount of unfinished work that holds up other requests.
const BLOCKING_BYTES: u64 = 1 << 20;

/// The use of a share in one interval, at all nodes together.
#[derive(Debug, Clone, Copy)]
pub(super) struct TotalUsage {
    sum: Usage,
    /// The part of the rate that other nodes have served, and the number of those nodes.
    peer_rate: f64,
    peers: f64,
    is_slowed_by_peer: bool,
}

impl TotalUsage {
    pub(super) fn new(own: Usage, of_peers: impl IntoIterator<Item = Usage>) -> Self {
        let mut total = Self {
            sum: own,
            peer_rate: 0.0,
            peers: 0.0,
            is_slowed_by_peer: false,
        };
        for usage in of_peers {
            total.sum.rate += usage.rate;
            total.sum.unfinished += usage.unfinished;
            total.sum.has_backlog |= usage.has_backlog;
            total.peer_rate += usage.rate;
            total.peers += 1.0;
            total.is_slowed_by_peer |= usage.is_slowed;
        }
        total
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Account {
    /// Work per second, smoothed.
    rate: f64,
    /// The usage in the latest interval.
    latest: Usage,
    /// As in [`TotalUsage`]. The rate is smoothed.
    peer_rate: f64,
    peers: f64,
    is_slowed_by_peer: bool,
    /// The intervals since it became active.
    intervals: f64,
    /// The remaining intervals in each state.
    active_for: u32,
    spared_for: u32,
    retested_for: u32,
    content_for: u32,
    /// The rate at which it was last found to be [content](Balancer::release_fruitless).
    content_rate: f64,
    slowing: Option<Slowing>,
}

#[derive(Debug, Clone, Copy)]
struct Slowing {
    /// Work per second.
    pace: f64,
    /// The share's rate before the slowing.
    earlier_rate: f64,
    /// The total rate of the free shares before the slowing.
    earlier_free_rate: f64,
    /// The intervals since the slowing began, and since the share last reached its pace.
    age: u32,
    unused_for: u32,
    /// Whether the share is released when a free share overtakes it.
    needs_retest: bool,
}

impl Account {
    fn runs_freely(&self) -> bool {
        self.active_for > 0 && self.slowing.is_none()
    }

    fn runs_freely_everywhere(&self) -> bool {
        self.runs_freely() && !self.is_slowed_by_peer
    }

    /// A lower rate may mean that it is starved now, and a higher rate that it has more to do.
    fn is_content(&self) -> bool {
        let unchanged = self.content_rate / UNCHANGED..self.content_rate * UNCHANGED;
        self.content_for > 0 && unchanged.contains(&self.rate)
    }

    /// This node gets an equal part of the pace, or more if the other nodes leave more.
    fn local_pace(&self) -> Option<f64> {
        let pace = self.slowing?.pace;
        Some((pace / (self.peers + 1.0)).max(pace - self.peer_rate))
    }

    fn record(&mut self, total: TotalUsage) {
        let usage = total.sum;
        self.intervals = if self.active_for == 0 {
            1.0
        } else {
            self.intervals + 1.0
        };
        let weight = SMOOTHING.max(self.intervals.recip());
        self.rate += weight * (usage.rate - self.rate);
        self.peer_rate += weight * (total.peer_rate - self.peer_rate);
        self.peers = total.peers;
        self.is_slowed_by_peer = total.is_slowed_by_peer;
        self.latest = usage;
        self.active_for = if usage.rate > 0.0 {
            MEMORY_INTERVALS
        } else {
            self.active_for.saturating_sub(1)
        };
        self.spared_for = self.spared_for.saturating_sub(1);
        self.retested_for = self.retested_for.saturating_sub(1);
        self.content_for = self.content_for.saturating_sub(1);
        if let Some(slowing) = &mut self.slowing {
            let reaches_pace = usage.has_backlog || UNEVEN * self.rate > slowing.pace;
            slowing.unused_for = if reaches_pace {
                0
            } else {
                slowing.unused_for + 1
            };
            slowing.age = slowing.age.saturating_add(1);
        }
    }
}

/// The state between two decisions.
#[derive(Debug)]
pub(super) struct Balancer {
    accounts: Vec<Account>,
}

impl Balancer {
    pub(super) fn new(shares: usize) -> Self {
        Self {
            accounts: vec![Account::default(); shares],
        }
    }

    /// Whether no share has been used for a while. None is slowed then.
    pub(super) fn is_idle(&self) -> bool {
        self.accounts.iter().all(|account| account.active_for == 0)
    }

    /// This node's pace for each share that is slowed.
    pub(super) fn paces(&self) -> impl Iterator<Item = Option<f64>> {
        self.accounts.iter().map(Account::local_pace)
    }

    /// Takes the usage of each share in the last interval, and the load of the busiest node.
    pub(super) fn decide(&mut self, usages: impl Iterator<Item = TotalUsage>, load: CpuLoad) {
        for (account, usage) in self.accounts.iter_mut().zip(usages) {
            account.record(usage);
        }
        self.release_overtaken();
        self.release_fruitless();
        self.release_needless();
        let blocker = self.find_blocker().filter(|_| load != CpuLoad::Idle);
        let is_saturated = load == CpuLoad::Saturated;
        self.begin_slowing(&self.find_floods(is_saturated, blocker));
        for index in 0..self.accounts.len() {
            self.adjust_pace(index, is_saturated, blocker == Some(index));
        }
    }

    fn begin_slowing(&mut self, floods: &[usize]) {
        let earlier_free_rate = (self.accounts.iter().enumerate())
            .filter(|(index, account)| account.runs_freely() && !floods.contains(index))
            .map(|(_, account)| account.rate.min(account.latest.rate))
            .sum();
        for &index in floods {
            let account = &mut self.accounts[index];
            account.slowing = Some(Slowing {
                pace: account.rate,
                earlier_rate: account.rate,
                earlier_free_rate,
                age: 0,
                unused_for: 0,
                needs_retest: account.retested_for == 0,
            });
        }
    }

    /// Releases the shares that were slowed last, if the free shares are light and have gained nothing from a trial of
    /// that slowing. Those free shares are *content*: for a while, nobody is slowed for their sake.
    fn release_fruitless(&mut self) {
        let free = self.accounts.iter().filter(|account| account.runs_freely());
        let free_rate: f64 = free.map(|account| account.rate).sum();
        let ages = self.accounts.iter().filter_map(|it| Some(it.slowing?.age));
        let Some(youngest) = ages.min().filter(|age| *age >= TRIAL_INTERVALS) else {
            return;
        };
        let is_fruitless = |account: &Account| {
            account.slowing.is_some_and(|slowing| {
                slowing.age == youngest
                    && free_rate < UNCHANGED * slowing.earlier_free_rate
                    && LIGHT_FACTOR * free_rate < account.rate
                    && !account.latest.has_backlog
            })
        };
        if !self.accounts.iter().any(is_fruitless) {
            return;
        }
        for account in &mut self.accounts {
            if account.runs_freely() {
                (account.content_for, account.content_rate) = (SPARED_INTERVALS, account.rate);
            } else if is_fruitless(account) {
                account.slowing = None;
            }
        }
    }

    /// Releases a share at the moment when a free share overtakes it. The free share has either recovered, or begun a
    /// flood of its own. Only a *retest* without delays tells these apart. A share with a backlog is certainly a flood.
    fn release_overtaken(&mut self) {
        let free = self.accounts.iter().filter(|account| account.runs_freely());
        let top = free.map(|account| account.rate).fold(0.0, f64::max);
        for account in &mut self.accounts {
            let Some(slowing) = &mut account.slowing else {
                continue;
            };
            if account.rate > UNEVEN * top {
                slowing.needs_retest = account.retested_for == 0;
            } else if account.rate < top
                && std::mem::take(&mut slowing.needs_retest)
                && !account.latest.has_backlog
            {
                (account.slowing, account.retested_for) = (None, RETESTED_INTERVALS);
            }
        }
    }

    /// Releases all shares if nobody would gain from a delay. Otherwise releases each share that stays below its pace,
    /// and the shares that were slowed after it, since their paces date from the time of its load.
    fn release_needless(&mut self) {
        let has_free_share = self.accounts.iter().any(Account::runs_freely_everywhere);
        let slowings = self.accounts.iter().filter_map(|account| account.slowing);
        let needless =
            slowings.filter(|slowing| !has_free_share || slowing.unused_for >= MEMORY_INTERVALS);
        let oldest = needless.map(|slowing| slowing.age).max();
        for account in &mut self.accounts {
            account
                .slowing
                .take_if(|slowing| Some(slowing.age) <= oldest);
        }
    }

    /// The busiest share, if it has much unfinished work while another share waits.
    fn find_blocker(&self) -> Option<usize> {
        let accounts = self.accounts.iter().enumerate();
        let (index, busiest) =
            accounts.max_by(|(_, one), (_, other)| one.rate.total_cmp(&other.rate))?;
        let is_held_up = |other: &Account| other.latest.unfinished > 0 && other.rate < busiest.rate;
        (busiest.latest.unfinished >= BLOCKING_BYTES && self.accounts.iter().any(is_held_up))
            .then_some(index)
    }

    /// The shares at the top that are to be slowed now, because a free share has much less.
    fn find_floods(&self, is_saturated: bool, blocker: Option<usize>) -> Vec<usize> {
        let top = self
            .accounts
            .iter()
            .map(|account| account.rate)
            .fold(0.0, f64::max);
        let is_any_slowed = self.paces().any(|pace| pace.is_some());
        let is_flood = |&index: &usize| {
            let (account, blocks) = (&self.accounts[index], blocker == Some(index));
            let may_starve_others = blocks || (!is_any_slowed && account.spared_for == 0);
            let would_gain = |other: &Account| {
                other.runs_freely_everywhere()
                    && (blocks || !other.is_content())
                    && other.intervals >= SETTLING_INTERVALS
                    && UNEVEN * other.rate < account.rate
                    // When a flood begins, the smoothed rate of its victim is still the higher one.
                    && (blocks || UNEVEN * other.latest.rate < account.latest.rate)
                    && (may_starve_others || NEGLIGIBLE * other.rate > account.rate)
            };
            (is_saturated || blocks)
                && account.runs_freely()
                && UNEVEN * account.rate > top
                && self.accounts.iter().any(would_gain)
        };
        (0..self.accounts.len()).filter(is_flood).collect()
    }

    fn adjust_pace(&mut self, index: usize, is_saturated: bool, blocks: bool) {
        let Some(mut slowing) = self.accounts[index].slowing else {
            return;
        };
        let (mut even_pace, mut others) = (0.0_f64, 0.0);
        for other in &self.accounts {
            even_pace = even_pace.max(match other.slowing {
                None if other.is_slowed_by_peer => other.rate,
                None => DELAYED_EFFICIENCY * other.rate,
                // The smoothed rate lags behind a pace that falls.
                Some(later) if later.age < slowing.age => {
                    DELAYED_EFFICIENCY * other.rate.min(later.pace)
                }
                Some(_) => continue,
            });
            others += other.rate;
        }
        if blocks {
            // The rates of the blocked shares do not show how much they could use.
            slowing.earlier_rate *= DECREASE;
        }
        let kept = (KEPT * slowing.earlier_rate - ROOM_TO_GROW * others)
            .max(KEPT_MIN * slowing.earlier_rate);
        slowing.pace = if is_saturated || blocks {
            (DECREASE * slowing.pace).max(even_pace).max(kept)
        } else {
            (INCREASE * slowing.pace).max(even_pace)
        };
        let account = &mut self.accounts[index];
        account.slowing = Some(slowing);
        if slowing.age >= TRIAL_INTERVALS
            && NEGLIGIBLE * others < slowing.pace.min(account.rate)
            && !blocks
        {
            (account.slowing, account.spared_for) = (None, SPARED_INTERVALS);
        }
    }
}

#[cfg(test)]
mod tests;
