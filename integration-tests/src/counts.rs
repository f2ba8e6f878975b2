//! Counters of operations and faults, for one run or many.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use serde::{Deserialize, Serialize};

/// Counters of one or more runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Number of runs.
    pub runs: u64,
    /// Number of runs without faults.
    pub fault_free_runs: u64,
    /// Operations by function and outcome: `put ok`, `delete refused`, `get unknown`.
    pub operations: BTreeMap<String, u64>,
    /// Injected faults by name.
    pub faults: BTreeMap<String, u64>,
    /// The [parts of the API](trandb_model::coverage) that programs have used.
    #[serde(default)]
    pub coverage: BTreeSet<String>,
}

impl Counts {
    /// Adds the counts of other runs.
    pub fn merge(&mut self, other: &Self) {
        self.runs += other.runs;
        self.fault_free_runs += other.fault_free_runs;
        add(&mut self.operations, &other.operations);
        add(&mut self.faults, &other.faults);
        self.coverage.extend(other.coverage.iter().cloned());
    }

    /// Total number of operations.
    pub fn operations(&self) -> u64 {
        self.operations.values().sum()
    }
}

fn add(sums: &mut BTreeMap<String, u64>, more: &BTreeMap<String, u64>) {
    for (name, count) in more {
        *sums.entry(name.clone()).or_default() += count;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (runs, calm) = (self.runs, self.fault_free_runs);
        writeln!(
            f,
            "{runs} runs ({calm} without faults), {} operations",
            self.operations()
        )?;
        for (title, counts) in [("operations", &self.operations), ("faults", &self.faults)] {
            let counts: Vec<String> = counts
                .iter()
                .map(|(name, count)| format!("{name} {count}"))
                .collect();
            writeln!(f, "  {title}: {}", counts.join(", "))?;
        }
        Ok(())
    }
}

/// Thread-safe counter of injected faults, and of the parts of the API that were used. Clones share the counts.
#[derive(Debug, Clone, Default)]
pub struct Tally(Arc<Mutex<Counts>>);

impl Tally {
    /// Counts a fault.
    pub fn count(&self, fault: &str) {
        let faults = &mut self.lock().faults;
        match faults.get_mut(fault) {
            Some(count) => *count += 1,
            None => {
                faults.insert(fault.to_owned(), 1);
            }
        }
    }

    /// Notes parts of the API.
    pub fn cover(&self, parts: impl IntoIterator<Item = String>) {
        self.lock().coverage.extend(parts);
    }

    /// Returns the counts of the faults so far.
    pub fn counts(&self) -> BTreeMap<String, u64> {
        self.lock().faults.clone()
    }

    /// Returns the parts of the API so far.
    pub fn coverage(&self) -> BTreeSet<String> {
        self.lock().coverage.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
