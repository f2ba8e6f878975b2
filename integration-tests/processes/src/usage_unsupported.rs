//! Memory and CPU time of a running process, on a system without Linux's `/proc`. Every function fails.

use std::{io, time::Duration};

use nix::unistd::Pid;

/// Fails: only Linux reports the resident memory.
pub fn resident_bytes(_: Pid) -> io::Result<u64> {
    Err(unsupported())
}

/// Fails: only Linux reports the peak resident memory.
pub fn peak_resident_bytes(_: Pid) -> io::Result<u64> {
    Err(unsupported())
}

/// Fails: only Linux resets the peak resident memory.
pub fn reset_peak_resident_bytes(_: Pid) -> io::Result<()> {
    Err(unsupported())
}

/// Fails: only Linux reports the CPU time of a process.
pub fn cpu_time(_: Pid) -> io::Result<Duration> {
    Err(unsupported())
}

/// Fails: only Linux reports the CPU time of the machine.
pub fn machine_cpu_time() -> io::Result<Duration> {
    Err(unsupported())
}

fn unsupported() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, "this measurement needs Linux")
}
