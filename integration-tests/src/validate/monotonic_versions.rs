//! Checks that versions of a key increase in real time: an operation never returns an older version
//! than one that was known before its invocation, and a write always returns a newer one.

use std::collections::BTreeMap;

use trandb_checker::Evidence;
use trandb_client::Version;

use super::new_evidence;
use crate::{
    recorder::{Completion, Operation},
    runner::Run,
};

pub(super) fn check(run: &Run) -> Vec<Evidence> {
    let mut moments: Vec<(u64, bool, usize)> = Vec::new();
    for (index, operation) in run.history.operations.iter().enumerate() {
        moments.push((operation.invoked_at, true, index));
        moments.extend(
            operation
                .completed_at
                .map(|returned| (returned, false, index)),
        );
    }
    moments.sort_unstable();
    // Latest known version by key, now and at the invocation of each operation.
    let mut latest: BTreeMap<&str, (Version, &Operation)> = BTreeMap::new();
    let mut at_call = vec![BTreeMap::new(); run.history.operations.len()];
    let mut evidence = Vec::new();
    for (_, is_call, index) in moments {
        let operation = &run.history.operations[index];
        if is_call {
            at_call[index] = match operation.invocation.key() {
                Some(key) => latest
                    .get_key_value(key)
                    .map(|(k, v)| (*k, *v))
                    .into_iter()
                    .collect(),
                None => latest.clone(),
            };
            continue;
        }
        for (key, version, writes) in reported_versions(operation) {
            if let Some((before, earlier)) = at_call[index].get(key)
                && (version < *before || (writes && version == *before))
            {
                let sentence = format!(
                    "#{} was answered with version {version} of {key}, although #{} had been \
                     answered with {before} before it was called",
                    operation.id, earlier.id
                );
                evidence.push(new_evidence(
                    "version-went-back",
                    sentence,
                    &[earlier, operation],
                ));
            }
            let newest = latest.entry(key).or_insert((version, operation));
            if newest.0 < version {
                *newest = (version, operation);
            }
        }
    }
    evidence
}

/// Returns the keys and versions in a completion, and whether the operation wrote them.
fn reported_versions(operation: &Operation) -> Vec<(&str, Version, bool)> {
    if let Completion::Page(page) = &operation.completion {
        let rows = page.keys.iter();
        return rows
            .map(|row| (row.key.as_str(), row.version, false))
            .collect();
    }
    let found = operation.observed_states().into_iter();
    // The client knew the versions of its preconditions before.
    let found = found.filter(|_| !matches!(operation.completion, Completion::ConfirmedLater));
    let found = found.filter_map(|found| Some((found.key, found.version?, false)));
    let written = operation.invocation.writes().into_iter();
    let written = written.filter_map(|(key, _)| Some((key, operation.written_version(key)?, true)));
    found.chain(written).collect()
}
