//! Codecs for transfers between accounts. An account is a key whose value is a decimal integer.
//!
//! A write depends on the response to a read, so these requests cannot be prepared. A codec belongs
//! to one connection, which has one request in flight.

mod etcd;
mod trandb;

use anyhow::Context;

pub(crate) use self::{etcd::EtcdTransferCodec, trandb::TrandbTransferCodec};

/// The state of an account, as read.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Account {
    pub(crate) balance: i64,
    /// The version, in the encoding of the protocol.
    pub(crate) version: Vec<u8>,
}

/// A new balance of an account.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Update<'a> {
    pub(crate) key: &'a str,
    pub(crate) balance: i64,
    /// The [version](Account::version) that the account must have. `None` checks nothing.
    pub(crate) version: Option<&'a [u8]>,
}

/// A transaction over accounts. Its keys need no escaping in JSON.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Transaction<'a> {
    /// Reads accounts at one moment.
    Read(&'a [&'a str]),
    /// Writes two accounts if their versions match.
    Write([Update<'a>; 2]),
    /// Moves 1 to another account if the balance allows it, without a read. Only TranDB has this.
    Move { from: &'a str, to: &'a str },
}

/// The outcome of a [`Transaction`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The transaction has committed. Contains the accounts that it read, in the order of the request.
    Committed(Vec<Account>),
    /// A check has failed.
    Conflict,
}

/// Encodes the transactions of one connection, and decodes their responses.
pub(crate) trait TransferCodec: Send {
    /// Appends the request for `transaction` to `out`.
    fn encode(&mut self, transaction: Transaction<'_>, out: &mut Vec<u8>) -> anyhow::Result<()>;

    /// Appends a batch of receipts to `out` if it is due, and returns whether it was due. Its response is that of a
    /// read of no accounts.
    fn acknowledge(&self, _out: &mut Vec<u8>) -> bool {
        false
    }

    /// Decodes the response to `transaction` at the front of `input`. Returns its length and the
    /// outcome, or `None` if it is incomplete.
    ///
    /// # Errors
    ///
    /// The response is neither a commit nor a conflict, or has other accounts than the request.
    fn decode(
        &mut self,
        transaction: Transaction<'_>,
        input: &[u8],
    ) -> anyhow::Result<Option<(usize, Outcome)>>;
}

impl<'a> Transaction<'a> {
    /// Returns the keys that the transaction reads.
    fn read_keys(self) -> &'a [&'a str] {
        match self {
            Self::Read(keys) => keys,
            Self::Write(_) | Self::Move { .. } => &[],
        }
    }
}

fn parse_balance(value: &[u8]) -> anyhow::Result<i64> {
    trandb_common::mutation::parse_integer(value).context("a balance is no integer")
}

#[cfg(test)]
mod testing {
    use super::*;

    pub(super) const READ: Transaction<'static> = Transaction::Read(&["a", "b"]);
    pub(super) const MOVE: Transaction<'static> = Transaction::Move { from: "a", to: "b" };

    /// Returns a write of 9 to `a` with a check of `version`, and of 11 to `b` without a check.
    pub(super) fn write(version: &[u8]) -> Transaction<'_> {
        let update = |key, balance, version| Update {
            key,
            balance,
            version,
        };
        Transaction::Write([update("a", 9, Some(version)), update("b", 11, None)])
    }

    pub(super) fn account(balance: i64, version: &[u8]) -> Account {
        let version = version.to_vec();
        Account { balance, version }
    }

    /// Decodes a response, and checks that every incomplete prefix of it gives `None`.
    pub(super) fn decode_split(
        codec: &mut dyn TransferCodec,
        transaction: Transaction<'_>,
        response: &[u8],
    ) -> anyhow::Result<Outcome> {
        for end in 0..response.len() {
            assert_eq!(codec.decode(transaction, &response[..end]).unwrap(), None);
        }
        let (length, outcome) = codec.decode(transaction, response)?.unwrap();
        assert_eq!(length, response.len());
        Ok(outcome)
    }
}
