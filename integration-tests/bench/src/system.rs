//! The system calls that only Linux has. `system_unsupported.rs` replaces this module elsewhere.

use std::{fs::File, path::Path};

use nix::{
    fcntl::{PosixFadviseAdvice, posix_fadvise},
    sched::{CpuSet, sched_setaffinity},
    sys::resource::UsageWho,
    unistd::Pid,
};

/// The scope of `getrusage` for the calling thread.
pub(crate) const THREAD_USAGE: UsageWho = UsageWho::RUSAGE_THREAD;

/// Restricts the calling thread to `cores`.
pub(crate) fn set_affinity(cores: &[usize]) -> anyhow::Result<()> {
    let mut set = CpuSet::new();
    for &core in cores {
        set.set(core)?;
    }
    Ok(sched_setaffinity(Pid::from_raw(0), &set)?)
}

/// Drops a file from the page cache.
pub(crate) fn evict_file(path: &Path) -> anyhow::Result<()> {
    let advice = PosixFadviseAdvice::POSIX_FADV_DONTNEED;
    Ok(posix_fadvise(File::open(path)?, 0, 0, advice)?)
}

/// Returns whether the file system of a canonical path is in memory.
pub(crate) fn is_in_memory(path: &Path) -> anyhow::Result<bool> {
    let mount = procfs::process::Process::myself()?
        .mountinfo()?
        .into_iter()
        .filter(|mount| path.starts_with(&mount.mount_point))
        .max_by_key(|mount| mount.mount_point.as_os_str().len());
    Ok(mount.is_some_and(|mount| matches!(mount.fs_type.as_str(), "tmpfs" | "ramfs")))
}
