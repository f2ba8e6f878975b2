//! The order in which commands lose their space in the log of a full disk.
//!
//! | commands | are refused | until |
//! |---|---|---|
//! | writes of values | while the disk is [full](Journal::is_disk_full) | space is freed, or keys are deleted |
//! | deletes and other requests of clients | in the last 16th of a segment | a snapshot frees an older segment |
//! | upkeep: ends of transactions, expiry, renewals, backups, change logs | in the last 32nd | the same |
//!
//! The rest is for the entries of other leaders, and for elections. The journal holds the space for
//! those snapshots ([`Journal::hold_reserve`]), so only values are ever refused for long.

use trandb_engine::{Command, SessionStep, Shard};
use trandb_storage::{DiskFull, Journal};

/// The part of a segment that writes of values leave, even before the disk is known to be full.
pub const VALUE_RESERVE_DIVISOR: u64 = 8;

/// The part that the other requests of clients leave, for upkeep.
pub const REQUEST_RESERVE_DIVISOR: u64 = 16;

/// The part that upkeep leaves, for the entries of other leaders.
pub const UPKEEP_RESERVE_DIVISOR: u64 = 32;

/// Returns the divisor of a segment that gives the part of the log which `command` must leave.
///
/// # Errors
///
/// The command writes a value, and the disk is full.
pub fn reserve_divisor(journal: &Journal, command: &Command) -> Result<u64, DiskFull> {
    if Shard::writes_values(command) {
        return if journal.is_disk_full() {
            Err(DiskFull)
        } else {
            Ok(VALUE_RESERVE_DIVISOR)
        };
    }
    // The commands of a refused batch are sent again one by one.
    let is_request = match command.unstamped() {
        Command::Prepare(_) | Command::Commit(_) | Command::Enqueue { .. } | Command::Batch(_) => {
            true
        }
        Command::View(it) => it.step.locked_prefix().is_some() && !it.view.is_of_backup(),
        Command::Session(session) => matches!(
            session.step,
            SessionStep::Open(_) | SessionStep::OpenLocal(_)
        ),
        command => command.key().is_some(),
    };
    Ok(if is_request {
        REQUEST_RESERVE_DIVISOR
    } else {
        UPKEEP_RESERVE_DIVISOR
    })
}
