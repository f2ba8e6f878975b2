//! The file `FORMAT`: the format of a data directory, a checksum, and the directory's properties.
//!
//! ```text
//! trandb data 1
//! checksum=5f0c3a8e9d21b764       XXH3 of all later lines
//! shards 16                       a property: its name, a space, and its value
//! ```
//!
//! Release 0.1.1 ignores a line without a space, and drops that line when it changes a property. So that release opens
//! the directory, and never leaves an outdated checksum. The checksum precedes the properties, so that no cut of the
//! file removes only the checksum.

use std::{collections::BTreeMap, io};

use twox_hash::XxHash3_64;

use crate::{
    OpenError,
    disk::{Disk, read_all},
};

/// Latest format that this version reads, and the one that it writes.
const FORMAT: u64 = 1;

pub(crate) const FORMAT_FILE: &str = "FORMAT";
pub(crate) const FORMAT_TEMPORARY: &str = "FORMAT.new";
const FORMAT_PREFIX: &str = "trandb data ";

/// The values of properties by their names.
pub(crate) type Properties = BTreeMap<String, String>;

/// Whether a property can have this name.
pub(crate) fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|it| it.is_ascii_lowercase() || it == b'-')
}

/// Reads the properties. `has_log` says that the directory has segments.
pub(crate) fn read(disk: &dyn Disk, has_log: bool) -> Result<Properties, OpenError> {
    let path = || disk.path(FORMAT_FILE);
    let damaged = |detail| OpenError::Damaged {
        path: path(),
        offset: 0,
        detail,
    };
    let bytes = disk.open(FORMAT_FILE).and_then(|file| read_all(&*file));
    let bytes = bytes.map_err(|cause| match cause.kind() {
        io::ErrorKind::NotFound => OpenError::Missing {
            path: path(),
            detail: "the directory has a log".to_owned(),
        },
        _ => OpenError::io("read", path(), cause),
    })?;
    let text = String::from_utf8_lossy(&bytes);
    let mut lines = text.lines().filter(|line| !line.is_empty());
    let format = lines.next().and_then(|it| it.strip_prefix(FORMAT_PREFIX));
    let Some(format) = format.and_then(|it| it.parse().ok()).filter(|it| *it > 0) else {
        return Err(damaged(format!(
            "it does not begin with `{FORMAT_PREFIX}{FORMAT}`"
        )));
    };
    if format > FORMAT {
        return Err(OpenError::NewerFormat {
            path: disk.path(""),
            found: format,
            known: FORMAT,
        });
    }

    let (mut properties, mut others) = (Properties::new(), Vec::new());
    for line in lines {
        match line.split_once(' ').filter(|(name, _)| is_name(name)) {
            Some((name, value)) => drop(properties.insert(name.to_owned(), value.to_owned())),
            None => others.push(line),
        }
    }
    if others.is_empty() && properties.is_empty() && has_log {
        return Err(damaged("it ends after its first line".to_owned()));
    }
    if !others.is_empty() && others != [checksum_line(&properties)] {
        return Err(damaged("its checksum does not match".to_owned()));
    }
    Ok(properties)
}

/// Replaces the file in `folder` atomically and durably. `""` is the disk's own folder.
pub(crate) fn write(disk: &dyn Disk, folder: &str, properties: &Properties) -> io::Result<()> {
    let [temporary, name] = [FORMAT_TEMPORARY, FORMAT_FILE].map(|name| match folder {
        "" => name.to_owned(),
        folder => format!("{folder}/{name}"),
    });
    let (checksum, lines) = (checksum_line(properties), property_lines(properties));
    let text = format!("{FORMAT_PREFIX}{FORMAT}\n{checksum}\n{lines}");
    let file = disk.create(&temporary)?;
    file.write_at(0, text.as_bytes())?;
    file.sync_data()?;
    disk.rename(&temporary, &name)?;
    disk.sync_dir(folder)
}

fn property_lines(properties: &Properties) -> String {
    let lines = properties.iter();
    lines
        .flat_map(|(name, value)| [name, " ", value, "\n"])
        .collect()
}

fn checksum_line(properties: &Properties) -> String {
    let checksum = XxHash3_64::oneshot(property_lines(properties).as_bytes());
    format!("checksum={checksum:016x}")
}
