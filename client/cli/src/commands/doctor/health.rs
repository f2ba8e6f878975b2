//! Checks of the current state: members, shards, transactions, capacity and certificates.

use std::collections::{BTreeMap, BTreeSet};

use indicatif::HumanBytes;
use trandb_client::cluster::{ClusterStatus, GroupStatus, MemberState, ReplicaRole};
use trandb_common::limits::SNAPSHOTS_MAX;

use super::{
    finding::{Check, Report, Severity},
    metrics::Metrics,
    survey::{Node, Survey},
};
use crate::{
    commands::cluster::{
        copies,
        outage::{
            EXPORT_OR_DELETE, RESTART_OR_RECOVER, RESTART_OR_REMOVE, group_name, lost_majority,
            subject,
        },
        shard_count, unreached_target,
    },
    io::words::{counted, listed},
};

// The status page and the alert rules have the same thresholds.
const FULL_PERCENT: u64 = 90;
const LAG_ENTRIES_MAX: u64 = 10_000;
const CERTIFICATE_DAYS_MIN: u64 = 14;

/// The age up to which an error in the log is reported.
const RECENT_ERROR_MS: u64 = 15 * 60 * 1000;

const NO_MAJORITY: Check = Check::problem("no_leader", RESTART_OR_RECOVER);
const NODE_DOWN: Check = Check::problem("node_down", RESTART_OR_REMOVE);
const NODE_UNREACHABLE: Check = Check::warning(
    "node_unreachable",
    "Its disk space, memory and settings are unchecked. Name an address of each node in --endpoint, or check their \
     --advertise.",
);
const NODE_CUT_OFF: Check = Check::problem(
    "node_cut_off",
    "Check the network between the nodes, their --peer-advertise, and their certificates.",
);
const SEVERAL_CLUSTERS: Check = Check::problem(
    "several_clusters",
    "Check --endpoint and --peers. Keep clients away from a cluster that was founded by mistake.",
);
const CHOOSE_A_SIDE: &str = "A recovery has left two clusters of this database, which never exchange data. Send all \
    clients to one, and stop the other: see \"Two clusters\" in docs/operating/recovery.md.";
