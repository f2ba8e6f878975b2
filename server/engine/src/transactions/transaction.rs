//! The body of a transaction: checks, reads and writes that happen atomically.
//!
//! A [`ValidTransaction`] is valid by construction: within the limits, and without duplicate keys in a list. It
//! determines the participating shards, and the *home* among them, which decides.
//!
//! The home detects that an id is reused with another body. A body with another home escapes this
//! check: two transactions with the same id and different homes are independent. Clients must
//! generate unique ids.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use trandb_common::{
    InvalidTransaction, Key, Mutation, SessionId, TransactionOps,
    predicate::{KeyCondition, Predicates, ValueTest},
};

use crate::{Check, Digest, Extension, Layout, ShardId, route};

/// A valid transaction body that can be split among shards.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ValidTransaction {
    operations: Arc<TransactionOps>,
    /// `None` if there are none.
    predicates: Option<Arc<Predicates>>,
    retains_results: bool,
    notes_outcome: bool,
    has_highest_home: bool,
    /// The number of checks, at the end, that stand for [locks](Self::guarded_by).
    lock_checks: usize,
}

impl ValidTransaction {
    /// Validates `operations`.
    ///
    /// # Errors
    ///
    /// See [`TransactionOps::validate`].
    pub fn new(operations: TransactionOps) -> Result<Self, InvalidTransaction> {
        Self::with_predicates(operations, Predicates::default())
    }

    /// Validates a transaction with conditions and ranges.
    ///
    /// # Errors
    ///
    /// See [`Predicates::validate`].
    pub fn with_predicates(
        operations: TransactionOps,
        predicates: Predicates,
    ) -> Result<Self, InvalidTransaction> {
        predicates.validate(&operations)?;
        Ok(Self {
            operations: Arc::new(operations),
            predicates: (!predicates.is_empty()).then(|| Arc::new(predicates)),
            retains_results: false,
            notes_outcome: false,
            has_highest_home: false,
            lock_checks: 0,
        })
    }

    /// Creates the transaction that deletes the keys of `checks`, if they have these versions. Returns `None` without
    /// any. It may exceed the limits of a client's transaction, as long as the part of each shard fits into a message.
    pub fn deleting(checks: Vec<Check>) -> Option<Self> {
        checks.first()?;
        let delete = |check: &Check| Mutation::Delete {
            key: check.key.clone(),
        };
        let operations = TransactionOps {
            writes: checks.iter().map(delete).collect(),
            reads: Vec::new(),
            checks,
        };
        Some(Self {
            operations: Arc::new(operations),
            predicates: None,
            retains_results: false,
            notes_outcome: false,
            has_highest_home: false,
            lock_checks: 0,
        })
    }

    /// Replaces the checks of a [deletion](Self::deleting): each shard skips the keys that have left `session`. The
    /// deletion then cannot conflict.
    #[must_use]
    pub fn limited_to(mut self, session: SessionId) -> Self {
        let limit = KeyCondition::new(0, session.key(), ValueTest::OnlyKeysOf(session));
        let mut predicates = Predicates::default();
        predicates.conditions.push(limit);
        Arc::make_mut(&mut self.operations).checks = Vec::new();
        self.predicates = Some(Arc::new(predicates));
        self
    }

    /// Adds a check for each of the `locks` that the writes need, unless the body has that check. They do not count
    /// towards the limits.
    #[must_use]
    pub fn guarded_by(mut self, mut locks: Vec<Check>) -> Self {
        locks.retain(|lock| self.has_writes() && !self.operations.checks.contains(lock));
        self.lock_checks = locks.len();
        if !locks.is_empty() {
            Arc::make_mut(&mut self.operations).checks.extend(locks);
        }
        self
    }

    /// The checks that [`guarded_by`](Self::guarded_by) has added.
    pub fn lock_checks(&self) -> &[Check] {
        let checks = &self.operations.checks;
        &checks[checks.len() - self.lock_checks..]
    }

    /// Makes the home retain the results with a retained outcome. It needs shards that know
    /// [`Command::Extended`](crate::Command::Extended), and does not change the digest.
    #[must_use]
    pub fn retaining_results(self) -> Self {
        Self {
            retains_results: self.has_results() && !self.is_one_integer_update(),
            ..self
        }
    }

