//! The drivers of a lock round and of a session's end, a command at a time. Each judges its own result.

use std::{collections::BTreeSet, hash::Hash, time::Duration};

use trandb_common::{Key, KeyRange, SessionId, SessionOwner, Version, predicate::RangeRead};
use trandb_engine::{
    AttemptId, Check, Command, LogTime, LoopOrder, Page, Query, QueryReply, Reply, SessionCommand,
    SessionQuery, SessionReply, SessionState, SessionStep, ShardId, Transaction, TransactionId,
    TransactionOutcome, Ttl, ValidTransaction, ViewCommand, ViewError, ViewRead, ViewReply,
    ViewStep, Withheld, route,
};
use trandb_model::spec::TtlShown;

use super::{
    World,
    contents::{Contents, between},
    translation::predicates,
};

pub(crate) const LOCK_LIFETIME: Duration = Duration::from_secs(2);

/// A sequence of commands beside the transactions of a world.
pub(crate) trait Driver: Clone + Hash {
    /// The shards at which it can go on.
    fn next_shards(&self) -> Vec<ShardId>;

    fn step(&mut self, world: &mut World, shard: ShardId);

    /// Judges a state, and cleans up as the passing of time would after the driver's death.
    fn abandon(&self, world: &mut World);
}

/// No driver.
impl Driver for () {
    fn next_shards(&self) -> Vec<ShardId> {
        Vec::new()
    }

    fn step(&mut self, _: &mut World, _: ShardId) {}

    fn abandon(&self, _: &mut World) {}
}

pub(crate) fn all_shards(world: &World) -> BTreeSet<ShardId> {
    (0..world.count.get()).map(ShardId).collect()
}

pub(crate) fn seconds(count: u64) -> Ttl {
    Ttl::try_from(count).expect("legal")
}

/// A lock round, and then its snapshot.
#[derive(Debug, Clone, Hash)]
pub(crate) struct Round {
    view: AttemptId,
    pub(crate) prefix: String,
    since: LogTime,
    /// The time of its last step.
    opened: LogTime,
    pending: BTreeSet<ShardId>,
    /// The contents at the last grant (I18).
    pub(crate) moment: Option<Contents>,
    /// The keys that each view had when it opened. A shard's hash omits the before-images, so only this field tells
    /// a write before an `Open` from a write after it.
    opened_with: BTreeSet<(Key, Version)>,
    pub(crate) has_failed: bool,
}

impl Round {
    pub(crate) fn new(number: u128, prefix: &str, world: &World) -> Self {
        Self {
            view: AttemptId(u128::MAX - number),
            prefix: prefix.to_owned(),
            since: world.now,
            opened: world.now,
            pending: all_shards(world),
            moment: None,
            opened_with: BTreeSet::new(),
            has_failed: false,
        }
    }

    /// Runs a round that meets no lock.
    pub(crate) fn opened(number: u128, prefix: &str, world: &mut World) -> Self {
        Self::opened_for(None, number, prefix, world)
    }

    /// The same for a loop in this order.
    pub(crate) fn opened_for(
        order: Option<LoopOrder>,
        number: u128,
        prefix: &str,
        world: &mut World,
    ) -> Self {
        let mut round = Self::new(number, prefix, world);
        round.view = round.view.with_loop_order(order);
        for shard in [all_shards(world), all_shards(world)].into_iter().flatten() {
            round.step(world, shard);
        }
        assert!(round.is_open());
        round
    }

    pub(crate) fn is_open(&self) -> bool {
        self.pending.is_empty() && !self.has_failed
    }

    pub(crate) fn lock(&self, world: &mut World, shard: ShardId) -> Reply {
        self.send(
            world,
            shard,
            ViewStep::Lock {
                prefix: self.prefix.clone(),
                since: self.since,
            },
        )
    }

    pub(crate) fn send(&self, world: &mut World, shard: ShardId, step: ViewStep) -> Reply {
        let command = ViewCommand {
            view: self.view,
            step,
            expires: self.since.after(LOCK_LIFETIME),
            now: world.now,
        };
        world.apply(shard, &Command::View(Box::new(command)))
    }

    pub(crate) fn end(&self, world: &mut World) {
        for shard in all_shards(world) {
            assert_eq!(self.send(world, shard, ViewStep::End), Reply::Finalized);
        }
    }

    /// The replies of all shards.
    pub(crate) fn read(&self, world: &World, read: &ViewRead) -> Result<Vec<ViewReply>, ViewError> {
        let query = Query::View(self.view, Box::new(read.clone()));
        let replies = world.shards.iter().map(|shard| match shard.query(&query) {
            QueryReply::View(reply) => reply,
            other => panic!("{other:?}"),
        });
        replies.collect()
    }

