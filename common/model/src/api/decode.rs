//! Turns HTTP responses into replies.

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::Response;
use serde_json::Value as Json;

use super::{
    Call, Check, Claim, Committed, Key, Problem, Query, Range, Read, Reply, Row, Rows, Transaction,
    Write,
};

impl Call {
    /// Reads the response to this call. That of a backup is `Done`: the driver replaces it with the rows of the file.
    pub fn decode(&self, response: &Response<Bytes>) -> Reply {
        let json = serde_json::from_slice(response.body()).unwrap_or_default();
        let reply = match response.status().as_u16() {
            200 | 304 | 404 | 412 if !has_legal_age(self, response) => None,
            200..300 => success(self, response, &json),
            304 => version(response).map(Reply::NotModified),
            status => problem(self, status, response, &json).map(Reply::Failed),
        };
        let malformed = || Reply::Malformed(format!("{:.1000}", format!("{response:?}")));
        let mut reply = reply.unwrap_or_else(malformed);
        if let Reply::Rows(found) = &mut reply {
            let age = header(response, "trandb-stale").and_then(|age| age.parse().ok());
            found.age = age.map(Duration::from_millis);
        }
        reply
    }
}

/// Whether the response's age header is valid. A stale read must have an age within its limit, and any other call must
/// have no age.
fn has_legal_age(call: &Call, response: &Response<Bytes>) -> bool {
    match (call, header(response, "trandb-stale")) {
        (Call::StaleRead(_, None), Some("unknown")) => true,
        (Call::StaleRead(_, most), age) => age
            .and_then(|age| age.parse::<u64>().ok())
            .is_some_and(|age| most.is_none_or(|most| age <= most)),
        (_, age) => age.is_none(),
    }
}

fn text(field: &Json) -> Option<String> {
    field.as_str().map(str::to_owned)
}

fn number(field: &Json) -> Option<usize> {
    field.as_u64()?.try_into().ok()
}

/// The elements of a list, which may be missing.
fn list(field: &Json) -> &[Json] {
    field.as_array().map_or(&[], Vec::as_slice)
}

fn header<'a>(response: &'a Response<Bytes>, name: &str) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}

fn version(response: &Response<Bytes>) -> Option<String> {
    Some(header(response, "etag")?.trim_matches('"').to_owned())
}

fn receipt(response: &Response<Bytes>) -> Option<String> {
    header(response, "trandb-receipt").map(str::to_owned)
}

/// The index in a place such as `checks[2]`.
fn index(place: &Json, list: &str) -> Option<usize> {
    place
        .as_str()?
        .strip_prefix(list)?
        .trim_matches(['[', ']'])
        .parse()
        .ok()
}

fn problem(call: &Call, status: u16, response: &Response<Bytes>, json: &Json) -> Option<Problem> {
    let is_head = matches!(
        call,
        Call::Read(Query::Head(..), _) | Call::StaleRead(Query::Head(..), _)
    ) || matches!(call, Call::Probe(probe) if probe.line.starts_with("HEAD"));
    let mut problem = Problem {
        status,
        ..Problem::default()
    };
    if status == 412 {
        problem.failed.push((0, version(response)));
    }
    if is_head {
        return Some(problem);
    }
    let checks = call
        .transaction()
        .map_or(&[][..], |transaction| &transaction.checks);
    for row in list(&json["failed"]) {
        if row["session"].is_string() {
            problem.sessions.extend(text(&row["session"]));
            continue;
        }
        // If the transaction checks only versions, the key identifies the check.
        let by_key = || {
            checks
                .iter()
                .position(|check| matches!(check, Check::Version(key, _) if row["key"] == **key))
        };
        problem.failed.push((
            index(&row["at"], "checks").or_else(by_key)?,
            text(&row["actual"]),
        ));
    }
    problem.code = text(&json["code"])?;
    problem.reason = text(&json["reason"]).unwrap_or_default();
    problem.names_earlier_request = text(&json["detail"])?.starts_with("An earlier request");
    problem.write = index(&json["at"], "writes").unwrap_or(0);
    let says_unknown = json["outcome"] == "unknown";
    let asks_for_outcome = matches!(call, Call::Status(_) | Call::Abort(_));
    let is_consistent = json["status"] == status
        && (says_unknown == (status == 504) || asks_for_outcome)
        && (status != 412 || text(&json["current_version"]) == version(response));
    is_consistent.then_some(problem)
}

