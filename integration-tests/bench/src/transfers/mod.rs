//! Transfers between accounts: three nodes of TranDB in comparison with three nodes of etcd.
//!
//! Both clusters sync their writes to the same disk, and their clients call the leaders. TranDB gets
//! the requests of the Python client.
//!
//! A transfer reads two random accounts in one request, and writes them in a second one that
//! checks their versions. Its latency includes all attempts. The total of the accounts is checked
//! after every window.
//!
//! Each case has a floor for a default cluster, and one for four shards, which guards two-phase commit.

pub(crate) mod generator;

use std::{path::PathBuf, sync::Arc};

use anyhow::Context;
use clap::Args;
use hdrhistogram::Histogram;
use trandb_common::Partitioning;

use self::generator::{Api, Generator, Method};
use crate::{
    cluster,
    compare::{Ratio, Row, Settings, Window, WindowMeter, evaluate},
    disk,
    process::Directory,
    report::Report,
    routes::Routes,
    servers::{Peer, Server, ServerLauncher},
    stats::{Goal, Quartiles},
};

/// Arguments of the command `transfers`.
#[derive(Args)]
pub struct Arguments {
    /// Measure TranDB alone, for example to profile it
    #[arg(long)]
    alone: bool,
    /// Compare with another binary of TranDB instead of etcd
    #[arg(long, value_name = "SERVER", conflicts_with = "alone")]
    against: Option<PathBuf>,
    /// Distribute the clients of these systems over all nodes, instead of calling the leaders
    #[arg(long, value_name = "SYSTEMS", value_delimiter = ',')]
    any_node: Vec<Api>,
    /// Existing directory for the data, even one in memory [default: the directory of this program]
    #[arg(long)]
    dir: Option<PathBuf>,
}

/// A measured workload.
struct Case {
    /// The method of TranDB. etcd always reads and then writes.
    method: Method,
    accounts: usize,
    clients: usize,
    /// TranDB's least commits per second, divided by etcd's: by default, and with four shards.
    ratios_min: [f64; 2],
}

const CASES: [Case; 6] = [
    Case::new(Method::ReadThenWrite, 1000, 1, [1.3, 0.9]),
    Case::new(Method::ReadThenWrite, 1000, 32, [2.4, 0.9]),
    Case::new(Method::ReadThenWrite, 10, 8, [1.8, 0.55]),
    Case::new(Method::ReadThenWrite, 10, 32, [2.0, 0.5]),
    Case::new(Method::ReadThenWrite, 2, 32, [1.6, 2.0]),
    Case::new(Method::OneRequest, 10, 32, [12.0, 2.8]),
];

/// A measured cluster of TranDB.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Setup {
    /// The default shards.
    Default,
    FourShards,
}

impl Case {
    const fn new(method: Method, accounts: usize, clients: usize, ratios_min: [f64; 2]) -> Self {
        Self {
            method,
            accounts,
            clients,
            ratios_min,
        }
    }

    /// The goals for the commits per second and for the 99th percentile of the latency, each divided by etcd's.
    fn goals(&self, setup: Setup) -> (Goal, Goal) {
        let [default, four_shards] = self.ratios_min.map(Goal::AtLeast);
        match setup {
            Setup::Default => (default, Goal::AtMost(1.0)),
            Setup::FourShards => (four_shards, Goal::AtMost(2.0)),
        }
    }

    fn name(&self, setup: Setup) -> String {
        let (accounts, clients) = (self.accounts, self.clients);
        let plural = if clients == 1 { "" } else { "s" };
        let kind = match self.method {
            Method::ReadThenWrite => "transfers",
            Method::OneRequest => "transfers in one request",
        };
        let setup = match setup {
            Setup::Default => "1 shard",
            Setup::FourShards => "4 shards",
        };
        format!("{setup}: {kind}, {accounts} accounts, {clients} client{plural}")
    }

    fn keys(&self) -> Arc<[String]> {
        let key = |number| format!("a{}-{}/{number}", self.accounts, self.clients);
        (0..self.accounts).map(key).collect()
    }
}

/// A running cluster.
struct Cluster {
    server: Server,
    api: Api,
    at_leaders: bool,
    /// The data of the nodes. It is deleted after they have ended.
    _directory: Directory,
}

impl Cluster {
    fn find_routes(&self) -> anyhow::Result<Routes> {
        let addresses = self.server.addresses();
        if self.api == Api::Trandb && self.at_leaders {
            Routes::find_leaders(addresses, Partitioning::NONE)
        } else {
            // If etcd's clients call its leader, they have no other address.
            Ok(Routes::any_node(addresses))
        }
    }
}

/// Measures all cases.
pub fn measure(
    launcher: &ServerLauncher,
    settings: &Settings,
    arguments: &Arguments,
) -> anyhow::Result<Report> {
    let mut report = Report::new(settings.clone());
    report.workload = Some("A request is a whole transfer with all its attempts".to_owned());
    for setup in [Setup::Default, Setup::FourShards] {
        if !CASES.iter().all(|case| settings.skips(&case.name(setup))) {
            measure_setup(setup, launcher, settings, arguments, &mut report)?;
        }
    }
    Ok(report)
}