    /// The write of a body that has nothing else.
    pub fn only_write(&self) -> Option<&Mutation> {
        let is_alone = self.predicates.is_none() && self.operations.len() == 1;
        self.operations.writes.first().filter(|_| is_alone)
    }

    /// Whether the body is one `add` or `max` and nothing else. Every record of a commit keeps such a result.
    fn is_one_integer_update(&self) -> bool {
        (self.only_write()).is_some_and(|write| write.is_update() && !write.is_append())
    }

    /// Makes the home retain an [`OutcomeNote`](crate::OutcomeNote) with a retained outcome. It needs shards that know
    /// [`Command::Noted`](crate::Command::Noted), and does not change the digest.
    #[must_use]
    pub fn noting_outcome(self) -> Self {
        Self {
            notes_outcome: true,
            ..self
        }
    }

    pub(crate) fn notes_outcome(&self) -> bool {
        self.notes_outcome
    }

    /// Makes the highest shard the home, so that the `Commit` may wait at its [gate](crate::Gate). Only for a
    /// transaction without ranges and without a client's id.
    #[must_use]
    pub fn with_highest_home(self) -> Self {
        Self {
            has_highest_home: true,
            ..self
        }
    }

    /// The keys of all checks, conditions, reads and writes. A key may come several times.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        let conditions = self.predicates.iter().flat_map(|all| all.keys());
        let operations = &self.operations;
        operations
            .looked_at()
            .chain(operations.changed())
            .chain(conditions)
    }

    pub(crate) fn retains_results(&self) -> bool {
        self.retains_results
    }

    /// The checks of versions, the reads and the writes of single keys.
    pub fn operations(&self) -> &Arc<TransactionOps> {
        &self.operations
    }

    /// The conditions and ranges, if there are any.
    pub fn predicates(&self) -> Option<&Arc<Predicates>> {
        self.predicates.as_ref()
    }

    pub(crate) fn has_ranges(&self) -> bool {
        self.predicates().is_some_and(|all| all.has_ranges())
    }

    /// Whether the transaction may change a key or a claim.
    pub fn has_writes(&self) -> bool {
        let changes = |all: &Arc<Predicates>| !all.range_deletes.is_empty() || all.changes_claim();
        !self.operations.writes.is_empty() || self.predicates().is_some_and(changes)
    }

    /// Whether the transaction may store a value.
    pub fn sets_values(&self) -> bool {
        self.operations.writes.iter().any(Mutation::sets_value)
    }

    /// Whether the transaction [may exceed the memory limit](crate::Shard::may_exceed_limit), if it is small enough.
    pub fn may_exceed_limit(&self) -> bool {
        let predicates = self.predicates().map(Arc::as_ref);
        creates_lock(&self.operations, predicates)
            || predicates.is_some_and(|it| it.claim().is_some())
    }

    /// Whether the transaction returns more than the versions of its writes.
    pub fn has_results(&self) -> bool {
        let returns_ranges =
            |all: &Arc<Predicates>| !(all.range_reads.is_empty() && all.range_deletes.is_empty());
        !self.operations.reads.is_empty()
            || self.operations.updated().next().is_some()
            || self.predicates().is_some_and(returns_ranges)
    }

    /// The shard that decides: that of the first write, else of the first check, else of the first
    /// read. Deterministic, so that a retry reaches the same home.
    pub fn home(&self, shards: impl Into<Layout>) -> ShardId {
        let shards = shards.into();
        if self.has_highest_home {
            let highest = self.keys().map(|key| route(key, shards)).max();
            return highest.expect("a body without ranges has a key");
        }
        route(&self.home_key(), shards)
    }

    /// The key that determines the [home](Self::home) of a transaction with a client's id.
    pub fn home_key(&self) -> Cow<'_, Key> {
        match &self.predicates {
            Some(predicates) => Cow::Owned(predicates.home(&self.operations)),
            None => Cow::Borrowed(self.operations.home().expect("a body is not empty")),
        }
    }

    /// The ranges, the claim and the conditions on the keys of `shard`, if there are any.
    pub(crate) fn extension(&self, shard: ShardId, shards: Layout) -> Option<Extension> {
        let mut own = Arc::clone(self.predicates()?);
        if own.keys().any(|key| route(key, shards) != shard) {
            let conditions = &mut Arc::make_mut(&mut own).conditions;
            conditions.retain(|one| {
                one.tested_key()
                    .is_none_or(|key| route(key, shards) == shard)
            });
        }
        (!own.is_empty()).then(|| Extension::new(own, shards.count()))
    }

    /// The shards that may have keys of the ranges. All shards take part in the change of a claim.
    pub fn shards_of_ranges(&self, layout: Layout) -> BTreeSet<ShardId> {
        if self.predicates().is_some_and(|all| all.changes_claim()) {
            return layout.shards().collect();
        }
        let ranges = self.predicates.iter().flat_map(|all| all.ranges());
        let of_partitions: Option<_> = ranges
            .map(|range| layout.route_prefix(&range.prefix))
            .collect();
        of_partitions.unwrap_or_else(|| layout.shards().collect())
    }

    /// The operations of each shard, home included, in the order of the body. A shard with only conditions or ranges
    /// has an empty part.
    pub fn parts(&self, shards: impl Into<Layout>) -> BTreeMap<ShardId, Arc<TransactionOps>> {
        let shards = shards.into();
        let home = self.home(shards);
        let all = self.operations();
        let mut keys = all.looked_at().chain(all.changed());
        if self.predicates.is_none() && keys.all(|key| route(key, shards) == home) {
            // `from` would sort a vector first.
            let mut parts = BTreeMap::new();
            parts.insert(home, Arc::clone(all));
            return parts;
        }
        let mut parts: BTreeMap<ShardId, TransactionOps> = BTreeMap::new();
        for check in &self.operations().checks {
            let part = parts.entry(route(&check.key, shards)).or_default();
            part.checks.push(check.clone());
        }
        for key in &self.operations().reads {
            let part = parts.entry(route(key, shards)).or_default();
            part.reads.push(key.clone());
        }
        for write in &self.operations().writes {
            let part = parts.entry(route(write.key(), shards)).or_default();
            part.writes.push(write.clone());
        }
        let conditions = self.predicates.iter().flat_map(|all| all.keys());
        let of_ranges = self.shards_of_ranges(shards);
        for shard in conditions
            .map(|key| route(key, shards))
            .chain(of_ranges)
            .chain([home])
        {
            parts.entry(shard).or_default();
        }
        let parts = parts.into_iter();
        parts.map(|(shard, part)| (shard, part.into())).collect()
    }

    /// The hash that identifies the body.
    pub fn digest(&self) -> Digest {
        let all = &*self.operations;
        Digest::of(
            &all.checks,
            &all.reads,
            &all.writes,
            self.predicates.as_deref(),
        )
    }
}

