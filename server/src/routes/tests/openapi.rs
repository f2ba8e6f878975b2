//! Generates `openapi.json`, the description of the interface. The server only sends that file, which keeps utoipa out
//! of its build.
//!
//! utoipa generates operations, parameters and successful responses from the handlers. This module adds what
//! they share: error responses, links, HEAD for every GET, and `X-Request-Id`.
//!
//! The contract tests compare every recorded response with the description.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
};

use serde_json::{Value, json};
use trandb_common::{ErrorCode, Outcome, PROBLEM_CONTENT_TYPE, Reason, limits::VALUE_BYTES_MAX};
use trandb_security::Audience;
use utoipa::OpenApi;

use crate::routes::table::{Operations, audience, error_codes};

/// The general part of the description.
#[derive(OpenApi)]
#[openapi(
    info(
        title = "TranDB",
        description = "An in-memory key-value database over HTTP. The status of a write tells its outcome: \
            after 2xx it took effect; after 4xx, 501, 503 and 507 this request changed nothing; after 504 it \
            may have. If a proxy or a client sends a write twice, the first copy may have taken effect \
            although the second was rejected. With an Idempotency-Key it takes effect once, and every copy \
            gets the same response. A request with the header `Trandb-Database: ID` is refused by any other database.",
        license(name = "Apache-2.0 OR MIT"),
    ),
    components(schemas(trandb_common::Problem, trandb_common::wire::watch::ChangeSet, trandb_common::wire::full_watch::FullEvent)),
    tags(
        (name = "keys", description = "Keys and their values"),
        (name = "transactions", description = "Atomic changes of several keys"),
        (name = "snapshots", description = "One moment for many reads"),
        (name = "sessions", description = "Keys that last as long as their client"),
        (name = "operation", description = "Health, limits and cluster administration"),
    ),
)]
struct ApiDoc;

/// The error codes of the checks that precede every operation.
const COMMON_ERRORS: [ErrorCode; 4] = [
    ErrorCode::Forbidden,
    ErrorCode::InvalidHeader,
    ErrorCode::HostNotAllowed,
    ErrorCode::UnsupportedTransferCoding,
];

/// The operations that take an `Idempotency-Key`.
const WRITES: [&str; 8] = [
    "put", "delete", "add", "append", "max", "set_ttl", "persist", "commit",
];

/// The statuses with which they can report an outcome.
const OUTCOME_STATUSES: [&str; 8] = ["200", "204", "403", "404", "409", "412", "413", "422"];

/// The operations that can be stale reads.
const STALE_READS: [&str; 4] = ["get", "get_many", "list", "count"];

/// The operations that a loading prefix refuses.
const GATED_READS: [&str; 7] = [
    "get",
    "get_many",
    "list",
    "count",
    "commit",
    "open_snapshot",
    "watch",
];

type Link = (
    &'static str,
    &'static str,
    &'static str,
    &'static [(&'static str, &'static str)],
);

/// Links from a response with status 200: the operation, the name of the link, the next operation and its
/// parameters.
const LINKS: [Link; 8] = {
    const KEY: (&str, &str) = ("key", "$request.path.key");
    const IF_MATCH: (&str, &str) = ("If-Match", "$response.header.ETag");
    const IF_NONE_MATCH: (&str, &str) = ("If-None-Match", "$response.header.ETag");
    [
        ("put", "read", "get", &[KEY]),
        ("put", "readIfChanged", "get", &[KEY, IF_NONE_MATCH]),
        ("put", "replace", "put", &[KEY, IF_MATCH]),
        ("put", "remove", "delete", &[KEY, IF_MATCH]),
        ("put", "removeAnyway", "delete", &[KEY]),
        ("get", "readIfChanged", "get", &[KEY, IF_NONE_MATCH]),
        ("get", "replace", "put", &[KEY, IF_MATCH]),
        ("get", "remove", "delete", &[KEY, IF_MATCH]),
    ]
};

/// `*`, or a list of entity tags (RFC 9110, section 8.8.3).
const TAGS: &str = concat!(
    "^[ \\t,]*(W/)?\"[!#-~]*\"",
    "([ \\t]*,[ \\t,]*(W/)?\"[!#-~]*\")*[ \\t,]*$",
);

