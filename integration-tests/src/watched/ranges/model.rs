//! Replays a watcher's events, and checks the history against the resulting states.
//!
//! - Each event is the whole effect of one request, or an expiry. Each committed write has exactly one event.
//! - The checks and results of a write fit the state before its event.
//! - A request without an event fits one state of its interval. So does each check that a conflict names.
//! - All copies of a request get the same outcome and the same results.
//! - Two pages have the same version exactly if they have the same content.
//!
//! In a cluster the order of unrelated writes depends on clocks, and a reader may see another one. There each key of a
//! page may have a moment of its own, and only the sum of the accounts and the limit of bookings show a torn page.

use std::{collections::BTreeSet, time::Duration};

use serde_json::{Value as Json, json};
use trandb_client::{Change, ChangeOp};

use super::{
    ACCOUNTS, BALANCES_SUM, BOOKINGS_MAX, DAYS, LARGE, Record, rows,
    state::{Content, Effect, Entry, RangeVersions, State, content_of, covers, includes},
    text,
};
use crate::{
    counts::Tally,
    watched::{
        Event,
        model::{CLOCK_ERROR, CLUSTER_LATENESS},
    },
};

pub(super) struct Model<'a> {
    history: &'a [Record],
    versions: RangeVersions<'a>,
    /// The empty state, and the state after each event.
    pub(super) states: Vec<State>,
    /// For each record with an event, the index of the state after it.
    pub(super) places: Vec<Option<usize>>,
    /// How late a key may expire.
    lateness: Duration,
}

/// Checks the writes in the order of `events`.
pub(super) fn replay<'a>(
    history: &'a [Record],
    events: &[Event],
    is_cluster: bool,
    tally: &Tally,
) -> Result<Model<'a>, String> {
    let mut model = Model {
        history,
        versions: range_versions(history)?,
        states: vec![State::default()],
        places: vec![None; history.len()],
        lateness: if is_cluster {
            CLUSTER_LATENESS
        } else {
            CLOCK_ERROR
        },
    };
    for event in events {
        model.replay(event, tally)?;
    }
    Ok(model)
}

pub(super) fn check(
    history: &[Record],
    events: &[Event],
    is_cluster: bool,
    tally: &Tally,
) -> Result<(), String> {
    let model = replay(history, events, is_cluster, tally)?;
    let keys = model.states.iter().flat_map(|state| state.0.keys());
    let keys: BTreeSet<_> = keys.map(String::as_str).collect();
    for (record, place) in history.iter().zip(&model.places) {
        let verdict = check_copies(record, &model.states[model.states.len() - 2])
            .and_then(|()| pages(record).try_for_each(|(read, page)| check_page(read, page, &keys)))
            .and_then(|()| match place {
                Some(_) => Ok(()),
                None if !record.commits.is_empty() && has_effect(record) => {
                    Err("a committed write has no event".to_owned())
                }
                None if is_cluster => Ok(()),
                None => model.check_at_one_moment(record),
            })
            .and_then(|()| model.check_each_key(record, &keys));
        verdict.map_err(|anomaly| describe(&anomaly, record))?;
        count(record, tally);
    }
    Ok(())
}

fn describe(anomaly: &str, record: &Record) -> String {
    let responses = json!([record.commits, record.conflicts]).to_string();
    format!(
        "{anomaly}; request, from {:?} to {:?}: {:.2000}; responses: {responses:.4000}",
        record.invoked,
        record.completed,
        record.request.to_string(),
    )
}

/// Counts the cases that a series of runs must contain.
fn count(record: &Record, tally: &Tally) {
    let failed = record
        .conflicts
        .iter()
        .flat_map(|conflict| rows(&conflict["failed"]));
    for row in failed {
        tally.count(if row["key"].is_null() {
            "range check failed"
        } else {
            "condition failed"
        });
    }
    let Some(last) = record.commits.last() else {
        return;
    };
    for check in rows(&record.request["checks"]) {
        tally.count(if check["key"].is_null() {
            "range check held"
        } else {
            "condition held"
        });
    }
    for (name, occurred) in [
        (
            "results omitted",
            last["results_omitted"] == true && record.request["id"].is_string(),
        ),
        (
            "page repeated",
            record.commits.len() > 1 && !rows(&last["reads"]).is_empty(),
        ),
        (
            "page with more",
            pages(record).any(|(_, page)| page["next"].is_string()),
        ),
        ("range deleted", last["deleted"][0].as_u64() > Some(1)),
    ] {
        if occurred {
            tally.count(name);
        }
    }
}

/// The reads of ranges with their results.
fn pages(record: &Record) -> impl Iterator<Item = (&Json, &Json)> {
    let results = record
        .results()
        .into_iter()
        .flat_map(|response| rows(&response["reads"]));
    let reads = rows(&record.request["reads"]).iter().zip(results);
    reads.filter(|(read, _)| read["key"].is_null())
}

