//! The last line of a command that has read a whole backup.

use std::time::{Duration, UNIX_EPOCH};

use serde::Serialize;
use trandb_archive::{MirrorState, STATE_KEY, Time};
use trandb_backup::{Block, RESTORE_KEY};

use crate::{
    commands::following::future_warning,
    failure::Failure,
    io::{
        print::as_json,
        progress::{self, KeyProgress, Totals},
    },
};

/// The last millisecond of the year 9999, where RFC 3339 ends.
const TIME_MS_MAX: u64 = 253_402_300_799_999;

#[derive(Serialize)]
pub(super) struct Summary {
    keys: u64,
    #[serde(skip)]
    time: Time,
    #[serde(skip)]
    pub(super) contents: Contents,
    pub(super) taken_at: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) from: Option<String>,
    #[serde(flatten)]
    dry_run: Option<DryRun>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) warnings: Vec<String>,
    #[serde(flatten)]
    totals: Totals,
}

#[derive(Serialize)]
struct DryRun {
    dry_run: bool,
    /// The keys that an interrupted restore has written.
    present: u64,
}

/// The facts about a database that are derived from the keys of its backup.
#[derive(Default, Clone, Copy)]
pub(super) struct Contents {
    /// Whether the database had any keys besides the bookkeeping keys of restores and mirrors.
    has_data: bool,
    /// Whether a restore or a mirror had written only a part of the keys.
    lacks_keys: bool,
}

impl Contents {
    pub(super) fn add(&mut self, block: &Block) {
        for (key, value, _) in block {
            match key.as_str() {
                STATE_KEY => {
                    self.lacks_keys |= MirrorState::parse(value.as_bytes())
                        .is_some_and(|state| !state.is_consistent());
                }
                RESTORE_KEY => self.lacks_keys = true,
                _ => self.has_data = true,
            }
        }
    }
}

pub(super) fn count_block(progress: &mut KeyProgress, block: &Block) {
    for (_, value, _) in block {
        progress.count_key(value.len() as u64);
    }
}

impl Summary {
    /// Removes the progress bar, and takes over its counts.
    pub(super) fn new(progress: &KeyProgress, taken_at_ms: u64) -> Self {
        progress.clear();
        let time = UNIX_EPOCH + Duration::from_millis(taken_at_ms.min(TIME_MS_MAX));
        Self {
            keys: progress.keys(),
            time: Time(taken_at_ms),
            taken_at: humantime::format_rfc3339_seconds(time).to_string(),
            contents: Contents::default(),
            from: None,
            dry_run: None,
            warnings: Vec::new(),
            totals: progress.totals(),
        }
    }

    /// Whether the backup has keys, and was not taken during an unfinished restore or mirror copy.
    pub(super) fn is_worth_keeping(&self) -> bool {
        self.contents.has_data && !self.contents.lacks_keys
    }

    /// Reports a restore that has written nothing. The database has `present` keys of the backup.
    pub(super) fn say_dry_run(mut self, present: u64, json: bool) -> Result<(), Failure> {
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
        self.say(&verb, json)
    }

    pub(super) fn say(mut self, verb: &str, json: bool) -> Result<(), Failure> {
        // The time of a file is known only now. A restore from an archive has warned at its beginning.
        let time = self.time.to_string();
        let has_warned = self.warnings.iter().any(|it| it.starts_with(&time));
        let of_time = future_warning(self.time).filter(|_| !has_warned);
        let of_keys = self.contents.lacks_keys.then(|| {
            "the backup lacks keys: its database was being restored, or was a mirror with an incomplete copy".to_owned()
        });
        for warning in of_time.into_iter().chain(of_keys) {
            if !json {
                progress::say(format!("warning: {warning}\n").as_bytes());
            }
            self.warnings.push(warning);
        }
        let Self {
            keys,
            taken_at,
            totals,
            ..
        } = &self;
        let keys = progress::format_key_count(*keys);
        let line = if json {
            as_json(&self)?
        } else {
            format!("{verb} {keys} as of {taken_at}: {totals}\n").into_bytes()
        };
        progress::say(&line);
        Ok(())
    }
}
