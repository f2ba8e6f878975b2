//! Replays one watcher's events on a map, and checks the history against it.
//!
//! - Each event is the whole effect of one call that had begun, or an expiry that was due.
//! - Each committed write has exactly one event, and its checks and results fit the state before it.
//! - Each read fits a state within its interval, and no call finds a value after its deadline. In a listing each
//!   key may have a moment of its own, unless the page is consistent.
//! - The order agrees with real time. Between the shards of a cluster that depends on clocks, and is not checked.

use std::{collections::BTreeMap, ops::RangeInclusive, time::Duration};

use bytes::Bytes;
use trandb_client::{Change, ChangeOp, Key, Mutation, TransactionOps, Update, Version};

use super::{
    Event, Moment,
    calls::{Call, Record, Seen},
};
use crate::counts::Tally;

/// The greatest difference between the clients' clock and that of a single server, or of a node.
pub(super) const CLOCK_ERROR: Duration = Duration::from_millis(3);
pub(super) const CLUSTER_CLOCK_ERROR: Duration = Duration::from_millis(500);

/// How late a cluster may expire a key. Faults last for at most six seconds, in which no time may count. The last
/// change of the leader costs two more.
pub(super) const CLUSTER_LATENESS: Duration = Duration::from_secs(8);

#[derive(Debug, Clone)]
struct Entry {
    value: Bytes,
    version: Option<Version>,
    /// The bounds of the deadline.
    deadline: Option<RangeInclusive<Duration>>,
}

impl Entry {
    fn may_be_due(&self, at: Moment) -> bool {
        self.deadline
            .as_ref()
            .is_some_and(|deadline| *deadline.start() <= at.time)
    }

    fn is_due(&self, at: Moment) -> bool {
        self.deadline
            .as_ref()
            .is_some_and(|deadline| *deadline.end() < at.time)
    }
}

type State = BTreeMap<Key, Entry>;

/// A write and the index of the state after it.
type Placed<'a> = (usize, &'a Record, &'a TransactionOps);

pub(super) fn check(
    history: &[Record],
    events: &[Event],
    is_cluster: bool,
    tally: &Tally,
) -> Result<(), String> {
    let tolerance = if is_cluster {
        (CLUSTER_CLOCK_ERROR, CLUSTER_LATENESS)
    } else {
        (CLOCK_ERROR, CLOCK_ERROR)
    };
    let mut unplaced: Vec<_> = history
        .iter()
        .filter_map(|record| match &record.call {
            Call::Write(operations, results) => Some((record, operations, results)),
            _ => None,
        })
        .collect();
    let (mut states, mut placed) = (vec![State::new()], Vec::new());
    for (arrived, changes) in events {
        let mut state = states[states.len() - 1].clone();
        if changes.iter().all(|change| change.op == ChangeOp::Expire) {
            tally.count("key expired");
            if !changes.iter().all(|change| {
                state
                    .remove(&change.key)
                    .is_some_and(|entry| entry.may_be_due(*arrived))
            }) {
                return Err(format!(
                    "an expiry is early or doubled: {changes:?} at {arrived:?}"
                ));
            }
        } else {
            let effect = changes
                .iter()
                .map(|change| (&change.key, change.value()))
                .collect();
            let cause = unplaced.iter().position(|(record, operations, _)| {
                record.invoked < *arrived && effect_of(operations, &state).as_ref() == Some(&effect)
            });
            let cause = cause.ok_or_else(|| format!("an event is doubled, early, partial or out of order: {changes:?} after {state:?}"))?;
            let (record, operations, results) = unplaced.swap_remove(cause);
            if !fits(record, operations, results, &state, &effect) {
                return Err(format!(
                    "a write does not fit the state before its event: {record:?} after {state:?}"
                ));
            }
            let applied = record.invoked.time..=record.completed.unwrap_or(*arrived).time;
            apply(&mut state, operations, changes, &applied, tolerance);
            placed.push((states.len(), record, operations));
        }
        states.push(state);
    }
    if let Some((record, ..)) = unplaced
        .iter()
        .find(|(record, ..)| record.completed.is_some())
    {
        return Err(format!("a committed write has no event: {record:?}"));
    }
    check_order(&placed, is_cluster)?;
    history
        .iter()
        .try_for_each(|record| check_read(record, &states, &placed, is_cluster, tally))
}

/// The new values of the keys that change. `None` if a write does not apply.
fn effect_of<'a>(
    operations: &'a TransactionOps,
    state: &State,
) -> Option<BTreeMap<&'a Key, Option<Bytes>>> {
    let mut effect = BTreeMap::new();
    for write in &operations.writes {
        let old = state
            .get(write.key())
            .map(|entry| String::from_utf8_lossy(&entry.value));
        let integer = |absent| {
            old.as_ref()
                .map_or(Some(absent), |text| text.parse::<i64>().ok())
        };
        let new = match write {
            Mutation::SetTtl { .. } if old.is_none() => return None,
            Mutation::Delete { .. } if old.is_some() => None,
            Mutation::SetTtl { .. } | Mutation::Delete { .. } => continue,
            Mutation::Put { value, .. } | Mutation::PutExpiring { value, .. } => {
                Some(value.clone().into_bytes())
            }
            Mutation::Update { update, .. } => Some(Bytes::from(match update {
                Update::Add(amount) => (integer(0)? + amount).to_string(),
                Update::Max(least) => integer(*least)?.max(*least).to_string(),
                Update::Append(suffix) => (old.unwrap_or_default()
                    + String::from_utf8_lossy(suffix.as_bytes()))
                .into_owned(),
            })),
        };
        effect.insert(write.key(), new);
    }
    Some(effect)
}

