//! Transfers as JSON bodies of `POST /transactions`.

use std::io::Write;

use anyhow::{Context, bail, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use serde::Deserialize;
use trandb_common::TransactionId;

use super::{Account, Outcome, Transaction, TransferCodec, parse_balance};
use crate::protocol::{find, first_line, http::parse_response};

/// The codec for TranDB.
#[derive(Default)]
pub(crate) struct TrandbTransferCodec {
    /// The source of ids. `None` if writes have no id.
    ids: Option<fastrand::Rng>,
    /// The id and the first key of the write in flight.
    in_flight: Option<(TransactionId, String)>,
    /// The id and the first key of the last commit, until a write acknowledges it.
    unacknowledged: Option<(TransactionId, String)>,
    body: Vec<u8>,
}

#[derive(Deserialize)]
struct CommitResponse<'a> {
    outcome: &'a str,
    #[serde(default, borrow)]
    reads: Vec<ReadResult<'a>>,
}

#[derive(Deserialize)]
struct ReadResult<'a> {
    key: &'a str,
    version: &'a str,
    value: &'a str,
}

impl TrandbTransferCodec {
    /// Creates a codec that gives each write an id. Like the Rust client, it acknowledges a commit
    /// in the next write, and never a conflict.
    pub(crate) fn with_ids(ids: fastrand::Rng) -> Self {
        Self {
            ids: Some(ids),
            ..Self::default()
        }
    }

