//! The configuration of the server, from flags, `TRANDB_*` variables and defaults, in this order.
//!
//! [`Config`] turns them into the settings of the other crates, which know no flags.

mod access;
mod backup;
mod cluster;
mod data;
mod diagnostics;
pub mod faults;
mod headings;
mod memory;
mod protection;
mod telemetry;
mod testing;
mod variables;
mod words;

use std::{ffi::OsString, net::SocketAddr, num::NonZeroU16, time::Duration};

use bytesize::ByteSize;
use clap::{
    Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, error::ErrorKind,
    parser::ValueSource,
};
use trandb_common::Partitioning;
use trandb_database::shards::founding_layout;
use trandb_engine::Layout;
use trandb_http::connection;
use trandb_telemetry::logging::LogFormat;

use self::memory::{ceiling_size, size};
pub use self::{
    access::AccessFlags,
    backup::BackupFlags,
    cluster::{ClusterFlags, MemberConfig},
    data::{DataFlags, FsyncPolicy},
    memory::{ByteLimits, IN_FLIGHT_LIMIT_MIN, MEMORY_LIMIT_MIN, MemoryLimit},
    telemetry::TelemetryFlags,
    testing::TestingFlags,
    variables::Variables,
};

/// The command line of `trandb-server`.
#[derive(Debug, Parser)]
#[command(
    name = "trandb-server",
    version,
    about = "An in-memory key-value database over HTTP",
    long_about = "An in-memory key-value database over HTTP.\n\n\
        Without flags it listens on 127.0.0.1:8080, and keeps its data in the folder trandb-data. On \
        another address it needs --admin-token, --tokens or --insecure. With --peers the server is a \
        node of a cluster. Each flag can also be set by the environment variable shown with it; the \
        flag takes precedence.\n\n\
        Try:\n  \
        curl -X PUT --data-binary hello http://127.0.0.1:8080/keys/greeting\n  \
        curl http://127.0.0.1:8080/keys/greeting",
    after_help = "SIGTERM, SIGINT and SIGQUIT shut the server down gracefully: readiness turns 503, \
        requests in flight finish, and the exit code is 0. A second signal ends the process \
        immediately.\n\n\
        Exit codes:\n  \
        0   ended by a signal\n  \
        1   the server could not start, or a second signal ended it\n  \
        2   unknown or invalid arguments\n  \
        74  the disk of the data directory failed"
)]
pub struct CommandLine {
    /// The subcommand; without one the binary serves.
    #[command(subcommand)]
    pub command: Option<Command>,
    /// The settings of the server.
    #[command(flatten)]
    pub config: Config,

    /// Whether the listen address comes from the flag `--listen`, not from its variable or the default.
    #[arg(skip)]
    pub has_listen_flag: bool,
}

impl CommandLine {
    /// Parses `arguments`, including the program's name, and the environment of this process.
    ///
    /// An empty variable counts as unset, because Compose files and shells leave such variables
    /// behind.
    ///
    /// # Errors
    ///
    /// Fails like [`Parser::try_parse_from`].
    pub fn try_from_args(
        arguments: impl IntoIterator<Item = OsString>,
    ) -> Result<Self, clap::Error> {
        let command = variables::without_link_name(Self::command());
        let matches = trandb_settings::parse(command, arguments)?;
        let mut line = Self::from_arg_matches(&matches)?;
        line.config.choose_data_dir();
        line.has_listen_flag = matches.value_source("listen") == Some(ValueSource::CommandLine);
        if matches.value_source("connections_max") == Some(ValueSource::DefaultValue) {
            line.config.fit_connections_to_memory();
        }
        if let Err(error) = Partitioning::new(&line.config.partition) {
            return Err(
                Self::command().error(ErrorKind::ValueValidation, format!("--partition: {error}"))
            );
        }
        Ok(line)
    }
}

/// The subcommands.
#[derive(Debug, Clone, Subcommand)]
pub enum Command {
    /// Check whether the server is alive: exit code 0 if so, 1 otherwise
    ///
    /// In a container, the command finds the address of the container's server by itself. Outside a container, or if
    /// --listen is given, the command checks the listen address.
    Healthcheck,
    /// Write the keys in a checkpoint, or in the data directory of a stopped server, to files for `trandb import`
    ///
    /// Each replica of a shard gets one file. Of a damaged directory the command writes what is intact, names what is
    /// missing, and fails. It needs no other node, and contacts none.
    Export {
        /// The checkpoint or the data directory
        directory: std::path::PathBuf,
        /// The folder for the files; no file is replaced
        output: std::path::PathBuf,
        /// Also write the keys of a checkpoint with which the recovered cluster began
        #[arg(long)]
        all: bool,
    },
    /// Keep what is left in the damaged data directory of a single server, so that the server starts again
    ///
    /// Acknowledged writes may be missing afterwards. The old files move into the directory's folder `damaged`.
    Salvage {
        /// The data directory
        directory: std::path::PathBuf,
    },
}

