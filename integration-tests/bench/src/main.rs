//! The command `trandb-bench`.
//!
//! The exit status is 1 if a goal is missed, a request fails or the run is impossible, and 0
//! otherwise. Inconclusive measurements do not count as missed.

use std::{net::SocketAddr, path::PathBuf, process::ExitCode, time::Duration};

use anyhow::Context;
use clap::{Args, Parser, Subcommand};
use trandb_bench::{
    access,
    baseline::Baseline,
    checker, cluster,
    compare::Settings,
    counts, disk, goals, keys,
    load::{self, Load, LoopMode},
    partitions, process,
    protocol::Protocol,
    ranges,
    report::{LoadReport, Report},
    servers::ServerLauncher,
    shards, transactions, transfers,
    workload::{KeyOrder, Mix},
};

/// Measures the speed of TranDB in comparison with other servers and with its goals
#[derive(Parser)]
#[command(version, about, args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// Arguments of the default command, `goals`.
    #[command(flatten)]
    goals: MeasureArguments,
}

#[derive(Subcommand)]
enum Command {
    /// Measure the goals that need no other servers (default)
    ///
    /// TranDB is compared with minimal servers in axum and hyper. With valgrind, the rows of
    /// `counts` follow.
    Goals(MeasureArguments),
    /// Count the server's instructions and allocations per request
    ///
    /// --keys, --pairs and --window-ms do not apply.
    ///
    /// Debian package: valgrind
    Counts(MeasureArguments),
    /// Compare with Redis, Valkey, memcached, nginx, webdis and etcd, as far as they are installed
    ///
    /// Debian packages: redis-server memcached nginx-light webdis etcd-server
    ///
    /// conda-forge package: valkey-server
    #[command(args_conflicts_with_subcommands = true)]
    Peers {
        #[command(subcommand)]
        command: Option<PeersCommand>,
        #[command(flatten)]
        measure: MeasureArguments,
    },
    /// Compare three nodes on this machine with a single one, and with three nodes of etcd if
    /// installed
    ///
    /// Debian package: etcd-server
    Cluster(ClusterArguments),
    /// Measure with a data directory: writes, starts, snapshots and backups
    ///
    /// Writes are compared with 64 clients, regardless of --connections.
    ///
    /// Debian packages: redis-server etcd-server
    Disk {
        #[command(flatten)]
        disk: disk::Arguments,
        #[command(flatten)]
        measure: MeasureArguments,
    },
    /// Measure the costs of TLS, tokens and telemetry, and the throughput under abuse
    ///
    /// Debian package: nginx-light
    Access(MeasureArguments),
    /// Measure expiry, additions to a hot key, and watchers
    Keys(MeasureArguments),
    /// Measure reads of a prefix, the cost of a snapshot to writers, and export and import
    ///
    /// Export and import need the command `trandb` in the directory of the server.
    ///
    /// Debian package: etcd-server
    Ranges {
        /// Number of keys that are exported and imported
        #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
        export_keys: u64,
        #[command(flatten)]
        measure: MeasureArguments,
    },
    /// Compare 1, 4, 16, 64 and 256 shards, in process and over HTTP
    ///
    /// The server's default number of shards is based on these measurements.
    Shards(MeasureArguments),
    /// Compare the CPU time of three nodes with 4, 16 and 64 shards with that of one shard
    ///
    /// Each request stays within one tenant, whose keys are either scattered or a partition. --keys
    /// does not apply.
    Partitions(MeasureArguments),
    /// Compare transactions of 1 to 8 keys with PUTs of the same size, and measure contention
    ///
    /// Covers keys in one shard and in several, 0, 1 and 50 % hot transactions, JSON and CBOR, and
    /// the memory for outcomes of transactions with ids.
    Transactions(MeasureArguments),
    /// Compare transfers between accounts with etcd: three nodes each, on disk
    ///
    /// Each row has its own numbers of accounts and clients, regardless of --connections, --keys and
    /// --value-size. A quick look: --pairs 2 --window-ms 400
    ///
    /// Debian package: etcd-server
    Transfers {
        #[command(flatten)]
        transfers: transfers::Arguments,
        #[command(flatten)]
        measure: MeasureArguments,
    },
    /// Measure the history checkers on recorded and on generated histories
    ///
    /// If Go and the module of Porcupine are installed, Porcupine is measured as well.
    Checker(checker::Arguments),
    /// Send a load to a running server and print latencies
    ///
    /// All keys are written first, unless --no-fill is set.
    Load(LoadArguments),
    /// Run a baseline server in the foreground
    Baseline {
        /// Baseline server
        kind: Baseline,
        /// Address and port to serve on
        #[arg(long, default_value = "127.0.0.1:8090")]
        listen: SocketAddr,
    },
}

