//! Measures the memory in use, and decides when to trim.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use crate::{allocator, cgroup::Group};

/// The growth that causes a trim is the mark for trims divided by this number, and at least [`STEP_BYTES_MIN`].
const STEP_DIVISOR: u64 = 16;
const STEP_BYTES_MIN: u64 = 4 << 20;

/// The fastest growth that is expected. It sets the time until the next measurement.
const GROWTH_BYTES_PER_MS: u64 = 2 << 20;
const INTERVAL_MIN: Duration = Duration::from_millis(3);
const INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The pause after a trim, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 4;

/// The same for a process that is short of memory and has not grown, with its minimum.
const ROUTINE_PAUSE_FACTOR: u32 = 30;
const ROUTINE_PAUSE_MIN: Duration = Duration::from_millis(100);

/// The amounts of memory at which the monitor acts, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Marks {
    /// The limit of stored data. Growth beyond it causes a trim.
    pub data_limit: u64,
    /// The memory from which the heap is trimmed regularly.
    pub shortage: u64,
    /// The memory at which the measurements are most frequent.
    pub ceiling: u64,
    /// The memory at which the kernel would end the process.
    pub total: u64,
}

pub(crate) struct Monitor {
    marks: Marks,
    groups: Vec<Group>,
    /// The least memory since the last trim, in bytes. A further trim would not get below it.
    least_used: u64,
    /// The end and the duration of the last trim.
    last_trim: Option<(Instant, Duration)>,
}

impl Monitor {
    pub(crate) fn new(marks: Marks, groups: Vec<Group>) -> Self {
        Self {
            marks,
            groups,
            least_used: 0,
            last_trim: None,
        }
    }

    #[expect(clippy::disallowed_methods, reason = "a thread of its own")]
    pub(crate) fn run(mut self, record: &impl Fn(u64)) -> ! {
        loop {
            let used = self.check(record);
            let room = self
                .marks
                .ceiling
                .min(self.trim_threshold())
                .saturating_sub(used);
            sleep(
                Duration::from_millis(room / GROWTH_BYTES_PER_MS).clamp(INTERVAL_MIN, INTERVAL_MAX),
            );
        }
    }

    /// Records the memory in use and returns it. Trims first if that is due, so that free pages cause no shedding.
    fn check(&mut self, record: &impl Fn(u64)) -> u64 {
        let mut used = self.measure();
        self.least_used = self.least_used.min(used);
        if self.is_trim_due(used) {
            if used >= self.marks.ceiling {
                // The refusals must not wait for the trim.
                record(used);
            }
            if used >= self.marks.shortage - self.marks.shortage / 4 {
                allocator::release_from(0);
            }
            let start = Instant::now();
            allocator::trim();
            self.last_trim = Some((Instant::now(), start.elapsed()));
            used = self.measure();
            self.least_used = used;
        }
        record(used);
        used
    }

    fn trim_threshold(&self) -> u64 {
        let mark = self
            .marks
            .data_limit
            .min(self.marks.shortage - self.marks.shortage / 8);
        mark.max(self.least_used)
            .saturating_add(STEP_BYTES_MIN.max(mark / STEP_DIVISOR))
    }

    fn is_trim_due(&self, used: u64) -> bool {
        let has_paused = |factor: u32, least: Duration| {
            self.last_trim
                .is_none_or(|(end, took)| end.elapsed() >= least.max(took * factor))
        };
        (used > self.trim_threshold() && has_paused(PAUSE_FACTOR, Duration::ZERO))
            || (used >= self.marks.shortage && has_paused(ROUTINE_PAUSE_FACTOR, ROUTINE_PAUSE_MIN))
    }

    /// The memory of this process, or more if a control group has less room left than that figure implies.
    fn measure(&self) -> u64 {
        let of_groups = self.groups.iter().filter_map(Group::free_bytes);
        let of_groups = of_groups.map(|free| self.marks.total.saturating_sub(free));
        of_groups.chain(resident_bytes()).max().unwrap_or(0)
    }
}

/// The resident memory without the program's own file. The sandbox gVisor reports only the sum with that file.
pub(crate) fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let (_, rest) = (status.split_once("RssAnon:")).or_else(|| status.split_once("VmRSS:"))?;
    let kibibytes: u64 = rest.split_whitespace().next()?.parse().ok()?;
    Some(kibibytes << 10)
}

#[cfg(all(test, target_os = "linux", target_env = "gnu"))]
mod tests {
    use std::hint::black_box;

    use super::*;

    /// Frees 64 MiB, except for the returned values, which keep glibc from releasing the rest.
    fn leave_gaps() -> Vec<Vec<u8>> {
        let values = black_box(vec![vec![1; 8 << 10]; 8 << 10]);
        values.into_iter().step_by(64).collect()
    }

    /// Returns the memory after one check, in MiB. The marks are in MiB too.
    fn check(data_limit: u64, shortage: u64) -> u64 {
        let marks = Marks {
            data_limit: data_limit << 20,
            shortage: shortage << 20,
            ceiling: 1 << 30,
            total: 1 << 30,
        };
        Monitor::new(marks, Vec::new()).check(&drop) >> 20
    }

    // One test, since it measures the whole process.
    #[test]
    fn freed_memory_is_released_only_beyond_a_mark() {
        let _kept = leave_gaps();
        assert!(check(128, 512) > 60);
        assert!(check(16, 512) < 16);
        let _kept_too = leave_gaps();
        assert!(check(128, 48) < 16);
    }
}
