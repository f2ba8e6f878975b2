//! Measures the memory of the process, and returns freed memory to the system. Both work only on Linux.
//!
//! glibc has an arena for each thread, and keeps freed memory in the arena that it came from. One thread loads a
//! replica, and others overwrite its values, or the other way round. The process then holds its data twice.
//!
//! A *trim* releases the free pages of all arenas. It locks each arena meanwhile, so a process with room to spare is
//! never trimmed.

mod allocator;
mod cgroup;
mod monitor;

pub use monitor::Marks;

/// The ends of all arenas together may keep this fraction of the ceiling.
const KEPT_DIVISOR: u64 = 64;

/// The threads beside the workers, above all those of the disk.
const OTHER_THREADS: u64 = 8;

/// Returns the lowest memory limit of this process's control group and its ancestors, in bytes.
pub fn group_limit() -> Option<u64> {
    cgroup::limited_groups()
        .iter()
        .map(cgroup::Group::limit)
        .min()
}

/// Whether the system reports the memory that this process uses.
#[must_use]
pub fn can_measure() -> bool {
    monitor::resident_bytes().is_some() || group_limit().is_some()
}

/// Starts a thread that passes the memory in use to `record`, and trims the heap. The thread measures more often near
/// the ceiling. The process has this many worker `threads`.
///
/// # Errors
///
/// Fails if the thread cannot be started.
pub fn monitor(
    marks: Marks,
    threads: usize,
    record: impl Fn(u64) + Send + 'static,
) -> std::io::Result<()> {
    allocator::release_from(marks.ceiling / KEPT_DIVISOR / (threads as u64 + OTHER_THREADS));
    let monitor = monitor::Monitor::new(marks, cgroup::limited_groups());
    let thread = std::thread::Builder::new().name("heap".into());
    thread.spawn(move || monitor.run(&record)).map(drop)
}