const TWO_SIDES: Check = Check::problem("several_clusters", CHOOSE_A_SIDE);
const OTHER_CLUSTER: Check = Check::problem("other_cluster", CHOOSE_A_SIDE);
const UNFINISHED: Check = Check::problem("recovery_unfinished", "Repeat `trandb cluster recover`.");
const CHECKPOINT: Check = Check::warning("checkpoint", EXPORT_OR_DELETE);
const NOT_READY: Check = Check::problem(
    "not_ready",
    "A node is unready while it joins, shuts down or lacks a leader. Its log names the cause.",
);
const ELECTIONS_FAIL: Check = Check::problem(
    "no_leader",
    "An election takes about a second. If this lasts, check the network and the disks: syncs must take under 150 ms.",
);
const DIVERGED: Check = Check::problem(
    "replicas_differ",
    "This is a defect: report it with `trandb doctor --bundle`. See docs/operating/cluster.md for the repair.",
);
const LAGGING: Check = Check::warning(
    "replica_lags",
    "This is normal after a start. If it lasts, check the node's disk, CPU and network.",
);
const IN_DOUBT: Check = Check::problem(
    "transactions_in_doubt",
    "Restore the unavailable shards. The transactions are then resolved, and release their locks.",
);
const MEMORY_FULL: Check = Check::problem(
    "memory_nearly_full",
    "Writes fail at the limit. Delete keys, or raise --memory-limit.",
);
const RESIDENT_HIGH: Check = Check::warning(
    "resident_memory_high",
    "Near its ceiling a server refuses large requests, new connections and new data. Reduce the largest use, or give it more memory.",
);
const OUTCOMES_FULL: Check = Check::problem(
    "outcomes_nearly_full",
    "Writes with an id fail when it is full. Make clients acknowledge their outcomes, or raise --memory-limit.",
);
const OLD_VALUES_FULL: Check = Check::warning(
    "old_values_nearly_full",
    "The oldest snapshot is lost when it is full. Find unused ones with `trandb snapshot list`, and close them.",
);
const SNAPSHOTS_FULL: Check = Check::warning(
    "snapshots_nearly_full",
    "Snapshots, exports and initial watches fail at the limit. Find unused ones with `trandb snapshot list`, and close them.",
);
const IN_FLIGHT_FULL: Check = Check::warning(
    "in_flight_nearly_full",
    "Requests fail when it is full. Look for clients that read slowly, or raise --in-flight-limit.",
);
const DISK_STALLED: Check = Check::problem("disk_stalled", "Check the disk of the data directory.");
const DISK_FULL: Check = Check::problem(
    "disk_full",
    "Free space on the disk of the data directory, enlarge it, or delete keys. Writes then go on.",
);
const DISK_NEARLY_FULL: Check = Check::problem(
    "disk_nearly_full",
    "Writes fail on a full disk. Free space on the disk of the data directory, or enlarge it.",
);
const TOO_FEW_SHARDS: Check = Check::warning(
    "too_few_shards",
    "Double the shards with `trandb cluster reshard`, so that more nodes can share the data. Only the doubling of \
     a single shard can set --partition.",
);
const LARGE_SHARD: Check = Check::warning(
    "too_few_shards",
    "Raise --memory-limit. Or add as many nodes as a shard has replicas, and then double the shards with \
     `trandb cluster reshard`. Only the doubling of a single shard can set --partition.",
);
const UNEVEN_SHARDS: Check = Check::warning(
    "uneven_shards",
    "No doubling divides a partition. Check that its nodes have the memory for it, or restore a backup into a \
     cluster with finer patterns.",
);
const CONNECTIONS_FULL: Check = Check::problem(
    "connections_nearly_full",
    "Make clients reuse their connections, or raise --connections-max and `ulimit -n`.",
);
const RENEW: &str = "Replace the files of the certificate and its key. The server reloads them.";
const CERTIFICATE_EXPIRED: Check = Check::problem("certificate_expired", RENEW);
const CERTIFICATE_EXPIRING: Check = Check::warning("certificate_expiring", RENEW);
const RELOAD_FAILING: Check = Check::problem(
    "reload_failing",
    "Repair the files, or the next start fails. The node's log names the fault.",
);
const RECENT_ERROR: Check = Check::warning(
    "recent_error",
    "Read the node's log. `trandb doctor --bundle` packs its latest lines.",
);

pub(super) fn check(survey: &Survey, report: &mut Report) {
    let has_majorities = majorities(survey, report);
    members(survey, report);
    node_problems(survey, report);
    let checkpoints = survey.overviews().flat_map(|view| &view.checkpoints);
    let checkpoints: BTreeSet<_> = checkpoints.map(|it| (&it.member, &it.path)).collect();
    for (member, path) in checkpoints {
        report.add_at(
            member,
            CHECKPOINT,
            format!("there is a checkpoint in {path}"),
        );
    }
    if has_majorities {
        leaders(survey, report);
    }
    replicas(survey, report);
    shards(survey, report);
    partitions(survey, report);
    transactions(survey, report);
    for node in &survey.nodes {
        if !node.ready {
            report.add_at(&node.name, NOT_READY, "not ready");
        }
        capacity(node, report);
        certificates(node, survey.time_ms / 1000, report);
        for (setting, failing) in node.metrics.samples("reload_failing") {
            if failing > 0 {
                let detail =
                    format!("{setting}: a file is invalid, and its previous content is in use");
                report.add_at(&node.name, RELOAD_FAILING, detail);
            }
        }
    }
    recent_errors(survey, report);
}

