//! Fixed requests that must change no key: those of operators, and mistakes.

use crate::api::Probe;

/// A single server has no members, and refuses all requests for them.
const NO_SUCH_MEMBER: &[&str] = &["member_not_found", "cluster_conflict"];

/// The requests of operators and monitors. Requests that change a cluster are injected as faults instead.
pub(super) const OPERATOR_REQUESTS: &[Probe] = &[
    monitor("GET /livez"),
    monitor("GET /readyz?verbose=true"),
    monitor("GET /readyz?strict=false"),
    monitor("GET /limits"),
    monitor("GET /metrics"),
    monitor("GET /cluster"),
    monitor("GET /activity?after_ms=0&cluster=true"),
    monitor("GET /openapi.json"),
    admin("GET /slow", &[]),
    admin("GET /diagnostics", &[]),
    admin("GET /snapshots", &[]),
    admin("GET /sessions?after=00000000000000010000000000000001", &[]),
    admin("POST /cluster/remove?member=nobody", NO_SUCH_MEMBER),
    admin("POST /cluster/transfer?to=nobody&shard=0", NO_SUCH_MEMBER),
    admin(
        "GET /cluster/recover?dead=nobody&allow_empty=0",
        NO_SUCH_MEMBER,
    ),
    admin(
        "POST /cluster/recover?dead=nobody&allow_empty=0",
        NO_SUCH_MEMBER,
    ),
    admin(
        "POST /cluster/reshard?count=1001&partitions=w/",
        &["cluster_conflict", "invalid_query"],
    ),
    admin(
        "POST /cluster/replicas?count=0",
        &["cluster_conflict", "invalid_query"],
    ),
    admin(
        "POST /cluster/leader-zone?zone=nowhere",
        &["cluster_conflict"],
    ),
    admin("POST /testing/reset?reload=false", &["forbidden"]),
];

/// Illegal requests. Most of them would change a key of the run if they were carried out.
pub(super) const MISTAKES: &[Probe] = &[
    mistake("PUT /keys/w%2", &["invalid_key"]),
    mistake("PUT /keys/w%2F%FF", &["invalid_utf8"]),
    mistake(
        "PUT /keys/w%2Fa%2F1?ttl=5",
        &["invalid_query", "invalid_key"],
    ),
    mistake("PATCH /keys/w%2Fa%2F1", &["method_not_allowed"]),
    mistake("GET /key/w%2Fa%2F1", &["route_not_found"]),
    mistake("DELETE /keys?all=false", &["invalid_query"]),
    mistake("DELETE /keys?prefix=w%2F&limit=0", &["invalid_query"]),
    mistake("DELETE /keys?prefix=w%2F&dryrun=true", &["invalid_query"]),
    mistake("GET /values?prefix=w%2F&key=w%2Fa", &["invalid_query"]),
    with_header("PUT /keys/w%2Fa%2F1", "ttl", "0", &["invalid_header"]),
    with_header(
        "PUT /keys/w%2Fa%2F1",
        "idempotency-key",
        "1",
        &["invalid_header"],
    ),
    with_header(
        "PUT /keys/w%2Fa%2F1",
        "content-range",
        "bytes 0-0/9",
        &["invalid_header"],
    ),
    with_header(
        "PUT /keys/w%2Fa%2F1",
        "trandb-test",
        "unknown",
        &["invalid_header"],
    ),
    with_header(
        "DELETE /keys?prefix=w%2F",
        "idempotency-key",
        "0199c2f4-5d1e-7c3a-9a41-2f60c1f0a7d2",
        &["invalid_header"],
    ),
    with_header(
        "DELETE /keys?prefix=w%2F",
        "trandb-session",
        "0000000000000001000000000000001e",
        &["invalid_header"],
    ),
    with_header(
        "DELETE /keys?prefix=w%2F",
        "if-match",
        "*",
        &["invalid_header"],
    ),
    with_header(
        "POST /transactions",
        "content-type",
        "text/plain",
        &["unsupported_media_type"],
    ),
    Probe {
        body: r#"{"writes":[{"op":"delete","prefix":"w/"}]}"#,
        ..mistake("POST /transactions?dry_run=true", &["invalid_query"])
    },
    transaction("{}", &["empty_transaction"]),
    transaction(
        r#"{"writes":[{"op":"delete","key":"w/a/1"},{"op":"put","key":"w/a/1","text":""}]}"#,
        &["duplicate_key"],
    ),
    transaction(
        r#"{"writes":[{"op":"delete","key":"w/a/1"}],"check":[]}"#,
        &["malformed_body"],
    ),
    transaction(
        r#"{"writes":[{"op":"delete","key":"w/a/1"},{"op":"add","key":"w/n/1"}]}"#,
        &["malformed_body"],
    ),
    transaction(
        r#"{"writes":[{"op":"put","key":"w/a/1","text":""},{"op":"delete","prefix":"w/"}]}"#,
        &["malformed_body"],
    ),
    transaction(
        r#"{"writes":[{"op":"put","key":"w/a/1","text":"","hold":true}]}"#,
        &["malformed_body"],
    ),
];

const fn mistake(line: &'static str, errors: &'static [&'static str]) -> Probe {
    Probe {
        line,
        header: None,
        body: "",
        errors,
        is_for_admins: false,
    }
}

const fn monitor(line: &'static str) -> Probe {
    mistake(line, &[])
}

const fn admin(line: &'static str, errors: &'static [&'static str]) -> Probe {
    Probe {
        is_for_admins: true,
        ..mistake(line, errors)
    }
}

const fn with_header(
    line: &'static str,
    name: &'static str,
    value: &'static str,
    errors: &'static [&'static str],
) -> Probe {
    Probe {
        header: Some((name, value)),
        ..mistake(line, errors)
    }
}

const fn transaction(body: &'static str, errors: &'static [&'static str]) -> Probe {
    Probe {
        body,
        ..mistake("POST /transactions", errors)
    }
}
