//! The ranges, conditions, snapshots and sessions of the store in memory, with their defects.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;
use trandb_verify::{Condition, Error, Mutation, Page, Results, Snapshot, Transaction, Write};

use super::{Behavior, State};

#[derive(Default)]
pub(super) struct Features {
    ids: u64,
    /// The results of each committed transaction with an id, and their time.
    outcomes: BTreeMap<u64, (Instant, Results)>,
    /// The entries of each snapshot; `None` before it is cut.
    snapshots: BTreeMap<String, Option<Vec<(String, String)>>>,
    sessions: BTreeMap<String, Session>,
}

struct Session {
    ttl: Duration,
    deadline: Instant,
    keys: BTreeSet<String>,
}

fn delete(key: String) -> Write {
    Write { key, value: None }
}

impl State {
    /// Returns a range. Its version lists its keys with their versions.
    pub(super) fn page(&self, prefix: &str) -> Page {
        let (mut page, mut versions) = (Page::default(), Vec::new());
        for key in self.keys(prefix) {
            let entry = &self.entries[&key];
            versions.push(format!("{key}@{}", entry.version));
            page.entries.push((key, entry.value.clone()));
        }
        page.version = (!versions.is_empty()).then(|| versions.join(" "));
        page
    }

    /// Tests and removes the conditions that the store tests before the commit.
    pub(super) fn test_early(&self, mut transaction: Transaction) -> Result<Transaction, Error> {
        let early = transaction.conditions.extract_if(.., |condition| {
            self.behavior == Behavior::RacingConditions
                && matches!(
                    condition,
                    Condition::CountAtMost(..) | Condition::AtLeast(..)
                )
        });
        if early.collect::<Vec<_>>().iter().all(|one| self.holds(one)) {
            Ok(transaction)
        } else {
            Err(Error::Conflict)
        }
    }

    pub(super) fn transact(&mut self, transaction: &Transaction) -> Result<Results, Error> {
        let holds = transaction.conditions.iter().all(|one| self.holds(one));
        if let Some(results) = transaction.id.and_then(|id| self.repeat(id, holds)) {
            return results;
        }
        let is_unlucky = self.rng.u8(..10) == 0;
        let is_transfer = transaction.mutations.len() == 2;
        if !holds || self.behavior == Behavior::FalseConflicts && is_transfer && is_unlucky {
            return Err(Error::Conflict);
        }
        let mut results = Results::default();
        let reads = transaction.range_reads.iter();
        results.pages = reads.map(|prefix| self.page(prefix)).collect();
        let mut writes = Vec::new();
        for mutation in transaction.mutations.iter().cloned() {
            let (key, value) = match mutation {
                Mutation::Put(key, value) => (key, Some(value)),
                Mutation::Delete(key) => (key, None),
                Mutation::Add(key, amount) => {
                    let sum = self.integer(&key) + amount;
                    results.sums.push(sum);
                    (key, Some(sum.to_string()))
                }
                Mutation::DeleteRange(prefix) => {
                    let keys = self.keys(&prefix);
                    results.deleted.push(keys.len() as u64);
                    let missed = self.behavior == Behavior::ShortDeletions;
                    writes.extend(keys.into_iter().skip(missed.into()).map(delete));
                    continue;
                }
                Mutation::PutInSession {
                    key,
                    value,
                    session,
                } => {
                    self.join(&session, &key)?;
                    (key, Some(value))
                }
                other => panic!("{other:?}"),
            };
            writes.push(Write { key, value });
        }
        if self.behavior == Behavior::HalfTransactions && is_unlucky {
            writes.pop();
        }
        self.apply(&[], &writes)?;
        let outcome = |id| (id, (Instant::now(), results.clone()));
        self.features.outcomes.extend(transaction.id.map(outcome));
        Ok(results)
    }

    /// Returns the response to a further copy of a transaction, or `None` if its id is unknown.
    fn repeat(&self, id: u64, holds: bool) -> Option<Result<Results, Error>> {
        let (time, results) = self.features.outcomes.get(&id)?;
        let mut omitted = Results::default();
        omitted.is_omitted = self.behavior == Behavior::SmallBudgets;
        match self.behavior {
            Behavior::ForgottenIds if time.elapsed().as_secs() >= 10 => None,
            Behavior::RetestedConditions if !holds => Some(Err(Error::Conflict)),
            Behavior::SmallBudgets | Behavior::SilentOmissions => Some(Ok(omitted)),
            _ => Some(Ok(results.clone())),
        }
    }

    fn holds(&self, condition: &Condition) -> bool {
        match condition {
            Condition::RangeVersion(prefix, read) if self.behavior == Behavior::Phantoms => {
                let current = self.page(prefix).version.unwrap_or_default();
                let mut read = read.iter().flat_map(|read| read.split(' '));
                read.all(|key| current.split(' ').any(|other| other == key))
            }
            Condition::RangeVersion(prefix, read) => self.page(prefix).version == *read,
            Condition::CountAtMost(prefix, most) => self.keys(prefix).len() as u64 <= *most,
            Condition::Exists(key, exists) => self.entries.contains_key(key) == *exists,
            Condition::Equals(key, value) => {
                self.entries.get(key).is_some_and(|it| it.value == *value)
            }
            Condition::AtLeast(key, least) => self.integer(key) >= *least,
            Condition::AtMost(key, most) => {
                self.integer(key) <= most - i64::from(self.behavior == Behavior::ExclusiveBounds)
            }
            Condition::SessionAlive(id) => self.is_alive(id),
            other => panic!("{other:?}"),
        }
    }

