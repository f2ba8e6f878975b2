//! Commands for single keys and listings: get, put, delete, list.
//!
//! Tests: `tests/it`.

use std::{
    ffi::OsString,
    io::Read,
    path::{Path, PathBuf},
};

use clap::{ArgGroup, Args};
use serde_json::json;
use trandb_client::{Entry, Error, Key, KeyInfo, SessionId, Ttl, Value, Version};
use trandb_common::limits::{LIST_LIMIT_MAX, VALUE_BYTES_MAX};

use super::{
    folders::{self, DELIMITERS},
    ranges,
    read_options::{Ages, Consistency, Moment},
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Outcome},
    io::{
        escape,
        output::Output,
        print::{entry_fields, print, show},
        source::{Source, cannot_read},
    },
    options::times::parse_ttl,
};

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("keys").required(true))]
pub(crate) struct Get {
    #[arg(group = "keys", conflicts_with = "consistent")]
    key: Option<Key>,

    /// Print all keys with this prefix and their values, in the format of get-many
    #[arg(long, group = "keys", conflicts_with_all = ["raw", "output"])]
    prefix: Option<String>,

    /// Print the bytes unchanged, even on a terminal
    #[arg(long, conflicts_with_all = ["json", "output"])]
    raw: bool,

    /// Write the value to this file, or to standard output if it is `-`. An existing file is replaced only after the
    /// whole value is written
    #[arg(long, short, value_name = "FILE", conflicts_with = "json")]
    output: Option<PathBuf>,

    #[command(flatten)]
    moment: Moment,

    #[command(flatten)]
    consistency: Consistency,
}

#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("source").required(true),
    override_usage = "trandb put [OPTIONS] <KEY> <VALUE | --file <FILE>>"
)]
pub(crate) struct Put {
    key: Key,

    /// The value, taken literally: `@FILE` does not read a file, but --file does. Put `--` before a value that begins
    /// with a dash
    #[arg(group = "source", allow_negative_numbers = true)]
    value: Option<OsString>,

    /// Read the value from a file, or from standard input if it is `-`
    #[arg(long, short, value_name = "FILE", group = "source")]
    file: Option<PathBuf>,

    /// Write only if the key has this version
    #[arg(long, value_name = "VERSION", conflicts_with = "if_absent")]
    if_version: Option<Version>,

    /// Write only if the key has no value
    #[arg(long)]
    if_absent: bool,

    /// Let the key expire after this time, such as 30, 90s or 2h. By default the key does not expire
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    ttl: Option<Ttl>,

    /// Keep the key's current expiry. --ttl then applies only if the key has no expiry. If the key belongs to a
    /// session, you must give --session too
    #[arg(long)]
    keep_ttl: bool,

    /// Delete the key when this session ends. The exit code is 3 if the session has already ended
    #[arg(long, value_name = "ID", conflicts_with = "ttl")]
    session: Option<SessionId>,

    /// Do not print the new version
    #[arg(long, short)]
    quiet: bool,

    #[command(flatten)]
    id: WriteId,
}

#[derive(Debug, Args)]
struct WriteId {
    /// Send the write without an id, so that the server does not store its outcome. If the response is lost, the exit
    /// code is 6
    ///
    /// By default a write has an id. It is then retried after a lost response, and the server applies it only once.
    #[arg(long)]
    no_id: bool,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("keys").required(true))]
pub(crate) struct Delete {
    #[arg(group = "keys")]
    key: Option<Key>,

    /// Delete all keys with this prefix, and print their number. More than 10,000 keys take several steps
    #[arg(long, group = "keys", conflicts_with = "if_version", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    prefix: Option<String>,

    /// Delete all keys
    #[arg(long, group = "keys", conflicts_with = "if_version")]
    all: bool,

    /// Only print the number of keys that --prefix or --all would delete
    #[arg(long, conflicts_with = "key")]
    dry_run: bool,

    /// Exit with code 1 if the key had no value
    #[arg(long, conflicts_with_all = ["prefix", "all", "if_version", "no_id"])]
    must_exist: bool,

    /// Delete only if the key has this version
    #[arg(long, value_name = "VERSION")]
    if_version: Option<Version>,

    #[command(flatten)]
    id: WriteId,
}

#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(crate) struct List {
    #[command(flatten)]
    range: ranges::Range,

    /// Group keys into folders, which end at the first /, : or # after the prefix. For example, user/1 and user/2 are
    /// printed as the one line user/. In JSON output the field is `folder`
    #[arg(long)]
    folders: bool,

    /// Begin with the greatest key
    #[arg(long, short)]
    reverse: bool,

    /// Print at most this many keys
    #[arg(long, short = 'n', value_name = "COUNT",
          value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,

    /// Print version, size in bytes and key, separated by tabs; --json adds the time to live
    #[arg(long, short)]
    long: bool,

    /// Print keys without escaping, even on a terminal. If keys may contain newlines, use --json instead
    #[arg(long, conflicts_with = "json")]
    raw: bool,
}

pub(crate) async fn get(context: &Context, get: &Get) -> Result<(), Failure> {
    let Some(key) = &get.key else {
        let prefix = get.prefix.as_deref().unwrap_or_default();
        let list = get.moment.list(context, prefix, get.consistency);
        return ranges::get(context, list.hold()).await;
    };
    let mut ages = Ages::default();
    let found = match get.moment.stale(context) {
        Some(reader) => ages.record(reader.get_with_ttl(key).await?),
        None => read(context, key, get.moment).await?,
    };
    let Some((entry, ttl)) = found else {
        ages.report(context)?;
        return Err(Failure::key_not_found(key));
    };
    let mut output = Output::open(get.output.as_deref())?;
    if context.json {
        output.write(&ages.json_line(&entry_fields(key, &entry, ttl))?)?;
    } else if output.is_terminal() && !get.raw {
        show(&mut output, &entry.value)?;
    } else {
        output.write(&entry.value)?;
    }
    output.finish()?;
    ages.report(context)
}