    /// Appends the fields `id` and `acknowledged` to the body, if writes have ids.
    fn write_id(&mut self, first_key: &str) -> std::io::Result<()> {
        let Some(ids) = &mut self.ids else {
            return Ok(());
        };
        let id = TransactionId(ids.u128(..));
        self.in_flight = Some((id, first_key.to_owned()));
        write!(self.body, r#","id":"{id}""#)?;
        let Some((id, key)) = self.unacknowledged.take() else {
            return Ok(());
        };
        write!(
            self.body,
            r#","acknowledged":[{{"id":"{id}","key":"{key}"}}]"#
        )
    }

    fn write_body(&mut self, transaction: Transaction<'_>) -> std::io::Result<()> {
        let body = &mut self.body;
        body.clear();
        match transaction {
            Transaction::Read(keys) => {
                body.extend_from_slice(br#"{"reads":"#);
                write_list(keys, body, |key, body| write!(body, r#"{{"key":"{key}"}}"#))?;
            }
            Transaction::Write(updates) => {
                let checks = updates.iter().filter_map(|u| Some((u.key, u.version?)));
                body.extend_from_slice(br#"{"checks":"#);
                write_list(checks, body, |(key, version), body| {
                    let version = String::from_utf8_lossy(version);
                    write!(body, r#"{{"key":"{key}","version":"{version}"}}"#)
                })?;
                body.extend_from_slice(br#","writes":"#);
                write_list(updates, body, |update, body| {
                    let (key, balance) = (update.key, update.balance);
                    write!(body, r#"{{"op":"put","key":"{key}","text":"{balance}"}}"#)
                })?;
                self.write_id(updates[0].key)?;
            }
            Transaction::Move { from, to } => {
                write!(body, r#"{{"checks":[{{"key":"{from}","at_least":1}}]"#)?;
                body.extend_from_slice(br#","writes":"#);
                write_list([(from, -1), (to, 1)], body, |(key, number), body| {
                    write!(body, r#"{{"op":"add","key":"{key}","number":{number}}}"#)
                })?;
                self.write_id(from)?;
            }
        }
        self.body.push(b'}');
        Ok(())
    }
}

/// Appends a JSON array to `out`.
fn write_list<T>(
    elements: impl IntoIterator<Item = T>,
    out: &mut Vec<u8>,
    write_element: impl Fn(T, &mut Vec<u8>) -> std::io::Result<()>,
) -> std::io::Result<()> {
    out.push(b'[');
    for (index, element) in elements.into_iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write_element(element, out)?;
    }
    out.push(b']');
    Ok(())
}

/// Parses the response to a commit that has read `keys`.
fn parse_accounts(body: &[u8], keys: &[&str]) -> anyhow::Result<Vec<Account>> {
    let response: CommitResponse<'_> = serde_json::from_slice(body)?;
    ensure!(response.outcome == "committed", "it is no commit");
    let read_keys = response.reads.iter().map(|read| &read.key);
    ensure!(read_keys.eq(keys), "it has other keys than {keys:?}");
    let account = |read: &ReadResult<'_>| {
        Ok(Account {
            balance: parse_balance(&BASE64.decode(read.value)?)?,
            version: read.version.into(),
        })
    };
    response.reads.iter().map(account).collect()
}

impl TransferCodec for TrandbTransferCodec {
    fn encode(&mut self, transaction: Transaction<'_>, out: &mut Vec<u8>) -> anyhow::Result<()> {
        self.write_body(transaction)?;
        write!(
            out,
            "POST /transactions HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
             content-length: {}\r\n\r\n",
            self.body.len()
        )?;
        out.extend_from_slice(&self.body);
        Ok(())
    }

    fn decode(
        &mut self,
        transaction: Transaction<'_>,
        input: &[u8],
    ) -> anyhow::Result<Option<(usize, Outcome)>> {
        let Some(response) = parse_response(input)? else {
            return Ok(None);
        };
        let (status, body) = (response.status, response.body);
        let describe = || format!("unexpected response: {status} {}", first_line(body));
        let write = self.in_flight.take();
        let outcome = match status {
            200 => {
                if write.is_some() {
                    self.unacknowledged = write;
                }
                let accounts = parse_accounts(body, transaction.read_keys());
                Outcome::Committed(accounts.with_context(describe)?)
            }
            409 if find(body, br#""code":"conflict""#).is_some() => Outcome::Conflict,
            _ => bail!(describe()),
        };
        Ok(Some((response.length, outcome)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{
        super::testing::{MOVE, READ, account, decode_split, write},
        *,
    };

    const COMMITTED: &str = r#"{"outcome":"committed","versions":{}}"#;
    const CONFLICT: &str = r#"{"code":"conflict"}"#;
    const ACCOUNTS: &str = r#"{"outcome":"committed","reads":[
        {"key":"a","version":"e1-1","value":"MTA="},{"key":"b","version":"e1-2","value":"LTM="}]}"#;

    fn encode(codec: &mut TrandbTransferCodec, transaction: Transaction<'_>) -> Value {
        let mut out = Vec::new();
        codec.encode(transaction, &mut out).unwrap();
        let request = String::from_utf8(out).unwrap();
        let (head, body) = request.split_once("\r\n\r\n").unwrap();
        assert!(head.ends_with(&format!("content-length: {}", body.len())));
        serde_json::from_str(body).unwrap()
    }

    fn decode(
        codec: &mut TrandbTransferCodec,
        transaction: Transaction<'_>,
        status: u16,
        body: &str,
    ) -> anyhow::Result<Outcome> {
        let length = body.len();
        let response = format!("HTTP/1.1 {status} X\r\ncontent-length: {length}\r\n\r\n{body}");
        decode_split(codec, transaction, response.as_bytes())
    }

    #[test]
    fn transactions_are_encoded_as_json() {
        let codec = &mut TrandbTransferCodec::default();
        assert_eq!(
            encode(codec, READ),
            json!({"reads": [{"key": "a"}, {"key": "b"}]})
        );
        assert_eq!(
            encode(codec, write(b"e1-1")),
            json!({"checks": [{"key": "a", "version": "e1-1"}], "writes": [
                {"op": "put", "key": "a", "text": "9"}, {"op": "put", "key": "b", "text": "11"}]})
        );
        assert_eq!(
            encode(codec, MOVE),
            json!({"checks": [{"key": "a", "at_least": 1}], "writes": [
                {"op": "add", "key": "a", "number": -1}, {"op": "add", "key": "b", "number": 1}]})
        );
    }

    #[test]
    fn commits_and_conflicts_are_decoded() {
        let codec = &mut TrandbTransferCodec::default();
        let accounts = vec![account(10, b"e1-1"), account(-3, b"e1-2")];
        let outcome = decode(codec, READ, 200, ACCOUNTS);
        assert_eq!(outcome.unwrap(), Outcome::Committed(accounts));
        let outcome = decode(codec, MOVE, 200, COMMITTED);
        assert_eq!(outcome.unwrap(), Outcome::Committed(Vec::new()));
        let outcome = decode(codec, MOVE, 409, CONFLICT);
        assert_eq!(outcome.unwrap(), Outcome::Conflict);
    }

    #[test]
    fn other_responses_are_errors() {
        let codec = &mut TrandbTransferCodec::default();
        for (status, body) in [
            (503, r#"{"code":"lock_timeout"}"#),
            (409, r#"{"code":"cluster_conflict"}"#),
            (200, COMMITTED),
            (200, &ACCOUNTS.replace("committed", "in_progress")),
            (200, &ACCOUNTS.replace(r#""b""#, r#""c""#)),
            (200, &ACCOUNTS.replace(r#""MTA=""#, "null")),
            (200, &ACCOUNTS.replace("MTA=", "eA==")),
        ] {
            assert!(decode(codec, READ, status, body).is_err(), "{body}");
        }
    }

    #[test]
    fn next_write_acknowledges_a_commit_but_no_conflict() {
        let codec = &mut TrandbTransferCodec::with_ids(fastrand::Rng::with_seed(1));
        let mut exchange = |transaction, status, body| {
            let request = encode(codec, transaction);
            decode(codec, transaction, status, body).unwrap();
            request
        };
        let first = exchange(MOVE, 200, COMMITTED);
        let read = exchange(READ, 200, ACCOUNTS);
        let second = exchange(write(b"e1-1"), 409, CONFLICT);
        let third = exchange(MOVE, 200, COMMITTED);
        assert_ne!(first["id"], second["id"]);
        assert_eq!(read.as_object().unwrap().len(), 1, "{read}");
        assert_eq!(
            second["acknowledged"],
            json!([{"id": first["id"], "key": "a"}])
        );
        assert_eq!(third["acknowledged"], Value::Null);
    }
}
