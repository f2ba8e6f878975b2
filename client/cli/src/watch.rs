//! The command that prints the changes of keys.

use clap::Args;
use futures_util::StreamExt as _;
use serde::Serialize;
use trandb_client::{Change, ChangeOp, Watch, WatchEvent};

use crate::{
    context::Context,
    escape,
    failure::{Exit, Failure},
    interrupt::Interrupt,
    print::print,
};

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Prefix of the keys
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,

    /// Watch only this key, instead of a prefix
    #[arg(long, conflicts_with = "prefix")]
    key: Option<String>,

    /// Begin after this id instead of now
    #[arg(long, value_name = "ID")]
    after: Option<String>,

    /// End after this many writes or transactions
    #[arg(long, short = 'n', value_name = "COUNT")]
    limit: Option<u64>,

    /// Only print the id of the present, for a later --after
    #[arg(long, conflicts_with_all = ["after", "limit"])]
    print_id: bool,
}

#[derive(Serialize)]
struct Shown<'a> {
    changes: &'a [Change],
    id: &'a str,
}

pub(crate) async fn watch(context: &Context, options: Options) -> Result<(), Failure> {
    let watch = match options.key {
        Some(key) => context.client.watch_key(key),
        None => context.client.watch(options.prefix),
    };
    let mut events = options.after.into_iter().fold(watch, Watch::after).await?;
    if options.print_id {
        return print(
            context,
            events.cursor(),
            &Shown {
                changes: &[],
                id: events.cursor(),
            },
        );
    }
    let (mut interrupt, mut printed) = (Interrupt::listen()?, 0);
    while options.limit != Some(printed) {
        let event = tokio::select! {
            biased;
            () = interrupt.pressed() => None,
            event = events.next() => event,
        };
        match event {
            Some(Ok(WatchEvent {
                changes, cursor, ..
            })) => {
                let lines: Vec<_> = changes.iter().map(line).collect();
                print(
                    context,
                    lines.join("\n"),
                    &Shown {
                        changes: &changes,
                        id: &cursor,
                    },
                )?;
                printed += 1;
            }
            Some(Err(error)) if error.is_retryable() => Failure::from(error)
                .with_hint("the watch keeps trying")
                .report(context.json),
            Some(Err(error)) => return Err(error.into()),
            None => {
                return Err(Failure::new(Exit::Interrupted, "interrupted")
                    .with_hint(format!("resume with --after {}", events.cursor())));
            }
        }
    }
    Ok(())
}

fn line(change: &Change) -> String {
    let key = escape::line(change.key.as_bytes());
    match (change.op, change.value()) {
        (ChangeOp::Put, Some(value)) => format!("put\t{key}\t{}", escape::line(&value)),
        (ChangeOp::Put, None) => format!(
            "put\t{key}\t\t{} bytes, not shown",
            change.size.unwrap_or_default()
        ),
        (ChangeOp::Delete, _) => format!("delete\t{key}"),
        (ChangeOp::Expire, _) => format!("expire\t{key}"),
    }
}
