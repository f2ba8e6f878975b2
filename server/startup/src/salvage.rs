//! `trandb-server salvage`: replaces the damaged files of a single server by what is left in them.

use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use trandb_cluster::ids::GroupId;
use trandb_engine::Shard;
use trandb_local::persistence;
use trandb_storage::{
    DataDir, JournalOptions, Remains, StreamId,
    disk::{Disk as _, RealDisk},
};

/// Salvages the data directory at `path`, and prints the result. An undamaged directory stays as it is.
pub fn salvage(path: &Path) -> anyhow::Result<()> {
    let name = path.display();
    // A folder that still has `new` is that of an interrupted salvage.
    let folder = |number: u32| path.join(DataDir::DAMAGED_FOLDER).join(number.to_string());
    let is_free = |it: &PathBuf| !it.exists() || it.join("new").exists();
    let aside = (1..u32::MAX)
        .map(folder)
        .find(is_free)
        .context("too many salvages")?;
    let has_data = |folder: &Path| DataDir::CONTENTS.iter().any(|it| folder.join(it).exists());
    ensure!(
        !has_data(&aside),
        "a salvage was interrupted: move FORMAT, log and snapshots from {} back in place of those in {name}, as far as \
         it has them, and repeat the command",
        aside.display()
    );
    // Opening would create a directory.
    ensure!(has_data(path), "{name} is no data directory");
    let options = JournalOptions::default();
    let (directory, format_defect) = DataDir::open_damaged(path)?;
    let remains = Remains::find(&directory, &options)?;
    ensure!(
        !directory.belongs_to_node()
            && !remains.streams.contains(&StreamId(GroupId::NODE.0.into())),
        "{name} belongs to a cluster node, which must not vote with a part of its log: start the node, and follow its \
         message"
    );
    let defects = format_defect.iter().chain(&remains.defects);
    let mut lines: Vec<_> = defects.map(ToString::to_string).collect();
    if lines.is_empty() {
        lines.push(format!("{name} is not damaged, and stays as it is"));
    } else {
        let _ = fs::remove_dir_all(&aside);
        let new = aside.join("new");
        let build = || persistence::salvage(&directory, remains, &DataDir::open(&new)?, &options);
        let shards = build().inspect_err(|_| drop(fs::remove_dir_all(&aside)));
        let shards = shards.with_context(|| format!("{name} stays as it is"))?;
        exchange(path, &new, &aside)
            .with_context(|| format!("cannot move the old files into {}", aside.display()))?;
        let lost = shards
            .iter()
            .enumerate()
            .filter(|(_, shard)| shard.is_none());
        lines.extend(lost.map(|(shard, _)| format!("shard {shard} has lost all its keys")));
        lines.push(format!(
            "{} keys are left, and acknowledged writes may be missing. The old files are in {}. Start the server",
            shards.iter().flatten().map(Shard::len).sum::<usize>(),
            aside.display()
        ));
    }
    // Standard output may be closed.
    let _ = writeln!(io::stdout(), "{}", lines.join("\n"));
    Ok(())
}

/// Moves the data of `path` to `aside`, and that of `new` to `path`. `FORMAT` leaves first and arrives last, so no server
/// starts from a mixture.
fn exchange(path: &Path, new: &Path, aside: &Path) -> io::Result<()> {
    let sync_dir = |folder: &Path| RealDisk::new(folder).sync_dir("");
    let [format, folders @ ..] = DataDir::CONTENTS;
    if path.join(format).exists() {
        fs::rename(path.join(format), aside.join(format))?;
    }
    sync_dir(path)?;
    for folder in folders {
        fs::rename(path.join(folder), aside.join(folder))?;
        fs::rename(new.join(folder), path.join(folder))?;
    }
    sync_dir(path)?;
    fs::rename(new.join(format), path.join(format))?;
    fs::remove_dir_all(new)?;
    sync_dir(aside).and_then(|()| sync_dir(path))
}
