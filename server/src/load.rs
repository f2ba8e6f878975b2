//! `--load`: the keys that a server starts with.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufRead as _},
    path::Path,
};

use anyhow::{Context as _, anyhow, ensure};
use tracing::info;
use trandb_common::export::{ReadError, Record, Records, Text};
use trandb_database::{self as database, Database, Shards};
use trandb_engine::{Condition, Mutation};

use crate::testing::Testing;

/// The first bytes of every backup.
const BACKUP_START: &[u8] = b"trandb backup ";

/// Writes the records of an export file in their order. `testing` keeps them for later resets.
pub async fn load<S: Shards>(
    path: &Path,
    database: &Database<S>,
    testing: Option<&Testing>,
) -> anyhow::Result<()> {
    let loaded = write_records(path, database, testing).await;
    let records = loaded.with_context(|| format!("cannot load {}", path.display()))?;
    info!(path = %path.display(), records, "file loaded");
    Ok(())
}

/// Returns the number of records.
async fn write_records<S: Shards>(
    path: &Path,
    database: &Database<S>,
    testing: Option<&Testing>,
) -> anyhow::Result<u64> {
    let mut file = io::BufReader::new(File::open(path)?);
    ensure!(
        !file.fill_buf()?.starts_with(BACKUP_START),
        "it is a backup, not an export: start without --load, and run `trandb restore FILE`"
    );
    let (mut count, mut kept) = (0, BTreeMap::new());
    for read in Records::new(Text::new(file)?.reader, 1) {
        let read = read.map_err(|error| with_remedy(&error))?;
        let Record { key, value, ttl } = read.record;
        let put = Mutation::put(key, value, ttl);
        if testing.is_some() {
            kept.insert(put.key().clone(), put.clone());
        }
        let written = database.write(put, Condition::default()).await;
        written
            .map(drop)
            .map_err(|error| write_error(error).context(format!("line {}", read.line)))?;
        count += 1;
    }
    if let Some(testing) = testing {
        testing.keep_loaded(kept);
    }
    Ok(count)
}

fn with_remedy(error: &ReadError) -> anyhow::Error {
    match error {
        ReadError::Io { error: cause, .. } if cause.kind() == io::ErrorKind::InvalidData => {
            anyhow!("{error}. Save it as UTF-8; of compressed files only gzip is read")
        }
        ReadError::Io { .. } => anyhow!("{error}"),
        _ => anyhow!(r#"{error}. A record looks like {{"key":"user/1","text":"Ada"}}"#),
    }
}

fn write_error(error: database::Error) -> anyhow::Error {
    match error {
        database::Error::MemoryFull { limit, .. } => {
            anyhow!("the data exceeds the memory limit of {limit} bytes: raise --memory-limit")
        }
        other => anyhow!("the write failed: {other:?}"),
    }
}