fn fits(
    record: &Record,
    operations: &TransactionOps,
    results: &[Option<Bytes>],
    state: &State,
    effect: &BTreeMap<&Key, Option<Bytes>>,
) -> bool {
    let reads = operations
        .reads
        .iter()
        .map(|key| state.get(key).map(|entry| entry.value.clone()));
    let expected: Vec<_> = reads
        .chain(operations.updated().map(|key| effect[key].clone()))
        .collect();
    let mut used = operations
        .looked_at()
        .chain(operations.updated())
        .filter_map(|key| state.get(key));
    (results.is_empty() || results == expected)
        && operations
            .checks
            .iter()
            .all(|check| check.version == state.get(&check.key).and_then(|entry| entry.version))
        && !used.any(|entry| entry.is_due(record.invoked))
}

fn apply(
    state: &mut State,
    operations: &TransactionOps,
    changes: &[Change],
    at: &RangeInclusive<Duration>,
    (early, late): (Duration, Duration),
) {
    for write in &operations.writes {
        let ttl = write.ttl().map(Duration::from);
        let deadline =
            ttl.map(|ttl| (*at.start() + ttl).saturating_sub(early)..=*at.end() + ttl + late);
        let old = state.remove(write.key());
        let new = match changes.iter().find(|change| change.key == *write.key()) {
            None => old.map(|old| Entry { deadline, ..old }),
            Some(change) => change.value().map(|value| Entry {
                value,
                version: change.version,
                deadline: old
                    .filter(|_| write.is_update())
                    .and_then(|old| old.deadline)
                    .or(deadline),
            }),
        };
        state.extend(new.map(|entry| (write.key().clone(), entry)));
    }
}

fn precedes(one: &Record, other: &Record) -> bool {
    one.completed
        .is_some_and(|completed| completed < other.invoked)
}

fn check_order(placed: &[Placed<'_>], is_cluster: bool) -> Result<(), String> {
    for (index, (_, first, first_operations)) in placed.iter().enumerate() {
        for (_, second, operations) in placed[index..]
            .iter()
            .filter(|(_, second, _)| precedes(second, first))
        {
            if !is_cluster
                || operations
                    .changed()
                    .any(|key| first_operations.changed().any(|other| other == key))
            {
                return Err(format!(
                    "events contradict real time: {first:?} came before {second:?}"
                ));
            }
        }
    }
    Ok(())
}

fn check_read(
    read: &Record,
    states: &[State],
    placed: &[Placed<'_>],
    is_cluster: bool,
    tally: &Tally,
) -> Result<(), String> {
    let (seen, is_consistent): (Vec<_>, _) = match &read.call {
        Call::Write(..) => return Ok(()),
        Call::Get(key, seen) => (vec![(key, seen)], false),
        Call::List {
            keys,
            is_consistent,
        } => (keys.iter().collect(), *is_consistent),
    };
    if is_consistent {
        tally.count("consistent listing");
    }
    // A listing hides a due key before it is removed.
    let hides_due_keys = matches!(read.call, Call::List { .. });
    let shows = |state: &State, key, seen: Option<Seen>| match (state.get(key), seen) {
        (None, seen) => seen.is_none(),
        (Some(entry), None) => {
            hides_due_keys && read.completed.is_some_and(|at| entry.may_be_due(at))
        }
        (Some(entry), Some(seen)) => {
            entry.version == Some(seen.version)
                && entry.deadline.is_some() == seen.expires
                && !entry.is_due(read.invoked)
        }
    };
    let keys_per_moment = if is_consistent && !is_cluster {
        usize::MAX
    } else {
        1
    };
    for together in seen.chunks(keys_per_moment) {
        let writes = placed.iter().filter(|(.., operations)| {
            !is_cluster || operations.changed().any(|key| key == together[0].0)
        });
        let first = writes
            .clone()
            .rfind(|(_, write, _)| precedes(write, read))
            .map_or(0, |(index, ..)| *index);
        let end = writes
            .clone()
            .find(|(_, write, _)| precedes(read, write))
            .map_or(states.len(), |(index, ..)| *index);
        if !states[first..end]
            .iter()
            .any(|state| together.iter().all(|&(key, seen)| shows(state, key, *seen)))
        {
            return Err(format!(
                "a read fits no state of its interval: {read:?}, {:?}",
                &states[first..end]
            ));
        }
    }
    Ok(())
}
