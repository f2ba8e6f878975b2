//! The last line of a command that has read a whole backup.

use serde::Serialize;
use trandb_archive::{State, Time};
use trandb_backup::{Block, Contents};

use crate::{
    commands::following::future_warning,
    commands::is_lasting,
    failure::Failure,
    io::{
        print::as_json,
        progress::{self, KeyProgress, Totals},
    },
};

/// The facts that the last line of a command repeats as JSON.
#[derive(Serialize)]
pub(super) struct Notes {
    #[serde(skip)]
    json: bool,
    /// The file or archive that was chosen in a directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) from: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) warnings: Vec<String>,
}

#[derive(Serialize)]
struct Line<'a, T> {
    #[serde(flatten)]
    report: &'a T,
    #[serde(flatten)]
    notes: &'a Notes,
}

impl Notes {
    pub(super) fn new(json: bool, state: Option<&State>) -> Self {
        Self {
            json,
            from: state.map(|state| state.path.display().to_string()),
            warnings: Vec::new(),
        }
    }

    /// Prints a line, unless the output is JSON.
    pub(super) fn tell(&self, text: &str) {
        if !self.json {
            progress::tell(text);
        }
    }

    pub(super) fn warn(&mut self, warning: String) {
        self.tell(&format!("warning: {warning}"));
        self.warnings.push(warning);
    }

    /// Prints the last line about the data of `time`: the `text`, or the `report` as JSON.
    pub(super) fn finish(
        &mut self,
        time: Time,
        text: &str,
        report: &impl Serialize,
    ) -> Result<(), Failure> {
        if let Some(warning) = future_warning(time) {
            self.warn(warning);
        }
        self.tell(text);
        if self.json {
            progress::say(&as_json(&Line {
                report,
                notes: self,
            })?);
        }
        Ok(())
    }
}

#[derive(Serialize)]
pub(super) struct Summary {
    keys: u64,
    /// The time of the data.
    #[serde(skip)]
    pub(super) time: Time,
    #[serde(skip)]
    pub(super) contents: Contents,
    /// Whether a key [is lasting](is_lasting). Only a [`Tally`] knows that.
    #[serde(skip)]
    pub(super) has_lasting_data: bool,
    pub(super) taken_at: String,
    #[serde(flatten)]
    dry_run: Option<DryRun>,
    #[serde(flatten)]
    totals: Totals,
}

#[derive(Serialize)]
struct DryRun {
    dry_run: bool,
    /// The keys that an interrupted restore has written.
    present: u64,
}

/// The counts of the keys that were read, with their progress bar.
pub(super) struct Tally {
    progress: KeyProgress,
    contents: Contents,
    has_lasting_data: bool,
}

impl Tally {
    /// `value_bytes` is the size of all values, if it is known.
    pub(super) fn new(value_bytes: Option<u64>) -> Self {
        let (progress, contents) = (KeyProgress::new(value_bytes, false), Contents::default());
        Self {
            progress,
            contents,
            has_lasting_data: false,
        }
    }

    pub(super) fn add(&mut self, block: &Block) {
        self.contents.add(block);
        for (key, value, ttl) in block {
            self.has_lasting_data |= is_lasting(key, *ttl);
            self.progress.count_key(value.len() as u64);
            self.progress.advance_bar(value.len() as u64);
        }
    }

    /// Removes the progress bar.
    pub(super) fn summary(&self, taken_at: Time) -> Summary {
        self.progress.clear();
        Summary {
            has_lasting_data: self.has_lasting_data,
            ..Summary::new(self.contents.clone(), taken_at, self.progress.totals())
        }
    }
}

impl Summary {
    pub(super) fn new(contents: Contents, taken_at: Time, totals: Totals) -> Self {
        let time = Time(contents.time_ms(taken_at.0));
        Self {
            keys: contents.keys,
            time,
            contents,
            has_lasting_data: false,
            taken_at: humantime::format_rfc3339_seconds(time.into()).to_string(),
            dry_run: None,
            totals,
        }
    }

    /// Reports a restore that has written nothing. The database has `present` keys of the backup.
    pub(super) fn say_dry_run(mut self, present: u64, notes: &mut Notes) -> Result<(), Failure> {
        self.dry_run = Some(DryRun {
            dry_run: true,
            present,
        });
        let verb = match present {
            0 => "dry run: would restore".to_owned(),
            _ => format!(
                "dry run: would add {} to complete",
                progress::format_key_count(self.keys - present)
            ),
        };
        self.say(&verb, notes)
    }

    pub(super) fn say(&self, verb: &str, notes: &mut Notes) -> Result<(), Failure> {
        if self.contents.unfinished.is_some() {
            notes.warn("the backup lacks keys: its database was being restored, or was an incomplete mirror".to_owned());
        }
        let keys = progress::format_key_count(self.keys);
        let text = format!("{verb} {keys} as of {}: {}", self.taken_at, self.totals);
        notes.finish(self.time, &text, self)
    }
}
