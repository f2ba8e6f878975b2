//! Expiry: a fresh key is written with a time to live, and read until it is gone.
//!
//! A store may let a key expire late, by any time in which it was unwell. So lateness counts only
//! *calm* time: outside of the fault, and while the key's reads succeed promptly.

use std::{collections::VecDeque, time::Duration};

use tokio::time::sleep;

use super::{
    Checked, is_within_ttl,
    requester::{Requester, narrow},
    seconds_between,
};
use crate::history::Record;

/// The time to live of each task's keys, in seconds.
const SECONDS: [u64; 7] = [1, 1, 2, 3, 5, 10, 30];

pub(super) const TASKS: usize = SECONDS.len();

/// The shortest time to live. The end of a run waits for these keys only.
const SHORT_TTL: Duration = Duration::from_secs(1);

/// The calm time after its expiry for which a key may stay.
const LATENESS_MAX: Duration = Duration::from_secs(20);

/// The longest read, with its retries, that counts as calm. One read vouches for at most this time.
const CALM_READ_MAX: Duration = Duration::from_secs(1);

const FINAL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Expired keys that a task keeps reading.
const EXPIRED_MAX: usize = 32;

struct Task<'a> {
    requester: Requester<'a>,
    ttl: Duration,
    /// The latest expired keys, each with the first read that missed it.
    expired: VecDeque<(String, Record)>,
}

pub(super) async fn run(requester: Requester<'_>, number: usize) -> Checked {
    let mut task = Task {
        requester,
        ttl: Duration::from_secs(SECONDS[number]),
        expired: VecDeque::new(),
    };
    for key in 0_u64.. {
        let name = format!("{number}/{key}");
        if let Some(write) = task.write(&name).await {
            task.follow(name, &write).await?;
        }
        if !task.requester.next_trial().await {
            break;
        }
    }
    task.requester.wait_for_end().await;
    task.read_expired().await
}

impl Task<'_> {
    /// Returns the write if it was acknowledged. Any other key expires unobserved.
    async fn write(&mut self, name: &str) -> Option<Record> {
        // The deadline of a replaced value must not hit its successor.
        if self.ttl > SHORT_TTL && self.requester.rng.bool() {
            let replaced = self.requester.put_expiring(None, name, 0, SHORT_TTL).await;
            replaced.result.ok()?;
        }
        let reply = self.requester.put_expiring(None, name, 1, self.ttl).await;
        reply.result.is_ok().then_some(reply.record)
    }

    /// Reads a key until it is gone.
    async fn follow(&mut self, name: String, write: &Record) -> Checked {
        let context = self.requester.context;
        let (mut calm, mut previous) = (Duration::ZERO, write.ret.elapsed);
        loop {
            let is_running = self.requester.next_turn().await;
            if !is_running {
                self.requester.wait_for_end().await;
                sleep(FINAL_POLL_INTERVAL).await;
            } else if self.requester.rng.u8(..4) == 0 {
                self.read_expired().await?;
            }
            let start = context.clock.now().elapsed;
            let (read, entry) = self.requester.get_surely(&name).await;
            if entry.is_none() {
                return self.judge_absence(name, write, read).await;
            }
            if context.is_disturbed() || read.ret.elapsed > start + CALM_READ_MAX {
                calm = Duration::ZERO;
            } else {
                calm += start.saturating_sub(previous).min(CALM_READ_MAX);
            }
            previous = start;
            if calm > self.ttl + LATENESS_MAX {
                let sentence = self.sentence("was still there", write, &read);
                return Err(self
                    .requester
                    .anomaly("no-expiry", sentence, &[write, &read]));
            }
            if !is_running && self.ttl > SHORT_TTL {
                return Ok(());
            }
        }
    }

    async fn judge_absence(&mut self, name: String, write: &Record, read: Record) -> Checked {
        if is_within_ttl(write, self.ttl, &read) {
            let sentence = self.sentence("was gone", write, &read);
            return Err(self
                .requester
                .anomaly("early-expiry", sentence, &[write, &read]));
        }
        self.requester.mark_exercised();
        if self.expired.len() == EXPIRED_MAX {
            self.expired.pop_front();
        }
        self.expired.push_back((name, read));
        self.read_expired().await
    }

    async fn read_expired(&mut self) -> Checked {
        let names: Vec<_> = self.expired.iter().map(|(name, _)| name.clone()).collect();
        if names.is_empty() {
            return Ok(());
        }
        let (read, entries) = self.requester.read_surely(&names).await;
        for ((name, miss), entry) in self.expired.iter().zip(&entries) {
            if entry.is_some() {
                let sentence = format!("the key {name} has returned after its expiry");
                let steps = [miss, &narrow(&read, name, entry.as_ref())];
                return Err(self.requester.anomaly("returned-key", sentence, &steps));
            }
        }
        Ok(())
    }

    fn sentence(&self, event: &str, write: &Record, read: &Record) -> String {
        let (ttl, seconds) = (self.ttl.as_secs(), seconds_between(write, read));
        format!("a key with a time to live of {ttl} s {event} after {seconds:.1} s")
    }
}
