//! Replays a watcher's events, and checks the sessions against them.
//!
//! - An event without a request or an expiry is the end of one session. It deletes all keys whose last write was
//!   under that session, and no others.
//! - A session ends after its close has begun, or after the time to live of its last renewal. It does not last longer.
//! - Once a client has seen the end, nothing commits under the session. After a close no read finds its keys.
//! - Some time after the last request no key has a session.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use http::StatusCode;
use trandb_client::{Change, ChangeOp};

use super::{Action, Record, guarded_key};
use crate::{
    counts::Tally,
    watched::{
        Event, Moment,
        exchange::{rows, text},
        model::{CLOCK_ERROR, CLUSTER_CLOCK_ERROR, CLUSTER_LATENESS},
    },
};

#[derive(Debug, Clone)]
struct Entry<'a> {
    version: String,
    session: Option<&'a str>,
    may_expire: bool,
    /// The event that should have deleted the key with its session.
    missed_by: Option<Moment>,
}

struct Model<'a> {
    history: &'a [Record],
    is_cluster: bool,
    state: BTreeMap<String, Entry<'a>>,
    /// The session of each key and version that has had one.
    members: BTreeMap<(String, String), &'a str>,
    /// The arrival of the event that has ended each session.
    ends: BTreeMap<&'a str, Moment>,
    /// The indexes of the records that have an event.
    applied: BTreeSet<usize>,
}

pub(super) fn check(
    history: &[Record],
    events: &[Event],
    is_cluster: bool,
    tally: &Tally,
) -> Result<(), String> {
    let mut model = Model {
        history,
        is_cluster,
        state: BTreeMap::new(),
        members: BTreeMap::new(),
        ends: BTreeMap::new(),
        applied: BTreeSet::new(),
    };
    for (arrived, changes) in events {
        let all_are = |op| changes.iter().all(|change| change.op == op);
        let verdict = if all_are(ChangeOp::Expire) {
            model.expire(changes)
        } else if all_are(ChangeOp::Delete) {
            model.end_session(*arrived, changes, tally)
        } else {
            model.write(changes, tally)
        };
        verdict.map_err(|anomaly| format!("{anomaly}; event at {arrived:?}: {changes:?}"))?;
    }
    if let Some(left) = model.state.iter().find(|one| one.1.session.is_some()) {
        return Err(format!("a key has outlived its session: {left:?}"));
    }
    for (index, record) in history.iter().enumerate() {
        let verdict = model.check_response(index);
        verdict.map_err(|anomaly| format!("{anomaly}: {record:?}"))?;
    }
    let mut openings = history.iter().filter(|one| one.action == Action::Open);
    openings.try_for_each(|opening| model.check_session(opening, tally))
}

impl<'a> Model<'a> {
    fn expire(&mut self, changes: &[Change]) -> Result<(), String> {
        let mut removed = changes.iter().map(|it| self.state.remove(it.key.as_str()));
        let were_due = removed.all(|entry| entry.is_some_and(|entry| entry.may_expire));
        were_due
            .then_some(())
            .ok_or_else(|| "a key without a deadline expired".to_owned())
    }

    fn end_session(
        &mut self,
        arrived: Moment,
        changes: &[Change],
        tally: &Tally,
    ) -> Result<(), String> {
        let remove = |change: &Change| self.state.remove(change.key.as_str())?.session;
        let sessions: BTreeSet<_> = changes.iter().map(remove).collect();
        let (Some(&Some(session)), 1) = (sessions.first(), sessions.len()) else {
            return Err(format!("an end deletes a foreign key: {sessions:?}"));
        };
        let mut left = self.state.values_mut();
        let mut left = left.by_ref().filter(|one| one.session == Some(session));
        // In a cluster the write that has taken a key out of the session may have a later event.
        let is_partial = if self.is_cluster {
            left.for_each(|entry| entry.missed_by = Some(arrived));
            false
        } else {
            left.next().is_some()
        };
        if self.ends.insert(session, arrived).is_some() || is_partial {
            return Err(format!("a session ends in parts: {session}"));
        }
        if changes.len() > 1 {
            tally.count("session ended with several keys");
        }
        Ok(())
    }

    fn write(&mut self, changes: &[Change], tally: &Tally) -> Result<(), String> {
        let value = changes.iter().find_map(Change::value).unwrap_or_default();
        let is_cause = |record: &Record| {
            let mut texts = rows(&record.request["writes"]).iter();
            texts.any(|it| it["text"].is_string() && value.ends_with(text(&it["text"]).as_bytes()))
        };
        let index = self.history.iter().position(is_cause);
        let index = index.filter(|index| self.applied.insert(*index));
        let record = &self.history[index.ok_or("an event is doubled or has no request")?];
        let mut changed = 0;
        for write in rows(&record.request["writes"]) {
            let (key, session) = (text(&write["key"]), write["session"].as_str());
            let old = self.state.remove(key);
            if let Some(old) = old.as_ref().filter(|old| old.session.is_some()) {
                if old.missed_by.is_some_and(|end| end < record.invoked) {
                    return Err(format!("a session ends in parts: {key} had {old:?}"));
                }
                if session.is_none() {
                    tally.count("key left its session");
                }
            }
            changed += usize::from(old.is_some() || write["op"] != "delete");
            if write["op"] == "delete" {
                continue;
            }
            if session.is_some_and(|session| self.ends.contains_key(session)) && !self.is_cluster {
                return Err(format!("a key joins a session after its end: {record:?}"));
            }
            let change = changes.iter().find(|change| change.key.as_str() == key);
            let version = change.and_then(|change| change.version);
            let version = version.ok_or("an event lacks a write")?.to_string();
            let member = session.map(|session| ((key.to_owned(), version.clone()), session));
            self.members.extend(member);
            let keeps_deadline = write["op"] == "append" && old.is_some_and(|old| old.may_expire);
            let entry = Entry {
                version,
                session,
                may_expire: keeps_deadline || write["ttl"].is_u64(),
                missed_by: None,
            };
            self.state.insert(key.to_owned(), entry);
        }
        (changed == changes.len())
            .then_some(())
            .ok_or_else(|| format!("a wrong event for {record:?}"))
    }