/// A UUID. With the format `uuid`, a generated client would pass an object where a header needs text.
const UUID: &str = "^[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$";

/// A version as a strong entity tag.
const ETAG: &str = "^\"[!#-~]+\"$";

#[test]
fn file_matches_the_handlers() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/routes/openapi.json");
    let mut document = document();
    document.sort_all_objects();
    let text = format!("{document:#}\n");
    if env::var_os("TRANDB_RECORD").is_some() {
        fs::write(path, &text).expect("a writable file");
    }
    assert!(
        fs::read_to_string(path)
            .expect("the file")
            .lines()
            .eq(text.lines()),
        "the interface has changed: run this test with TRANDB_RECORD=1, and review the difference"
    );
}

/// Completes the description that the handlers have generated.
fn document() -> Value {
    let generated = ApiDoc::openapi().merge_from(Operations::openapi());
    let mut document = serde_json::to_value(generated).expect("constant text");
    for (name, path) in named_members(&mut document, "paths") {
        for (method, operation) in path.as_object_mut().into_iter().flatten() {
            let mut errors = error_codes(name, method).to_vec();
            if audience(name) != Audience::Public {
                errors.extend([ErrorCode::Unauthorized, ErrorCode::WrongDatabase]);
                // The empty requirement stands for a server without tokens.
                operation["security"] = json!([{}, { "bearer": [] }, { "basic": [] }]);
            }
            complete_operation(operation, &errors);
        }
        if let Some(get) = path.get("get") {
            path["head"] = head_operation(get);
        }
    }
    let reasons: Vec<_> = Reason::ALL
        .iter()
        .map(|reason| format!("`{reason}`"))
        .collect();
    document["components"]["schemas"]["Problem"]["properties"]["reason"] = json!({
        "type": "string",
        "description": format!("A finer cause than `code`: {}. Later releases may add more.", reasons.join(", ")),
    });
    document["components"]["securitySchemes"] = json!({
        "bearer": { "type": "http", "scheme": "bearer", "description": "A token of `--admin-token` or `--tokens`" },
        "basic": { "type": "http", "scheme": "basic", "description": "Any user, and a token as the password" },
    });
    document
}

/// Adds the shared parts to an operation.
fn complete_operation(operation: &mut Value, errors: &[ErrorCode]) {
    let id = operation["operationId"].as_str().unwrap_or_default();
    let (id, errors) = (id.to_owned(), error_responses(id, errors));
    let mut parameters = operation["parameters"].take();
    for parameter in parameters.as_array_mut().into_iter().flatten() {
        complete_parameter(parameter);
    }
    let mut parameters = parameters.as_array().cloned().unwrap_or_default();
    parameters.extend(WRITES.contains(&id.as_str()).then(write_id_parameter));
    let is_write = WRITES.contains(&id.as_str()) || id == "delete_many";
    parameters.extend(is_write.then(lock_parameter));
    if STALE_READS.contains(&id.as_str()) {
        parameters.extend(stale_parameters());
    }
    parameters.extend(GATED_READS.contains(&id.as_str()).then(partial_parameter));
    parameters.push(request_id_parameter());
    operation["parameters"] = parameters.into();
    if let Some(body) = operation.get_mut("requestBody") {
        complete_content(body, Some(VALUE_BYTES_MAX));
        // An empty body is an empty value, adds 1, or leaves all options at their defaults.
        body["required"] = (!matches!(
            id.as_str(),
            "put" | "append" | "add" | "open_snapshot" | "renew_snapshot" | "open_session"
        ))
        .into();
    }
    for response in members(operation, "responses") {
        complete_content(response, (id != "backup").then_some(VALUE_BYTES_MAX));
        for (name, header) in named_members(response, "headers") {
            header["required"] = (!matches!(name.as_str(), "TTL" | "Trandb-Fencing-Token")).into();
            match name.as_str() {
                "ETag" => header["schema"]["pattern"] = ETAG.into(),
                "Cache-Control" => header["schema"] = json!({ "const": "no-store" }),
                "X-Content-Type-Options" => header["schema"] = json!({ "const": "nosniff" }),
                _ => {}
            }
        }
    }
    for (status, response) in errors {
        operation["responses"][status.to_string()] = response;
    }
    for response in members(operation, "responses") {
        response["headers"]["X-Request-Id"] = request_id_header();
    }
    for (status, response) in named_members(operation, "responses") {
        if STALE_READS.contains(&id.as_str())
            && ["200", "304", "404", "412"].contains(&status.as_str())
        {
            response["headers"]["Trandb-Stale"] = json!({
                "description": "After `stale=true`: the milliseconds since the replica was last known to be current, or `unknown`",
                "schema": { "type": "string" },
            });
        }
        if WRITES.contains(&id.as_str()) && OUTCOME_STATUSES.contains(&status.as_str()) {
            response["headers"]["Trandb-Receipt"] = json!({
                "description": "After a write with an id: the text for `receipts`, which acknowledges its outcome",
                "schema": { "type": "string" },
            });
        }
    }
    for (_, name, next, parameters) in LINKS.iter().filter(|(from, ..)| *from == id) {
        let parameters: BTreeMap<_, _> = parameters.iter().copied().collect();
        operation["responses"]["200"]["links"][name] =
            json!({ "operationId": next, "parameters": parameters });
    }
}