#[derive(Subcommand)]
enum PeersCommand {
    /// Same as the top-level command `cluster`
    Cluster(ClusterArguments),
}

#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
struct ClusterArguments {
    #[command(subcommand)]
    command: Option<ClusterCommand>,
    #[command(flatten)]
    measure: MeasureArguments,
}

#[derive(Subcommand)]
enum ClusterCommand {
    /// Kill leaders under load, and measure the time until their shards accept writes again
    ///
    /// --connections is the number of clients. Each writes a key about every 5 ms.
    Failover {
        /// Number of leaders to kill, one after another
        #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=1000))]
        kills: u16,
        #[command(flatten)]
        measure: MeasureArguments,
    },
    /// Replace each node in turn under load, and measure the latency of writes
    ///
    /// --connections is the number of clients. Each writes a key about every 5 ms.
    Replacement {
        /// Amount of data on each node, in MiB
        #[arg(long, default_value_t = 512, value_parser = clap::value_parser!(u64).range(1..=65_536))]
        megabytes: u64,
        /// Size of the values in this data, in bytes
        #[arg(long, default_value_t = 1_024)]
        #[arg(value_parser = clap::value_parser!(u32).range(1..=4_194_304))]
        held_value_size: u32,
        #[command(flatten)]
        measure: MeasureArguments,
    },
    /// Double the shards under load, and measure throughput, latency and time
    Resharding {
        /// Number of keys; one more cluster has ten times as many, unless --only excludes it
        #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
        held_keys: u64,
        #[command(flatten)]
        measure: MeasureArguments,
    },
}

#[derive(Args)]
struct MeasureArguments {
    /// Path of the server binary [default: trandb-server in the directory of this program]
    #[arg(long)]
    server: Option<PathBuf>,
    /// Number of pairs of measurement windows; a pair has one window for each server
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pairs: u16,
    /// Duration of a window in milliseconds
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(50..=60_000))]
    window_ms: u64,
    #[command(flatten)]
    shape: ShapeArguments,
    /// Run only measurements whose name in the table contains this text; may be repeated
    #[arg(long)]
    only: Vec<String>,
    /// Print the results as JSON
    #[arg(long)]
    json: bool,
}

/// The shape of the load. The goals apply to the defaults.
#[derive(Args)]
struct ShapeArguments {
    /// Number of keep-alive connections
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    connections: u16,
    /// Number of keys, of 16 bytes each
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Size of a value in bytes, at most 4 MiB
    #[arg(long, default_value_t = 128)]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=4_194_304))]
    value_size: u32,
}

#[derive(Args)]
struct LoadArguments {
    /// Address of the server
    #[arg(default_value = "127.0.0.1:8080")]
    address: SocketAddr,
    /// Protocol of the server
    #[arg(long, default_value = "trandb")]
    protocol: Protocol,
    /// Constant rate in requests per second (open loop) [default: closed loop]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    rate: Option<u32>,
    /// Duration in seconds, at most 600
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Maximum number of requests in flight per connection
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    pipeline: u16,
    /// Percentage of PUTs; all other requests are GETs
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=100))]
    writes: u8,
    #[command(flatten)]
    shape: ShapeArguments,
    /// Do not write all keys first
    #[arg(long)]
    no_fill: bool,
    /// Seed of the random keys
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Print the results as JSON
    #[arg(long)]
    json: bool,
}

