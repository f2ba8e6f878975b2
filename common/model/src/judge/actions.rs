//! The actions that happen at one moment, and the states in which each can happen.

use std::collections::{BTreeMap, BTreeSet};

use super::{Event, Record, loading};
use crate::{
    api::{
        ChangeKind, Check, Claim, Committed, Id, Key, Range, Read, Row, Rows, Transaction, Version,
        Write,
    },
    spec::{Entry, Now, Store, TtlShown, View},
};

/// The largest value that a watch delivers. For a larger value it reports only the size.
pub(super) const WATCHED_VALUE_BYTES_MAX: usize = 64 * 1024;

/// Something that happens at one moment.
#[derive(Debug)]
pub(super) enum Action<'a> {
    /// All of these hold. The state stays as it is.
    Observe(Vec<Fact<'a>>),
    /// A transaction commits, with its response if that is known.
    Commit(&'a Transaction, Option<&'a Committed>),
    /// `DELETE /keys` deletes keys that it has listed before.
    DeleteListed(Deletion<'a>),
    OpenSession(&'a Id, u64),
    RenewSession(&'a Id),
    /// A client asks for the end of a session.
    BeginClosing(&'a Id),
    /// A client is told that a session has ended.
    SeeEnded(&'a Id),
    /// A client is told that a session has ended, and that its keys are deleted.
    SeeClosed(&'a Id),
}

/// A statement about one state.
#[derive(Debug)]
pub(super) enum Fact<'a> {
    Shows(View<'a>),
    /// The key has this version, or no value.
    HasVersion(&'a Key, Option<&'a Version>),
    /// The ranges have exactly this number of keys.
    HasCount(Vec<Range>, usize),
    /// The ranges have this number of keys. Each key in the set may have changed concurrently, so it may or may not be
    /// counted.
    HasAbout(Vec<Range>, usize, BTreeSet<&'a Key>),
    /// The ranges of a listed folder have a key that has not expired.
    HasKey(Vec<Range>),
    Fails(&'a Check),
    /// The write gets the error with this code.
    DoesNotApply(&'a Write, &'a str),
    /// A session may have no room for the keys of the transaction, beside those of the prepared ones.
    Overfills(&'a Transaction, Vec<&'a Transaction>),
    /// The transaction may need more memory than the values that it replaces.
    AddsData(&'a Transaction),
    /// The transaction may read or delete too much, while this number of keys may change.
    IsTooLarge(&'a Transaction, usize),
    /// The claims refuse the transaction with this reason.
    IsExcluded(&'a Transaction, &'a str),
    /// A claim covers one of the keys.
    CoversAny(BTreeSet<&'a Key>),
    /// A restore claims a part of the ranges.
    IsLoading(Vec<Range>),
    /// The claim exists, or does not.
    HasClaim(&'a Claim, bool),
    /// Exactly the events before the cut have happened.
    IsAt(Cut),
    /// A fact that another call has shown.
    ShownBy(&'a Record, Box<Fact<'a>>),
}

/// The beginning of a watch among the events of the history.
#[derive(Debug, Default)]
pub(super) struct Cut {
    /// The indexes of the events that concern the watched keys, but precede the watch.
    pub(super) before: Vec<usize>,
    /// The indexes of the events that the watch has delivered.
    pub(super) after: Vec<usize>,
}

/// A deletion of listed keys.
#[derive(Debug)]
pub(super) struct Deletion<'a> {
    pub(super) range: Range,
    /// The greatest number of keys that it deletes.
    pub(super) limit: usize,
    /// The keys that its listing may have missed. `None` if that is true of all keys.
    pub(super) restless: Option<BTreeSet<&'a Key>>,
}

impl Action<'_> {
    /// Whether the action could be the cause of an event.
    pub(super) fn may_cause(&self, event: &Event) -> bool {
        let first = &event.changes[0];
        match self {
            Self::Commit(transaction, _) => {
                first.kind != ChangeKind::Expire
                    && transaction
                        .writes
                        .iter()
                        .any(|write| write.keys().includes(&first.row.key))
            }
            Self::DeleteListed(_) => first.kind == ChangeKind::Delete,
            _ => false,
        }
    }

    /// Carries out an action that may change the state. `event` has the changes of values that it has to make.
    pub(super) fn carry_out(
        &self,
        store: &Store,
        event: Option<&Event>,
        now: Now,
    ) -> Result<Store, String> {
        let mut next = store.clone();
        let (is_legal, anomaly) = match self {
            Self::Observe(_) => unreachable!("an observation changes nothing"),
            Self::Commit(transaction, response) => {
                return commit(next, transaction, *response, event, now);
            }
            Self::DeleteListed(deletion) => (
                deletion.carry_out(&mut next, event, now),
                "a deletion has the wrong keys",
            ),
            Self::OpenSession(id, ttl) => (
                next.sessions.open(id, *ttl, now),
                "the id of a session is used twice",
            ),
            Self::RenewSession(id) => (
                next.sessions.renew(id, now),
                "a session is renewed after its end",
            ),
            Self::BeginClosing(id) => {
                next.sessions.begin_closing(id);
                return Ok(next);
            }
            Self::SeeEnded(id) => (next.sessions.end(id, now), "a session has ended early"),
            Self::SeeClosed(id) => (
                next.sessions.end(id, now) && next.keys_of(id).next().is_none(),
                "a key remains after the close of its session",
            ),
        };
        is_legal.then_some(next).ok_or_else(|| anomaly.to_owned())
    }
}

impl Fact<'_> {
    /// The keys on which the fact depends. A view's keys are left out, since the view checks their expiry itself.
    fn keys(&self) -> Vec<Range> {
        match self {
            Self::HasVersion(key, _) => vec![Range::key(key)],
            Self::HasCount(ranges, _) | Self::HasAbout(ranges, ..) => ranges.clone(),
            Self::Fails(check) => Vec::from_iter(check.keys()),
            Self::DoesNotApply(write, _) => vec![write.keys()],
            Self::Shows(_)
            | Self::HasKey(_)
            | Self::Overfills(..)
            | Self::AddsData(_)
            | Self::IsTooLarge(..)
            | Self::IsExcluded(..)
            | Self::CoversAny(_)
            | Self::IsLoading(_)
            | Self::HasClaim(..)
            | Self::IsAt(_)
            | Self::ShownBy(..) => Vec::new(),
        }
    }

    /// Fails if the fact depends on a key that must have expired.
    fn check_due_keys(
        &self,
        store: &Store,
        now: Now,
        awaits_expiry: impl Fn(&Key) -> bool,
    ) -> Result<(), String> {
        // A count leaves out the due keys, like a view. Their sweep may come later, with keys that are not due yet.
        let is_count = matches!(self, Self::HasCount(..) | Self::HasAbout(..));
        let ranges = self.keys();
        let mut stored = ranges.iter().flat_map(|range| store.range(range));
        match stored.find(|(key, entry)| entry.is_due(now) && (!is_count || awaits_expiry(key))) {
            Some((key, _)) => Err(format!("a response depends on the expired key {key:?}")),
            None => Ok(()),
        }
    }

    /// Checks the fact. `has_happened` tells for each of the `events` whether it has happened.
    pub(super) fn check(
        &self,
        store: &Store,
        (events, has_happened): (&[Event], &[bool]),
        now: Now,
    ) -> Result<(), String> {
        // If the next event of a key is its expiry, a read that omits the key must follow that event. Only a write may
        // replace a due key without an expiry event.
        let awaits_expiry = |key: &Key| {
            let coming = events.iter().zip(has_happened).filter(|(_, has)| !**has);
            let mut coming = coming.map(|(event, _)| event);
            let next = coming.find(|event| event.keys().any(|it| it == key));
            // The keys of one sweep have fallen due at different moments.
            next.is_some_and(
                |event| matches!(&event.changes[..], [only] if only.kind == ChangeKind::Expire),
            )
        };
        self.check_due_keys(store, now, awaits_expiry)?;
        let (holds, anomaly) = match self {
            Self::Shows(view) => {
                store.compare(view, now)?;
                let stored = view.keys.iter().flat_map(|range| store.range(range));
                let mut due = stored.filter(|(_, entry)| entry.may_be_due(now));
                let is_shown = |key: &Key| view.rows.iter().any(|row| row.key == *key);
                (
                    due.all(|(key, _)| is_shown(key) || !awaits_expiry(key)),
                    "a read lacks a key before its expiry",
                )
            }
            Self::ShownBy(record, fact) => {
                return fact
                    .check(store, (events, has_happened), now)
                    .map_err(|anomaly| format!("{anomaly}: {record}"));
            }
            Self::HasVersion(key, version) => (
                store.get(key).map(|entry| &entry.version) == *version,
                "a response names the wrong version",
            ),
            Self::HasCount(ranges, count) => {
                let entries = || unexpired(store, ranges, now);
                let certain = entries()
                    .filter(|(key, entry)| !entry.may_be_due(now) || awaits_expiry(key))
                    .count();
                (
                    (certain..=entries().count()).contains(count),
                    "a wrong count",
                )
            }
            Self::HasAbout(ranges, count, restless) => {
                let resting =
                    || unexpired(store, ranges, now).filter(|(key, _)| !restless.contains(key));
                let certain = resting()
                    .filter(|(_, entry)| !store.may_vanish(entry, now))
                    .count();
                (
                    (certain..=resting().count() + restless.len()).contains(count),
                    "a wrong count",
                )
            }
            Self::HasKey(ranges) => (
                unexpired(store, ranges, now).next().is_some(),
                "a listing has an empty folder",
            ),
            Self::Fails(check) => (
                !store.holds(check, now),
                "a conflict names a check that holds",
            ),
            Self::DoesNotApply(write, code) => (
                store.error_of(write) == Some(code),
                "a write is refused although it applies",
            ),
            Self::Overfills(transaction, prepared) => (
                store.may_overfill(transaction, prepared),
                "a session is full although it has room",
            ),
            Self::AddsData(transaction) => (
                store.may_grow_by(transaction, now),
                "a write that adds no data is refused for lack of memory",
            ),
            Self::IsTooLarge(transaction, restless) => (
                store.may_be_too_large(transaction, *restless),
                "a transaction is refused although it fits the limits",
            ),
            Self::IsExcluded(transaction, reason) => (
                store.claim_refusals(transaction).contains(reason),
                "a transaction is refused although the claims allow it",
            ),
            Self::CoversAny(keys) => (
                keys.iter().any(|key| store.claims.cover(key)),
                "a deletion is refused although the claims allow it",
            ),
            Self::IsLoading(ranges) => (
                (store.claims.iter()).any(|claim| loading::may_refuse(claim, ranges)),
                "a read is refused although no restore claims its keys",
            ),
            Self::HasClaim(claim, exists) => (
                store.claims.contains(claim) == *exists,
                "a list has the wrong claims",
            ),
            Self::IsAt(Cut { before, after }) => (
                before.iter().all(|event| has_happened[*event])
                    && !after.iter().any(|event| has_happened[*event]),
                "a watch begins at the wrong moment",
            ),
        };
        holds.then_some(()).ok_or_else(|| anomaly.to_owned())
    }
}

/// The keys of some ranges whose times to live may not have ended.
fn unexpired<'a>(
    store: &'a Store,
    ranges: &[Range],
    now: Now,
) -> impl Iterator<Item = (&'a Key, &'a Entry)> {
    let stored = ranges.iter().flat_map(|range| store.range(range));
    stored.filter(move |(_, entry)| !entry.is_due(now))
}

impl Deletion<'_> {
    fn carry_out(&self, store: &mut Store, event: Option<&Event>, now: Now) -> bool {
        let changes = event.map_or(&[][..], |event| &event.changes);
        let deletes_only_present_keys = changes.iter().all(|change| {
            let key = &change.row.key;
            change.kind == ChangeKind::Delete
                && self.range.includes(key)
                && store.get(key).is_some()
                && !store.claims.cover(key)
        });
        store.replay(changes);
        let skips_no_key = self.restless.as_ref().is_none_or(|restless| {
            store
                .range(&self.range)
                .all(|(key, entry)| restless.contains(key) || entry.may_be_due(now))
        });
        deletes_only_present_keys && skips_no_key && changes.len() <= self.limit
    }
}

/// What a read of a transaction has shown.
pub(super) fn view_of<'a>(read: &Read, found: &'a Rows, ttl_of_page: TtlShown) -> View<'a> {
    let (range, ttl) = match read {
        Read::Key(key) => (Range::key(key), TtlShown::Never),
        Read::Page(page) => (page.covered(found.next.as_ref()), ttl_of_page),
    };
    View {
        keys: vec![range],
        rows: &found.rows,
        ttl,
        hides_due_keys: false,
    }
}

fn commit(
    mut store: Store,
    transaction: &Transaction,
    response: Option<&Committed>,
    event: Option<&Event>,
    now: Now,
) -> Result<Store, String> {
    let effect = store
        .execute(transaction, now)
        .map_err(|refusal| format!("a transaction commits despite {refusal:?}"))?;
    let changes = event.map_or(&[][..], |event| &event.changes);
    let is_the_event = effect.values.len() == changes.len()
        && effect
            .values
            .iter()
            .zip(changes)
            .all(|((key, value), change)| {
                let Row {
                    size, value: shown, ..
                } = &change.row;
                let kind = if value.is_some() {
                    ChangeKind::Put
                } else {
                    ChangeKind::Delete
                };
                (key, kind, value.as_ref().map(bytes::Bytes::len))
                    == (&change.row.key, change.kind, *size)
                    && (shown == value
                        || (shown.is_none() && *size > Some(WATCHED_VALUE_BYTES_MAX)))
            });
    if !is_the_event {
        return Err(format!(
            "a write has no event with its effect {:.500}",
            format!("{:?}", effect.values)
        ));
    }
    let versions = changes
        .iter()
        .filter_map(|change| Some((change.row.key.clone(), change.row.version.clone()?)));
    let mut versions: BTreeMap<_, _> = versions.collect();
    if let Some(response) = response {
        if response.versions != versions {
            return Err("a response and its event have different versions".to_owned());
        }
        if !response.are_results_omitted
            && (&response.results, &response.deleted) != (&effect.results, &effect.deleted)
        {
            return Err("a transaction has the wrong results".to_owned());
        }
        for (read, found) in transaction.reads.iter().zip(&response.reads) {
            store.compare(&view_of(read, found, TtlShown::Own), now)?;
        }
    }
    store.apply(effect, |key| versions.remove(key).unwrap_or_default());
    Ok(store)
}
