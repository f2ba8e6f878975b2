//! Relocation: a member starts from its directory at another peer address.
//!
//! The node announces its address to its seeds and to all known nodes, until the cluster map has it. An
//! announcement needs no majority, so all nodes may move at once.
//!
//! # Copies
//!
//! A copy of a directory has the id of its original, and the two must not both vote.
//!
//! | case | guard |
//! |---|---|
//! | the original runs | A peer first calls the address that it knows, and refuses the announcement if the node answers there. The copy exits. Until then it calls only peers that have accepted it. |
//! | the copy has taken over, and the original returns | The map has an address that the original's directory never had. The original exits. |
//! | a whole cluster is copied | A node whose seeds have all changed never calls the [earlier addresses](AddressHistory::left_behind). |
//! | a node joins such a copy | The map bars those nodes first, and the new node begins with that map. |
//!
//! A node cannot tell an unreachable original from one that has ended.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::time::Instant;
use trandb_database::protocol::SUCCESSORS;

use super::handover::announcement;
use crate::{
    cluster_map::{ClusterMap, MapCommand, NodeInfo},
    ids::NodeId,
    limits::{MEMBERS_PROPOSE_TIMEOUT, PEER_REQUEST_TIMEOUT},
    node::{
        context::Context,
        disk::{AddressHistory, NodeDisk},
        lifecycle::ExitReason,
        messages::bootstrap_client::BootstrapClient,
        names::node_name,
        replicas::groups::Groups,
    },
    peer::AddressBook,
    transport::{Address, Refusal, TransportError},
};

/// Time between two checks of this node's address in the map, and between two announcements.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Context {
    /// Keeps this node's address in the cluster map, until the node stops or turns out to be a copy.
    pub(in crate::node) async fn relocate(
        self: Arc<Self>,
        disk: Arc<NodeDisk>,
        history: AddressHistory,
    ) {
        let Some(reason) = self.keep_address_listed(&history).await else {
            return;
        };
        // Stop calling peers. Otherwise this process's shutdown would mark the other process as `LEFT`.
        self.peers.addresses().permit_only(BTreeSet::new());
        if reason == ExitReason::Copy {
            disk.mark_as_copy(&self.groups.info.peer_addr);
        }
        self.lifecycle.request_exit(reason);
    }

    /// Returns why the node must exit, or `None` when it stops.
    async fn keep_address_listed(&self, history: &AddressHistory) -> Option<ExitReason> {
        let (groups, book) = (&self.groups, self.peers.addresses());
        let mut accepted_by = BTreeSet::new();
        loop {
            if groups.map(|map| has_moved_on(map, groups.node, history)) {
                return Some(ExitReason::MovedOn);
            }
            let is_listed = |map: &ClusterMap| {
                history.listed(map, groups.node) == groups.info.peer_addr
                    && !map.barred_nodes().contains(&groups.node)
            };
            if groups.map(is_listed) {
                accepted_by.clear();
                book.permit_all();
            } else {
                let Some(accepting) = self.announce().await else {
                    return Some(ExitReason::Copy);
                };
                accepted_by.extend(accepting);
                book.permit_only(accepted_by.clone());
            }
            if !self.lifecycle.next_round(POLL_INTERVAL).await {
                return None;
            }
        }
    }

    /// Announces the address once. Returns the nodes that have accepted it, or `None` if one of them reaches
    /// another process with this node's id.
    async fn announce(&self) -> Option<Vec<NodeId>> {
        let (info, book) = (&self.groups.info, self.peers.addresses());
        let known = self.groups.other_nodes().into_iter();
        let known = known.filter_map(|to| Some(book.locate(&to)?.addr));
        let mut addresses: BTreeSet<String> =
            known.chain(self.config.seeds.iter().cloned()).collect();
        addresses.remove(&info.peer_addr);
        let (command, request) = announcement(&self.groups, Some(info.clone()));
        let calls = addresses.into_iter().map(async |addr| {
            let to = self.client.identify(addr).await?;
            let request = request.to_request();
            let deadline = Instant::now() + PEER_REQUEST_TIMEOUT + MEMBERS_PROPOSE_TIMEOUT;
            Some((to.node, self.peers.call_at(&to, request, deadline).await))
        });
        let mut accepting = Vec::new();
        for (node, response) in join_all(calls).await.into_iter().flatten() {
            match response {
                Ok(_) => accepting.push(node),
                Err(TransportError::Refused(Refusal::SameNode)) => return None,
                Err(_) => {}
            }
        }
        // Another leader writes the announcement to the map. After an error the next round tries again.
        let _ = self.groups.propose_map_change(command).await;
        Some(accepting)
    }
}