    /// The keys of one shard's view. A view that cannot be read has none.
    fn versions_in_view(&self, world: &World, shard: ShardId) -> Vec<(Key, Version)> {
        let all = RangeRead::new(0, KeyRange::prefix(&self.prefix), None, false);
        let query = Query::View(self.view, Box::new(ViewRead::List(all)));
        match world.shards[usize::from(shard.0)].query(&query) {
            QueryReply::View(Ok(ViewReply::List(rows))) => {
                rows.into_iter().map(|row| (row.key, row.version)).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Checks that every kind of read of a range shows the snapshot's moment.
    pub(crate) fn assert_shows_moment(
        &self,
        world: &World,
        read: &RangeRead,
    ) -> Result<(), ViewError> {
        let moment = self.moment.as_ref().expect("an open snapshot");
        let expected = moment.versions_in(&read.range);
        let whole = RangeRead::new(0, read.range.clone(), None, read.reverse);
        let both = expected
            .iter()
            .cloned()
            .chain(world.contents.versions_in(&read.range));
        let keys: BTreeSet<Key> = both
            .map(|(key, _)| Key::new(&key).expect("legal"))
            .collect();
        let (mut parts, mut count, mut listed, mut found) = (Vec::new(), 0, Vec::new(), Vec::new());
        for one in [
            ViewRead::Page(read.clone(), world.count),
            ViewRead::Count(read.range.clone()),
            ViewRead::List(whole),
            ViewRead::Keys(keys.into_iter().collect()),
        ] {
            for reply in self.read(world, &one)? {
                match reply {
                    ViewReply::Page(part) => parts.push(part),
                    ViewReply::Count(keys) => count += keys,
                    ViewReply::List(rows) => {
                        listed.extend(
                            rows.into_iter()
                                .map(|row| (row.key.to_string(), row.version.to_string())),
                        );
                    }
                    ViewReply::Keys(rows) => {
                        found.extend(
                            rows.into_iter()
                                .map(|row| (row.key.to_string(), row.found.version.to_string())),
                        );
                    }
                    ViewReply::Prefix(_) | ViewReply::Outline(..) => unreachable!("not asked for"),
                }
            }
        }
        moment.assert_page(
            read,
            &Page::merge(read, parts, &Withheld::default()),
            TtlShown::OfCopy,
            between(self.since, self.opened),
        );
        listed.sort();
        found.sort();
        assert_eq!(
            (count, &listed, &found),
            (expected.len() as u64, &expected, &expected),
            "{read:?}"
        );
        Ok(())
    }

    pub(crate) fn assert_shows_prefix(&self, world: &World) -> Result<(), ViewError> {
        self.assert_shows_moment(
            world,
            &RangeRead::new(0, KeyRange::prefix(&self.prefix), Some(100), false),
        )
    }
}

impl Driver for Round {
    fn next_shards(&self) -> Vec<ShardId> {
        self.pending.iter().copied().collect()
    }

    fn step(&mut self, world: &mut World, shard: ShardId) {
        self.opened = world.now;
        let reply = match self.moment {
            None => self.lock(world, shard),
            Some(_) => self.send(world, shard, ViewStep::Open(seconds(60))),
        };
        match reply {
            Reply::Ack => drop(self.pending.remove(&shard)),
            Reply::Finalized => {
                self.pending.remove(&shard);
                self.opened_with.extend(self.versions_in_view(world, shard));
            }
            Reply::Busy { .. } => {}
            _ => (self.has_failed, self.pending) = (true, BTreeSet::new()),
        }
        if self.is_open() && self.moment.is_none() {
            (self.moment, self.pending) = (Some(world.contents.clone()), all_shards(world));
        }
    }

    fn abandon(&self, world: &mut World) {
        if self.is_open() {
            assert_eq!(self.assert_shows_prefix(world), Ok(()));
        }
        self.end(world);
    }
}

pub(crate) fn session(number: u64, ttl: u64) -> SessionId {
    SessionId::new(number, SessionOwner::default(), seconds(ttl))
}

/// Runs a step at the session's shard.
pub(crate) fn session_step(world: &mut World, session: SessionId, step: SessionStep) -> Reply {
    let command = Command::Session(SessionCommand {
        session,
        step,
        now: world.now,
    });
    let reply = world.apply(route(&session.key(), world.count), &command);
    let (contents, id, now) = (
        &mut world.contents,
        session.to_string(),
        between(world.now, world.now),
    );
    if step == SessionStep::Close {
        contents.store.sessions.begin_closing(&id);
    }
    match (&reply, step) {
        (Reply::Session(SessionState::Ended), _) => contents.see_end(session, now),
        (Reply::Session(SessionState::Alive), SessionStep::Open(_)) => {
            assert!(
                contents
                    .store
                    .sessions
                    .open(&id, session.ttl().seconds().into(), now),
                "revived"
            );
            contents.sessions.insert(session);
        }
        (Reply::Session(SessionState::Alive), SessionStep::Renew) => {
            assert!(contents.store.sessions.renew(&id, now), "revived");
        }
        _ => {}
    }
    reply
}

/// The end of a session.
#[derive(Debug, Clone, Hash)]
pub(crate) struct Ending {
    session: SessionId,
    stage: Stage,
}

#[derive(Debug, Clone, Hash)]
enum Stage {
    Asking(SessionStep),
    Collecting(BTreeSet<ShardId>, Vec<Check>),
    /// The client with this index runs the transaction.
    Deleting(usize),
    Done,
}

impl Ending {
    pub(crate) fn new(session: SessionId, first: SessionStep) -> Self {
        Self {
            session,
            stage: Stage::Asking(first),
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        matches!(self.stage, Stage::Done)
    }

    fn start_deletion(&self, world: &mut World, checks: Vec<Check>) -> Stage {
        let Some(body) = ValidTransaction::deleting(checks) else {
            return self.remove(world);
        };
        // A cluster in an upgrade keeps the checks.
        let body = if world.clients.len() % 4 == 3 {
            body
        } else {
            body.limited_to(self.session)
        };
        let id = TransactionId(world.clients.len() as u128);
        Stage::Deleting(world.start(Transaction {
            id,
            retain_outcome: false,
            body,
        }))
    }

    fn remove(&self, world: &mut World) -> Stage {
        assert!(
            world.contents.keys_of(self.session).is_empty(),
            "keys remain"
        );
        let _ = session_step(world, self.session, SessionStep::Remove);
        Stage::Done
    }

    /// Checks that a committed deletion has had exactly the keys of the session (I19).
    fn assert_deletion_is_whole(&self, world: &World, client: usize) {
        let Transaction { id, body, .. } = &*world.clients[client].transaction;
        if let Some(commit) = world.oracle.commits.get(id) {
            let named: Vec<_> = body.operations().changed().map(Key::to_string).collect();
            let members = commit.before.keys_of(self.session);
            assert!(members.iter().all(|key| named.contains(key)), "{members:?}");
            let skips_others = body.operations().checks.is_empty();
            assert!(skips_others || named.len() == members.len(), "{named:?}");
        }
    }
}

impl Driver for Ending {
    fn next_shards(&self) -> Vec<ShardId> {
        match &self.stage {
            Stage::Collecting(pending, _) => pending.iter().copied().collect(),
            Stage::Asking(_) | Stage::Deleting(_) => vec![ShardId(0)],
            Stage::Done => Vec::new(),
        }
    }

    fn step(&mut self, world: &mut World, shard: ShardId) {
        let collecting = Stage::Collecting(all_shards(world), Vec::new());
        self.stage = match self.stage.clone() {
            Stage::Asking(step) => match session_step(world, self.session, step) {
                Reply::Session(SessionState::Ended) => collecting,
                _ => return,
            },
            Stage::Collecting(mut pending, mut checks) => {
                let reply = world.shards[usize::from(shard.0)]
                    .query(&Query::Sessions(SessionQuery::Keys(self.session)));
                let QueryReply::Sessions(SessionReply::Keys(keys)) = reply else {
                    return;
                };
                pending.remove(&shard);
                checks.extend(keys);
                if pending.is_empty() {
                    self.start_deletion(world, checks)
                } else {
                    Stage::Collecting(pending, checks)
                }
            }
            Stage::Deleting(client) => {
                self.assert_deletion_is_whole(world, client);
                match world.clients[client].outcome {
                    None => return,
                    Some(TransactionOutcome::Committed { .. }) => self.remove(world),
                    Some(_) => collecting,
                }
            }
            Stage::Done => Stage::Done,
        };
    }

    fn abandon(&self, world: &mut World) {
        match self.stage {
            Stage::Deleting(client) => self.assert_deletion_is_whole(world, client),
            Stage::Done => assert!(
                world.contents.keys_of(self.session).is_empty(),
                "keys remain"
            ),
            Stage::Asking(_) | Stage::Collecting(..) => {}
        }
    }
}

/// Puts all writes of values of a transaction under `session`.
pub(crate) fn under(session: SessionId, mut transaction: Transaction) -> Transaction {
    let operations = (**transaction.body.operations()).clone();
    let mut all = predicates(&transaction.body);
    for (index, write) in operations
        .writes
        .iter()
        .enumerate()
        .filter(|(_, write)| write.sets_value())
    {
        all.join_session(index, write.key().clone(), session);
    }
    transaction.body = ValidTransaction::with_predicates(operations, all)
        .expect("legal")
        .retaining_results();
    transaction
}