    fn integer(&self, key: &str) -> i64 {
        let entry = self.entries.get(key);
        entry.map_or(0, |entry| entry.value.parse().expect("an integer"))
    }

    fn new_id(&mut self) -> String {
        self.features.ids += 1;
        self.features.ids.to_string()
    }

    pub(super) fn open_snapshot(&mut self, prefix: &str) -> Snapshot {
        let entries = match self.behavior {
            Behavior::LateSnapshots => None,
            Behavior::StaleSnapshots => {
                let is_own =
                    |writes: &&Vec<Write>| writes.iter().any(|it| it.key.starts_with(prefix));
                let first = self.log.iter().find(is_own).into_iter().flatten().cloned();
                Some(
                    first
                        .filter_map(|write| Some((write.key, write.value?)))
                        .collect(),
                )
            }
            _ => Some(self.page(prefix).entries),
        };
        let cursor = match self.behavior {
            Behavior::ShiftedCursors(shift) => self.log.len().saturating_add_signed(shift),
            _ => self.log.len(),
        };
        let id = self.new_id();
        self.features.snapshots.insert(id.clone(), entries);
        Snapshot::new(id, cursor.to_string())
    }

    pub(super) fn read_snapshot(
        &mut self,
        id: &str,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Option<Page> {
        let present = self.page(prefix).entries;
        let snapshot = self.features.snapshots.get_mut(id)?;
        if self.behavior == Behavior::LiveSnapshots {
            *snapshot = None;
        }
        let mut page = Page::default();
        page.entries.clone_from(snapshot.get_or_insert(present));
        page.entries.retain(|(key, _)| Some(key.as_str()) > after);
        if page.entries.len() > limit {
            page.entries.truncate(limit);
            page.next = Some(page.entries[limit - 1].0.clone());
        }
        Some(page)
    }

    pub(super) fn close_snapshot(&mut self, id: &str) {
        self.features.snapshots.remove(id);
    }

    pub(super) fn open_session(&mut self, ttl: Duration) -> String {
        let ttl = match self.behavior {
            Behavior::EarlyExpiry => ttl / 2,
            Behavior::NoExpiry => Duration::from_hours(1),
            _ => ttl,
        };
        let (id, deadline, keys) = (self.new_id(), Instant::now() + ttl, BTreeSet::new());
        let session = Session {
            ttl,
            deadline,
            keys,
        };
        self.features.sessions.insert(id.clone(), session);
        id
    }

    pub(super) fn renew_session(&mut self, id: &str) -> Result<(), Error> {
        let session = self.features.sessions.get_mut(id).ok_or(Error::Conflict)?;
        session.deadline = Instant::now() + session.ttl;
        Ok(())
    }

    pub(super) fn close_session(&mut self, id: &str) {
        if let Some(session) = self.features.sessions.get_mut(id) {
            let delay =
                Duration::from_millis(50) * u32::from(self.behavior == Behavior::LazyCloses);
            session.deadline = Instant::now() + delay;
        }
        self.end_sessions();
    }

    /// Ends the sessions whose time is over.
    pub(super) fn end_sessions(&mut self) {
        let (now, sessions) = (Instant::now(), &mut self.features.sessions);
        let due = sessions.extract_if(.., |_, session| session.deadline <= now);
        for (_, session) in due.collect::<Vec<_>>() {
            let deletes: Vec<_> = session.keys.into_iter().map(delete).collect();
            let (first, rest) = deletes.split_at(match self.behavior {
                Behavior::SplitEnds | Behavior::ShortEnds => deletes.len().min(1),
                _ => 0,
            });
            if self.behavior == Behavior::SplitEnds {
                self.apply(&[], first).expect("no checks");
            }
            self.apply(&[], rest).expect("no checks");
        }
    }

    pub(super) fn acquire(
        &mut self,
        session: &str,
        key: String,
        value: String,
    ) -> Result<u128, Error> {
        if self.entries.contains_key(&key) {
            return Err(Error::Conflict);
        }
        self.join(session, &key)?;
        let value = Some(value);
        self.apply(&[], &[Write { key, value }])?;
        Ok(match self.behavior {
            Behavior::ConstantTokens => 1,
            _ => self.log.len() as u128,
        })
    }

    fn is_alive(&self, id: &str) -> bool {
        self.behavior == Behavior::ZombieSessions || self.features.sessions.contains_key(id)
    }

    fn join(&mut self, id: &str, key: &str) -> Result<(), Error> {
        if let Some(session) = self.features.sessions.get_mut(id) {
            session.keys.insert(key.to_owned());
        }
        self.is_alive(id).then_some(()).ok_or(Error::Conflict)
    }
}
