//! The current addresses of the other nodes.
//!
//! The log of a group keeps the address that a node had when its replica was added. The node may have
//! moved since, so each call looks its node up here. A wrong address breaks no guarantee: the handshake
//! checks the node's id.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use parking_lot::RwLock;
use tokio::time::Instant;

use crate::{
    ids::NodeId,
    transport::{Address, TransportError},
};

/// Time for which an announced address overrides the cluster map. Its node repeats the announcement
/// until the map has the address.
const ANNOUNCEMENT_LIFETIME: Duration = Duration::from_secs(5);

/// The current addresses of the other nodes, and their names for the log.
#[derive(Debug, Default)]
pub(crate) struct AddressBook(RwLock<Entries>);

#[derive(Debug, Default)]
struct Entries {
    /// The nodes of the cluster map.
    listed: BTreeMap<NodeId, Listing>,
    /// New addresses that the map does not have yet, each with the end of its lifetime.
    announced: BTreeMap<NodeId, (String, Instant)>,
    /// Addresses that must not be called: the original of a copied cluster may run there.
    left_behind: BTreeMap<NodeId, BTreeSet<String>>,
    /// The nodes that the cluster map [bars](crate::cluster_map::ClusterMap::barred_nodes).
    barred: BTreeSet<NodeId>,
    /// The only nodes that may be called; `None` for all.
    permitted: Option<BTreeSet<NodeId>>,
}

/// A node in the cluster map.
#[derive(Debug)]
pub(crate) struct Listing {
    pub(crate) name: String,
    pub(crate) addr: String,
}

impl Entries {
    fn announced(&self, node: NodeId) -> Option<&String> {
        let (addr, end) = self.announced.get(&node)?;
        (Instant::now() < *end).then_some(addr)
    }

    fn locate<'a>(&self, to: &'a Address) -> Option<Cow<'a, Address>> {
        let node = to.node;
        let listed = self.listed.get(&node).map(|listing| &listing.addr);
        // A log may have the address of a former member, at which another side of the database runs now.
        let has_other_side = !(self.barred.is_empty() && self.left_behind.is_empty());
        let is_former = has_other_side && listed.is_none() && node != NodeId::NONE;
        let addr = match (self.announced(node), self.left_behind.get(&node)) {
            (Some(announced), _) => announced,
            _ if is_former || self.barred.contains(&node) => return None,
            (None, Some(left_behind)) => listed.filter(|listed| !left_behind.contains(*listed))?,
            (None, None) => listed.unwrap_or(&to.addr),
        };
        Some(if *addr == to.addr {
            Cow::Borrowed(to)
        } else {
            let addr = addr.clone();
            Cow::Owned(Address { node, addr })
        })
    }
}

impl AddressBook {
    /// Returns the current address of the node of `to`, or `None` if it must not be called.
    pub(crate) fn locate(&self, to: &Address) -> Option<Address> {
        self.0.read().locate(to).map(Cow::into_owned)
    }

