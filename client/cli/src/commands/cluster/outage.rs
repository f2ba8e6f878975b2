//! The cause of an outage and its remedies, for `cluster status` and `doctor`.
//!
//! Tests: `tests/it/cluster.rs` and `doctor/tests.rs`.

use std::collections::BTreeSet;

use trandb_client::cluster::{ClusterStatus, MemberState, MemberStatus, ReplicaRole};

use crate::io::words::listed;

/// The remedy for a node that is not up, while every group has its majority.
pub(crate) const RESTART_OR_REMOVE: &str = "Restart or replace the node, or repair its network. \
    To go on without it: `trandb cluster remove NAME`.";

/// The remedy for a lost majority. No node can join or be removed while the members group lacks its majority.
pub(crate) const RESTART_OR_RECOVER: &str = "Repair the network, or restart the missing nodes with their data directories. \
    If their data is lost, as it is with --in-memory: `trandb cluster recover NAME...`.";

/// The advice for a checkpoint.
pub(crate) const EXPORT_OR_DELETE: &str = "A checkpoint may have writes that a recovery has lost. \
    Read it on its node with `trandb-server export CHECKPOINT FOLDER`, or delete it if you miss no writes.";

/// Describes the voters whose absence leaves groups without a majority. Returns `None` if every group has a majority.
///
/// `responds` tells whether the caller has reached a node itself, whatever its state in `status`.
pub(crate) fn lost_majority(
    status: &ClusterStatus,
    removed: &[MemberStatus],
    responds: impl Fn(u64) -> bool,
) -> Option<String> {
    let member = |node: u64| {
        status
            .members
            .iter()
            .chain(removed)
            .find(|it| it.node == node)
    };
    let (mut lost, mut names) = (Vec::new(), BTreeSet::new());
    for group in &status.groups {
        // Without a leader, only a voter knows the voters: the map may have moved a shard that cannot follow it.
        let is_guess = group.leader.is_none()
            && matches!(group.role, ReplicaRole::None | ReplicaRole::Learner);
        let all = status.members.iter().chain(removed).map(|it| it.node);
        let (mut missing, voters) = if is_guess {
            (all.collect(), copies(status))
        } else {
            (group.voters.clone(), group.voters.len())
        };
        missing.retain(|node| match member(*node).map(|it| it.state) {
            Some(MemberState::Up) => false,
            Some(MemberState::Silent | MemberState::Dead) => !responds(*node),
            // A restarted node counts as left until it has caught up, but it votes.
            Some(MemberState::Left) | None => !responds(*node) && group.leader.is_none(),
        });
        if 2 * missing.len() >= voters.max(1) {
            let name = |node| member(node).map_or(format!("node {node}"), |it| it.name.clone());
            names.extend(missing.into_iter().map(name));
            lost.push(group_name(group.shard));
        }
    }
    let groups = match lost.len() {
        0 => return None,
        count if count == status.groups.len() => "the cluster".to_owned(),
        _ => listed(lost),
    };
    let nodes = subject(&Vec::from_iter(names));
    Some(format!(
        "{nodes} down or cut off, so there is no majority for {groups}"
    ))
}

/// The number of replicas of a shard.
pub(crate) fn copies(status: &ClusterStatus) -> usize {
    let shards = status.groups.iter().filter(|group| group.shard.is_some());
    let copies = shards
        .filter(|group| !group.changing)
        .map(|group| group.voters.len());
    copies.max().unwrap_or(0)
}

/// Formats "n1 is" or "n1, n2 are".
pub(crate) fn subject(names: &[String]) -> String {
    let verb = if names.len() == 1 { "is" } else { "are" };
    format!("{} {verb}", listed(names))
}

/// Names a group in a sentence.
pub(crate) fn group_name(shard: Option<u16>) -> String {
    shard.map_or("the members group".to_owned(), |it| format!("shard {it}"))
}
