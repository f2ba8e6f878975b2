//! The HTTP contract as scripts of requests with recorded responses.
//!
//! [`run_script`] sends a [`Script`] to a fresh server and writes a transcript. [`assert_recorded`]
//! compares it with the snapshot in `tests/contract/recorded`. Every [`Target`] must match the same
//! snapshot: a service in this process, a server process, a container.
//!
//! Versions are replaced by `v1`, `v2`, … in the order of their appearance, and requests refer to
//! them by these names (`{v1}`). The `date` header is checked but not recorded.

mod claims;
mod conditions;
mod keys;
mod listing;
mod many_keys;
mod predicates;
mod snapshots_and_sessions;
mod transactions;
mod updates;
mod values;

use std::{fmt::Write as _, net::SocketAddr};

use http::StatusCode;
use trandb_common::Version;

use crate::{
    in_process::InProcessServer,
    raw_http::{Body, Connection, Request, Response},
};

/// Requests to a fresh server, in order.
#[derive(Debug)]
pub struct Script {
    /// Name of the snapshot.
    pub name: &'static str,
    /// Flags of the server.
    pub flags: &'static [&'static str],
    /// Whether a request can only be sent over a socket.
    pub sockets_only: bool,
    /// Requests to send.
    pub requests: Vec<Request>,
}

impl Script {
    fn new(name: &'static str, requests: Vec<Request>) -> Self {
        Self {
            name,
            flags: FLAGS,
            sockets_only: false,
            requests,
        }
    }
}

/// Flags that make responses independent of the machine. A single shard keeps versions unique.
pub const FLAGS: &[&str] = &[
    "--shards",
    "1",
    "--memory-limit",
    "64MiB",
    "--connections-max",
    "100",
];

/// Returns all scripts.
pub fn scripts() -> Vec<Script> {
    let mut all = values::scripts();
    all.extend(keys::scripts());
    all.extend(conditions::scripts());
    all.extend(listing::scripts());
    all.extend(transactions::scripts());
    all.extend(updates::scripts());
    all.extend(many_keys::scripts());
    all.extend(predicates::scripts());
    all.extend(snapshots_and_sessions::scripts());
    all.extend(claims::scripts());
    all
}

/// Server under test.
#[derive(Debug)]
pub enum Target<'a> {
    /// Service called without a socket.
    InProcess(&'a InProcessServer),
    /// Server listening at an address.
    Socket(SocketAddr),
}

/// A request and its response.
#[derive(Debug)]
pub struct Exchange {
    /// Request as sent.
    pub request: Request,
    /// Response as received.
    pub response: Response,
}

/// Result of running a script.
#[derive(Debug)]
pub struct ScriptRun {
    /// Text to compare with the snapshot.
    pub transcript: String,
    /// Requests and responses in order.
    pub exchanges: Vec<Exchange>,
}

/// Sends the requests of a script.
pub async fn run_script(script: &Script, target: &Target<'_>) -> ScriptRun {
    let mut transcript = Transcript::default();
    let mut exchanges = Vec::new();
    for request in &script.requests {
        let request = transcript.versions.expand_names(request);
        let response = match target {
            Target::InProcess(server) => server.send_request(&request).await,
            Target::Socket(address) => send_and_check_framing(*address, &request).await,
        };
        transcript.add(&request, &response);
        exchanges.push(Exchange { request, response });
    }
    ScriptRun {
        transcript: transcript.text,
        exchanges,
    }
}

/// Fails unless the transcript matches the snapshot `name`.
pub fn assert_recorded(name: &str, transcript: &str) {
    let mut settings = insta::Settings::clone_current();
    settings.set_snapshot_path("../tests/contract/recorded");
    settings.set_prepend_module_to_snapshot(false);
    settings.set_omit_expression(true);
    settings.bind(|| insta::assert_snapshot!(name, transcript));
}

/// Sends a request, then a second one on the same connection. The second fails if the first
/// response has a wrong length.
async fn send_and_check_framing(address: SocketAddr, request: &Request) -> Response {
    let mut connection = Connection::open(address).await;
    let mut response = connection.send_request(request).await;
    // A malformed body ends the connection.
    if !matches!(request.body, Body::Raw(_)) {
        let next = connection
            .send_request(&Request::get("/livez").header("connection", "close"))
            .await;
        assert_eq!(
            (next.status, next.text().as_str()),
            (200, "ok\n"),
            "{:?}",
            request.about
        );
        connection.expect_close().await;
    }
    // RFC 9110, section 6.6.1: an origin server with a clock sends `Date`.
    assert!(
        response.header("date").is_some(),
        "{:?}: no date",
        request.about
    );
    response.headers.retain(|(name, _)| name != "date");
    response
}

/// Versions in the order of their appearance. The first one is named `v1`.
#[derive(Debug, Default)]
struct VersionNames(Vec<String>);

impl VersionNames {
    /// Adds the versions in a response.
    fn add_from(&mut self, response: &Response) {
        let mut versions = Vec::new();
        if response.header("etag").is_some() {
            versions.push(response.version());
        }
        if let Ok(json) = serde_json::from_slice(&response.body) {
            collect_versions(&json, &mut versions);
        }
        for version in versions {
            if !self.0.contains(&version) {
                self.0.push(version);
            }
        }
    }

