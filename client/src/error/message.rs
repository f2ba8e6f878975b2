//! The texts of errors.

use std::{borrow::Cow, fmt, time::Duration};

use trandb_common::{Outcome, Problem};

use super::{Error, Kind};
use crate::effect::Effect;

/// One sentence: what happened, the outcome of the write, and whether a retry is safe.
impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0.kind)?;
        if let Some(subject) = &self.0.subject {
            write!(f, "; it concerns the {subject}")?;
        }
        if let Some(failure) = &self.0.other_attempt {
            write!(f, "; another attempt got {failure}")?;
        }
        if self.0.attempts > 1 {
            write!(f, " (after {} attempts)", self.0.attempts)?;
        }
        f.write_str(self.advice())
    }
}

impl Error {
    fn advice(&self) -> &'static str {
        let success = matches!(self.0.kind, Kind::InvalidResponse { .. });
        match (self.0.effect, self.outcome(), self.may_be_sent_again()) {
            _ if self.0.attempts == 0 => "",
            _ if self.0.is_moment_lost => {
                "; the listing has lost its moment: begin it again, or set `consistent` to false"
            }
            (_, Outcome::Unknown, _) if self.0.is_cluster_change => {
                "; the change may have been made: check the cluster's status"
            }
            (_, _, true) if self.0.is_cluster_change => "; the request may be retried",
            // The server's detail says what was refused.
            _ if self.0.is_cluster_change => "",
            (Effect::Read, _, true) => "; the read may be retried",
            (Effect::Read, _, false) => "",
            (_, Outcome::NotCommitted, true) => "; the write did not happen and may be retried",
            (_, Outcome::NotCommitted, false) => "; the write did not happen",
            (_, Outcome::Unknown, true) => {
                "; the outcome of the write is unknown, and it may be retried under its id"
            }
            (_, Outcome::Unknown, false) if success => {
                "; if this response is from TranDB, the write happened: read the key before \
                 retrying"
            }
            (_, Outcome::Unknown, false) => {
                "; the outcome of the write is unknown: read the key before retrying"
            }
        }
    }
}

pub(super) fn describe(problem: &Problem) -> String {
    format!(
        "{} {}: {}",
        problem.status,
        printable(&problem.code),
        // The sentence continues after the detail.
        printable(&problem.detail).trim_end_matches('.')
    )
}

/// Rounds to milliseconds, and from a second on to tenths of a second.
pub(super) fn rounded(time: Duration) -> Duration {
    let step_ms = if time < Duration::from_secs(1) {
        1
    } else {
        100
    };
    let step = Duration::from_millis(step_ms);
    let steps = (time + step / 2).as_nanos() / step.as_nanos();
    step * u32::try_from(steps).unwrap_or(u32::MAX)
}

/// Escapes control characters, so that a response cannot manipulate a terminal.
fn printable(text: &str) -> Cow<'_, str> {
    if text.chars().any(char::is_control) {
        Cow::Owned(text.escape_debug().collect())
    } else {
        Cow::Borrowed(text)
    }
}
