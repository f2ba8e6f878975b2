//! Lock rounds whose steps come at any time. Their views must show the map at the moment of the last lock.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use arbitrary::Arbitrary;
use trandb_common::{Key, Ttl};
use trandb_engine::{
    AttemptId, Command, Forget, LogTime, Page, Query, QueryReply, Reply, VersionedValue,
    ViewCommand, ViewError, ViewRead, ViewReply, ViewStep,
};

use super::{
    Simulation,
    predicates::{AnyRead, page_of, rows_in, rows_of},
    select,
};

const LOCK_LIFETIME: Duration = Duration::from_secs(2);
const TTL: Duration = Duration::from_mins(5);

/// An action of one of the latest rounds. A number selects a shard, and `None` stands for all.
#[derive(Debug, Clone, Copy, Arbitrary)]
pub(super) enum ViewAction {
    /// Begins a round, and tries both steps in all shards if the flag is set.
    Begin(bool),
    Lock(Option<u8>),
    Open(Option<u8>),
    End(Option<u8>),
    Read(AnyRead),
}

#[derive(Default)]
pub(super) struct Round {
    since: LogTime,
    granted: BTreeSet<usize>,
    opened: BTreeSet<usize>,
    /// The map when all locks were granted.
    moment: Option<BTreeMap<Key, VersionedValue>>,
    was_ended: bool,
}

/// An id that no transaction has.
fn view_id(round: usize) -> AttemptId {
    AttemptId((1 << 64) + round as u128)
}

impl Simulation {
    pub(super) fn act_on_view(&mut self, number: u8, action: ViewAction) {
        let round = self.rounds.len().checked_sub(1 + usize::from(number % 3));
        let (round, shard, step) = match (action, round) {
            (ViewAction::Begin(completes), _) => {
                self.rounds.push(Round {
                    since: self.now,
                    ..Round::default()
                });
                if completes {
                    self.act_on_view(0, ViewAction::Lock(None));
                    self.act_on_view(0, ViewAction::Open(None));
                }
                return;
            }
            (ViewAction::Lock(shard), Some(round)) => {
                let (prefix, since) = (String::new(), self.rounds[round].since);
                (round, shard, ViewStep::Lock { prefix, since })
            }
            (ViewAction::Open(shard), Some(round)) if self.rounds[round].moment.is_some() => {
                (round, shard, ViewStep::Open(Ttl::rounded_up(TTL)))
            }
            (ViewAction::End(shard), Some(round)) => (round, shard, ViewStep::End),
            (ViewAction::Read(read), Some(round)) => return self.read_view(round, read),
            _ => return,
        };
        let count = self.shards.len();
        for index in 0..count {
            if shard.is_none_or(|number| select(number, count) == Some(index)) {
                self.send_view_step(round, index, &step);
            }
        }
    }

    fn send_view_step(&mut self, index: usize, shard: usize, step: &ViewStep) {
        let round = &mut self.rounds[index];
        let command = Command::View(Box::new(ViewCommand {
            view: view_id(index),
            step: step.clone(),
            expires: round.since.after(LOCK_LIFETIME),
            now: self.now,
        }));
        match (step, self.shards[shard].apply(&command)) {
            (ViewStep::Lock { .. }, Reply::Ack) => {
                round.granted.insert(shard);
                if round.granted.len() == self.shards.len() {
                    round.moment.get_or_insert_with(|| self.map.clone());
                }
            }
            (ViewStep::Open(_), Reply::Finalized) => drop(round.opened.insert(shard)),
            (ViewStep::End, Reply::Finalized) => round.was_ended = true,
            (ViewStep::Lock { .. }, Reply::Busy { .. })
            | (ViewStep::Lock { .. } | ViewStep::Open(_), Reply::Refused(_)) => {}
            (step, reply) => panic!("{reply:?} to {step:?}"),
        }
    }

    fn read_view(&self, index: usize, any: AnyRead) {
        let (round, read) = (&self.rounds[index], any.read(0));
        let is_open = round.opened.len() == self.shards.len();
        let Some(moment) = round.moment.as_ref().filter(|_| is_open) else {
            return;
        };
        let (mut parts, mut count) = (Vec::new(), 0);
        for shard in &self.shards {
            let page = ViewRead::Page(read.clone(), self.count);
            for read in [page, ViewRead::Count(read.range.clone())] {
                match shard.query(&Query::View(view_id(index), Box::new(read))) {
                    QueryReply::View(Ok(ViewReply::Page(part))) => parts.push(part),
                    QueryReply::View(Ok(ViewReply::Count(part))) => count += part,
                    QueryReply::View(Err(ViewError::Ended))
                        if round.was_ended || self.now > round.since.after(TTL) =>
                    {
                        return;
                    }
                    other => panic!("{other:?} to a read of a view"),
                }
            }
        }
        let rows = rows_in(moment, &read.range);
        assert_eq!(count, rows.len() as u64, "the count of a view");
        let page = rows_of(&Page::merge(&read, parts));
        assert_eq!(page, page_of(rows, &read), "the page of a view");
    }

    /// Reads all views, and lets the locks of unfinished rounds expire.
    pub(super) fn check_end_of_views(&mut self) {
        for round in 0..self.rounds.len() {
            self.read_view(round, AnyRead::ALL);
        }
        if let Some(last) = self.rounds.last() {
            let tick = Command::Forget(Forget {
                finalized: Vec::new(),
                acknowledged: Vec::new(),
                now: last.since.after(2 * LOCK_LIFETIME),
            });
            for shard in &mut self.shards {
                let _ = shard.apply(&tick);
            }
        }
    }
}
