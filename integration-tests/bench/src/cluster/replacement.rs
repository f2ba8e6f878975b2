//! The replacement benchmark: replaces nodes with much data under load, and measures the latency of
//! writes.
//!
//! The measurement begins when the killed node is restarted, after its shards have new leaders. It
//! ends one second after the new node is ready.

use std::time::{Duration, Instant};

use anyhow::Context;

use super::{
    client::{AcknowledgedWrite, ClientConfig, Clients},
    failover::add_percentiles,
    nodes::{NODES, Nodes},
};
use crate::{
    compare::Settings,
    load::{self, Load},
    process::sleep,
    protocol::Protocol,
    report::Report,
    servers::ServerLauncher,
    stats::Goal,
    workload::Mix,
};

/// Number of the first key that the clients write. The data has lower numbers.
const FIRST_PROBE_KEY: u64 = 1_000_000_000;

/// Time between two writes of a client.
const WRITE_DELAY: Duration = Duration::from_millis(5);

/// Time between a kill and the restart, enough to elect new leaders.
const ELECTION_TIME: Duration = Duration::from_secs(3);

/// Time that is measured after the new node is ready.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// The amount of data on each node.
#[derive(Debug, Clone, Copy)]
pub struct DataSize {
    /// Total size of the values in MiB.
    pub megabytes: u64,
    /// Size of each value in bytes, at least 1.
    pub value_bytes: u32,
}

/// Replaces each node in turn.
pub fn replacement(
    launcher: &ServerLauncher,
    settings: &Settings,
    data_size: DataSize,
) -> anyhow::Result<Report> {
    let DataSize {
        megabytes,
        value_bytes,
    } = data_size;
    let mut report = Report::new(settings.clone());
    let mut nodes = Nodes::start(launcher, &[super::FOUR_SHARDS])?;
    let fill = Load {
        duration: load::DURATION_MAX,
        ..settings.load(Mix::fill((megabytes << 20) / u64::from(value_bytes)), 1)
    };
    let codec = Protocol::TrandbBare.codec(usize::try_from(value_bytes)?);
    load::run(nodes.addresses().as_slice(), &*codec, &fill)?.ensure_success()?;

    let keys = settings.keys;
    let (mut latencies, mut startups) = (Vec::new(), Vec::new());
    for number in 0..NODES {
        let mut addresses = nodes.addresses();
        addresses.remove(number);
        let config = ClientConfig {
            addresses,
            value_size: settings.value_size,
            write_delay: WRITE_DELAY,
        };
        nodes.kill(number);
        let mut clients = Clients::start(settings.connections, &config, move |_, random| {
            FIRST_PROBE_KEY + random % keys
        });
        sleep(ELECTION_TIME);
        clients.take_acknowledged()?;
        let start = Instant::now();
        nodes.start_node(number)?;
        nodes.wait_until_ready()?;
        startups.push(start.elapsed().as_secs_f64());
        sleep(SETTLE_TIME);
        let writes = clients.stop()?;
        let longest = writes.iter().map(AcknowledgedWrite::latency).max();
        let longest = longest.context("no write was acknowledged")?.as_secs_f64();
        eprintln!(
            "node {}: ready after {:.2} s, longest latency of a write {longest:.3} s",
            number + 1,
            startups[number]
        );
        latencies.push(longest);
    }
    let event = format!("a node of {megabytes} MiB in values of {value_bytes} bytes replaced");
    add_percentiles(
        &mut report,
        &format!("{event}: longest wait of a write, seconds"),
        &mut latencies,
        [Goal::None, Goal::None, Goal::AtMost(0.2)],
    )?;
    add_percentiles(
        &mut report,
        &format!("{event}: seconds until it is ready"),
        &mut startups,
        [Goal::None; 3],
    )?;
    let reads = Load {
        mix: Mix {
            writes_percent: 0,
            ..fill.mix
        },
        ..fill
    };
    let read = load::run(nodes.addresses().as_slice(), &*codec, &reads)?.ensure_success();
    read.context("cannot read all values back")?;
    Ok(report)
}
