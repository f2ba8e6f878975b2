//! Spaces out the transfers of leadership to a node that does not keep it, for example because it is far away.
//!
//! Each attempt stops the group's writes for a moment. So the next attempt waits until the preferred leader has led for
//! a while, or for a pause that doubles each time.

use std::time::Duration;

use tokio::time::Instant;

use crate::{ids::NodeId, node_health::Transfer};

/// The time for which the preferred leader must lead, until the transfer counts as done.
const LASTS_AFTER: Duration = Duration::from_secs(2);

/// The time for which it must lead after repeated attempts, until the pauses begin anew.
const FORGOTTEN_AFTER: Duration = Duration::from_mins(1);

/// The time after which a transfer that has not lasted counts as failed.
const FAILS_AFTER: Duration = Duration::from_secs(5);

/// The first and the longest pause between two attempts.
const PAUSE_MIN: Duration = Duration::from_secs(30);
const PAUSE_MAX: Duration = Duration::from_mins(10);

/// This node's attempts to hand one group to its preferred leader.
#[derive(Debug, Default)]
pub(super) struct Backoff(Option<Attempts>);

#[derive(Debug, Clone, Copy)]
struct Attempts {
    to: NodeId,
    first_at: Instant,
    last_at: Instant,
    /// The last time at which another node was seen to lead, or none.
    unled_at: Instant,
    /// Whether the node has been seen to lead.
    has_led: bool,
}

impl Attempts {
    /// Whether the only attempt has worked. A crash or an operator may have ended that leadership.
    fn is_forgiven(&self) -> bool {
        self.has_led && self.first_at == self.last_at
    }
}

impl Backoff {
    /// Whether an attempt has yet to last.
    pub(super) fn is_open(&self) -> bool {
        self.0.is_some()
    }

    /// Records an attempt.
    pub(super) fn attempt(&mut self, to: NodeId, now: Instant) {
        let earlier = self.0.filter(|attempts| attempts.to == to);
        self.0 = Some(Attempts {
            to,
            first_at: earlier.map_or(now, |it| it.first_at),
            last_at: now,
            unled_at: now,
            has_led: false,
        });
    }

    /// Follows the group's `leader`. `should_lead` is false for an unfit node: one that restarts gets a new chance.
    pub(super) fn observe(
        &mut self,
        should_lead: impl Fn(NodeId) -> bool,
        leader: Option<NodeId>,
        now: Instant,
    ) -> Option<Transfer> {
        self.0.take_if(|attempts| {
            if leader == Some(attempts.to) {
                attempts.has_led = true;
            } else {
                attempts.unled_at = now;
            }
            let proof = if attempts.is_forgiven() {
                LASTS_AFTER
            } else {
                FORGOTTEN_AFTER
            };
            !should_lead(attempts.to) || now >= attempts.unled_at + proof
        });
        let attempts = self.0.filter(|it| now < it.unled_at + LASTS_AFTER)?;
        let has_failed = attempts.unled_at >= attempts.first_at + FAILS_AFTER;
        let pause = PAUSE_MAX.min(PAUSE_MIN + (attempts.last_at - attempts.first_at));
        Some(Transfer {
            to: attempts.to,
            has_failed: has_failed && !attempts.is_forgiven(),
            is_paused: now < attempts.last_at + pause && !attempts.is_forgiven(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAR: Option<NodeId> = Some(NodeId(3));

    /// The seconds of the attempts in an hour, if the preferred leader keeps the group for `lasts` seconds.
    fn attempts(lasts: u64) -> Vec<u64> {
        let (mut backoff, start, mut attempts) = (Backoff::default(), Instant::now(), Vec::new());
        for second in 0..3_600 {
            let now = start + Duration::from_secs(second);
            let leads = attempts.last().is_some_and(|at| second <= at + lasts);
            let transfer = backoff.observe(|_| true, FAR.filter(|_| leads), now);
            assert_eq!(
                transfer.is_some_and(|it| it.has_failed),
                lasts < 2 && second >= 5
            );
            if !leads && transfer.is_none_or(|it| !it.is_paused) {
                backoff.attempt(NodeId(3), now);
                attempts.push(second);
            }
        }
        attempts
    }

    #[test]
    fn pauses_double_until_a_transfer_lasts() {
        assert_eq!(attempts(0)[..8], [0, 30, 90, 210, 450, 930, 1_530, 2_130]);
        assert_eq!(attempts(1)[..4], [0, 2, 34, 98]);
        assert_eq!(attempts(2)[..3], [0, 3, 6]);
    }

    #[test]
    fn short_leadership_keeps_the_pause_of_earlier_failures() {
        for (lasts, is_paused) in [(3, true), (59, true), (60, false)] {
            let (mut backoff, start) = (Backoff::default(), Instant::now());
            let at = |second| start + Duration::from_secs(second);
            for second in [0, 30, 90] {
                backoff.attempt(NodeId(3), at(second));
            }
            assert_eq!(backoff.observe(|_| true, FAR, at(90 + lasts)), None);
            let transfer = backoff.observe(|_| true, None, at(91 + lasts));
            assert_eq!(transfer.is_some_and(|it| it.is_paused), is_paused);
        }
    }

    #[test]
    fn another_preference_ends_the_pause() {
        let (mut backoff, now) = (Backoff::default(), Instant::now());
        backoff.attempt(NodeId(3), now);
        assert!(backoff.observe(|_| true, None, now).is_some());
        assert_eq!(backoff.observe(|_| false, None, now), None);
    }
}
