//! The rules of watches: each has every change from its beginning on, once and whole, in a serial order.

use std::collections::{BTreeMap, BTreeSet};

use super::{Event, History, Record, Watch};
use crate::{
    api::{Change, ChangeKind, Check, Key, Reply, Transaction},
    spec::{Now, Store},
};

/// The beginning of a watch among the events of the history.
#[derive(Debug, Default)]
pub(super) struct Cut {
    /// The indexes of the events of its keys that it lacks.
    pub(super) before: Vec<usize>,
    /// The indexes of the events that it has.
    pub(super) after: Vec<usize>,
}

/// Checks that no version is used twice, and that the checks of each transaction hold in the order of the events.
pub(super) fn check_order(history: &History) -> Result<(), String> {
    let (mut versions, mut store) = (BTreeSet::new(), Store::default());
    for event in &history.events {
        let mut puts = event
            .changes
            .iter()
            .filter(|change| change.kind == ChangeKind::Put);
        if !puts.all(|put| {
            put.row.version.is_some() && versions.insert((&put.row.key, &put.row.version))
        }) {
            return Err(format!("a version is used twice: {event}"));
        }
        if !event.keys().is_sorted_by(|key, next| key < next) {
            return Err(format!("an event is not in the order of its keys: {event}"));
        }
        if let Some((record, transaction)) = cause(event, history) {
            // This state has only versions. The search judges the other checks.
            let mut checks = transaction.checks.iter().filter(|check| {
                matches!(
                    check,
                    Check::Version(..)
                        | Check::Exists(..)
                        | Check::Unchanged(..)
                        | Check::CountAtMost(..)
                )
            });
            if !checks.all(|check| store.holds(check, Now::default())) {
                return Err(format!(
                    "the events are in no serial order: {event}\n  of {record}"
                ));
            }
        }
        store.replay(&event.changes);
    }
    Ok(())
}

/// The transaction whose response names a version of the event.
fn cause<'a>(event: &Event, history: &'a History) -> Option<(&'a Record, &'a Transaction)> {
    let put = &event
        .changes
        .iter()
        .find(|change| change.kind == ChangeKind::Put)?
        .row;
    let has_version = |record: &&Record| matches!(&record.reply, Reply::Committed(committed) if committed.versions.get(&put.key) == put.version.as_ref());
    let record = history.records.iter().find(has_version)?;
    Some((record, record.request.call.transaction()?))
}

/// Finds the beginning of a watch. For each key it must have the last events of the history.
pub(super) fn cut(watch: &Watch, history: &History) -> Result<Cut, String> {
    check_expiries(watch)?;
    let keys = &watch.request.keys;
    let mut earlier = BTreeMap::<&Key, Vec<usize>>::new();
    for (index, event) in history.events.iter().enumerate() {
        for key in event.keys().filter(|key| keys.includes(key)) {
            earlier.entry(key).or_default().push(index);
        }
    }
    let mut cut = Cut::default();
    for changes in watch.events.iter().rev() {
        let changes: Vec<_> = changes
            .iter()
            .filter(|change| change.kind != ChangeKind::Ttl)
            .collect();
        let indexes: BTreeSet<_> = changes
            .iter()
            .map(|change| earlier.get_mut(&change.row.key).and_then(Vec::pop))
            .collect();
        let is_the_event = |index: usize| {
            let whole: Vec<_> = history.events[index]
                .changes
                .iter()
                .filter(|change| keys.includes(&change.row.key))
                .collect();
            whole.len() == changes.len()
                && whole
                    .iter()
                    .zip(&changes)
                    .all(|(one, other)| agree(one, other))
        };
        match Vec::from_iter(indexes)[..] {
            [] => {}
            [Some(index)] if is_the_event(index) => cut.after.push(index),
            _ => {
                let changes = format!("{changes:?}");
                return Err(format!(
                    "a watch has a gap, a repeat or a part of an event: {changes:.700} in {:?}",
                    watch.request
                ));
            }
        }
    }
    cut.before.extend(earlier.into_values().flatten());
    let is_in_order =
        history.environment.is_cluster || cut.after.is_sorted_by(|later, earlier| later > earlier);
    is_in_order
        .then_some(cut)
        .ok_or_else(|| format!("two watches have different orders: {:?}", watch.request))
}

/// Whether two watches show the same change. A full watch has no versions, and others have no large values.
fn agree(one: &Change, other: &Change) -> bool {
    fn agree<T: PartialEq>(one: Option<&T>, other: Option<&T>) -> bool {
        one.zip(other).is_none_or(|(one, other)| one == other)
    }
    let (row, other_row) = (&one.row, &other.row);
    (one.kind, &row.key, row.size) == (other.kind, &other_row.key, other_row.size)
        && agree(row.version.as_ref(), other_row.version.as_ref())
        && agree(row.value.as_ref(), other_row.value.as_ref())
}

/// Checks that a key expires in a full watch only if its last change there has a time to live.
fn check_expiries(watch: &Watch) -> Result<(), String> {
    let mut has_ttl = BTreeMap::new();
    for Change { kind, row } in watch
        .events
        .iter()
        .flatten()
        .filter(|_| watch.request.is_full)
    {
        if has_ttl.insert(&row.key, row.ttl.is_some()) == Some(false) && *kind == ChangeKind::Expire
        {
            return Err(format!(
                "a full watch lacks the time to live of a key that expires: {:?}",
                row.key
            ));
        }
    }
    Ok(())
}
