//! Benchmarks of three nodes on this machine, in comparison with a single node and with etcd.
//!
//! All nodes share both cores with the load generator, so the ratios reflect the CPU time of the
//! whole cluster. The idle cluster of a comparison keeps running.
//!
//! Clients of TranDB send the Python client's requests. In the main rows they call the leaders of their shards, as the
//! client libraries do. In the other rows they are distributed over all nodes, as behind a load balancer. Clients of
//! etcd are connected to its leader, which is the fastest setup.

mod client;
mod etcd;
mod failover;
pub(crate) mod nodes;
mod replacement;
mod resharding;

use std::{num::NonZeroU16, path::Path, time::Duration};

use anyhow::Context;

use self::nodes::Nodes;
pub(crate) use self::nodes::{http_get, http_post};
use crate::{
    compare::{Comparison, Ratio, Row, Settings, Side, Window, measure_window},
    goals::{compare, compare_in},
    load::{self, Load},
    process::{Directory, machine_tcp_sends, sleep},
    protocol::{Protocol, client::PYTHON_RECEIPT_BATCH},
    report::Report,
    servers::{Peer, Server, ServerLauncher},
    stats::{Goal, Quartiles},
    transactions::{self, plan::KeyPlacement},
    workload::{KeyOrder, Mix},
};

pub use self::{
    failover::failover,
    replacement::{DataSize, replacement},
    resharding::resharding,
};

/// The flag of the clusters whose floors guard the requests across shards.
pub(crate) const FOUR_SHARDS: &str = "--shards=4";

/// Measured numbers of clients. Each has its own connection.
const CLIENT_COUNTS: [usize; 2] = [64, 256];

/// Measured operations, in this order.
const OPERATIONS: [&str; 2] = ["reads", "writes"];

/// The reads of a cluster with `--read-lease`.
const LEASED_READS: &str = "leased reads";

/// PUTs without an id.
const BARE_PUTS: &str = "bare PUTs";

fn case_name(operation: &str, peer: &str, clients: usize, at_leaders: bool) -> String {
    let at = if at_leaders {
        " at the leaders"
    } else {
        " at any node"
    };
    format!("{operation} vs {peer}, {clients} clients{at}")
}

/// Runs the benchmarks without node failures.
pub fn measure(launcher: &ServerLauncher, settings: &Settings) -> anyhow::Result<Report> {
    let settings = &Settings {
        connections: CLIENT_COUNTS[0],
        ..settings.clone()
    };
    let mut report = Report::new(settings.clone());
    let nodes = Nodes::start(launcher, &[FOUR_SHARDS])?;
    let shards = nodes.shards()?;
    let mut cluster = nodes.into_server()?;
    measure_idle(&cluster, settings, &mut report)?;
    settings.fill(&cluster)?;
    count_sends(settings, &mut cluster, &mut report)?;
    let single = launcher.trandb_on_both_cores()?;
    settings.fill(&single)?;
    compare_with_etcd(launcher, settings, (&mut cluster, &single), &mut report)?;
    for (operation, goals) in [("reads", [0.4, 0.45]), ("writes", [0.2, 0.3])] {
        compare_operation(
            settings,
            operation,
            (&mut cluster, &single),
            goals.map(Goal::AtLeast),
            &mut report,
        )?;
    }
    cluster.set_leaders(Some(nodes::leaders(cluster.address())?));
    compare_transactions(settings, shards, [&cluster, &single], &mut report)?;
    Ok(report)
}

/// Starts three nodes with four shards.
pub(crate) fn start(launcher: &ServerLauncher) -> anyhow::Result<Server> {
    start_with(launcher, &[FOUR_SHARDS])
}

/// Starts three nodes with `flags`.
pub(crate) fn start_with(launcher: &ServerLauncher, flags: &[&str]) -> anyhow::Result<Server> {
    Nodes::start(launcher, flags)?.into_server()
}

