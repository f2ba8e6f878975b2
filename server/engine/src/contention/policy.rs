//! The contention policy: how each attempt of a transaction waits for its keys.
//!
//! An attempt takes one of three [`Lane`]s. The policy begins in the cheapest lane that is likely to succeed, and moves
//! on when the coordinator asks for a [retry](crate::Effect::RetryLater). The first row that fits applies:
//!
//! | lane | event | next lane | backoff first |
//! |---|---|---|---|
//! | | start, with hot keys and gates | gate | no |
//! | | any other start | direct | no |
//! | direct | first or second retry, with gates | gate | no: the gate does the waiting |
//! | gate | first or second retry, with gates | gate | yes |
//! | direct, gate | third or later retry | queue | no: the queue does the waiting |
//! | queue | any retry | queue | yes: the attempt has failed in spite of its turn |
//! | direct | first or second retry, without gates | direct | yes |
//!
//! A [`Precheck`](crate::Precheck), where there is one, comes before each retry. It comes before the first attempt
//! only if a check already seems to fail.
//!
//! The gate gives throughput, and the queue freedom from starvation (I14). The queue comes last because it costs log
//! entries.

use std::time::Duration;

/// A request enters the lock queues when it has met a lock this often. Most conflicts end sooner.
pub const QUEUE_AFTER_TRIES: u32 = 3;

/// The first and the longest backoff, without their jitter.
const BACKOFF_MIN: Duration = Duration::from_millis(1);
const BACKOFF_MAX: Duration = Duration::from_millis(50);

/// The part of a transaction's time limit that is kept as a margin, because waits at gates may end a little late.
const GATE_WAIT_MARGIN: Duration = Duration::from_millis(200);

/// The way in which an attempt waits for its keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Its commands go straight to the shards.
    Direct,
    /// Its commands wait at the [gates](crate::Gate) of their shards.
    Gate,
    /// It first waits for its turn in the lock queues, with a [`Waiter`](crate::Waiter).
    Queue,
}

/// The mechanisms that the shards offer to one transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mechanisms {
    /// Its commands can go through gates.
    pub gates: bool,
    /// Queries can test its checks, and cost less than an attempt.
    pub precheck: bool,
}

/// A process's hints about a transaction's keys before the first attempt. They may be out of date.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Forecast {
    /// Transactions have lately met at one of the keys.
    pub has_hot_keys: bool,
    /// The process's own copy of a shard shows that a check fails.
    pub seems_outdated: bool,
}

/// The steps before an attempt, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AttemptPlan {
    /// Whether a precheck runs. The transaction ends if it finds a failed check.
    pub precheck: bool,
    /// The pause, if any.
    pub backoff: Option<Backoff>,
    /// The lane of the attempt.
    pub lane: Lane,
}

/// A pause between attempts, in two parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    /// The first part, which a release of key locks at the busy shard ends early. It doubles with each retry.
    pub wait: Duration,
    /// The second part, at most as long as `wait`. A release wakes all waiters at once: without this part they would
    /// block and wake each other in a tight loop.
    pub jitter: Duration,
}

/// The policy of one transaction.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ContentionPolicy {
    lane: Lane,
    retries: u32,
    time_limit: Duration,
}

impl ContentionPolicy {
    /// Creates the policy of a transaction with this time limit, and plans its first attempt.
    pub fn start(
        mechanisms: Mechanisms,
        forecast: Forecast,
        time_limit: Duration,
    ) -> (Self, AttemptPlan) {
        let lane = if mechanisms.gates && forecast.has_hot_keys {
            Lane::Gate
        } else {
            Lane::Direct
        };
        let policy = Self {
            lane,
            retries: 0,
            time_limit,
        };
        let plan = AttemptPlan {
            precheck: mechanisms.precheck && forecast.seems_outdated,
            backoff: None,
            lane,
        };
        (policy, plan)
    }

    /// Plans the attempt after a failed one. `random` is any random number, for the jitter.
    pub fn retry(&mut self, mechanisms: Mechanisms, random: u64) -> AttemptPlan {
        self.retries = self.retries.saturating_add(1);
        let is_early = self.retries < QUEUE_AFTER_TRIES;
        let lane = match (is_early, mechanisms.gates) {
            (true, true) => Lane::Gate,
            (true, false) => Lane::Direct,
            (false, _) => Lane::Queue,
        };
        let begins_to_wait_in_lane = lane != self.lane && lane != Lane::Direct;
        self.lane = lane;
        AttemptPlan {
            precheck: mechanisms.precheck,
            backoff: (!begins_to_wait_in_lane).then(|| self.backoff(random)),
            lane,
        }
    }