    fn check_response(&self, index: usize) -> Result<(), &'static str> {
        let (record, has_event) = (&self.history[index], self.applied.contains(&index));
        let is_last = index + 1 == self.history.len();
        match record.status {
            None | Some(StatusCode::GATEWAY_TIMEOUT) => Ok(()),
            // The watcher stops at the first copy of the last transaction.
            _ if record.has_succeeded() => (record.action != Action::Write || has_event || is_last)
                .then_some(())
                .ok_or("a committed write has no event"),
            _ if has_event => Err("a refused write has an event"),
            Some(StatusCode::CONFLICT) if record.session().is_some() => Ok(()),
            Some(StatusCode::SERVICE_UNAVAILABLE) => Ok(()),
            _ => Err("an unexpected response"),
        }
    }

    fn check_session(&self, opening: &'a Record, tally: &Tally) -> Result<(), String> {
        let Some(session) = opening.session() else {
            return Ok(());
        };
        let all = self.history.iter().enumerate();
        let own: Vec<_> = all.filter(|it| it.1.session() == Some(session)).collect();
        let with = |actions: &'static [Action]| {
            let records = own.iter().map(|(_, record)| *record);
            records.filter(move |record| actions.contains(&record.action))
        };
        let ttl = Duration::from_secs(opening.request["ttl"].as_u64().expect("a time to live"));
        let (early, late) = if self.is_cluster {
            (CLUSTER_CLOCK_ERROR, CLUSTER_LATENESS)
        } else {
            (CLOCK_ERROR, CLOCK_ERROR)
        };
        let renewals = with(&[Action::Open, Action::Renew]);
        let sightings = own.iter().filter(|(_, record)| record.shows_end());
        let sightings = sightings.map(|(_, record)| record.returned);
        let ended = sightings.chain(self.ends.get(session).copied()).min();
        if let Some(ended) = ended {
            let is_closed = with(&[Action::Close]).any(|close| close.invoked < ended);
            let mut granted = renewals.clone().filter(|one| one.has_succeeded());
            if !is_closed && granted.any(|one| ended.time + early < one.invoked.time + ttl) {
                return Err(format!("a session has ended early: {session} at {ended:?}"));
            }
            tally.count(if is_closed {
                "session closed"
            } else {
                "session expired"
            });
        }
        for (index, record) in &own {
            let was_alive = self.applied.contains(index)
                || (record.action == Action::Renew && record.has_succeeded());
            let mut earlier = renewals.clone().filter(|one| one.invoked < record.invoked);
            let is_in_time = |one: &Record| record.invoked.time <= one.returned.time + ttl + late;
            let anomaly = if !was_alive {
                continue;
            } else if ended.is_some_and(|ended| ended < record.invoked) {
                "a session is alive after its end"
            } else if !earlier.any(is_in_time) {
                "a session has outlived its time to live"
            } else {
                continue;
            };
            return Err(format!("{anomaly}: {record:?}"));
        }
        let closes = with(&[Action::Close]).filter(|close| close.has_succeeded());
        self.check_reads(session, ended, closes.map(|close| close.returned).min())
    }

    /// Checks the reads that follow the first sign of a session's end, and its first successful close.
    fn check_reads(
        &self,
        session: &str,
        ended: Option<Moment>,
        closed: Option<Moment>,
    ) -> Result<(), String> {
        let guarded = guarded_key(session);
        let last_version = self.state.get(&guarded).map(|entry| entry.version.as_str());
        let reads = self.history.iter();
        for read in reads.filter(|one| one.action == Action::Read && one.has_succeeded()) {
            let follows = |moment: Option<Moment>| moment.is_some_and(|at| at < read.invoked);
            let values = rows(&read.response["values"]).iter();
            let mut values = values.map(|row| (text(&row["key"]), text(&row["version"])));
            let found = values.clone().find(|(key, _)| *key == guarded);
            let is_member = |(key, version): (&str, &str)| {
                self.members.get(&(key.to_owned(), version.to_owned())) == Some(&session)
            };
            let anomaly = if follows(ended) && found.map(|(_, version)| version) != last_version {
                "a transaction commits under a session that was seen to have ended"
            } else if follows(closed) && values.any(is_member) {
                "a key remains after the close of its session"
            } else {
                continue;
            };
            return Err(format!("{anomaly}: {session} in {read:?}"));
        }
        Ok(())
    }
}