/// Whether the operations create one key, under a session or with a short time to live.
pub(crate) fn creates_lock(operations: &TransactionOps, predicates: Option<&Predicates>) -> bool {
    let ([check], [write]) = (&operations.checks[..], &operations.writes[..]) else {
        return false;
    };
    let has_session = predicates.is_some_and(|it| it.joins().count() > 0);
    check.version.is_none() && check.key == *write.key() && (has_session || is_short_lived(write))
}

/// Keys that live longer, such as those that detect duplicates, would occupy the reserve of locks.
pub(crate) fn is_short_lived(write: &Mutation) -> bool {
    write
        .ttl()
        .is_some_and(|ttl| Duration::from(ttl) <= Duration::from_mins(1))
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU16;

    use sha2::{Digest as _, Sha256};
    use trandb_common::{Key, Ttl, Value, Version, transaction::Check};

    use super::*;

    fn key(text: &str) -> Key {
        Key::new(text).expect("legal")
    }

    fn put(name: &str, value: &str) -> Mutation {
        Mutation::Put {
            key: key(name),
            value: Value::try_from(value).expect("legal"),
        }
    }

    /// The common case copies nothing.
    #[test]
    fn single_shard_part_shares_the_operations() {
        let writes = vec![put("a", "1"), put("b", "2")];
        let body = ValidTransaction::new(TransactionOps {
            writes,
            ..TransactionOps::default()
        });
        let body = body.expect("legal");
        let parts = body.parts(NonZeroU16::MIN);
        assert!(Arc::ptr_eq(&parts[&ShardId(0)], body.operations()));
    }

    fn check(name: &str, counter: Option<u64>) -> Check {
        let version = counter.map(|counter| Version { epoch: 1, counter });
        Check {
            key: key(name),
            version,
        }
    }

    fn body(
        checks: Vec<Check>,
        reads: &[&str],
        writes: Vec<Mutation>,
    ) -> Result<ValidTransaction, InvalidTransaction> {
        ValidTransaction::new(TransactionOps {
            checks,
            reads: reads.iter().map(|name| key(name)).collect(),
            writes,
        })
    }

    #[test]
    fn digest_matches_documented_encoding() {
        let text = |bytes: &mut Vec<u8>, text: &str| {
            bytes.extend((text.len() as u64).to_le_bytes());
            bytes.extend(text.as_bytes());
        };
        let mut bytes = b"trandb transaction 1".to_vec();
        bytes.extend(2_u64.to_le_bytes());
        text(&mut bytes, "c");
        bytes.push(0);
        text(&mut bytes, "d");
        bytes.push(1);
        bytes.extend(1_u64.to_le_bytes());
        bytes.extend(7_u64.to_le_bytes());
        bytes.extend(1_u64.to_le_bytes());
        text(&mut bytes, "r");
        bytes.extend(2_u64.to_le_bytes());
        bytes.push(1);
        text(&mut bytes, "p");
        text(&mut bytes, "value");
        bytes.push(0);
        text(&mut bytes, "q");
        let body = body(
            vec![check("c", None), check("d", Some(7))],
            &["r"],
            vec![put("p", "value"), Mutation::Delete { key: key("q") }],
        );
        let digest: [u8; 32] = Sha256::digest(&bytes).into();
        assert_eq!(body.expect("legal").digest(), Digest(digest));
    }

    #[test]
    fn different_bodies_have_different_digests() {
        let delete = |name| Mutation::Delete { key: key(name) };
        let ttl = Ttl::try_from(1).expect("legal");
        let set_ttl = |ttl| Mutation::SetTtl { key: key("a"), ttl };
        let bodies = [
            body(vec![], &[], vec![set_ttl(Some(ttl))]),
            body(vec![], &[], vec![set_ttl(Some(ttl.held()))]),
            body(vec![], &["a", "b"], vec![]),
            body(vec![], &["b", "a"], vec![]),
            body(vec![], &["ab"], vec![]),
            body(vec![check("a", None)], &["b"], vec![]),
            body(vec![check("a", Some(0))], &["b"], vec![]),
            body(vec![check("a", Some(1))], &["b"], vec![]),
            body(vec![], &[], vec![delete("a")]),
            body(vec![], &[], vec![put("a", "")]),
            body(vec![], &[], vec![put("a", "b")]),
            body(vec![], &["a"], vec![delete("b")]),
        ];
        let digests: BTreeSet<Digest> = bodies
            .iter()
            .map(|body| body.as_ref().expect("legal").digest())
            .collect();
        assert_eq!(digests.len(), bodies.len());
    }

    #[test]
    fn home_is_the_shard_of_first_write() {
        let shards = NonZeroU16::new(997).expect("not 0");
        let home =
            |body: Result<ValidTransaction, InvalidTransaction>| body.expect("legal").home(shards);
        let at = |name| route(&key(name), shards);
        let checks = || vec![check("c", None)];
        assert_eq!(home(body(checks(), &["r"], vec![put("w", "")])), at("w"));
        assert_eq!(home(body(checks(), &["r"], vec![])), at("c"));
        assert_eq!(home(body(vec![], &["r", "s"], vec![])), at("r"));
    }

    #[test]
    fn parts_keep_every_key_in_order() {
        let shards = NonZeroU16::new(3).expect("not 0");
        let names: Vec<String> = (0..20).map(|n| format!("k{n}")).collect();
        let keys: Vec<&str> = names.iter().map(String::as_str).collect();
        let all = body(vec![], &keys, vec![]).expect("legal");
        let parts = all.parts(shards);
        assert_eq!(parts.len(), 3, "all shards have some of 20 keys");
        for (shard, part) in &parts {
            let here = keys.iter().map(|name| key(name));
            let here: Vec<Key> = here.filter(|key| route(key, shards) == *shard).collect();
            assert_eq!(part.reads, here);
        }
    }
}
