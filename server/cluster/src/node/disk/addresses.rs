//! The peer addresses that a data directory remembers, for [relocation](crate::node::membership::relocation).

use std::{collections::BTreeSet, io};

use trandb_storage::DataDir;

use crate::{cluster_map::ClusterMap, ids::NodeId, node::config::Config};

/// The property with the later addresses of the node, the oldest first.
const MOVED_TO: &str = "moved-to";

/// The property with the addresses that were left behind, each as `node=address`.
const LEFT_BEHIND: &str = "left-behind";

/// The property with the address at which the directory was found to be a copy of a running node.
pub(super) const REFUSED_AT: &str = "refused-at";

/// The number of later addresses that a directory remembers.
const MOVES_MAX: usize = 16;

/// The peer addresses that a node has had, and those of other nodes that it has left behind.
#[derive(Debug, Clone)]
pub(in crate::node) struct AddressHistory {
    /// The address with which the node joined its cluster.
    first: String,
    later: Vec<String>,
    /// The addresses of the other nodes before the whole cluster moved. Has none of the seeds.
    pub(in crate::node) left_behind: BTreeSet<(NodeId, String)>,
}

impl AddressHistory {
    /// The history of a node that has never moved.
    pub(in crate::node) fn new(first: String) -> Self {
        Self {
            first,
            later: Vec::new(),
            left_behind: BTreeSet::new(),
        }
    }

    /// Loads the history of the member `me`, and stores its move if it has another address now. `logged` is
    /// `map` with the last changes in its log. Blocks for the disk.
    pub(super) fn update(
        directory: &DataDir,
        (me, first): (NodeId, String),
        (map, logged): (&ClusterMap, &ClusterMap),
        config: &Config,
    ) -> io::Result<Self> {
        let mut history = Self::load(directory, first);
        let (addr, seeds) = (&config.info.peer_addr, &config.seeds);
        let is_first_start = history.later.last().unwrap_or(&history.first) != addr;
        let others = || map.addresses().filter(|to| to.node != me);
        let has_cluster_moved = history.listed(map, me) != addr
            && seeds.contains(addr)
            && !others().any(|to| to.addr != *addr && seeds.contains(&to.addr));
        if has_cluster_moved && others().next().is_some() {
            if is_first_start {
                // At a later start, the log may have the addresses from after this move.
                let logged = logged.addresses().filter(|to| to.node != me);
                history.left_behind = logged.map(|to| (to.node, to.addr)).collect();
            }
            (history.left_behind).extend(others().map(|to| (to.node, to.addr)));
            let pairs = (history.left_behind.iter()).map(|(node, addr)| format!("{node}={addr}"));
            directory.set_property(LEFT_BEHIND, &pairs.collect::<Vec<_>>().join(" "))?;
        }
        if is_first_start {
            history.later.retain(|earlier| earlier != addr);
            history.later.push(addr.clone());
            let surplus = history.later.len().saturating_sub(MOVES_MAX);
            history.later.drain(..surplus);
            directory.set_property(MOVED_TO, &history.later.join(" "))?;
        }
        (history.left_behind).retain(|(_, addr)| !seeds.contains(addr));
        Ok(history)
    }

    fn load(directory: &DataDir, first: String) -> Self {
        let words = |property| -> Vec<String> {
            let text = directory.property(property).unwrap_or_default();
            text.split_whitespace().map(str::to_owned).collect()
        };
        let left_behind = words(LEFT_BEHIND).into_iter().filter_map(|pair| {
            let (node, addr) = pair.split_once('=')?;
            Some((NodeId(node.parse().ok()?), addr.to_owned()))
        });
        Self {
            first,
            later: words(MOVED_TO),
            left_behind: left_behind.collect(),
        }
    }

    /// The address of this node in `map`; its first one if the map does not have the node.
    pub(in crate::node) fn listed<'a>(&'a self, map: &'a ClusterMap, me: NodeId) -> &'a str {
        map.info(me).map_or(&self.first, |info| &info.peer_addr)
    }

    /// Whether the node has ever started at `addr` from this directory.
    pub(in crate::node) fn contains(&self, addr: &str) -> bool {
        self.first == addr || self.later.iter().any(|later| later == addr)
    }
}