/// The settings of the server.
#[derive(Debug, Clone, Args)]
pub struct Config {
    /// Address and port to serve on; port 0 picks a free one
    #[arg(
        long,
        global = true,
        env = "TRANDB_LISTEN",
        value_name = "ADDRESS:PORT",
        default_value = "127.0.0.1:8080",
        value_parser = socket_address
    )]
    #[arg(help_heading = headings::ESSENTIALS)]
    pub listen: SocketAddr,

    /// Number of shards of a new database. To add shards to an existing cluster, use `trandb cluster reshard`
    /// [default: 16 for a single server; for a cluster 1, or enough to give each bootstrapping node a replica]
    #[arg(long, env = "TRANDB_SHARDS", value_name = "NUMBER")]
    #[arg(help_heading = headings::DATA)]
    pub shards: Option<NonZeroU16>,

    /// For a new database: a pattern of key prefixes whose keys stay in one shard. For example, 'tenant/*/' keeps the
    /// keys of each tenant together. Repeat the flag, or separate the patterns by commas
    #[arg(
        long,
        env = "TRANDB_PARTITION",
        value_name = "PATTERN",
        value_delimiter = ','
    )]
    #[arg(help_heading = headings::DATA)]
    pub partition: Vec<String>,

    /// The settings of the data directory.
    #[command(flatten)]
    pub data: DataFlags,

    /// The settings of regular backups.
    #[command(flatten)]
    pub backup: BackupFlags,

    /// Number of worker threads [default: one per core]
    #[arg(long, env = "TRANDB_THREADS", value_name = "NUMBER",
        value_parser = clap::value_parser!(u16).range(1..=1024))]
    #[arg(help_heading = headings::RESOURCES)]
    pub threads: Option<u16>,

    /// Memory for keys and values, at least 5MiB. Give a size (512MiB), or a percentage (75%) of the memory of the
    /// control group or machine. Writes beyond the limit fail with status 507
    #[arg(
        long,
        env = "TRANDB_MEMORY_LIMIT",
        value_name = "SIZE|PERCENT",
        default_value = "75%"
    )]
    #[arg(help_heading = headings::ESSENTIALS)]
    pub memory_limit: MemoryLimit,

    /// Memory for the whole process, at least 32MiB. Near the ceiling the server frees what it can do without, and then
    /// refuses large requests, new connections and new data. A percentage in --memory-limit follows this flag
    /// [default: the memory of the control group or machine, less a sixteenth and at least 20MiB]
    #[arg(long, env = "TRANDB_MEMORY_CEILING", value_name = "SIZE", value_parser = ceiling_size)]
    #[arg(help_heading = headings::RESOURCES)]
    pub memory_ceiling: Option<ByteSize>,

    /// Memory for the bodies of requests and responses in flight, at least 7MiB. Requests beyond the limit fail with
    /// status 503 [default: an eighth of the memory limit, from 16MiB to 1GiB]
    #[arg(long, env = "TRANDB_IN_FLIGHT_LIMIT", value_name = "SIZE", value_parser = size)]
    #[arg(help_heading = headings::RESOURCES)]
    pub in_flight_limit: Option<ByteSize>,

    /// Host names to accept in the Host header, separated by commas; * accepts any name. IP addresses and names
    /// without a dot are always accepted
    ///
    /// By default, a server without credentials accepts no other name, which protects it from web pages in a browser. A
    /// server with credentials accepts all names by default.
    #[arg(long, env = "TRANDB_ALLOWED_HOSTS", value_name = "NAMES", value_delimiter = ',',
        value_parser = host_name)]
    #[arg(help_heading = headings::CONNECTIONS)]
    pub allowed_hosts: Vec<String>,

    /// Maximum number of concurrent connections. The default is lower with less than 512MiB of memory. The limit of open
    /// files may lower this number too. On further connections, all requests except health checks fail with status 503
    #[arg(long, env = "TRANDB_CONNECTIONS_MAX", value_name = "NUMBER", default_value = "4096",
        value_parser = clap::value_parser!(u32).range(1..))]
    #[arg(help_heading = headings::CONNECTIONS)]
    pub connections_max: u32,

    /// Time limit for a client to send the headers of a request. Idle connections are also closed after this time, so
    /// set it higher than the idle timeouts of your clients and load balancers
    #[arg(long, env = "TRANDB_HEADER_TIMEOUT", value_name = "DURATION", default_value = "75s",
        value_parser = timeout)]
    #[arg(help_heading = headings::CONNECTIONS)]
    pub header_timeout: Duration,

    /// Time limit for a client to send each 16KiB of a request body
    #[arg(long, env = "TRANDB_BODY_TIMEOUT", value_name = "DURATION", default_value = "30s",
        value_parser = timeout)]
    #[arg(help_heading = headings::CONNECTIONS)]
    pub body_timeout: Duration,

    /// Close a connection if sending a response makes no progress for this long
    #[arg(long, env = "TRANDB_WRITE_TIMEOUT", value_name = "DURATION", default_value = "30s",
        value_parser = timeout)]
    #[arg(help_heading = headings::CONNECTIONS)]
    pub write_timeout: Duration,

    /// How long to keep serving after a shutdown signal. Meanwhile /readyz returns 503, so that load balancers stop
    /// sending requests
    #[arg(long, env = "TRANDB_DRAIN_DELAY", value_name = "DURATION", default_value = "0s",
        value_parser = duration)]
    #[arg(help_heading = headings::CONNECTIONS)]
    pub drain_delay: Duration,

    /// Time for requests in flight to finish after the drain delay
    #[arg(long, env = "TRANDB_DRAIN_TIMEOUT", value_name = "DURATION", default_value = "8s",
        value_parser = duration)]
    #[arg(help_heading = headings::CONNECTIONS)]
    pub drain_timeout: Duration,

    /// Log level (error, warn, info, debug, trace) or a filter such as `trandb_server=debug`;
    /// messages of the Raft library are off unless the filter names `openraft`
    #[arg(
        long,
        env = "TRANDB_LOG",
        value_name = "FILTER",
        default_value = "info,openraft=off",
        value_parser = words::log_filter
    )]
    #[arg(help_heading = headings::LOGS)]
    pub log: String,

    /// Log format; auto is text on a terminal and JSON otherwise
    #[arg(
        long,
        env = "TRANDB_LOG_FORMAT",
        value_name = "FORMAT",
        default_value = "auto"
    )]
    #[arg(help_heading = headings::LOGS)]
    pub log_format: LogFormat,

    /// The cluster settings.
    #[command(flatten)]
    pub cluster: ClusterFlags,

    /// The settings of access control.
    #[command(flatten)]
    pub access: AccessFlags,

    /// The settings of traces and the slow log.
    #[command(flatten)]
    pub telemetry: TelemetryFlags,

    /// The settings for the tests of other programs.
    #[command(flatten)]
    pub testing: TestingFlags,
}

