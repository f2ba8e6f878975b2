//! What the runs have done, by kind.

use std::{cell::RefCell, collections::BTreeMap, fmt};

use crate::schedule::{Disaster, Fault};

/// The counts of all runs.
#[derive(Default)]
pub(crate) struct Tally {
    faults: RefCell<BTreeMap<&'static str, u64>>,
    operations: RefCell<BTreeMap<String, u64>>,
}

impl Tally {
    pub(crate) fn count_fault(&self, kind: &'static str) {
        *self.faults.borrow_mut().entry(kind).or_default() += 1;
    }

    pub(crate) fn count_operations(&self, kind: &str, count: u64) {
        let mut operations = self.operations.borrow_mut();
        *operations.entry(kind.to_owned()).or_default() += count;
    }
}

/// Formats the lines that `just soak` reads.
impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for kind in Fault::KINDS.into_iter().chain(Disaster::KINDS) {
            let count = self.faults.borrow().get(kind).copied().unwrap_or_default();
            writeln!(f, "fault {kind} {count}")?;
        }
        for (kind, count) in self.operations.borrow().iter() {
            writeln!(f, "operations {kind} {count}")?;
        }
        Ok(())
    }
}
