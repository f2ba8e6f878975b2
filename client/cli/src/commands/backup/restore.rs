//! Restore: writes each block of a backup in one transaction.
//!
//! A block is thus restored completely or not at all, and its first key tells which. So a resumed restore
//! needs no record of its progress.

use std::path::{Path, PathBuf};

use clap::Args;
use tokio::task::{JoinError, JoinSet};
use trandb_archive::{Archive, Time};
use trandb_backup::Block;
use trandb_client::{Client, Mutation, TransactionOps, predicate::Predicates};

use super::{
    origin::Origin,
    repair::{Newer, repair},
};
use crate::{
    context::Context,
    failure::{Exit, Failure},
    io::interrupt::Interrupt,
    options::times::moment,
};

/// The number of transactions in flight. Each has at most 16 MiB.
const CONCURRENCY: usize = 4;

#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// File to read, - for standard input, or the directory of `trandb backup --follow`
    file: PathBuf,
    /// The moment to restore from a directory: 2030-01-31T12:00:00Z, with another offset, or '5m ago' [default: its last]
    #[arg(long, value_name = "TIME", value_parser = moment)]
    at: Option<Time>,
    /// Continue an interrupted restore of the same backup and moment
    #[arg(long)]
    resume: bool,
    /// Restore only the keys with this prefix, into a database that is in use
    #[arg(long, conflicts_with = "resume")]
    prefix: Option<String>,
    /// With --prefix: write only the missing keys, and keep those that have changed or are new
    #[arg(long, requires = "prefix")]
    if_absent: bool,
    /// With --prefix: also overwrite the keys that have changed, and delete those that are new
    #[arg(long, requires = "prefix", conflicts_with = "if_absent")]
    replace: bool,
}

pub(crate) async fn restore(context: &Context, options: &Restore) -> Result<(), Failure> {
    let client = &context.client;
    if options.resume && options.at.is_none() && options.file.is_dir() {
        let what = "the last moment of a directory moves on: name that of the interrupted restore with --at";
        return Err(Failure::new(Exit::Refused, what));
    }
    let mut file = Origin::open(&options.file, options.at)?;
    if options.at.is_none() && options.file.is_dir() {
        refuse_after_gap(&options.file)?;
    }
    if let Some(prefix) = &options.prefix {
        let newer = match (options.if_absent, options.replace) {
            (true, _) => Newer::Keep,
            (_, true) => Newer::Replace,
            _ => Newer::Refuse,
        };
        return repair(context, file, prefix, newer).await;
    }
    if !options.resume
        && let Some(listed) = client.list("").limit(1).await?.keys.first()
    {
        let message = format!("the database is not empty: it has the key {:?}", listed.key);
        return Err(Failure::new(Exit::Conflict, message).with_hint(
            "restore into an empty one, repair a part with --prefix, or continue an interrupted restore with --resume",
        ));
    }
    file.verify(&options.file)?;
    let resume = match &file {
        Origin::Moment(moment, _) => format!("--resume --at {}", moment.time()),
        Origin::File(_) => "--resume".to_owned(),
    };
    let mut in_flight = JoinSet::new();
    let mut result = send_blocks(client, &mut file, options.resume, &mut in_flight).await;
    while let Some(written) = in_flight.join_next().await {
        result = result.and(flatten(written));
    }
    let summary = result
        .and_then(|()| file.finish())
        .map_err(|failure| match failure.exit {
            Exit::Conflict => failure,
            _ => failure.with_hint(format!("the restore is incomplete: {resume} continues it")),
        })?;
    summary.say("restored", context.json)
}

/// After a gap the database may have lost its data, so that the last moment is not the one that the user wants.
fn refuse_after_gap(directory: &Path) -> Result<(), Failure> {
    let archive = Archive::new(directory);
    let Some((before, after)) = archive.last_gap()? else {
        return Ok(());
    };
    let last = archive.moment(None)?.time();
    let what = format!(
        "changes are missing between {before} and {after}: the database may have lost data then"
    );
    let hint = format!(
        "choose --at {before} for the last moment before the gap, or --at {last} for the last of all"
    );
    Err(Failure::new(Exit::Refused, what).with_hint(hint))
}

async fn send_blocks(
    client: &Client,
    file: &mut Origin,
    resume: bool,
    in_flight: &mut JoinSet<Result<(), Failure>>,
) -> Result<(), Failure> {
    let mut interrupt = Interrupt::listen()?;
    while let Some(block) = file.next_block()? {
        in_flight.spawn(write_block(client.clone(), block, resume));
        if in_flight.len() >= CONCURRENCY {
            tokio::select! {
                biased;
                () = interrupt.pressed() => return Err(Failure::new(Exit::Interrupted, "interrupted")),
                Some(written) = in_flight.join_next() => flatten(written)?,
            }
        }
    }
    Ok(())
}

async fn write_block(client: Client, block: Block, resume: bool) -> Result<(), Failure> {
    if resume
        && let Some((key, value, _)) = block.first()
        && let Some(found) = client.get(key).await?
    {
        if found.value == value.as_bytes() {
            return Ok(());
        }
        let message = format!("the key {key:?} has another value than in the backup");
        return Err(Failure::new(Exit::Conflict, message)
            .with_hint("the database holds other data: restore into an empty one"));
    }
    let writes = block
        .into_iter()
        .map(|(key, value, ttl)| Mutation::put(key, value, ttl));
    let operations = TransactionOps {
        writes: writes.collect(),
        ..TransactionOps::default()
    };
    operations.validate().map_err(|error| {
        Failure::new(
            Exit::Refused,
            format!("the backup has an invalid block: {error}"),
        )
    })?;
    client
        .commit_under_new_id(&operations, &Predicates::default())
        .await?;
    Ok(())
}

fn flatten(written: Result<Result<(), Failure>, JoinError>) -> Result<(), Failure> {
    written.map_err(|error| Failure::internal(&error))?
}
