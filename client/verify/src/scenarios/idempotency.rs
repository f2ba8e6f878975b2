//! Idempotency: one addition to a fresh counter is sent many times under its id, to any nodes: twice
//! at once, after each outcome, and for minutes afterwards.

use std::time::Duration;

use futures_util::future::join;

use super::{
    Checked,
    session::{Reply, Session},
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

pub(super) async fn run(mut session: Session<'_>, task: usize) -> Checked {
    session.slow_down(PERIOD_MIN);
    let mut partner = session.partner();
    let mut kept = Vec::<Addition>::new();
    for number in 0_u64.. {
        if kept.is_empty() || session.rng.u8(..3) == 0 {
            let mut addition = Addition::new(&mut session, format!("{task}/{number}"));
            addition.begin(&mut session, &mut partner).await?;
            addition.repeat(&mut session).await?;
            kept.push(addition);
        } else {
            let index = session.rng.usize(..kept.len());
            kept[index].repeat(&mut session).await?;
        }
        if kept.len() > KEPT_MAX {
            let is_old = session.context.clock.now().elapsed > kept[0].start + AGE_MAX;
            let dropped = kept.remove(if is_old { 0 } else { KEPT_MAX / 2 });
            session.discard(&[dropped.name]).await;
        }
        if !session.next_trial().await {
            break;
        }
    }
    session.wait_for_end().await;
    for addition in &mut kept {
        addition.repeat(&mut session).await?;
    }
    Ok(())
}

impl Addition {
    fn new(session: &mut Session<'_>, name: String) -> Self {
        Self {
            // Not from the seed: the store remembers the ids of an earlier run.
            id: fastrand::u64(..),
            name,
            amount: session.rng.i64(1..=9),
            start: session.context.clock.now().elapsed,
            copies: Vec::new(),
            proof: None,
        }
    }

    /// Sends one copy, or two at once.
    async fn begin(&mut self, session: &mut Session<'_>, partner: &mut Session<'_>) -> Checked {
        if session.rng.bool() {
            let reply = session.add_once(self.id, &self.name, self.amount).await;
            return self.judge_copy(session, reply);
        }
        let first = session.add_once(self.id, &self.name, self.amount);
        let second = partner.add_once(self.id, &self.name, self.amount);
        let (first, second) = join(first, second).await;
        self.judge_copy(session, first)?;
        self.judge_copy(session, second)
    }

    /// Sends another copy, and reads the counter.
    async fn repeat(&mut self, session: &mut Session<'_>) -> Checked {
        let reply = session.add_once(self.id, &self.name, self.amount).await;
        let is_repeated = reply.result.is_ok() && !self.copies.is_empty();
        self.judge_copy(session, reply)?;
        let (read, entry) = session.get_surely(&self.name).await;
        if is_repeated {
            session.mark_exercised();
        }
        match (entry, &self.proof) {
            (Some(_), _) if self.copies.is_empty() => {
                let sentence = format!("{} has a value, but each addition has failed", self.name);
                Err(session.anomaly("failed-addition", sentence, &[&read]))
            }
            (Some(entry), _) => self.judge_sum(session, &entry.value, read),
            (None, Some(proof)) => {
                let sentence = format!("the addition to {} is lost", self.name);
                Err(session.anomaly("lost-addition", sentence, &[proof, &read]))
            }
            (None, None) => Ok(()),
        }
    }

    fn judge_copy(&mut self, session: &Session<'_>, reply: Reply<i64>) -> Checked {
        let Reply { record, result } = reply;
        match result {
            Ok(sum) => self.judge_sum(session, &sum.to_string(), record.clone())?,
            Err(Error::Unknown(_)) => {}
            Err(Error::Conflict | Error::Failed(_) | Error::Refused(_)) => return Ok(()),
        }
        self.copies.truncate(COPIES_MAX - 1);
        self.copies.push(record);
        Ok(())
    }

    fn judge_sum(&mut self, session: &Session<'_>, sum: &str, record: Record) -> Checked {
        if sum != self.amount.to_string() && record.ret.elapsed < self.start + RETENTION {
            let (amount, name) = (self.amount, &self.name);
            let sentence = format!("one addition of {amount} has brought {name} to {sum}");
            let steps: Vec<_> = self.copies.iter().chain([&record]).collect();
            return Err(session.anomaly("repeated-addition", sentence, &steps));
        }
        self.proof.get_or_insert(record);
        Ok(())
    }
}
