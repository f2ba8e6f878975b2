//! Gives the events of a full watch their times, and finds the steps of the database's clock. Does no I/O.
//!
//! An event has two times: that of the wall clock, and the steady time by which keys expire. Their difference is the
//! *offset*. It changes when the wall clock is set, and when a cluster was down. Such a change is a *step*. Between two
//! steps times never fall.

use std::time::Duration;

use trandb_backup::changes::{Batch, Change, Position, Transaction};
use trandb_client::{FullChange, FullChangeOp, FullTransaction, FullWatchEvent};

use crate::{error::Error, time::STEP_MS_MIN};

/// A heartbeat with an earlier time than this one, in 2001, comes from a server that has read nothing of its logs yet.
const KNOWN_TIME_MIN: u64 = 1_000_000_000_000;

/// The content of a [`FullWatchEvent`].
pub(super) struct Event {
    transactions: Vec<FullTransaction>,
    end: Position,
}

impl From<FullWatchEvent> for Event {
    fn from(event: FullWatchEvent) -> Self {
        let end = Position {
            cursor: event.cursor,
            time: event.time,
            steady_time: event.steady_time,
            followed_ms: 0,
        };
        let transactions = event.transactions;
        Self { transactions, end }
    }
}

impl Event {
    /// Whether the event has transactions, or times that can advance `position`.
    fn has_news_after(&self, position: &Position) -> bool {
        let has_advanced = match self.end.steady_time.zip(position.steady_time) {
            Some((steady, before)) => steady >= before || self.end.time > position.time,
            None => self.end.time >= KNOWN_TIME_MIN,
        };
        has_advanced || !self.transactions.is_empty()
    }
}

/// The next transactions.
pub(crate) struct Received {
    /// If the database's clock has stepped before them: the position before them, with its new time.
    pub(crate) after_step: Option<Position>,
    pub(crate) batch: Batch,
}

/// The sum of the changes of the offset since a position. It converts later deadlines to the clock of that position.
#[derive(Default)]
pub(crate) struct Drift {
    offset: Option<i64>,
    total: i64,
}

impl Drift {
    pub(crate) fn advance(&mut self, to: &Position) {
        if let Some((old, new)) = self.offset.zip(to.offset()) {
            self.total = self.total.saturating_add(new.saturating_sub(old));
        }
        self.offset = to.offset();
    }

    /// Advances across a step. Without steady times it counts as a step of the wall clock.
    pub(crate) fn step(&mut self, before: &Position, after: &Position) {
        if before.offset().zip(after.offset()).is_none() {
            self.total += after.time.wrapping_sub(before.time).cast_signed();
        }
        self.advance(after);
    }

    /// Converts a present time to the clock of the first position.
    pub(crate) fn undo(&self, time: u64) -> u64 {
        time.saturating_sub_signed(self.total)
    }
}

/// The times of one stream of events.
pub(super) struct Dating {
    pub(super) position: Position,
    /// No time to live counts from an earlier time. A change that is read after an outage of its cluster has the time
    /// of its commit, although its key has not aged during the outage.
    ttl_start_min: u64,
}

impl Dating {
    pub(super) fn new(position: Position) -> Self {
        Self {
            position,
            ttl_start_min: 0,
        }
    }

    /// Advances the position by `event`, which has come after `waited`.
    pub(super) fn date(&mut self, event: Event, waited: Duration) -> Result<Received, Error> {
        let has_news = event.has_news_after(&self.position);
        let after_step = has_news.then(|| self.step(&event)).flatten();
        let mut end = after_step.clone().unwrap_or_else(|| self.position.clone());
        let mut transactions = Vec::with_capacity(event.transactions.len());
        for sent in event.transactions {
            end.time = end.time.max(sent.time);
            let ttl_start = sent.time.max(self.ttl_start_min);
            let changes = sent.changes.into_iter().map(|change| {
                let stored = to_stored(&change, ttl_start).ok_or(Error::UnknownChange)?;
                Ok((change.key, stored))
            });
            transactions.push(Transaction {
                time: end.time,
                changes: changes.collect::<Result<_, Error>>()?,
            });
        }
        if has_news {
            end.time = end.time.max(event.end.time);
            end.steady_time = steady_time_at(end.time, &event.end);
        }
        end.cursor = event.end.cursor;
        end.followed_ms += u64::try_from(waited.as_millis()).unwrap_or(0);
        self.position = end.clone();
        let batch = Batch { transactions, end };
        Ok(Received { after_step, batch })
    }

