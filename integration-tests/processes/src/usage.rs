//! Memory and CPU time of a running process, from `/proc`.

use std::{fs, io, time::Duration};

use nix::unistd::Pid;
use procfs::{
    CurrentSI as _, KernelStats,
    process::{ClearRefs, Process},
};

/// Returns the resident memory in bytes.
pub fn resident_bytes(pid: Pid) -> io::Result<u64> {
    status_bytes(pid, "VmRSS:")
}

/// Returns the peak resident memory in bytes, since the start or [`reset_peak_resident_bytes`].
pub fn peak_resident_bytes(pid: Pid) -> io::Result<u64> {
    status_bytes(pid, "VmHWM:")
}

/// Lowers the peak to the current resident memory.
pub fn reset_peak_resident_bytes(pid: Pid) -> io::Result<()> {
    Process::new(pid.as_raw())
        .and_then(|process| process.clear_refs(ClearRefs::PeakRSS))
        .map_err(io::Error::other)
}

/// Returns the CPU time used by all threads of a process.
pub fn cpu_time(pid: Pid) -> io::Result<Duration> {
    let stat = Process::new(pid.as_raw()).and_then(|process| process.stat());
    let stat = stat.map_err(io::Error::other)?;
    ticks_to_duration(stat.utime + stat.stime)
}

/// Returns the CPU time used by all processes of the machine.
pub fn machine_cpu_time() -> io::Result<Duration> {
    let total = KernelStats::current().map_err(io::Error::other)?.total;
    let irq = total.irq.unwrap_or_default() + total.softirq.unwrap_or_default();
    ticks_to_duration(total.user + total.nice + total.system + irq)
}

fn status_bytes(pid: Pid, field: &str) -> io::Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let value = status.lines().find_map(|line| line.strip_prefix(field));
    let kibibytes = value.and_then(|value| value.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    let missing = || io::Error::other(format!("process {pid} reports no {field}"));
    Ok(kibibytes.ok_or_else(missing)? * 1024)
}

fn ticks_to_duration(ticks: u64) -> io::Result<Duration> {
    let micros = (ticks * 1_000_000).checked_div(procfs::ticks_per_second());
    let micros = micros.ok_or_else(|| io::Error::other("the system reports 0 ticks per second"))?;
    Ok(Duration::from_micros(micros))
}

#[cfg(test)]
mod tests {
    use std::{process::Command, time::Instant};

    use super::*;
    use crate::ChildProcess;

    #[test]
    fn cpu_time_is_measured() {
        let mut command = Command::new("sh");
        let mut child = ChildProcess::spawn(command.args(["-c", "while :; do :; done"])).unwrap();
        let machine_before = machine_cpu_time().unwrap();
        let start = Instant::now();
        while cpu_time(child.pid()).unwrap() < Duration::from_millis(50) {
            assert!(
                start.elapsed() < Duration::from_mins(1),
                "50 ms of CPU time are never reached"
            );
            assert_eq!(child.wait_timeout(Duration::from_millis(20)).unwrap(), None);
        }
        assert!(machine_cpu_time().unwrap() > machine_before);
    }
}
