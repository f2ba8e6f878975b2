//! Conditions and ranges in transactions, and pages with values.

use super::Script;
use crate::raw_http::Request;

fn transaction((body, about): (&'static str, &'static str)) -> Request {
    Request::post("/transactions", body)
        .header("content-type", "application/json")
        .about(about)
}

/// Only refusals and empty ranges: the version of a range differs between runs.
pub(super) fn scripts() -> Vec<Script> {
    let reads = [
        ("/values?prefix=none", "an empty range"),
        ("/values?prefix=a&key=a", "keys and a range"),
        ("/values?prefix=a&limit=10001", "too long a page"),
    ];
    let transactions = [
        (
            r#"{"checks":[{"prefix":"p/","version":null}]}"#,
            "a range that has a key",
        ),
        (
            r#"{"checks":[{"key":"p/a","exists":true},{"key":"p/a","at_least":8}]}"#,
            "the second condition fails",
        ),
        (r#"{"checks":[{"prefix":"p/"}]}"#, "no requirement"),
        (
            r#"{"checks":[{"key":"p/a","exists":true,"text":"7"}]}"#,
            "two requirements",
        ),
        (
            r#"{"checks":[{"key":"p/a","prefix":"p/","version":null}]}"#,
            "a key and a range",
        ),
        (
            r#"{"checks":[{"prefix":"p/","version":"e1-1"}]}"#,
            "the version of a key",
        ),
        (r#"{"reads":[{"prefix":"p/","limit":0}]}"#, "an empty page"),
        (r#"{"writes":[{"op":"delete","prefix":""}]}"#, "all keys"),
        (
            r#"{"writes":[{"op":"put","prefix":"p/","text":""}]}"#,
            "only a delete takes a range",
        ),
        (
            r#"{"writes":[{"op":"put","key":"p/b","text":""},{"op":"delete","prefix":"p/"}]}"#,
            "a put before the deletion",
        ),
    ];
    let mut requests = vec![Request::put("/keys/p%2Fa", "7").about("a key")];
    requests.extend(reads.map(|(target, about)| Request::get(target).about(about)));
    requests.extend(transactions.map(transaction));
    vec![Script::new("predicates", requests)]
}