/// The default number of shards of a single server, chosen by measurement: see
/// `docs/reference/performance.md`.
pub const SHARDS_DEFAULT: NonZeroU16 = NonZeroU16::new(16).expect("not 0");

impl Config {
    /// Returns the number of shards of a new database.
    pub fn shards(&self) -> NonZeroU16 {
        let default = if self.cluster.is_empty() {
            SHARDS_DEFAULT
        } else {
            self.cluster.default_shards()
        };
        self.shards.unwrap_or(default)
    }

    /// Returns the patterns of a new database.
    ///
    /// # Panics
    ///
    /// They are invalid, which [`CommandLine::try_from_args`] refuses.
    pub fn partitioning(&self) -> Partitioning {
        Partitioning::new(&self.partition).expect("valid patterns")
    }

    /// Returns the layout of a new database.
    pub fn layout(&self) -> Layout {
        founding_layout(self.shards(), &self.partitioning())
    }
}

impl From<&Config> for connection::Settings {
    fn from(config: &Config) -> Self {
        Self {
            connections_max: config.connections_max as usize,
            allowed_hosts: config.host_names(),
            header_timeout: config.header_timeout,
            write_timeout: config.write_timeout,
            drain_delay: config.drain_delay,
            drain_timeout: config.drain_timeout,
            fast_path: config.testing.testing_faults.is_none(),
        }
    }
}

/// Upper bound of all durations, so that deadlines never overflow.
const DURATION_MAX: Duration = Duration::from_hours(24);

fn duration(text: &str) -> Result<Duration, String> {
    let duration = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if duration > DURATION_MAX {
        return Err("the maximum is a day".into());
    }
    Ok(duration)
}

/// The shortest timeout: below it even clients on the same machine would fail.
const TIMEOUT_MIN: Duration = Duration::from_millis(10);

/// Rejects zero, which would fail every request, and is easily mistaken for "no timeout".
fn timeout(text: &str) -> Result<Duration, String> {
    let timeout = duration(text)?;
    if timeout.is_zero() {
        return Err("a timeout cannot be zero or disabled: the maximum is a day (24h)".into());
    }
    if timeout < TIMEOUT_MIN {
        return Err("the timeout must be at least 10ms".into());
    }
    Ok(timeout)
}

