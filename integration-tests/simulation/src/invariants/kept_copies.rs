//! Kept copies: after a recovery, a node that should hold a group keeps its old state until it has the new one.
//! Otherwise the loss of the survivor would be the loss of all keys.

use std::collections::BTreeSet;

use trandb_cluster::{
    group::Progress,
    ids::{Epoch, GroupId},
};

/// The epochs that continue from a survivor's state. Other epochs begin empty, and so do their replicas.
#[derive(Debug, Default)]
pub struct KeptCopies(BTreeSet<(GroupId, Epoch)>);

impl KeptCopies {
    /// Compares the replicas of one process in two ticks. `placed_in` returns the epoch of a group that the node should
    /// hold.
    ///
    /// # Errors
    ///
    /// The node has given up an outdated state for nothing.
    pub fn check(
        &mut self,
        before: &[Progress],
        now: &[Progress],
        placed_in: impl Fn(GroupId) -> Option<Epoch>,
    ) -> Result<(), String> {
        for old in before.iter().filter(|it| it.last_applied.is_some()) {
            let new = now.iter().find(|it| it.group == old.group);
            let epoch = new.map(|it| it.epoch).or_else(|| placed_in(old.group));
            let Some(epoch) = epoch.filter(|epoch| *epoch > old.epoch) else {
                continue;
            };
            if new.is_some_and(|it| it.id == old.id && it.last_applied >= old.last_applied) {
                self.0.insert((old.group, epoch));
            } else if new.is_none_or(|it| it.last_applied.is_none())
                && self.0.contains(&(old.group, epoch))
            {
                return Err(format!(
                    "node {} has deleted its replica of group {} before the recovered one has arrived",
                    old.id.node, old.group
                ));
            }
        }
        Ok(())
    }
}
