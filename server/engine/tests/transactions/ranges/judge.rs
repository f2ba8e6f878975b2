//! The serial model: a sorted map that changes at each commit point.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU16,
};

use trandb_common::{
    Key, KeyRange, RangeVersion, SessionId, Version,
    predicate::{Predicates, RangeRead, RangeTest, ValueTest},
};
use trandb_engine::{
    FailedPredicate, Mutation, Page, PartVersions, RangeResults, ValidTransaction, VersionedValue,
};

/// The keys of all shards, each with its value and whether it expires.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Contents(pub(super) BTreeMap<Key, (VersionedValue, bool)>);

/// The keys of a range with their versions, ascending.
type KeyVersions = Vec<(Key, Version)>;

/// The pages that clients have got.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct SeenPages(pub(super) Vec<(KeyRange, Option<RangeVersion>, KeyVersions)>);

impl Contents {
    fn found(&self, key: &Key) -> Option<VersionedValue> {
        self.0.get(key).map(|(found, _)| found.clone())
    }

    pub(super) fn versions_in(&self, range: &KeyRange) -> KeyVersions {
        let entries = self.0.iter().filter(|(key, _)| range.contains(key));
        entries
            .map(|(key, (found, _))| (key.clone(), found.version))
            .collect()
    }

    pub(super) fn write(&mut self, write: &Mutation, version: Version) {
        let old = self.0.remove(write.key());
        let (value, expires) = match write {
            Mutation::Delete { .. } => return,
            Mutation::Put { value, .. } => (value.clone(), false),
            Mutation::PutExpiring { value, .. } => (value.clone(), true),
            Mutation::Update { update, .. } => {
                let value = update.apply(old.as_ref().map(|(found, _)| &found.value));
                (
                    value.expect("an integer"),
                    old.is_some_and(|(_, expires)| expires),
                )
            }
            Mutation::SetTtl { .. } => unreachable!("no expiry is changed"),
        };
        self.0.insert(
            write.key().clone(),
            (VersionedValue { value, version }, expires),
        );
    }

    /// Applies the deletions of ranges, then the writes of keys.
    pub(super) fn commit(
        &mut self,
        body: &ValidTransaction,
        versions: &[PartVersions],
        shards: NonZeroU16,
    ) {
        for delete in &predicates(body).range_deletes {
            self.0.retain(|key, _| !delete.range.contains(key));
        }
        let parts = body.parts(shards);
        for part in versions {
            for (index, write) in parts[&part.shard].writes.iter().enumerate() {
                self.write(write, part.version_of(index));
            }
        }
    }

    /// The indexes of the conditions and checks of ranges that fail.
    pub(super) fn unmet(&self, body: &ValidTransaction, seen: &SeenPages) -> Vec<usize> {
        let all = predicates(body);
        let conditions = all
            .conditions
            .iter()
            .filter(|one| one.test.session().is_none());
        let conditions = conditions.filter(|one| !self.meets(&one.key, &one.test));
        let checks = all.range_checks.iter().filter(|check| {
            let actual = self.versions_in(&check.range);
            match check.test {
                RangeTest::Version(None) => !actual.is_empty(),
                RangeTest::Version(version) => seen.keys_of(version) != Some(&actual),
                RangeTest::CountAtMost(most) => actual.len() as u64 > most,
                other => unreachable!("{other:?}"),
            }
        });
        conditions
            .map(|one| one.at)
            .chain(checks.map(|check| check.at))
            .collect()
    }

    fn meets(&self, key: &Key, test: &ValueTest) -> bool {
        let value = self.found(key).map(|found| found.value);
        match test {
            ValueTest::Exists(exists) => value.is_some() == *exists,
            ValueTest::Equals(expected) => value.as_ref() == Some(expected),
            ValueTest::Between(least, most) => {
                let number = value.map_or(Ok(0), |value| {
                    String::from_utf8_lossy(value.as_bytes()).parse()
                });
                number.is_ok_and(|number| (*least..=*most).contains(&number))
            }
            other => unreachable!("{other:?}"),
        }
    }

    /// Checks that each of the `reported` predicates fails, with the reported figures.
    pub(super) fn assert_unmet(
        &self,
        body: &ValidTransaction,
        reported: &[FailedPredicate],
        seen: &SeenPages,
    ) {
        let (all, unmet) = (predicates(body), self.unmet(body, seen));
        for failure in reported {
            let (FailedPredicate::Condition { at, .. } | FailedPredicate::Range { at, .. }) =
                *failure;
            if all
                .conditions
                .iter()
                .any(|one| one.at == at && one.test.session().is_some())
            {
                continue;
            }
            assert!(unmet.contains(&at), "{failure:?} holds: {body:?}");
            match *failure {
                FailedPredicate::Condition { actual, .. } => {
                    let condition = all.conditions.iter().find(|one| one.at == at);
                    let found = self.found(&condition.expect("a condition").key);
                    assert_eq!(actual, found.map(|found| found.version));
                }
                FailedPredicate::Range { count, .. } => {
                    let check = all.range_checks.iter().find(|one| one.at == at);
                    let keys = self.versions_in(&check.expect("a range").range);
                    assert_eq!(count, keys.len() as u64, "the count of {check:?}");
                }
            }
        }
    }

