//! The throughput of writers while a snapshot of their keys is open.
//!
//! Each side has a server of its own, since shards keep logging their changes after a snapshot has ended.

use anyhow::{Context as _, bail, ensure};
use trandb_common::{SnapshotId, wire::snapshots::OpenedSnapshot};

use crate::{
    cluster::{self, http_get, http_post},
    compare::{Ratio, Row, Settings, Side, evaluate, measure_window},
    protocol::Protocol,
    report::Report,
    servers::{Server, ServerLauncher},
    stats::Goal,
    workload::Mix,
};

type Start = fn(&ServerLauncher) -> anyhow::Result<Server>;

pub(super) fn measure(
    launcher: &ServerLauncher,
    settings: &Settings,
    report: &mut Report,
) -> anyhow::Result<()> {
    let setups: [(&str, Start); 2] = [
        ("1 node", |launcher| launcher.trandb(&[])),
        ("3 nodes", cluster::start),
    ];
    for (nodes, start) in setups {
        let name = format!("PUT with an open snapshot vs none, {nodes}");
        if !settings.skips(&name) {
            let row = compare(&name, &start(launcher)?, &start(launcher)?, settings);
            report.add(row.with_context(|| name.clone())?);
        }
    }
    Ok(())
}

fn compare(name: &str, held: &Server, plain: &Server, settings: &Settings) -> anyhow::Result<Row> {
    let codec = Protocol::Trandb.codec(settings.value_size);
    let write_to = |server| {
        measure_window(&Side {
            server,
            codec: &*codec,
            load: settings.load(Mix::puts(settings.keys), 1),
            allows_unavailable: false,
        })
    };
    for server in [held, plain] {
        settings.fill(server)?;
        write_to(server)?;
    }
    let (mut snapshot, mut losses) = (open(held)?, 0);
    let mut write_with_snapshot = || {
        if !is_readable(held, snapshot, settings.keys)? {
            (snapshot, losses) = (open(held)?, losses + 1);
        }
        write_to(held)
    };
    let (mut with, mut without) = (Vec::new(), Vec::new());
    for _ in 0..settings.pairs.div_ceil(2) {
        with.push(write_with_snapshot()?);
        without.push(write_to(plain)?);
        without.push(write_to(plain)?);
        with.push(write_with_snapshot()?);
    }
    ensure!(
        is_readable(held, snapshot, settings.keys)?,
        "the snapshot was lost in the last window: use fewer --keys or a shorter --window-ms"
    );
    let mut row = evaluate(name, Goal::AtLeast(0.9), Ratio::Throughput, &with, &without);
    if losses > 0 {
        let lost = format!("the snapshot was lost and opened again {losses} times");
        row.note = Some(match row.note {
            Some(note) => format!("{note}; {lost}"),
            None => lost,
        });
    }
    Ok(row)
}

/// Opens a snapshot of all keys of the load.
fn open(server: &Server) -> anyhow::Result<SnapshotId> {
    let (status, body) = http_post(
        server.address(),
        "/snapshots",
        r#"{"prefix":"k","ttl":86400}"#,
    )?;
    ensure!(
        status == 200,
        "cannot open a snapshot: {}",
        String::from_utf8_lossy(&body)
    );
    Ok(serde_json::from_slice::<OpenedSnapshot>(&body)?.snapshot)
}

/// Returns whether every shard still has the snapshot, which must have `keys` keys.
fn is_readable(server: &Server, snapshot: SnapshotId, keys: u64) -> anyhow::Result<bool> {
    match http_get(server.address(), &format!("/count?snapshot={snapshot}"))? {
        (200, body) => {
            let counted: serde_json::Value = serde_json::from_slice(&body)?;
            ensure!(
                counted["count"] == keys,
                "the snapshot has {counted}, not {keys} keys"
            );
            Ok(true)
        }
        (410, _) => Ok(false),
        (_, body) => bail!(
            "cannot read the snapshot: {}",
            String::from_utf8_lossy(&body)
        ),
    }
}
