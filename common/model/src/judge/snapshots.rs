//! The lifetime of a snapshot: it ends neither early nor late.

use std::time::Duration;

use super::{History, Record, responses::refusal};
use crate::api::{Call, Id, Reply};

/// How long a snapshot may outlast its time to live, besides the error of the server's time.
const LATENESS: Duration = Duration::from_secs(1);

/// Checks the reads of all snapshots against their openings and ends.
pub(super) fn check_lifetimes(history: &History) -> Result<(), String> {
    for opening in &history.records {
        let ttl = match &opening.request.call {
            Call::OpenSnapshot(_, ttl) => Some(*ttl),
            call => call.hold().map(|(_, ttl)| ttl),
        };
        if let Some((id, ttl)) = opening.reply.snapshot().zip(ttl) {
            check_lifetime(opening, id, Duration::from_secs(ttl), history)?;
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
    let terms = history
        .records
        .iter()
        .filter_map(|record| match &record.request.call {
            Call::RenewSnapshot(snapshot, ttl) if snapshot.id == *id => {
                Some((record, Duration::from_secs(*ttl)))
            }
            _ => None,
        });
    let terms: Vec<_> = [(opening, ttl)].into_iter().chain(terms).collect();
    let may_have_expired = |record: &Record| {
        let outlasts = |(start, ttl): &(&Record, Duration), record: &Record| {
            record.completed.time + environment.tolerance.early < start.invoked.time + *ttl
        };
        // A renewal counts if the snapshot was certainly open at it, and no fault can have kept it from a shard.
        let is_granted = |(renewal, _): &&(&Record, _)| {
            renewal.reply == Reply::Done && outlasts(&terms[0], renewal) && !environment.has_faults
        };
        let mut granted = terms.iter().filter(is_granted).chain(&terms[..1]);
        !granted.any(|term| outlasts(term, record))
    };
    let may_have_ended = |record: &Record| {
        may_have_expired(record) || ends.iter().any(|end| end.invoked < record.completed)
    };
    // Each shard expires a snapshot at a different moment. So a successful request to end it proves nothing once it may
    // have expired.
    let is_effective = |end: &&&Record| end.reply == Reply::Done && !may_have_expired(end);
    let lateness = LATENESS + environment.tolerance.late + environment.outage;
    let has_ended = |record: &Record| {
        let has_passed = |(start, ttl): &(&Record, Duration)| {
            !start.reply.is_undecided()
                && start.completed.time + *ttl + lateness < record.invoked.time
        };
        terms.iter().all(has_passed)
            || ends
                .iter()
                .filter(is_effective)
                .any(|end| end.completed < record.invoked)
    };
    let may_be_lost = environment.has_small_budgets || environment.has_restarts;
    let renewals = terms[1..].iter().map(|(renewal, _)| *renewal);
    let refused_renewals = renewals.filter(|renewal| renewal.reply != Reply::Done);
    for record in reads(id, history)
        .chain(forbidden_ends)
        .chain(refused_renewals)
    {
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