/// Whether a request changes a key, if it is committed.
fn has_effect(record: &Record) -> bool {
    rows(&record.request["writes"])
        .iter()
        .any(|write| write["op"] == "put")
        || record
            .results()
            .is_some_and(|response| response["deleted"][0].as_u64() > Some(0))
}

/// Collects the versions of all pages. That of an empty range is the empty text here.
fn range_versions(history: &[Record]) -> Result<RangeVersions<'_>, String> {
    let mut versions = RangeVersions::from([("", Content::new())]);
    for (_, page) in history.iter().flat_map(pages) {
        let (version, content) = (text(&page["range"]["version"]), content_of(page));
        let mut known = versions.iter();
        if let Some(other) = known.find(|other| (*other.0 == version) != (*other.1 == content)) {
            return Err(format!(
                "a version does not identify its content: {page} and {other:?}"
            ));
        }
        versions.insert(version, content);
    }
    Ok(versions)
}

/// Compares the responses to the copies of a request. `state` is any state after the first event.
fn check_copies(record: &Record, state: &State) -> Result<(), String> {
    if let Some(response) = &record.unexpected {
        return Err(format!("an unexpected response: {response}"));
    }
    if !record.commits.is_empty() && !record.conflicts.is_empty() {
        return Err("a transaction has two outcomes".to_owned());
    }
    let reads_large_values = record.request["reads"][0]["prefix"] == LARGE
        && state.0.keys().any(|key| key.starts_with(LARGE));
    for response in &record.commits {
        let is_omitted = response["results_omitted"] == true;
        // Without an id nothing is retained, so the results are lost with a reply of the home.
        if is_omitted && !reads_large_values && record.request["id"].is_string() {
            return Err("small results were omitted".to_owned());
        }
        if response["versions"] != record.commits[0]["versions"]
            || !(is_omitted || Some(response) == record.results())
        {
            return Err("a repeated transaction has other results".to_owned());
        }
    }
    Ok(())
}

/// Checks the properties of a page that hold in every state. `keys` are all keys of the run.
fn check_page(read: &Json, page: &Json, keys: &BTreeSet<&str>) -> Result<(), String> {
    let values = rows(&page["values"]);
    let mut shown: Vec<_> = values.iter().map(|row| text(&row["key"])).collect();
    let next = page["next"].as_str();
    // No page of this workload is large enough to end before its limit.
    let is_full = read["limit"] == values.len();
    let ends_well = next.is_none_or(|next| is_full && shown.last() == Some(&next))
        && read["limit"]
            .as_u64()
            .is_none_or(|limit| values.len() as u64 <= limit);
    if read["reverse"] == true {
        shown.reverse();
    }
    let balances = values
        .iter()
        .map(|row| text(&row["text"]).parse().unwrap_or(-1));
    let anomaly = if !ends_well || !shown.is_sorted_by(|one, other| one < other) {
        "a page has the wrong length or order"
    } else if !shown
        .iter()
        .all(|key| keys.contains(key) && covers(read, page, key))
    {
        "a phantom: a page has a key that its range never had"
    } else if keys
        .iter()
        .any(|key| covers(read, page, key) != includes(&page["range"], key))
    {
        "the `range` of a page is not the range that it covers"
    } else if DAYS.contains(&text(&read["prefix"])) && values.len() > BOOKINGS_MAX {
        "a phantom: a day is overbooked"
    } else if *read == json!({"prefix": ACCOUNTS})
        && (balances.clone().any(i64::is_negative) || balances.sum::<i64>() != BALANCES_SUM)
    {
        "the accounts have a negative balance or a wrong sum"
    } else {
        return Ok(());
    };
    Err(anomaly.to_owned())
}

fn effect_in(changes: &[Change]) -> Effect {
    let text = |change: &Change| {
        change
            .value()
            .map(|value| String::from_utf8_lossy(&value).into_owned())
    };
    changes
        .iter()
        .map(|change| (change.key.to_string(), text(change)))
        .collect()
}