/// Marks the findings that only follow from other findings.
pub(super) fn attribute_effects(report: &mut Report) {
    let of_no_leader = "not_ready transactions_in_doubt backup_overdue resharding_stalled";
    report.attribute(&UNFINISHED, "no_leader node_cut_off node_down not_ready");
    report.attribute(&OTHER_CLUSTER, "node_down");
    report.attribute(&TWO_SIDES, "other_cluster");
    report.attribute(&NO_MAJORITY, of_no_leader);
    report.attribute(&NO_MAJORITY, "node_down removed_voter_down recent_error");
    report.attribute(&ELECTIONS_FAIL, of_no_leader);
    report.attribute(&NODE_CUT_OFF, "not_ready");
}

/// Reports the missing nodes that leave groups without a majority. Returns whether every group has a majority.
fn majorities(survey: &Survey, report: &mut Report) -> bool {
    let responds = |node| survey.responds(&survey.cluster, node);
    let Some(mut cause) = lost_majority(&survey.cluster, &survey.removed, responds) else {
        return true;
    };
    let nodes = survey.nodes.iter();
    let joining = nodes.filter(|node| node.cluster.node.is_none());
    let joining: Vec<_> = joining.map(|node| node.name.clone()).collect();
    if !joining.is_empty() {
        cause = format!("{cause}; {} running again without data", subject(&joining));
    }
    report.add(NO_MAJORITY, cause);
    false
}

fn members(survey: &Survey, report: &mut Report) {
    for (member, cause) in &survey.unreached {
        let unexamined = format!("up in the cluster, but not examined: {cause}");
        let (check, detail) = match member.state {
            MemberState::Up => (NODE_UNREACHABLE, unexamined.as_str()),
            MemberState::Silent => (NODE_DOWN, "SILENT: it does not respond"),
            MemberState::Dead => (NODE_DOWN, "DEAD: it has been silent for --dead-after"),
            MemberState::Left => (NODE_DOWN, "LEFT: it has stopped as planned"),
        };
        report.add_at(&member.name, check, detail);
    }
    for observer in &survey.nodes {
        for member in &observer.cluster.members {
            let is_missed = matches!(member.state, MemberState::Silent | MemberState::Dead);
            if is_missed && survey.responds(&observer.cluster, member.node) {
                // The state "dead" is cluster-wide, so it does not show which node's link is cut.
                let detail = match member.state {
                    MemberState::Dead => format!("{} counts as dead, but is running", member.name),
                    _ => format!("no contact with {}, which is running", member.name),
                };
                report.add_at(&observer.name, NODE_CUT_OFF, detail);
            }
        }
    }
    let views = survey.nodes.iter().map(|node| &node.cluster);
    let clusters: BTreeSet<_> = views
        .clone()
        .filter_map(|view| view.cluster.as_ref())
        .collect();
    let databases: BTreeSet<_> = views
        .filter_map(ClusterStatus::database_of_cluster)
        .collect();
    if clusters.len() > 1 {
        let detail = format!("the nodes belong to the clusters {}", listed(clusters));
        report.add(
            if databases.len() == 1 {
                TWO_SIDES
            } else {
                SEVERAL_CLUSTERS
            },
            detail,
        );
    }
}

/// Reports the problems that nodes see in other nodes. If a node has responded, its own responses tell about its disk,
/// its memory and its links instead.
fn node_problems(survey: &Survey, report: &mut Report) {
    let seen = survey.overviews().flat_map(|view| &view.problems);
    let seen: BTreeMap<_, _> = seen.map(|it| ((&it.member, &*it.kind), it)).collect();
    for ((member, kind), problem) in seen {
        let is_examined = survey.nodes.iter().any(|node| node.name == *member);
        let check = match kind {
            "disk_stalled" | "disk_full" | "memory_full" | "outcomes_full" | "node_cut_off"
                if is_examined =>
            {
                continue;
            }
            "memory_full" => MEMORY_FULL,
            "outcomes_full" => OUTCOMES_FULL,
            "replica_lags" => LAGGING,
            "other_cluster" => OTHER_CLUSTER,
            "recovery_unfinished" => UNFINISHED,
            _ => Check {
                severity: Severity::Problem,
                code: problem.kind.clone().into(),
                remedy: problem.remedy.clone().into(),
            },
        };
        report.add_at(member, check, &problem.detail);
    }
}

