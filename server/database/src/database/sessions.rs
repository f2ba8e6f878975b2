//! Sessions: opening, renewing, and ending.
//!
//! The leader of a session's shard ends it when it is due, by the [steps](trandb_engine::SessionCommand) that a
//! client's `close` takes as well. A session stays in its shard until its keys are gone, so a lost attempt is repeated.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    time::Duration,
};

use futures_util::{StreamExt as _, future::join, stream::FuturesUnordered};
use tokio::time::sleep;
use trandb_common::{
    SessionId, SessionOwner, Ttl,
    limits::{ATTEMPT_GRACE, LOCK_WAIT_MAX},
    wire::sessions::{ListedSession, SessionPage},
};
use trandb_engine::{
    Command, Layout, Limit, LogTime, Query, QueryReply, Refusal, Reply, SessionCommand,
    SessionQuery, SessionReply, SessionState, SessionStep, ShardId,
};

use crate::{
    Database, Error, Shards,
    shards::{ShardQueries as _, in_one_layout, shard_ids},
    sync,
};

/// Time between two searches for due sessions.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(100);

/// Pause after a failed attempt to end a session.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Time between two searches for keys whose session is unknown.
const ORPHAN_INTERVAL: Duration = Duration::from_secs(10);

/// The ids that a new session tries.
const SESSION_DRAWS_MAX: usize = 32;

impl<S: Shards> Database<S> {
    /// Opens a session that ends `ttl` after its last renewal.
    pub async fn open_session(&self, owner: SessionOwner, ttl: Ttl) -> Result<SessionId, Error> {
        let draw = || SessionId::new(self.transactions.context().random(), owner, ttl);
        // The id decides the shard, and any shard with a leader will do.
        let mut drawn = std::iter::repeat_with(draw).take(SESSION_DRAWS_MAX);
        let session = drawn
            .find(|session| self.has_leader(self.shard_of(&session.key())))
            .unwrap_or_else(draw);
        self.start_session(session, SessionStep::Open).await
    }

    /// Like [`open_session`](Self::open_session), in the shard of the partition of `prefix` if it has one.
    pub async fn open_session_in(
        &self,
        prefix: &str,
        owner: SessionOwner,
        ttl: Ttl,
    ) -> Result<SessionId, Error> {
        let layout = self.shards.layout();
        let Some(slot) = layout.slot_of_prefix(prefix) else {
            return self.open_session(owner, ttl).await;
        };
        // An id with the partition's slot follows the partition through all splits. About one in a thousand has it.
        let session = loop {
            let drawn = SessionId::new(self.transactions.context().random(), owner, ttl);
            if layout.slot(&drawn.key()) == slot {
                break drawn;
            }
        };
        self.start_session(session, SessionStep::OpenLocal).await
    }

    async fn start_session(
        &self,
        session: SessionId,
        open: fn(LogTime) -> SessionStep,
    ) -> Result<SessionId, Error> {
        let open = open(self.now().after(ATTEMPT_GRACE));
        match self.session_step(session, open).await? {
            SessionState::Alive => Ok(session),
            SessionState::Ended => Err(Error::ShardUnavailable),
        }
    }

    /// Begins the time to live of a session again.
    pub async fn renew_session(&self, session: SessionId) -> Result<(), Error> {
        match self.session_step(session, SessionStep::Renew).await? {
            SessionState::Alive => Ok(()),
            SessionState::Ended => Err(Error::SessionEnded),
        }
    }

    /// Ends a session, and deletes its keys. After [`Error::Unknown`] the session may have ended, and its keys will
    /// then go later.
    pub async fn close_session(&self, session: SessionId) -> Result<(), Error> {
        self.session_step(session, SessionStep::Close).await?;
        self.delete_session(session).await.or(Err(Error::Unknown))
    }

