//! Collects the state of all nodes.

use std::{ops::RangeInclusive, slice};

use futures_util::future::join_all;
use trandb_archive::{Time, read_marks};
use trandb_backup::Contents;
use trandb_client::{
    Client, Endpoint,
    claim::Claim,
    cluster::{ClusterOverview, ClusterStatus, MemberState, MemberStatus},
    diagnostics::Diagnostics,
    slow::SlowRequests,
};

use super::metrics::Metrics;
use crate::{
    commands::{
        claim,
        patterns::{Search, find_unmatched},
    },
    context::build_client,
    failure::Failure,
    options::{credentials::Credentials, global::Global},
};

/// The size of the largest cluster.
const MEMBERS_MAX: usize = 64;

/// The endpoint by which a server's log names the server itself, in errors of `--backup-follow`.
const OWN_ENDPOINT: &str = "http://this-node";

/// The responses of all nodes.
#[derive(Debug)]
pub(super) struct Survey {
    /// This machine's clock, in milliseconds since 1970.
    pub(super) time_ms: u64,
    /// The view of one endpoint, preferably a ready one, taken after the other members were asked.
    pub(super) cluster: ClusterStatus,
    /// The removed nodes in that view that may still vote.
    pub(super) removed: Vec<MemberStatus>,
    /// The nodes that have responded, ordered by name.
    pub(super) nodes: Vec<Node>,
    /// The other members, each with the cause.
    pub(super) unreached: Vec<(MemberStatus, String)>,
    /// Fails while a shard is down, and for a token without a right to any key.
    pub(super) claims: Result<Vec<Claim>, String>,
    /// The facts that the keys of a restore and of a mirror tell. Fails if the token may not read them.
    pub(super) marks: Result<Contents, String>,
    /// The patterns for which no key was found. Fails while a shard is down, and without an admin token.
    pub(super) unmatched_patterns: Result<Vec<(String, Search)>, String>,
}

/// The responses of one node.
#[derive(Debug)]
pub(super) struct Node {
    /// The member's name, or the endpoint of a server that is no member.
    pub(super) name: String,
    pub(super) endpoint: Endpoint,
    pub(super) ready: bool,
    pub(super) overview: ClusterOverview,
    /// The status in `overview`.
    pub(super) cluster: ClusterStatus,
    pub(super) metrics: Metrics,
    /// Fails without an admin token, and on older releases.
    pub(super) diagnostics: Result<Diagnostics, String>,
    /// This machine's clock before and after the request for diagnostics.
    pub(super) asked_ms: RangeInclusive<u64>,
    /// For the bundle.
    pub(super) slow: Option<SlowRequests>,
}

impl Survey {
    /// Asks the given endpoints, then the remaining members. Fails if no endpoint responds.
    pub(super) async fn collect(global: &Global) -> Result<Self, Failure> {
        let credentials = &global.credentials.load()?;
        let mut nodes = Vec::<Node>::new();
        let mut failures = Vec::new();
        let ask = |endpoint| Node::ask(global, credentials, endpoint);
        for response in join_all(global.endpoint.iter().map(ask)).await {
            match response {
                Ok(node) if nodes.iter().any(|known| known.is_same_as(&node)) => {}
                Ok(node) => nodes.push(node),
                Err(failure) => failures.push(failure),
            }
        }
        // A node that is cut off has a wrong view, and a node that has not joined has none.
        let rank = |node: &&Node| (!node.ready, node.cluster.node.is_none());
        let first = nodes.iter().min_by_key(rank);
        let first = first.ok_or_else(|| Failure::most_telling(failures))?;
        let (endpoint, cluster) = (&first.endpoint.clone(), first.cluster.clone());

        let mut remaining: Vec<_> = cluster.members.iter().take(MEMBERS_MAX).collect();
        remaining.retain(|member| nodes.iter().all(|node| node.name != member.name));
        let requests = remaining
            .iter()
            .map(|member| ask_member(global, credentials, (endpoint, &cluster), member));
        // A shard that is down should not delay the report.
        let client = build_client(global, credentials, slice::from_ref(endpoint), 0, None)?;
        let (responses, claims, marks, unmatched_patterns) = tokio::join!(
            join_all(requests),
            claim::list_for_report(&client),
            read_marks(&client),
            search_patterns(&client, &nodes),
        );
        // The first view may be older than the failure of a member that has not responded.
        let (latest, removed) = match client.probe_cluster().await {
            Ok(overview) => (overview.report.status, overview.removed),
            Err(_) => (cluster.clone(), Vec::new()),
        };
        let mut unreached = Vec::new();
        for (member, response) in remaining.into_iter().zip(responses) {
            let current = latest.members.iter().find(|it| it.node == member.node);
            match response {
                Ok(node) => {
                    // A node that has not joined was known only by its endpoint so far.
                    nodes.retain(|known| known.endpoint != node.endpoint);
                    nodes.push(node);
                }
                Err(cause) => unreached.push((current.unwrap_or(member).clone(), cause)),
            }
        }
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(Self {
            time_ms: Time::now().0,
            cluster: latest,
            removed,
            nodes,
            unreached,
            claims: claims.map_err(|failure| failure.summary()),
            marks: marks.map_err(|error| error.to_string()),
            unmatched_patterns,
        })
    }