fn success(call: &Call, response: &Response<Bytes>, json: &Json) -> Option<Reply> {
    Some(match call {
        Call::Read(query, _) | Call::StaleRead(query, _) => read(query, response, json)?,
        Call::Write(transaction) if lacks_fencing_token(transaction, response) => return None,
        Call::Write(transaction) => Reply::Committed(written(&transaction.writes[0], response)),
        Call::Commit(transaction) | Call::ReuseId(transaction) => {
            Reply::Committed(committed(transaction, response, json)?)
        }
        Call::DeleteMany(_) => Reply::Deleted(
            number(&json["deleted"])?,
            number(&json["remaining"])?,
            text(&json["next"]),
        ),
        Call::Status(_) | Call::Abort(_) => Reply::Outcome(match json["outcome"].as_str()? {
            "committed" => Some(true),
            "not_committed" => Some(false),
            "in_progress" => None,
            _ => return None,
        }),
        Call::OpenSnapshot(_, ttl) => (json["ttl"] == *ttl).then_some(Reply::Snapshot(
            text(&json["snapshot"])?,
            text(&json["watch"])?,
        ))?,
        Call::OpenSession(..) | Call::RenewSession(_) => {
            Reply::Session(text(&json["session"])?, json["ttl"].as_u64()?)
        }
        Call::ListClaims => {
            let claims = json["claims"].as_array()?.iter().map(claim);
            Reply::Claims(claims.collect::<Option<_>>()?)
        }
        Call::RenewSnapshot(..) | Call::EndSnapshot(_) | Call::CloseSession(_) | Call::Probe(_) => {
            Reply::Done
        }
    })
}

fn claim(row: &Json) -> Option<Claim> {
    Some(Claim {
        prefix: text(&row["prefix"])?,
        id: text(&row["id"])?,
        purpose: text(&row["purpose"])?,
    })
}

fn read(query: &Query, response: &Response<Bytes>, json: &Json) -> Option<Reply> {
    let of_key = |key: &Key, value, size| {
        let ttl = header(response, "ttl").and_then(|ttl| ttl.parse().ok());
        let row = Row {
            key: key.clone(),
            version: Some(version(response)?),
            value,
            size,
            ttl,
        };
        Some(Rows {
            rows: vec![row],
            ..Rows::default()
        })
    };
    let rows = match query {
        Query::List { consistent, .. } | Query::Count { consistent, .. }
            if json["consistent"].as_bool() != consistent.filter(|it| *it) =>
        {
            return None;
        }
        Query::Get(key, _) => of_key(key, Some(response.body().clone()), None)?,
        Query::Head(key, _) => of_key(
            key,
            None,
            Some(header(response, "content-length")?.parse().ok()?),
        )?,
        Query::Values(keys) => found(keys, list(&json["values"]))?,
        Query::Page(_) => page(json)?,
        Query::List { .. } => Rows {
            age: None,
            rows: json["keys"]
                .as_array()?
                .iter()
                .map(listed)
                .collect::<Option<_>>()?,
            next: text(&json["next"]),
            folders: list(&json["folders"])
                .iter()
                .map(text)
                .collect::<Option<_>>()?,
            covered: None,
            snapshot: text(&json["snapshot"]),
        },
        Query::Count { .. } => return number(&json["count"]).map(Reply::Count),
        Query::DryRun(_) => {
            return (json["deleted"] == 0).then_some(Reply::Count(number(&json["remaining"])?));
        }
        Query::Backup => return Some(Reply::Done),
    };
    Some(Reply::Rows(rows))
}

fn value(row: &Json) -> Option<Bytes> {
    let decoded = || {
        STANDARD
            .decode(row["value"].as_str()?)
            .ok()
            .map(Bytes::from)
    };
    text(&row["text"]).map(Bytes::from).or_else(decoded)
}

fn row(row: &Json) -> Option<Row> {
    Some(Row {
        key: text(&row["key"])?,
        version: Some(text(&row["version"])?),
        value: value(row),
        size: number(&row["size"]),
        ttl: row["ttl"].as_u64(),
    })
}

