//! The costs of expiry, of additions to a hot key, of watchers, and of a follower.

mod expiry;
mod follower;
mod watchers;

use crate::{
    compare::{Comparison, Ratio, Row, Settings, Side},
    load::Load,
    protocol::{
        Codec, Protocol,
        client::{ClientCodec, Library},
    },
    report::Report,
    servers::{Server, ServerLauncher},
    stats::Goal,
    workload::Mix,
};

type Measurement = fn(&ServerLauncher, &Settings) -> anyhow::Result<Vec<Row>>;

/// Runs all measurements.
pub fn measure(launcher: &ServerLauncher, settings: &Settings) -> anyhow::Result<Report> {
    const ALL: [(&str, Measurement); 5] = [
        ("hot key", hot_key),
        ("latency", watchers::latency),
        ("watchers", watchers::cost),
        ("follower", follower::cost),
        ("expiry", expiry::measure),
    ];
    rlimit::increase_nofile_limit(u64::MAX)?;
    let mut report = Report::new(settings.clone());
    for (_, measure) in ALL.iter().filter(|(name, _)| !settings.skips(name)) {
        for row in measure(launcher, settings)? {
            report.add(row);
        }
    }
    Ok(report)
}

/// The writes of 64 clients.
fn writers<'a>(server: &'a Server, codec: &'a dyn Codec, settings: &Settings) -> Side<'a> {
    Side {
        server,
        codec,
        load: Load {
            connections: 64,
            ..settings.load(Mix::puts(settings.keys), 1)
        },
        allows_unavailable: false,
    }
}

fn hot_key(launcher: &ServerLauncher, settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let puts = Protocol::Trandb.codec(settings.value_size);
    let additions = ClientCodec::for_additions(Library::Python);
    let servers = [
        ("1 core", launcher.trandb(&[])?),
        ("2 cores", launcher.trandb_on_both_cores()?),
    ];
    let compare = |(cores, server): &(&str, Server)| {
        let comparison = Comparison {
            name: &format!("additions to a hot key vs PUTs, {cores}"),
            goal: Goal::AtLeast(0.7),
            ratio: Ratio::Throughput,
            ours: writers(server, &additions, settings),
            peer: writers(server, &*puts, settings),
        };
        comparison.run(settings)
    };
    servers.iter().map(compare).collect()
}