    /// If the clock has stepped before `event`, returns the present position with its new time.
    fn step(&mut self, event: &Event) -> Option<Position> {
        let before = self.position.time;
        let first = event
            .transactions
            .first()
            .map_or(event.end.time, |first| first.time);
        let step_ms = match event.end.offset().zip(self.position.offset()) {
            Some((offset, old)) => offset.saturating_sub(old),
            // Without steady times only a step backwards shows.
            None => first.wrapping_sub(before).cast_signed().min(0),
        };
        if step_ms.unsigned_abs() < STEP_MS_MIN {
            return None;
        }
        let moved = before.saturating_add_signed(step_ms);
        self.ttl_start_min = moved;
        // While one shard was down the others have gone on. Their changes keep their times.
        let time = moved.min(first.max(before));
        Some(Position {
            time,
            steady_time: steady_time_at(time, &event.end),
            ..self.position.clone()
        })
    }
}

/// The steady time at `time`, by the offset of `reference`.
fn steady_time_at(time: u64, reference: &Position) -> Option<u64> {
    Some(time.wrapping_sub(reference.offset()?.cast_unsigned()))
}

fn to_stored(change: &FullChange, ttl_start: u64) -> Option<Change> {
    let deadline = change.ttl_ms.map(|ttl| ttl_start.saturating_add(ttl));
    match change.op {
        FullChangeOp::Put => Some(Change::Put(change.value()?.try_into().ok()?, deadline)),
        FullChangeOp::Delete | FullChangeOp::Expire => Some(Change::Delete),
        FullChangeOp::Ttl => Some(Change::Deadline(deadline)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use trandb_common::Key;

    use super::*;

    const T: u64 = 2 * KNOWN_TIME_MIN;

    fn at(time: u64, steady_time: Option<u64>) -> Position {
        Position {
            time,
            steady_time,
            ..Position::default()
        }
    }

    /// Dates an event after a position at the time `T`, with the steady time 50,000 if the event has one. Its change at
    /// `changed_at` sets a time to live of 30 s. Returns the time after the step, that of the end, and the deadline.
    fn date(end: Position, changed_at: Option<u64>) -> (Option<u64>, u64, Option<u64>) {
        let mut change = FullChange::new(FullChangeOp::Ttl, Key::new("k").unwrap(), None);
        change.ttl_ms = Some(30_000);
        let transactions = changed_at.map(|time| FullTransaction::new(time, vec![change]));
        let mut dating = Dating::new(at(T, end.steady_time.map(|_| 50_000)));
        let transactions = transactions.into_iter().collect();
        let Received { after_step, batch } = dating
            .date(Event { transactions, end }, Duration::ZERO)
            .unwrap();
        let deadline = batch
            .transactions
            .first()
            .and_then(|it| match it.changes[0].1 {
                Change::Deadline(deadline) => deadline,
                _ => None,
            });
        (after_step.map(|it| it.time), batch.end.time, deadline)
    }

    #[test]
    fn small_fall_is_no_step() {
        let dated = date(at(T - 400, Some(50_100)), Some(T - 450));
        assert_eq!(dated, (None, T, Some(T + 29_550)));
    }

    #[test]
    fn clock_that_is_set_steps_in_both_directions() {
        let forwards = date(at(T + 9_500, Some(50_500)), None);
        assert_eq!(forwards, (Some(T + 9_000), T + 9_500, None));
        let backwards = date(at(T - 8_500, Some(50_500)), None);
        assert_eq!(backwards, (Some(T - 9_000), T - 8_500, None));
    }

    #[test]
    fn change_before_an_outage_keeps_its_time_and_does_not_age() {
        let dated = date(at(T + 20, Some(30_020)), Some(T + 20));
        assert_eq!(dated, (Some(T + 20), T + 20, Some(T + 50_000)));
    }

    #[test]
    fn server_without_steady_times_can_step_back() {
        assert_eq!(
            date(at(T - 9_000, None), None),
            (Some(T - 9_000), T - 9_000, None)
        );
        assert_eq!(date(at(T + 9_000, None), None), (None, T + 9_000, None));
    }

    #[test]
    fn heartbeat_before_the_first_read_of_the_logs_is_no_step() {
        for steady_time in [None, Some(0)] {
            assert_eq!(date(at(7, steady_time), None), (None, T, None));
        }
    }
}
