//! Draws writes and transactions.

use bytes::Bytes;

use super::{Feature, Generator, Habit, knowledge::Sent};
use crate::api::{Check, Id, Key, Range, Read, Session, Transaction, Ttl, Update, Write};

/// Just above the size that a watch delivers, and that a shard retains as a result.
const LARGE_VALUE_BYTES: usize = 66_000;

impl Generator {
    /// A write for the route of its key.
    pub fn single_write(&mut self) -> Transaction {
        let key = self.key();
        let (mut write, id) = (self.write(key.clone()), self.id());
        // The `TTL` header cannot express a held time to live.
        if let Write::Put(_, _, Some(ttl), _) | Write::SetTtl(_, Some(ttl)) = &mut write {
            ttl.is_held = false;
        }
        let check = match self.choices.below(8) {
            5 if id.is_none() && write.session().is_none() => Some(Check::Exists(key, true)),
            6 => Some(Check::Version(key, None)),
            7 => Some(self.version_check(key)),
            _ => None,
        };
        Transaction {
            id,
            checks: Vec::from_iter(check),
            writes: vec![write],
            ..Transaction::default()
        }
    }

    /// Any legal transaction.
    pub fn transaction(&mut self) -> Transaction {
        let mut transaction = Transaction {
            id: self.id(),
            ..Transaction::default()
        };
        if self.choices.one_in(2) {
            transaction.checks = self
                .distinct_keys(2)
                .into_iter()
                .map(|key| self.check(key))
                .collect();
        }
        if self.uses(Feature::Ranges, 4) {
            let at = self.choices.below(transaction.checks.len() + 1);
            transaction.checks.insert(at, self.range_check());
        }
        if self.uses(Feature::Sessions, 6) {
            transaction.checks.extend(self.session().map(Check::Alive));
        }
        if self.program.style.is_some()
            && !self.follows(Habit::Checks, 1)
            && !self.choices.one_in(4)
        {
            transaction.checks.clear();
        }
        if self.choices.one_in(2) {
            transaction.reads = self.distinct_keys(3).into_iter().map(Read::Key).collect();
        }
        while self.uses(Feature::Ranges, 4) && transaction.reads.len() < 5 {
            let mut page = self.page();
            page.range.last = self.choices.one_in(6).then(|| self.key());
            let at = self.choices.below(transaction.reads.len() + 1);
            transaction.reads.insert(at, Read::Page(page));
        }
        if transaction.reads.is_empty() || !self.choices.one_in(4) {
            transaction.writes = self.writes();
        }
        self.acknowledge(&mut transaction);
        transaction
    }

    /// The transfer that the manual recommends.
    pub fn transfer(&mut self) -> Transaction {
        let (from, to) =
            *self
                .choices
                .pick(&[("w/n/1", "w/n/2"), ("w/n/2", "w/n/1"), ("w/n/3", "w/n/1")]);
        let amount = *self.choices.pick(&[1, 5, 20]);
        let add =
            |key: &str, amount| Write::Update(key.to_owned(), Update::Add(amount), None, None);
        Transaction {
            id: self.id(),
            // A small overdraft lets transfers begin without a deposit.
            checks: vec![Check::Bounds(from.to_owned(), Some(amount - 10), None)],
            writes: vec![add(from, -amount), add(to, amount)],
            ..Transaction::default()
        }
    }

    /// Puts of more keys than fit into a page or a batch.
    pub(super) fn bulk_write(&mut self) -> Transaction {
        let count = *self.choices.pick(&[130, 300, 300, 1_010]);
        let session = self.session_of_write();
        let ttl = self.ttl(session.is_none());
        let put = |number| Write::Put(format!("w/m/{number:04}"), "m".into(), ttl, session.clone());
        Transaction {
            id: self.id(),
            writes: (0..count).map(put).collect(),
            ..Transaction::default()
        }
    }

