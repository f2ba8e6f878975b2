//! Commands for many keys: get-many, count, and the reading and deletion of a prefix.

use clap::Args;
use serde_json::json;
use trandb_client::{Entry, Key};

use super::read_options::{Ages, Consistency, Listing, Moment};
use crate::{
    context::Context,
    failure::{Exit, Failure},
    io::{
        escape,
        interrupt::Interrupt,
        output::Output,
        print::{entry_fields, print, print_bytes},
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

    #[command(flatten)]
    consistency: Consistency,
}

impl Range {
    pub(crate) fn select(&self, context: &Context) -> Listing {
        let list = self.moment.list(context, &self.prefix, self.consistency);
        let list = self.start.iter().fold(list, Listing::start);
        self.end.iter().fold(list, Listing::end)
    }
}

#[derive(Debug, Args)]
pub(crate) struct GetMany {
    /// Up to 1,024 different keys
    #[arg(required = true, value_name = "KEY")]
    keys: Vec<Key>,

    #[command(flatten)]
    moment: Moment,
}

pub(crate) async fn count(context: &Context, range: Range) -> Result<(), Failure> {
    let mut ages = Ages::default();
    let counted = match range.select(context) {
        Listing::Ordinary(list) => list.count().await?,
        Listing::Stale(list) => ages.record(list.count().await?),
    };
    print_bytes(if context.json {
        ages.json_line(&counted)?
    } else {
        format!("{}\n", counted.count).into_bytes()
    })?;
    ages.report(context)
}

pub(crate) async fn get_many(context: &Context, options: GetMany) -> Result<(), Failure> {
    let GetMany { keys, moment } = options;
    let mut ages = Ages::default();
    let entries = match (moment.stale(context), moment.snapshot(context)) {
        (Some(reader), _) => ages.record(reader.get_many(&keys).await?),
        (None, Some(snapshot)) => snapshot.get_many(&keys).await?,
        (None, None) => context.client.get_many(&keys).await?,
    };
    let mut output = Output::stdout();
    for (key, entry) in keys.iter().zip(entries) {
        output.write(&match (entry, context.json) {
            (Some(entry), true) => ages.json_line(&entry_fields(key, &entry, None))?,
            (None, true) => ages.json_line(&json!({ "key": key, "version": null }))?,
            (Some(entry), false) => row(key, &entry),
            (None, false) => format!("{}\n", escape::line(key.as_bytes())).into_bytes(),
        })?;
    }
    output.finish()?;
    ages.report(context)
}

pub(crate) async fn get(context: &Context, mut list: Listing) -> Result<(), Failure> {
    let (mut output, mut ages) = (Output::stdout(), Ages::default());
    loop {
        let page = list.values(&mut ages).await?;
        for found in page.values {
            let entry = Entry {
                value: found.value(),
                version: found.version,
            };
            output.write(&if context.json {
                ages.json_line(&entry_fields(&found.key, &entry, found.ttl))?
            } else {
                row(&found.key, &entry)
            })?;
        }
        let Some(next) = page.next else { break };
        list = list.after(next);
    }
    output.finish()?;
    ages.report(context)
}

fn row(key: &Key, entry: &Entry) -> Vec<u8> {
    let (key, value) = (escape::line(key.as_bytes()), escape::line(&entry.value));
    format!("{key}\t{value}\n").into_bytes()
}

pub(crate) async fn delete(
    context: &Context,
    prefix: &str,
    is_dry_run: bool,
    has_id: bool,
) -> Result<(), Failure> {
    let list = context.client.list(prefix);
    if is_dry_run {
        let remaining = list.count().await?.count;
        return print(
            context,
            format!("would delete {}", format_key_count(remaining)),
            &json!({ "deleted": 0, "remaining": remaining }),
        );
    }
    let list = if has_id { list } else { list.without_id() };
    let (mut interrupt, mut deleted) = (Interrupt::listen()?, 0);
    let result = tokio::select! {
        () = interrupt.pressed() => Err(Failure::new(Exit::Interrupted, "interrupted")),
        result = list.delete_all_counting(&mut deleted) => result.map_err(Failure::from),
    };
    result.map_err(|failure| match deleted {
        0 => failure,
        _ => failure.with_hint(format!(
            "earlier steps have deleted {}: the same command deletes the rest",
            format_key_count(deleted)
        )),
    })?;
    print(
        context,
        format!("deleted {}", format_key_count(deleted)),
        &json!({ "deleted": deleted, "remaining": 0 }),
    )
}