/// Measures all cases on new clusters.
fn measure_setup(
    setup: Setup,
    launcher: &ServerLauncher,
    settings: &Settings,
    arguments: &Arguments,
    report: &mut Report,
) -> anyhow::Result<()> {
    let flags = (setup == Setup::FourShards).then_some(cluster::FOUR_SHARDS);
    let parent = &match &arguments.dir {
        Some(directory) => directory.clone(),
        None => disk::default_directory()?,
    };
    let at_leaders = |api| !arguments.any_node.contains(&api);
    let start_trandb = |launcher: &ServerLauncher| {
        let directory = Directory::new(parent)?;
        anyhow::Ok(Cluster {
            server: cluster::start_on_disk(launcher, directory.path(), flags.as_slice())?,
            api: Api::Trandb,
            at_leaders: at_leaders(Api::Trandb),
            _directory: directory,
        })
    };
    let ours = start_trandb(launcher)?;
    let peer = if arguments.alone {
        None
    } else if let Some(server) = &arguments.against {
        Some(start_trandb(&ServerLauncher::new(Some(server.clone()))?)?)
    } else if let Some(program) = report.find_or_skip(Peer::Etcd) {
        let directory = Directory::new(parent)?;
        Some(Cluster {
            server: cluster::start_etcd_on_disk(&program, directory.path(), at_leaders(Api::Etcd))?,
            api: Api::Etcd,
            at_leaders: at_leaders(Api::Etcd),
            _directory: directory,
        })
    } else {
        None
    };
    for (seed, case) in (1..).zip(&CASES) {
        let name = case.name(setup);
        if settings.skips(&name) {
            continue;
        }
        let rows = match &peer {
            Some(peer) => compare(case, setup, [&ours, peer], settings, seed),
            None => measure_alone(case, setup, &ours, settings, seed),
        };
        for row in rows.context(name)? {
            report.add(row);
        }
    }
    Ok(())
}

/// Returns the rows with the ratios of the commits per second and of the 99th percentile.
fn compare(
    case: &Case,
    setup: Setup,
    [ours, peer]: [&Cluster; 2],
    settings: &Settings,
    seed: u64,
) -> anyhow::Result<Vec<Row>> {
    let (goal, p99_goal) = match peer.api {
        Api::Etcd => case.goals(setup),
        Api::Trandb => (Goal::None, Goal::None),
    };
    let mut sides = [
        Side::warm_up(case, ours, settings, seed)?,
        Side::warm_up(case, peer, settings, seed)?,
    ];
    for side in [0, 1, 1, 0].repeat(settings.pairs.div_ceil(2)) {
        sides[side].measure_window()?;
    }
    let [ours, peer] = sides;
    let name = case.name(setup);
    let mut row = evaluate(&name, goal, Ratio::Throughput, &ours.windows, &peer.windows);
    (row.ours, row.peer) = (ours.summary(), peer.summary());
    let p99_ratio = Quartiles::exact(ours.latency_us(0.99) / peer.latency_us(0.99));
    let p99_row = Row::new(&format!("{name}: p99"), p99_goal, p99_ratio, None);
    Ok(vec![row, p99_row])
}

/// Returns the row with the commits per second.
fn measure_alone(
    case: &Case,
    setup: Setup,
    cluster: &Cluster,
    settings: &Settings,
    seed: u64,
) -> anyhow::Result<Vec<Row>> {
    let mut side = Side::warm_up(case, cluster, settings, seed)?;
    for _ in 0..settings.pairs {
        side.measure_window()?;
    }
    let figure = Quartiles::from_samples(side.windows.iter().map(|window| window.per_second));
    let figure = figure.context("there are no windows")?;
    let name = format!("{}: per second", case.name(setup));
    let mut row = Row::new(&name, Goal::None, figure, None);
    row.ours = side.summary();
    Ok(vec![row])
}

/// The measurements of one case on one cluster.
struct Side<'a> {
    case: &'a Case,
    cluster: &'a Cluster,
    settings: &'a Settings,
    generator: Generator,
    windows: Vec<Window>,
    /// The latencies of all windows, in nanoseconds. One window has too few for a 99th percentile.
    latency: Histogram<u64>,
}

impl<'a> Side<'a> {
    /// Opens the accounts, and runs one window that does not count.
    fn warm_up(
        case: &'a Case,
        cluster: &'a Cluster,
        settings: &'a Settings,
        seed: u64,
    ) -> anyhow::Result<Self> {
        let server = &cluster.server;
        let generator = Generator::open_accounts(
            Routes::any_node(server.addresses()),
            cluster.api,
            case.keys(),
            seed,
        );
        let mut side = Self {
            case,
            cluster,
            settings,
            generator: generator.with_context(|| server.name().to_owned())?,
            windows: Vec::new(),
            latency: Histogram::new(3)?,
        };
        side.measure_window()?;
        side.windows.clear();
        side.latency.clear();
        Ok(side)
    }

    fn measure_window(&mut self) -> anyhow::Result<()> {
        let (server, duration) = (&self.cluster.server, self.settings.window);
        let name = || server.name().to_owned();
        let method = match self.cluster.api {
            Api::Etcd => Method::ReadThenWrite,
            Api::Trandb => self.case.method,
        };
        self.generator.routes = self.cluster.find_routes()?;
        let meter = WindowMeter::start(server)?;
        let result = self.generator.run(method, self.case.clients, duration);
        let result = result.with_context(name)?;
        self.windows.push(Window {
            // Transfers after the end meet less contention, so they do not count.
            per_second: result.commits_in_time as f64 / duration.as_secs_f64(),
            attempts: Some(result.attempts as f64 / result.transfers.succeeded as f64),
            ..meter.finish(&result.transfers)?
        });
        self.latency.add(&result.transfers.latency)?;
        self.generator.check_total().with_context(name)
    }

    fn latency_us(&self, quantile: f64) -> f64 {
        self.latency.value_at_quantile(quantile) as f64 / 1e3
    }

    /// Returns the medians of the windows, with the percentiles of all their latencies.
    fn summary(&self) -> Option<Window> {
        Some(Window {
            p50_us: self.latency_us(0.5),
            p99_us: self.latency_us(0.99),
            p999_us: self.latency_us(0.999),
            ..Window::medians(&self.windows)?
        })
    }
}
