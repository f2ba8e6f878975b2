//! The states of a directory: its single backups, and the moments at which its chains end.
//!
//! A state is recognised by its content, and has the time of its data. All functions block for the disk.

use std::{
    cmp::Reverse,
    fmt,
    fs::File,
    num::NonZeroUsize,
    path::{Path, PathBuf},
};

use trandb_backup::{Block, Contents, InvalidBackup, may_hold_backup};

use super::{
    Archive, Break, Choice,
    base::{Keys, backup_time, read_backup},
    pruning::has_lost_nothing,
    timeline::Timeline,
};
use crate::{
    error::Error,
    files::{name_of, paths_in, read_some},
    mirror::is_bookkeeping,
    time::Time,
};

/// The number of levels of other directories that are searched for backups.
const SEARCHED_LEVELS: usize = 3;

/// The keys of one time. It is displayed as the arguments of `trandb restore` that name it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct State {
    /// The single backup, or the archive.
    pub path: PathBuf,
    /// The time at which the keys were copied.
    pub taken_at: Time,
    /// The facts about the keys, once they are read.
    pub contents: Contents,
    /// `None` for a single backup.
    pub(super) moment: Option<Choice>,
    /// Whether a gap follows the moment. It is then older than the chains after it, whatever their clock shows.
    pub(super) precedes_gap: bool,
}

/// The states of a directory.
#[derive(Default)]
pub(super) struct States {
    pub(super) found: Vec<State>,
    /// Everything else that may hold a state, with the time at which it was taken, or 0 if that is unknown.
    pub(super) unread: Vec<(Time, Error)>,
    /// Whether the newest chain may not continue the others: the database may have lost data right before it, or the
    /// chains were written in several directories.
    pub(super) is_broken: bool,
}

impl State {
    pub(super) fn new(path: &Path, taken_at: Time, moment: Option<Choice>) -> Self {
        Self {
            path: path.to_owned(),
            taken_at,
            contents: Contents::default(),
            moment,
            precedes_gap: false,
        }
    }

    /// The time of the data.
    pub fn time(&self) -> Time {
        Time(self.contents.time_ms(self.taken_at.0))
    }

    pub(super) fn open(&self) -> Result<Keys, Error> {
        if let Some(choice) = self.moment {
            return Ok(Box::new(Archive::new(&self.path).find(choice)?));
        }
        let file = File::open(&self.path).map_err(Error::at(&self.path))?;
        Ok(read_backup(file, self.path.clone(), true))
    }

    fn for_each_block(&self, mut visit: impl FnMut(&Block)) -> Result<(), Error> {
        let mut keys = self.open()?;
        while let Some(block) = keys.next_block()? {
            visit(&block);
        }
        Ok(())
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.moment {
            None => write!(f, "{}", self.path.display()),
            Some(_) => write!(f, "{} --at {}", self.path.display(), self.taken_at),
        }
    }
}

impl States {
    /// Reads all keys, and orders the states by the time of their data, newest first.
    pub(super) fn read(&mut self) {
        for mut state in std::mem::take(&mut self.found) {
            let mut contents = Contents::default();
            let read = state.for_each_block(|block| contents.add(block));
            state.contents = contents;
            match read {
                Ok(()) => self.found.push(state),
                // A server has pruned the file meanwhile.
                Err(_) if !state.path.exists() => {}
                Err(error) => self.unread.push((state.taken_at, error)),
            }
        }
        self.found
            .sort_by_key(|it| Reverse((it.time(), it.taken_at, it.moment.is_some())));
    }
}

