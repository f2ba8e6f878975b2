//! A demonstration of atomicity: clients move money between accounts while an auditor reads all
//! accounts in one transaction, again and again. If transactions are atomic the total never
//! changes.
//!
//! One transaction creates all accounts, provided that none exists, and one deletes them. If a step
//! fails the report names the accounts that remain.
//!
//! A transfer with an unknown outcome does no harm: the total is the same in both cases.
//!
//! Tests: `tests/it/bank.rs`.

mod report;
mod transfers;

use std::time::Duration;

use clap::Args;
use futures_util::TryStreamExt as _;
use trandb_client::{Check, Client, Key, Operations, TransactionBody, Value, Write};
use trandb_common::limits::{LIST_LIMIT_MAX, TRANSACTION_OPERATIONS_MAX};

use self::{
    report::Report,
    transfers::{End, Load},
};
use crate::{
    context::Context,
    failure::{Exit, Failure},
    io::{interrupt::Interrupt, print::print_text_or_json},
    options::times::time_limit,
};

pub(crate) const AFTER_HELP: &str = "\
Exit code 8 means that the total has changed, 0 that it was the same in every audit. Ctrl-C ends the
run early. The accounts are deleted at the end, except with --keep or if the server is unreachable.";

#[derive(Debug, Args)]
pub(crate) struct Bank {
    /// Prefix of the accounts' keys
    #[arg(long, default_value = "bank/")]
    prefix: String,

    /// Number of accounts, 2 to 500
    #[arg(long, value_name = "COUNT", default_value = "100",
          value_parser = clap::value_parser!(u16).range(2..=500))]
    accounts: u16,

    /// Initial balance of each account
    #[arg(long, value_name = "AMOUNT", default_value = "1000",
          value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    balance: u64,

    /// Concurrent clients, 1 to 60
    #[arg(long, short = 'c', value_name = "COUNT", default_value = "8",
          value_parser = clap::value_parser!(u16).range(1..=60))]
    clients: u16,

    /// Duration of the run
    #[arg(long, short, value_name = "TIME", value_parser = time_limit, default_value = "10s")]
    duration: Duration,

    /// Number of transfers, instead of a duration
    #[arg(long, short = 'n', value_name = "COUNT", conflicts_with = "duration",
          value_parser = clap::value_parser!(u64).range(1..))]
    transfers: Option<u64>,

    /// Delete existing keys with the prefix, instead of refusing to start
    #[arg(long)]
    replace: bool,

    /// Keep the accounts at the end
    #[arg(long)]
    keep: bool,
}

pub(crate) async fn bank(context: &Context, options: &Bank) -> Result<(), Failure> {
    let accounts = Accounts::new(&context.client, options)?;
    let interrupt = Interrupt::listen()?;
    accounts.make_room(options.replace).await?;
    accounts.open(options.balance).await?;
    let result = run(context, options, &accounts, interrupt).await;
    if options.keep {
        return result.map_err(|failure| failure.with_hint(accounts.stay()));
    }
    match accounts.delete(&accounts.keys).await {
        Ok(()) => result,
        Err(failure) => Err(result.err().unwrap_or(failure).with_hint(accounts.stay())),
    }
}

async fn run(
    context: &Context,
    options: &Bank,
    accounts: &Accounts,
    interrupt: Interrupt,
) -> Result<(), Failure> {
    let end = match options.transfers {
        Some(count) => End::Transfers(count),
        None => End::Time(options.duration),
    };
    let load = Load {
        accounts: accounts.clone(),
        clients: options.clients,
        end,
        total: options.balance * u64::from(options.accounts),
    };
    let done = load.run(interrupt).await?;
    // The final audit, after the last transfer.
    let total = accounts.sum().await;
    let found = total.as_ref().ok().copied();
    let report = Report::new(&done, &load, found);
    print_text_or_json(context.json, &report.table(), &report)?;
    let wrong = done.wrong_total.or(found).filter(|sum| *sum != load.total);
    if let Some(wrong) = wrong {
        let message = format!(
            "the total is {wrong}, and was {} at the beginning: money was lost or created",
            load.total
        );
        return Err(Failure::new(Exit::NotAtomic, message));
    }
    match (done.failure, total, done.is_interrupted) {
        (Some(failure), ..) | (None, Err(failure), _) => Err(failure),
        (None, Ok(_), true) => Err(Failure::new(Exit::Interrupted, "interrupted")),
        (None, Ok(_), false) => Ok(()),
    }
}