/// Starts three nodes with data directories in `directory`.
pub(crate) fn start_on_disk(
    launcher: &ServerLauncher,
    directory: &Path,
    flags: &[&str],
) -> anyhow::Result<Server> {
    Nodes::start_on_disk(launcher, directory, flags)?.into_server()
}

/// Starts three nodes of etcd that sync their data in `directory`. Clients call the leader, or else all nodes.
pub(crate) fn start_etcd_on_disk(
    program: &Path,
    directory: &Path,
    at_leader: bool,
) -> anyhow::Result<Server> {
    let cluster = etcd::EtcdCluster::new(directory).with_syncs();
    if at_leader {
        cluster.start(program)
    } else {
        cluster.with_clients_anywhere().start(program)
    }
}

/// Starts three nodes of etcd that have all keys.
///
/// After many writes, etcd 3.4 reads at a quarter of its normal speed. So it is restarted after the
/// keys are written.
pub(crate) fn start_filled_etcd(
    launcher: &ServerLauncher,
    settings: &Settings,
    program: &Path,
) -> anyhow::Result<Server> {
    let cluster = etcd::EtcdCluster::new(launcher.scratch_path());
    let filled = cluster.start(program)?;
    settings.fill(&filled)?;
    filled.stop()?;
    cluster.start(program)
}

/// Compares reads and writes with etcd: those of the cluster, and those of a single node as their upper bound.
///
/// Writes are measured last, since they slow down etcd's reads.
fn compare_with_etcd(
    launcher: &ServerLauncher,
    settings: &Settings,
    (cluster, single): (&mut Server, &Server),
    report: &mut Report,
) -> anyhow::Result<()> {
    let bound_name = |operation, clients| {
        format!(
            "a single node's {operation} vs {}, {clients} clients",
            etcd::NAME
        )
    };
    let is_skipped = |(operation, clients, at_leaders)| {
        settings.skips(&case_name(operation, etcd::NAME, clients, at_leaders))
            && settings.skips(&bound_name(operation, clients))
    };
    let skips_leased = cases_of(LEASED_READS).all(is_skipped);
    if skips_leased && cases().chain(cases_of(BARE_PUTS)).all(is_skipped) {
        return Ok(());
    }
    let Some(program) = report.find_or_skip(Peer::Etcd) else {
        return Ok(());
    };
    let etcd = start_filled_etcd(launcher, settings, &program)?;
    if !skips_leased {
        let mut leased = Nodes::start(launcher, &[FOUR_SHARDS, "--read-lease"])?.into_server()?;
        settings.fill(&leased)?;
        compare_operation(
            settings,
            LEASED_READS,
            (&mut leased, &etcd),
            [Goal::None; 2],
            report,
        )?;
    }
    for (operation, goals) in [("reads", [2.2, 2.5]), ("writes", [1.8, 2.5])] {
        compare_operation(
            settings,
            operation,
            (cluster, &etcd),
            goals.map(Goal::AtLeast),
            report,
        )?;
        for connections in CLIENT_COUNTS {
            let settings = Settings {
                connections,
                ..settings.clone()
            };
            let load = settings.load(mix(operation, &settings), 1);
            let name = bound_name(operation, connections);
            compare(report, &settings, &name, Goal::None, [single, &etcd], load)?;
        }
    }
    let goals = [1.8, 2.5].map(Goal::AtLeast);
    compare_operation(settings, BARE_PUTS, (cluster, &etcd), goals, report)
}

