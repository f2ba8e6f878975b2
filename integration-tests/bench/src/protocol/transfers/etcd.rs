//! Transfers as calls of etcd's `KV/Txn`. The field numbers are those of its `rpc.proto` and `kv.proto`.

use anyhow::{Context, bail, ensure};

use super::{Account, Outcome, Transaction, TransferCodec, parse_balance};
use crate::protocol::{
    grpc,
    protobuf::{find_field, parse_fields, write_bytes, write_message, write_varint},
};

// `TxnRequest`.
const COMPARE: u8 = 1;
const SUCCESS: u8 = 2;

// `Compare`. Its result is `EQUAL` by default.
const COMPARE_TARGET: u8 = 2;
const COMPARE_KEY: u8 = 3;
const COMPARE_MOD_REVISION: u8 = 6;
/// The value `MOD` of [`COMPARE_TARGET`].
const TARGET_MOD: u8 = 2;

// `RequestOp` and `ResponseOp`.
const RANGE: u8 = 1;
const PUT: u8 = 2;

// `RangeRequest`, `PutRequest` and `KeyValue`.
const KEY: u8 = 1;
const PUT_VALUE: u8 = 2;
const MOD_REVISION: u8 = 3;
const VALUE: u8 = 5;

// `TxnResponse` and `RangeResponse`.
const HEADER: u8 = 1;
const SUCCEEDED: u8 = 2;
const RESPONSES: u8 = 3;
const KEY_VALUES: u8 = 2;

/// The codec for etcd. The version of an account is its `mod_revision`, as a varint.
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

/// Encodes a `TxnRequest`.
fn encode_request(transaction: Transaction<'_>) -> anyhow::Result<Vec<u8>> {
    let mut request = Vec::new();
    match transaction {
        Transaction::Read(keys) => {
            for key in keys {
                write_message(SUCCESS, &mut request, |operation| {
                    write_message(RANGE, operation, |range| {
                        write_bytes(KEY, key.as_bytes(), range);
                    });
                });
            }
        }
        Transaction::Write(updates) => {
            for (key, version) in updates.iter().filter_map(|u| Some((u.key, u.version?))) {
                write_message(COMPARE, &mut request, |compare| {
                    write_varint(COMPARE_TARGET, &[TARGET_MOD], compare);
                    write_bytes(COMPARE_KEY, key.as_bytes(), compare);
                    write_varint(COMPARE_MOD_REVISION, version, compare);
                });
            }
            for update in updates {
                write_message(SUCCESS, &mut request, |operation| {
                    write_message(PUT, operation, |put| {
                        write_bytes(KEY, update.key.as_bytes(), put);
                        write_bytes(PUT_VALUE, update.balance.to_string().as_bytes(), put);
                    });
                });
            }
        }
        Transaction::Move { .. } => bail!("etcd cannot add to a value"),
    }
    Ok(request)
}

/// Parses a `TxnResponse` to a transaction that reads `keys`.
fn parse_response(response: &[u8], keys: &[&str]) -> anyhow::Result<Outcome> {
    let fields = parse_fields(response)?;
    let has = |number| fields.iter().any(|field| field.number == number);
    ensure!(has(HEADER), "it has no header");
    // Protobuf omits a field that is `false`.
    if !has(SUCCEEDED) {
        return Ok(Outcome::Conflict);
    }
    let mut operations = fields.iter().filter(|field| field.number == RESPONSES);
    let account = |key: &&str| {
        let operation = operations.next().context("it has too few results")?;
        let entry = find_field(find_field(operation.value, RANGE)?, KEY_VALUES)?;
        ensure!(find_field(entry, KEY)? == key.as_bytes(), "it lacks {key}");
        Ok(Account {
            balance: parse_balance(find_field(entry, VALUE)?)?,
            version: find_field(entry, MOD_REVISION)?.to_vec(),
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
            encode_request(write(b"\xac\x02")).unwrap(),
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
        let accounts = vec![account(10, b"\xac\x02"), account(-3, b"\x05")];
        let outcome = decode(READ, &[COMMITTED, A, B]);
        assert_eq!(outcome.unwrap(), Outcome::Committed(accounts));
        let outcome = decode(write(b"\x05"), &[COMMITTED]);
        assert_eq!(outcome.unwrap(), Outcome::Committed(Vec::new()));
        let outcome = decode(write(b"\x05"), &[HEADER_ONLY]);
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
