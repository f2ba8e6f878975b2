//! The folder `checkpoints`: earlier states of a data directory. Each is a data directory of its own.
//!
//! A directory that is in use is [copied](crate::Checkpoint) there. One that is given up is moved there.

use std::io;

use crate::{
    DataDir,
    data_dir::{CHECKPOINTS_FOLDER, FOLDERS, FORMAT_BYTES},
    disk::{Disk, is_gone},
    format_file::{self, FORMAT_FILE, Properties},
};

/// The property with the folder that the files are moving to.
const MOVING_TO: &str = "setting-aside";

impl DataDir {
    /// The paths of all complete checkpoints. Blocks for the disk.
    pub fn checkpoints(&self) -> Vec<String> {
        let names = self.disk().list(CHECKPOINTS_FOLDER).unwrap_or_default();
        let folders = names.iter().map(|it| format!("{CHECKPOINTS_FOLDER}/{it}"));
        let complete = folders.filter(|it| !self.lacks(&format!("{it}/{FORMAT_FILE}")));
        complete.map(|it| self.disk().path(&it)).collect()
    }

    /// Moves all data into a new checkpoint, and returns its path. Only the property `kept` stays. No journal may be
    /// open. After a crash the call must be repeated, and then goes on. Blocks for the disk.
    pub fn set_aside(&self, kept: (&str, &str)) -> io::Result<String> {
        let disk = &**self.disk();
        let folder = match self.property(MOVING_TO) {
            Some(folder) => folder,
            None => next_folder(disk)?,
        };
        self.set_property(MOVING_TO, &folder)?;
        let move_files = || {
            // The checkpoint is complete first, so that no later one can take its folder.
            if self.lacks(&format!("{folder}/{FORMAT_FILE}")) {
                clear(disk, &folder)?;
            }
            complete(disk, &folder, &self.properties_of_checkpoint())?;
            for inner in FOLDERS {
                for name in disk.list(inner)? {
                    let name = format!("{inner}/{name}");
                    disk.rename(&name, &format!("{folder}/{name}"))?;
                }
                disk.sync_dir(&format!("{folder}/{inner}"))?;
                disk.sync_dir(inner)?;
            }
            Ok(())
        };
        self.reserve().lend_to(FORMAT_BYTES, move_files)?;
        self.replace_properties(|_| Ok([(kept.0.to_owned(), kept.1.to_owned())].into()))?;
        Ok(disk.path(&folder))
    }
}

/// The first folder without a complete checkpoint.
pub(crate) fn next_folder(disk: &dyn Disk) -> io::Result<String> {
    let mut number = 1;
    loop {
        let folder = format!("{CHECKPOINTS_FOLDER}/{number}");
        match disk.identity(&format!("{folder}/{FORMAT_FILE}")) {
            Ok(_) => number += 1,
            Err(error) if is_gone(&error) => return Ok(folder),
            Err(error) => return Err(error),
        }
    }
}

/// Creates the folders of a checkpoint, and deletes the files of an unfinished one.
pub(crate) fn clear(disk: &dyn Disk, folder: &str) -> io::Result<()> {
    disk.create_dir(CHECKPOINTS_FOLDER)?;
    disk.create_dir(folder)?;
    for inner in FOLDERS.map(|inner| format!("{folder}/{inner}")) {
        disk.create_dir(&inner)?;
        for name in disk.list(&inner)? {
            disk.remove(&format!("{inner}/{name}"))?;
        }
    }
    Ok(())
}

/// Makes a checkpoint durable. Without its file `FORMAT` it counts as unfinished.
pub(crate) fn complete(disk: &dyn Disk, folder: &str, properties: &Properties) -> io::Result<()> {
    for inner in FOLDERS {
        disk.sync_dir(&format!("{folder}/{inner}"))?;
    }
    format_file::write(disk, folder, properties)?;
    disk.sync_dir(CHECKPOINTS_FOLDER)?;
    disk.sync_dir("")
}