/// Compares synced writes with etcd. All data directories are in `parent`.
pub(crate) fn compare_on_disk(
    launcher: &ServerLauncher,
    settings: &Settings,
    parent: &Path,
    report: &mut Report,
) -> anyhow::Result<()> {
    let cases = [("writes", true), ("writes", false), (BARE_PUTS, true)];
    let cases = cases.map(|(operation, at_leaders)| {
        let name = case_name(operation, etcd::NAME, settings.connections, at_leaders);
        (format!("synced {name}"), protocol(operation), at_leaders)
    });
    if cases.iter().all(|(name, ..)| settings.skips(name)) {
        return Ok(());
    }
    let Some(program) = report.find_or_skip(Peer::Etcd) else {
        return Ok(());
    };
    let directory = Directory::new(parent)?;
    let mut cluster = start_on_disk(launcher, directory.path(), &[FOUR_SHARDS])?;
    let etcd = start_etcd_on_disk(&program, directory.path(), true)?;
    settings.fill(&cluster)?;
    settings.fill(&etcd)?;
    let load = settings.load(Mix::puts(settings.keys), 1);
    for (name, protocol, at_leaders) in cases {
        let goal = Goal::AtLeast(if at_leaders { 2.5 } else { 1.8 });
        let leaders = at_leaders.then(|| nodes::leaders(cluster.address()));
        cluster.set_leaders(leaders.transpose()?);
        compare_in(
            protocol,
            report,
            settings,
            &name,
            goal,
            [&cluster, &etcd],
            load,
        )?;
    }
    Ok(())
}

/// Returns all compared cases: the operation, the number of clients, and whether they connect to
/// the leaders.
fn cases() -> impl Iterator<Item = (&'static str, usize, bool)> {
    OPERATIONS.into_iter().flat_map(cases_of)
}

/// Returns the [`cases`] of one operation.
fn cases_of(operation: &str) -> impl Iterator<Item = (&str, usize, bool)> {
    let clients = CLIENT_COUNTS.into_iter();
    clients.flat_map(move |count| [true, false].map(|at_leaders| (operation, count, at_leaders)))
}

/// Compares two servers in the [`cases`] of `operation`. The goals are for clients anywhere, and at the leaders.
fn compare_operation(
    settings: &Settings,
    operation: &str,
    (ours, peer): (&mut Server, &Server),
    goals: [Goal; 2],
    report: &mut Report,
) -> anyhow::Result<()> {
    for (_, connections, at_leaders) in cases_of(operation) {
        let mix = mix(operation, settings);
        let settings = Settings {
            connections,
            ..settings.clone()
        };
        let leaders = at_leaders.then(|| nodes::leaders(ours.address()));
        ours.set_leaders(leaders.transpose()?);
        let name = case_name(operation, peer.name(), connections, at_leaders);
        let load = settings.load(mix, 1);
        let result = compare_in(
            protocol(operation),
            report,
            &settings,
            &name,
            goals[usize::from(at_leaders)],
            [&*ours, peer],
            load,
        );
        ours.set_leaders(None);
        result?;
    }
    Ok(())
}

/// Compares transactions of two keys in two shards, and measures their CPU time in the cluster.
/// `shards` is the cluster's number of shards; a single node has at least as many.
fn compare_transactions(
    settings: &Settings,
    shards: NonZeroU16,
    [cluster, single]: [&Server; 2],
    report: &mut Report,
) -> anyhow::Result<()> {
    let name = format!(
        "transactions of 2 keys in 2 shards vs {}, {} clients at the leaders",
        single.name(),
        settings.connections
    );
    let cpu_name = "µs of CPU in the cluster for a transaction over two shards";
    if settings.skips(&name) && settings.skips(cpu_name) {
        return Ok(());
    }
    let (codec, count) = transactions::two_key_codec(
        settings.keys,
        KeyPlacement::SeparateShards,
        shards,
        settings,
    )?;
    let mix = Mix {
        order: KeyOrder::Sequential,
        ..Mix::puts(count)
    };
    let load = settings.load(mix, 1);
    let side = |server| Side {
        server,
        codec: &codec,
        load,
        allows_unavailable: false,
    };
    let comparison = Comparison {
        name: &name,
        goal: Goal::None,
        ratio: Ratio::Throughput,
        ours: side(cluster),
        peer: side(single),
    };
    for server in [cluster, single] {
        transactions::run_counted(server, &codec, settings, Mix::fill(count))?;
    }
    if !settings.skips(&name) {
        report.add(comparison.run(settings).with_context(|| name.clone())?);
    }
    if !settings.skips(cpu_name) {
        let row = measure_cpu(cpu_name, Goal::AtMost(500.0), &side(cluster), settings);
        report.add(row.context(cpu_name)?);
    }
    for server in [cluster, single] {
        let reads = Mix {
            writes_percent: 0,
            ..Mix::fill(count)
        };
        let read = transactions::run_counted(server, &codec, settings, reads);
        read.context("cannot read all values back")?;
    }
    Ok(())
}