/// Reports the groups that have a majority, but no leader.
fn leaders(survey: &Survey, report: &mut Report) {
    let groups = survey.cluster.groups.iter();
    let leaderless = groups.filter(|group| !has_leader(survey, group));
    let names = listed(leaderless.map(|group| group_name(group.shard)));
    if !names.is_empty() {
        report.add(ELECTIONS_FAIL, format!("no leader for {names}"));
    }
}

fn replicas(survey: &Survey, report: &mut Report) {
    for node in &survey.nodes {
        for (shard, diverged) in node.metrics.samples("group_diverged") {
            if diverged > 0 {
                let detail = format!("the replicas of shard {shard} differ");
                report.add_at(&node.name, DIVERGED, detail);
            }
        }
        // Only a leader knows the entries that a replica has not received.
        let views = survey.nodes.iter().flat_map(|other| &other.cluster.groups);
        let missing = views.filter_map(|group| *group.lagging.get(&node.cluster.node?)?);
        let unapplied = node.cluster.groups.iter().map(|group| group.lag);
        let lag = missing.chain(unapplied).max().unwrap_or_default();
        if lag > LAG_ENTRIES_MAX {
            let detail = format!("a replica is {lag} log entries behind");
            report.add_at(&node.name, LAGGING, detail);
        }
    }
}

/// Reports if there are too few shards to use all nodes, or if the shards are so large that adding a node would not
/// help.
fn shards(survey: &Survey, report: &mut Report) {
    let (shards, members) = (shard_count(&survey.cluster), survey.cluster.members.len());
    if shards == 0 || survey.overviews().any(|it| unreached_target(it).is_some()) {
        return;
    }
    // Assume at least three replicas: a cluster with fewer should add replicas before it adds shards.
    let used = shards * copies(&survey.cluster).max(3);
    if used < members {
        let detail = format!(
            "{} can use only {used} of the {members} nodes, and {} would use all",
            counted(shards, "shard"),
            shards * members.div_ceil(used).next_power_of_two()
        );
        report.add(TOO_FEW_SHARDS, detail);
    }
    for node in &survey.nodes {
        let limit = node.metrics.get("stored_max_bytes").unwrap_or(u64::MAX);
        let mut shards = node.metrics.samples("shard_stored_bytes");
        if shards.any(|(_, bytes)| bytes > limit / 2) {
            let detail = "one shard takes more than half of the memory limit";
            report.add_at(&node.name, LARGE_SHARD, detail);
        }
    }
}

/// Shows the patterns, and reports a shard that its partitions have made much larger than the others.
fn partitions(survey: &Survey, report: &mut Report) {
    // The status page has the same thresholds.
    const UNEVEN_FACTOR: u64 = 3;
    const UNEVEN_BYTES_MIN: u64 = 64 << 20;
    let Some(view) = survey.overviews().find(|view| !view.partitions.is_empty()) else {
        return;
    };
    report.partitions.clone_from(&view.partitions);
    let sizes: Option<Vec<_>> = view.shard_bytes.iter().copied().collect();
    if let Some(sizes) = sizes
        && let Some((&largest, shard)) = sizes.iter().zip(0..).max()
        && let Some(mean) =
            (sizes.iter().sum::<u64>() - largest).checked_div(sizes.len() as u64 - 1)
        && largest >= UNEVEN_BYTES_MIN
        && largest > UNEVEN_FACTOR * mean
    {
        let (largest, mean) = (HumanBytes(largest), HumanBytes(mean));
        report.add(
            UNEVEN_SHARDS,
            format!("shard {shard} holds {largest}, and the others {mean} on average"),
        );
    }
}

