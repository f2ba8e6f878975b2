//! Checks of the setup: memory, durability, placement, clocks and differences between nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use indicatif::HumanBytes;
use trandb_client::{cluster::ClusterStatus, diagnostics::Diagnostics};

use super::{
    finding::{Check, Report},
    survey::{Node, Survey},
};
use crate::{
    commands::patterns::{Pattern, Search},
    io::words::{counted, listed},
};

/// The share of the memory that data and bodies in flight may take. The defaults give them 84 %.
const MEMORY_PERCENT_MAX: u64 = 90;
const CLOCKS_APART_MS_MAX: i128 = 1000;

/// The flag of each port, and the settings that keep strangers out of it.
const PROTECTIONS: [(&str, &[&str]); 2] = [
    ("listen", &["admin-token", "tokens", "tls-client-ca"]),
    ("peer-listen", &["peer-secret", "peer-tls-cert"]),
];

const INCOMPLETE: Check = Check::warning(
    "no_diagnostics",
    "Settings and clocks were not checked. They need an admin token and a current release.",
);
const MEMORY_LIMIT: Check = Check::warning(
    "memory_limit_too_high",
    "The memory runs out before the data reaches its limit. Set --memory-limit to 75% or less.",
);
const UNPROTECTED: Check = Check::warning(
    "unprotected",
    "Unless you trust the whole network, protect the port as docs/operating/security.md describes.",
);
const NO_DATA_DIR: Check = Check::warning(
    "no_data_dir",
    "Restart without --in-memory, unless the data may be lost when the processes end.",
);
const FSYNC_NEVER: Check = Check::warning(
    "fsync_never",
    "Set --fsync always or everysec, unless a power cut may lose half a minute of writes.",
);
const VERSION_HELD: Check = Check::warning(
    "version_held",
    "Restart without --hold-version when the upgrade is complete.",
);
const FEW_REPLICAS: Check = Check::warning(
    "few_replicas",
    "One failed node stops such a shard. Run at least three nodes, founded with --replicas 3 or more.",
);
const ONE_ZONE: Check = Check::warning(
    "one_zone",
    "Spread the nodes over three failure domains, and name each with --zone.",
);
const UNMATCHED_PATTERN: Check = Check::warning(
    "unmatched_pattern",
    "Compare it with `trandb list --folders`: tuple keys have # in place of /. Only a new database can have other \
     patterns.",
);
const CLOCKS_APART: Check = Check::warning(
    "clocks_apart",
    "Synchronize the clocks by NTP. Logs and the expiry of tokens and certificates depend on them.",
);
const SETTINGS_DIFFER: Check = Check::warning(
    "settings_differ",
    "Give all nodes the same value, and restart them one after another.",
);
const RELEASES_DIFFER: Check = Check::warning(
    "releases_differ",
    "Complete the upgrade, one node after another.",
);

pub(super) fn check(survey: &Survey, report: &mut Report) {
    for node in &survey.nodes {
        match &node.diagnostics {
            Ok(diagnostics) => {
                memory(node, diagnostics, report);
                flags(node, diagnostics, report);
            }
            Err(cause) => report.add_at(&node.name, INCOMPLETE, format!("no diagnostics: {cause}")),
        }
    }
    placement(&survey.cluster, report);
    clocks(survey, report);
    patterns(survey, report);
    for flag in ["dead-after", "recovery", "fsync"] {
        if let Some(values) = differences(survey, |node| node.settings.get(flag).cloned()) {
            report.add(SETTINGS_DIFFER, format!("--{flag} is {values}"));
        }
    }
    if let Some(values) = differences(survey, |node| Some(release(node))) {
        report.add(RELEASES_DIFFER, format!("the release is {values}"));
    }
}

fn memory(node: &Node, diagnostics: &Diagnostics, report: &mut Report) {
    let get = |name| node.metrics.get(name).unwrap_or_default();
    let allowed = get("stored_max_bytes").saturating_add(get("in_flight_max_bytes"));
    if let Some(total) = diagnostics.system_memory_bytes
        && allowed > total / 100 * MEMORY_PERCENT_MAX
    {
        let detail = format!(
            "data and bodies in flight may take {}, and the container or machine has {}",
            HumanBytes(allowed),
            HumanBytes(total)
        );
        report.add_at(&node.name, MEMORY_LIMIT, detail);
    }
}

