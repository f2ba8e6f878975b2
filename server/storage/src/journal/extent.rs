//! The extent of the log, as `FORMAT` records it. Segments alone cannot show that their end is missing.
//!
//! Each property is a lower bound, and a log only grows. So a property stays true if a shortage prevents its update, or
//! if an earlier release continues the log.

use std::io;

use super::reader::segment_name;
use crate::{DataDir, OpenError, disk::is_shortage};

/// The property of a directory whose log has a durable segment. Earlier releases know only this property.
pub(super) const LOG: &str = "log";
pub(super) const LOG_BEGUN: &str = "begun";

/// The number of the newest segment. It is recorded before that segment gets a record.
pub(super) const LAST_SEGMENT: &str = "last-segment";

/// A position up to which the log is durable. It is recorded once a second, and at a clean stop.
pub(super) const LOG_END: &str = "log-end";

/// Records a bound durably, unless space or a file descriptor is lacking. Blocks for the disk.
pub(super) fn record(directory: &DataDir, name: &str, bound: u64) -> io::Result<()> {
    match directory.set_property(name, &bound.to_string()) {
        Err(error) if is_shortage(&error) => Ok(()),
        recorded => recorded,
    }
}

/// Checks a log whose newest segment has the number `last_segment`, and whose records end at `end`.
pub(super) fn check(directory: &DataDir, last_segment: u64, end: u64) -> Result<(), OpenError> {
    let bound = |name| directory.property(name).and_then(|it| it.parse().ok());
    let has_begun = directory.property(LOG).is_some();
    let recorded = bound(LAST_SEGMENT).unwrap_or(has_begun.into());
    if last_segment < recorded {
        return Err(OpenError::Missing {
            path: directory.disk().path(&segment_name(recorded)),
            detail: "the log has reached that segment".to_owned(),
        });
    }
    match bound(LOG_END) {
        Some(recorded) if end < recorded => Err(OpenError::Missing {
            path: format!("the end of {}", directory.disk().path("log")),
            detail: format!(
                "{recorded} bytes of records were durable, and the last {} of them are unreadable",
                recorded - end
            ),
        }),
        _ => Ok(()),
    }
}
