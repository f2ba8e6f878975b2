//! Watches the resident memory, and calls glibc.

use std::{
    ffi::c_int,
    thread::sleep,
    time::{Duration, Instant},
};

// Without trims, a follower with a limit of 200 MiB takes 346 MiB for a catch-up of 140 MiB. The safe alternative, a
// single arena, gives all threads one lock.
//
// SAFETY: This is the signature of <malloc.h>. The function has no preconditions, and any thread may call it.
#[expect(unsafe_code)]
unsafe extern "C" {
    safe fn malloc_trim(pad: usize) -> c_int;
}

/// The growth that causes a trim is the memory limit divided by this number, and at least [`STEP_BYTES_MIN`].
const STEP_DIVISOR: u64 = 16;
const STEP_BYTES_MIN: u64 = 8 << 20;

/// The fastest growth that is expected. It sets the time until the next check.
const GROWTH_BYTES_PER_MS: u64 = 1 << 20;
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(20);

/// The pause after a trim, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 4;

/// Decides when to trim.
pub(crate) struct Trimmer {
    limit: u64,
    /// The least resident memory since the last trim, in bytes. A further trim would not get below it.
    least_resident: u64,
}

impl Trimmer {
    pub(crate) fn new(limit: u64) -> Self {
        Self {
            limit,
            least_resident: 0,
        }
    }

    #[expect(clippy::disallowed_methods, reason = "a thread of its own")]
    pub(crate) fn run(mut self) -> ! {
        loop {
            sleep(self.check().max(CHECK_INTERVAL_MIN));
        }
    }

    /// Trims the heap if the process has grown enough. Returns the time until the next check.
    fn check(&mut self) -> Duration {
        let resident = resident_bytes().unwrap_or(0);
        self.least_resident = self.least_resident.min(resident);
        let step = STEP_BYTES_MIN.max(self.limit / STEP_DIVISOR);
        let threshold = self.limit.max(self.least_resident).saturating_add(step);
        if let Some(room) = threshold.checked_sub(resident) {
            return Duration::from_millis(room / GROWTH_BYTES_PER_MS);
        }
        let start = Instant::now();
        malloc_trim(0);
        self.least_resident = resident_bytes().unwrap_or(resident);
        start.elapsed() * PAUSE_FACTOR
    }
}

/// The resident memory without the program's own file.
fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let (_, rest) = status.split_once("RssAnon:")?;
    let kibibytes: u64 = rest.split_whitespace().next()?.parse().ok()?;
    Some(kibibytes << 10)
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;

    use super::*;

    /// Frees 64 MiB, except for the returned values, which keep glibc from releasing the rest.
    fn leave_gaps() -> Vec<Vec<u8>> {
        let values = black_box(vec![vec![1; 8 << 10]; 8 << 10]);
        values.into_iter().step_by(64).collect()
    }

    // One test, since it measures the whole process.
    #[test]
    fn freed_memory_is_released_only_beyond_the_limit() {
        let mebibytes = || resident_bytes().expect("Linux reports it") >> 20;
        let _kept = leave_gaps();
        Trimmer::new(128 << 20).check();
        assert!(mebibytes() > 60, "{}", mebibytes());

        let mut trimmer = Trimmer::new(16 << 20);
        trimmer.check();
        assert!(mebibytes() < 16, "{}", mebibytes());

        let _kept_too = leave_gaps();
        trimmer.check();
        assert!(mebibytes() < 16, "{}", mebibytes());
    }
}
