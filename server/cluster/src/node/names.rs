//! Nodes and groups in the log, as `trandb cluster status` names them.

use std::collections::BTreeSet;

use crate::{
    cluster_map::ClusterMap,
    ids::{GroupId, NodeId},
};

/// The number of shards or ranges of shards that a list spells out.
const RANGES_MAX: usize = 8;

/// The name of a node, or its id if the map has forgotten it.
pub(super) fn node_name(map: &ClusterMap, node: NodeId) -> String {
    let name = map.info(node).map(|info| info.name.as_str());
    name.or_else(|| map.name_of(node))
        .map_or_else(|| format!("node {node}"), str::to_owned)
}

/// A short list of groups, such as `members, shards 0-3, 7`.
pub(super) fn group_list(groups: impl IntoIterator<Item = GroupId>) -> String {
    let groups: BTreeSet<GroupId> = groups.into_iter().collect();
    let shards = groups.iter().filter_map(|group| Some(group.shard()?.0));
    let shards: Vec<u16> = shards.collect();
    let mut ranges = shards.chunk_by(|shard, next| shard + 1 == *next);
    let spelled = ranges.by_ref().take(RANGES_MAX).map(|range| match range {
        [first, .., last] => format!("{first}-{last}"),
        _ => range[0].to_string(),
    });
    let spelled = spelled.collect::<Vec<_>>().join(", ");
    let shards = match (shards.len(), ranges.map(<[u16]>::len).sum::<usize>()) {
        (0, _) => None,
        (1, _) => Some(format!("shard {spelled}")),
        (_, 0) => Some(format!("shards {spelled}")),
        (_, more) => Some(format!("shards {spelled} and {more} more")),
    };
    let members_group = groups.get(&GroupId::MEMBERS).map(ToString::to_string);
    members_group
        .into_iter()
        .chain(shards)
        .collect::<Vec<_>>()
        .join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_of_groups_is_short() {
        let list = |groups: &[u16]| group_list(groups.iter().copied().map(GroupId));
        assert_eq!(list(&[0]), "members");
        assert_eq!(list(&[4]), "shard 3");
        assert_eq!(list(&[8, 0, 1, 2, 3]), "members, shards 0-2, 7");
        assert_eq!(
            group_list((1..=256).step_by(3).map(GroupId)),
            "shards 0, 3, 6, 9, 12, 15, 18, 21 and 78 more"
        );
    }
}
