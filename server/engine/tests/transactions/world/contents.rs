//! Compares the engine with the reference model, which carries out each transaction at its commit point.

use std::{borrow::Cow, collections::BTreeSet, num::NonZeroU16, time::Duration};

use trandb_common::{
    Key, KeyRange, RangeVersion, SessionId, Version,
    predicate::{RangeCheck, RangeRead, RangeTest, ValueTest},
};
use trandb_engine::{
    ClaimRefusal, FailedCheck, FailedPredicate, LogTime, Mutation, Page, PartVersions,
    RangeResults, ShardId, ValidTransaction, VersionedValue,
};
use trandb_model::{
    api::{self, Range},
    spec::{CLAIM_ENDED, CLAIMED, Claims, Effect, Now, Store, TtlShown, View},
};

use super::translation::{self, KeyVersions, predicates};

/// The time of something that has happened between two log times.
pub(crate) fn between(earliest: LogTime, latest: LogTime) -> Now {
    Now {
        earliest: Duration::from_millis(earliest.0),
        latest: Duration::from_millis(latest.0),
        ..Now::default()
    }
}

/// The state of the reference model.
#[derive(Debug, Clone, Default, Hash)]
pub(crate) struct Contents {
    pub(crate) store: Store,
    /// The keys that have ever had a time to live.
    pub(crate) expiring: BTreeSet<Key>,
    /// The sessions that were ever opened.
    pub(crate) sessions: BTreeSet<SessionId>,
}

/// The pages that clients have got.
#[derive(Debug, Clone, Default, Hash)]
pub(crate) struct SeenPages(pub(super) Vec<(KeyRange, Option<RangeVersion>, KeyVersions)>);

impl Contents {
    pub(crate) fn len(&self) -> usize {
        self.store.range(&Range::default()).count()
    }

    pub(crate) fn versions_in(&self, range: &KeyRange) -> KeyVersions {
        let range = translation::range(range);
        self.store
            .range(&range)
            .map(|(key, entry)| (key.clone(), entry.version.clone()))
            .collect()
    }

    /// The keys that belong to `session`.
    pub(crate) fn keys_of(&self, session: SessionId) -> Vec<String> {
        self.store.keys_of(&session.to_string()).cloned().collect()
    }

    /// Carries out a plain write that has got `version`, or checks that it does not apply.
    pub(crate) fn write(
        &mut self,
        mutation: &Mutation,
        result: Result<Option<Version>, ()>,
        now: Now,
    ) {
        let transaction = api::Transaction {
            writes: vec![translation::write(mutation, None)],
            ..api::Transaction::default()
        };
        match (self.store.execute(&transaction, now), result) {
            (Ok(effect), Ok(version)) => self
                .store
                .apply(effect, |_| version.expect("a new version").to_string()),
            (expected, _) => assert_eq!(
                expected.is_ok(),
                result.is_ok(),
                "{mutation:?}: {expected:?}"
            ),
        }
        self.expiring
            .extend(mutation.ttl().map(|_| mutation.key().clone()));
    }

    fn deletion_of(&self, session: SessionId) -> api::Transaction {
        let delete = |key: &String| {
            let key = Key::new(key).expect("legal");
            translation::write(&Mutation::Delete { key }, None)
        };
        api::Transaction {
            writes: self.keys_of(session).iter().map(delete).collect(),
            ..api::Transaction::default()
        }
    }

    /// What a transaction does. It must be able to commit in this state.
    fn effect_of(&self, body: &ValidTransaction, seen: &SeenPages, now: Now) -> Effect {
        let mut store = Cow::Borrowed(&self.store);
        let transaction = match predicates(body).only_keys_of() {
            Some(session) => {
                // The end of a session passes all claims.
                store.to_mut().claims = Claims::default();
                self.deletion_of(session)
            }
            None => translation::transaction(body, |check| seen.content_of(check)),
        };
        store
            .execute(&transaction, now)
            .unwrap_or_else(|refusal| panic!("committed despite {refusal:?}: {transaction:?}"))
    }