fn lock_parameter() -> Value {
    json!({
        "name": "Trandb-Lock", "in": "header", "required": false,
        "description": "The locks that the write needs, as `KEY=VERSION, …` with percent-encoded keys",
        "schema": { "type": "string" },
    })
}

fn stale_parameters() -> [Value; 2] {
    [
        json!({
            "name": "stale", "in": "query", "required": false,
            "description": "Reads this node's own replica, also without a majority. The result may be out of date",
            "schema": { "type": "boolean" },
        }),
        json!({
            "name": "max_age_ms", "in": "query", "required": false,
            "description": "With `stale=true`: the greatest age of a replica that may answer",
            "schema": { "type": "integer", "minimum": 0, "maximum": u64::MAX },
        }),
    ]
}

/// Replaces the nullable schema of an optional parameter: a parameter cannot be `null`.
fn complete_parameter(parameter: &mut Value) {
    let schema = &mut parameter["schema"];
    if let Some(only) = schema["type"].get(0).cloned() {
        schema["type"] = only;
    }
    if parameter["name"] == "TTL" {
        parameter["schema"] = json!({ "type": "integer", "minimum": 1, "maximum": u32::MAX });
    }
    // The generated format is that of a signed number.
    if parameter["name"] == "after_ms" {
        parameter["schema"] = json!({ "type": "integer", "minimum": 0, "maximum": u64::MAX });
    }
    if matches!(
        parameter["name"].as_str(),
        Some("If-Match" | "If-None-Match")
    ) {
        // Generators of clients refuse a `const` in a header.
        let any = json!({ "type": "string", "enum": ["*"] });
        parameter["schema"] = json!({ "anyOf": [any, { "type": "string", "pattern": TAGS }] });
    }
}

/// Replaces the generated schema of a body that is any bytes.
fn complete_content(carrier: &mut Value, bytes_max: Option<usize>) {
    if let Some(content) = carrier.pointer_mut("/content/application~1octet-stream") {
        *content = json!({ "schema": { "type": "string", "format": "binary" } });
        if let Some(bytes_max) = bytes_max {
            content["schema"]["maxLength"] = bytes_max.into();
        }
    }
}

/// The error responses of an operation by status, each with its possible codes.
fn error_responses(operation: &str, own: &[ErrorCode]) -> BTreeMap<u16, Value> {
    let mut codes: BTreeMap<u16, Vec<ErrorCode>> = BTreeMap::new();
    for code in own.iter().chain(&COMMON_ERRORS) {
        let of_status = codes.entry(code.status()).or_default();
        if !of_status.contains(code) {
            of_status.push(*code);
        }
    }
    // An unresolved transaction may have been committed.
    let is_resolution = matches!(operation, "transaction_status" | "abort_transaction");
    let errors = codes.into_iter();
    errors
        .map(|(status, codes)| {
            let outcome = match codes.first() {
                Some(_) if status == 503 && is_resolution => {
                    json!({ "enum": [Outcome::NotCommitted, Outcome::Unknown] })
                }
                code => json!({ "const": code.map(|code| code.outcome()) }),
            };
            (status, error_response(status, &codes, &outcome))
        })
        .collect()
}

