//! Arguments that name files, and the meaning of `-` among them.

use std::path::{Path, PathBuf};

use clap::{
    Args,
    builder::{PathBufValueParser, TypedValueParser},
};

#[derive(Debug, Default, Args)]
pub(crate) struct InputFile {
    /// File to read, or - for standard input [default: -]
    file: Option<PathBuf>,

    /// The same as the argument FILE
    #[arg(long, short, value_name = "FILE", conflicts_with = "file")]
    input: Option<PathBuf>,
}

impl InputFile {
    pub(crate) fn path(&self) -> Option<&Path> {
        self.file.as_deref().or(self.input.as_deref())
    }
}

/// Whether `path` is `-`, which means standard input or output. A file of that name is `./-`.
pub(crate) fn is_standard_stream(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// Returns the parser for a file or a directory that no stream can replace.
pub(crate) fn no_stream() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| {
        if is_standard_stream(&path) {
            return Err("a standard stream cannot be used here; a file of this name is ./-");
        }
        Ok(path)
    })
}
