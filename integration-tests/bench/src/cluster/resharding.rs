//! The resharding benchmark: doubles the shards of three nodes under load.
//!
//! Each doubling has a new cluster. Clients overwrite random keys as fast as they can, first for some windows without a
//! resharding, and then until every shard has split and deleted its leftovers.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};

use super::nodes::{Nodes, http_get, http_post};
use crate::{
    compare::{Row, Settings},
    load::{self, Load, LoadResult},
    protocol::Protocol,
    report::Report,
    servers::ServerLauncher,
    stats::{Goal, Quartiles},
    workload::Mix,
};

/// The length of a window. The time of a doubling is exact to it.
const WINDOW: Duration = Duration::from_millis(500);

/// The windows before the doubling. They follow as many that are not counted, in which the leaders are balanced.
const PLAIN_WINDOWS: usize = 10;

/// The doublings of the smaller cluster.
const DOUBLINGS: usize = 3;

/// The connections that write all keys first, and read them last. Many of them make large batches.
const FILL_CONNECTIONS: usize = 900;

const DOUBLING_TIMEOUT: Duration = Duration::from_mins(20);

struct Doubling {
    seconds: f64,
    /// The throughput during the doubling, relative to that before it.
    throughput: f64,
    /// The longest latencies before and during the doubling, in milliseconds.
    longest_ms: [f64; 2],
}

/// Doubles clusters with `keys` keys, and one with ten times as many.
pub fn resharding(
    launcher: &ServerLauncher,
    settings: &Settings,
    keys: u64,
) -> anyhow::Result<Report> {
    let mut report = Report::new(settings.clone());
    let small = (0..DOUBLINGS).map(|_| double(launcher, settings, keys));
    let small = small.collect::<anyhow::Result<Vec<_>>>()?;
    let mut add =
        |doublings: &[Doubling], keys: u64, what: &str, goal, figure: &dyn Fn(&Doubling) -> f64| {
            let figure = Quartiles::from_samples(doublings.iter().map(figure))
                .context("there is no doubling")?;
            report.add(Row::new(
                &format!("doubling with {keys} keys: {what}"),
                goal,
                figure,
                None,
            ));
            anyhow::Ok(figure.median)
        };
    add(
        &small,
        keys,
        "throughput vs before",
        Goal::AtLeast(0.7),
        &|it| it.throughput,
    )?;
    add(
        &small,
        keys,
        "longest wait, ms",
        Goal::AtMost(100.0),
        &|it| it.longest_ms[1],
    )?;
    add(
        &small,
        keys,
        "longest wait before it, ms",
        Goal::None,
        &|it| it.longest_ms[0],
    )?;
    let seconds = add(&small, keys, "seconds", Goal::None, &|it| it.seconds)?;
    if !settings.skips("ten times") {
        let (keys, large) = (10 * keys, [double(launcher, settings, 10 * keys)?]);
        add(&large, keys, "throughput vs before", Goal::None, &|it| {
            it.throughput
        })?;
        add(&large, keys, "longest wait, ms", Goal::None, &|it| {
            it.longest_ms[1]
        })?;
        add(
            &large,
            keys,
            "time for ten times the keys",
            Goal::AtMost(12.0),
            &|it| it.seconds / seconds,
        )?;
    }
    Ok(report)
}

fn double(launcher: &ServerLauncher, settings: &Settings, keys: u64) -> anyhow::Result<Doubling> {
    let nodes = Nodes::start(launcher, &[super::FOUR_SHARDS])?;
    let (addresses, codec) = (
        nodes.addresses(),
        Protocol::TrandbBare.codec(settings.value_size),
    );
    let run = |load: Load| load::run(addresses.as_slice(), &*codec, &load)?.ensure_success();
    let visit_all_keys = |writes_percent| {
        let mix = Mix {
            writes_percent,
            ..Mix::fill(keys)
        };
        let visited = run(Load {
            connections: FILL_CONNECTIONS,
            duration: load::DURATION_MAX,
            ..settings.load(mix, 1)
        })?
        .succeeded;
        ensure!(
            visited == keys,
            "the time is up after {visited} of {keys} keys"
        );
        Ok(())
    };
    visit_all_keys(100).context("cannot write all keys")?;
    let mut seed = 0;
    let mut window = || {
        seed += 1;
        run(Load {
            duration: WINDOW,
            seed,
            ..settings.load(Mix::puts(keys), 1)
        })
    };
    let before = (0..2 * PLAIN_WINDOWS)
        .map(|_| window())
        .collect::<anyhow::Result<Vec<_>>>()?;
    let before = &before[PLAIN_WINDOWS..];

    let (target, began) = (2 * nodes.shards()?.get(), Instant::now());
    let (status, body) = http_post(
        addresses[0],
        &format!("/cluster/reshard?count={target}"),
        "{}",
    )?;
    ensure!(
        status == 202,
        "the resharding is refused: {}",
        String::from_utf8_lossy(&body)
    );
    let mut during = Vec::new();
    while nodes.shards()?.get() < target || stored_keys(addresses[0])? > keys {
        ensure!(
            began.elapsed() < DOUBLING_TIMEOUT,
            "the resharding does not end"
        );
        during.push(window()?);
    }
    let doubling = Doubling {
        seconds: began.elapsed().as_secs_f64(),
        throughput: per_second(&during) / per_second(before),
        longest_ms: [before, &during].map(longest_ms),
    };
    visit_all_keys(0).context("cannot read all values back")?;
    Ok(doubling)
}

/// The entries of a node's shards, leftovers included.
fn stored_keys(address: SocketAddr) -> anyhow::Result<u64> {
    let metrics = String::from_utf8(http_get(address, "/metrics")?.1)?;
    let samples = metrics
        .lines()
        .filter(|line| line.starts_with("trandb_shard_keys{"));
    samples
        .map(|line| Ok(line.rsplit(' ').next().unwrap_or_default().parse::<u64>()?))
        .sum()
}

fn per_second(windows: &[LoadResult]) -> f64 {
    let requests: u64 = windows.iter().map(|window| window.succeeded).sum();
    requests as f64
        / windows
            .iter()
            .map(|window| window.elapsed)
            .sum::<Duration>()
            .as_secs_f64()
}

fn longest_ms(windows: &[LoadResult]) -> f64 {
    windows
        .iter()
        .map(|window| window.latency.max())
        .max()
        .unwrap_or(0) as f64
        / 1e6
}
