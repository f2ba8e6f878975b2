//! The life of the process, from the command line to its exit.

mod cluster_node;
mod serving;

use std::{
    future::pending, io::Write as _, num::NonZeroUsize, path::Path, process::ExitCode, sync::Arc,
};

use anyhow::Context as _;
use clap::error::ErrorKind;
use tokio::runtime::{self, Runtime};
use tracing::{info, warn};
use trandb_config::{ByteLimits, Command, CommandLine, Config, Variables};
use trandb_database::{
    Database,
    ceiling::{Ceiling, Measure},
    clock::{new_epoch, wall_clock},
    shards::outcome_bytes,
    task,
    transactions::TransactionContext,
};
use trandb_http::connection;
use trandb_local::{LocalShards, MemoryBudget, persistence};
use trandb_startup::{
    disk::{self, Owner, exit_on_failure},
    export::export,
    health_check, identity,
    salvage::salvage,
    signals,
};
use trandb_storage::{Fsync, JournalOptions};
use trandb_telemetry::logging;

use self::{cluster_node::serve_cluster_node, serving::serve_database};
use crate::{
    load::load,
    routes::{Layers, ServerShards},
    testing::Testing,
};

/// Runs the program `trandb-server` with the arguments of this process.
pub fn main() -> ExitCode {
    let line = match CommandLine::try_from_args(std::env::args_os()) {
        Ok(read) => read,
        // Only this package knows the commit, so that a new commit does not rebuild `trandb-config`.
        Err(error) if error.kind() == ErrorKind::DisplayVersion => {
            let version = env!("PROGRAM_VERSION");
            let _ = writeln!(std::io::stdout(), "trandb-server {version}");
            return ExitCode::SUCCESS;
        }
        Err(error) => error.exit(),
    };
    let config = line.config;
    let done = match line.command {
        Some(Command::Healthcheck) if line.has_listen_flag => {
            health_check::check_liveness(config.listen)
        }
        Some(Command::Healthcheck) => {
            let of_container = health_check::container_listen_address();
            health_check::check_liveness(of_container.unwrap_or(config.listen))
        }
        Some(Command::Export {
            directory,
            output,
            all,
        }) => export(&directory, &output, all),
        Some(Command::Salvage { directory }) => salvage(&directory),
        None => run(config),
    };
    logging::flush();
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // Standard error may be closed.
            let _ = writeln!(std::io::stderr(), "trandb-server: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(mut config: Config) -> anyhow::Result<()> {
    logging::start(&config.log, config.log_format)?;
    log_data_place(&config)?;
    let variables = Variables::from_iter(std::env::vars_os());
    config.check_protection(&variables)?;
    for variable in variables.unknown() {
        warn!(variable, "unknown setting: see --help");
    }
    match rlimit::increase_nofile_limit(u64::MAX) {
        Ok(open_files_max) => limit_connections(&mut config, open_files_max),
        Err(error) => warn!(%error, "the limit of open files could not be raised"),
    }
    runtime(config.threads)
        .context("the runtime could not be started")?
        .block_on(serve(&config))
}

/// Writes the first line of the log.
fn log_data_place(config: &Config) -> anyhow::Result<()> {
    if let Some((path, _)) = config.data.directory()? {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.into());
        info!(path = %path.display(), "the data is kept in a directory");
    } else {
        info!("the data is in memory only: this process loses it when it stops");
    }
    Ok(())
}

/// Lowers the limit of connections to what the limit of open files permits.
fn limit_connections(config: &mut Config, open_files_max: u64) {
    let possible = connection::clamp_connections(config.connections_max, open_files_max);
    if possible < config.connections_max {
        warn!(
            connections_max = possible,
            open_files_max,
            "the limit of open files (ulimit -n) allows fewer connections than --connections-max"
        );
        config.connections_max = possible;
    }
}

/// On a single core a second thread would only compete with the first.
fn runtime(threads: Option<u16>) -> std::io::Result<Runtime> {
    let cores = || std::thread::available_parallelism().map_or(2, NonZeroUsize::get);
    let threads = threads.map_or_else(cores, usize::from);
    let mut builder = match threads {
        1 => runtime::Builder::new_current_thread(),
        _ => runtime::Builder::new_multi_thread(),
    };
    if threads > 1 {
        builder.worker_threads(threads);
    }
    builder.enable_all().build()
}

