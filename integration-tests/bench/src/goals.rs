//! The performance goals of a single node, and their measurements.
//!
//! [`measure_standalone`] needs no other software, except valgrind to count instructions.
//! [`measure_peers`] compares TranDB with the third-party servers that are installed. Skipped
//! measurements are listed in the report.

use std::time::Duration;

use anyhow::Context;

use crate::{
    baseline::Baseline,
    compare::{Comparison, Ratio, Row, Settings, Side},
    counts,
    load::{self, Load},
    protocol::Protocol,
    report::Report,
    servers::{Peer, Server, ServerLauncher, find_program, start_baseline},
    shards::{self, default_shards},
    stats::{Goal, Quartiles},
    transactions,
    workload::Mix,
};

/// Requests in flight per connection in the pipelined comparison.
const PIPELINE_DEPTH: usize = 16;

/// Number of keys in the comparison of memory per key.
const MEMORY_KEYS: u64 = 1_000_000;
const MEMORY_FILL_TIMEOUT: Duration = Duration::from_mins(5);

/// Measures the goals that need no other servers.
pub fn measure_standalone(
    launcher: &ServerLauncher,
    settings: &Settings,
) -> anyhow::Result<Report> {
    let mut report = Report::new(settings.clone());
    let trandb = launcher.trandb(&[])?;
    settings.fill(&trandb)?;
    let get = settings.load(Mix::gets(settings.keys), 1);
    for (baseline, goal) in [
        (Baseline::Axum, Goal::AtLeast(0.95)),
        (Baseline::Hyper, Goal::None),
    ] {
        let peer = start_baseline(baseline)?;
        let name = format!("GET vs {}", peer.name());
        compare(&mut report, settings, &name, goal, [&trandb, &peer], get)?;
    }
    let plain = start_baseline(Baseline::Plain)?;
    settings.fill(&plain)?;
    let (name, goal, servers) = (plain.name(), Goal::AtLeast(1.2), [&trandb, &plain]);
    compare(
        &mut report,
        settings,
        &format!("GET vs {name}"),
        goal,
        servers,
        get,
    )?;
    // The minimal server has no safe retries, so only a bare PUT does the same work.
    compare_puts(&mut report, settings, name, [Goal::None, goal], servers)?;
    drop((trandb, plain));
    transactions::measure_goals(launcher, settings, &mut report)?;
    shards::compare_in_process(default_shards()?, settings, &mut report)?;
    if find_program("valgrind").is_some() {
        report
            .rows
            .extend(counts::measure(launcher, settings)?.rows);
    } else {
        report.add_skipped("counts: valgrind is not installed (Debian: valgrind)".to_owned());
    }
    Ok(report)
}

/// Returns the names of the rows of [`compare_puts`].
pub(crate) fn put_row_names(peer: &str) -> [String; 3] {
    ["Python put", "JavaScript put", "bare PUT"].map(|put| format!("{put} vs {peer}"))
}

/// Compares each kind of put with a peer's writes. The goals are for the Python client and for a bare PUT.
pub(crate) fn compare_puts(
    report: &mut Report,
    settings: &Settings,
    peer: &str,
    [python_goal, bare_goal]: [Goal; 2],
    servers: [&Server; 2],
) -> anyhow::Result<()> {
    let load = settings.load(Mix::puts(settings.keys), 1);
    let [python, javascript, bare] = put_row_names(peer);
    // The bare PUT comes first, since the server drops the outcomes of the other puts some seconds later.
    for (name, protocol, goal) in [
        (bare, Protocol::TrandbBare, bare_goal),
        (python, Protocol::Trandb, python_goal),
        (javascript, Protocol::TrandbJavascript, Goal::None),
    ] {
        compare_in(protocol, report, settings, &name, goal, servers, load)?;
    }
    Ok(())
}

/// Compares two servers under the same load and adds the result to the report, unless the settings
/// skip it.
pub(crate) fn compare(
    report: &mut Report,
    settings: &Settings,
    name: &str,
    goal: Goal,
    servers: [&Server; 2],
    load: Load,
) -> anyhow::Result<()> {
    compare_in(
        servers[0].protocol,
        report,
        settings,
        name,
        goal,
        servers,
        load,
    )
}

/// Like [`compare`], with `protocol` for our server.
pub(crate) fn compare_in(
    protocol: Protocol,
    report: &mut Report,
    settings: &Settings,
    name: &str,
    goal: Goal,
    [ours, peer]: [&Server; 2],
    load: Load,
) -> anyhow::Result<()> {
    if settings.skips(name) {
        return Ok(());
    }
    let codecs = [protocol, peer.protocol].map(|protocol| protocol.codec(settings.value_size));
    let side = |server, codec| Side {
        server,
        codec,
        load,
        allows_unavailable: false,
    };
    let comparison = Comparison {
        name,
        goal,
        ratio: Ratio::Throughput,
        ours: side(ours, &*codecs[0]),
        peer: side(peer, &*codecs[1]),
    };
    report.add(comparison.run(settings).with_context(|| name.to_owned())?);
    Ok(())
}

/// Compares TranDB with the installed third-party servers.
pub fn measure_peers(launcher: &ServerLauncher, settings: &Settings) -> anyhow::Result<Report> {
    let mut report = Report::new(settings.clone());
    let trandb = launcher.trandb(&[])?;
    settings.fill(&trandb)?;
    let mut comparisons = PeerComparisons {
        launcher,
        settings,
        trandb,
        report: &mut report,
    };
    comparisons.redis(Peer::Redis)?;
    comparisons.redis(Peer::Valkey)?;
    comparisons.compare_get_and_put(Peer::Memcached, [0.9, 0.8].map(Goal::AtLeast))?;
    comparisons.nginx()?;
    comparisons.compare_get_and_put(Peer::Webdis, [Goal::None; 2])?;
    comparisons.etcd()?;
    drop(comparisons);
    compare_memory(launcher, settings, &mut report)?;
    Ok(report)
}

