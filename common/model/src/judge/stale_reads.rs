//! The rules of stale reads: they show only values that were committed before the response, and none that had been
//! replaced for longer than the reported age. A transaction is exempt from the second rule: each of its shards applies its
//! part separately, and late if the coordinator has crashed.
//!
//! A single server has no old replica, so there a stale read is judged like any other.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;

use super::{Event, History, Record, responses, watches::cause};
use crate::api::{Call, ChangeKind, Query, Reply, Row};

/// Judges the stale reads of a cluster. Returns the history that the other rules judge.
pub(super) fn check_and_remove(history: &History) -> Result<History, String> {
    let mut rest = history.clone();
    for mut record in std::mem::take(&mut rest.records) {
        if let Call::StaleRead(query, _) = record.request.call.clone() {
            record.request.call = Call::Read(query.clone(), None);
            if history.environment.is_cluster {
                check(&record, &query, history)
                    .map_err(|anomaly| format!("{anomaly}: {record}"))?;
                continue;
            }
        }
        rest.records.push(record);
    }
    Ok(rest)
}

fn check(record: &Record, query: &Query, history: &History) -> Result<(), &'static str> {
    responses::check(record, history)?;
    let ranges = query.keys();
    let may_show = |key: &str| {
        ranges.iter().any(|range| range.includes(key))
            && record.request.token.is_none_or(|token| token.reads(key))
    };
    let current_at = current_at(record, history);
    match &record.reply {
        Reply::Rows(found) if !found.rows.iter().all(|row| may_show(&row.key)) => {
            Err("a stale read has a foreign key")
        }
        _ if history.environment.has_earlier_run && current_at.is_none() => Ok(()),
        Reply::Rows(found)
            if current_at.is_some_and(|time| {
                found
                    .rows
                    .iter()
                    .any(|row| was_replaced(row, time, history))
            }) =>
        {
            Err("a stale read is older than its age")
        }
        Reply::Rows(found)
            if !found
                .rows
                .iter()
                .all(|row| was_committed(row, record, history)) =>
        {
            Err("a stale read has a value that was not committed")
        }
        Reply::Count(count)
            if *count
                > history
                    .keys()
                    .filter(|key| may_show(key))
                    .collect::<BTreeSet<_>>()
                    .len() =>
        {
            Err("a stale read counts a key that never existed")
        }
        _ => Ok(()),
    }
}

/// A time of the run whose acknowledged writes the replica must have had, by the age that it reports.
fn current_at(read: &Record, history: &History) -> Option<Duration> {
    let Reply::Rows(found) = &read.reply else {
        return None;
    };
    read.invoked
        .time
        .checked_sub(found.age? + history.environment.age_error?)
}

/// Whether a write that has replaced `row` was acknowledged before `time`.
fn was_replaced(row: &Row, time: Duration, history: &History) -> bool {
    let of_key = |event: &&Event| event.keys().any(|key| *key == row.key);
    let has_row = |event: &Event| {
        let mut written = event.changes.iter().map(|change| &change.row);
        written.any(|it| (&it.key, &it.version) == (&row.key, &row.version))
    };
    let events = history.events.iter().filter(of_key);
    let mut later = events.skip_while(|event| !has_row(event)).skip(1);
    let is_transaction =
        |write: &Record| matches!(write.request.call, Call::Commit(_) | Call::DeleteMany(_));
    // A later write of the key has waited for the transaction, and so counts again.
    later.any(|event| {
        cause(event, history)
            .is_some_and(|(write, _)| write.completed.time < time && !is_transaction(write))
    })
}

/// Whether an event has `row`, and its write was sent before the response to `read`.
fn was_committed(row: &Row, read: &Record, history: &History) -> bool {
    let agrees = |written: &Row| {
        (&written.key, &written.version) == (&row.key, &row.version)
            && written.size == row.value.as_ref().map(Bytes::len).or(row.size)
            && (written.value.is_none() || row.value.is_none() || written.value == row.value)
    };
    let event = history.events.iter().find(|event| {
        event
            .changes
            .iter()
            .any(|change| change.kind == ChangeKind::Put && agrees(&change.row))
    });
    // The response that names the version may be that of a repeat.
    let was_sent = |call: &Call| {
        history
            .records
            .iter()
            .any(|copy| copy.invoked < read.completed && copy.request.call == *call)
    };
    event.is_some_and(|event| {
        cause(event, history).is_none_or(|(write, _)| was_sent(&write.request.call))
    })
}
