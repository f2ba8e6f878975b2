//! Checks the form of listing pages: keys in byte order without repetition, within the requested
//! range and limit, and a next page if and only if the page is full. The contents are checked by
//! [`super::linearizable`] and [`super::serializable`].

use trandb_checker::Evidence;
use trandb_client::ListPage;

use super::new_evidence;
use crate::{
    recorder::{Completion, Invocation},
    runner::Run,
};

pub(super) fn check(run: &Run) -> Vec<Evidence> {
    let mut evidence = Vec::new();
    for operation in &run.history.operations {
        if let (
            Invocation::List {
                prefix,
                after,
                limit,
            },
            Completion::Page(page),
        ) = (&operation.invocation, &operation.completion)
            && let Some(what) = page_error(page, prefix, after.as_deref(), *limit)
                .or_else(|| unknown_key(page, run))
        {
            let sentence = format!("the page of #{} {what}", operation.id);
            evidence.push(new_evidence("wrong-page", sentence, &[operation]));
        }
    }
    evidence
}

fn page_error(page: &ListPage, prefix: &str, after: Option<&str>, limit: usize) -> Option<String> {
    let keys: Vec<&str> = page.keys.iter().map(|row| row.key.as_str()).collect();
    if let Some([first, second]) = keys.array_windows().find(|[one, other]| one >= other) {
        return Some(format!("has {first:?} before {second:?}"));
    }
    let foreign =
        |key: &&&str| !key.starts_with(prefix) || after.is_some_and(|after| **key <= after);
    if let Some(key) = keys.iter().find(foreign) {
        return Some(format!("has {key:?}, which is out of range"));
    }
    if keys.len() > limit {
        return Some(format!("has {} keys", keys.len()));
    }
    let next = page.next.as_ref().map(trandb_client::Key::as_str);
    let expected = keys.last().copied().filter(|_| keys.len() == limit);
    (next != expected).then(|| format!("has {} keys, and names {next:?} as the last", keys.len()))
}

fn unknown_key(page: &ListPage, run: &Run) -> Option<String> {
    let known = &run.history.keys;
    let phantom = page
        .keys
        .iter()
        .find(|row| !known.contains(row.key.as_str()))?;
    Some(format!(
        "has {:?}, which was never written",
        phantom.key.as_str()
    ))
}