    /// Carries out a transaction whose parts have got `versions`. Returns the shard and the version of each write that
    /// sets a value.
    pub(crate) fn commit(
        &mut self,
        body: &ValidTransaction,
        versions: &[PartVersions],
        shards: NonZeroU16,
        seen: &SeenPages,
        now: Now,
    ) -> Vec<Option<(ShardId, Version)>> {
        let (effect, parts) = (self.effect_of(body, seen, now), body.parts(shards));
        let version_of = |key: &str| {
            versions.iter().find_map(|part| {
                let index = parts[&part.shard]
                    .writes
                    .iter()
                    .position(|write| write.key().as_str() == key)?;
                Some((part.shard, part.version_of(index)))
            })
        };
        self.store.apply(effect, |key| {
            version_of(key).expect("a new version").1.to_string()
        });
        let expiring = body
            .operations()
            .writes
            .iter()
            .filter(|write| write.ttl().is_some());
        self.expiring
            .extend(expiring.map(|write| write.key().clone()));
        let writes = body.operations().writes.iter();
        writes
            .map(|write| version_of(write.key().as_str()).filter(|_| write.sets_value()))
            .collect()
    }

    /// Whether `key` has exactly this value and version.
    pub(crate) fn has(&self, key: &Key, found: Option<&VersionedValue>) -> bool {
        let expected = self
            .store
            .get(key.as_str())
            .map(|entry| (&*entry.value, entry.version.parse().ok()));
        expected == found.map(|found| (found.value.as_bytes(), Some(found.version)))
    }

    pub(crate) fn assert_has(&self, key: &Key, found: Option<&VersionedValue>) {
        assert!(
            self.has(key, found),
            "I3: a read of {key} finds {found:?}, not {:?}",
            self.store.get(key.as_str())
        );
    }

    /// Checks that each of the `reported` checks fails, with the reported version.
    pub(crate) fn judge_failed(&self, reported: &[FailedCheck]) {
        for check in reported {
            let actual = self
                .store
                .get(check.key.as_str())
                .and_then(|entry| entry.version.parse().ok());
            assert!(
                check.actual == actual && check.expected != actual,
                "I3: {check:?}, but the key has {actual:?}"
            );
        }
    }

    /// Records that a client was told of the end of a session. That must not be early.
    pub(crate) fn see_end(&mut self, session: SessionId, now: Now) {
        let is_legal = self.store.sessions.end(&session.to_string(), now);
        assert!(
            is_legal || !self.sessions.contains(&session),
            "{session} has ended early"
        );
    }

    /// Checks that each of the `reported` predicates fails, with the reported figures.
    pub(crate) fn judge_unmet(
        &mut self,
        body: &ValidTransaction,
        reported: &[FailedPredicate],
        seen: &SeenPages,
        now: Now,
    ) {
        let all = predicates(body);
        for failure in reported {
            match *failure {
                FailedPredicate::Condition { at, actual } => {
                    let condition = all
                        .conditions
                        .iter()
                        .find(|one| one.at == at)
                        .expect("a condition");
                    match condition.test {
                        ValueTest::SessionAlive(session) => self.see_end(session, now),
                        // The model has no limit for the keys of a session.
                        ValueTest::JoinsSession(_) => {}
                        _ => {
                            assert!(
                                !self.store.holds(&translation::condition(condition), now),
                                "{condition:?} holds"
                            );
                            let version = self
                                .store
                                .get(condition.key.as_str())
                                .map(|entry| entry.version.clone());
                            assert_eq!(actual.map(|actual| actual.to_string()), version);
                        }
                    }
                }
                FailedPredicate::Range { at, count, .. } => {
                    let check = all
                        .range_checks
                        .iter()
                        .find(|one| one.at == at)
                        .expect("a range");
                    assert!(
                        !self.store.holds(
                            &translation::range_check(check, seen.content_of(check)),
                            now
                        ),
                        "{check:?} holds"
                    );
                    assert_eq!(
                        count,
                        self.versions_in(&check.range).len() as u64,
                        "the count of {check:?}"
                    );
                }
                FailedPredicate::Claim(refusal) => {
                    let transaction = translation::transaction(body, |_| KeyVersions::new());
                    let reason = match refusal {
                        ClaimRefusal::Ended => CLAIM_ENDED,
                        _ => CLAIMED,
                    };
                    assert!(
                        self.store.claim_refusals(&transaction).contains(&reason),
                        "I24: {refusal:?} of {transaction:?} in {:?}",
                        self.store
                    );
                }
            }
        }
    }