    /// The longest wait of a command at a gate, or `None` if the current attempt takes another lane.
    ///
    /// Each gated attempt waits at two gates at most. All these waits must end before the time limit, or the timeout
    /// would be reported as a failure of the shard.
    pub fn gate_wait_max(&self) -> Option<Duration> {
        let for_waits = self.time_limit.saturating_sub(GATE_WAIT_MARGIN);
        (self.lane == Lane::Gate).then(|| for_waits / (2 * QUEUE_AFTER_TRIES))
    }

    fn backoff(&self, random: u64) -> Backoff {
        let doublings = (self.retries - 1).min(10);
        let wait = BACKOFF_MIN.saturating_mul(1 << doublings).min(BACKOFF_MAX);
        let jitter = Duration::from_micros(random % (u64::from(wait.subsec_micros()) + 1));
        Backoff { wait, jitter }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Lane::{Direct, Gate, Queue};

    const CLUSTER: Mechanisms = Mechanisms {
        gates: true,
        precheck: true,
    };
    const SINGLE_SERVER: Mechanisms = Mechanisms {
        gates: false,
        precheck: false,
    };

    fn start(mechanisms: Mechanisms, has_hot_keys: bool) -> (ContentionPolicy, AttemptPlan) {
        let forecast = Forecast {
            has_hot_keys,
            seems_outdated: false,
        };
        ContentionPolicy::start(mechanisms, forecast, Duration::from_secs(5))
    }

    /// Returns the lane of each attempt, and whether a backoff precedes it.
    fn attempts(has_hot_keys: bool, mechanisms: Mechanisms) -> Vec<(Lane, bool)> {
        let (mut policy, first) = start(mechanisms, has_hot_keys);
        let retries = (0..4).map(|_| policy.retry(mechanisms, 0));
        let plans = [first].into_iter().chain(retries);
        plans
            .map(|plan| (plan.lane, plan.backoff.is_some()))
            .collect()
    }

    #[test]
    fn lanes_follow_the_table() {
        assert_eq!(
            attempts(false, CLUSTER),
            [
                (Direct, false),
                (Gate, false),
                (Gate, true),
                (Queue, false),
                (Queue, true)
            ]
        );
        assert_eq!(
            attempts(true, CLUSTER),
            [
                (Gate, false),
                (Gate, true),
                (Gate, true),
                (Queue, false),
                (Queue, true)
            ]
        );
        assert_eq!(
            attempts(true, SINGLE_SERVER),
            [
                (Direct, false),
                (Direct, true),
                (Direct, true),
                (Queue, false),
                (Queue, true)
            ]
        );
    }

    #[test]
    fn prechecks_precede_retries_and_a_first_attempt_that_seems_outdated() {
        for (mechanisms, seems_outdated, expected) in [
            (CLUSTER, true, [true, true]),
            (CLUSTER, false, [false, true]),
            (SINGLE_SERVER, true, [false, false]),
        ] {
            let forecast = Forecast {
                has_hot_keys: false,
                seems_outdated,
            };
            let (mut policy, first) = ContentionPolicy::start(mechanisms, forecast, Duration::ZERO);
            assert_eq!(
                [first.precheck, policy.retry(mechanisms, 0).precheck],
                expected
            );
        }
    }

    #[test]
    fn backoff_doubles_to_its_limit_and_jitter_adds_at_most_as_much() {
        let (mut policy, _) = start(SINGLE_SERVER, false);
        for wait_ms in [1, 2, 4, 8, 16, 32].into_iter().chain([50; 40]) {
            policy.retry(SINGLE_SERVER, 0);
            let wait = Duration::from_millis(wait_ms);
            let backoff = |random| policy.backoff(random);
            assert_eq!(backoff(wait_ms * 1_000), Backoff { wait, jitter: wait });
            assert_eq!(backoff(wait_ms * 1_000 + 1).jitter, Duration::ZERO);
        }
    }

    #[test]
    fn only_gated_attempts_wait_at_gates_and_within_the_time_limit() {
        let (mut policy, _) = start(CLUSTER, false);
        let mut waits = vec![policy.gate_wait_max()];
        for _ in 0..3 {
            policy.retry(CLUSTER, 0);
            waits.push(policy.gate_wait_max());
        }
        let sixth = Some(Duration::from_millis(800));
        assert_eq!(waits, [None, sixth, sixth, None]);
    }
}
