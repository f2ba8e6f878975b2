//! The source of input bytes: a file or standard input. `text.rs` decodes text.
//!
//! Tests: `tests/it/exit_codes.rs`, `tests/it/keys.rs` and `tests/it/import.rs`.

use std::{
    fs::File,
    io::{self, IsTerminal as _},
    os::fd::AsFd as _,
    path::Path,
};

use trandb_access::text_file;

use super::progress;
use crate::{
    failure::{Exit, Failure},
    options::files::is_standard_stream,
};

/// An open file or stream.
pub(crate) struct Source {
    pub(crate) file: File,
    /// The name for messages.
    pub(crate) name: String,
}

impl Source {
    /// Opens the file at `path`, or standard input without a path and for `-`.
    pub(crate) fn open(path: Option<&Path>) -> Result<Self, Failure> {
        match path {
            Some(path) if !is_standard_stream(path) => Self::file(path),
            _ => Self::stdin(),
        }
    }

    pub(crate) fn file(path: &Path) -> Result<Self, Failure> {
        let name = format!("\"{}\"", path.display());
        let file = File::open(path).map_err(|error| cannot_read(&name, &error))?;
        Self::new(file, name)
    }

    fn stdin() -> Result<Self, Failure> {
        let name = "standard input".to_owned();
        let file = io::stdin().as_fd().try_clone_to_owned().map(File::from);
        let file = file.map_err(|error| cannot_read(&name, &error))?;
        if file.is_terminal() {
            // Without this line the command would seem to hang.
            progress::say(b"reading from the terminal until Ctrl-D on a line of its own\n");
        }
        Self::new(file, name)
    }

    /// Refuses a pipe that a credential was read from: it would pass for an empty input.
    fn new(file: File, name: String) -> Result<Self, Failure> {
        let is_drained = |metadata| text_file::has_drained(&metadata);
        if file.metadata().is_ok_and(is_drained) {
            let message = format!("{name} has already been read for a token or a certificate");
            return Err(Failure::new(Exit::Refused, message)
                .with_hint("give that flag a pipe of its own, as in --token-file <(COMMAND)"));
        }
        Ok(Self { file, name })
    }
}

/// Reports an error of reading `name`. [`io::ErrorKind::InvalidData`] means text that is not valid.
pub(crate) fn cannot_read(name: &str, error: &io::Error) -> Failure {
    if error.kind() == io::ErrorKind::InvalidData {
        let message = format!("cannot read {name} as text: {error}");
        return Failure::new(Exit::Refused, message).with_hint(
            "save it as UTF-8, or convert it: iconv -f WINDOWS-1252 -t UTF-8; of compressed files \
             only gzip is read",
        );
    }
    Failure::local(format!("cannot read {name}"), error)
}
