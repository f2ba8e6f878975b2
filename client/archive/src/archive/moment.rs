//! The keys at one moment: a base with the changes up to that moment.
//!
//! The base is read as a stream. Memory holds the last change of each key that has changed since.

use std::{collections::BTreeMap, ops::Bound};

use serde::{Deserialize, Serialize};
use trandb_backup::{
    Block,
    changes::{Change, Position},
};
use trandb_common::{Key, Ttl};

use super::{base::BaseReader, chain::Chain};
use crate::{
    blocks::{deadline_after, entry_bytes, groups, ttl_until},
    error::Error,
    overlay::Overlay,
    time::Time,
};

/// The keys of one moment, as an iterator of blocks that fit into a transaction each. It blocks for the disk. No follower
/// deletes its chain while it exists.
#[derive(Debug)]
pub struct Moment {
    place: MomentPlace,
    /// The moment on the clock of the base, which has not followed the steps since. All deadlines are on that clock.
    now: u64,
    base: BaseReader,
    changes: BTreeMap<Key, Change>,
    /// `None` until the end of the base. Then the new values follow, from this key on.
    next_put: Option<Bound<Key>>,
}

/// The place of a moment in its archive. It names the same keys when the chain has grown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MomentPlace {
    pub(super) chain: Time,
    /// The number of steps of the clock between the base and the moment.
    pub(super) steps: usize,
    pub(super) time: Time,
    /// The number of transactions between the base and the moment. Later ones may have the same time.
    pub(super) transactions: u64,
}

impl MomentPlace {
    /// The time of the moment.
    pub fn time(&self) -> Time {
        self.time
    }
}

/// The sum of the changes of the clock's offset since the base.
#[derive(Default)]
struct Drift {
    offset: Option<i64>,
    total: i64,
}

impl Drift {
    fn advance(&mut self, to: &Position) {
        if let Some((old, new)) = self.offset.zip(to.offset()) {
            self.total = self.total.saturating_add(new.saturating_sub(old));
        }
        self.offset = to.offset();
    }

    /// Converts a present time to the clock of the base.
    fn undo(&self, time: u64) -> u64 {
        time.saturating_sub_signed(self.total)
    }
}

impl Moment {
    /// Reads the changes of `chain` up to `place`, but at most its number of transactions. `now` is the present time.
    pub(super) fn read(chain: &Chain, place: MomentPlace, now: Time) -> Result<Self, Error> {
        let mut base = BaseReader::open(chain)?;
        let (mut overlay, mut drift, mut steps, mut count) =
            (Overlay::default(), Drift::default(), 0, 0);
        let (last, mut end) = (chain.last_number()?, None::<Position>);
        'segments: for number in 1..=last {
            let mut segment = chain.open_segment(number, last, end.as_ref())?;
            let Some(start) = segment.start() else { break };
            drift.advance(&start.previous);
            if let Some(after_step) = &start.after_step {
                if steps == place.steps {
                    break;
                }
                if after_step.offset().is_none() {
                    drift.total += after_step
                        .time
                        .wrapping_sub(start.previous.time)
                        .cast_signed();
                }
                drift.advance(after_step);
                steps += 1;
            }
            let mut before = start.position().time;
            end = Some(start.position().clone());
            let limit = if steps == place.steps {
                place.time.0
            } else {
                u64::MAX
            };
            while before <= limit
                && let Some(batch) = segment.next_batch()?
            {
                // Without steady times a step forwards is not recorded. It shows if it has led into the future.
                let after = Time(batch.end.time);
                if before < limit
                    && limit < after.0
                    && after.is_ahead_of(now.max(place.time))
                    && batch.end.offset().is_none()
                {
                    let (at, before, after) = (place.time, Some(Time(before)), Some(after));
                    return Err(Error::NotCovered { at, before, after });
                }
                drift.advance(&batch.end);
                for mut transaction in batch.transactions {
                    if transaction.time <= limit && count < place.transactions {
                        transaction.move_deadlines(|deadline| drift.undo(deadline));
                        overlay.apply(transaction);
                        count += 1;
                    }
                }
                before = batch.end.time;
                end = Some(batch.end);
                // A later transaction may have the time of the batch's end.
                if before > limit {
                    break 'segments;
                }
            }
        }
        base.verify()?;
        // A moment within a stop of the database has the times to live of its beginning.
        let reached = end.map_or(chain.begin.0, |end| end.time).min(place.time.0);
        Ok(Self {
            place: MomentPlace {
                transactions: count,
                ..place
            },
            now: drift.undo(reached),
            base,
            changes: overlay.into_changes(),
            next_put: None,
        })
    }

    /// The time of the moment.
    pub fn time(&self) -> Time {
        self.place.time
    }

    /// The place of the moment, for [`Archive::find`](super::Archive::find).
    pub fn place(&self) -> MomentPlace {
        self.place
    }

    /// Returns to the first block.
    pub fn rewind(&mut self) -> Result<(), Error> {
        self.next_put = None;
        self.base.rewind()
    }

    fn next_block(&mut self) -> Result<Option<Block>, Error> {
        while self.next_put.is_none() {
            match self.base.next_block()?.map(|block| self.unchanged(block)) {
                Some(block) if block.is_empty() => {}
                Some(block) => return Ok(Some(block)),
                None => self.next_put = Some(Bound::Unbounded),
            }
        }
        Ok(self.next_puts())
    }

    fn ttl(&self, deadline: Option<u64>) -> Option<Ttl> {
        deadline.map(|deadline| ttl_until(deadline, self.now))
    }

    /// The entries of a block of the base that still have their values.
    fn unchanged(&self, block: Block) -> Block {
        let entries = block.into_iter().filter_map(|(key, value, ttl)| {
            let deadline = match self.changes.get(&key) {
                None => ttl.map(|ttl| deadline_after(ttl, self.place.chain.0)),
                Some(Change::Deadline(deadline)) => *deadline,
                Some(Change::Put(..) | Change::Delete) => return None,
            };
            Some((key, value, self.ttl(deadline)))
        });
        entries.collect()
    }

    fn next_puts(&mut self) -> Option<Block> {
        let rest = self
            .changes
            .range((self.next_put.clone()?, Bound::Unbounded));
        let puts = rest.filter_map(|(key, change)| match change {
            Change::Put(value, deadline) => Some((key.clone(), value.clone(), self.ttl(*deadline))),
            Change::Delete | Change::Deadline(_) => None,
        });
        let block = groups(puts, entry_bytes).next()?;
        self.next_put = block.last().map(|(key, ..)| Bound::Excluded(key.clone()));
        Some(block)
    }
}

impl Iterator for Moment {
    type Item = Result<Block, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_block().transpose()
    }
}
