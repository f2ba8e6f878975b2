//! The limits that follow from the flags and from the memory of the machine.

use std::{fmt, str::FromStr};

use bytesize::ByteSize;
use trandb_cluster::limits::REPLICA_BYTES;
use trandb_common::limits::{LIST_BYTES_MAX, VALUE_BYTES_MAX};
use trandb_database::ceiling::Ceiling;
use trandb_engine::Shard;
use trandb_telemetry::system;

use crate::Config;

/// By default a server allows one connection for this much memory.
const MEMORY_PER_CONNECTION: ByteSize = ByteSize::kib(128);

/// The memory limit for keys and values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryLimit {
    /// A number of bytes.
    Bytes(u64),
    /// A percentage of the available memory, 1 to 100.
    Percent(u8),
}

impl FromStr for MemoryLimit {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some(percent) = text.strip_suffix('%') else {
            return size(text).map(|size| Self::Bytes(size.0));
        };
        match percent.trim().parse() {
            Ok(percent @ 1..=100) => Ok(Self::Percent(percent)),
            _ => Err("a percentage is 1% to 100%".into()),
        }
    }
}

impl fmt::Display for MemoryLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes(bytes) => ByteSize(*bytes).fmt(f),
            Self::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}

impl MemoryLimit {
    /// Returns the limit in bytes, given `total` bytes of memory.
    pub fn bytes_of(self, total: u64) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Percent(percent) => total / 100 * u64::from(percent),
        }
    }
}

/// The smallest memory limit: below it some valid values could never be stored.
pub const MEMORY_LIMIT_MIN: ByteSize = ByteSize::mib(5);

/// The smallest limit of bytes in flight: below it some valid values and responses would be
/// rejected forever, although the error says that a retry may succeed.
pub const IN_FLIGHT_LIMIT_MIN: ByteSize = ByteSize::mib(7);

const _: () = assert!(Shard::GROWTH_MAX <= MEMORY_LIMIT_MIN.0);
const _: () = assert!(LIST_BYTES_MAX as u64 <= IN_FLIGHT_LIMIT_MIN.0);
const _: () = assert!(VALUE_BYTES_MAX as u64 <= IN_FLIGHT_LIMIT_MIN.0);

/// The resolved limits of this machine, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ByteLimits {
    /// The limit of keys and values.
    pub memory_limit: u64,
    /// The limit of bodies in flight.
    pub in_flight_limit: u64,
}

impl Config {
    /// Resolves the limits on this machine.
    ///
    /// # Errors
    ///
    /// Fails if a limit is too small, or if a percentage is given and the system does not report
    /// its memory. The message names the remedy.
    pub fn byte_limits(&self) -> anyhow::Result<ByteLimits> {
        match self.memory_limit {
            MemoryLimit::Bytes(_) => self.byte_limits_for(0),
            MemoryLimit::Percent(_) => {
                self.byte_limits_for(self.ceiling_for(system::total_memory()?).total())
            }
        }
    }

    /// Returns the memory ceiling on this machine.
    pub fn ceiling(&self) -> Ceiling {
        self.ceiling_for(system::total_memory().unwrap_or(u64::MAX / 2))
    }

    /// Names the origin of the memory ceiling: the `flag`, the limit of a `cgroup`, or the memory of the `machine`.
    pub fn ceiling_source(&self) -> &'static str {
        match (self.memory_ceiling, trandb_heap::group_limit()) {
            (Some(flag), _) if flag.0 == self.ceiling().bytes() => "flag",
            (_, Some(limit)) if system::total_memory().is_ok_and(|it| it == limit) => "cgroup",
            _ => "machine",
        }
    }

    /// Lowers `--connections-max` to the number that the memory affords.
    pub(crate) fn fit_connections_to_memory(&mut self) {
        let affordable = self.ceiling().total() / MEMORY_PER_CONNECTION.0;
        let max = &mut self.connections_max;
        *max = u32::try_from(affordable).unwrap_or(u32::MAX).clamp(1, *max);
    }

    fn ceiling_for(&self, total: u64) -> Ceiling {
        let usual = Ceiling::within(total);
        match self.memory_ceiling {
            Some(ByteSize(bytes)) if bytes < usual.bytes() => Ceiling::at(bytes),
            _ => usual,
        }
    }

    /// Returns a warning if the stored data cannot reach its limit below the ceiling, or the ceiling has no effect.
    pub fn memory_warning(&self, limits: ByteLimits, ceiling: &Ceiling) -> Option<String> {
        if !trandb_heap::can_measure() {
            let warning = "the system does not report the memory of this process, so the memory ceiling has no \
                           effect: leave room above --memory-limit";
            return Some(warning.to_owned());
        }
        let replicas = if self.cluster.is_empty() {
            0
        } else {
            self.shards().get()
        };
        let room = ceiling
            .bytes()
            .saturating_sub(u64::from(replicas) * REPLICA_BYTES);
        (limits.memory_limit > room).then(|| {
            format!(
                "the memory ceiling of {} leaves less than {} for stored data, so writes fail before the memory limit \
                 of {}: give the server more memory, or lower --memory-limit",
                ByteSize(ceiling.bytes()),
                ByteSize(room),
                ByteSize(limits.memory_limit),
            )
        })
    }

    fn byte_limits_for(&self, total: u64) -> anyhow::Result<ByteLimits> {
        let memory_limit = self.memory_limit.bytes_of(total);
        anyhow::ensure!(
            memory_limit >= MEMORY_LIMIT_MIN.0,
            "--memory-limit {} comes to {memory_limit} bytes, too little for the \
             largest value and its key: set it to 5MiB or more",
            self.memory_limit
        );
        let default = (memory_limit / 8).clamp(16 << 20, 1 << 30);
        let in_flight_limit = self.in_flight_limit.map_or(default, |size| size.0);
        anyhow::ensure!(
            in_flight_limit >= IN_FLIGHT_LIMIT_MIN.0,
            "--in-flight-limit comes to {in_flight_limit} bytes, too little for the \
             largest value or response: set it to 7MiB or more, or omit it"
        );
        Ok(ByteLimits {
            memory_limit,
            in_flight_limit,
        })
    }
}