    /// Checks the results of a transaction that has committed in this state.
    pub(crate) fn assert_results(
        &self,
        body: &ValidTransaction,
        found: &[Option<VersionedValue>],
        ranges: &RangeResults,
        seen: &mut SeenPages,
        now: Now,
    ) {
        let (effect, all, keys) = (
            self.effect_of(body, seen, now),
            predicates(body),
            &body.operations().reads,
        );
        let (reads, results) = found.split_at(keys.len());
        let rows: Vec<_> = keys
            .iter()
            .zip(reads)
            .filter_map(|(key, found)| Some(translation::row(key, found.as_ref()?)))
            .collect();
        let keys = keys.iter().map(|key| Range::key(key.as_str())).collect();
        self.assert_shows(
            &View {
                keys,
                rows: &rows,
                ttl: TtlShown::Never,
                hides_due_keys: false,
            },
            now,
        );
        let results: Vec<_> = results
            .iter()
            .flatten()
            .map(|found| found.value.clone().into_bytes())
            .collect();
        assert_eq!(results, effect.results, "{body:?}");
        assert!(
            ranges
                .deleted
                .iter()
                .copied()
                .eq(effect.deleted.iter().map(|count| *count as u64)),
            "{body:?}"
        );
        assert_eq!(ranges.pages.len(), all.range_reads.len());
        for (read, page) in all.range_reads.iter().zip(&ranges.pages) {
            self.assert_page(read, page, TtlShown::Own, now);
            seen.add(page, self.versions_in(&page.covered));
        }
    }

    /// A page is the beginning of its range, and exactly the content of the range that it covers.
    pub(crate) fn assert_page(&self, read: &RangeRead, page: &Page, ttl: TtlShown, now: Now) {
        let rows: Vec<_> = page.rows.iter().map(translation::row_with_ttl).collect();
        let keys = vec![translation::range(&page.covered)];
        self.assert_shows(
            &View {
                keys,
                rows: &rows,
                ttl,
                hides_due_keys: false,
            },
            now,
        );
        let mut whole = self.versions_in(&read.range);
        if read.reverse {
            whole.reverse();
        }
        assert!(
            rows.iter()
                .map(|row| &row.key)
                .eq(whole.iter().take(rows.len()).map(|(key, _)| key)),
            "{read:?}"
        );
        if page.has_more {
            assert!((1..=read.limit.expect("a page")).contains(&rows.len()));
        } else {
            assert!(read.limit.is_none_or(|limit| rows.len() <= limit));
            assert_eq!(page.covered, read.range);
        }
    }

    fn assert_shows(&self, view: &View<'_>, now: Now) {
        assert_eq!(
            self.store.compare(view, now),
            Ok(()),
            "{view:?} at {now:?} in {:?}",
            self.store
        );
    }
}

impl SeenPages {
    /// The keys of the page whose version a check names. A version that no page had fits no keys.
    fn content_of(&self, check: &RangeCheck) -> KeyVersions {
        let RangeTest::Version(version @ Some(_)) = check.test else {
            return KeyVersions::new();
        };
        let page = self.0.iter().find(|(_, known, _)| *known == version);
        page.map_or_else(|| vec![Default::default()], |(.., keys)| keys.clone())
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