fn error_response(status: u16, codes: &[ErrorCode], outcome: &Value) -> Value {
    let names: Vec<_> = codes.iter().map(|code| code.as_str()).collect();
    let lines = codes
        .iter()
        .map(|code| format!("`{code}`: {}.", code.title()));
    let mut headers = json!({
        "Cache-Control": {
            "description": "`no-store`",
            "required": true,
            "schema": { "const": "no-store" },
        },
    });
    let fields = json!({
        "status": { "const": status },
        "code": { "enum": names },
        "outcome": outcome,
        "retryable": { "enum": codes.iter().map(|code| code.retryable()).collect::<BTreeSet<_>>() },
    });
    let mut required = Vec::new();
    match status {
        412 => {
            required.push("current_version");
            headers["ETag"] = json!({
                "description": "The version of the key's value, if there is one",
                "schema": { "type": "string", "pattern": ETAG },
            });
        }
        413 | 414 | 507 => required.push("limit"),
        503 => {
            required.push("retry_after_ms");
            headers["Retry-After"] = json!({
                "description": "Seconds to wait before a retry",
                "required": true,
                "schema": { "type": "integer", "minimum": 1 },
            });
        }
        _ => {}
    }
    // The constraints are placed next to the `$ref`. Validators then enforce them, and a generated client still has one
    // type for all errors.
    let schema = json!({ "$ref": "#/components/schemas/Problem", "properties": fields, "required": required });
    json!({
        "description": lines.collect::<Vec<_>>().join("\n"),
        "headers": headers,
        "content": { PROBLEM_CONTENT_TYPE: { "schema": schema } },
    })
}

/// Derives the HEAD operation of a GET: the same responses without bodies.
fn head_operation(get: &Value) -> Value {
    let mut head = get.clone();
    head["operationId"] = format!("{}Head", get["operationId"].as_str().unwrap_or_default()).into();
    head["summary"] = format!(
        "{}: headers only",
        get["summary"].as_str().unwrap_or_default()
    )
    .into();
    for response in members(&mut head, "responses") {
        if let Some(fields) = response.as_object_mut() {
            fields.remove("content");
            fields.remove("links");
        }
    }
    head
}

fn write_id_parameter() -> Value {
    json!({
        "name": "Idempotency-Key",
        "in": "header",
        "description": "A UUID, with which the write may be repeated for ten minutes and takes effect once",
        "schema": { "type": "string", "pattern": UUID },
    })
}

fn partial_parameter() -> Value {
    json!({
        "name": "Trandb-Partial",
        "in": "header",
        "description": "With `true`, also reads the keys that a restore or a mirror has written only in part",
        "schema": { "type": "string" },
    })
}

/// The parameter that every operation accepts.
fn request_id_parameter() -> Value {
    json!({
        "name": "X-Request-Id",
        "in": "header",
        "description": "An id for this request: up to 128 visible ASCII characters, repeated in the response",
        "schema": { "type": "string" },
    })
}

/// The header of every response to a request with an id.
fn request_id_header() -> Value {
    json!({ "description": "The id of the request", "schema": { "type": "string" } })
}

/// The values of an object field, none if the field is missing.
fn members<'a>(of: &'a mut Value, field: &str) -> impl Iterator<Item = &'a mut Value> {
    named_members(of, field).map(|(_, value)| value)
}

/// The entries of an object field, none if the field is missing.
fn named_members<'a>(
    of: &'a mut Value,
    field: &str,
) -> impl Iterator<Item = (&'a String, &'a mut Value)> {
    let object = of.get_mut(field).and_then(Value::as_object_mut);
    object.into_iter().flatten()
}
