//! What the runs have done, by kind.

use std::{cell::RefCell, collections::BTreeMap, fmt};

use crate::schedule::{Disaster, Fault};

/// The counts of all runs, by category and kind.
pub(crate) struct Tally(RefCell<BTreeMap<(&'static str, String), u64>>);

impl Tally {
    /// Creates a tally that also shows the faults that never occur.
    pub(crate) fn new() -> Self {
        let kinds = Fault::KINDS.into_iter().chain(Disaster::KINDS);
        let zeros = kinds.map(|kind| (("fault", kind.to_owned()), 0));
        Self(RefCell::new(zeros.collect()))
    }

    pub(crate) fn count_fault(&self, kind: &str) {
        self.add("fault", kind, 1);
    }

    /// Counts operations that have succeeded.
    pub(crate) fn count_operations(&self, kind: &str, count: u64) {
        self.add("operations", kind, count);
    }

    /// Counts operations that have not succeeded.
    pub(crate) fn count_failures(&self, kind: &str, count: u64) {
        self.add("failures", kind, count);
    }

    fn add(&self, category: &'static str, kind: &str, count: u64) {
        let mut counts = self.0.borrow_mut();
        *counts.entry((category, kind.to_owned())).or_default() += count;
    }
}

/// Formats the lines that `just soak` reads.
impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for ((category, kind), count) in self.0.borrow().iter() {
            writeln!(f, "{category} {kind} {count}")?;
        }
        Ok(())
    }
}
