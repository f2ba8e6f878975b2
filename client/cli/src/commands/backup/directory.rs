//! Chooses among the states in a directory: the moments of a continuous backup, and single backups.
//!
//! The newest state is taken, unless there is doubt that the user wants it. The user must then name a state.
//!
//! | doubt | why |
//! |---|---|
//! | An earlier state has more than twice the keys. | The database may have lost its data. |
//! | The newest chain follows a gap in which the database may have lost data. | The same. |
//! | Another state cannot be read. | It may be newer or larger. |
//! | The newest state lies in the future, and another does not. | A wrong clock may have dated it. |
//!
//! All functions block for the disk.

use std::{
    cmp::Reverse,
    fmt, fs,
    num::NonZeroUsize,
    path::{Path, PathBuf},
};

use trandb_archive::{Archive, Choice, Error, Gaps, Time, backup_time};

use super::{file::BackupFile, origin::Origin};
use crate::{
    failure::{Failure, Refusal},
    io::progress::format_key_count,
};

/// The factor by which an earlier state may have more keys than the newest. Regular backups are pruned by the same.
const SHRINKAGE_MAX: u64 = 2;

/// The state that the user or an interrupted restore asks for.
#[derive(Debug, Clone, Copy)]
pub(super) enum Wanted {
    Newest,
    Moment(Choice),
    /// The single backup of this time, or else the newest state.
    File(Time),
}

/// The keys of one time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct State {
    time: Time,
    /// The single backup, or the archive.
    pub(super) path: PathBuf,
    /// The size of a single backup; `None` for a moment.
    bytes: Option<u64>,
}

impl State {
    fn moment(directory: &Path, time: Time) -> Self {
        let (path, bytes) = (directory.to_owned(), None);
        Self { time, path, bytes }
    }

    fn open(&self) -> Result<Origin, Failure> {
        if self.bytes.is_some() {
            return BackupFile::open(&self.path).map(Origin::from);
        }
        let first = Choice::At(self.time, Some(NonZeroUsize::MIN));
        Ok(Archive::new(&self.path).find(first)?.into())
    }

    fn count_keys(&self) -> Result<u64, Failure> {
        self.open()?.count_keys()
    }
}

/// Displays the arguments that name the state.
impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.bytes {
            Some(_) => write!(f, "{}", self.path.display()),
            None => write!(f, "{} --at {}", self.path.display(), self.time),
        }
    }
}

/// Opens the `wanted` state of `directory`.
pub(super) fn choose(
    directory: &Path,
    wanted: Wanted,
    warnings: &mut Vec<String>,
) -> Result<(Origin, State), Failure> {
    let choice = match wanted {
        Wanted::Moment(choice) => choice,
        Wanted::Newest | Wanted::File(_) => {
            let mut unread = Vec::new();
            let files = single_backups(directory, &mut unread)?;
            let is_wanted = |it: &&State| matches!(wanted, Wanted::File(time) if time == it.time);
            return match files.iter().find(is_wanted) {
                Some(file) => Ok((file.open()?, file.clone())),
                None => newest(directory, &files, unread, warnings),
            };
        }
    };
    let error = match Archive::new(directory).find(choice) {
        Ok(moment) => {
            let state = State::moment(directory, moment.time());
            return Ok((moment.into(), state));
        }
        Err(error) => error,
    };
    let mut files = single_backups(directory, warnings).unwrap_or_default();
    if matches!(error, Error::Empty(_)) && !files.is_empty() {
        let what = "the directory has only single backups, and --at needs a continuous backup";
        let failure = Failure::refused(Refusal::WrongFlag, what);
        return Err(failure.with_hint("name one of its files, or leave --at out for the newest"));
    }
    files.retain(|file| !matches!(choice, Choice::At(at, _) if at < file.time));
    Err(with_alternatives(error, &files))
}

/// Returns the single backups of `directory`, newest first. They may have any name that is not hidden.
pub(super) fn single_backups(
    directory: &Path,
    warnings: &mut Vec<String>,
) -> Result<Vec<State>, Failure> {
    let cannot_list = |error| Failure::local(format!("cannot use {}", directory.display()), &error);
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).map_err(cannot_list)? {
        let entry = entry.map_err(cannot_list)?;
        let (path, name) = (entry.path(), entry.file_name());
        let metadata = path.metadata().ok().filter(fs::Metadata::is_file);
        let bytes = metadata.map(|it| it.len());
        if bytes.is_none() || name.as_encoded_bytes().starts_with(b".") || Archive::is_base(&path) {
            continue;
        }
        let has_other_name = path.extension().is_none_or(|it| it != "backup");
        match backup_time(&path) {
            Ok(time) => files.push(State { time, path, bytes }),
            Err(error) if error.is_damage() && has_other_name => {}
            // A file that cannot be read may be the newest backup.
            Err(error) if error.is_damage() || has_other_name => warnings.push(error.to_string()),
            Err(error) => return Err(error.into()),
        }
    }
    files.sort_by_key(|file| Reverse((file.time, file.path.clone())));
    Ok(files)
}