impl Archive {
    /// Lists all states, without reading their keys.
    pub(super) fn states(&self) -> Result<States, Error> {
        let (mut states, chains) = (self.single_backups()?, self.readable_chains()?);
        let timeline = Timeline::read(&chains, self.now(), false);
        let periods = timeline.periods();
        for (index, period) in periods.iter().enumerate() {
            let next = periods.get(index + 1).map(|next| next.after);
            if next != Some(Some(Break::ClockStep)) {
                let occurrences = periods[..=index].iter().filter(|it| it.has(period.last));
                let end = Choice::At(period.last, NonZeroUsize::new(occurrences.count()));
                states.found.push(State {
                    precedes_gap: next.is_some(),
                    ..State::new(&self.path, period.last, Some(end))
                });
            }
        }
        let (earlier, newest) = chains.split_at(chains.len().saturating_sub(1));
        states.is_broken = timeline.ends_after_a_gap() && !has_lost_nothing(earlier, newest)
            || earlier
                .iter()
                .any(|it| it.manifest.lineage != newest[0].manifest.lineage);
        for (index, defect) in timeline.defects {
            // The damaged part of the newest chain may be later than all states.
            let is_newest = index + 1 == chains.len();
            let time = if is_newest { Time::MAX } else { Time(0) };
            states.unread.push((time, defect));
        }
        Ok(states)
    }

    /// Lists the single backups, without reading their keys.
    pub(super) fn single_backups(&self) -> Result<States, Error> {
        let mut states = States::default();
        for path in paths_in(&self.path)? {
            let is_chain = Time::from_file_name(&name_of(&path)).is_some() && path.is_dir();
            if is_chain || is_ignored(&path) || Self::is_base(&path) {
                continue;
            }
            if !path.is_file() {
                let found = find_backup(&path, SEARCHED_LEVELS);
                (states.unread).extend(found.map(|path| (Time(0), Error::Misplaced(path))));
                continue;
            }
            match backup_time(&path) {
                Ok(time) => states.found.push(State::new(&path, time, None)),
                Err(error) if !error.is_damage() && has_name_of_backup(&path) => return Err(error),
                Err(error) if find_backup(&path, 0).is_some() => {
                    states.unread.push((Time(0), error));
                }
                Err(_) => {}
            }
        }
        Ok(states)
    }

    /// Returns the newest state that has a key with `prefix`. The candidates within a chain are its beginning, and the
    /// moment of its last write to the prefix.
    pub fn newest_with(&self, prefix: &str) -> Result<Option<State>, Error> {
        let mut states = self.states()?.found;
        for listed in self.readable_chains()? {
            for time in [Some(listed.chain.begin), listed.chain.last_put(prefix)]
                .into_iter()
                .flatten()
            {
                let first = Choice::At(time, Some(NonZeroUsize::MIN));
                states.push(State::new(&self.path, time, Some(first)));
            }
        }
        states.sort_by_key(|state| Reverse(state.taken_at));
        Ok(states.into_iter().find(|state| {
            let mut has_key = false;
            let read = state.for_each_block(|block| has_key |= has_prefix(block, prefix));
            read.is_ok() && has_key
        }))
    }
}

/// Whether `block` has data with `prefix`.
pub fn has_prefix(block: &Block, prefix: &str) -> bool {
    (block.iter()).any(|(key, ..)| key.as_str().starts_with(prefix) && !is_bookkeeping(key))
}

/// Whether the file of `error` may belong to something else: it is no backup of this directory by its place, its first
/// bytes or its name.
pub(super) fn may_be_foreign(error: &Error) -> bool {
    match error {
        Error::Invalid {
            path,
            defect: InvalidBackup::OtherFile(_),
        } => !has_name_of_backup(path),
        error => matches!(error, Error::Misplaced(_)),
    }
}

fn is_ignored(path: &Path) -> bool {
    name_of(path).starts_with('.') || path.ends_with("lost+found")
}

/// The name counts where the content tells nothing, as in an empty file or a broken link.
fn has_name_of_backup(path: &Path) -> bool {
    name_of(path).contains(".backup")
}

/// Returns something at `path`, or up to `levels` below it, that may hold a backup or cannot be read.
fn find_backup(path: &Path, levels: usize) -> Option<PathBuf> {
    if is_ignored(path) {
        return None;
    } else if path.is_dir() && !has_name_of_backup(path) {
        let Ok(paths) = paths_in(path) else {
            return Some(path.to_owned());
        };
        return paths
            .iter()
            .find_map(|path| find_backup(path, levels.checked_sub(1)?));
    }
    let start = || read_some(&File::open(path).ok()?, path).ok();
    let is_found = if has_name_of_backup(path) {
        path.symlink_metadata().is_ok()
    } else {
        path.is_file() && start().is_none_or(|start| may_hold_backup(&start))
    };
    is_found.then(|| path.to_owned())
}
