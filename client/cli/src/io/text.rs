//! Text input from a file or standard input. [`export::Text`] decodes it.

use std::{
    io::{BufReader, Read},
    path::Path,
};

use trandb_common::export;

use super::source::{Source, cannot_read};
use crate::failure::Failure;

/// A text that is open.
pub(crate) struct Text {
    /// The text in UTF-8, without a byte-order mark. Reading fails with
    /// [`std::io::ErrorKind::InvalidData`] at the first character that is invalid.
    pub(crate) reader: BufReader<Box<dyn Read + Send>>,
    /// Name for messages.
    pub(crate) name: String,
    /// Size of the text in bytes. `None` for pipes, terminals and text that is converted.
    pub(crate) size: Option<u64>,
}

impl Text {
    /// Opens the file, or standard input without a path and for `-`, and waits for its first bytes.
    pub(crate) fn open(path: Option<&Path>) -> Result<Self, Failure> {
        let Source { file, name } = Source::open(path)?;
        let opened = file.metadata().and_then(|metadata| {
            let text = export::Text::new(file)?;
            let size = (metadata.is_file() && !text.is_converted).then_some(metadata.len());
            Ok((text.reader, size))
        });
        let (reader, size) = opened.map_err(|error| cannot_read(&name, &error))?;
        Ok(Self { reader, name, size })
    }
}