fn main() -> ExitCode {
    let Arguments { command, goals } = Arguments::parse();
    match run(command.unwrap_or(Command::Goals(goals))) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("trandb-bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Runs a command. Returns whether all goals were reached and all requests succeeded.
fn run(command: Command) -> anyhow::Result<bool> {
    match command {
        Command::Baseline { kind, listen } => serve(kind, listen).map(|()| true),
        Command::Checker(arguments) => checker::run(&arguments),
        Command::Load(arguments) => run_load(&arguments),
        Command::Goals(arguments) => measure(arguments, goals::measure_standalone),
        Command::Peers {
            command: None,
            measure: arguments,
        } => measure(arguments, goals::measure_peers),
        Command::Peers {
            command: Some(PeersCommand::Cluster(arguments)),
            ..
        }
        | Command::Cluster(arguments) => measure_cluster(arguments),
        Command::Disk {
            disk,
            measure: arguments,
        } => measure(arguments, |launcher, settings| {
            disk::measure(launcher, settings, &disk)
        }),
        Command::Counts(arguments) => measure(arguments, counts::measure),
        Command::Access(arguments) => measure(arguments, access::measure),
        Command::Keys(arguments) => measure(arguments, keys::measure),
        Command::Ranges {
            export_keys,
            measure: arguments,
        } => measure(arguments, |launcher, settings| {
            ranges::measure(launcher, settings, export_keys)
        }),
        Command::Shards(arguments) => measure(arguments, shards::measure),
        Command::Partitions(arguments) => measure(arguments, partitions::measure),
        Command::Transactions(arguments) => measure(arguments, transactions::measure),
        Command::Transfers {
            transfers,
            measure: arguments,
        } => measure(arguments, |launcher, settings| {
            transfers::measure(launcher, settings, &transfers)
        }),
    }
}

fn measure_cluster(arguments: ClusterArguments) -> anyhow::Result<bool> {
    match arguments.command {
        None => measure(arguments.measure, cluster::measure),
        Some(ClusterCommand::Failover {
            kills,
            measure: arguments,
        }) => measure(arguments, |launcher, settings| {
            cluster::failover(launcher, settings, kills.into())
        }),
        Some(ClusterCommand::Replacement {
            megabytes,
            held_value_size: value_bytes,
            measure: arguments,
        }) => measure(arguments, |launcher, settings| {
            let data_size = cluster::DataSize {
                megabytes,
                value_bytes,
            };
            cluster::replacement(launcher, settings, data_size)
        }),
        Some(ClusterCommand::Resharding {
            held_keys,
            measure: arguments,
        }) => measure(arguments, |launcher, settings| {
            cluster::resharding(launcher, settings, held_keys)
        }),
    }
}

fn measure(
    arguments: MeasureArguments,
    benchmark: impl FnOnce(&ServerLauncher, &Settings) -> anyhow::Result<Report>,
) -> anyhow::Result<bool> {
    anyhow::ensure!(cfg!(target_os = "linux"), "the benchmarks need Linux");
    process::kill_children_on_signals()?;
    let settings = Settings {
        pairs: arguments.pairs.into(),
        window: Duration::from_millis(arguments.window_ms),
        connections: arguments.shape.connections.into(),
        keys: arguments.shape.keys,
        value_size: usize::try_from(arguments.shape.value_size)?,
        only: arguments.only,
    };
    let report = benchmark(&ServerLauncher::new(arguments.server)?, &settings)?;
    if arguments.json {
        println!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        println!("{}", report.to_text());
    }
    Ok(report.has_passed())
}

fn run_load(arguments: &LoadArguments) -> anyhow::Result<bool> {
    let codec = arguments
        .protocol
        .codec(usize::try_from(arguments.shape.value_size)?);
    let keys = arguments.shape.keys;
    let load = Load {
        connections: arguments.shape.connections.into(),
        pipeline_depth: arguments.pipeline.into(),
        loop_mode: arguments.rate.map_or(LoopMode::Closed, LoopMode::Open),
        duration: Duration::from_secs(arguments.seconds),
        mix: Mix {
            keys,
            writes_percent: arguments.writes,
            order: KeyOrder::Random,
            request_limit: None,
        },
        seed: arguments.seed,
    };
    if !arguments.no_fill && arguments.protocol != Protocol::Constant {
        let fill = Load {
            mix: Mix::fill(keys),
            loop_mode: LoopMode::Closed,
            duration: load::DURATION_MAX,
            ..load
        };
        load::run(&arguments.address, &*codec, &fill)
            .and_then(load::LoadResult::ensure_success)
            .context("cannot write all keys")?;
    }
    let result = load::run(&arguments.address, &*codec, &load)?;
    let report = LoadReport::from(&result);
    if arguments.json {
        println!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        println!("{}", report.to_text());
    }
    Ok(result.failed == 0)
}

fn serve(kind: Baseline, listen: SocketAddr) -> anyhow::Result<()> {
    tokio::runtime::Runtime::new()?.block_on(async {
        let listener = tokio::net::TcpListener::bind(listen)
            .await
            .with_context(|| format!("cannot listen on {listen}"))?;
        kind.serve(listener).await
    })
}