    /// Returns the first `limit` sessions after `after`, for an operator.
    pub async fn list_sessions(
        &self,
        after: Option<SessionId>,
        limit: usize,
    ) -> Result<SessionPage, Error> {
        let rows = in_one_layout(self.shards(), |layout| {
            self.first_sessions(layout, after, limit)
        });
        Ok(SessionPage::new(rows.await?, limit))
    }

    async fn first_sessions(
        &self,
        layout: Layout,
        after: Option<SessionId>,
        limit: usize,
    ) -> Result<Vec<ListedSession>, Error> {
        let mut rows = Vec::new();
        for shard in layout.shards() {
            let query = SessionQuery::Deadlines { after, limit };
            let SessionReply::Deadlines(found) = self.ask_about_sessions(shard, query).await?
            else {
                return Err(Error::ShardUnavailable);
            };
            let row = |(id, left_ms): (_, u64)| ListedSession::new(id, left_ms.div_ceil(1_000));
            rows.extend(found.into_iter().map(row));
            rows.sort_by_key(|row| row.session);
            rows.truncate(limit);
        }
        for shard in layout.shards() {
            let query = SessionQuery::Sizes(rows.iter().map(|row| row.session).collect());
            let SessionReply::Sizes(sizes) = self.ask_about_sessions(shard, query).await? else {
                return Err(Error::ShardUnavailable);
            };
            for (row, (keys, key)) in rows.iter_mut().zip(sizes) {
                row.keys += keys;
                row.key = row.key.take().or(key);
            }
        }
        Ok(rows)
    }

    /// Runs a step at the session's shard, and waits for the transactions that delay its end.
    pub(super) async fn session_step(
        &self,
        session: SessionId,
        step: SessionStep,
    ) -> Result<SessionState, Error> {
        let mut shard = self.shard_of(&session.key());
        let deadline = sync::Instant::now() + LOCK_WAIT_MAX;
        let mut has_closed = false;
        let error = loop {
            let released = self.shards.lock_released(shard);
            let command = Command::Session(SessionCommand {
                session,
                step,
                now: self.now(),
            });
            match self.shards.execute(shard, &command, deadline).await {
                Ok(Reply::Session(state)) => {
                    self.shards.wait_durable().await.or(Err(Error::Unknown))?;
                    return Ok(state);
                }
                // The session has ended, but a transaction under it is undecided.
                Ok(Reply::Locked(_)) => {
                    has_closed = step == SessionStep::Close;
                    if sync::timeout_at(deadline, released).await.is_err() {
                        break Error::LockTimeout;
                    }
                }
                Ok(Reply::Refused(Refusal::Moved)) if self.reroute(&session.key(), &mut shard) => {}
                Ok(Reply::Refused(Refusal::Overloaded)) => break Error::Overloaded,
                Ok(_) => break Error::ShardUnavailable,
                Err(error) => break error.into(),
            }
        };
        Err(if has_closed { Error::Unknown } else { error })
    }

    /// Returns the shards that may have keys of a session that has ended.
    pub(super) async fn shards_of_session(
        &self,
        session: SessionId,
        layout: Layout,
    ) -> Result<Vec<ShardId>, Error> {
        let mut shards: Vec<_> = layout.shards().collect();
        if layout.partitioning().is_empty() {
            return Ok(shards);
        }
        let own = layout.route(&session.key());
        let is_local = self.ask_about_sessions(own, SessionQuery::IsLocal(session));
        if is_local.await? == SessionReply::IsLocal(true) {
            return Ok(vec![own]);
        }
        // Another request may just have deleted the session. An unknown session has keys only after a recovery, and a
        // shard that is down finds those by itself when it returns.
        let unknown = SessionQuery::Unknown(vec![session]);
        if self.find_sessions(own, unknown).await == [session] {
            shards.retain(|shard| self.has_leader(*shard));
        }
        Ok(shards)
    }