    /// Checks the results of a transaction that has committed in this state.
    pub(super) fn assert_results(
        &self,
        body: &ValidTransaction,
        reads: &[Option<VersionedValue>],
        ranges: &RangeResults,
        seen: &mut SeenPages,
    ) {
        let (all, keys) = (predicates(body), &body.operations().reads);
        let expected: Vec<_> = keys.iter().map(|key| self.found(key)).collect();
        assert_eq!(reads[..keys.len()], expected, "the reads of {body:?}");
        let deletes = all.range_deletes.iter();
        let counts = deletes.map(|delete| self.versions_in(&delete.range).len() as u64);
        assert_eq!(ranges.deleted, counts.collect::<Vec<_>>(), "{body:?}");
        assert_eq!(ranges.pages.len(), all.range_reads.len());
        for (read, page) in all.range_reads.iter().zip(&ranges.pages) {
            self.assert_page(read, page);
            seen.add(page, self.versions_in(&page.covered));
        }
    }

    /// A page is the beginning of its range, and exactly the content of the range that it covers.
    pub(super) fn assert_page(&self, read: &RangeRead, page: &Page) {
        let in_order = |range: &KeyRange| {
            let entries = self.0.iter().filter(|(key, _)| range.contains(key));
            let mut rows: Vec<_> = entries
                .map(|(key, (found, expires))| (key, found, *expires))
                .collect();
            if read.reverse {
                rows.reverse();
            }
            rows
        };
        let rows = page.rows.iter();
        let rows: Vec<_> = rows
            .map(|row| (&row.key, &row.found, row.ttl.is_some()))
            .collect();
        assert_eq!(rows, in_order(&page.covered), "the page of {read:?}");
        assert!(in_order(&read.range).starts_with(&rows), "{read:?}");
        if page.has_more {
            assert!((1..=read.limit.expect("a page")).contains(&rows.len()));
        } else {
            assert!(read.limit.is_none_or(|limit| rows.len() <= limit));
            assert_eq!(page.covered, read.range);
        }
    }
}

impl SeenPages {
    fn keys_of(&self, version: Option<RangeVersion>) -> Option<&KeyVersions> {
        let page = self.0.iter().find(|(_, known, _)| *known == version);
        page.map(|(.., keys)| keys)
    }

    /// Checks that two pages have the same version exactly if they have the same keys and versions.
    fn add(&mut self, page: &Page, keys: KeyVersions) {
        assert_eq!(page.version.is_none(), keys.is_empty());
        for (_, version, other) in &self.0 {
            assert_eq!(*version == page.version, *other == keys, "{page:?}");
        }
        self.0.push((page.covered.clone(), page.version, keys));
    }
}

/// The sessions that were seen to have ended, and the values that were committed under any session.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct SessionModel {
    pub(super) ended: BTreeSet<SessionId>,
    written: BTreeSet<(SessionId, Key, Version)>,
}

impl SessionModel {
    pub(super) fn record_failures(
        &mut self,
        body: &ValidTransaction,
        reported: &[FailedPredicate],
    ) {
        for condition in predicates(body).conditions {
            let is_reported = |one: &_| matches!(one, FailedPredicate::Condition { at, .. } if *at == condition.at);
            if let ValueTest::SessionAlive(session) = condition.test
                && reported.iter().any(is_reported)
            {
                self.ended.insert(session);
            }
        }
    }

    /// Judges a commit (I19), which has left `contents`.
    pub(super) fn commit(&mut self, body: &ValidTransaction, contents: &Contents) {
        let all = predicates(body);
        for session in all.conditions.iter().filter_map(|one| one.test.session()) {
            assert!(
                !self.ended.contains(&session),
                "committed under an ended session: {body:?}"
            );
        }
        for (key, session) in all.joins() {
            self.written
                .insert((session, key.clone(), contents.0[key].0.version));
        }
    }

    /// The keys that belong to a session, each with its session.
    pub(super) fn members(&self, contents: &Contents) -> BTreeSet<(SessionId, Key)> {
        let present = self.written.iter().filter(|(_, key, version)| {
            contents
                .found(key)
                .is_some_and(|found| found.version == *version)
        });
        present
            .map(|(session, key, _)| (*session, key.clone()))
            .collect()
    }

    /// The keys that belong to `session`.
    pub(super) fn keys_of(&self, session: SessionId, contents: &Contents) -> Vec<Key> {
        let members = self.members(contents).into_iter();
        members
            .filter_map(|(own, key)| (own == session).then_some(key))
            .collect()
    }
}

pub(super) fn predicates(body: &ValidTransaction) -> Predicates {
    body.predicates()
        .map(|all| (**all).clone())
        .unwrap_or_default()
}