async fn serve(config: &Config) -> anyhow::Result<()> {
    signals::ignore_other_signals()?;
    let limits = config.byte_limits()?;
    let ceiling = monitor_memory(config, limits)?;
    let directory = config.data.directory()?;
    config.check_load()?;
    let layers = &Layers {
        access: config.start_access_control()?,
        telemetry: config.start_telemetry()?,
        testing: Testing::from_flags(&config.testing)?,
    };
    if let Some(warning) = config.exposure_warning() {
        warn!("{warning}");
    }
    let served = match (config.cluster.member_config(config.listen)?, directory) {
        (None, None) => serve_in_memory(config, (limits, ceiling), layers).await,
        (None, Some((path, fsync))) => {
            serve_on_disk(config, (limits, ceiling), layers, path, fsync).await
        }
        (Some(member), _) => {
            serve_cluster_node(config, (limits, ceiling), layers, member, directory).await
        }
    };
    layers.flush().await;
    served.inspect(|()| info!("stopped"))
}

/// Returns the memory ceiling, and starts to measure the process against it.
fn monitor_memory(config: &Config, limits: ByteLimits) -> anyhow::Result<Arc<Ceiling>> {
    let ceiling = Arc::new(config.ceiling());
    if let Some(warning) = config.memory_warning(limits, &ceiling) {
        warn!("{warning}");
    }
    let marks = trandb_heap::Marks {
        data_limit: limits.memory_limit,
        shortage: ceiling.threshold(Measure::TRIM_HEAP.0),
        ceiling: ceiling.bytes(),
        total: ceiling.total(),
    };
    let measured = Arc::clone(&ceiling);
    let threads = tokio::runtime::Handle::current().metrics().num_workers();
    trandb_heap::monitor(marks, threads, move |used| measured.record(used))
        .context("a thread could not be started")?;
    Ok(ceiling)
}

async fn serve_in_memory(
    config: &Config,
    (limits, ceiling): (ByteLimits, Arc<Ceiling>),
    layers: &Layers,
) -> anyhow::Result<()> {
    let memory = Arc::new(MemoryBudget::under(ceiling, limits.memory_limit));
    let shards = LocalShards::new(config.layout(), new_epoch(), memory);
    task::spawn(shards.clone().run_shedding());
    let context = TransactionContext::new(new_epoch(), wall_clock());
    let database = Database::new(ServerShards::Plain(shards), context);
    if let Some(path) = &config.testing.load {
        load(path, &database, layers.testing.as_deref()).await?;
    }
    serve_until_signal(config, limits, layers, database).await
}

async fn serve_until_signal(
    config: &Config,
    limits: ByteLimits,
    layers: &Layers,
    database: Database<ServerShards>,
) -> anyhow::Result<()> {
    let (shutdown, fatal) = (Box::pin(pending()), Box::pin(pending()));
    let served = serve_database(config, limits, layers, (database, None), shutdown, fatal);
    served.await.map(drop)
}

async fn serve_on_disk(
    config: &Config,
    (limits, ceiling): (ByteLimits, Arc<Ceiling>),
    layers: &Layers,
    path: &Path,
    fsync: Fsync,
) -> anyhow::Result<()> {
    let memory = Arc::new(MemoryBudget::under(ceiling, limits.memory_limit));
    // Blocks this thread, which has nothing else to do yet.
    let opened = disk::open_directory(config, path).and_then(|directory| {
        let options = JournalOptions {
            fsync,
            ..JournalOptions::default()
        };
        let budget = |count| outcome_bytes(limits.memory_limit, count);
        persistence::open_directory(&directory, options, config.layout(), new_epoch(), budget)
    });
    let mut opened = opened.map_err(|error| disk::with_remedy(error, path, Owner::SingleServer))?;
    let journal = Arc::clone(opened.log().journal());
    task::spawn(exit_on_failure(journal));
    let clock = opened.resume_clock(wall_clock)?;
    let context = TransactionContext::with_clock(new_epoch(), clock.log_clock());
    let directory = opened.log().journal().directory().clone();
    let (id, runs) = (
        identity::database_id(&directory),
        identity::begin_run(&directory),
    );
    task::spawn(clock.run());
    let (shards, snapshots) = LocalShards::with_log(opened, Arc::clone(&memory));
    if memory.used() > memory.limit() {
        warn!(
            used = memory.used(),
            limit = memory.limit(),
            "the data exceeds the memory limit: writes fail until keys are deleted"
        );
    }
    task::spawn(snapshots.run());
    task::spawn(shards.clone().run_shedding());
    let database =
        Database::new(ServerShards::Plain(shards.clone()), context).with_identity(id, runs.clone());
    // The coordinators of undecided transactions ended with the previous process. The locks of those transactions would
    // delay the first requests.
    database.resolve_all().await;
    let served = serve_until_signal(config, limits, layers, database).await;
    if shards.close().await.is_err() {
        // `exit_on_failure` ends the process.
        pending::<()>().await;
    }
    identity::end_run(&directory, &runs);
    served
}