/// A node without a replica may only guess the leader. Its guess counts only if no replica has responded.
fn has_leader(survey: &Survey, group: &GroupStatus) -> bool {
    let views = survey.nodes.iter().flat_map(|node| &node.cluster.groups);
    let mut replicas = views
        .filter(|view| view.shard == group.shard && view.role != ReplicaRole::None)
        .peekable();
    if replicas.peek().is_some() {
        return replicas.any(|replica| replica.leader.is_some());
    }
    group.leader.is_some()
}

fn transactions(survey: &Survey, report: &mut Report) {
    let named = || survey.diagnosed().flat_map(|(_, node)| &node.in_doubt);
    let ids: BTreeSet<_> = named().map(|transaction| &transaction.id).collect();
    if ids.is_empty() {
        // The metrics need no admin token.
        for node in &survey.nodes {
            let mut shards = node.metrics.samples("shard_transactions_in_doubt");
            if shards.any(|(_, count)| count > 0) {
                report.add_at(&node.name, IN_DOUBT, "transactions are in doubt");
            }
        }
        return;
    }
    let shards: BTreeSet<_> = named().map(|transaction| transaction.shard).collect();
    let homes: BTreeSet<_> = named().map(|transaction| transaction.home).collect();
    let detail = format!(
        "{} in doubt, with locks at shard {} and waiting for shard {}: {}",
        counted(ids.len(), "transaction"),
        listed(shards),
        listed(homes),
        listed(ids),
    );
    report.add(IN_DOUBT, detail);
}

/// The share of its memory ceiling from which a process is reported. A server begins to shed at 87.5 %.
const CEILING_PERCENT: u64 = 85;

/// The uses of memory that a server counts, with their metrics.
const MEMORY_USES: [(&str, &str); 6] = [
    ("data", "stored_bytes"),
    ("Raft logs", "raft_logs_bytes"),
    ("bodies in flight", "in_flight_bytes"),
    ("old values", "old_values_bytes"),
    ("change logs", "change_logs_bytes"),
    ("a shard's copy", "catch_up_bytes"),
];

/// Describes the memory of a process that is near its ceiling.
fn memory_shortage(metrics: &Metrics) -> Option<String> {
    let get = |name| metrics.get(name).unwrap_or_default();
    let Some(ceiling) = metrics.get("memory_ceiling_bytes") else {
        // An earlier release has no ceiling.
        let resident = metrics.of_process("resident_memory_bytes")?;
        let limit = get("stored_max_bytes");
        let is_high = resident > limit.saturating_add(limit / 2 + (256 << 20));
        let (resident, limit) = (HumanBytes(resident), HumanBytes(limit));
        return is_high
            .then(|| format!("the process takes {resident} under a memory limit of {limit}"));
    };
    let used = get("memory_used_bytes");
    if used <= ceiling / 100 * CEILING_PERCENT {
        return None;
    }
    let mut uses = Vec::from(MEMORY_USES.map(|(name, metric)| (get(metric), name.to_owned())));
    let rest = used.saturating_sub(uses.iter().map(|(bytes, _)| bytes).sum());
    let connections = counted(
        usize::try_from(get("connections")).unwrap_or(usize::MAX),
        "connection",
    );
    uses.push((rest, format!("{connections} and all else")));
    uses.sort_by(|one, other| other.cmp(one));
    let large = uses.iter().filter(|(bytes, _)| *bytes > used / 100);
    let uses: Vec<_> = large
        .map(|(bytes, name)| format!("{} for {name}", HumanBytes(*bytes)))
        .collect();
    let (used, ceiling) = (HumanBytes(used), HumanBytes(ceiling));
    Some(format!(
        "the process takes {used} of its ceiling of {ceiling}: {}",
        uses.join(", ")
    ))
}

