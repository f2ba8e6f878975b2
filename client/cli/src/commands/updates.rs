//! Commands that depend on a key's value: add, append, max, ttl.

use std::{ffi::OsString, path::PathBuf};

use clap::Args;
use serde_json::json;
use trandb_client::{
    Key, KeyUpdate, Mutation, TransactionOps, Ttl,
    predicate::{KeyCondition, Predicates, ValueTest},
};

use super::keys::value_of;
use crate::{
    context::Context,
    failure::{Failure, Outcome},
    io::{
        export_format::Written,
        output::Output,
        print::{self, as_json, print},
        progress,
    },
    options::times::parse_ttl,
};

#[derive(Debug, Args)]
struct Target {
    key: Key,

    /// Let the key expire after this time, unless it has an expiry
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    ttl: Option<Ttl>,

    /// Do not print the new value
    #[arg(long, short)]
    quiet: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Add {
    #[command(flatten)]
    target: Target,

    /// An integer, which may be negative
    #[arg(default_value = "1", allow_negative_numbers = true)]
    amount: i64,
}

#[derive(Debug, Args)]
pub(crate) struct Max {
    #[command(flatten)]
    target: Target,

    /// The least value that the key will have
    #[arg(allow_negative_numbers = true)]
    number: i64,
}

#[derive(Debug, Args)]
pub(crate) struct Append {
    #[command(flatten)]
    target: Target,

    /// The bytes to append
    #[arg(required_unless_present = "file", allow_negative_numbers = true)]
    value: Option<OsString>,

    /// Read the bytes from a file, or from standard input if it is `-`
    #[arg(long, short, value_name = "FILE", conflicts_with = "value")]
    file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct TtlOptions {
    key: Key,

    /// The new time to live, such as 30, 90s or 2h. If you omit it, the command prints the remaining seconds, or `none`
    /// for a key that does not expire
    #[arg(value_parser = parse_ttl)]
    time: Option<Ttl>,

    /// Remove the expiry
    #[arg(long, conflicts_with = "time")]
    remove: bool,
}

impl Target {
    /// Sends the update, and prints its result with `show`.
    async fn send<T: Send + 'static>(
        &self,
        mut update: KeyUpdate<T>,
        show: impl FnOnce(T) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        if let Some(ttl) = self.ttl {
            update = update.ttl(ttl.into());
        }
        let result = update.await?;
        if self.quiet {
            return Ok(());
        }
        // The write has happened even if its output fails.
        show(result).map_err(|failure| {
            failure
                .with_outcome(Outcome::Committed)
                .with_hint("the value is written")
        })
    }

    async fn send_integer(&self, context: &Context, update: KeyUpdate<i64>) -> Result<(), Failure> {
        self.send(update, |number| {
            print(
                context,
                number,
                &json!({ "key": self.key, "number": number }),
            )
        })
        .await
    }
}

pub(crate) async fn add(context: &Context, Add { target, amount }: Add) -> Result<(), Failure> {
    target
        .send_integer(context, context.client.add(&target.key, amount))
        .await
}

pub(crate) async fn max(context: &Context, Max { target, number }: Max) -> Result<(), Failure> {
    target
        .send_integer(context, context.client.set_if_greater(&target.key, number))
        .await
}

pub(crate) async fn append(context: &Context, options: Append) -> Result<(), Failure> {
    let target = options.target;
    let suffix = value_of(options.value, options.file.as_deref())
        .map_err(|failure| failure.with_outcome(Outcome::NotCommitted))?;
    let update = context.client.append(&target.key, suffix);
    target
        .send(update, |value| match value {
            Some(value) => show_value(context, &target.key, &value),
            None => say_value_omitted(context, &target.key),
        })
        .await
}

/// The response to a repeated append may lack the value.
fn say_value_omitted(context: &Context, key: &Key) -> Result<(), Failure> {
    if !context.json {
        progress::say(
            b"appended, but the response with the new value was lost: `trandb get` reads it\n",
        );
    }
    print::print_only_json(context, &json!({ "key": key, "results_omitted": true }))
}

fn show_value(context: &Context, key: &Key, value: &[u8]) -> Result<(), Failure> {
    let mut output = Output::stdout();
    if context.json {
        output.write(&as_json(&Written::new(key, value, None))?)?;
    } else if output.is_terminal() {
        print::show(&mut output, value)?;
    } else {
        output.write(value)?;
    }
    output.finish()
}

pub(crate) async fn ttl(context: &Context, options: TtlOptions) -> Result<(), Failure> {
    let TtlOptions { key, time, remove } = options;
    if time.is_some() || remove {
        return set_ttl(context, &key, time).await;
    }
    let found = context.client.get_with_ttl(&key).await?;
    let (_, ttl) = found.ok_or_else(|| Failure::key_not_found(&key))?;
    let text = ttl.map_or_else(|| "none".to_owned(), |ttl| ttl.to_string());
    print(context, text, &json!({ "key": key, "ttl": ttl }))
}

/// Changes the expiry in a transaction, which has an id.
async fn set_ttl(context: &Context, key: &Key, ttl: Option<Ttl>) -> Result<(), Failure> {
    let (mut operations, mut predicates) = (TransactionOps::default(), Predicates::default());
    let exists = KeyCondition::new(0, key.clone(), ValueTest::Exists(true));
    predicates.conditions.push(exists);
    operations.writes.push(Mutation::SetTtl {
        key: key.clone(),
        ttl,
    });
    match context
        .client
        .commit_under_new_id(&operations, &predicates)
        .await
    {
        Ok(_) => Ok(()),
        Err(error) if error.is_conflict() => Err(Failure::key_not_found(key)),
        Err(error) => Err(error.into()),
    }
}
