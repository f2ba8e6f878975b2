//! The command that prints the changes of keys.

use clap::Args;
use futures_util::StreamExt as _;
use serde::Serialize;
use trandb_client::{Change, ChangeOp, Value, Watch, WatchEvent, WatchEventKind};
use trandb_common::wire::watch as wire;

use crate::{
    context::Context,
    failure::{Exit, Failure},
    io::{escape, interrupt::Interrupt, print::print},
};

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Prefix of the keys
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,

    /// Watch only this key, instead of a prefix
    #[arg(long, conflicts_with = "prefix")]
    key: Option<String>,

    /// Begin after this position instead of now. The id comes from --print-id or from the JSON output of an earlier
    /// watch
    #[arg(long, value_name = "ID")]
    after: Option<String>,

    /// First print the existing keys as puts, then the line `synced`, and then all later changes
    ///
    /// After a failure the watch may print the line `reset`, and then the existing keys again. Discard the keys that
    /// came before `reset`. With --json, each line has a `kind`: present, reset, synced or changes. --limit counts only
    /// the changes.
    #[arg(long, conflicts_with_all = ["after", "print_id"])]
    initial: bool,

    /// End after this many writes or transactions
    #[arg(long, short = 'n', value_name = "COUNT")]
    limit: Option<u64>,

    /// Print the id of the current position, and exit. Pass the id to --after to watch from that position
    #[arg(long, conflicts_with_all = ["after", "limit"])]
    print_id: bool,
}

#[derive(Serialize)]
struct Shown<'a> {
    /// Only with `--initial`.
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<&'static str>,
    changes: &'a [ShownChange],
    /// The present keys have no id.
    #[serde(skip_serializing_if = "str::is_empty")]
    id: &'a str,
}

#[derive(Serialize)]
struct ShownChange {
    #[serde(flatten)]
    change: wire::Change,
    /// Whether the value was too large for the event, and could not be read afterwards.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    value_omitted: bool,
}

pub(crate) async fn watch(context: &Context, options: Options) -> Result<(), Failure> {
    let watch = match options.key {
        Some(key) => context.client.watch_key(key),
        None => context.client.watch(options.prefix),
    };
    let watch = if options.initial {
        watch.initial()
    } else {
        watch
    };
    let mut events = options.after.into_iter().fold(watch, Watch::after).await?;
    if options.print_id {
        return print(
            context,
            events.cursor(),
            &Shown {
                kind: None,
                changes: &[],
                id: events.cursor(),
            },
        );
    }
    let (mut interrupt, mut printed) = (Interrupt::listen()?, 0);
    let (mut has_begun, mut is_synced) = (false, !options.initial);
    while !(is_synced && options.limit == Some(printed)) {
        let event = tokio::select! {
            biased;
            () = interrupt.pressed() => None,
            event = events.next() => event,
        };
        match event {
            Some(Ok(event)) => {
                // The first reset has nothing to discard.
                if has_begun || event.kind != WatchEventKind::Reset {
                    show(context, &event, options.initial).await?;
                }
                has_begun = true;
                is_synced |= event.kind == WatchEventKind::Synced;
                printed += u64::from(event.kind == WatchEventKind::Changes);
            }
            Some(Err(error)) if error.is_retryable() => Failure::from(error)
                .with_hint("the watch keeps trying")
                .report(context.json),
            Some(Err(error)) => return Err(error.into()),
            None => {
                let hint = match events.cursor() {
                    "" => "the present keys are incomplete: begin again".to_owned(),
                    cursor => format!("resume with --after {cursor}"),
                };
                return Err(Failure::new(Exit::Interrupted, "interrupted").with_hint(hint));
            }
        }
    }
    Ok(())
}

async fn show(context: &Context, event: &WatchEvent, is_initial: bool) -> Result<(), Failure> {
    let mut changes = Vec::new();
    for change in &event.changes {
        changes.push(with_value(context, change).await);
    }
    let lines = || changes.iter().map(line).collect::<Vec<_>>().join("\n");
    let (kind, text) = match event.kind {
        WatchEventKind::Reset => ("reset", "reset".to_owned()),
        WatchEventKind::Synced => ("synced", "synced".to_owned()),
        WatchEventKind::Present => ("present", lines()),
        _ => ("changes", lines()),
    };
    let shown = Shown {
        kind: is_initial.then_some(kind),
        changes: &changes,
        id: &event.cursor,
    };
    print(context, text, &shown)
}

/// Reads a value that was too large for its event. If the key has changed again, a later event follows.
async fn with_value(context: &Context, change: &Change) -> ShownChange {
    let value = match change.value() {
        Ok(value) => value,
        Err(_) => (context.client.get(&change.key).await)
            .map_err(|error| Failure::from(error).report(context.json))
            .unwrap_or_default()
            .filter(|entry| Some(entry.version) == change.version)
            .map(|entry| entry.value),
    };
    let (key, value) = (
        change.key.clone(),
        value.and_then(|it| Value::try_from(it).ok()),
    );
    ShownChange {
        value_omitted: change.op == ChangeOp::Put && value.is_none(),
        change: match change.version {
            Some(version) => {
                wire::Change::put(key, version, change.size.unwrap_or_default(), value)
            }
            None if change.op == ChangeOp::Expire => wire::Change::expire(key),
            None => wire::Change::delete(key),
        },
    }
}

fn line(ShownChange { change, .. }: &ShownChange) -> String {
    let key = escape::line(change.key.as_bytes());
    match (change.op, change.value()) {
        (ChangeOp::Put, Some(value)) => format!("put\t{key}\t{}", escape::line(&value)),
        (ChangeOp::Put, None) => {
            format!("omitted\t{key}\t{} bytes", change.size.unwrap_or_default())
        }
        (ChangeOp::Delete, _) => format!("delete\t{key}"),
        (ChangeOp::Expire, _) => format!("expire\t{key}"),
    }
}
