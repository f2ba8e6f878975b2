//! The state of a database, and what a transaction does to it.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{Hash, Hasher},
};

use bytes::Bytes;

use super::{CLAIM_ENDED, CLAIMED, Claims, Now, Sessions, time::Deadline};
use crate::api::{
    Change, Check, Claim, ClaimAction, Id, Key, Range, Transaction, Ttl, Update, Version, Write,
};

/// The state of a database.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Store {
    entries: BTreeMap<Key, Entry>,
    /// The sessions.
    pub sessions: Sessions,
    /// The claims.
    pub claims: Claims,
    pub(super) limits: SizeLimits,
}

/// The limits of a database that a run can reach. `None` is a limit beyond all of its calls.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct SizeLimits {
    /// The largest value that an append leaves, in bytes.
    pub appended_value_bytes: Option<usize>,
    /// The most keys of one session in one shard.
    pub session_keys: Option<usize>,
    /// The most keys of a range that a transaction deletes, or reads without a limit.
    pub range_keys: Option<usize>,
    /// The greatest size of all that a transaction reads, in bytes.
    pub read_bytes: Option<usize>,
    /// Whether all keys are in one shard, so that the limit of a session is exact.
    pub has_one_shard: bool,
}

/// The state of a key that has a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The value.
    pub value: Bytes,
    /// The version, which the server chooses.
    pub version: Version,
    pub(super) expiry: Option<Expiry>,
    pub(super) session: Option<Id>,
}

impl Hash for Entry {
    /// Hashes only the two ends of the value, which may be large. The values of a program differ in their ends.
    fn hash<H: Hasher>(&self, state: &mut H) {
        let (value, end) = (&self.value, self.value.len().min(32));
        (&value[..end], &value[value.len() - end..]).hash(state);
        (&self.version, &self.expiry, &self.session).hash(state);
    }
}

impl Entry {
    /// The time at which the key expires. A held key never does.
    fn deadline(&self) -> Option<Deadline> {
        self.expiry
            .filter(|expiry| !expiry.is_held)
            .map(|expiry| expiry.deadline)
    }

    pub(crate) fn may_be_due(&self, now: Now) -> bool {
        self.deadline()
            .is_some_and(|deadline| deadline.may_have_passed(now))
    }

