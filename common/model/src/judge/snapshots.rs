//! The lifetime of a snapshot: it ends neither early nor late.

use std::time::Duration;

use super::{History, Record, responses::refusal};
use crate::api::{Call, Id, Reply};

/// How long a snapshot may outlast its time to live, besides the error of the server's time.
const LATENESS: Duration = Duration::from_secs(1);

/// Checks the reads of all snapshots against their openings and ends.
pub(super) fn check_lifetimes(history: &History) -> Result<(), String> {
    for opening in &history.records {
        if let (Call::OpenSnapshot(_, ttl), Reply::Snapshot(id, _)) =
            (&opening.request.call, &opening.reply)
        {
            check_lifetime(opening, id, Duration::from_secs(*ttl), history)?;
        }
    }
    Ok(())
}

/// The reads from a snapshot.
pub(super) fn reads<'a>(id: &Id, history: &'a History) -> impl Iterator<Item = &'a Record> {
    let is_read = move |record: &&Record| matches!(&record.request.call, Call::Read(_, Some(snapshot)) if snapshot.id == *id);
    history.records.iter().filter(is_read)
}

fn check_lifetime(
    opening: &Record,
    id: &Id,
    ttl: Duration,
    history: &History,
) -> Result<(), String> {
    let environment = &history.environment;
    let is_end = |record: &&Record| matches!(&record.request.call, Call::EndSnapshot(snapshot) if snapshot.id == *id);
    let (ends, forbidden_ends): (Vec<_>, Vec<_>) = history
        .records
        .iter()
        .filter(is_end)
        .partition(|end| refusal(end).is_none());
    let may_have_expired = |record: &Record| {
        opening.invoked.time + ttl <= record.completed.time + environment.tolerance.early
    };
    let may_have_ended = |record: &Record| {
        may_have_expired(record) || ends.iter().any(|end| end.invoked < record.completed)
    };
    // Each shard expires a snapshot at a different moment. So a successful request to end it proves nothing once it may
    // have expired.
    let is_effective = |end: &&&Record| end.reply == Reply::Done && !may_have_expired(end);
    let lateness = LATENESS + environment.tolerance.late + environment.outage;
    let has_ended = |record: &Record| {
        opening.completed.time + ttl + lateness < record.invoked.time
            || ends
                .iter()
                .filter(is_effective)
                .any(|end| end.completed < record.invoked)
    };
    let may_be_lost = environment.has_small_budgets || environment.has_restarts;
    for record in reads(id, history).chain(forbidden_ends) {
        let anomaly = match &record.reply {
            Reply::Failed(problem) if problem.status == 410 => {
                let is_legal = match problem.reason.as_str() {
                    "snapshot_ended" => may_have_ended(record),
                    _ => may_be_lost || may_have_ended(record),
                };
                (!is_legal).then_some("a snapshot has ended early")
            }
            Reply::Done => (!may_have_ended(record))
                .then_some("a token has ended a snapshot without the right"),
            Reply::Rows(_) | Reply::Count(..) => {
                has_ended(record).then_some("a snapshot is read after its end")
            }
            _ => None,
        };
        if let Some(anomaly) = anomaly {
            return Err(format!("{anomaly}: {record}\n  opened: {opening}"));
        }
    }
    Ok(())
}