    /// Returns the address for a call to `to`, if that call is permitted.
    pub(super) fn route<'a>(&self, to: &'a Address) -> Result<Cow<'a, Address>, TransportError> {
        let unreachable = |cause: &str| TransportError::Unreachable(cause.to_owned());
        let entries = self.0.read();
        let is_barred = |permitted: &BTreeSet<NodeId>| !permitted.contains(&to.node);
        if to.node != NodeId::NONE && entries.permitted.as_ref().is_some_and(is_barred) {
            return Err(unreachable("it has not accepted this node's address"));
        }
        entries
            .locate(to)
            .ok_or_else(|| unreachable("it has no address in this cluster"))
    }

    /// The name of a node in the cluster map.
    pub(super) fn name(&self, node: NodeId) -> Option<String> {
        Some(self.0.read().listed.get(&node)?.name.clone())
    }

    /// Replaces the nodes of the cluster map. A changed address ends the announcement of its node.
    pub(crate) fn set_listed(&self, listed: BTreeMap<NodeId, Listing>, barred: BTreeSet<NodeId>) {
        let mut entries = self.0.write();
        entries.barred = barred;
        let before = std::mem::replace(&mut entries.listed, listed);
        for (node, old) in before {
            let has_changed = |new: &Listing| new.addr != old.addr;
            if entries.listed.get(&node).is_some_and(has_changed) {
                entries.announced.remove(&node);
            }
        }
    }

    /// Whether the address of `node` comes from an announcement.
    pub(crate) fn is_announced(&self, node: NodeId) -> bool {
        self.0.read().announced(node).is_some()
    }

    /// Accepts the address that a node has announced.
    pub(crate) fn accept(&self, Address { node, addr }: Address) {
        let (mut entries, now) = (self.0.write(), Instant::now());
        entries.announced.retain(|_, (_, end)| now < *end);
        if (entries.left_behind.get(&node)).is_some_and(|left_behind| left_behind.contains(&addr)) {
            entries.left_behind.remove(&node);
        }
        entries
            .announced
            .insert(node, (addr, now + ANNOUNCEMENT_LIFETIME));
    }

    /// Adds addresses that must not be called.
    pub(crate) fn leave_behind(&self, addresses: BTreeSet<(NodeId, String)>) {
        let left_behind = &mut self.0.write().left_behind;
        for (node, addr) in addresses {
            left_behind.entry(node).or_default().insert(addr);
        }
    }

    /// Permits calls to these nodes only, beside bootstrap requests.
    pub(crate) fn permit_only(&self, nodes: BTreeSet<NodeId>) {
        self.0.write().permitted = Some(nodes);
    }

    /// Permits calls to all nodes.
    pub(crate) fn permit_all(&self) {
        self.0.write().permitted = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(2);

    fn at(addr: &str) -> Address {
        let addr = addr.to_owned();
        Address { node: NODE, addr }
    }

    fn list(book: &AddressBook, addr: &str) {
        let (name, addr) = ("n2".to_owned(), addr.to_owned());
        book.set_listed([(NODE, Listing { name, addr })].into(), BTreeSet::new());
    }

    fn route(book: &AddressBook) -> Option<Address> {
        book.route(&at("in the log")).ok().map(Cow::into_owned)
    }

    #[tokio::test(start_paused = true)]
    async fn announcement_overrides_the_map_for_a_while() {
        let book = AddressBook::default();
        assert_eq!(route(&book), Some(at("in the log")));
        list(&book, "a");
        book.accept(at("b"));
        list(&book, "a");
        assert_eq!(route(&book), Some(at("b")));
        tokio::time::advance(ANNOUNCEMENT_LIFETIME).await;
        assert_eq!(route(&book), Some(at("a")));
        book.accept(at("b"));
        list(&book, "c");
        assert_eq!(route(&book), Some(at("c")));
    }

    #[test]
    fn address_that_was_left_behind_is_not_called() {
        let book = AddressBook::default();
        book.leave_behind([(NODE, "a".to_owned())].into());
        assert_eq!(route(&book), None);
        list(&book, "a");
        assert_eq!(route(&book), None);
        list(&book, "b");
        assert_eq!(route(&book), Some(at("b")));
    }

    #[test]
    fn former_member_is_not_called_beside_another_side() {
        let (copy, successor) = (AddressBook::default(), AddressBook::default());
        copy.leave_behind([(NodeId(3), "a".to_owned())].into());
        successor.set_listed(BTreeMap::new(), [NodeId(3)].into());
        assert_eq!([route(&copy), route(&successor)], [None, None]);
    }

    #[test]
    fn only_permitted_nodes_are_called() {
        let book = AddressBook::default();
        book.permit_only(BTreeSet::new());
        assert_eq!(route(&book), None);
        book.permit_only([NODE].into());
        assert!(route(&book).is_some());
    }
}