    pub(crate) fn is_due(&self, now: Now) -> bool {
        self.deadline()
            .is_some_and(|deadline| deadline.has_passed(now))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Expiry {
    pub(super) deadline: Deadline,
    is_held: bool,
}

impl Expiry {
    fn of(ttl: Option<Ttl>, now: Now) -> Option<Self> {
        ttl.map(|Ttl { seconds, is_held }| Self {
            deadline: Deadline::after(seconds, now),
            is_held,
        })
    }
}

/// The reason why a transaction cannot commit in a state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The check with this index does not hold.
    Check(usize),
    /// The write with this index does not apply, with the code of the error.
    Write(usize, &'static str),
    /// The session has ended.
    SessionEnded(Id),
    /// The session would have too many keys.
    SessionFull(Id),
    /// The claims exclude the transaction, with the reason of the error.
    Claim(&'static str),
    /// A range has too many keys, or the reads have too many bytes.
    TooLarge,
    /// The transaction looks at a key that has certainly expired.
    Expired(Key),
}

/// The effect of a transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Effect {
    /// The new value of each key that gets one, and `None` for each key that loses its value.
    pub values: BTreeMap<Key, Option<Bytes>>,
    /// The new value of each update.
    pub results: Vec<Bytes>,
    /// The number of keys of each range that is deleted.
    pub deleted: Vec<usize>,
    /// The new state of the keys. A key with a new value does not have its version yet.
    entries: BTreeMap<Key, Option<Entry>>,
    claim: Option<(Claim, ClaimAction)>,
}

impl Effect {
    fn set(&mut self, key: &Key, entry: Option<Entry>) {
        self.values
            .insert(key.clone(), entry.as_ref().map(|entry| entry.value.clone()));
        self.entries.insert(key.clone(), entry);
    }
}

impl Store {
    /// An empty database.
    pub fn new(limits: SizeLimits) -> Self {
        Self {
            limits,
            ..Self::default()
        }
    }

    /// The state of a key.
    pub fn get(&self, key: &str) -> Option<&Entry> {
        self.entries.get(key)
    }

    /// The keys of a range, in byte order.
    pub fn range<'a>(&'a self, range: &Range) -> impl Iterator<Item = (&'a Key, &'a Entry)> {
        let following = self.entries.range(range.prefix.clone()..);
        following
            .take_while(|(key, _)| key.starts_with(&range.prefix))
            .filter(|(key, _)| range.includes(key))
    }

    /// Whether a key may be gone soon without a write.
    pub(crate) fn may_vanish(&self, entry: &Entry, now: Now) -> bool {
        let session = entry.session.as_ref();
        entry.may_be_due(now) || session.is_some_and(|id| self.sessions.may_end(id, now))
    }

    /// Whether a check holds.
    pub fn holds(&self, check: &Check, now: Now) -> bool {
        match check {
            Check::Version(key, version) => {
                self.get(key).map(|entry| &entry.version) == version.as_ref()
            }
            Check::Exists(key, exists) => self.get(key).is_some() == *exists,
            Check::Value(key, value) => self.get(key).is_some_and(|entry| entry.value == value),
            Check::Bounds(key, least, most) => self.integer(key, 0).is_ok_and(|number| {
                least.is_none_or(|least| least <= number) && most.is_none_or(|most| number <= most)
            }),
            Check::Unchanged(range, _, content) => {
                let present = self.range(range).map(|(key, entry)| (key, &entry.version));
                present.eq(content.iter().map(|(key, version)| (key, version)))
            }
            Check::CountAtMost(range, most) => self.range(range).count() <= *most,
            Check::Alive(session) => self.sessions.is_alive(&session.id, now),
        }
    }

    /// Decides whether a transaction can commit, and what it then does. Its reads see this state.
    pub fn execute(&self, transaction: &Transaction, now: Now) -> Result<Effect, Refusal> {
        if let Some(reason) = self.claim_refusals(transaction).first() {
            return Err(Refusal::Claim(reason));
        }
        if let Some(session) = transaction
            .sessions()
            .find(|session| !self.sessions.is_alive(&session.id, now))
        {
            return Err(Refusal::SessionEnded(session.id.clone()));
        }
        if let Some(index) = transaction
            .checks
            .iter()
            .position(|check| !self.holds(check, now))
        {
            return Err(Refusal::Check(index));
        }
        if self.is_too_large(transaction, now) {
            return Err(Refusal::TooLarge);
        }
        let mut effect = Effect {
            claim: transaction.claim.clone(),
            ..Effect::default()
        };
        for (index, write) in transaction.writes.iter().enumerate() {
            self.write(write, now, &mut effect)
                .map_err(|code| Refusal::Write(index, code))?;
        }
        if let Some(session) = self
            .overfilled(&effect)
            .filter(|_| self.limits.has_one_shard)
        {
            return Err(Refusal::SessionFull(session.clone()));
        }
        let dependent = transaction
            .writes
            .iter()
            .filter(|write| !matches!(write, Write::Put(..) | Write::Delete(_)));
        let mut looked_at = transaction
            .checks
            .iter()
            .filter_map(Check::keys)
            .chain(dependent.map(Write::keys));
        match looked_at.find_map(|range| self.first_due(&range, now)) {
            Some(key) => Err(Refusal::Expired(key.clone())),
            None => Ok(effect),
        }
    }

    /// A session that has too many keys after `effect`.
    fn overfilled<'a>(&self, effect: &'a Effect) -> Option<&'a Id> {
        let most = self.limits.session_keys?;
        let written = || effect.entries.values().flatten();
        let sessions: BTreeSet<_> = written().filter_map(|it| it.session.as_ref()).collect();
        sessions.into_iter().find(|id| {
            let kept = self
                .keys_of(id)
                .filter(|key| !effect.entries.contains_key(*key));
            let joined = written().filter(|entry| entry.session.as_ref() == Some(id));
            kept.count() + joined.count() > most
        })
    }

    /// Whether a session of the transaction would have too many keys, if they were all in one shard. The keys of
    /// `prepared` transactions count too.
    pub(crate) fn may_overfill(
        &self,
        transaction: &Transaction,
        prepared: &[&Transaction],
    ) -> bool {
        transaction.sessions().any(|session| {
            let joins = |write: &&Write| write.session() == Some(session);
            let joining = (prepared.iter().chain([&transaction]))
                .flat_map(|it| &it.writes)
                .filter(joins)
                .filter_map(Write::key);
            let keys: BTreeSet<_> = joining.chain(self.keys_of(&session.id)).collect();
            self.limits
                .session_keys
                .is_some_and(|most| keys.len() > most)
        })
    }

    /// Whether a write of the transaction may take more memory than the value that it replaces.
    pub(crate) fn may_grow_by(&self, transaction: &Transaction, now: Now) -> bool {
        transaction.writes.iter().any(|write| match write {
            Write::Put(key, value, ttl, session)
            | Write::PutKeepingTtl(key, value, ttl, session) => self.get(key).is_none_or(|old| {
                self.may_vanish(old, now)
                    || value.len() > old.value.len()
                    || (ttl.is_some() && old.expiry.is_none())
                    || (session.is_some() && old.session.is_none())
            }),
            Write::Update(..) => true,
            Write::SetTtl(..) | Write::Delete(_) | Write::DeleteRange(_) => false,
        })
    }

    /// The code or the reason of the error that a write gets in this state.
    pub fn error_of(&self, write: &Write) -> Option<&'static str> {
        self.write(write, Now::default(), &mut Effect::default())
            .err()
    }

    /// Carries out an effect. `version` names the new version of each key that gets a value.
    pub fn apply(&mut self, effect: Effect, mut version: impl FnMut(&Key) -> Version) {
        if let Some((claim, action)) = effect.claim {
            self.claims.apply(claim, action);
        }
        for (key, entry) in effect.entries {
            let Some(mut entry) = entry else {
                self.entries.remove(&key);
                continue;
            };
            if effect.values.contains_key(&key) {
                entry.version = version(&key);
            }
            self.entries.insert(key, entry);
        }
    }

    /// Takes over the versions and values of a watch's changes, whatever has caused them.
    pub(crate) fn replay(&mut self, changes: &[Change]) {
        for Change { row, .. } in changes {
            self.entries.remove(&row.key);
            if let Some(version) = row.version.clone() {
                let value = row.value.clone().unwrap_or_default();
                self.entries.insert(
                    row.key.clone(),
                    Entry {
                        value,
                        version,
                        expiry: None,
                        session: None,
                    },
                );
            }
        }
    }

    /// Removes a key whose time to live may have ended. Returns `false` for any other key.
    pub fn expire(&mut self, key: &str, now: Now) -> bool {
        self.get(key).is_some_and(|entry| entry.may_be_due(now))
            && self.entries.remove(key).is_some()
    }

    /// Ends a session and deletes its keys. Returns `false` unless `keys` are all keys of a session that may end.
    pub fn delete_session_keys(&mut self, keys: &[&Key], now: Now) -> bool {
        let session = keys.first().and_then(|key| self.get(key)?.session.clone());
        let is_legal = session.is_some_and(|id| {
            self.keys_of(&id).eq(keys.iter().copied()) && self.sessions.end(&id, now)
        });
        if is_legal {
            self.entries
                .retain(|key, _| keys.binary_search(&key).is_err());
        }
        is_legal
    }

    /// The keys whose last value was written under a session.
    pub fn keys_of(&self, id: &str) -> impl Iterator<Item = &Key> {
        let entries = self
            .entries
            .iter()
            .filter(move |(_, entry)| entry.session.as_deref() == Some(id));
        entries.map(|(key, _)| key)
    }

    /// The first key of a range whose time to live has certainly ended.
    pub(crate) fn first_due(&self, range: &Range, now: Now) -> Option<&Key> {
        self.range(range)
            .find(|(_, entry)| entry.is_due(now))
            .map(|(key, _)| key)
    }

    fn write(&self, write: &Write, now: Now, effect: &mut Effect) -> Result<(), &'static str> {
        let expiry = Expiry::of(write.ttl(), now);
        let entry = |value: &Bytes, expiry| Entry {
            value: value.clone(),
            version: Version::new(),
            expiry,
            session: write.session().map(|session| session.id.clone()),
        };
        match write {
            Write::Put(key, value, ..) => effect.set(key, Some(entry(value, expiry))),
            Write::PutKeepingTtl(key, value, _, session) => {
                let old = self.get(key);
                if session.is_none() && old.is_some_and(|old| old.session.is_some()) {
                    return Err("session_required");
                }
                let kept = old.and_then(|old| old.expiry);
                effect.set(key, Some(entry(value, kept.or(expiry))));
            }
            Write::Update(key, update, ..) => {
                let value = self.updated(key, update)?;
                let kept = self.get(key).and_then(|old| old.expiry);
                effect.set(key, Some(entry(&value, kept.or(expiry))));
                effect.results.push(value);
            }
            Write::SetTtl(key, _) => {
                let old = self.get(key).ok_or("key_not_found")?.clone();
                effect
                    .entries
                    .insert(key.clone(), Some(Entry { expiry, ..old }));
            }
            Write::Delete(key) if self.get(key).is_some() => effect.set(key, None),
            Write::Delete(_) => {}
            Write::DeleteRange(range) => {
                effect.deleted.push(self.range(range).count());
                self.range(range).for_each(|(key, _)| effect.set(key, None));
            }
        }
        Ok(())
    }

    fn updated(&self, key: &str, update: &Update) -> Result<Bytes, &'static str> {
        let number = match update {
            Update::Add(amount) => self
                .integer(key, 0)?
                .checked_add(*amount)
                .ok_or("integer_overflow")?,
            Update::Max(least) => self.integer(key, *least)?.max(*least),
            Update::Append(suffix) => {
                let old = self.get(key).map_or(&[][..], |entry| &entry.value);
                let most = self.limits.appended_value_bytes.unwrap_or(usize::MAX);
                if old.len() + suffix.len() > most {
                    return Err("value_too_large");
                }
                return Ok([old, suffix].concat().into());
            }
        };
        Ok(number.to_string().into())
    }

    /// The value of a key as an integer, or `absent` if it has none.
    fn integer(&self, key: &str, absent: i64) -> Result<i64, &'static str> {
        let Some(entry) = self.get(key) else {
            return Ok(absent);
        };
        let text = std::str::from_utf8(entry.value.trim_ascii()).ok();
        text.and_then(|text| text.parse().ok())
            .ok_or("not_an_integer")
    }
}

