//! Chooses among the states in a directory: the moments of a continuous backup, and single backups.
//!
//! The newest state is taken, unless the database seems to have lost data before it. The user must then name a state.
//! There are two signs of a loss: an earlier state has more than twice the keys, or the newest chain follows a gap in
//! which the database may have lost data. All functions block for the disk.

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

    /// Returns `None` if the state cannot be restored.
    fn count_keys(&self) -> Option<u64> {
        self.open().and_then(|mut it| it.count_keys()).ok()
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
            let files = single_backups(directory, warnings)?;
            let is_wanted = |it: &&State| matches!(wanted, Wanted::File(time) if time == it.time);
            return match files.iter().find(is_wanted) {
                Some(file) => Ok((file.open()?, file.clone())),
                None => newest(directory, &files, warnings),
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
    warnings: &mut Vec<String>,
) -> Result<(Origin, State), Failure> {
    let archive = Archive::new(directory);
    let (last, gaps) = match archive.find(Choice::Last) {
        Ok(last) => (Some(last), archive.gaps()?),
        Err(Error::Empty(_)) if !files.is_empty() => (None, None),
        Err(error) => return Err(with_alternatives(error, files)),
    };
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
    check_size(&mut origin, &newest, &earlier)?;
    warnings.extend(gaps.map(|gaps| check_gaps(&gaps, &newest)).transpose()?);
    Ok((origin, newest))
}

/// Fails if the `newest` state is damaged, or has lost most keys of the `earlier` ones, which are ordered newest first.
fn check_size(origin: &mut Origin, newest: &State, earlier: &[State]) -> Result<(), Failure> {
    if earlier.is_empty() {
        return Ok(());
    }
    let counted = || earlier.iter().filter_map(|it| Some((it, it.count_keys()?)));
    let keys = origin
        .count_keys()
        .map_err(|failure| match counted().next() {
            Some((state, _)) => failure.with_hint(format!("the next older state is `{state}`")),
            None => failure,
        })?;
    // The size of a file does not tell its number of keys.
    let counted: Vec<_> = counted().collect();
    let most = counted.iter().map(|(_, keys)| *keys).max().unwrap_or(0);
    let is_small = |keys: u64| keys * SHRINKAGE_MAX < most;
    if is_small(keys)
        && let Some((before, keys_before)) = counted.into_iter().find(|(_, keys)| !is_small(*keys))
    {
        let what = format!(
            "the newest state has {}, but that of {} has {}: the database may have lost its data in between",
            format_key_count(keys),
            before.time,
            format_key_count(keys_before)
        );
        let hint = format!(
            "for the earlier state, restore `{before}`; for the newest, restore `{newest}`"
        );
        return Err(Failure::refused(Refusal::ChoiceNeeded, what).with_hint(hint));
    }
    Ok(())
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
    let file = files.first();
    let file = file.map(|file| format!("the single backup {file} is of {}", file.time));
    (moments.into_iter().chain(file)).fold(error.into(), Failure::with_hint)
}
