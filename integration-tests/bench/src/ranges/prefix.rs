//! Reads of a prefix of 1,000 keys with their values, against etcd's linearizable range reads.

use anyhow::Context as _;

use crate::{
    cluster,
    compare::{Comparison, Ratio, Row, Settings, Side},
    protocol::{EtcdGrpcCodec, PrefixCodec, Protocol},
    report::Report,
    servers::{Peer, Server, ServerLauncher},
    stats::Goal,
    workload::{KeyPrefix, Mix, Values},
};

const ONE_NODE: &str = "prefix of 1,000 keys vs etcd, 1 node";
const THREE_NODES: &str = "prefix of 1,000 keys vs etcd, 3 nodes";

pub(super) fn measure(
    launcher: &ServerLauncher,
    settings: &Settings,
    report: &mut Report,
) -> anyhow::Result<()> {
    if settings.skips(ONE_NODE) && settings.skips(THREE_NODES) {
        return Ok(());
    }
    let Some(program) = report.find_or_skip(Peer::Etcd) else {
        return Ok(());
    };
    let settings = &Settings {
        keys: settings.keys.next_multiple_of(KeyPrefix::KEYS),
        ..settings.clone()
    };
    if !settings.skips(ONE_NODE) {
        let etcd = start_filled_etcd(launcher, settings)?;
        report.add(compare(ONE_NODE, &launcher.trandb(&[])?, &etcd, settings)?);
    }
    if !settings.skips(THREE_NODES) {
        let etcd = cluster::start_filled_etcd(launcher, settings, &program)?;
        report.add(compare(
            THREE_NODES,
            &cluster::start(launcher)?,
            &etcd,
            settings,
        )?);
    }
    Ok(())
}

/// Like [`cluster::start_filled_etcd`], for a single node.
fn start_filled_etcd(launcher: &ServerLauncher, settings: &Settings) -> anyhow::Result<Server> {
    let start = || {
        let mut etcd = launcher.peer(Peer::Etcd)?.context("etcd is gone")?;
        etcd.protocol = Protocol::EtcdGrpc;
        anyhow::Ok(etcd)
    };
    let filled = start()?;
    settings.fill(&filled)?;
    filled.stop()?;
    start()
}

fn compare(name: &str, ours: &Server, etcd: &Server, settings: &Settings) -> anyhow::Result<Row> {
    settings.fill(ours)?;
    let values = Values::new(settings.value_size);
    let codecs = (
        PrefixCodec::new(values.clone()),
        EtcdGrpcCodec::for_prefixes(values),
    );
    let side = |server, codec| Side {
        server,
        codec,
        load: settings.load(Mix::gets(settings.keys / KeyPrefix::KEYS), 1),
        allows_unavailable: false,
    };
    let comparison = Comparison {
        name,
        goal: Goal::AtLeast(1.0),
        ratio: Ratio::Throughput,
        ours: side(ours, &codecs.0),
        peer: side(etcd, &codecs.1),
    };
    comparison.run(settings).with_context(|| name.to_owned())
}