impl Model<'_> {
    fn replay(&mut self, (arrived, changes): &Event, tally: &Tally) -> Result<(), String> {
        let mut state = self.states[self.states.len() - 1].clone();
        if changes.iter().all(|change| change.op == ChangeOp::Expire) {
            tally.count("key expired");
            for change in changes {
                let removed = state.0.remove(change.key.as_str());
                removed
                    .and_then(|entry| entry.gone_at)
                    .ok_or_else(|| format!("a key without a deadline expired: {change:?}"))?;
            }
            self.states.push(state);
            return Ok(());
        }
        let effect = effect_in(changes);
        let index = self
            .find_cause(&effect)
            .ok_or_else(|| format!("an event is doubled or has no request: {effect:?}"))?;
        let record = &self.history[index];
        self.check_write(record, &state, &effect)
            .map_err(|anomaly| describe(&anomaly, record))?;
        let applied_by = record.completed.unwrap_or(*arrived).time;
        for change in changes {
            let key = change.key.as_str();
            state.0.remove(key);
            if let (Some(text), Some(version)) = (effect[key].clone(), change.version) {
                let mut writes = rows(&record.request["writes"]).iter();
                let ttl = writes
                    .find(|write| write["key"] == key)
                    .and_then(|write| write["ttl"].as_u64());
                let entry = Entry {
                    text,
                    version: version.to_string(),
                    gone_at: ttl.map(|ttl| applied_by + Duration::from_secs(ttl) + self.lateness),
                };
                state.0.insert(key.to_owned(), entry);
            }
        }
        self.places[index] = Some(self.states.len());
        self.states.push(state);
        Ok(())
    }

    /// The index of the record that has put a unique text of `effect`, or else of the next deletion without a put.
    fn find_cause(&self, effect: &Effect) -> Option<usize> {
        let unique = effect.values().flatten().find(|text| text.starts_with('<'));
        let mut records = self.history.iter().zip(&self.places);
        records.position(|(record, place)| {
            let writes = rows(&record.request["writes"]);
            place.is_none()
                && match unique {
                    Some(unique) => writes.iter().any(|write| write["text"] == *unique),
                    None => {
                        matches!(writes, [write] if write["op"] == "delete") && has_effect(record)
                    }
                }
        })
    }

    fn check_write(&self, record: &Record, before: &State, effect: &Effect) -> Result<(), String> {
        if record.completed.is_some() && record.commits.is_empty() {
            return Err("a refused write has an event".to_owned());
        }
        self.check_commit(record, before)?;
        let expected = before.effect_of(&record.request);
        if expected == *effect {
            return Ok(());
        }
        let has_phantom = expected
            .iter()
            .any(|(key, new)| new.is_none() && !effect.contains_key(key));
        let anomaly = if has_phantom {
            "a phantom has survived a deletion"
        } else {
            "a wrong event"
        };
        Err(format!("{anomaly}: {effect:?} instead of {expected:?}"))
    }

    /// Checks that a transaction can commit in `state`, with its results.
    fn check_commit(&self, record: &Record, state: &State) -> Result<(), String> {
        for check in rows(&record.request["checks"]) {
            state.verify_check(check, &self.versions)?;
        }
        record.results().map_or(Ok(()), |response| {
            state.verify_results(&record.request, response, record.invoked.time)
        })
    }

    /// The states between the last write before `record` and the first one after it. With a `key`, only the writes
    /// that change it count.
    fn interval(&self, record: &Record, key: Option<&str>) -> &[State] {
        let version =
            |place: usize, key: &str| self.states[place].0.get(key).map(|entry| &entry.version);
        let writes = self.history.iter().zip(&self.places);
        let writes = writes.filter_map(|(write, place)| Some((write, (*place)?)));
        let writes = writes.filter(|(_, place)| {
            key.is_none_or(|key| version(place - 1, key) != version(*place, key))
        });
        let (mut first, mut end) = (0, self.states.len());
        for (write, place) in writes {
            if write.precedes(record) {
                first = first.max(place);
            } else if record.precedes(write) {
                end = end.min(place);
            }
        }
        self.states.get(first..end).unwrap_or_default()
    }

    fn check_at_one_moment(&self, record: &Record) -> Result<(), String> {
        let states = self.interval(record, None);
        if !record.commits.is_empty() {
            let mismatches: Option<BTreeSet<_>> = states
                .iter()
                .map(|state| self.check_commit(record, state).err())
                .collect();
            return mismatches.map_or(Ok(()), |all| {
                Err(format!("a read fits no state of its interval: {all:?}"))
            });
        }
        for row in record
            .conflicts
            .iter()
            .flat_map(|conflict| rows(&conflict["failed"]))
        {
            // Without conditions and ranges a row has no place, and the only check of a key's version has failed.
            let mut checks = rows(&record.request["checks"]).iter().enumerate();
            let named = checks.find(|(index, check)| {
                row["at"]
                    .as_str()
                    .is_none_or(|at| at == format!("checks[{index}]"))
                    && (&row["key"], &row["prefix"]) == (&check["key"], &check["prefix"])
            });
            let fails = |(_, check)| {
                states
                    .iter()
                    .any(|state| state.verify_check(check, &self.versions).is_err())
            };
            if !named.is_some_and(fails) {
                return Err(format!(
                    "a conflict names a check that held all the time: {row}"
                ));
            }
        }
        Ok(())
    }

    fn check_each_key(&self, record: &Record, keys: &BTreeSet<&str>) -> Result<(), String> {
        for (read, page) in pages(record) {
            for key in keys.iter().filter(|key| covers(read, page, key)) {
                let mut states = self.interval(record, Some(key)).iter();
                if !states.any(|state| state.matches_page(page, key, record.invoked.time)) {
                    return Err(format!(
                        "a phantom or a stale value: {key} in the page of {read}"
                    ));
                }
            }
        }
        Ok(())
    }
}