/// Measures the CPU time per request in microseconds, after one warm-up window.
fn measure_cpu(
    name: &str,
    goal: Goal,
    side: &Side<'_>,
    settings: &Settings,
) -> anyhow::Result<Row> {
    measure_window(side)?;
    let windows = (0..settings.pairs).map(|_| measure_window(side));
    let windows = windows.collect::<anyhow::Result<Vec<_>>>()?;
    let figure = Quartiles::from_samples(windows.iter().map(|window| window.cpu_us));
    let mut row = Row::new(name, goal, figure.context("there are no windows")?, None);
    row.ours = Window::medians(&windows);
    Ok(row)
}

/// Counts the sends between nodes per request, in all [`cases`].
fn count_sends(
    settings: &Settings,
    cluster: &mut Server,
    report: &mut Report,
) -> anyhow::Result<()> {
    /// The request of the client, and its response.
    const CLIENT_SENDS: f64 = 2.0;
    let codec = cluster.protocol.codec(settings.value_size);
    for (operation, connections, at_leaders) in cases() {
        let at = if at_leaders {
            " at the leaders"
        } else {
            " at any node"
        };
        let name =
            format!("sends between nodes per request: {operation}, {connections} clients{at}");
        if settings.skips(&name) {
            continue;
        }
        let leaders = at_leaders.then(|| nodes::leaders(cluster.address()));
        cluster.set_leaders(leaders.transpose()?);
        let load = Load {
            connections,
            ..settings.load(mix(operation, settings), 1)
        };
        let before = machine_tcp_sends()?;
        let result = load::run(cluster.targets(), &*codec, &load)?.ensure_success()?;
        let sends = (machine_tcp_sends()? - before) as f64 / result.succeeded as f64;
        let receipt_batches =
            f64::from(load.mix.writes_percent) / 100.0 / PYTHON_RECEIPT_BATCH as f64;
        report.add(Row::new(
            &name,
            Goal::None,
            Quartiles::exact(sends - CLIENT_SENDS * (1.0 + receipt_batches)),
            None,
        ));
    }
    cluster.set_leaders(None);
    Ok(())
}

fn protocol(operation: &str) -> Protocol {
    match operation {
        BARE_PUTS => Protocol::TrandbBare,
        _ => Protocol::Trandb,
    }
}

fn mix(operation: &str, settings: &Settings) -> Mix {
    match operation {
        "writes" | BARE_PUTS => Mix::puts(settings.keys),
        _ => Mix::gets(settings.keys),
    }
}

/// Measures the CPU time of a cluster without clients.
fn measure_idle(cluster: &Server, settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    const WINDOW: Duration = Duration::from_secs(5);
    const WINDOWS: usize = 4;
    let name = "idle: share of one core, three nodes together";
    if settings.skips(name) {
        return Ok(());
    }
    // The nodes finish their startup first.
    sleep(WINDOW);
    let mut shares = Vec::new();
    for _ in 0..WINDOWS {
        let before = cluster.cpu_time()?;
        sleep(WINDOW);
        let used = cluster.cpu_time()?.saturating_sub(before);
        shares.push(used.as_secs_f64() / WINDOW.as_secs_f64());
    }
    let figure = Quartiles::from_samples(shares).context("there are no windows")?;
    report.add(Row::new(name, Goal::AtMost(0.03), figure, None));
    Ok(())
}
