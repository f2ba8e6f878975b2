//! The source of a history: a file, a pipe or standard input.

use std::{
    fs::File,
    io::{self, Cursor, Read},
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use trandb_checker::{
    escape::Line,
    history::{BadHistory, Events},
};

use crate::args::Arguments;

const READ_PROGRESS: &str = "reading {wide_bar} {bytes} of {total_bytes}";
const STREAM_PROGRESS: &str = "reading {spinner} {bytes}, {elapsed}";

/// The source of a history's bytes.
pub(crate) enum Source {
    /// A regular file, which can be read again.
    File(PathBuf),
    /// Standard input, which can be read once.
    Stdin,
    /// A named pipe or similar. It can be read once, and opening it again could block forever.
    Pipe(PathBuf),
    /// A pipe or standard input, of which the first read keeps a copy. The picture needs a second read.
    Buffered(Mutex<Option<Box<dyn Read + Send>>>, Arc<Mutex<Vec<u8>>>),
}

/// A reader that keeps a copy of its bytes. So an input that is no history is refused before it fills the memory.
struct Copying(Box<dyn Read + Send>, Arc<Mutex<Vec<u8>>>);

impl Read for Copying {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.0.read(buffer)?;
        if let Ok(mut copy) = self.1.lock() {
            copy.extend_from_slice(&buffer[..length]);
        }
        Ok(length)
    }
}

impl Source {
    /// Opens the source that the arguments name. Returns the reason if it is unreadable.
    pub(crate) fn open(arguments: &Arguments) -> Result<Self, String> {
        let is_reread = arguments.html.is_some();
        let buffered =
            |input: Box<dyn Read + Send>| Self::Buffered(Mutex::new(Some(input)), Arc::default());
        match &arguments.file {
            Some(path) if path != Path::new("-") => {
                let metadata = path.metadata().map_err(|error| error.to_string())?;
                if metadata.is_dir() {
                    return Err("it is a directory".to_owned());
                }
                if arguments
                    .html
                    .as_ref()
                    .is_some_and(|html| is_same_file(html, path))
                {
                    return Err("--html would overwrite the history".to_owned());
                }
                match (metadata.is_file(), is_reread) {
                    (true, _) => Ok(Self::File(path.clone())),
                    (false, true) => Ok(buffered(Box::new(
                        File::open(path).map_err(|error| error.to_string())?,
                    ))),
                    (false, false) => Ok(Self::Pipe(path.clone())),
                }
            }
            _ if is_reread => Ok(buffered(Box::new(io::stdin()))),
            _ => Ok(Self::Stdin),
        }
    }

    /// Returns a printable name of the source.
    pub(crate) fn name(arguments: &Arguments) -> String {
        match &arguments.file {
            Some(path) if path != Path::new("-") => Line(&path.to_string_lossy()).to_string(),
            _ => "standard input".to_owned(),
        }
    }

    /// Reads the events from the beginning, with a progress bar.
    pub(crate) fn events(
        &self,
        arguments: &Arguments,
    ) -> Result<(Events<'static>, ProgressBar), BadHistory> {
        let format = arguments.format.map(Into::into);
        let whole = |error: io::Error| BadHistory::whole(format!("cannot be read: {error}"));
        let (bytes, length): (Box<dyn Read>, _) = match self {
            Self::File(path) | Self::Pipe(path) => {
                let file = File::open(path).map_err(whole)?;
                let length = file.metadata().ok().filter(std::fs::Metadata::is_file);
                (Box::new(file), length.map(|metadata| metadata.len()))
            }
            Self::Stdin => (Box::new(io::stdin()), None),
            Self::Buffered(input, bytes)
                if let Ok(Some(input)) = input.lock().map(|mut it| it.take()) =>
            {
                (Box::new(Copying(input, Arc::clone(bytes))), None)
            }
            Self::Buffered(_, bytes) => {
                let bytes = bytes.lock().map_or_default(|bytes| bytes.clone());
                let length = bytes.len() as u64;
                (Box::new(Cursor::new(bytes)), Some(length))
            }
        };
        let bar = ProgressBar::with_draw_target(length, ProgressDrawTarget::stderr());
        let template = if length.is_some() {
            READ_PROGRESS
        } else {
            STREAM_PROGRESS
        };
        bar.set_style(progress_style(template));
        let events = Events::new(bar.wrap_read(bytes), format)?;
        Ok((events, bar))
    }
}

/// Returns whether two paths name the same existing file.
fn is_same_file(a: &Path, b: &Path) -> bool {
    matches!((a.canonicalize(), b.canonicalize()), (Ok(a), Ok(b)) if a == b)
}

/// Parses a progress template. The templates are constants of this program.
pub(crate) fn progress_style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar())
}
