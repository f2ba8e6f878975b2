//! Sessions whose steps come at any time, and the transactions that delete their keys.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use arbitrary::Arbitrary;
use trandb_common::{Key, SessionId, SessionOwner, Ttl, predicate::ValueTest};
use trandb_engine::{
    Check, Command, LogTime, Mutation, Query, QueryReply, Reply, SessionCommand, SessionQuery,
    SessionReply, SessionState, SessionStep, Transaction, ValidTransaction, route,
};

use super::Simulation;

const SESSIONS: u8 = 4;
const OPEN: SessionStep = SessionStep::Open(LogTime(5_000));

#[derive(Debug, Clone, Copy, Arbitrary)]
pub(super) enum SessionAction {
    /// A late copy of the opening.
    Open,
    Renew,
    /// Closes the session if the number is small.
    Close(u8),
    Expire,
    Remove,
    /// Collects the keys of a session that has ended, and begins their deletion.
    DeleteKeys,
}

#[derive(Default)]
pub(super) struct Sessions {
    /// The deadline of each session. That of a closed one is 0.
    deadlines: BTreeMap<SessionId, LogTime>,
    /// The sessions whose end a reply has shown.
    ended: BTreeSet<SessionId>,
    members: BTreeMap<Key, SessionId>,
}

/// One of a few sessions, with different times to live.
pub(super) fn session(number: u8) -> SessionId {
    let number = u64::from(number % SESSIONS);
    let ttl = Ttl::rounded_up(Duration::from_secs(100 + 200 * number));
    SessionId::new(number, SessionOwner::named("fuzzer"), ttl)
}

impl Sessions {
    pub(super) fn leave(&mut self, key: &Key) {
        self.members.remove(key);
    }

    pub(super) fn join(&mut self, body: &ValidTransaction) {
        for (key, session) in body.predicates().iter().flat_map(|all| all.joins()) {
            self.members.insert(key.clone(), session);
        }
    }

    fn keys_of(&self, session: SessionId) -> BTreeSet<&Key> {
        let members = self.members.iter().filter(|(_, own)| **own == session);
        members.map(|(key, _)| key).collect()
    }
}

impl Simulation {
    pub(super) fn open_sessions(&mut self) {
        for session in (0..SESSIONS).map(session) {
            let deadline = self.now.after(session.ttl().into());
            self.sessions.deadlines.insert(session, deadline);
            self.send_session_step(session, OPEN);
        }
    }

    pub(super) fn act_on_session(&mut self, number: u8, action: SessionAction) {
        let session = session(number);
        let step = match action {
            SessionAction::Open => OPEN,
            SessionAction::Close(..64) => SessionStep::Close,
            SessionAction::Renew | SessionAction::Close(_) => SessionStep::Renew,
            SessionAction::Expire => SessionStep::Expire,
            SessionAction::Remove => SessionStep::Remove,
            SessionAction::DeleteKeys => return self.delete_keys(session),
        };
        self.send_session_step(session, step);
    }

    fn send_session_step(&mut self, session: SessionId, step: SessionStep) {
        let (shard, now) = (route(&session.key(), self.count), self.now);
        let command = Command::Session(SessionCommand { session, step, now });
        let deadline = self.sessions.deadlines.entry(session).or_default();
        match step {
            SessionStep::Renew if *deadline > now => *deadline = now.after(session.ttl().into()),
            SessionStep::Close => *deadline = LogTime(0),
            _ => {}
        }
        let is_alive = *deadline > now;
        match self.shards[usize::from(shard.0)].apply(&command) {
            Reply::Session(SessionState::Alive) if is_alive => {}
            Reply::Session(SessionState::Ended) if !is_alive => {
                self.sessions.ended.insert(session);
            }
            Reply::Locked(_) if !is_alive => {}
            Reply::Refused(_) if step == OPEN && now > LogTime(0) => {}
            reply => panic!("{reply:?} to {step:?}; alive: {is_alive}"),
        }
    }

    /// The keys of a session in all shards; `None` while a write under it is prepared.
    fn collect_keys(&self, session: SessionId) -> Option<Vec<Check>> {
        let mut keys = Vec::new();
        for shard in &self.shards {
            match shard.query(&Query::Sessions(SessionQuery::Keys(session))) {
                QueryReply::Sessions(SessionReply::Keys(own)) => keys.extend(own),
                QueryReply::Sessions(SessionReply::Joining) => return None,
                other => panic!("{other:?} to a query of keys"),
            }
        }
        Some(keys)
    }

    fn delete_keys(&mut self, session: SessionId) {
        let has_ended = self.sessions.ended.contains(&session);
        let keys = self.collect_keys(session).filter(|_| has_ended);
        if let Some(body) = keys.and_then(ValidTransaction::deleting) {
            let transaction = Transaction {
                id: self.next_id(),
                retain_outcome: false,
                body,
            };
            self.start(transaction, Some(session));
        }
    }

    /// Checks the commit of a client against the sessions, before it changes the map.
    pub(super) fn check_sessions(&self, client: usize) {
        let client = &self.clients[client];
        let body = &client.transaction.body;
        for condition in body.predicates().iter().flat_map(|all| &all.conditions) {
            if let ValueTest::SessionAlive(session) = condition.test {
                let has_ended = self.sessions.ended.contains(&session);
                assert!(!has_ended, "a commit under a session that has ended");
            }
        }
        if let Some(session) = client.ends {
            let deleted = body.operations().writes.iter().map(Mutation::key);
            let (deleted, own) = (
                deleted.collect::<BTreeSet<_>>(),
                self.sessions.keys_of(session),
            );
            assert_eq!(deleted, own, "the end of a session");
        }
    }

    pub(super) fn check_end_of_sessions(&self) {
        for session in self.sessions.deadlines.keys() {
            let keys = self.collect_keys(*session).expect("no write is prepared");
            let keys: BTreeSet<_> = keys.iter().map(|check| &check.key).collect();
            assert_eq!(keys, self.sessions.keys_of(*session), "the members");
        }
    }
}
