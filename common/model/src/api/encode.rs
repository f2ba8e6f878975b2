//! Turns calls into HTTP requests.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value as Json, json};

use super::{
    Call, Check, Claim, ClaimAction, Page, Query, Range, Read, ReadCondition, Request, Snapshot,
    Token, Transaction, Ttl, Update, Write,
};

impl Transaction {
    /// The time for which the server may try a transaction, in milliseconds.
    pub const TIMEOUT_MS: u64 = 3_000;
}

impl Request {
    /// The request in HTTP, with a target that has no host.
    pub fn to_http(&self) -> http::Request<Bytes> {
        let message =
            encode(&self.call).header("authorization", self.token.map(Token::authorization));
        let (method, target) = message.line.split_once(' ').expect("a method");
        let mut request = http::Request::builder().method(method).uri(target);
        for (name, value) in message.headers {
            request = request.header(name, value);
        }
        request.body(message.body).expect("a legal request")
    }
}

/// A request under construction.
struct Message {
    /// The method and the target.
    line: String,
    headers: Vec<(&'static str, String)>,
    body: Bytes,
}

impl Message {
    fn new(line: impl Into<String>) -> Self {
        Self {
            line: line.into(),
            headers: Vec::new(),
            body: Bytes::new(),
        }
    }

    fn header(mut self, name: &'static str, value: Option<impl ToString>) -> Self {
        self.headers
            .extend(value.map(|value| (name, value.to_string())));
        self
    }

    fn parameter(mut self, name: &str, value: Option<impl ToString>) -> Self {
        if let Some(value) = value {
            let separator = if self.line.contains('?') { '&' } else { '?' };
            self.line = format!(
                "{}{separator}{name}={}",
                self.line,
                escape(&value.to_string())
            );
        }
        self
    }

    fn flag(self, name: &str, is_set: bool) -> Self {
        self.parameter(name, is_set.then_some(true))
    }

    fn range(self, range: &Range, snapshot: Option<&Snapshot>) -> Self {
        // The prefix of a snapshot is the default of its reads.
        let is_default = snapshot.is_some_and(|snapshot| snapshot.prefix == range.prefix);
        self.parameter("prefix", (!is_default).then_some(&range.prefix))
            .parameter("start", range.start.as_ref())
            .parameter("after", range.after.as_ref())
            .parameter("end", range.end.as_ref())
    }

    fn page(self, page: &Page, snapshot: Option<&Snapshot>) -> Self {
        self.range(&page.range, snapshot)
            .parameter("limit", page.limit)
            .flag("reverse", page.is_reverse)
    }

    fn lock(self, transaction: &Transaction) -> Self {
        let lock = transaction.lock();
        self.header(
            "trandb-lock",
            lock.map(|(key, version)| format!("{}={version}", escape(key))),
        )
    }

    fn body(self, body: impl Into<Bytes>) -> Self {
        Self {
            body: body.into(),
            ..self
        }
    }