/// Reads a key. From a snapshot, the time to live is read only if it is printed.
async fn read(
    context: &Context,
    key: &Key,
    moment: Moment,
) -> Result<Option<(Entry, Option<Ttl>)>, Error> {
    let Some(snapshot) = moment.snapshot(context) else {
        return context.client.get_with_ttl(key).await;
    };
    let entry = snapshot.get(key).await?;
    let ttl = if context.json && entry.is_some() {
        // With the key as the prefix, the key itself is the first row of the listing.
        let page = snapshot.list(key.as_str()).limit(1).page().await?;
        page.keys.first().and_then(|listed| listed.ttl)
    } else {
        None
    };
    Ok(entry.map(|entry| (entry, ttl)))
}

pub(crate) async fn put(context: &Context, put: Put) -> Result<(), Failure> {
    let value = value_of(put.value, put.file.as_deref())
        .map_err(|failure| failure.with_outcome(Outcome::NotCommitted))?;
    let mut write = context.client.put(&put.key, value);
    if put.id.no_id {
        write = write.without_id();
    }
    if let Some(ttl) = put.ttl {
        write = write.ttl(ttl.into());
    }
    if put.keep_ttl {
        write = write.keep_ttl();
    }
    if let Some(session) = put.session {
        write = write.session(session);
    }
    let version = match put.if_version {
        Some(version) => write.if_version(version).await?,
        None if put.if_absent => write.if_absent().await?,
        None => write.await?,
    };
    if put.quiet {
        return Ok(());
    }
    // The write has happened even if its output fails.
    let fields = json!({ "key": put.key, "version": version });
    print(context, version, &fields).map_err(|failure| {
        let hint = format!("the value is written, as {version}");
        failure.with_outcome(Outcome::Committed).with_hint(hint)
    })
}

pub(crate) fn value_of(argument: Option<OsString>, file: Option<&Path>) -> Result<Value, Failure> {
    let bytes = match (argument, file) {
        (Some(text), _) => text.into_encoded_bytes(),
        (None, path) => {
            let Source { file, name } = Source::open(path)?;
            read_value(file, &name)?
        }
    };
    Value::try_from(bytes).map_err(|error| Failure::new(Exit::Refused, error.to_string()))
}

/// Reads a value, at most one byte more than a value may have.
pub(crate) fn read_value(source: impl Read, name: &str) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let read = source
        .take(VALUE_BYTES_MAX as u64 + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| cannot_read(name, &error))?;
    if read > VALUE_BYTES_MAX {
        let message =
            format!("{name} has more than {VALUE_BYTES_MAX} bytes, the limit for a value");
        return Err(Failure::new(Exit::Refused, message));
    }
    Ok(bytes)
}

pub(crate) async fn delete(context: &Context, delete: &Delete) -> Result<(), Failure> {
    let Some(key) = &delete.key else {
        return ranges::delete(
            context,
            delete.prefix.as_deref().unwrap_or_default(),
            delete.dry_run,
            !delete.id.no_id,
        )
        .await;
    };
    if delete.must_exist {
        let had_value = context.client.delete_if_exists(key).await?;
        return had_value
            .then_some(())
            .ok_or_else(|| Failure::key_not_found(key));
    }
    let mut write = context.client.delete(key);
    if delete.id.no_id {
        write = write.without_id();
    }
    match delete.if_version {
        Some(version) => write.if_version(version).await?,
        None => write.await?,
    }
    Ok(())
}

pub(crate) async fn list(context: &Context, list: &List) -> Result<(), Failure> {
    let limit = list.limit.and_then(|limit| usize::try_from(limit).ok());
    let mut left = limit.unwrap_or(usize::MAX);
    let pages = list.range.select(context).limit(left.min(LIST_LIMIT_MAX));
    let pages = if left > LIST_LIMIT_MAX {
        pages.hold()
    } else {
        pages
    };
    let mut pages = if list.reverse { pages.reverse() } else { pages };

    let mut output = Output::stdout();
    let escaped = output.is_terminal() && !list.raw;
    let mut ages = Ages::default();
    while left > 0 {
        let page = if list.folders {
            pages.folder_page(&DELIMITERS, &mut ages).await?
        } else {
            pages.page(&mut ages).await?
        };
        for (name, listed) in folders::rows(&page, list.reverse).into_iter().take(left) {
            output.write(&match (listed, context.json) {
                (Some(listed), true) => ages.json_line(listed)?,
                (None, true) => ages.json_line(&json!({ "folder": name }))?,
                (_, false) => row(name, listed, list.long, escaped).into_bytes(),
            })?;
            left -= 1;
        }
        let Some(next) = page.next else { break };
        pages = pages.after(next);
    }
    output.finish()?;
    ages.report(context)
}

fn row(name: &str, listed: Option<&KeyInfo>, long: bool, escaped: bool) -> String {
    let name = if escaped {
        &escape::line(name.as_bytes())
    } else {
        name
    };
    match listed {
        _ if !long => format!("{name}\n"),
        Some(listed) => format!("{}\t{}\t{name}\n", listed.version, listed.size),
        None => format!("-\t-\t{name}\n"),
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn reading_stops_at_the_value_limit() {
        let endless = io::repeat(0);
        let error = read_value(endless, "x").expect_err("too large");
        assert_eq!(error.exit, Exit::Refused);
        let fits = io::repeat(0).take(VALUE_BYTES_MAX as u64);
        assert_eq!(read_value(fits, "x").expect("fits").len(), VALUE_BYTES_MAX);
    }
}
