//! Chooses among the states in a directory: the moments of a continuous backup, and single backups.
//!
//! The newest state is taken, unless there is a [doubt](super::doubts) that the user wants it, or it follows a gap in
//! which the database may have lost data. The user must then name a state. All functions block for the disk.

use std::{
    cmp::Reverse,
    fs,
    path::{Path, PathBuf},
};

use trandb_archive::{Archive, Choice, Error, Gaps, Time, backup_time};

use super::{
    doubts::{self, Others},
    origin::Origin,
    state::State,
};
use crate::failure::{Failure, Refusal};

/// The number of levels of other directories that are searched for backups.
const SEARCHED_LEVELS: usize = 3;

/// The state that the user or an interrupted restore asks for.
#[derive(Debug, Clone, Copy)]
pub(super) enum Wanted {
    Newest,
    Moment(Choice),
    /// The single backup of this time, or else the newest state.
    File(Time),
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
    Err(with_alternatives(error, directory, &files))
}

/// Returns the single backups of `directory`, newest first. They may have any name that is not hidden. `warnings` gets
/// everything else that may be a backup.
pub(super) fn single_backups(
    directory: &Path,
    warnings: &mut Vec<String>,
) -> Result<Vec<State>, Failure> {
    let cannot_list = |error| Failure::local(format!("cannot use {}", directory.display()), &error);
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).map_err(cannot_list)? {
        let path = entry.map_err(cannot_list)?.path();
        if is_hidden(&path)
            || Archive::is_base(&path)
            || Archive::has_name_of_chain(&path) && path.is_dir()
        {
            continue;
        }
        let Some(metadata) = path.metadata().ok().filter(fs::Metadata::is_file) else {
            let found = find_backup(&path, SEARCHED_LEVELS);
            warnings.extend(
                found.map(|it| {
                    format!("{} is not among the states of this directory", it.display())
                }),
            );
            continue;
        };
        let (bytes, has_other_name) = (Some(metadata.len()), !has_name_of_backup(&path));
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

fn is_hidden(path: &Path) -> bool {
    path.file_name()
        .is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

fn has_name_of_backup(path: &Path) -> bool {
    path.file_name()
        .is_some_and(|name| name.to_string_lossy().contains(".backup"))
}

/// Returns something at `path`, or up to `levels` below it, that may be a backup or may hold one.
fn find_backup(path: &Path, levels: usize) -> Option<PathBuf> {
    if is_hidden(path) || path.ends_with("lost+found") {
        return None;
    } else if has_name_of_backup(path) {
        return Some(path.to_owned());
    } else if levels == 0 || !path.is_dir() {
        return None;
    }
    let Ok(entries) = fs::read_dir(path) else {
        return Some(path.to_owned());
    };
    entries
        .flatten()
        .find_map(|entry| find_backup(&entry.path(), levels - 1))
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
            return Err(with_alternatives(error, directory, files));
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
    if !(earlier.is_empty() && unread.is_empty()) {
        doubts::check(&mut origin, &newest, &Others::read(&earlier, unread))?;
    }
    warnings.extend(gaps.map(|gaps| check_gaps(&gaps, &newest)).transpose()?);
    Ok((origin, newest))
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
fn with_alternatives(error: Error, directory: &Path, files: &[State]) -> Failure {
    let verified = error.is_damage().then(|| Archive::new(directory).verify());
    let last = verified.and_then(|it| Some(it.ok()?.periods.last()?.last));
    let moments = last.map(|last| {
        let last = State::moment(directory, last);
        format!("`trandb backup verify` shows the moments that --at can still restore, and the last is `{last}`")
    });
    let files = Others::read(files, Vec::new());
    let file = files
        .best()
        .map(|(file, it)| format!("the single backup {file} is of {}", it.time));
    (moments.into_iter().chain(file)).fold(error.into(), Failure::with_hint)
}
