//! Transfers as the requests of the Python client.

use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use serde::Deserialize;

use super::{Account, Outcome, Transaction, TransferCodec, parse_balance};
use crate::protocol::{
    client::{Client, Commit},
    find, first_line,
    http::parse_response,
};

/// The codec for TranDB.
pub(crate) struct TrandbTransferCodec(pub(crate) Arc<Client>);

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
        let mut commit = Commit::default();
        match transaction {
            Transaction::Read(keys) => {
                self.0.get_many(keys, out);
                return Ok(());
            }
            Transaction::Write(updates) => {
                for update in updates {
                    if let Some(version) = update.version {
                        commit.check_version(update.key, str::from_utf8(version)?);
                    }
                    commit.put(update.key, update.balance.to_string().as_bytes());
                }
            }
            Transaction::Move { from, to } => {
                commit.check(&format!(r#"{{"key":"{from}","at_least":1}}"#));
                commit.add(from, -1);
                commit.add(to, 1);
            }
        }
        self.0.commit(&commit, out);
        Ok(())
    }

    fn acknowledge(&self, out: &mut Vec<u8>) -> bool {
        self.0.acknowledge(out)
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
        self.0.note_response(&response);
        let outcome = match status {
            200 => {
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
    use super::{
        super::testing::{MOVE, READ, account, decode_split},
        *,
    };
    use crate::protocol::client::Library;

    const COMMITTED: &str = r#"{"outcome":"committed","versions":{}}"#;
    const CONFLICT: &str = r#"{"code":"conflict"}"#;
    const ACCOUNTS: &str = r#"{"outcome":"committed","reads":[
        {"key":"a","version":"e1-1","value":"MTA="},{"key":"b","version":"e1-2","value":"LTM="}]}"#;

    fn codec() -> TrandbTransferCodec {
        TrandbTransferCodec(Arc::new(Client::new(Library::Python)))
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
    fn commits_and_conflicts_are_decoded() {
        let codec = &mut codec();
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
        let codec = &mut codec();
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
}
