//! Transfers as calls of etcd's `KV/Txn`.

use anyhow::{Context, bail, ensure};
use prost::Message as _;

use super::{Account, Outcome, Transaction, TransferCodec, parse_balance};
use crate::protocol::{
    etcd_messages::{Compare, KeyRequest, RequestOp, TxnRequest, TxnResponse},
    grpc,
};

/// The target of a comparison that is the `mod_revision`.
const TARGET_MOD: i32 = 2;

/// The codec for etcd. The version of an account is its `mod_revision`, in decimal.
pub(crate) struct EtcdTransferCodec {
    headers: Vec<u8>,
    /// Number of calls so far.
    calls: u64,
}

impl EtcdTransferCodec {
    pub(crate) fn new() -> Self {
        Self {
            headers: grpc::encode_headers("/etcdserverpb.KV/Txn"),
            calls: 0,
        }
    }
}

fn encode_request(transaction: Transaction<'_>) -> anyhow::Result<Vec<u8>> {
    let of_key = |key: &str, operand: String| {
        Some(KeyRequest {
            key: key.into(),
            operand: operand.into(),
        })
    };
    let mut request = TxnRequest::default();
    match transaction {
        Transaction::Read(keys) => {
            let read = |key: &&str| RequestOp {
                range: of_key(key, String::new()),
                put: None,
            };
            request.success.extend(keys.iter().map(read));
        }
        Transaction::Write(updates) => {
            for update in updates {
                if let Some(version) = update.version {
                    request.compare.push(Compare {
                        target: TARGET_MOD,
                        key: update.key.into(),
                        mod_revision: Some(str::from_utf8(version)?.parse()?),
                    });
                }
                let put = of_key(update.key, update.balance.to_string());
                request.success.push(RequestOp { range: None, put });
            }
        }
        Transaction::Move { .. } => bail!("etcd cannot add to a value"),
    }
    Ok(request.encode_to_vec())
}

/// Parses the response to a transaction that reads `keys`.
fn parse_response(response: &[u8], keys: &[&str]) -> anyhow::Result<Outcome> {
    let response = TxnResponse::decode(response)?;
    ensure!(response.header.is_some(), "it has no header");
    if !response.succeeded {
        return Ok(Outcome::Conflict);
    }
    let mut operations = response.responses.into_iter();
    let account = |key: &&str| {
        let operation = operations.next().context("it has too few results")?;
        let mut entries = operation.range.into_iter().flat_map(|range| range.entries);
        let entry = entries.find(|entry| entry.key == key.as_bytes());
        let entry = entry.with_context(|| format!("it lacks {key}"))?;
        Ok(Account {
            balance: parse_balance(&entry.value)?,
            version: entry.mod_revision.to_string().into(),
        })
    };
    let accounts = keys.iter().map(account).collect::<anyhow::Result<_>>()?;
    Ok(Outcome::Committed(accounts))
}

impl TransferCodec for EtcdTransferCodec {
    fn encode(&mut self, transaction: Transaction<'_>, out: &mut Vec<u8>) -> anyhow::Result<()> {
        let request = encode_request(transaction)?;
        if self.calls == 0 {
            out.extend(grpc::encode_preface());
        }
        grpc::write_call(self.calls, &self.headers, &request, out);
        self.calls += 1;
        Ok(())
    }

    fn decode(
        &mut self,
        transaction: Transaction<'_>,
        input: &[u8],
    ) -> anyhow::Result<Option<(usize, Outcome)>> {
        let Some(response) = grpc::parse_response(input)? else {
            return Ok(None);
        };
        let message = response.message().context("no message, only a status");
        let outcome = message.and_then(|message| parse_response(message, transaction.read_keys()));
        let outcome = outcome.context("unexpected response")?;
        Ok(Some((response.length, outcome)))
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::testing::{MOVE, READ, account, decode_split, write},
        *,
    };

    const HEADER_ONLY: &[u8] = b"\x0a\x02\x18\x07";
    const COMMITTED: &[u8] = b"\x0a\x02\x18\x07\x10\x01";
    /// The result of reading `a`: 10 at revision 300.
    const A: &[u8] = b"\x1a\x10\x0a\x0e\x12\x0a\x0a\x01a\x18\xac\x02\x2a\x0210\x20\x01";
    /// The result of reading `b`: -3 at revision 5.
    const B: &[u8] = b"\x1a\x0f\x0a\x0d\x12\x09\x0a\x01b\x18\x05\x2a\x02-3\x20\x01";

    fn decode(transaction: Transaction<'_>, parts: &[&[u8]]) -> anyhow::Result<Outcome> {
        let response = grpc::testing::response(&parts.concat());
        decode_split(&mut EtcdTransferCodec::new(), transaction, &response)
    }

    #[test]
    fn transactions_are_encoded_as_protobuf() {
        assert_eq!(
            encode_request(READ).unwrap(),
            b"\x12\x05\x0a\x03\x0a\x01a\x12\x05\x0a\x03\x0a\x01b"
        );
        assert_eq!(
            encode_request(write(b"300")).unwrap(),
            b"\x0a\x08\x10\x02\x1a\x01a\x30\xac\x02\
              \x12\x08\x12\x06\x0a\x01a\x12\x019\x12\x09\x12\x07\x0a\x01b\x12\x0211"
        );
        assert!(encode_request(MOVE).is_err());
    }

    #[test]
    fn only_the_first_call_has_the_preface() {
        let mut codec = EtcdTransferCodec::new();
        let has_preface = [(); 2].map(|()| {
            let mut out = Vec::new();
            codec.encode(READ, &mut out).unwrap();
            out.starts_with(b"PRI ")
        });
        assert_eq!(has_preface, [true, false]);
    }

    #[test]
    fn commits_and_conflicts_are_decoded() {
        let accounts = vec![account(10, b"300"), account(-3, b"5")];
        let outcome = decode(READ, &[COMMITTED, A, B]);
        assert_eq!(outcome.unwrap(), Outcome::Committed(accounts));
        let outcome = decode(write(b"5"), &[COMMITTED]);
        assert_eq!(outcome.unwrap(), Outcome::Committed(Vec::new()));
        let outcome = decode(write(b"5"), &[HEADER_ONLY]);
        assert_eq!(outcome.unwrap(), Outcome::Conflict);
    }

    #[test]
    fn other_responses_are_errors() {
        let no_value = b"\x1a\x02\x0a\x00";
        assert!(decode(READ, &[]).is_err());
        assert!(decode(READ, &[COMMITTED, A]).is_err());
        assert!(decode(READ, &[COMMITTED, B, A]).is_err());
        assert!(decode(READ, &[COMMITTED, A, no_value]).is_err());
        let rejection = grpc::testing::rejection();
        assert!(decode_split(&mut EtcdTransferCodec::new(), READ, &rejection).is_err());
    }
}