/// The budgets of memory: the check, the beginning of its sentence, and the beginning of the two metrics.
const BUDGETS: [(Check, &str, &str); 4] = [
    (MEMORY_FULL, "the data takes", "stored"),
    (OUTCOMES_FULL, "outcomes take", "outcomes"),
    (OLD_VALUES_FULL, "old values take", "old_values"),
    (IN_FLIGHT_FULL, "bodies in flight take", "in_flight"),
];

fn capacity(node: &Node, report: &mut Report) {
    let get = |name: &str| node.metrics.get(name).unwrap_or_default();
    let is_full = |used: u64, limit: u64| {
        u128::from(used) * 100 > u128::from(limit) * u128::from(FULL_PERCENT)
    };
    for (check, subject, budget) in BUDGETS {
        let used = get(&format!("{budget}_bytes"));
        let limit = get(&format!("{budget}_max_bytes"));
        if is_full(used, limit) {
            let detail = format!("{subject} {} of {}", HumanBytes(used), HumanBytes(limit));
            report.add_at(&node.name, check, detail);
        }
    }
    if let Some(detail) = memory_shortage(&node.metrics) {
        report.add_at(&node.name, RESIDENT_HIGH, detail);
    }
    let counts = node.metrics.samples("shard_open_snapshots");
    let open = counts.map(|(_, count)| count).max().unwrap_or_default();
    if is_full(open, SNAPSHOTS_MAX as u64)
        || is_full(get("open_snapshots_bytes"), get("open_snapshots_max_bytes"))
    {
        let detail = format!("{open} snapshots are open");
        report.add_at(&node.name, SNAPSHOTS_FULL, detail);
    }
    let (free, size) = (get("disk_free_bytes"), get("disk_size_bytes"));
    if get("disk_stalled") > 0 {
        report.add_at(&node.name, DISK_STALLED, "a write or sync does not return");
    }
    if get("disk_full") > 0 {
        let detail = "the disk is full, and values are refused";
        report.add_at(&node.name, DISK_FULL, detail);
    } else if is_full(size.saturating_sub(free), size) {
        let detail = format!(
            "the disk has {} of {} free",
            HumanBytes(free),
            HumanBytes(size)
        );
        report.add_at(&node.name, DISK_NEARLY_FULL, detail);
    }
    let (open, limit) = (get("connections"), get("connections_max"));
    if is_full(open, limit) {
        let detail = format!("{open} of {limit} connections are open");
        report.add_at(&node.name, CONNECTIONS_FULL, detail);
    }
}

fn certificates(node: &Node, now_seconds: u64, report: &mut Report) {
    const DAY_SECONDS: u64 = 24 * 60 * 60;
    for (listener, expiry) in node
        .metrics
        .samples("tls_certificate_expiry_timestamp_seconds")
    {
        let (check, when) = match expiry.saturating_sub(now_seconds).div_ceil(DAY_SECONDS) {
            0 => (CERTIFICATE_EXPIRED, "has expired".to_owned()),
            1 => (CERTIFICATE_EXPIRING, "expires within a day".to_owned()),
            days @ 2..=CERTIFICATE_DAYS_MIN => {
                (CERTIFICATE_EXPIRING, format!("expires within {days} days"))
            }
            _ => continue,
        };
        let detail = format!("the certificate of the {listener} port {when}");
        report.add_at(&node.name, check, detail);
    }
}

fn recent_errors(survey: &Survey, report: &mut Report) {
    for (node, diagnostics) in survey.diagnosed() {
        if let Some(line) = diagnostics.log.iter().rfind(|line| line.level == "ERROR")
            && diagnostics.time_ms.saturating_sub(line.time_ms) < RECENT_ERROR_MS
        {
            let detail = format!("an error was logged: {}", line.text);
            report.add_at(&node.name, RECENT_ERROR, detail);
        }
    }
}
