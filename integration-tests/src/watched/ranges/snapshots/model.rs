//! Judges a snapshot by the events of the whole run.
//!
//! The snapshot's own watch cuts these events in two. A cluster has several valid orders of unrelated writes, so the
//! cut need not be one place in the list.
//!
//! - For each key the watch has the last events, each of them whole and once.
//! - The cut agrees with real time. For a snapshot of all keys, the writes before it and then the others are a valid
//!   serial order.
//! - Every read shows the state after the events before the cut. That has no key which was due before the opening.

use std::{collections::BTreeMap, time::Duration};

use serde_json::Value as Json;
use trandb_client::Change;

use super::{Read, Route, Snapshot};
use crate::{
    counts::Tally,
    watched::{
        Event,
        calls::PREFIX,
        exchange::{rows, text},
        ranges::{
            Record,
            model::{Model, replay},
            state::{Entry, includes},
        },
    },
};

/// The writes of a run.
pub(super) struct Run<'a> {
    history: &'a [Record],
    events: &'a [Event],
    is_cluster: bool,
    model: Model<'a>,
}

/// The moment of a snapshot among the events.
struct Cut<'a> {
    /// For each event, whether it follows the moment. `None` if it has no key of the snapshot.
    is_later: Vec<Option<bool>>,
    state: BTreeMap<&'a str, &'a Entry>,
}

fn within<'a>(prefix: &str, changes: &'a [Change]) -> Vec<&'a Change> {
    let is_inside = |change: &&Change| change.key.as_str().starts_with(prefix);
    changes.iter().filter(is_inside).collect()
}

impl<'a> Run<'a> {
    pub(super) fn new(
        history: &'a [Record],
        events: &'a [Event],
        is_cluster: bool,
    ) -> Result<Self, String> {
        Ok(Self {
            history,
            events,
            is_cluster,
            model: replay(history, events, is_cluster, &Tally::default())?,
        })
    }

    /// Checks a snapshot whose watch has the events `later`.
    pub(super) fn check(
        &self,
        snapshot: &Snapshot,
        later: &[Vec<Change>],
        tally: &Tally,
    ) -> Result<(), String> {
        let cut = self.cut(snapshot.prefix, later)?;
        self.check_real_time(&cut, &snapshot.opening)?;
        if snapshot.prefix == PREFIX && !cut.is_later.is_sorted() {
            let mut events: Vec<_> = cut.is_later.iter().zip(self.events).collect();
            events.sort_by_key(|(is_later, _)| **is_later);
            let events: Vec<_> = events.into_iter().map(|(_, event)| event.clone()).collect();
            replay(self.history, &events, self.is_cluster, &Tally::default())
                .map_err(|anomaly| format!("a snapshot is in no serial order: {anomaly}"))?;
        }
        for read in &snapshot.reads {
            check_read(read, &cut, snapshot.opening.invoked.time)?;
            tally.count(&format!("snapshot read: {:?}", read.route));
        }
        if cut.state.values().any(|entry| entry.gone_at.is_some()) {
            tally.count("snapshot with an expiring key");
        }
        Ok(())
    }

    fn cut(&self, prefix: &str, later: &[Vec<Change>]) -> Result<Cut<'_>, String> {
        let mut is_later = vec![None; self.events.len()];
        // The indexes of each key's events that are not known to follow the moment.
        let mut earlier = BTreeMap::<&str, Vec<usize>>::new();
        for (index, (_, changes)) in self.events.iter().enumerate() {
            for change in within(prefix, changes) {
                earlier.entry(change.key.as_str()).or_default().push(index);
                is_later[index] = Some(false);
            }
        }
        for changes in later.iter().rev().map(|changes| within(prefix, changes)) {
            for change in &changes {
                let index = earlier.get_mut(change.key.as_str()).and_then(Vec::pop);
                let index = index.filter(|index| within(prefix, &self.events[*index].1) == changes);
                let index = index.ok_or_else(|| {
                    let keys: Vec<_> = changes.iter().map(|one| (&one.key, one.version)).collect();
                    format!("the watch of a snapshot has a gap, a repeat or a part: {keys:?}")
                })?;
                is_later[index] = Some(true);
            }
        }
        let entry = |(key, indexes): (_, Vec<usize>)| {
            Some((key, self.model.states[indexes.last()? + 1].0.get(key)?))
        };
        let state = earlier.into_iter().filter_map(entry).collect();
        Ok(Cut { is_later, state })
    }

    fn check_real_time(&self, cut: &Cut<'_>, opening: &Record) -> Result<(), String> {
        let side = |is_later| {
            let writes = self.history.iter().zip(&self.model.places);
            let is_there = |place: usize| cut.is_later[place - 1] == Some(is_later);
            let writes = writes.filter(|(_, place)| place.is_some_and(is_there));
            writes.map(|(write, _)| write).chain([opening]).collect()
        };
        let (before, after): (Vec<_>, Vec<_>) = (side(false), side(true));
        for first in before {
            if let Some(second) = after.iter().find(|second| second.precedes(first)) {
                let [first, second] = [first, second].map(|write| write.request.to_string());
                return Err(format!(
                    "a snapshot contradicts real time: it follows {first:.500} and precedes {second:.500}"
                ));
            }
        }
        Ok(())
    }
}

fn check_read(read: &Read, cut: &Cut<'_>, opened: Duration) -> Result<(), String> {
    let Read {
        route,
        selection,
        response,
    } = read;
    let entries = cut.state.iter();
    let mut expected: Vec<_> = entries.filter(|one| includes(selection, one.0)).collect();
    if selection["reverse"] == true {
        expected.reverse();
    }
    let count = expected.len();
    let limit = selection["limit"]
        .as_u64()
        .and_then(|it| it.try_into().ok());
    expected.truncate(limit.unwrap_or(count));
    let shows = |(row, (key, entry)): (&&Json, &(&&str, &&Entry))| {
        let has_value = match route {
            Route::Listing => row["size"] == entry.text.len(),
            _ => row["text"] == entry.text,
        };
        let tells_ttl = matches!(route, Route::Page | Route::Listing);
        (text(&row["key"]), text(&row["version"])) == (key, &entry.version)
            && has_value
            && (!tells_ttl || row["ttl"].is_u64() == entry.gone_at.is_some())
    };
    let shown = rows(&response["values"]).iter();
    let shown = shown.chain(rows(&response["keys"]));
    let shown: Vec<_> = shown.filter(|row| !row["version"].is_null()).collect();
    let is_right = match route {
        Route::Count => response["count"] == count,
        _ => {
            shown.len() == expected.len()
                && shown.iter().zip(&expected).all(shows)
                && (count == expected.len() || response["next"].is_string())
        }
    };
    let is_due = |(_, entry): &(_, &&Entry)| entry.gone_at.is_some_and(|at| at < opened);
    let anomaly = if !is_right {
        "a snapshot differs from the state at its watch id"
    } else if expected.iter().any(is_due) {
        "a snapshot has a key that was due"
    } else {
        return Ok(());
    };
    let expected: Vec<_> = expected.iter().map(|it| (it.0, &it.1.version)).collect();
    let response = response.to_string();
    Err(format!(
        "{anomaly}: {route:?} of {selection} has {response:.2000}, the state has {expected:?}"
    ))
}