fn newest(
    directory: &Path,
    files: &[State],
    mut unread: Vec<String>,
    warnings: &mut Vec<String>,
) -> Result<(Origin, State), Failure> {
    let archive = Archive::new(directory);
    let (last, gaps) = match archive.find(Choice::Last) {
        Ok(last) => (Some(last), archive.gaps()?),
        Err(Error::Empty(_)) if !files.is_empty() => (None, None),
        Err(error) => {
            warnings.append(&mut unread);
            return Err(with_alternatives(error, files));
        }
    };
    unread.extend(archive.obvious_defects()?.iter().map(Error::to_string));
    let ends = gaps.iter().flat_map(|gaps| gaps.ends_before.clone());
    let mut earlier: Vec<_> = ends.map(|end| State::moment(directory, end)).collect();
    earlier.extend_from_slice(files);
    let (mut origin, newest) = match last {
        Some(last) if files.iter().all(|file| file.time <= last.time()) => {
            let state = State::moment(directory, last.time());
            (last.into(), state)
        }
        last => {
            earlier.retain(|state| *state != files[0]);
            earlier.extend(last.map(|last| State::moment(directory, last.time())));
            (files[0].open()?, files[0].clone())
        }
    };
    earlier.sort_by_key(|state| Reverse(state.time));
    check_doubts(&mut origin, &newest, &earlier, unread)?;
    warnings.extend(gaps.map(|gaps| check_gaps(&gaps, &newest)).transpose()?);
    Ok((origin, newest))
}

/// Returns the newest of `states` that has not lost most keys, with its number of keys and the greatest such number.
/// `states` are ordered newest first. `unread` gets the failures of those that cannot be read.
fn last_large<'a>(states: &'a [State], unread: &mut Vec<String>) -> Option<(&'a State, u64, u64)> {
    // The size of a file does not tell its number of keys.
    let mut counted = Vec::new();
    for state in states {
        match state.count_keys() {
            Ok(keys) => counted.push((state, keys)),
            Err(failure) => unread.push(failure.summary()),
        }
    }
    let most = counted.iter().map(|(_, keys)| *keys).max()?;
    let (state, keys) = counted
        .into_iter()
        .find(|(_, keys)| !is_small(*keys, most))?;
    Some((state, keys, most))
}

fn is_small(keys: u64, most: u64) -> bool {
    keys * SHRINKAGE_MAX < most
}

/// Fails if the `newest` state is damaged, or if the `earlier` or `unread` ones cast doubt on it. `earlier` is ordered
/// newest first.
fn check_doubts(
    origin: &mut Origin,
    newest: &State,
    earlier: &[State],
    mut unread: Vec<String>,
) -> Result<(), Failure> {
    if earlier.is_empty() && unread.is_empty() {
        return Ok(());
    }
    let (now, large) = (Time::now(), last_large(earlier, &mut unread));
    let keys = origin.count_keys().map_err(|failure| {
        let hint = large.map(|(state, ..)| format!("the best older state is `{state}`"));
        hint.into_iter().fold(failure, Failure::with_hint)
    })?;
    let size = format!("the newest state has {}", format_key_count(keys));
    let past = earlier.iter().find(|state| !state.time.is_ahead_of(now));
    let (what, other) = match (large, unread.first()) {
        (Some((before, keys_before, most)), _) if is_small(keys, most) => {
            let (time, keys_before) = (before.time, format_key_count(keys_before));
            let what = format!(
                "{size}, but that of {time} has {keys_before}: the database may have lost its data in between"
            );
            (what, Some(before))
        }
        (_, Some(cause)) => {
            let what = format!(
                "{size}, but another state cannot be read, and may be newer or larger: {cause}"
            );
            (what, None)
        }
        _ if newest.time.is_ahead_of(now) && past.is_some() => {
            let what = format!(
                "the newest state is dated {}, in the future: it may be an old one",
                newest.time
            );
            (what, past)
        }
        _ => return Ok(()),
    };
    let other = other.map(|state| format!("for the earlier state, restore `{state}`; "));
    let hint = format!(
        "{}for the newest, restore `{newest}`",
        other.unwrap_or_default()
    );
    Err(Failure::refused(Refusal::ChoiceNeeded, what).with_hint(hint))
}

/// Returns a warning of the gaps, or fails if the user may want a moment before them.
fn check_gaps(gaps: &Gaps, newest: &State) -> Result<String, Failure> {
    let ends: Vec<_> = gaps.ends_before.iter().map(ToString::to_string).collect();
    let what = format!(
        "changes are missing after {}: the database may have lost data then",
        ends.join(", and after ")
    );
    if gaps.is_recent || gaps.is_mixed {
        let hint = format!(
            "choose --at with the last moment before the loss; for the newest state, restore `{newest}`"
        );
        return Err(Failure::refused(Refusal::ChoiceNeeded, what).with_hint(hint));
    }
    Ok(what)
}

/// Adds the states that are left to the `error` of an archive. `files` are ordered newest first.
fn with_alternatives(error: Error, files: &[State]) -> Failure {
    let moments = "`trandb backup verify` shows the moments that --at can still restore";
    let moments = error.is_damage().then(|| moments.to_owned());
    let file = last_large(files, &mut Vec::new());
    let file = file.map(|(file, ..)| format!("the single backup {file} is of {}", file.time));
    (moments.into_iter().chain(file)).fold(error.into(), Failure::with_hint)
}
