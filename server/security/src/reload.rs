//! Settings that follow their files.
//!
//! The files are polled and compared by content. Notifications and timestamps would miss replaced symbolic
//! links, which Kubernetes uses, and changes on network file systems. A pipe keeps its first content.

use std::{
    path::PathBuf,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use arc_swap::{ArcSwap, Guard};
use tokio::{task::spawn_blocking, time::sleep};
use tracing::{info, warn};
use trandb_access::text_file;

/// A change counts once two consecutive polls agree on it, so that half-written files are skipped.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A file and its content.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct TextFile {
    pub(crate) path: PathBuf,
    pub(crate) text: String,
}

/// The occasion on which files are parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Load {
    /// The server starts, and has no earlier value.
    First,
    /// The files have changed.
    Change,
    /// The same content was refused before. A certificate may have become valid since.
    Retry,
}

/// The files, or the reason why one cannot be read.
type Contents = Result<Vec<TextFile>, String>;

/// The latest valid value of some files.
#[derive(Debug)]
pub struct Reloaded<T> {
    value: ArcSwap<T>,
    is_failing: AtomicBool,
}

impl<T: Send + Sync + 'static> Reloaded<T> {
    /// Holds a value that no file replaces.
    pub(crate) fn fixed(value: T) -> Self {
        Self {
            value: ArcSwap::from_pointee(value),
            is_failing: AtomicBool::new(false),
        }
    }

    /// Parses the files, and starts a task that follows them. `setting` names them in the log.
    pub(crate) fn start(
        setting: &'static str,
        paths: Vec<PathBuf>,
        parse: impl Fn(&[TextFile], Load) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<Arc<Self>> {
        let contents = read(&paths);
        let reloaded = Arc::new(Self::fixed(parse(files(&contents)?, Load::First)?));
        if paths.is_empty() {
            return Ok(reloaded);
        }
        tokio::spawn(Self::follow(
            Arc::downgrade(&reloaded),
            setting,
            paths.into(),
            contents,
            parse,
        ));
        Ok(reloaded)
    }

    /// Returns the current value.
    pub fn get(&self) -> Guard<Arc<T>> {
        self.value.load()
    }

    /// Whether the files are invalid, so that an earlier value is in use.
    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    async fn follow(
        this: Weak<Self>,
        setting: &str,
        paths: Arc<[PathBuf]>,
        mut handled: Contents,
        parse: impl Fn(&[TextFile], Load) -> anyhow::Result<T>,
    ) {
        let mut previous = handled.clone();
        loop {
            sleep(POLL_INTERVAL).await;
            let paths = Arc::clone(&paths);
            let (Ok(contents), Some(this)) =
                (spawn_blocking(move || read(&paths)).await, this.upgrade())
            else {
                return;
            };
            if contents != previous {
                previous = contents;
            } else if contents != handled {
                let parsed = files(&contents).and_then(|files| parse(files, Load::Change));
                this.replace(setting, parsed);
                handled = contents;
            } else if this.is_failing()
                && let Ok(files) = &contents
                && let Ok(value) = parse(files, Load::Retry)
            {
                this.replace(setting, Ok(value));
            }
        }
    }

    fn replace(&self, setting: &str, parsed: anyhow::Result<T>) {
        self.is_failing.store(parsed.is_err(), Ordering::Relaxed);
        match parsed {
            Ok(value) => {
                self.value.store(Arc::new(value));
                info!(setting, "reloaded");
            }
            Err(error) => warn!(
                setting,
                error = format!("{error:#}"),
                "not reloaded: the previous content stays in use"
            ),
        }
    }
}

fn read(paths: &[PathBuf]) -> Contents {
    let read = |path: &PathBuf| {
        let text = text_file::read(path).map_err(|error| error.to_string())?;
        Ok(TextFile {
            path: path.clone(),
            text,
        })
    };
    paths.iter().map(read).collect()
}

fn files(contents: &Contents) -> anyhow::Result<&[TextFile]> {
    contents
        .as_deref()
        .map_err(|error| anyhow::Error::msg(error.clone()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_stable_valid_content_is_loaded() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "1").unwrap();
        let number = Reloaded::<u8>::start("number", vec![file.path().into()], |files, _| {
            Ok(files[0].text.parse()?)
        })
        .unwrap();
        sleep(POLL_INTERVAL / 2).await;
        for (text, polls, expected) in [
            ("2", 1, (1, false)),
            ("23", 2, (23, false)),
            ("x", 2, (23, true)),
            ("4", 2, (4, false)),
        ] {
            fs::write(&file, text).unwrap();
            sleep(polls * POLL_INTERVAL).await;
            assert_eq!((**number.get(), number.is_failing()), expected, "{text}");
        }
    }
}
