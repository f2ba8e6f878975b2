//! Measures whether the server has CPU time to spare.

use std::{fs::read_to_string, time::Duration};

use tokio::{runtime::RuntimeMetrics, time::Instant};
use trandb_database::usage::CpuLoad;

/// The share of their time from which threads or cores count as saturated.
const SATURATED: f64 = 0.85;

/// The use of one core from which the workers compete with other processes for busy cores.
const COMPETING_CORES: f64 = 0.25;

/// The use of one core below which the workers count as idle. It does not depend on their number, because a full log or
/// disk keeps only one of them busy, and only for part of its time.
const IDLE_CORES: f64 = 0.1;

/// The CPU time that has been used up to some moment.
#[derive(Debug, Clone, Copy)]
pub struct CpuSample {
    at: Instant,
    workers: u32,
    /// The time in which the runtime's workers had work.
    busy: Duration,
    /// The ticks of the cores on which this process may run. Only Linux reports them.
    cores: Option<CoreTicks>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct CoreTicks {
    total: f64,
    idle: f64,
}

impl CpuSample {
    /// Takes a sample now.
    pub fn take(runtime: &RuntimeMetrics) -> Self {
        let workers = runtime.num_workers();
        let files = read_to_string("/proc/self/status")
            .ok()
            .zip(read_to_string("/proc/stat").ok());
        Self {
            at: Instant::now(),
            workers: workers.try_into().unwrap_or(u32::MAX),
            busy: (0..workers)
                .map(|worker| runtime.worker_total_busy_duration(worker))
                .sum(),
            cores: files.and_then(|(status, stat)| core_ticks(&status, &stat)),
        }
    }

    /// The time since an `earlier` sample.
    pub fn since(&self, earlier: &Self) -> Duration {
        self.at - earlier.at
    }

    /// The load since an `earlier` sample.
    pub fn load_since(&self, earlier: &Self) -> CpuLoad {
        let busy_workers = self
            .busy
            .saturating_sub(earlier.busy)
            .div_duration_f64(self.since(earlier));
        let has_busy_cores = self.cores.zip(earlier.cores).is_some_and(|(now, then)| {
            now.idle - then.idle < (1.0 - SATURATED) * (now.total - then.total)
        });
        match busy_workers {
            ..IDLE_CORES => CpuLoad::Idle,
            COMPETING_CORES.. if has_busy_cores => CpuLoad::Saturated,
            busy if busy >= SATURATED * f64::from(self.workers) => CpuLoad::Saturated,
            _ => CpuLoad::Busy,
        }
    }
}

/// Adds up the lines of `/proc/stat` for the cores that `/proc/self/status` allows.
fn core_ticks(status: &str, stat: &str) -> Option<CoreTicks> {
    let list = status
        .lines()
        .find_map(|line| line.strip_prefix("Cpus_allowed_list:"))?;
    let allowed = list.trim().split(',').map(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        Some(first.parse::<u32>().ok()?..=last.parse().ok()?)
    });
    let allowed: Vec<_> = allowed.collect::<Option<_>>()?;
    let mut sum = CoreTicks::default();
    for (core, ticks) in stat
        .lines()
        .filter_map(|line| line.strip_prefix("cpu")?.split_once(' '))
    {
        if core
            .parse()
            .is_ok_and(|core| allowed.iter().any(|range| range.contains(&core)))
        {
            // The fourth and the fifth column are idle time. Those after the eighth repeat parts of others.
            let ticks = ticks
                .split_whitespace()
                .take(8)
                .filter_map(|ticks| ticks.parse::<f64>().ok());
            sum.total += ticks.clone().sum::<f64>();
            sum.idle += ticks.skip(3).take(2).sum::<f64>();
        }
    }
    Some(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_allowed_cores_count() {
        let stat = "cpu  9 9 9 9 9 9 9 9\ncpu0 1 0 1 3 1 0 0 1 5 5\ncpu1 9 9 9 9 9 9 9 9\ncpu2 2 0 0 1 0 0 0 0\nintr 4";
        assert_eq!(
            core_ticks("Cpus_allowed_list:\t0,2-3\n", stat),
            Some(CoreTicks {
                total: 10.0,
                idle: 5.0
            })
        );
    }

    #[test]
    fn busy_workers_or_busy_cores_saturate() {
        let start = CpuSample {
            at: Instant::now(),
            workers: 2,
            busy: Duration::from_secs(1),
            cores: Some(CoreTicks {
                total: 500.0,
                idle: 50.0,
            }),
        };
        for (busy_ms, idle, load) in [
            (190, 10.0, CpuLoad::Saturated),
            (150, 10.0, CpuLoad::Busy),
            (30, 1.0, CpuLoad::Saturated),
            (20, 0.0, CpuLoad::Busy),
            (11, 10.0, CpuLoad::Busy),
            (9, 0.0, CpuLoad::Idle),
        ] {
            let end = CpuSample {
                at: start.at + Duration::from_millis(100),
                busy: start.busy + Duration::from_millis(busy_ms),
                cores: Some(CoreTicks {
                    total: 520.0,
                    idle: 50.0 + idle,
                }),
                ..start
            };
            assert_eq!(end.load_since(&start), load, "{busy_ms}, {idle}");
        }
    }
}
