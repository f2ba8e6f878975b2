//! The life of a session.
//!
//! A session first *ends*, because it is closed or was not renewed. From then on nothing commits under it. Later one
//! transaction [deletes all of its keys](super::Store::delete_session_keys).

use std::collections::BTreeMap;

use super::{Now, time::Deadline};
use crate::api::Id;

/// All sessions that were ever opened.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Sessions(BTreeMap<Id, State>);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    /// The time to live in seconds.
    ttl: u64,
    deadline: Deadline,
    phase: Phase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    Open,
    /// A client has asked for its end.
    Closing,
    Ended,
}

impl Sessions {
    /// Opens a session. Returns `false` if the id was used before.
    pub fn open(&mut self, id: &Id, ttl: u64, now: Now) -> bool {
        let session = State {
            ttl,
            deadline: Deadline::after(ttl, now),
            phase: Phase::Open,
        };
        self.0.insert(id.clone(), session).is_none()
    }

    /// Begins the time to live of a session again. Returns `false` if it has ended.
    pub fn renew(&mut self, id: &str, now: Now) -> bool {
        let is_alive = self.is_alive(id, now);
        if let Some(session) = self.0.get_mut(id).filter(|_| is_alive) {
            session.deadline = Deadline::after(session.ttl, now);
        }
        is_alive
    }

    /// Allows a session to end before its time.
    pub fn begin_closing(&mut self, id: &str) {
        if let Some(session) = self
            .0
            .get_mut(id)
            .filter(|session| session.phase == Phase::Open)
        {
            session.phase = Phase::Closing;
        }
    }

    /// Ends a session. Returns `false` if nothing allows that yet.
    pub fn end(&mut self, id: &str, now: Now) -> bool {
        let may_end = self.may_end(id, now);
        if let Some(session) = self.0.get_mut(id).filter(|_| may_end) {
            session.phase = Phase::Ended;
        }
        may_end
    }

    pub(super) fn may_end(&self, id: &str, now: Now) -> bool {
        self.0.get(id).is_some_and(|session| {
            session.phase != Phase::Open || session.deadline.may_have_passed(now)
        })
    }

    pub(super) fn is_alive(&self, id: &str, now: Now) -> bool {
        let session = self.0.get(id);
        session.is_some_and(|session| {
            session.phase != Phase::Ended && !session.deadline.has_passed(now)
        })
    }

    /// The time to live of a session that was opened, in seconds.
    pub(super) fn ttl(&self, id: &str) -> u64 {
        self.0[id].ttl
    }
}