    /// Replaces names by versions in a request.
    fn expand_names(&self, request: &Request) -> Request {
        let mut request = request.clone();
        let has_names = |bytes| str::from_utf8(bytes).is_ok_and(|text| text.contains("{v"));
        let body_has_names = matches!(&request.body, Body::Sized(bytes) if has_names(bytes));
        for (index, version) in self.0.iter().enumerate() {
            let name = format!("{{v{}}}", index + 1);
            for (_, value) in &mut request.headers {
                *value = value.replace(&name, version);
            }
            if body_has_names
                && let Body::Sized(bytes) = &mut request.body
                && let Ok(text) = str::from_utf8(bytes)
            {
                *bytes = text.replace(&name, version).into_bytes();
            }
        }
        request
    }

    /// Replaces versions by names in a text.
    fn replace_versions(&self, text: &str) -> String {
        let mut longest_first: Vec<_> = self.0.iter().zip(1..).collect();
        // One version may be a prefix of another.
        longest_first.sort_by_key(|(version, _)| std::cmp::Reverse(version.len()));
        let named = |text: String, (version, number): &(&String, i32)| {
            text.replace(version.as_str(), &format!("v{number}"))
        };
        longest_first.iter().fold(text.to_owned(), named)
    }
}

/// Collects all strings that are versions.
fn collect_versions(json: &serde_json::Value, versions: &mut Vec<String>) {
    match json {
        serde_json::Value::String(text) if text.parse::<Version>().is_ok() => {
            versions.push(text.clone());
        }
        serde_json::Value::Array(elements) => {
            for element in elements {
                collect_versions(element, versions);
            }
        }
        serde_json::Value::Object(fields) => {
            for field in fields.values() {
                collect_versions(field, versions);
            }
        }
        _ => {}
    }
}

#[derive(Debug, Default)]
struct Transcript {
    text: String,
    versions: VersionNames,
}

impl Transcript {
    fn add(&mut self, request: &Request, response: &Response) {
        self.versions.add_from(response);
        let mut lines = format!(
            "# {}\n> {} {}\n",
            request.about, request.method, request.target
        );
        for (name, value) in &request.headers {
            let _ = writeln!(lines, "> {name}: {value}");
        }
        let body = match &request.body {
            Body::None => None,
            Body::Sized(bytes) => Some(format!("{} bytes: {}", bytes.len(), display_bytes(bytes))),
            Body::Chunked(pieces) => {
                let pieces: Vec<_> = pieces.iter().map(|piece| display_bytes(piece)).collect();
                Some(format!("chunks: {}", pieces.join(", ")))
            }
            Body::Raw(bytes) => Some(format!("as it is: {}", display_bytes(bytes))),
        };
        if let Some(body) = body {
            let _ = writeln!(lines, "> ({body})");
        }
        let status = StatusCode::from_u16(response.status).expect("a status");
        let _ = writeln!(lines, "< {status}");
        let mut headers = response.headers.clone();
        headers.sort();
        for (name, mut value) in headers {
            let tagged = response
                .header("etag")
                .and_then(|tag| tag.trim_matches('"').parse().ok());
            if let Some(version) =
                tagged.filter(|version: &Version| version.fencing_token().to_string() == value)
            {
                value = format!("[the token of {version}]");
            }
            let _ = writeln!(lines, "< {name}: {value}");
        }
        if !response.body.is_empty() {
            let _ = writeln!(lines, "<\n< {}", display_bytes(&response.body));
        }
        // Folded first: each version is a search through the text, which may have megabytes.
        self.text += &self.versions.replace_versions(&fold_repetitions(&lines));
        self.text.push('\n');
    }
}

/// Returns text as it is, and escapes other bytes.
fn display_bytes(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if !text.contains(|c: char| c.is_control() && c != '\n') => {
            text.trim_end_matches('\n').replace('\n', "\n< ")
        }
        _ => format!("b\"{}\"", bytes.escape_ascii()),
    }
}

/// Replaces long repetitions of a character or escaped byte by their number.
fn fold_repetitions(text: &str) -> String {
    const REPETITIONS_MIN: usize = 40;
    let mut folded = String::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let unit = match rest.get(..3) {
            Some(escape) if first == '%' => escape,
            _ => &rest[..first.len_utf8()],
        };
        let alike = rest
            .as_bytes()
            .chunks(unit.len())
            .take_while(|c| *c == unit.as_bytes());
        let times = alike.count();
        if times >= REPETITIONS_MIN {
            let _ = write!(folded, "[{unit} × {times}]");
            rest = &rest[times * unit.len()..];
        } else {
            folded.push_str(&unit[..first.len_utf8()]);
            rest = &rest[first.len_utf8()..];
        }
    }
    folded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_repetitions_are_folded() {
        assert_eq!(
            fold_repetitions("plain %41%41 text, häh"),
            "plain %41%41 text, häh"
        );
        assert_eq!(
            fold_repetitions(&format!("a{}c", "b".repeat(1025))),
            "a[b × 1025]c"
        );
        assert_eq!(
            fold_repetitions(&format!("/{}", "%61".repeat(50))),
            "/[%61 × 50]"
        );
    }

    #[test]
    fn versions_with_common_prefix_are_distinguished() {
        let versions = VersionNames(vec!["e1-1".into(), "e1-10".into()]);
        assert_eq!(
            versions.replace_versions("\"e1-10\" \"e1-1\""),
            "\"v2\" \"v1\""
        );
        let request = Request::get("/").header("if-match", "\"{v2}\", \"{v1}\"");
        assert_eq!(
            versions.expand_names(&request).headers[0].1,
            "\"e1-10\", \"e1-1\""
        );
    }
}