    /// Whether the node with this id has responded, as a node of the cluster in `view`.
    pub(super) fn responds(&self, view: &ClusterStatus, node: u64) -> bool {
        let mut views = self.nodes.iter().map(|it| &it.cluster);
        views.any(|it| it.node == Some(node) && it.cluster == view.cluster)
    }

    pub(super) fn overviews(&self) -> impl Iterator<Item = &ClusterOverview> {
        self.nodes.iter().map(|node| &node.overview)
    }

    /// Returns the nodes that have sent their diagnostics.
    pub(super) fn diagnosed(&self) -> impl Iterator<Item = (&Node, &Diagnostics)> {
        let nodes = self.nodes.iter();
        nodes.filter_map(|node| Some((node, node.diagnostics.as_ref().ok()?)))
    }
}

/// Returns the patterns of the `nodes` for which no key is found.
async fn search_patterns(client: &Client, nodes: &[Node]) -> Result<Vec<(String, Search)>, String> {
    let Some(node) = nodes.iter().find(|it| !it.overview.partitions.is_empty()) else {
        return Ok(Vec::new());
    };
    // Diagnostics need an admin token. The listings of another token may lack keys.
    node.diagnostics.as_ref().map_err(String::clone)?;
    let unmatched = find_unmatched(client, &node.overview.partitions).await;
    unmatched.map_err(|error| error.to_string())
}

/// Asks a member of the cluster in `view` at its advertised address, with the scheme of `first`.
async fn ask_member(
    global: &Global,
    credentials: &Credentials,
    (first, view): (&Endpoint, &ClusterStatus),
    member: &MemberStatus,
) -> Result<Node, String> {
    let scheme = if first.is_https() { "https" } else { "http" };
    let endpoint = format!("{scheme}://{}", member.address).parse::<Endpoint>();
    let endpoint = endpoint.map_err(|error| error.to_string())?;
    let node = Node::ask(global, credentials, &endpoint).await;
    let mut node = node.map_err(|failure| failure.summary())?;
    // The copy of a rehearsal still has the addresses of its original.
    let is_missed = member.state != MemberState::Up;
    let is_joining = node.cluster.clustered && node.cluster.node.is_none();
    if is_joining {
        node.name.clone_from(&member.name);
    } else if node.name != member.name || (is_missed && node.cluster.cluster != view.cluster) {
        return Err(format!("another server responds at {endpoint}"));
    }
    Ok(node)
}

impl Node {
    async fn ask(
        global: &Global,
        credentials: &Credentials,
        endpoint: &Endpoint,
    ) -> Result<Self, Failure> {
        // A dead node should not delay the report.
        let (endpoints, retries) = (slice::from_ref(endpoint), global.retries.min(1));
        let client = build_client(global, credentials, endpoints, retries, None)?;
        let overview = client.cluster_overview().await?;
        let cluster = overview.report.status.clone();
        let ready = client.is_ready().await?;
        let metrics = Metrics(client.metrics().await?);
        let before = Time::now().0;
        let mut diagnostics = client.diagnostics().await;
        for line in diagnostics.iter_mut().flat_map(|it| &mut it.log) {
            line.text = line.text.replace(OWN_ENDPOINT, &endpoint.to_string());
        }
        let mut members = cluster.members.iter();
        let member = members.find(|member| Some(member.node) == cluster.node);
        Ok(Self {
            name: member.map_or_else(|| endpoint.to_string(), |member| member.name.clone()),
            endpoint: endpoint.clone(),
            ready,
            overview,
            cluster,
            metrics,
            diagnostics: diagnostics.map_err(|error| error.to_string()),
            asked_ms: before..=Time::now().0,
            slow: client.slow_requests().await.ok(),
        })
    }

    fn is_same_as(&self, other: &Self) -> bool {
        self.name == other.name && self.cluster.cluster == other.cluster.cluster
    }
}
