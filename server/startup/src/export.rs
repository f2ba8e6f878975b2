//! `trandb-server export`: writes the keys in a data directory or a checkpoint to files.

use std::{
    fs::{self, File},
    io::{self, BufWriter, Write as _},
    path::Path,
    time::Duration,
};

use anyhow::{Context as _, anyhow, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;
use trandb_cluster::{
    ids::GroupId,
    node::{Inheritance, StoredReplica, read_replicas, replicas_of},
};
use trandb_database::clock::wall_clock;
use trandb_engine::RangeRow;
use trandb_local::persistence;
use trandb_storage::{DataDir, Journal, JournalOptions, Remains, StreamId, private};

/// The stream that names a node and its cluster.
const NODE_STREAM: StreamId = StreamId(GroupId::NODE.0 as u64);

/// The readable part of a directory.
struct Contents {
    replicas: Vec<StoredReplica>,
    /// The keys that are left out, if it is a checkpoint.
    inheritance: Option<Inheritance>,
    /// One line for each part that is missing.
    gaps: Vec<String>,
}

/// Writes one export for each replica in `directory` into the folder `output`, and prints its name. Writes in doubt
/// get a file of their own. A checkpoint gives only the keys that the recovery has lost, unless `all` is set.
///
/// # Errors
///
/// Also fails, after it has written the rest, if a part is missing.
pub fn export(directory: &Path, output: &Path, all: bool) -> anyhow::Result<()> {
    let name = directory.display();
    // Opening would create a directory.
    ensure!(
        directory.join("FORMAT").exists(),
        "{name} is no data directory and no whole checkpoint: it lacks the file FORMAT"
    );
    let copy = output.join(format!(".remains-{}", std::process::id()));
    let contents = read(directory, &copy, all);
    let _ = fs::remove_dir_all(copy);
    let Contents {
        replicas,
        inheritance,
        mut gaps,
    } = contents?;
    ensure!(
        !replicas.is_empty() || !gaps.is_empty(),
        "{name} has no replica of a shard, and so no keys. If it has a folder `checkpoints`, export the folders in there"
    );
    fs::create_dir_all(output).with_context(|| format!("cannot create {}", output.display()))?;
    for replica in replicas {
        let shard = replica.shard;
        if inheritance
            .as_ref()
            .is_some_and(|it| !it.shards.contains(&shard))
        {
            gaps.push(format!(
                "the checkpoint does not show which keys of shard {} the cluster has had. --all exports them, also those \
                 that were deleted since",
                shard.0
            ));
            continue;
        }
        let age = Duration::from_millis(wall_clock().saturating_sub(replica.time().0));
        let is_new = |row: &RangeRow| {
            inheritance
                .as_ref()
                .is_none_or(|it| !it.keys.contains(&row.key))
        };
        let select = |row| Some(row).filter(is_new).and_then(|row| aged(row, age));
        let stem = format!("shard-{}-epoch-{}", shard.0, replica.epoch.0);
        write_file(
            &output.join(format!("{stem}.jsonl")),
            replica.rows().filter_map(select),
        )?;
        let in_doubt: Vec<_> = replica
            .into_rows_in_doubt()
            .into_iter()
            .filter_map(select)
            .collect();
        if !in_doubt.is_empty() {
            write_file(&output.join(format!("{stem}-in-doubt.jsonl")), in_doubt)?;
        }
    }
    ensure!(
        gaps.is_empty(),
        "the export is incomplete:\n{}",
        gaps.join("\n")
    );
    Ok(())
}

/// Reads the directory at `path`. What is left of a damaged one is first written to the folder `copy`.
fn read(path: &Path, copy: &Path, all: bool) -> anyhow::Result<Contents> {
    let (options, (mut directory, format_defect)) =
        (JournalOptions::default(), DataDir::open_damaged(path)?);
    let remains = Remains::find(&directory, &options)?;
    let is_node = directory.belongs_to_node() || remains.streams.contains(&NODE_STREAM);
    // A damaged `FORMAT` does not tell whether this is a checkpoint.
    let is_in_checkpoints = fs::canonicalize(path)?
        .parent()
        .is_some_and(|it| it.ends_with("checkpoints"));
    let is_filtered =
        !all && (directory.is_checkpoint() || (format_defect.is_some() && is_in_checkpoints));
    let defects = format_defect.iter().chain(&remains.defects);
    let mut gaps: Vec<_> = defects.map(ToString::to_string).collect();
    let is_damaged = !gaps.is_empty();
    for stream in remains.lost_streams().filter(|_| is_damaged) {
        ensure!(
            stream != NODE_STREAM,
            "{}. That file names the cluster, and no log can be replayed without it: export another node",
            gaps.join(". ")
        );
        let shard = stream.0.checked_sub(is_node.into());
        gaps.extend(shard.map(|shard| format!("shard {shard} has lost all its keys")));
    }
    if is_damaged {
        gaps.push(
            "the last writes of each shard may be missing, and deleted keys may have returned"
                .to_owned(),
        );
    }
    if !is_node {
        let shards = persistence::salvage(&directory, remains, &DataDir::open(copy)?, &options)?;
        let (replicas, inheritance) = (replicas_of(shards), None);
        return Ok(Contents {
            replicas,
            inheritance,
            gaps,
        });
    }
    if is_damaged {
        directory = DataDir::open(copy)?;
        let (journal, _) = Journal::open(&directory, options.clone())?;
        remains.copy_to(&journal).map_err(|error| anyhow!(error))?;
    }
    let inheritance = is_filtered.then(|| Inheritance::read(&directory, &options));
    Ok(Contents {
        inheritance: inheritance.transpose()?,
        replicas: read_replicas(&directory, options)?,
        gaps,
    })
}

/// Returns `row` as it would be after `age`, unless it has expired by then.
fn aged(row: RangeRow, age: Duration) -> Option<RangeRow> {
    let ttl = match row.ttl {
        Some(ttl) => Some(ttl.left_after(age)?),
        None => None,
    };
    Some(RangeRow { ttl, ..row })
}

fn write_file(path: &Path, rows: impl IntoIterator<Item = RangeRow>) -> anyhow::Result<()> {
    let context = || format!("cannot write {}", path.display());
    let file = private::file().write(true).create_new(true).open(path);
    let file = file.with_context(context)?;
    let written = write_rows(rows, &file).inspect_err(|_| drop(fs::remove_file(path)));
    let keys = written.with_context(context)?;
    // Standard output may be closed.
    let _ = writeln!(io::stdout(), "{keys} keys in {}", path.display());
    Ok(())
}

/// Returns the number of keys, once they are on the disk.
fn write_rows(rows: impl IntoIterator<Item = RangeRow>, file: &File) -> io::Result<usize> {
    let (mut lines, mut keys) = (BufWriter::new(file), 0);
    for row in rows {
        let value = row.found.value.as_bytes();
        let mut record = match str::from_utf8(value) {
            Ok(text) => json!({ "key": row.key, "text": text }),
            Err(_) => json!({ "key": row.key, "value": STANDARD.encode(value) }),
        };
        if let Some(ttl) = row.ttl {
            record["ttl"] = json!(ttl);
        }
        writeln!(lines, "{record}")?;
        keys += 1;
    }
    lines.flush()?;
    file.sync_all()?;
    Ok(keys)
}
