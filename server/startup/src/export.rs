//! `trandb-server export`: writes the keys in a node's directory to files.

use std::{
    fs::{self, File},
    io::{self, BufWriter, Write as _},
    path::Path,
};

use anyhow::{Context as _, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;
use trandb_cluster::node::read_replicas;
use trandb_engine::RangeRow;
use trandb_storage::{DataDir, JournalOptions, private};

/// Writes one export for each replica in `directory` into the folder `output`, and prints its name. Writes in doubt
/// get a file of their own.
pub fn export(directory: &Path, output: &Path) -> anyhow::Result<()> {
    let name = directory.display();
    // Opening would create a directory.
    ensure!(
        directory.join("FORMAT").exists(),
        "{name} is no data directory and no whole checkpoint: it lacks the file FORMAT"
    );
    let directory = DataDir::open(directory)?;
    ensure!(
        directory.belongs_to_node(),
        "{name} belongs to a single server: start that server, and run `trandb export`"
    );
    let replicas = read_replicas(&directory, JournalOptions::default())?;
    ensure!(
        !replicas.is_empty(),
        "{name} has no replica of a shard, and so no keys. If it has a folder `checkpoints`, export the folders in there"
    );
    fs::create_dir_all(output).with_context(|| format!("cannot create {}", output.display()))?;
    for replica in replicas {
        let stem = format!("shard-{}-epoch-{}", replica.shard.0, replica.epoch.0);
        write_file(&output.join(format!("{stem}.jsonl")), replica.rows())?;
        let in_doubt = replica.into_rows_in_doubt();
        if !in_doubt.is_empty() {
            write_file(&output.join(format!("{stem}-in-doubt.jsonl")), in_doubt)?;
        }
    }
    Ok(())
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