/// Lets the map bar the nodes that this node has left behind, if this node leads the members group. Returns `false` if a
/// new node could still call them.
pub(crate) async fn record_left_behind(groups: &Groups) -> bool {
    // Until its announcement is in the map, a node is listed at the address of its original.
    let is_moving = |to: &Address| groups.addresses.locate(to).is_some_and(|it| it != *to);
    if groups.is_moving() || groups.other_nodes().iter().any(is_moving) {
        return false;
    }
    // The address book may lack a node that has just joined.
    let (barred, last) = groups.map(|map| (map.barred_nodes(), map.last_node_id()));
    groups.follow_map();
    let is_left = |to: &Address| to.node <= last && groups.addresses.locate(to).is_none();
    let left = groups.other_holders().into_iter().filter(is_left);
    let left: BTreeSet<_> = left.map(|to| to.node).collect();
    if left.is_subset(&barred) || !groups.members_group().is_leader() {
        return true;
    }
    if groups.map(ClusterMap::protocol) < SUCCESSORS {
        tracing::warn!("no node can join until all members have new addresses, or are removed");
        return false;
    }
    let command = MapCommand::LeaveBehind(&left - &barred);
    groups.propose_map_change(command).await.is_ok()
}

/// Sets up the address book of a member that starts with the stored `map`, before it makes any call. Returns the
/// addresses in the map that it may call.
pub(crate) fn prepare(
    book: &AddressBook,
    map: &ClusterMap,
    (me, info): (NodeId, &NodeInfo),
    history: &AddressHistory,
) -> Vec<String> {
    let (from, to) = (history.listed(map, me), &info.peer_addr);
    if from != to {
        tracing::info!(from, to, "this node has a new peer address");
        book.permit_only(BTreeSet::new());
    }
    book.leave_behind(history.left_behind.clone());
    let barred = map.barred_nodes();
    let others = (map.addresses()).filter(|to| to.node != me && !barred.contains(&to.node));
    let (left_behind, callable): (Vec<_>, Vec<_>) =
        others.partition(|to| history.left_behind.contains(&(to.node, to.addr.clone())));
    if !left_behind.is_empty() {
        let names = left_behind.iter().map(|to| node_name(map, to.node));
        tracing::info!(
            members = names.collect::<Vec<_>>().join(", "),
            "waiting for members at new addresses: their earlier ones are not in --peers, and are not called"
        );
    }
    callable.into_iter().map(|to| to.addr).collect()
}

/// Whether the node `me` has gone on from another copy of its directory.
pub(crate) fn has_moved_on(map: &ClusterMap, me: NodeId, history: &AddressHistory) -> bool {
    !history.contains(history.listed(map, me))
}

/// Accepts the address with which the node `from` has returned.
///
/// # Errors
///
/// [`Refusal::SameNode`] if the node still answers at another address, and [`Refusal::Busy`] while another
/// announcement in its name holds.
pub(crate) async fn accept_address(
    client: &BootstrapClient,
    groups: &Groups,
    from: NodeId,
    info: &NodeInfo,
) -> Result<(), Refusal> {
    let book = &groups.addresses;
    let new = Address {
        node: from,
        addr: info.peer_addr.clone(),
    };
    if let Some(known) = book.locate(&new).filter(|known| *known != new) {
        if client.is_settled_at(&known, &info.name).await {
            tracing::warn!(
                member = info.name,
                at = known.addr,
                copy = new.addr,
                "refused a server that has started from a copy of a running member's data directory"
            );
            return Err(Refusal::SameNode);
        }
        if book.is_announced(from) {
            return Err(Refusal::Busy);
        }
    }
    book.accept(new);
    Ok(())
}
