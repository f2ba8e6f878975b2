//! The settings for the tests of other programs.

use std::path::PathBuf;

use anyhow::ensure;
use clap::{
    Args,
    builder::{PathBufValueParser, TypedValueParser as _},
};

use super::Config;
use crate::faults::FaultRates;

/// The settings for the tests of other programs.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Testing")]
pub struct TestingFlags {
    /// Load the keys of this file at startup, in the format of `trandb export`; `-` means standard input. Implies --in-memory,
    /// and needs a single server
    #[arg(long, env = "TRANDB_LOAD", value_name = "FILE", value_parser = PathBufValueParser::new().map(file_or_stdin))]
    pub load: Option<PathBuf>,

    /// Act as a test double, never for real data: requests may ask for faults with the header
    /// Trandb-Test, and POST /testing/reset removes all keys. Implies --insecure, and --in-memory unless --data-dir is set
    #[arg(long, env = "TRANDB_TESTING", value_parser = crate::words::switch)]
    pub testing: bool,

    /// With --testing, inject faults into a percentage of the requests for keys. Example:
    /// unknown=1%,conflict=5%,timeout=1%,cut=1%,503=1%,delay=10%:300ms,seed=7
    #[arg(long, env = "TRANDB_TESTING_FAULTS", value_name = "RATES")]
    pub testing_faults: Option<FaultRates>,
}

fn file_or_stdin(path: PathBuf) -> PathBuf {
    if path.as_os_str() == "-" {
        return PathBuf::from("/dev/stdin");
    }
    path
}

impl Config {
    /// Fails if `--load` would meet data that outlives this process.
    pub fn check_load(&self) -> anyhow::Result<()> {
        ensure!(
            self.testing.load.is_none()
                || (self.data.data_dir.is_none() && self.cluster.is_empty()),
            "--load is for a single server without --data-dir, since each restart would overwrite newer \
             values: start without it, and run `trandb import FILE` once"
        );
        Ok(())
    }
}
