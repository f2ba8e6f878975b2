//! A server under callgrind, and the totals of its profile.

use std::{path::Path, process::Command, time::Duration};

use anyhow::{Context as _, ensure};
use tempfile::NamedTempFile;
use trandb_processes::free_address;

use crate::{
    cluster::http_get,
    process::{CLIENT_CORE, Process},
};

const START_TIMEOUT: Duration = Duration::from_mins(3);

/// The functions of glibc with which Rust allocates.
const ALLOCATORS: [&str; 4] = ["malloc", "calloc", "realloc", "posix_memalign"];

/// The work of a process from its start to its exit.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Totals {
    /// Instructions in user space.
    pub(super) instructions: u64,
    pub(super) allocations: u64,
}

/// A running server under callgrind.
pub(super) struct ProfiledServer {
    pub(super) process: Process,
    profile: NamedTempFile,
}

impl ProfiledServer {
    /// Starts the server, and waits for its first response.
    ///
    /// The server shares the generator's core as a batch task, whose wake-up never preempts the generator. So it finds
    /// requests on nearly all connections at each wake-up, however slow the generator is.
    pub(super) fn start(valgrind: &Path, server: &Path) -> anyhow::Result<Self> {
        let (profile, address) = (NamedTempFile::new()?, free_address());
        let mut command = Command::new("chrt");
        command
            .args(["--batch", "0"])
            .arg(valgrind)
            .args([
                "--tool=callgrind",
                "--compress-strings=no",
                "--separate-recs=1",
            ])
            .arg(format!("--callgrind-out-file={}", profile.path().display()))
            .arg(server)
            // The defaults of these flags depend on the machine.
            .args(["--threads=1", "--memory-limit=1GiB"])
            .args(["--in-memory", "--listen", &address.to_string()]);
        let mut process = Process::spawn(&[CLIENT_CORE], "callgrind", command, address)?;
        process.wait_until_ready(START_TIMEOUT, || http_get(address, "/readyz"))?;
        Ok(Self { process, profile })
    }

    /// Stops the server, and returns its profile.
    pub(super) fn stop(self) -> anyhow::Result<String> {
        self.process.stop()?;
        Ok(std::fs::read_to_string(self.profile.path())?)
    }
}

impl Totals {
    /// Parses a profile. A call from one allocator to another counts as no further allocation.
    pub(super) fn parse(profile: &str) -> anyhow::Result<Self> {
        let (mut function, mut callee, mut instructions, mut allocations) = ("", "", None, 0);
        for line in profile.lines() {
            match line.split_once(['=', ':']) {
                Some(("fn", name)) => function = name,
                Some(("cfn", name)) => callee = name,
                Some(("calls", rest))
                    if ALLOCATORS.contains(&callee) && !ALLOCATORS.contains(&function) =>
                {
                    allocations += rest.split(' ').next().unwrap_or_default().parse::<u64>()?;
                }
                Some(("totals", total)) => instructions = Some(total.trim().parse()?),
                _ => {}
            }
        }
        let instructions = instructions.context("callgrind's profile has no total")?;
        ensure!(
            allocations > 0,
            "callgrind saw no call of malloc: the server needs its symbols"
        );
        Ok(Self {
            instructions,
            allocations,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instructions_and_outermost_allocations_are_counted() {
        let profile = "summary: 12\nfn=a::b\ncfn=malloc\ncalls=3 0\n0 9\ncfn=free\ncalls=50 0\n\
                       cfn=realloc\ncalls=4 0\nfn=realloc\ncfn=malloc\ncalls=2 0\ntotals: 123\n";
        let totals = Totals::parse(profile).unwrap();
        assert_eq!((totals.instructions, totals.allocations), (123, 7));
        assert!(Totals::parse(&profile.replace("totals", "x")).is_err());
        assert!(Totals::parse(&profile.replace("alloc", "x")).is_err());
    }
}
