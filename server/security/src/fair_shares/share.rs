//! The work of the tokens with one name, and the delays of their requests.

use std::{
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::Instant;

use super::balancer::Usage;

/// Work is counted in bytes of bodies. A request takes about as long as this many.
const REQUEST_WORK: u64 = 4 * 1024;

/// The longest delay of a request. It is shorter than the timeouts of the clients.
const DELAY_MAX: Duration = Duration::from_secs(2);

/// The shortest delay that is worth a timer.
const DELAY_MIN: Duration = Duration::from_millis(2);

/// The work of the tokens with one name.
#[derive(Debug)]
pub struct Share {
    name: String,
    /// The work since the balancer's last decision.
    work: AtomicU64,
    /// Whether there is a schedule. Other requests take no lock.
    is_slowed: AtomicBool,
    schedule: Mutex<Option<Schedule>>,
    delayed_requests: AtomicU64,
}

/// The turns of a slowed share.
#[derive(Debug)]
struct Schedule {
    /// Work per second.
    pace: f64,
    /// The time at which all admitted work is paid for.
    next_turn: Instant,
}

#[expect(clippy::cast_precision_loss, reason = "work is an estimate")]
impl Share {
    pub(crate) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            work: AtomicU64::new(0),
            is_slowed: AtomicBool::new(false),
            schedule: Mutex::default(),
            delayed_requests: AtomicU64::new(0),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn delayed_requests(&self) -> u64 {
        self.delayed_requests.load(Relaxed)
    }

    /// Whether a request may have to wait for its turn.
    #[inline]
    pub fn is_slowed(&self) -> bool {
        self.is_slowed.load(Relaxed)
    }

    /// Counts a request with a body of `bytes`. Returns the time at which it may begin, unless that is now.
    pub fn take_turn(&self, bytes: u64) -> Option<Instant> {
        let turn = self.add_work(REQUEST_WORK + bytes)?;
        self.delayed_requests.fetch_add(1, Relaxed);
        Some(turn)
    }

    /// Counts requests and bytes that are not delayed. Later requests pay for them.
    pub fn charge(&self, requests: u64, bytes: u64) {
        self.add_work(requests * REQUEST_WORK + bytes);
    }

    fn add_work(&self, work: u64) -> Option<Instant> {
        self.work.fetch_add(work, Relaxed);
        if !self.is_slowed() {
            return None;
        }
        let (now, mut schedule) = (Instant::now(), self.schedule());
        let Schedule { pace, next_turn } = schedule.as_mut()?;
        let cost = Duration::try_from_secs_f64(work as f64 / *pace)
            .map_or(DELAY_MAX, |cost| cost.min(DELAY_MAX));
        let turn = now.max(*next_turn);
        *next_turn = (turn + cost).min(now + DELAY_MAX);
        (turn >= now + DELAY_MIN).then_some(turn)
    }

    pub(super) fn take_usage(&self) -> Usage {
        Usage {
            work: self.work.swap(0, Relaxed) as f64,
            has_backlog: self.is_slowed()
                && self
                    .schedule()
                    .as_ref()
                    .is_some_and(|schedule| schedule.next_turn > Instant::now()),
        }
    }

    /// Slows the share to `pace`, in bytes per second, or releases it.
    pub fn set_pace(&self, pace: Option<f64>) {
        let mut schedule = self.schedule();
        *schedule = pace.map(|pace| Schedule {
            pace,
            next_turn: schedule
                .as_ref()
                .map_or_else(Instant::now, |old| old.next_turn),
        });
        self.is_slowed.store(pace.is_some(), Relaxed);
    }

    fn schedule(&self) -> MutexGuard<'_, Option<Schedule>> {
        self.schedule.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slowed_requests_take_turns_by_their_size() {
        let share = Share::new("app");
        let delay = |bytes| {
            share
                .take_turn(bytes)
                .map(|turn| (turn - Instant::now()).as_millis())
        };
        assert_eq!([1 << 30, 0].map(delay), [None, None]);
        share.set_pace(Some(8.0 * 4096.0));
        assert_eq!([0, 4096, 0].map(delay), [None, Some(125), Some(375)]);
        share.charge(1, 4096);
        assert_eq!([1 << 30, 0].map(delay), [Some(750), Some(2_000)]);
        assert!(share.take_usage().has_backlog);
        share.set_pace(None);
        assert_eq!((delay(0), share.delayed_requests()), (None, 4));
    }
}
