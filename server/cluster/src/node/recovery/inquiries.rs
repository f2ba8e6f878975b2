//! Asks one node what it holds. These calls also reach a node in [quarantine](super::quarantine).

use bytes::Bytes;
use tokio::time::Instant;

use super::quorum_loss::ReplicaSummary;
use crate::{
    cluster_map::ClusterMap,
    codec::decode,
    limits::PEER_REQUEST_TIMEOUT,
    node::peer_request::PeerRequest,
    peer::Peers,
    transport::{Address, Refusal, Request, TransportError},
};

/// Fetches the summaries of one node. A release before version 13 refuses the first request, and gets the older one.
pub(super) async fn fetch_summaries(peers: &Peers, to: &Address) -> Option<Vec<ReplicaSummary>> {
    let deadline = || Instant::now() + PEER_REQUEST_TIMEOUT;
    let request = PeerRequest::ReplicaSummariesWithCopies.to_request();
    let rows: Vec<_> = match peers.call_unfiltered(to, request, deadline()).await {
        Err(TransportError::Refused(Refusal::Malformed)) => {
            let request = PeerRequest::ReplicaSummaries.to_request();
            return decode(&peers.call_unfiltered(to, request, deadline()).await.ok()?);
        }
        response => decode(&response.ok()?)?,
    };
    let join = |(is_partial, proven_count, confirmed_patterns, summary)| ReplicaSummary {
        is_partial_copy: Some(is_partial),
        proven_count,
        confirmed_patterns,
        ..summary
    };
    Some(rows.into_iter().map(join).collect())
}

pub(super) async fn fetch_map(peers: &Peers, to: &Address) -> Option<ClusterMap> {
    let deadline = Instant::now() + PEER_REQUEST_TIMEOUT;
    let response = peers.call_unfiltered(to, PeerRequest::ClusterMap.to_request(), deadline);
    ClusterMap::decode(&response.await.ok()?).ok()
}

/// Calls exactly this address. A node that is starting has no address book yet.
pub(super) async fn ask_at(peers: &Peers, to: &Address, request: Request) -> Option<Bytes> {
    let deadline = Instant::now() + PEER_REQUEST_TIMEOUT;
    peers.call_at(to, request, deadline).await.ok()
}