/// The accounts, each a key whose value is a number in text.
#[derive(Clone)]
struct Accounts {
    client: Client,
    prefix: String,
    keys: Vec<Key>,
}

impl Accounts {
    fn new(client: &Client, options: &Bank) -> Result<Self, Failure> {
        let keys = (0..options.accounts).map(|n| Key::new(&format!("{}{n:03}", options.prefix)));
        let keys = keys.collect::<Result<Vec<_>, _>>();
        Ok(Self {
            client: client.clone(),
            prefix: options.prefix.clone(),
            keys: keys.map_err(|error| Failure::new(Exit::Refused, error.to_string()))?,
        })
    }

    fn stay(&self) -> String {
        format!(
            "the accounts stay under {:?}: --replace deletes them and starts over",
            self.prefix
        )
    }

    /// Fails if a key has the prefix. With `replace` it deletes such keys instead.
    async fn make_room(&self, replace: bool) -> Result<(), Failure> {
        let list = self
            .client
            .list(self.prefix.as_str())
            .consistent(false)
            .limit(LIST_LIMIT_MAX);
        let mut keys = list.stream().map_ok(|listed| listed.key);
        if replace {
            return self.delete(&keys.try_collect::<Vec<_>>().await?).await;
        }
        let Some(key) = keys.try_next().await? else {
            return Ok(());
        };
        let failure = Failure::new(Exit::Refused, format!("{key:?} is there already"));
        Err(failure.with_hint("choose another --prefix, or delete these keys with --replace"))
    }

    /// Creates all accounts in one transaction.
    async fn open(&self, balance: u64) -> Result<(), Failure> {
        let value =
            Value::try_from(balance.to_string()).map_err(|error| Failure::internal(&error))?;
        let mut operations = Operations::default();
        for key in &self.keys {
            let (key, value) = (key.clone(), value.clone());
            operations.checks.push(Check {
                key: key.clone(),
                version: None,
            });
            operations.writes.push(Write::Put { key, value });
        }
        self.commit(operations).await
    }

    async fn delete(&self, keys: &[Key]) -> Result<(), Failure> {
        for keys in keys.chunks(TRANSACTION_OPERATIONS_MAX) {
            let deletes = keys.iter().cloned().map(|key| Write::Delete { key });
            self.commit(Operations {
                writes: deletes.collect(),
                ..Operations::default()
            })
            .await?;
        }
        Ok(())
    }

    async fn commit(&self, operations: Operations) -> Result<(), Failure> {
        let body = TransactionBody::new(operations);
        let body = body.map_err(|error| Failure::new(Exit::Refused, error.to_string()))?;
        self.client.commit(body).await?;
        Ok(())
    }

    /// The total of all accounts, read in one transaction. An account that is missing or holds no
    /// number counts as empty, so that the total is wrong.
    async fn sum(&self) -> Result<u64, Failure> {
        let found = self.client.get_many(&self.keys).await?;
        let balances = found.iter().flatten();
        Ok(balances
            .map(|entry| balance(&entry.value).unwrap_or(0))
            .fold(0, u64::saturating_add))
    }
}

/// Parses the balance of an account.
fn balance(value: &[u8]) -> Option<u64> {
    std::str::from_utf8(value).ok()?.parse().ok()
}

/// The delay after a failed audit or transfer, so that a server that refuses requests is not
/// flooded.
const PAUSE: Duration = Duration::from_millis(50);
