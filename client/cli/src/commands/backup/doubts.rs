//! The doubts that the newest state of a directory is the one that the user wants.
//!
//! | doubt | why |
//! |---|---|
//! | Another state has more than twice the keys. | The database may have lost its data. |
//! | Something else may be a backup, but was not read. | It may be newer or larger. |
//! | Another state [ranks](rank) higher by its contents. | The date of a file can mislead. |
//!
//! All functions block for the disk.

use std::cmp::Reverse;

use trandb_archive::Time;

use super::{
    origin::{Contents, Origin},
    state::State,
};
use crate::{
    failure::{Failure, Refusal},
    io::progress::format_key_count,
};

/// The factor by which an earlier state may have more keys than the newest. Regular backups are pruned by the same.
const SHRINKAGE_MAX: u64 = 2;

/// The states beside the newest.
pub(super) struct Others<'a> {
    /// The highest rank comes first.
    read: Vec<(&'a State, Contents)>,
    /// The reasons why the rest was not read.
    unread: Vec<String>,
    now: Time,
}

/// Whole data comes before incomplete data, data of the past before data of the future, and newer before older.
fn rank(contents: Contents, now: Time) -> (bool, bool, Time) {
    (
        contents.is_whole,
        !contents.time.is_ahead_of(now),
        contents.time,
    )
}

impl<'a> Others<'a> {
    /// Reads all keys of the `states`, since the size of a file does not tell their number.
    pub(super) fn read(states: &'a [State], mut unread: Vec<String>) -> Self {
        let (mut read, now) = (Vec::new(), Time::now());
        for state in states {
            match state.open().and_then(|mut origin| origin.contents()) {
                Ok(contents) => read.push((state, contents)),
                Err(failure) => unread.push(failure.summary()),
            }
        }
        read.sort_by_key(|(_, contents)| Reverse(rank(*contents, now)));
        Self { read, unread, now }
    }

    fn is_small(&self, contents: Contents) -> bool {
        let dwarfs = |(_, other): &(_, Contents)| contents.keys * SHRINKAGE_MAX < other.keys;
        self.read.iter().any(dwarfs)
    }

    /// The state of the highest rank that has not lost most keys.
    pub(super) fn best(&self) -> Option<(&'a State, Contents)> {
        self.read
            .iter()
            .copied()
            .find(|(_, it)| !self.is_small(*it))
    }
}

/// Fails if the `newest` state is damaged, or if the `others` cast doubt on it.
pub(super) fn check(
    origin: &mut Origin,
    newest: &State,
    others: &Others<'_>,
) -> Result<(), Failure> {
    let best = others.best();
    let own = origin.contents().map_err(|failure| {
        let hint = best.map(|(state, _)| format!("the best older state is `{state}`"));
        hint.into_iter().fold(failure, Failure::with_hint)
    })?;
    let size = format!("the newest state has {}", format_key_count(own.keys));
    let outranks = |(_, it): &(&State, Contents)| rank(*it, others.now) > rank(own, others.now);
    let (what, other) = match (
        best,
        others.unread.first(),
        others.read.iter().copied().find(outranks),
    ) {
        (Some((state, it)), ..) if others.is_small(own) => {
            let (time, keys) = (it.time, format_key_count(it.keys));
            let what = format!(
                "{size}, but that of {time} has {keys}: the database may have lost its data in between"
            );
            (what, Some(state))
        }
        (_, Some(cause), _) => {
            let what = format!(
                "{size}, but another backup was not read, and may be newer or larger: {cause}"
            );
            (what, None)
        }
        (.., Some((state, it))) => {
            let flaw = match rank(own, others.now) {
                (false, ..) => "is the copy of an incomplete database".to_owned(),
                (_, false, time) => format!("is dated {time}, in the future"),
                (.., time) => format!("has the data of {time}"),
            };
            let what = format!(
                "the newest state {flaw}, but another has {} of {}",
                format_key_count(it.keys),
                it.time
            );
            (what, Some(state))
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
