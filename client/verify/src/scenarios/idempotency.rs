//! Idempotency: one addition to a fresh counter is sent many times under its id, to any nodes: twice
//! at once, after each outcome, and for minutes afterwards.

use std::time::Duration;

use futures_util::future::join;

use super::{
    Checked,
    requester::{Reply, Requester},
};
use crate::{Error, history::Record};

pub(super) const TASKS: usize = 2;

/// The least time for an operation of a task. A store may need a connection for each addition.
const PERIOD_MIN: Duration = Duration::from_millis(50);

/// Additions that a task keeps repeating. Half of them are recent, and half stay until [`AGE_MAX`].
const KEPT_MAX: usize = 16;

const AGE_MAX: Duration = Duration::from_mins(5);

/// The time for which a store must remember an id. TranDB promises ten minutes.
const RETENTION: Duration = Duration::from_mins(9);

/// Copies of an addition that an anomaly shows.
const COPIES_MAX: usize = 6;

struct Addition {
    id: u64,
    name: String,
    amount: i64,
    /// The time before the first copy was sent.
    start: Duration,
    /// The first copies that may have happened, and the latest one.
    copies: Vec<Record>,
    /// The first response that has shown the addition.
    proof: Option<Record>,
}

pub(super) async fn run(mut requester: Requester<'_>, task: usize) -> Checked {
    requester.slow_down(PERIOD_MIN);
    let mut partner = requester.partner();
    let mut kept = Vec::<Addition>::new();
    for number in 0_u64.. {
        if kept.is_empty() || requester.rng.u8(..3) == 0 {
            let mut addition = Addition::new(&mut requester, format!("{task}/{number}"));
            addition.begin(&mut requester, &mut partner).await?;
            addition.repeat(&mut requester).await?;
            kept.push(addition);
        } else {
            let index = requester.rng.usize(..kept.len());
            kept[index].repeat(&mut requester).await?;
        }
        if kept.len() > KEPT_MAX {
            let is_old = requester.context.clock.now().elapsed > kept[0].start + AGE_MAX;
            let dropped = kept.remove(if is_old { 0 } else { KEPT_MAX / 2 });
            requester.discard(&[dropped.name]).await;
        }
        if !requester.next_trial().await {
            break;
        }
    }
    requester.wait_for_end().await;
    for addition in &mut kept {
        addition.repeat(&mut requester).await?;
    }
    Ok(())
}

impl Addition {
    fn new(requester: &mut Requester<'_>, name: String) -> Self {
        Self {
            // Not from the seed: the store remembers the ids of an earlier run.
            id: fastrand::u64(..),
            name,
            amount: requester.rng.i64(1..=9),
            start: requester.context.clock.now().elapsed,
            copies: Vec::new(),
            proof: None,
        }
    }

    /// Sends one copy, or two at once.
    async fn begin(
        &mut self,
        requester: &mut Requester<'_>,
        partner: &mut Requester<'_>,
    ) -> Checked {
        if requester.rng.bool() {
            let reply = requester.add_once(self.id, &self.name, self.amount).await;
            return self.judge_copy(requester, reply);
        }
        let first = requester.add_once(self.id, &self.name, self.amount);
        let second = partner.add_once(self.id, &self.name, self.amount);
        let (first, second) = join(first, second).await;
        self.judge_copy(requester, first)?;
        self.judge_copy(requester, second)
    }

    /// Sends another copy, and reads the counter.
    async fn repeat(&mut self, requester: &mut Requester<'_>) -> Checked {
        let reply = requester.add_once(self.id, &self.name, self.amount).await;
        let is_repeated = reply.result.is_ok() && !self.copies.is_empty();
        self.judge_copy(requester, reply)?;
        let (read, entry) = requester.get_surely(&self.name).await;
        if is_repeated {
            requester.mark_exercised();
        }
        match (entry, &self.proof) {
            (Some(_), _) if self.copies.is_empty() => {
                let sentence = format!("{} has a value, but each addition has failed", self.name);
                Err(requester.anomaly("failed-addition", sentence, &[&read]))
            }
            (Some(entry), _) => self.judge_sum(requester, &entry.value, read),
            (None, Some(proof)) => {
                let sentence = format!("the addition to {} is lost", self.name);
                Err(requester.anomaly("lost-addition", sentence, &[proof, &read]))
            }
            (None, None) => Ok(()),
        }
    }

    fn judge_copy(&mut self, requester: &Requester<'_>, reply: Reply<i64>) -> Checked {
        let Reply { record, result } = reply;
        match result {
            Ok(sum) => self.judge_sum(requester, &sum.to_string(), record.clone())?,
            Err(Error::Unknown(_)) => {}
            Err(Error::Conflict | Error::Failed(_) | Error::Refused(_)) => return Ok(()),
        }
        self.copies.truncate(COPIES_MAX - 1);
        self.copies.push(record);
        Ok(())
    }

    fn judge_sum(&mut self, requester: &Requester<'_>, sum: &str, record: Record) -> Checked {
        if sum != self.amount.to_string() && record.ret.elapsed < self.start + RETENTION {
            let (amount, name) = (self.amount, &self.name);
            let sentence = format!("one addition of {amount} has brought {name} to {sum}");
            let steps: Vec<_> = self.copies.iter().chain([&record]).collect();
            return Err(requester.anomaly("repeated-addition", sentence, &steps));
        }
        self.proof.get_or_insert(record);
        Ok(())
    }
}