    /// From one to `most` keys.
    pub(super) fn distinct_keys(&mut self, most: usize) -> Vec<Key> {
        if let Some(keys) = self.keys_of_load(most) {
            return keys;
        }
        let mut keys = Vec::new();
        for _ in 0..=self.choices.below(most) {
            let key = self.key();
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        keys
    }

    pub(super) fn session(&mut self) -> Option<Session> {
        self.choices.pick_recent(&self.known.sessions).cloned()
    }

    pub(super) fn new_id(&mut self) -> Id {
        self.serial += 1;
        format!("{:08x}-0000-4000-8000-{:012x}", self.run, self.serial)
    }

    pub(super) fn id(&mut self) -> Option<Id> {
        self.uses(Feature::Ids, 2).then(|| self.new_id())
    }

    /// Lets `later` acknowledge a committed transaction that no other request names. That transaction is never repeated
    /// afterwards.
    fn acknowledge(&mut self, later: &mut Transaction) {
        let is_free = |sent: &Sent| sent.is_committed && !sent.is_named_again;
        let index = self.known.sent.iter().position(is_free);
        let (true, Some(index)) = (self.uses(Feature::Ids, 3), index) else {
            return;
        };
        let sent = self.known.sent.remove(index);
        self.known
            .acknowledged
            .extend(sent.request.call.id().cloned());
        // About half of the transactions are acknowledged by receipt, and the rest by key.
        if let Some(receipt) = sent
            .receipt
            .filter(|_| self.known.sent.len().is_multiple_of(2))
        {
            later.receipts.push(receipt);
        } else if let Some(transaction) = sent.request.call.transaction() {
            let key = transaction.writes.first().and_then(Write::key).cloned();
            later.acknowledged.extend(transaction.id.clone().zip(key));
        }
    }

    fn version_check(&self, key: Key) -> Check {
        let version = self.known.versions.get(&key).cloned();
        Check::Version(key, version)
    }

    fn check(&mut self, key: Key) -> Check {
        if !self.has(Feature::Conditions) || self.choices.one_in(4) {
            return self.version_check(key);
        }
        match (self.choices.below(3), self.known.values.get(&key)) {
            (0, Some(value)) => Check::Value(key, value.clone()),
            (1, _) => {
                let (least, most) = *self.choices.pick(&[
                    (Some(0), None),
                    (None, Some(9)),
                    (Some(0), Some(0)),
                    (Some(-5), Some(5)),
                ]);
                Check::Bounds(key, least, most)
            }
            _ => Check::Exists(key, !self.choices.one_in(3)),
        }
    }

    /// A range with any of the bounds that a transaction can name.
    fn range(&mut self) -> Range {
        let prefix = self.prefix();
        Range {
            last: self.choices.one_in(7).then(|| self.key()),
            ..self.range_within(prefix)
        }
    }

    fn range_check(&mut self) -> Check {
        match (
            self.choices.below(4),
            self.choices.pick_recent(&self.known.pages),
        ) {
            (0 | 1, Some(page)) => page.clone(),
            (2, _) => Check::Unchanged(self.range(), None, Vec::new()),
            _ => Check::CountAtMost(self.range(), self.choices.below(5)),
        }
    }

    fn uniform_writes(&mut self) -> Vec<Write> {
        let kind = self.choices.below(2);
        let retimes = self.has(Feature::Expiry) && self.follows(Habit::Retimes, 1);
        let keys = self.distinct_keys(10);
        let write = |key: Key| match kind {
            0 if retimes => Write::SetTtl(key, self.ttl(false)),
            0 => Write::Delete(key),
            _ => Write::Put(key, self.unique_value(), self.ttl(false), None),
        };
        keys.into_iter().map(write).collect()
    }

    fn writes(&mut self) -> Vec<Write> {
        if self.follows(Habit::UniformWrites, 1) {
            return self.uniform_writes();
        }
        let mut writes: Vec<_> = self
            .distinct_keys(4)
            .into_iter()
            .map(|key| self.write(key))
            .collect();
        if self.uses(Feature::Ranges, 7) {
            // Only a put may name a key of a deleted range, and only after the deletion.
            let range = self.range();
            let is_within = |write: &Write| write.key().is_some_and(|key| range.includes(key));
            writes.retain(|write| !is_within(write) || matches!(write, Write::Put(..)));
            let at = writes.iter().position(is_within).unwrap_or(writes.len());
            writes.insert(at, Write::DeleteRange(range));
        }
        writes
    }

    fn write(&mut self, key: Key) -> Write {
        if self.follows(Habit::Deletes, 3) {
            return Write::Delete(key);
        }
        if self.uses(Feature::Updates, 3) {
            let update = self.update(&key);
            return Write::Update(key, update, self.ttl(false), self.session_of_write());
        }
        if self.uses(Feature::Expiry, 7)
            || (self.has(Feature::Expiry) && self.follows(Habit::Retimes, 2))
        {
            let ttl = self.ttl(true).or_else(|| self.ttl(true));
            return Write::SetTtl(key, ttl);
        }
        if self.choices.one_in(6) {
            return Write::Delete(key);
        }
        let value = self.value(&key);
        let session = self.session_of_write();
        Write::Put(key, value, self.ttl(session.is_none()), session)
    }

    fn update(&mut self, key: &str) -> Update {
        if key.starts_with("w/n/") == self.choices.one_in(10) {
            return Update::Append(self.unique_value());
        }
        let number = *self.choices.pick(&[1, 1, 2, 7, -3, -10, 0, 25, i64::MAX]);
        if self.choices.one_in(3) {
            Update::Max(number)
        } else {
            Update::Add(number)
        }
    }

    fn value(&mut self, key: &str) -> Bytes {
        if let Some(load) = &self.program.load {
            return load.value();
        }
        if key.starts_with("w/n/") && !self.choices.one_in(10) {
            return Bytes::from(*self.choices.pick(&["0", "5", "9", "10", "30", " -6\n"]));
        }
        if self.uses(Feature::LargeValues, 10) {
            return [self.unique_value(), vec![b'x'; LARGE_VALUE_BYTES].into()]
                .concat()
                .into();
        }
        if self.has(Feature::LargeValues) && self.follows(Habit::MediumValues, 1) {
            let bytes_max = LARGE_VALUE_BYTES >> self.choices.below(8);
            let filling = vec![b'x'; self.choices.below(bytes_max)];
            return [self.unique_value(), filling.into()].concat().into();
        }
        if self.choices.one_in(12) {
            Bytes::new()
        } else {
            self.unique_value()
        }
    }

    /// A text, or bytes that are no UTF-8. A load has only one value.
    fn unique_value(&mut self) -> Bytes {
        if let Some(load) = &self.program.load {
            return load.value();
        }
        self.serial += 1;
        let ending: &[u8] = if self.choices.one_in(5) { b"\xff" } else { b"" };
        [format!("<{}>", self.serial).as_bytes(), ending]
            .concat()
            .into()
    }

    fn ttl(&mut self, may_be_held: bool) -> Option<Ttl> {
        if self.has(Feature::Expiry) && self.follows(Habit::ShortLives, 2) {
            return Some(Ttl {
                seconds: 1,
                is_held: false,
            });
        }
        if self.has(Feature::Expiry) && self.follows(Habit::Retimes, 1) {
            return Some(Ttl {
                seconds: *self.choices.pick(&[300, 600, 900]),
                is_held: may_be_held && self.uses(Feature::Holds, 2),
            });
        }
        self.uses(Feature::Expiry, 3).then(|| Ttl {
            seconds: *self.choices.pick(&[1, 1, 2, 3, 900]),
            is_held: may_be_held && self.uses(Feature::Holds, 3),
        })
    }

    fn session_of_write(&mut self) -> Option<Session> {
        self.uses(Feature::Sessions, 2).then(|| self.session())?
    }
}
