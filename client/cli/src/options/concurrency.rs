//! The option `--concurrency` of export and import.

use clap::Args;

/// The number of connections that the client keeps: more requests would open connections for one
/// use.
const CONCURRENCY_MAX: i64 = 64;

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct Concurrency {
    /// Maximum number of concurrent requests, from 1 to 64
    #[arg(long = "concurrency", short = 'c', value_name = "COUNT", default_value = "32",
          value_parser = clap::value_parser!(u16).range(1..=CONCURRENCY_MAX))]
    pub(crate) requests: u16,
}
