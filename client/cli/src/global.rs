//! The options of all commands.

use std::time::Duration;

use clap::Args;
use trandb_client::Endpoint;

use crate::{credentials::CredentialFlags, times::time_limit};

#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Options of all commands")]
pub(crate) struct Global {
    /// URL of the server; with several, separated by commas, the next is used when one fails
    #[arg(
        long = "endpoint",
        global = true,
        env = "TRANDB_ENDPOINT",
        value_name = "URL",
        value_delimiter = ',',
        default_value = "http://127.0.0.1:8080"
    )]
    pub(crate) urls: Vec<String>,

    /// The parsed `urls`.
    #[arg(skip)]
    pub(crate) endpoint: Vec<Endpoint>,

    /// Longest time of each request, retries included
    #[arg(
        long,
        global = true,
        value_name = "TIME",
        value_parser = time_limit,
        default_value = "10s"
    )]
    pub(crate) timeout: Duration,

    /// How often a request that certainly did not happen is retried, after growing delays
    #[arg(long, global = true, value_name = "COUNT", default_value = "5")]
    pub(crate) retries: u32,

    /// Print results, and errors on standard error, as JSON: one object a line
    #[arg(long, global = true)]
    pub(crate) json: bool,

    #[command(flatten)]
    pub(crate) credentials: CredentialFlags,
}
