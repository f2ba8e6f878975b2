//! The work that simulated runs get done, and its cost in CPU time.

use std::{fmt, fs, time::Duration};

use super::run::Outcome;

/// The sums of some runs on the calling thread.
pub(super) struct Throughput {
    runs: u32,
    simulated: Duration,
    operations: usize,
    cpu_time_at_start: Option<Duration>,
}

impl Throughput {
    pub(super) fn start() -> Self {
        Self {
            runs: 0,
            simulated: Duration::ZERO,
            operations: 0,
            cpu_time_at_start: cpu_time(),
        }
    }

    pub(super) fn add(&mut self, outcome: &Outcome) {
        self.runs += 1;
        self.simulated += outcome.duration;
        self.operations += outcome.counts.operations();
    }
}

impl fmt::Display for Throughput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (runs, operations) = (self.runs, self.operations);
        let simulated = self.simulated.as_secs_f64();
        write!(
            f,
            "{runs} runs, {simulated:.0} s of simulated time, {operations} operations"
        )?;
        let Some((start, end)) = self.cpu_time_at_start.zip(cpu_time()) else {
            return Ok(());
        };
        let cpu = end.saturating_sub(start).as_secs_f64();
        write!(
            f,
            " in {cpu:.1} s of CPU time: {:.0} runs a minute, {:.0} simulated hours an hour",
            f64::from(runs) * 60.0 / cpu,
            simulated / cpu
        )
    }
}

/// The user and system time of the calling thread. Only Linux reports it.
fn cpu_time() -> Option<Duration> {
    let statistics = fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    let nanoseconds = statistics.split(' ').next()?.parse().ok()?;
    Some(Duration::from_nanos(nanoseconds))
}