/// Comparisons of one TranDB server with third-party servers.
struct PeerComparisons<'a> {
    launcher: &'a ServerLauncher,
    settings: &'a Settings,
    trandb: Server,
    report: &'a mut Report,
}

impl PeerComparisons<'_> {
    /// Starts a server. If it is not installed, adds a note to the report and returns `None`.
    fn start(&mut self, peer: Peer) -> anyhow::Result<Option<Server>> {
        let server = self.launcher.peer(peer)?;
        if server.is_none() {
            self.report.add_missing(peer);
        }
        Ok(server)
    }

    fn compare(
        &mut self,
        operation: &str,
        peer: &Server,
        load: Load,
        goal: Goal,
    ) -> anyhow::Result<()> {
        let name = format!("{operation} vs {}", peer.name());
        let servers = [&self.trandb, peer];
        compare(self.report, self.settings, &name, goal, servers, load)
    }

    fn gets(&self, pipeline_depth: usize) -> Load {
        self.settings
            .load(Mix::gets(self.settings.keys), pipeline_depth)
    }

    fn compare_puts(&mut self, peer: &Server, goal: Goal) -> anyhow::Result<()> {
        let servers = [&self.trandb, peer];
        compare_puts(self.report, self.settings, peer.name(), [goal; 2], servers)
    }

    /// Compares with Redis, or with a fork of it.
    fn redis(&mut self, peer: Peer) -> anyhow::Result<()> {
        let Some(redis) = self.start(peer)? else {
            return Ok(());
        };
        self.settings.fill(&redis)?;
        self.compare("GET", &redis, self.gets(1), Goal::AtLeast(0.85))?;
        let name = format!("{PIPELINE_DEPTH} pipelined GETs");
        self.compare(
            &name,
            &redis,
            self.gets(PIPELINE_DEPTH),
            Goal::AtLeast(0.85),
        )?;
        self.compare_puts(&redis, Goal::AtLeast(0.85))
    }

    fn nginx(&mut self) -> anyhow::Result<()> {
        let Some(nginx) = self.start(Peer::Nginx)? else {
            return Ok(());
        };
        self.compare("GET", &nginx, self.gets(1), Goal::AtLeast(0.95))
    }

    fn compare_get_and_put(
        &mut self,
        peer: Peer,
        [get_goal, put_goal]: [Goal; 2],
    ) -> anyhow::Result<()> {
        let Some(server) = self.start(peer)? else {
            return Ok(());
        };
        self.settings.fill(&server)?;
        self.compare("GET", &server, self.gets(1), get_goal)?;
        self.compare_puts(&server, put_goal)
    }

    /// Compares GET and PUT with etcd.
    ///
    /// After many writes, etcd 3.4 reads at a quarter of its normal speed. So it is restarted after
    /// the keys are written, and PUT is measured last.
    fn etcd(&mut self) -> anyhow::Result<()> {
        let Some(filled) = self.start(Peer::Etcd)? else {
            return Ok(());
        };
        self.settings.fill(&filled)?;
        filled.stop()?;
        let Some(etcd) = self.start(Peer::Etcd)? else {
            return Ok(());
        };
        self.compare("GET", &etcd, self.gets(1), Goal::None)?;
        self.compare_puts(&etcd, Goal::None)
    }
}

/// Compares the memory per key with that of Redis and of Valkey.
fn compare_memory(
    launcher: &ServerLauncher,
    settings: &Settings,
    report: &mut Report,
) -> anyhow::Result<()> {
    for (peer, ratio_max) in [(Peer::Redis, 0.72), (Peer::Valkey, 0.78)] {
        let name = format!("bytes per key vs {}", peer.program_and_package().0);
        if settings.skips(&name) {
            continue;
        }
        let Some(server) = launcher.peer(peer)? else {
            continue;
        };
        let theirs = bytes_per_key(&server, settings)?;
        drop(server);
        let ours = bytes_per_key(&launcher.trandb(&[])?, settings)?;
        let note = format!("{ours:.0} / {theirs:.0} bytes of resident memory");
        let figure = Quartiles::exact(ours / theirs);
        report.add(Row::new(&name, Goal::AtMost(ratio_max), figure, Some(note)));
    }
    Ok(())
}

/// Returns the growth of the resident memory per key. A warm-up allocates connections and buffers
/// first.
fn bytes_per_key(server: &Server, settings: &Settings) -> anyhow::Result<f64> {
    let warm_up = Settings {
        keys: 1,
        ..settings.clone()
    }
    .load(Mix::fill(1).with_limit(10_000), 1);
    let mut fill = settings.load(Mix::fill(MEMORY_KEYS), 1);
    fill.duration = MEMORY_FILL_TIMEOUT;
    let codec = server.protocol.without_ids().codec(settings.value_size);
    load::run(&server.address(), &*codec, &warm_up)?.ensure_success()?;
    let before = server.resident_bytes()?;
    let result = load::run(&server.address(), &*codec, &fill)?.ensure_success()?;
    anyhow::ensure!(
        result.succeeded == MEMORY_KEYS,
        "only {} keys were written",
        result.succeeded
    );
    Ok(server.resident_bytes()?.saturating_sub(before) as f64 / MEMORY_KEYS as f64)
}
