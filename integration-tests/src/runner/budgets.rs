//! The invariant of a node's memory: each budget holds at every moment.

use trandb_common::limits::RETAINED_RESULT_BYTES_MAX;
use trandb_database::memory::MemoryReport;

use crate::{programs::Feature, scenario::Scenario};

/// The largest outcome of a run without large values, in bytes.
const SMALL_OUTCOME_BYTES: u64 = 2 * 1024;

/// The tally of a run in which a budget for outcomes was full.
pub const OUTCOMES_FULL: &str = "outcomes full";

/// Checks the figures of a node with `shards` shards.
///
/// # Errors
///
/// The budget that is exceeded.
pub(super) fn check(memory: &MemoryReport, shards: u16, scenario: &Scenario) -> Result<(), String> {
    let is_small = scenario.program.as_ref().is_some_and(|program| {
        !program.has(Feature::LargeValues) && !program.has(Feature::ManyKeys)
    });
    let largest_outcome = SMALL_OUTCOME_BYTES
        + if is_small {
            0
        } else {
            RETAINED_RESULT_BYTES_MAX
        };
    // Each shard has its share beside a full budget, and its last outcome may exceed that share.
    let outcomes_max = 2 * memory.outcomes_max() + u64::from(shards) * largest_outcome;
    let used = memory.used;
    for (what, bytes, bound) in [
        ("outcomes", used.outcomes, outcomes_max),
        ("old values", used.old_values, 2 * memory.old_values_max()),
        (
            "all records",
            used.outcomes + used.aborts + used.short_lived + used.finalized,
            used.stored,
        ),
    ] {
        if bytes > bound {
            return Err(format!("{what} take more than {bound} bytes: {memory:?}"));
        }
    }
    Ok(())
}
