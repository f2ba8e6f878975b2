//! The connection limit under the process's limit of open files.

/// Upper bound of the files reserved for everything but connections within their limit.
const RESERVE_MAX: u64 = 1024;

/// Lower bound of the reserve, which covers the runtime, the log, listeners and overflow connections.
const RESERVE_MIN: u64 = 32;

/// Returns `wanted`, lowered if necessary so that a quarter of `open_files_max` stays reserved. At least one.
pub fn clamp_connections(wanted: u32, open_files_max: u64) -> u32 {
    let reserve = (open_files_max / 4).clamp(RESERVE_MIN, RESERVE_MAX);
    let possible = open_files_max.saturating_sub(reserve).max(1);
    wanted.min(u32::try_from(possible).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_files_for_the_process() {
        for (open_files_max, expected) in [
            (0, 1),
            (33, 1),
            (64, 32),
            (1_024, 768),
            (4_096, 3_072),
            (5_120, 4_096),
            (u64::MAX, 4_096),
        ] {
            let connections = clamp_connections(4_096, open_files_max);
            assert_eq!(connections, expected, "{open_files_max}");
        }
    }
}
