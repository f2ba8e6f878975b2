//! Holds the latest [usage report](trandb_database::usage) of each node.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;
use trandb_database::{task, usage::UsageReport};

use crate::{
    ids::NodeId,
    limits::PEER_REQUEST_TIMEOUT,
    node::{
        messages::peer_request::{self, PeerRequest},
        replicas::groups::Groups,
    },
    peer::Peers,
};

/// The time for which a report counts if its node sends no newer report.
const REPORT_LIFETIME: Duration = Duration::from_secs(1);

/// The reports of this node and of its peers. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct UsageBoard(Arc<Mutex<Reports>>);

#[derive(Default)]
struct Reports {
    own: UsageReport,
    /// Each report with the time of its arrival.
    of_peers: BTreeMap<NodeId, (Instant, UsageReport)>,
    /// The nodes that owe a response.
    asked: BTreeSet<NodeId>,
}

impl UsageBoard {
    pub(crate) fn publish(&self, report: UsageReport) {
        self.0.lock().own = report;
    }

    pub(crate) fn own(&self) -> UsageReport {
        self.0.lock().own.clone()
    }

    /// The reports of other nodes that have not expired.
    pub(crate) fn of_peers(&self) -> Vec<UsageReport> {
        let reports = &mut self.0.lock().of_peers;
        reports.retain(|_, (arrival, _)| arrival.elapsed() < REPORT_LIFETIME);
        reports.values().map(|(_, report)| report.clone()).collect()
    }

    /// Asks each other node for its report, in the background.
    pub(crate) fn refresh(&self, groups: &Groups, peers: &Arc<Peers>) {
        let mut nodes = groups.other_nodes();
        nodes.retain(|to| self.0.lock().asked.insert(to.node));
        for to in nodes {
            let (board, peers) = (self.clone(), Arc::clone(peers));
            task::spawn(async move {
                let deadline = Instant::now() + PEER_REQUEST_TIMEOUT;
                let report = peer_request::send(&peers, &to, &PeerRequest::Usage, deadline).await;
                let mut reports = board.0.lock();
                reports.asked.remove(&to.node);
                if let Some(report) = report {
                    reports.of_peers.insert(to.node, (Instant::now(), report));
                }
            });
        }
    }
}
