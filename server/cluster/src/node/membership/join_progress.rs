//! Logs why a node has no cluster yet.

use crate::{
    bootstrap::{BootstrapResponse, JOIN_ONLY, Responses, UnjoinedNode, discovered_clusters},
    node::messages::bootstrap_client::BootstrapClient,
};

/// Logs the obstacles that the responses of a round show.
pub(crate) async fn log(client: &BootstrapClient, bootstrap_expect: usize, responses: &Responses) {
    log_other_clusters(responses);
    let unjoined = responses
        .iter()
        .filter_map(|(addr, response)| match response {
            Some(BootstrapResponse::Unjoined(node)) => Some((addr.as_str(), node)),
            _ => None,
        });
    log_unreachable(client, unjoined.clone().map(|(_, node)| node)).await;
    for (addr, node) in unjoined {
        log_conflict(client, bootstrap_expect, addr, node);
    }
    let silent = responses.iter().filter(|(_, response)| response.is_none());
    let silent: Vec<&str> = silent.map(|(addr, _)| addr.as_str()).collect();
    let answered = responses.len() - silent.len();
    let expect = Some(bootstrap_expect).filter(|expect| *expect != JOIN_ONLY);
    tracing::info!(
        answered,
        silent = silent.join(", "),
        expect,
        "still looking for the cluster: a silent node is down or cut off, or has another --peer-secret"
    );
}

fn log_other_clusters(responses: &Responses) {
    let clusters = discovered_clusters(responses);
    if clusters.len() > 1 {
        let at: Vec<&str> = clusters.into_values().collect();
        tracing::warn!(
            at = at.join(", "),
            "these nodes belong to different clusters, so this node joins neither: see --peers"
        );
    }
}

async fn log_unreachable(client: &BootstrapClient, unjoined: impl Iterator<Item = &UnjoinedNode>) {
    let members = unjoined.map(|node| &node.member);
    for member in client.unreachable_members(members).await {
        let (name, at) = (&member.info.name, &member.info.peer_addr);
        tracing::warn!(
            name,
            at,
            "a node is unreachable at its advertised address, so no cluster can start: see its \
             --peer-advertise"
        );
    }
}

/// Logs a setting of the node at `at` with which no cluster can start.
fn log_conflict(client: &BootstrapClient, bootstrap_expect: usize, at: &str, node: &UnjoinedNode) {
    let name = &client.info.name;
    let is_same_name = node.member.info.name == *name;
    let both_found = node.bootstrap_expect != JOIN_ONLY && bootstrap_expect != JOIN_ONLY;
    if both_found && node.bootstrap_expect != bootstrap_expect {
        tracing::warn!(
            at,
            theirs = node.bootstrap_expect,
            ours = bootstrap_expect,
            "--bootstrap-expect differs, so no cluster can start"
        );
    } else if is_same_name && node.member.incarnation != client.bootstrapper().incarnation() {
        tracing::warn!(
            at,
            name,
            "two nodes have the same name, so no cluster can start"
        );
    }
}
