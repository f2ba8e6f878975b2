//! The failover benchmark: kills leaders under load, and measures when their shards accept writes
//! again.
//!
//! Two probe clients write only to the shard whose leader is killed next. All other clients write
//! to all shards. After each kill the node is restarted under its name, and the next kill waits
//! until it is ready.
//!
//! - The *gap* is the time from a kill until the shard acknowledges a write that was sent after it.
//! - The *stall* is the longest latency of a write of any client, including all attempts.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};

use super::{
    client::{AcknowledgedWrite, ClientConfig, Clients},
    nodes::{Nodes, keys_in_shard},
};
use crate::{
    compare::{Row, Settings},
    load::{self, Load},
    process::sleep,
    protocol::Protocol,
    report::Report,
    servers::ServerLauncher,
    stats::{Goal, Quartiles},
    workload::Mix,
};

/// Number of probe clients. They have the lowest numbers.
const PROBES: usize = 2;

/// Time between two writes of a client, so that the machine is not overloaded.
const WRITE_DELAY: Duration = Duration::from_millis(5);

/// Time between the readiness of all nodes and the next kill.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// Maximum gap. A longer one ends the benchmark with an error.
const GAP_TIMEOUT: Duration = Duration::from_secs(30);

/// Kills `kills` leaders, one after another.
pub fn failover(
    launcher: &ServerLauncher,
    settings: &Settings,
    kills: usize,
) -> anyhow::Result<Report> {
    let mut report = Report::new(settings.clone());
    let mut nodes = Nodes::start(launcher, &[super::FOUR_SHARDS])?;
    let shards = nodes.shards()?;
    let (keys, value_size) = (settings.keys, settings.value_size);
    run_counted(&nodes, settings, Mix::fill(keys))?;

    let config = ClientConfig {
        addresses: nodes.addresses(),
        value_size,
        write_delay: WRITE_DELAY,
    };
    let probe_keys = (0..shards.get()).map(|shard| keys_in_shard(shard, shards).next());
    let probe_keys: Vec<u64> = probe_keys.flatten().collect();
    let probe_key = Arc::new(AtomicU64::new(0));
    let key = {
        let probe_key = Arc::clone(&probe_key);
        move |client: usize, random: u64| match client {
            0..PROBES => probe_key.load(Ordering::Relaxed),
            _ => random % keys,
        }
    };
    let mut clients = Clients::start(settings.connections + PROBES, &config, key);
    let (mut gaps, mut stalls, mut recoveries) = (Vec::new(), Vec::new(), Vec::new());
    for kill in 0..kills {
        let shard = u16::try_from(kill % usize::from(shards.get()))?;
        let key = probe_keys[usize::from(shard)];
        probe_key.store(key, Ordering::Relaxed);
        clients.reset_nodes();
        sleep(SETTLE_TIME);
        clients.take_acknowledged()?;
        let leader = nodes.leader(shard)?;
        let kill_start = Instant::now();
        nodes.kill(leader);
        let kill_end = Instant::now();
        let mut writes = Vec::new();
        let is_after_kill =
            |write: &AcknowledgedWrite| write.key == key && write.last_attempt >= kill_end;
        let first = loop {
            let new = clients.take_acknowledged()?;
            let first = new
                .iter()
                .filter(|write| is_after_kill(write))
                .map(|write| write.end)
                .min();
            writes.extend(new);
            if let Some(first) = first {
                break first;
            }
            ensure!(
                kill_start.elapsed() < GAP_TIMEOUT,
                "shard {shard} accepts no writes {GAP_TIMEOUT:?} after its leader was killed"
            );
            sleep(WRITE_DELAY);
        };
        gaps.push((first - kill_start).as_secs_f64());
        nodes.start_node(leader)?;
        nodes.wait_until_ready()?;
        recoveries.push(kill_start.elapsed().as_secs_f64());
        sleep(SETTLE_TIME);
        writes.extend(clients.take_acknowledged()?);
        let stall = writes.iter().map(AcknowledgedWrite::latency).max();
        stalls.push(stall.context("no write was acknowledged")?.as_secs_f64());
        eprintln!(
            "kill {}: shard {shard} accepted writes after {:.3} s, longest stall {:.3} s",
            kill + 1,
            gaps[kill],
            stalls[kill],
        );
    }
    clients.stop()?;
    let reads = Mix {
        writes_percent: 0,
        ..Mix::fill(keys)
    };
    run_counted(&nodes, settings, reads).context("cannot read all values back")?;

    let event = format!("{kills} kills of a leader");
    add_percentiles(
        &mut report,
        &format!("{event}: seconds until a write of its shard"),
        &mut gaps,
        [Goal::AtMost(0.35), Goal::None, Goal::AtMost(0.6)],
    )?;
    add_percentiles(
        &mut report,
        &format!("{event}: longest stall of any client, seconds"),
        &mut stalls,
        [Goal::None, Goal::None, Goal::AtMost(2.0)],
    )?;
    add_percentiles(
        &mut report,
        &format!("{event}: seconds until all nodes are ready again"),
        &mut recoveries,
        [Goal::None; 3],
    )?;
    Ok(report)
}

/// Adds rows for the median, the 90th percentile and the maximum of `figures`, each with its goal.
pub(super) fn add_percentiles(
    report: &mut Report,
    name: &str,
    figures: &mut [f64],
    goals: [Goal; 3],
) -> anyhow::Result<()> {
    figures.sort_by(f64::total_cmp);
    let last = figures
        .len()
        .checked_sub(1)
        .context("there are no measurements")?;
    let percentiles = [("p50", last / 2), ("p90", last * 9 / 10), ("max", last)];
    for ((percentile, index), goal) in percentiles.into_iter().zip(goals) {
        let figure = Quartiles::exact(figures[index]);
        report.add(Row::new(
            &format!("{name}, {percentile}"),
            goal,
            figure,
            None,
        ));
    }
    Ok(())
}

/// Runs a load that ends after its number of requests, distributed over all nodes.
fn run_counted(nodes: &Nodes, settings: &Settings, mix: Mix) -> anyhow::Result<()> {
    let load = Load {
        duration: load::DURATION_MAX,
        ..settings.load(mix, 1)
    };
    let codec = Protocol::TrandbBare.codec(settings.value_size);
    load::run(nodes.addresses().as_slice(), &*codec, &load)?.ensure_success()?;
    Ok(())
}