/// Accepts no port, because ports are not compared.
fn host_name(text: &str) -> Result<String, String> {
    let is_port = |port: &str| !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    let has_port = text
        .rsplit_once(':')
        .is_some_and(|(name, port)| is_port(port) && (!name.contains(':') || name.ends_with(']')));
    if text.is_empty() || text.contains(['/', ' ']) || has_port {
        return Err("a host is a name or an address without a port, such as db.example".into());
    }
    Ok(text.to_owned())
}

fn socket_address(text: &str) -> Result<SocketAddr, String> {
    text.parse().map_err(|_| {
        "an address is an IP address and a port, such as 127.0.0.1:8080 or [::1]:8080; 0.0.0.0 \
         listens on all interfaces; host names are not supported"
            .to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(crate) fn parse(arguments: &[&str]) -> Result<Config, clap::Error> {
        let arguments = std::iter::once(&"trandb-server").chain(arguments);
        CommandLine::try_parse_from(arguments).map(|line| line.config)
    }

    #[test]
    fn command_line_is_consistent() {
        CommandLine::command().debug_assert();
    }

    #[test]
    fn every_flag_has_a_variable_of_its_name() {
        for argument in CommandLine::command().get_arguments() {
            let Some(flag) = argument
                .get_long()
                .filter(|flag| !["help", "version"].contains(flag))
            else {
                continue;
            };
            let variable = argument
                .get_env()
                .map(|name| name.to_string_lossy().into_owned());
            let expected = format!("TRANDB_{}", flag.to_uppercase().replace('-', "_"));
            assert_eq!(variable, Some(expected), "--{flag}");
        }
    }

    #[test]
    fn help_begins_with_the_essentials_and_gives_each_flag_a_subject() {
        let command = CommandLine::command();
        let flags_under = |heading| {
            let arguments = command.get_arguments();
            let arguments = arguments.filter(|it| it.get_help_heading() == heading);
            let flags: Vec<_> = arguments.filter_map(clap::Arg::get_long).collect();
            flags.join(" ")
        };
        let mut all = command.get_arguments();
        let first = all.find_map(clap::Arg::get_help_heading);
        assert_eq!(
            flags_under(first),
            "listen data-dir in-memory backup-dir memory-limit admin-token tokens"
        );
        assert_eq!(flags_under(Some("Testing")), "load testing testing-faults");
        assert_eq!(flags_under(None), "");
    }

    #[test]
    fn heads_get_75_seconds_and_bodies_30() {
        let config = parse(&[]).expect("legal");
        assert_eq!(config.header_timeout, Duration::from_secs(75));
        assert_eq!(config.body_timeout, Duration::from_secs(30));
    }

    #[test]
    fn new_cluster_has_the_fewest_shards_that_use_all_founders() {
        for (flags, shards) in [
            ("", 16),
            ("--join=n1:8081", 1),
            ("--bootstrap-expect=1", 1),
            ("--bootstrap-expect=3", 1),
            ("--bootstrap-expect=5", 1),
            ("--bootstrap-expect=6", 2),
            ("--bootstrap-expect=6 --replicas=3", 2),
            ("--bootstrap-expect=7 --replicas=3", 4),
            ("--bootstrap-expect=7 --shards=3", 3),
        ] {
            let config = parse(&flags.split_whitespace().collect::<Vec<_>>()).expect(flags);
            assert_eq!(config.shards().get(), shards, "{flags}");
        }
    }

    #[test]
    fn invalid_address_error_shows_an_example() {
        for flag in ["--listen", "--peer-listen"] {
            let error = parse(&[flag, "localhost:8080"]).expect_err("a name");
            assert!(
                error.to_string().contains("such as 127.0.0.1:8080"),
                "{error}"
            );
        }
    }

    #[test]
    fn invalid_flag_values_are_rejected() {
        for illegal in [
            &["--memory-limit", "0%"][..],
            &["--memory-limit", "101%"],
            &["--memory-limit", "much"],
            &["--memory-ceiling", "31MiB"],
            &["--shards", "0"],
            &["--shards", "70000"],
            &["--listen", "localhost"],
            &["--connections-max", "0"],
            &["--body-timeout", "5"],
            &["--body-timeout", "0s"],
            &["--header-timeout", "0s"],
            &["--write-timeout", "0s"],
            &["--write-timeout", "9ms"],
            &["--body-timeout", "25h"],
            &["--drain-delay", "500000000000y"],
            &["--allowed-hosts", "http://db.example"],
            &["--allowed-hosts", "db.example:8080"],
            &["--log-format", "xml"],
            &["--unknown"],
        ] {
            assert!(parse(illegal).is_err(), "{illegal:?}");
        }
    }
}
