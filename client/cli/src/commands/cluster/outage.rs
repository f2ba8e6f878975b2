//! The cause of an outage and its remedies, for `cluster status` and `doctor`.
//!
//! Tests: `tests/it/cluster.rs` and `doctor/tests.rs`.

use std::collections::BTreeSet;

use trandb_client::cluster::{ClusterStatus, MemberState, MemberStatus};

use crate::io::words::listed;

/// The remedy for a node that is not up, while every group has its majority.
pub(crate) const RESTART_OR_REMOVE: &str = "Restart or replace the node, or repair its network. \
    To go on without it: `trandb cluster remove NAME`.";

/// The remedy for a lost majority. No node can join or be removed while the members group lacks its majority.
pub(crate) const RESTART_OR_RECOVER: &str = "Restart the missing nodes, or repair the network. \
    Only if their data is lost: `trandb cluster recover --help`.";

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
        let mut missing = group.voters.clone();
        missing.retain(|node| match member(*node).map(|it| it.state) {
            Some(MemberState::Up) => false,
            Some(MemberState::Silent | MemberState::Dead) => !responds(*node),
            // A restarted node counts as left until it has caught up, but it votes.
            Some(MemberState::Left) | None => !responds(*node) && group.leader.is_none(),
        });
        if 2 * missing.len() >= group.voters.len().max(1) {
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

/// Formats "n1 is" or "n1, n2 are".
pub(crate) fn subject(names: &[String]) -> String {
    let verb = if names.len() == 1 { "is" } else { "are" };
    format!("{} {verb}", listed(names))
}

/// Names a group in a sentence.
pub(crate) fn group_name(shard: Option<u16>) -> String {
    shard.map_or("the members group".to_owned(), |it| format!("shard {it}"))
}