/// The smallest memory ceiling: below it the largest value could never be stored.
const MEMORY_CEILING_MIN: ByteSize = ByteSize::mib(32);

pub(crate) fn ceiling_size(text: &str) -> Result<ByteSize, String> {
    let bytes = size(text)?;
    if bytes < MEMORY_CEILING_MIN {
        return Err("the ceiling must be at least 32MiB".into());
    }
    Ok(bytes)
}

/// Replaces the library's message, which describes its parser.
pub(crate) fn size(text: &str) -> Result<ByteSize, String> {
    text.parse()
        .map_err(|_| "a size looks like 512MiB or 2GiB".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::parse;

    #[test]
    fn memory_limit_takes_percent_or_bytes() {
        let sizes = |arguments: &[&str]| limits_of(arguments).expect("large enough");
        assert_eq!(sizes(&["--memory-limit", "50%"]).memory_limit, 500 << 20);
        assert_eq!(sizes(&["--memory-limit", "64MiB"]).memory_limit, 64 << 20);
        assert_eq!(
            sizes(&["--memory-limit", "64MiB"]).in_flight_limit,
            16 << 20,
            "at least"
        );
        assert_eq!(
            sizes(&["--in-flight-limit", "7MiB"]).in_flight_limit,
            7 << 20
        );
        assert_eq!(sizes(&["--memory-limit", "5MiB"]).memory_limit, 5 << 20);
    }

    #[test]
    fn ceiling_follows_the_memory_and_warns_of_a_limit_beyond_it() {
        for (flags, mebibytes, warns) in [
            ("", 480, false),
            ("--memory-ceiling=1GiB", 480, false),
            ("--memory-ceiling=300MiB", 300, false),
            ("--memory-ceiling=300MiB --memory-limit=301MiB", 300, true),
            ("--memory-limit=100%", 480, true),
            ("--join=n1:8081 --shards=64", 480, false),
            ("--join=n1:8081 --shards=1024", 480, true),
        ] {
            let config = parse(&flags.split_whitespace().collect::<Vec<_>>()).expect(flags);
            let ceiling = config.ceiling_for(512 << 20);
            let limits = config.byte_limits_for(ceiling.total()).expect(flags);
            let warning = config.memory_warning(limits, &ceiling);
            assert_eq!(
                (ceiling.bytes() >> 20, warning.is_some()),
                (mebibytes, warns),
                "{flags}"
            );
        }
    }

    /// On a machine with 1,000 MiB.
    fn limits_of(arguments: &[&str]) -> anyhow::Result<ByteLimits> {
        parse(arguments).expect("legal").byte_limits_for(1000 << 20)
    }

    #[test]
    fn limits_below_minimum_are_rejected() {
        for (flag, value, remedy) in [
            ("--memory-limit", "0", "5MiB or more"),
            ("--memory-limit", "512", "5MiB or more"),
            ("--memory-limit", "5242879B", "5MiB or more"),
            ("--in-flight-limit", "0", "7MiB or more"),
            ("--in-flight-limit", "4MiB", "7MiB or more"),
            ("--in-flight-limit", "7340031B", "7MiB or more"),
        ] {
            let error = limits_of(&[flag, value]).expect_err(value).to_string();
            assert!(error.contains(flag), "{error}");
            assert!(error.contains(remedy), "{error}");
        }
        // A valid percentage may still yield too little.
        let share = parse(&["--memory-limit", "1%"]).expect("legal");
        let error = share
            .byte_limits_for(100 << 20)
            .expect_err("1 MiB")
            .to_string();
        assert!(error.contains("1% comes to 1048576 bytes"), "{error}");
    }
}
