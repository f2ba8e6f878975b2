//! Decides when a leader without a majority stays quiet, so that the other voters can elect a new leader.
//!
//! A follower refuses votes while it hears its leader. A leader that reaches some followers but no majority could thus
//! block its group for good. So such a leader alternates between quiet phases and phases in which it sends.
//!
//! openraft can do the same, but its first quiet phase begins as soon as the last acknowledgement is 500 ms old. A leader
//! on a busy machine would then never send the heartbeat that restores its majority. This check lets the leader try
//! first. It counts the pacemaker's beats instead of time, so that a pause of the process does not use up those tries.

use std::time::Duration;

use crate::group::raft::Settings;

/// Counts the beats for which a leader has lacked a majority.
pub(super) struct QuorumCheck {
    heartbeat: Duration,
    election_max: Duration,
    term: u64,
    beats_without_majority: u32,
}

impl QuorumCheck {
    pub(in crate::group::raft) fn new(settings: &Settings) -> Self {
        Self {
            heartbeat: settings.heartbeat,
            election_max: settings.election_max,
            term: 0,
            beats_without_majority: 0,
        }
    }

    /// Counts a beat of the leader of `term`, and returns whether the leader stays quiet until the next beat. `silence` is
    /// the age of the last message that a majority has acknowledged.
    pub(super) fn beat(&mut self, term: u64, silence: Option<Duration>) -> bool {
        let is_new_term = std::mem::replace(&mut self.term, term) != term;
        if is_new_term || silence.is_some_and(|silence| silence < self.election_max) {
            self.beats_without_majority = 0;
            return false;
        }
        self.beats_without_majority = self.beats_without_majority.wrapping_add(1);
        // A phase outlasts the followers' promise and their election timeout.
        let phase = 2 * self.election_max + self.heartbeat;
        (self.heartbeat * self.beats_without_majority)
            .checked_sub(self.election_max)
            .is_some_and(|time| (time.as_nanos() / phase.as_nanos()).is_multiple_of(2))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_tries_before_it_alternates() {
        let mut check = QuorumCheck::new(&Settings::default());
        let mut beats = |count, term, silence_ms: Option<u64>| -> String {
            let silence = silence_ms.map(Duration::from_millis);
            let beat = |_| if check.beat(term, silence) { '.' } else { 's' };
            (0..count).map(beat).collect()
        };
        assert_eq!(beats(28, 1, None), "sssss...........sssssssssss.");
        assert_eq!(beats(6, 1, Some(499)), "ssssss");
        assert_eq!(beats(6, 1, Some(500)), "ssss..");
        assert_eq!(beats(6, 2, None), "sssss.");
    }
}
