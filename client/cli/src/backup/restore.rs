//! Restore: writes each block of a backup in one transaction.
//!
//! A block is thus restored completely or not at all, and its first key tells which. So a resumed restore
//! needs no record of its progress.

use std::path::PathBuf;

use clap::Args;
use tokio::task::{JoinError, JoinSet};
use trandb_backup::Block;
use trandb_client::{Client, Mutation, TransactionOps, predicate::Predicates};

use super::file::{BackupFile, verify};
use crate::{
    context::Context,
    failure::{Exit, Failure},
    interrupt::Interrupt,
};

/// The number of transactions in flight. Each has at most about 5 MiB.
const CONCURRENCY: usize = 4;

#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// File to read, or - for standard input
    file: PathBuf,
    /// Continue an interrupted restore of the same backup
    #[arg(long)]
    resume: bool,
}

pub(crate) async fn restore(context: &Context, options: &Restore) -> Result<(), Failure> {
    let client = &context.client;
    let mut file = BackupFile::open(&options.file)?;
    if !options.resume
        && let Some(listed) = client.list("").limit(1).await?.keys.first()
    {
        let message = format!("the database is not empty: it has the key {:?}", listed.key);
        return Err(Failure::new(Exit::Conflict, message).with_hint(
            "restore into an empty one, or continue an interrupted restore with --resume",
        ));
    }
    // A pipe cannot be read twice. Its damage shows when the restore reaches it.
    if options.file.as_os_str() != "-" && options.file.is_file() {
        verify(&options.file)?;
    }
    let mut in_flight = JoinSet::new();
    let mut result = send_blocks(client, &mut file, options.resume, &mut in_flight).await;
    while let Some(written) = in_flight.join_next().await {
        result = result.and(flatten(written));
    }
    let summary = result
        .and_then(|()| file.finish())
        .map_err(|failure| match failure.exit {
            Exit::Conflict => failure,
            _ => failure.with_hint("the restore is incomplete: --resume continues it"),
        })?;
    summary.say("restored", context.json)
}

async fn send_blocks(
    client: &Client,
    file: &mut BackupFile,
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