fn listed(json: &Json) -> Option<Row> {
    row(json).filter(|row| row.size.is_some())
}

fn with_value(json: &Json) -> Option<Row> {
    row(json).filter(|row| row.value.is_some())
}

/// The rows of those `keys` that have a value. The response must name each key, in the same order.
fn found(keys: &[Key], results: &[Json]) -> Option<Rows> {
    let named = results.iter().map(|result| result["key"].as_str());
    let present = results.iter().filter(|result| !result["version"].is_null());
    let rows = present.map(with_value).collect::<Option<_>>()?;
    named
        .eq(keys.iter().map(|key| Some(key.as_str())))
        .then(|| Rows {
            rows,
            ..Rows::default()
        })
}

fn page(json: &Json) -> Option<Rows> {
    let bounds = &json["range"];
    let range = Range {
        prefix: text(&bounds["prefix"])?,
        start: text(&bounds["start"]),
        after: text(&bounds["after"]),
        end: text(&bounds["end"]),
        last: text(&bounds["last"]),
    };
    Some(Rows {
        rows: json["values"]
            .as_array()?
            .iter()
            .map(with_value)
            .collect::<Option<_>>()?,
        next: text(&json["next"]),
        folders: Vec::new(),
        covered: Some((range, text(&bounds["version"]))),
        snapshot: text(&json["snapshot"]),
        age: None,
    })
}

/// Whether a put that may take a lock lacks the fencing token of its version: A × 2⁶⁴ + B for `eA-B`.
fn lacks_fencing_token(transaction: &Transaction, response: &Response<Bytes>) -> bool {
    let creates = matches!(transaction.checks[..], [Check::Version(_, None)]);
    let is_right = || {
        let version = version(response)?;
        let (epoch, counter) = version.strip_prefix('e')?.split_once('-')?;
        let number = |digits| u128::from_str_radix(digits, 16).ok();
        let token: u128 = header(response, "trandb-fencing-token")?.parse().ok()?;
        Some(token == (number(epoch)? << 64) + number(counter)?)
    };
    matches!(&transaction.writes[0], Write::Put(.., session) | Write::PutKeepingTtl(.., session) if creates || session.is_some())
        && is_right() != Some(true)
}

/// The response to a write at the route of its key.
fn written(write: &Write, response: &Response<Bytes>) -> Committed {
    let is_update = matches!(write, Write::Update(..));
    let has_body = response.status() == 200;
    let sets_value = is_update || matches!(write, Write::Put(..) | Write::PutKeepingTtl(..));
    let version = version(response).filter(|_| sets_value);
    Committed {
        versions: write.key().cloned().zip(version).into_iter().collect(),
        receipt: receipt(response),
        are_results_omitted: is_update && !has_body,
        results: (is_update && has_body)
            .then(|| response.body().clone())
            .into_iter()
            .collect(),
        ..Committed::default()
    }
}

fn committed(
    transaction: &Transaction,
    response: &Response<Bytes>,
    json: &Json,
) -> Option<Committed> {
    let versions = json["versions"].as_object()?.iter();
    let versions = versions.map(|(key, version)| Some((key.clone(), text(version)?)));
    let reads =
        transaction
            .reads
            .iter()
            .zip(list(&json["reads"]))
            .map(|(read, result)| match read {
                Read::Key(key) => found(std::slice::from_ref(key), std::slice::from_ref(result)),
                Read::Page(_) => page(result),
            });
    let committed = Committed {
        versions: versions.collect::<Option<_>>()?,
        receipt: receipt(response),
        are_results_omitted: json["results_omitted"] == true,
        reads: reads.collect::<Option<_>>()?,
        results: list(&json["results"])
            .iter()
            .map(value)
            .collect::<Option<_>>()?,
        deleted: list(&json["deleted"])
            .iter()
            .map(number)
            .collect::<Option<_>>()?,
    };
    let is_complete =
        committed.are_results_omitted || committed.reads.len() == transaction.reads.len();
    (is_complete && transaction.id.as_ref().is_none_or(|id| json["id"] == **id))
        .then_some(committed)
}
