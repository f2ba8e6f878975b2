//! Commits a workspace, and tells an unmet condition from a stale read.

use trandb_common::predicate::{KeyCondition, Predicates, RangeCheck, RangeDelete};

use super::{
    Committed,
    folding::{FoldedWrites, Folding},
    workspace::{Condition, Workspace},
};
use crate::{Check, CheckFailure, Client, Error, TransactionOps};

pub(super) async fn submit(client: &Client, workspace: Workspace) -> Result<Committed, Error> {
    let mut folding = Folding::new(client, workspace);
    let writes = folding.fold().await;
    let writes = folding.decide_repeated_versions().and(writes);
    let reads = folding.workspace.read_checks();
    let checks = [reads.clone(), folding.conditions].concat();
    let error = match writes {
        Ok(writes) => {
            let (operations, predicates) = to_request(checks, writes);
            match client.commit_once(&operations, &predicates).await {
                Ok(committed) => return Ok(committed.with_results(folding.results)),
                Err(error) => error,
            }
        }
        Err(failed_read) if failed_read.tries() > 0 => return Err(failed_read),
        // A stale read or an earlier condition comes first.
        Err(failed_step) => match check(client, checks).await {
            Ok(()) => return Err(failed_step),
            Err(error) => error,
        },
    };
    let failures = error.check_failures();
    let is_of_conditions =
        !failures.is_empty() && !failures.iter().any(|failure| is_among(failure, &reads));
    // The server may have stopped at the condition, so the reads need a check of their own.
    if is_of_conditions && check(client, reads).await.is_ok() {
        return Err(error.with_unmet_condition());
    }
    Err(error)
}

async fn check(client: &Client, checks: Vec<Condition>) -> Result<(), Error> {
    if !checks.is_empty() {
        let (operations, predicates) = to_request(checks, FoldedWrites::default());
        client.read_at_one_moment(&operations, &predicates).await?;
    }
    Ok(())
}

fn to_request(checks: Vec<Condition>, writes: FoldedWrites) -> (TransactionOps, Predicates) {
    let (mut operations, mut predicates) = (TransactionOps::default(), Predicates::default());
    for (at, check) in checks.into_iter().enumerate() {
        match check {
            Condition::Version(key, version) => operations.checks.push(Check { key, version }),
            Condition::Key(key, test) => {
                predicates.conditions.push(KeyCondition::new(at, key, test));
            }
            Condition::Range(range, test) => {
                predicates
                    .range_checks
                    .push(RangeCheck::new(at, range, test));
            }
        }
    }
    for (at, step) in (writes.deleted.len()..).zip(writes.steps) {
        if let Some(session) = step.session {
            predicates.join_session(at, step.write.key().clone(), session);
        }
        operations.writes.push(step.write);
    }
    for (at, range) in writes.deleted.into_iter().enumerate() {
        predicates.range_deletes.push(RangeDelete::new(at, range));
    }
    (operations, predicates)
}

/// Whether the failed check is among `reads`, the first checks of its request.
fn is_among(failure: &CheckFailure, reads: &[Condition]) -> bool {
    // If a request checks only versions, its failures have no `at`.
    let Some(at) = &failure.at else {
        return reads.iter().any(
            |read| matches!(read, Condition::Version(key, _) if failure.key.as_ref() == Some(key)),
        );
    };
    let index = at
        .strip_prefix("checks[")
        .and_then(|rest| rest.strip_suffix(']')?.parse().ok());
    index.is_some_and(|index: usize| index < reads.len())
}
