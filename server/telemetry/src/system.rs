//! The memory of the machine, and the resources that this process uses.

use std::time::Duration;

use sysinfo::{ProcessRefreshKind, ProcessesToUpdate};

/// Returns the memory available to this process in bytes: the minimum of the machine's memory and
/// the limits of its control group and that group's ancestors.
///
/// # Errors
///
/// Fails if the system does not report its memory.
pub fn total_memory() -> anyhow::Result<u64> {
    let mut system = sysinfo::System::new()?;
    system.refresh_memory();
    let total = system
        .total_memory()
        .min(trandb_heap::group_limit().unwrap_or(u64::MAX));
    anyhow::ensure!(
        total > 0,
        "the system does not report its memory: set --memory-limit to a size in bytes"
    );
    Ok(total)
}

/// The resources used by this process.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ProcessUsage {
    pub(crate) resident_bytes: u64,
    /// Total CPU time of all threads since the start.
    pub(crate) cpu: Duration,
}

/// Returns the resources used by this process, if the system reports them.
pub(crate) fn process_usage() -> Option<ProcessUsage> {
    let process = sysinfo::get_current_pid().ok()?;
    let mut system = sysinfo::System::new().ok()?;
    system.refresh_processes_specifics(
        ProcessesToUpdate::Some(&[process]),
        false,
        ProcessRefreshKind::nothing()
            .with_memory()
            .with_cpu()
            .without_tasks(),
    );
    let process = system.process(process)?;
    Some(ProcessUsage {
        resident_bytes: process.memory(),
        cpu: Duration::from_millis(process.accumulated_cpu_time()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn total_memory_is_detected() {
        assert!(total_memory().expect("known") > 16 << 20);
    }
}