impl Store {
    /// All reasons for which the claims refuse a transaction in this state.
    pub fn claim_refusals(&self, transaction: &Transaction) -> Vec<&'static str> {
        let own = transaction.claim.as_ref();
        let is_foreign = |claim: &&Claim| own.is_none_or(|(own, _)| own != *claim);
        let is_in_the_way = |other: &Claim| {
            matches!(own, Some((own, ClaimAction::Take)) if own.overlaps(other))
                || transaction
                    .writes
                    .iter()
                    .any(|write| self.writes_under(write, other))
        };
        let is_claimed = self.claims.iter().filter(is_foreign).any(is_in_the_way);
        let has_ended = own.is_some_and(|(own, action)| {
            let must_exist = match action {
                ClaimAction::Use => true,
                ClaimAction::Take => false,
                ClaimAction::End => !transaction.writes.is_empty(),
            };
            must_exist && !self.claims.contains(own)
        });
        let reasons = [
            is_claimed.then_some(CLAIMED),
            has_ended.then_some(CLAIM_ENDED),
        ];
        reasons.into_iter().flatten().collect()
    }

    /// Whether `write` concerns a key of `claim`. The deletion of a range concerns only keys that have a value.
    fn writes_under(&self, write: &Write, claim: &Claim) -> bool {
        match write.key() {
            Some(key) => claim.covers(key),
            None => self.range(&write.keys()).any(|(key, _)| claim.covers(key)),
        }
    }
}
