//! The replacement of `system.rs` on other systems than Linux. The crate compiles and is tested there, but its
//! comparisons fail.

use std::path::Path;

use anyhow::bail;
use nix::sys::resource::UsageWho;

const NEEDS_LINUX: &str = "this measurement needs Linux";

/// The whole process, since `getrusage` knows no threads.
pub(crate) const THREAD_USAGE: UsageWho = UsageWho::RUSAGE_SELF;

pub(crate) fn set_affinity(_: &[usize]) -> anyhow::Result<()> {
    bail!(NEEDS_LINUX)
}

pub(crate) fn evict_file(_: &Path) -> anyhow::Result<()> {
    bail!(NEEDS_LINUX)
}

pub(crate) fn is_in_memory(_: &Path) -> anyhow::Result<bool> {
    bail!(NEEDS_LINUX)
}
