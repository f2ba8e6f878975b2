//! Ranges, counts, several values, the deletion of a prefix, and the refusals of a watch.

use super::Script;
use crate::raw_http::Request;

pub(super) fn scripts() -> Vec<Script> {
    let puts = ["a", "b1", "b2", "b3", "c"]
        .map(|key| Request::put(format!("/keys/{key}"), key).about("a key"));
    let reads = [
        ("/keys?start=b1&end=b3", "with the start, without the end"),
        ("/keys?start=c&end=a", "an empty range"),
        ("/keys?prefix=b&reverse=true&limit=2", "backwards"),
        ("/keys?prefix=b&reverse=true&after=b2", "the next page"),
        ("/keys?reverse=1", "not a flag"),
        ("/keys?prefix=a&consistent=true", "at one moment"),
        ("/count", "all keys"),
        (
            "/count?prefix=b&end=b3&consistent=true",
            "a range at one moment",
        ),
        (
            "/values?key=c&key=none&key=a",
            "in the order of the request",
        ),
        ("/values?key=a&key=a", "twice"),
        ("/values", "no key"),
        ("/watch?after=1", "not an id"),
        ("/watch?after=AQEBAA", "an id that the log does not have"),
    ];
    let deletes = [
        ("/keys?prefix=", "an empty prefix needs a confirmation"),
        ("/keys?prefix=b&dry_run=true", "a dry run"),
        ("/keys?prefix=b&limit=2", "the first step"),
        ("/keys?prefix=b&after=b2", "the last step"),
        ("/keys?prefix=b", "nothing is left"),
        ("/keys?all=true", "the other keys"),
    ];
    let reads = reads.map(|(target, about)| Request::get(target).about(about));
    let deletes = deletes.map(|(target, about)| Request::delete(target).about(about));
    vec![Script::new(
        "many-keys",
        [&puts[..], &reads, &deletes].concat(),
    )]
}