    pub(super) async fn ask_about_sessions(
        &self,
        shard: ShardId,
        query: SessionQuery,
    ) -> Result<SessionReply, Error> {
        match self.shards.ask(shard, &Query::Sessions(query)).await? {
            QueryReply::Sessions(reply) => Ok(reply),
            _ => Err(Error::ShardUnavailable),
        }
    }

    /// Returns the sessions that `query` finds. A shard that does not answer has none this time.
    async fn find_sessions(&self, shard: ShardId, query: SessionQuery) -> Vec<SessionId> {
        match self.ask_about_sessions(shard, query).await {
            Ok(SessionReply::Sessions(sessions)) => sessions,
            _ => Vec::new(),
        }
    }

    /// The shards whose sessions this process looks after.
    fn own_shards(&self) -> Vec<ShardId> {
        let all = shard_ids(self.shards.count());
        all.filter(|shard| self.shards.is_responsible_for(*shard))
            .collect()
    }

    pub(super) async fn run_session_expiry(&self) {
        join(self.end_due_sessions(), self.delete_orphans()).await;
    }

    /// Ends the sessions that are due. One whose keys are locked does not delay the others.
    async fn end_due_sessions(&self) {
        let (mut ending, mut endings) = (BTreeSet::new(), FuturesUnordered::new());
        for round in 0_usize.. {
            let (mut has_more, mut shards) = (false, self.own_shards());
            // Rotate the shards, because the first shard may use up the whole limit.
            let first = round.checked_rem(shards.len()).unwrap_or(0);
            shards.rotate_left(first);
            for shard in shards {
                let due = SessionQuery::Due {
                    now: self.now(),
                    limit: Limit::SessionEndings.get(),
                };
                for session in self.find_sessions(shard, due).await {
                    has_more |= Limit::SessionEndings.is_reached_by(ending.len());
                    if ending.len() < Limit::SessionEndings.get() && ending.insert(session) {
                        endings.push(self.end_if_due(session));
                    }
                }
            }
            let mut pause = pin!(self.shards.sleep_between_rounds(EXPIRY_INTERVAL));
            while !(has_more && ending.is_empty()) {
                tokio::select! {
                    biased;
                    Some(session) = endings.next() => drop(ending.remove(&session)),
                    () = &mut pause => break,
                }
            }
            tokio::task::yield_now().await;
        }
    }

    /// Ends a session, unless it was renewed in time. Returns it when the next attempt may begin.
    async fn end_if_due(&self, session: SessionId) -> SessionId {
        let is_deleted = self.session_step(session, SessionStep::Expire).await
            == Ok(SessionState::Ended)
            && self.delete_session(session).await.is_ok();
        if !is_deleted {
            sleep(RETRY_DELAY).await;
        }
        session
    }

    /// Deletes the keys of sessions that their own shard has lost, in a recovery without its data.
    async fn delete_orphans(&self) {
        loop {
            self.shards.sleep_between_rounds(ORPHAN_INTERVAL).await;
            for shard in self.own_shards() {
                let mut after = None;
                loop {
                    let with_keys = SessionQuery::WithKeys {
                        after,
                        limit: Limit::OrphanBatch.get(),
                    };
                    let sessions = self.find_sessions(shard, with_keys).await;
                    let is_full = Limit::OrphanBatch.is_reached_by(sessions.len());
                    after = sessions.last().copied().filter(|_| is_full);
                    for orphan in self.unknown_among(&sessions).await {
                        self.end_if_due(orphan).await;
                    }
                    if after.is_none() {
                        break;
                    }
                }
            }
        }
    }

    async fn unknown_among(&self, sessions: &[SessionId]) -> Vec<SessionId> {
        let mut by_shard = BTreeMap::<_, Vec<_>>::new();
        for session in sessions {
            by_shard
                .entry(self.shard_of(&session.key()))
                .or_default()
                .push(*session);
        }
        let mut unknown = Vec::new();
        for (shard, own) in by_shard {
            unknown.extend(self.find_sessions(shard, SessionQuery::Unknown(own)).await);
        }
        unknown
    }
}