    fn json(self, body: &Json) -> Self {
        self.header("content-type", Some("application/json"))
            .body(body.to_string())
    }
}

fn escape(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

fn quoted(version: &str) -> String {
    format!("\"{version}\"")
}

fn encode(call: &Call) -> Message {
    match call {
        Call::Read(query, snapshot) => {
            let snapshot = snapshot.as_ref();
            encode_query(query, snapshot)
                .parameter("snapshot", snapshot.map(|snapshot| &snapshot.id))
                .parameter("hold", call.hold().map(|(_, seconds)| seconds))
        }
        Call::StaleRead(query, age_max) => encode_query(query, None)
            .flag("stale", true)
            .parameter("max_age_ms", *age_max),
        Call::Write(transaction) => encode_write(transaction),
        Call::Commit(transaction) | Call::ReuseId(transaction) => encode_transaction(transaction),
        Call::DeleteMany(page) => Message::new("DELETE /keys").page(page, None),
        Call::Status(id) => Message::new(format!("GET /transactions/{id}")),
        Call::Abort(id) => Message::new(format!("POST /transactions/{id}/abort")),
        Call::OpenSnapshot(prefix, ttl) => {
            Message::new("POST /snapshots").json(&json!({"prefix": prefix, "ttl": ttl}))
        }
        Call::RenewSnapshot(snapshot, ttl) => {
            Message::new(format!("POST /snapshots/{}/renew", snapshot.id))
                .json(&json!({"ttl": ttl}))
        }
        Call::EndSnapshot(snapshot) => Message::new(format!("DELETE /snapshots/{}", snapshot.id)),
        Call::OpenSession(ttl, Some(partition)) => {
            Message::new("POST /sessions").json(&json!({"ttl": ttl, "partition": partition}))
        }
        Call::OpenSession(ttl, None) => Message::new("POST /sessions").json(&json!({"ttl": ttl})),
        Call::RenewSession(session) => Message::new(format!("POST /sessions/{}/renew", session.id)),
        Call::CloseSession(session) => Message::new(format!("DELETE /sessions/{}", session.id)),
        Call::ListClaims => Message::new("GET /claims"),
        Call::Probe(probe) => {
            let mut message = Message::new(probe.line).body(probe.body);
            message
                .headers
                .extend(probe.header.map(|(name, value)| (name, value.to_owned())));
            let is_json = probe.header.is_none() && probe.line.starts_with("POST");
            message.header("content-type", is_json.then_some("application/json"))
        }
    }
}

fn encode_query(query: &Query, snapshot: Option<&Snapshot>) -> Message {
    let of_key = |method, key, condition: &Option<ReadCondition>| {
        let message = Message::new(format!("{method} /keys/{}", escape(key)));
        match condition {
            None => message,
            Some(ReadCondition::Is(version)) => message.header("if-match", Some(quoted(version))),
            Some(ReadCondition::IsNot(version)) => {
                message.header("if-none-match", Some(quoted(version)))
            }
        }
    };
    match query {
        Query::Get(key, condition) => of_key("GET", key, condition),
        Query::Head(key, condition) => of_key("HEAD", key, condition),
        Query::Values(keys) => keys
            .iter()
            .fold(Message::new("GET /values"), |message, key| {
                message.parameter("key", Some(key))
            }),
        Query::Page(page) => Message::new("GET /values").page(page, snapshot),
        Query::List {
            page,
            consistent,
            has_session_ttls,
            delimiters,
        } => delimiters
            .iter()
            .fold(Message::new("GET /keys"), |message, text| {
                message.parameter("delimiter", Some(text))
            })
            .page(page, snapshot)
            .parameter("consistent", *consistent)
            .flag("session_ttl", *has_session_ttls),
        Query::Count { range, consistent } => Message::new("GET /count")
            .range(range, snapshot)
            .parameter("consistent", *consistent),
        Query::DryRun(range) => Message::new("DELETE /keys")
            .range(range, None)
            .flag("dry_run", true),
        Query::Backup => Message::new("GET /backup"),
    }
}

fn encode_write(transaction: &Transaction) -> Message {
    let write = &transaction.writes[0];
    let path = format!("/keys/{}", escape(write.key().expect("a write of one key")));
    let update = |name| Message::new(format!("POST {path}/{name}"));
    let message = match write {
        Write::Put(_, value, ..) => Message::new(format!("PUT {path}")).body(value.clone()),
        Write::PutKeepingTtl(_, value, ..) => {
            Message::new(format!("PUT {path}?keep_ttl=true")).body(value.clone())
        }
        Write::Update(_, Update::Add(number), ..) => update("add").body(number.to_string()),
        Write::Update(_, Update::Max(number), ..) => update("max").body(number.to_string()),
        Write::Update(_, Update::Append(suffix), ..) => update("append").body(suffix.clone()),
        Write::SetTtl(_, Some(_)) => update("ttl"),
        Write::SetTtl(_, None) => Message::new(format!("DELETE {path}/ttl")),
        Write::Delete(_) | Write::DeleteRange(_) => Message::new(format!("DELETE {path}")),
    };
    let message = match transaction.checks.first() {
        None => message,
        Some(_) if transaction.lock().is_some() => message.lock(transaction),
        // No key ever has the first version of this list.
        Some(Check::Version(_, Some(version)))
            if transaction.id.is_none()
                && write.session().is_none()
                && version.ends_with(['2', '7']) =>
        {
            message.header(
                "if-match",
                Some(format!("\"{version}000000\", {}", quoted(version))),
            )
        }
        Some(Check::Version(_, Some(version))) => message.header("if-match", Some(quoted(version))),
        Some(Check::Version(_, None)) => message.header("if-none-match", Some("*")),
        Some(Check::Exists(_, true)) => message.header("if-match", Some("*")),
        Some(other) => unreachable!("no header stands for {other:?}"),
    };
    message
        .header("ttl", write.ttl().map(|ttl| ttl.seconds))
        .header("trandb-session", write.session().map(|session| &session.id))
        .header("idempotency-key", transaction.id.as_ref())
}

fn encode_transaction(transaction: &Transaction) -> Message {
    // Half of the ids go into the header.
    let is_in_header = |id: &&String| id.bytes().last().is_some_and(|digit| digit % 2 == 0);
    let id = transaction.id.as_ref();
    let acknowledged = transaction
        .acknowledged
        .iter()
        .map(|(id, key)| json!({"id": id, "key": key}));
    let checks = &transaction.checks[..transaction.checks.len() - transaction.lock().iter().len()];
    let body = object([
        ("id", json!(id.filter(|id| !is_in_header(id)))),
        ("checks", checks.iter().map(check_row).collect()),
        ("reads", transaction.reads.iter().map(read_row).collect()),
        ("writes", transaction.writes.iter().map(write_row).collect()),
        ("acknowledged", acknowledged.collect()),
        (
            "receipts",
            json!((!transaction.receipts.is_empty()).then_some(&transaction.receipts)),
        ),
        ("claim", json!(transaction.claim.as_ref().map(claim_row))),
        ("timeout_ms", json!(Transaction::TIMEOUT_MS)),
    ]);
    Message::new("POST /transactions")
        .header("idempotency-key", id.filter(is_in_header))
        .lock(transaction)
        .json(&body)
}

/// An object of the fields that are not null.
fn object<const N: usize>(fields: [(&str, Json); N]) -> Json {
    let fields = fields.into_iter().filter(|(_, value)| !value.is_null());
    Json::Object(
        fields
            .map(|(name, value)| (name.to_owned(), value))
            .collect::<Map<_, _>>(),
    )
}

fn with(mut object: Json, (name, value): (&str, Json)) -> Json {
    object[name] = value;
    object
}

fn value_field(value: &Bytes) -> (&'static str, Json) {
    match std::str::from_utf8(value) {
        Ok(text) => ("text", json!(text)),
        Err(_) => ("value", json!(STANDARD.encode(value))),
    }
}

fn range_row(range: &Range) -> Json {
    object([
        ("prefix", json!(range.prefix)),
        ("start", json!(range.start)),
        ("after", json!(range.after)),
        ("end", json!(range.end)),
        ("last", json!(range.last)),
    ])
}

fn claim_row((claim, action): &(Claim, ClaimAction)) -> Json {
    let action = match action {
        // Half of the uses rely on the default.
        ClaimAction::Use => claim.id.ends_with('0').then_some("use"),
        ClaimAction::Take => Some("take"),
        ClaimAction::End => Some("end"),
    };
    object([
        ("id", json!(claim.id)),
        ("prefix", json!(claim.prefix)),
        ("purpose", json!(claim.purpose)),
        ("action", json!(action)),
    ])
}

fn check_row(check: &Check) -> Json {
    match check {
        Check::Version(key, version) => json!({"key": key, "version": version}),
        Check::Exists(key, exists) => json!({"key": key, "exists": exists}),
        Check::Value(key, value) => with(json!({"key": key}), value_field(value)),
        Check::Bounds(key, least, most) => object([
            ("key", json!(key)),
            ("at_least", json!(least)),
            ("at_most", json!(most)),
        ]),
        Check::Unchanged(range, version, _) => with(range_row(range), ("version", json!(version))),
        Check::CountAtMost(range, most) => with(range_row(range), ("count_at_most", json!(most))),
        Check::Alive(session) => json!({"session": session.id}),
    }
}

fn read_row(read: &Read) -> Json {
    match read {
        Read::Key(key) => json!({"key": key}),
        Read::Page(page) => {
            let row = with(range_row(&page.range), ("reverse", json!(page.is_reverse)));
            page.limit
                .into_iter()
                .fold(row, |row, limit| with(row, ("limit", json!(limit))))
        }
    }
}

fn write_row(write: &Write) -> Json {
    let row = |op: &str| {
        object([
            ("op", json!(op)),
            ("key", json!(write.key())),
            ("ttl", json!(write.ttl().map(|ttl| ttl.seconds))),
            (
                "hold",
                json!(
                    write
                        .ttl()
                        .and_then(|Ttl { is_held, .. }| is_held.then_some(true))
                ),
            ),
            ("session", json!(write.session().map(|session| &session.id))),
        ])
    };
    match write {
        Write::Put(_, value, ..) => with(row("put"), value_field(value)),
        Write::PutKeepingTtl(_, value, ..) => with(
            with(row("put"), value_field(value)),
            ("keep_ttl", json!(true)),
        ),
        Write::Update(_, Update::Add(number), ..) => with(row("add"), ("number", json!(number))),
        Write::Update(_, Update::Max(number), ..) => with(row("max"), ("number", json!(number))),
        Write::Update(_, Update::Append(suffix), ..) => with(row("append"), value_field(suffix)),
        Write::SetTtl(_, Some(_)) => row("ttl"),
        Write::SetTtl(_, None) => row("persist"),
        Write::Delete(_) => row("delete"),
        Write::DeleteRange(range) => with(range_row(range), ("op", json!("delete"))),
    }
}
