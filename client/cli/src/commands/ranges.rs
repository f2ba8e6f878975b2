//! Commands for many keys: get-many, count, and the reading and deletion of a prefix.

use clap::Args;
use futures_util::TryStreamExt;
use serde_json::json;
use trandb_client::{Entry, Key, List};

use super::snapshot::Moment;
use crate::{
    context::Context,
    failure::{Exit, Failure},
    io::{
        escape,
        interrupt::Interrupt,
        output::Output,
        print::{as_json, entry_as_json, print},
        progress::format_key_count,
    },
};

#[derive(Debug, Args)]
pub(crate) struct Range {
    /// Prefix of the keys
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,

    /// Only this key and greater ones
    #[arg(long, value_name = "KEY")]
    start: Option<Key>,

    /// Only keys less than this one
    #[arg(long, value_name = "KEY")]
    end: Option<Key>,

    #[command(flatten)]
    moment: Moment,
}

impl Range {
    pub(crate) fn select(&self, context: &Context) -> List {
        let list = self.moment.list(context, &self.prefix);
        let list = self.start.iter().fold(list, List::start);
        self.end.iter().fold(list, List::end)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Count {
    #[command(flatten)]
    range: Range,

    /// Count at one moment; exit code 5 if that fails because the keys keep changing
    #[arg(long, conflicts_with = "snapshot")]
    consistent: bool,
}

#[derive(Debug, Args)]
pub(crate) struct GetMany {
    /// Up to 1,024 different keys
    #[arg(required = true, value_name = "KEY")]
    keys: Vec<Key>,

    #[command(flatten)]
    moment: Moment,
}

pub(crate) async fn count(context: &Context, options: Count) -> Result<(), Failure> {
    let list = options.range.select(context);
    let counted = if options.consistent {
        list.consistent()
    } else {
        list
    }
    .count()
    .await?;
    if counted.consistent == Some(false) {
        let message = format!("the keys kept changing; there are about {}", counted.count);
        return Err(Failure::new(Exit::RetryLater, message));
    }
    print(context, counted.count, &counted)
}

pub(crate) async fn get_many(
    context: &Context,
    GetMany { keys, moment }: GetMany,
) -> Result<(), Failure> {
    let entries = match moment.snapshot(context) {
        Some(snapshot) => snapshot.get_many(&keys).await?,
        None => context.client.get_many(&keys).await?,
    };
    let mut output = Output::stdout();
    for (key, entry) in keys.iter().zip(entries) {
        output.write(&match (entry, context.json) {
            (Some(entry), true) => entry_as_json(key, &entry, None)?,
            (None, true) => as_json(&json!({ "key": key, "version": null }))?,
            (Some(entry), false) => row(key, &entry),
            (None, false) => format!("{}\n", escape::line(key.as_bytes())).into_bytes(),
        })?;
    }
    output.finish()
}

pub(crate) async fn get(context: &Context, list: List) -> Result<(), Failure> {
    let mut values = list.stream_values();
    let mut output = Output::stdout();
    while let Some(found) = values.try_next().await? {
        let entry = Entry {
            value: found.value(),
            version: found.version,
        };
        output.write(&if context.json {
            entry_as_json(&found.key, &entry, found.ttl)?
        } else {
            row(&found.key, &entry)
        })?;
    }
    output.finish()
}

fn row(key: &Key, entry: &Entry) -> Vec<u8> {
    let (key, value) = (escape::line(key.as_bytes()), escape::line(&entry.value));
    format!("{key}\t{value}\n").into_bytes()
}

pub(crate) async fn delete(
    context: &Context,
    prefix: &str,
    is_dry_run: bool,
) -> Result<(), Failure> {
    let mut list = context.client.list(prefix);
    if is_dry_run {
        let remaining = list.count().await?.count;
        return print(
            context,
            format!("would delete {}", format_key_count(remaining)),
            &json!({ "deleted": 0, "remaining": remaining }),
        );
    }
    let (mut interrupt, mut deleted) = (Interrupt::listen()?, 0);
    loop {
        let page = tokio::select! {
            () = interrupt.pressed() => Err(Failure::new(Exit::Interrupted, "interrupted")),
            page = list.delete_page() => page.map_err(Failure::from),
        };
        let page = page.map_err(|failure| match deleted {
            0 => failure,
            _ => failure.with_hint(format!(
                "earlier steps have deleted {}: the same command deletes the rest",
                format_key_count(deleted)
            )),
        })?;
        deleted += page.deleted;
        let Some(next) = page.next else {
            return print(
                context,
                format!("deleted {}", format_key_count(deleted)),
                &json!({ "deleted": deleted, "remaining": page.remaining }),
            );
        };
        list = list.after(next);
    }
}
