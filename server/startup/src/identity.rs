//! The identity of a single server's data, by which followers and mirrors recognize it and notice its losses. All
//! functions block for the disk.
//!
//! A full disk must not prevent a start or a stop, so a failed write of a property is ignored. Followers and mirrors
//! then assume that data was lost, and keep their copies.

use std::iter;

use trandb_database::clock::new_epoch;
use trandb_storage::DataDir;

const ID_PROPERTY: &str = "database";

/// The property with the latest processes that have stopped cleanly, newest first.
pub(crate) const RUNS_PROPERTY: &str = "runs";
const RUNS_MAX: usize = 8;

fn parse(number: &str) -> Option<u64> {
    u64::from_str_radix(number, 16).ok()
}

/// Returns the id of the data. A directory gets it at its first start.
pub fn database_id(directory: &DataDir) -> u64 {
    directory
        .property(ID_PROPERTY)
        .as_deref()
        .and_then(parse)
        .unwrap_or_else(|| {
            let id = new_epoch();
            let _ = directory.set_property(ID_PROPERTY, &format!("{id:016x}"));
            id
        })
}

/// Returns a new id for this process, and then those of the latest processes that have stopped cleanly.
pub fn begin_run(directory: &DataDir) -> Vec<u64> {
    let earlier = directory.property(RUNS_PROPERTY).unwrap_or_default();
    iter::once(new_epoch())
        .chain(earlier.split(' ').filter_map(parse))
        .collect()
}

/// Records that all writes of this process are on the disk. `runs` is the result of [`begin_run`].
pub fn end_run(directory: &DataDir, runs: &[u64]) {
    let runs: Vec<_> = runs
        .iter()
        .take(RUNS_MAX)
        .map(|run| format!("{run:016x}"))
        .collect();
    let _ = directory.set_property(RUNS_PROPERTY, &runs.join(" "));
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use trandb_storage::disk::SimulatedDisk;

    use super::*;

    #[test]
    fn runs_are_the_latest_processes_that_have_stopped_cleanly() {
        let directory = DataDir::on_disk(Arc::new(SimulatedDisk::new(1))).expect("a directory");
        let mut stopped = Vec::new();
        for number in 0..20 {
            let runs = begin_run(&directory);
            assert_eq!(runs[1..], stopped[..stopped.len().min(RUNS_MAX)]);
            let crashes = number % 3 == 0;
            if !crashes {
                end_run(&directory, &runs);
                stopped.insert(0, runs[0]);
            }
        }
    }
}
