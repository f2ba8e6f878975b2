//! The CPU time of a request in a cluster with many shards, divided by that in a cluster with one.
//!
//! Each request stays within one tenant. A tenant's keys are either scattered by their hash, or form a partition. The
//! three nodes have no disks. The CPU time that they take while idle does not count.

mod generator;

use std::time::{Duration, Instant};

use anyhow::Context as _;
use trandb_common::Partitioning;

use self::generator::{Generator, Operation};
use crate::{
    cluster,
    compare::{Ratio, Row, Settings, Window, WindowMeter, evaluate},
    process::sleep,
    report::Report,
    routes::Routes,
    servers::{Server, ServerLauncher},
    stats::Goal,
};

/// Time in which a new cluster balances its leaders.
const SETTLE_TIME: Duration = Duration::from_secs(4);

/// Time after a load in which its finalizes end.
const LINGER_TIME: Duration = Duration::from_millis(50);

/// The pattern that makes each tenant a partition.
const PATTERN: &str = "tenant/*/";

/// The placement of keys in a number of shards.
#[derive(Clone, Copy)]
enum Placement {
    Scattered(u16),
    Partitioned(u16),
}

const PLACEMENTS: [Placement; 4] = [
    Placement::Scattered(4),
    Placement::Scattered(16),
    Placement::Partitioned(16),
    Placement::Partitioned(64),
];

impl Placement {
    fn row_name(self, operation: Operation) -> String {
        let placement = match self {
            Self::Scattered(shards) => format!("{shards} shards, scattered"),
            Self::Partitioned(shards) => format!("{shards} shards, in a partition"),
        };
        format!("CPU time vs one shard, {placement}: {}", operation.name())
    }

    /// The goal of `operation`, if a plain write has the ratio `write`.
    fn goal(self, operation: Operation, write: f64) -> Goal {
        match (self, operation) {
            (Self::Scattered(_), _) | (_, Operation::Write) => Goal::None,
            (_, Operation::Transfer | Operation::RangeCheck) => Goal::AtMost(write),
            (_, Operation::Prefix) => Goal::AtMost(1.5),
            (_, Operation::Snapshot) => Goal::AtMost(2.0),
        }
    }

    fn start(self, launcher: &ServerLauncher) -> anyhow::Result<Server> {
        let (shards, patterns): (_, &[_]) = match self {
            Self::Scattered(shards) => (shards, &[]),
            Self::Partitioned(shards) => (shards, &["--partition", PATTERN]),
        };
        cluster::start_with(
            launcher,
            &[&["--shards", &shards.to_string()], patterns].concat(),
        )
    }
}

/// Measures all operations in all placements.
pub fn measure(launcher: &ServerLauncher, settings: &Settings) -> anyhow::Result<Report> {
    let mut report = Report::new(settings.clone());
    report.workload = Some(format!(
        "{} clients, but one for snapshots",
        settings.connections
    ));
    for placement in PLACEMENTS {
        let is_selected = |operation| !settings.skips(&placement.row_name(operation));
        if !Operation::ALL.into_iter().any(is_selected) {
            continue;
        }
        // The cluster with one shard is new too, since snapshots have started the change logs of the last one.
        let mut sides = [
            Side::start(placement, launcher, settings)?,
            Side::start(Placement::Scattered(1), launcher, settings)?,
        ];
        let mut write = f64::NAN;
        for operation in Operation::ALL {
            // Other goals follow from the plain write.
            if operation != Operation::Write && !is_selected(operation) {
                continue;
            }
            let (name, goal) = (
                placement.row_name(operation),
                placement.goal(operation, write),
            );
            let row = compare(&name, goal, operation, &mut sides, settings).context(name)?;
            if operation == Operation::Write {
                write = (100.0 * row.figure.median).round() / 100.0;
            }
            report.add(row);
        }
        for side in &sides {
            side.generator.check_totals()?;
        }
    }
    Ok(report)
}

/// Measures all pairs of windows, after one warm-up window of each side.
fn compare(
    name: &str,
    goal: Goal,
    operation: Operation,
    sides: &mut [Side; 2],
    settings: &Settings,
) -> anyhow::Result<Row> {
    for side in &mut *sides {
        side.measure_window(operation, settings)?;
    }
    let mut windows = [Vec::new(), Vec::new()];
    for side in [0, 1, 1, 0].repeat(settings.pairs.div_ceil(2)) {
        windows[side].push(sides[side].measure_window(operation, settings)?);
    }
    Ok(evaluate(name, goal, Ratio::Cpu, &windows[0], &windows[1]))
}

/// A filled cluster.
struct Side {
    server: Server,
    generator: Generator,
    partitioning: Partitioning,
    /// The share of one core that the cluster takes without clients.
    idle_share: f64,
}

impl Side {
    fn start(
        placement: Placement,
        launcher: &ServerLauncher,
        settings: &Settings,
    ) -> anyhow::Result<Self> {
        let server = placement.start(launcher)?;
        sleep(SETTLE_TIME);
        // The least of several windows, since a transfer of a leadership may be late.
        let mut idle_share = f64::INFINITY;
        for _ in 0..4 {
            let (before, start) = (server.cpu_time()?, Instant::now());
            sleep(Duration::from_secs(1));
            let used = server.cpu_time()?.saturating_sub(before);
            idle_share = idle_share.min(used.div_duration_f64(start.elapsed()));
        }
        let generator = Generator::fill(server.addresses(), settings.value_size)?;
        Ok(Self {
            server,
            generator,
            partitioning: match placement {
                Placement::Scattered(_) => Partitioning::NONE,
                Placement::Partitioned(_) => Partitioning::new([PATTERN])?,
            },
            idle_share,
        })
    }

    fn measure_window(
        &mut self,
        operation: Operation,
        settings: &Settings,
    ) -> anyhow::Result<Window> {
        // A node opens one snapshot at a time.
        let clients = if operation == Operation::Snapshot {
            1
        } else {
            settings.connections
        };
        let routes = Routes::find_leaders(self.server.addresses(), self.partitioning.clone())?;
        let meter = WindowMeter::start(&self.server)?;
        let result = self
            .generator
            .run(&routes, operation, clients, settings.window)?;
        sleep(LINGER_TIME);
        let mut window = meter.finish(&result)?;
        window.cpu_us *= 1.0 - self.idle_share / window.server_share;
        Ok(window)
    }
}