fn flags(node: &Node, diagnostics: &Diagnostics, report: &mut Report) {
    let flag = |name: &str| diagnostics.settings.get(name).map(String::as_str);
    if let Some(exposure) = &diagnostics.exposure {
        report.add_at(&node.name, UNPROTECTED, exposure);
    }
    for (port, protections) in PROTECTIONS {
        let address = flag(port).and_then(|it| it.parse::<SocketAddr>().ok());
        if flag("insecure") == Some("true")
            && address.is_some_and(|it| !it.ip().to_canonical().is_loopback())
            && protections.iter().all(|name| flag(name).is_none())
        {
            let detail =
                format!("other machines can read and write all keys at --{port} (--insecure)");
            report.add_at(&node.name, UNPROTECTED, detail);
        }
    }
    if flag("data-dir").is_none() {
        report.add_at(&node.name, NO_DATA_DIR, "the data is in memory only");
    }
    if flag("fsync") == Some("never") {
        report.add_at(&node.name, FSYNC_NEVER, "writes are not synced to the disk");
    }
    if flag("hold-version") == Some("true") {
        report.add_at(&node.name, VERSION_HELD, "the protocol version is held");
    }
}

fn placement(cluster: &ClusterStatus, report: &mut Report) {
    // A replica that is being added knows no voters yet.
    let groups = || {
        cluster
            .groups
            .iter()
            .filter(|group| !group.voters.is_empty())
    };
    if let Some(fewest @ ..3) = groups().map(|group| group.voters.len()).min() {
        report.add(
            FEW_REPLICAS,
            format!("a shard has only {}", counted(fewest, "replica")),
        );
        return;
    }
    let zones: BTreeSet<_> = cluster.members.iter().map(|member| &member.zone).collect();
    for zone in &zones {
        let is_essential = groups().any(|group| {
            let members = cluster
                .members
                .iter()
                .filter(|member| member.zone == **zone);
            let inside = members.filter(|member| group.voters.contains(&member.node));
            inside.count() * 2 >= group.voters.len()
        });
        if zones.len() == 1 {
            report.add(ONE_ZONE, "all nodes are in one zone");
        } else if is_essential {
            report.add(
                ONE_ZONE,
                format!("a failure of zone {zone:?} would cost a shard its majority"),
            );
        }
    }
}

/// A node reads its clock at some time during the request, which bounds its offset from this machine.
/// Only a certain difference is reported, so a slow response causes no finding.
fn clocks(survey: &Survey, report: &mut Report) {
    let mut fastest = (0, "this machine");
    let mut slowest = fastest;
    for (node, diagnostics) in survey.diagnosed() {
        let offset = |local: &u64| i128::from(diagnostics.time_ms) - i128::from(*local);
        fastest = fastest.max((offset(node.asked_ms.end()), &node.name));
        slowest = slowest.min((offset(node.asked_ms.start()), &node.name));
    }
    let apart = fastest.0 - slowest.0;
    if apart > CLOCKS_APART_MS_MAX {
        let (ahead, behind, seconds) = (fastest.1, slowest.1, (apart + 500) / 1000);
        let detail = format!("the clock of {ahead} is {seconds} s ahead of that of {behind}");
        report.add(CLOCKS_APART, detail);
    }
}

/// Returns the version of a node, with its commit if the node tells it.
fn release(node: &Diagnostics) -> String {
    match &node.commit {
        Some(commit) => format!("{} ({commit})", node.version),
        None => node.version.clone(),
    }
}

/// Describes the values of the nodes, unless they are equal.
fn differences(survey: &Survey, value: impl Fn(&Diagnostics) -> Option<String>) -> Option<String> {
    let mut nodes = BTreeMap::<_, Vec<_>>::new();
    for (node, diagnostics) in survey.diagnosed() {
        if let Some(value) = value(diagnostics) {
            nodes.entry(value).or_default().push(&node.name);
        }
    }
    let values = nodes
        .iter()
        .map(|(value, nodes)| format!("{value} on {}", listed(nodes)));
    (nodes.len() > 1).then(|| values.collect::<Vec<_>>().join("; "))
}

/// Reports the patterns of partitions that match no key.
fn patterns(survey: &Survey, report: &mut Report) {
    let unmatched = match &survey.unmatched_patterns {
        Ok(unmatched) => unmatched,
        Err(cause) => return report.unchecked.push(format!("the patterns: {cause}")),
    };
    for (text, search) in unmatched {
        let detail = Pattern::new(text).describe_miss(*search);
        match search {
            Search::Absent => report.add(UNMATCHED_PATTERN, detail),
            _ => report.unchecked.push(detail),
        }
    }
}
