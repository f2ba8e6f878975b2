//! A client of each node that makes stale reads, and compares them with the node's replicas.
//!
//! A history tells little about a stale read, because almost any old state is legal. The simulator sees the replicas,
//! so here one reply is right. The reader goes on while its node is cut off.

use std::{collections::BTreeSet, future::pending, time::Duration};

use tokio::time::{sleep, timeout};
use trandb_cluster::node::Node;
use trandb_database::{Shards as _, cluster_admin::ReplicaAge};
use trandb_engine::{ListQuery, ListedEntry, ShardId};
use trandb_http::Service as _;
use trandb_model::{
    api::{Call, PREFIX, Query, Row},
    generator::{Choices, Generator},
    judge::Replicas,
};
use trandb_server::{App, http::ServerShards};

use crate::{
    faults::network::Upload,
    runner::{instrumentation::Instrumentation, service::InProcessBackend},
    scenario::Scenario,
};

/// The tally of a stale read that was compared.
pub const STALE_READ_COMPARED: &str = "stale read compared";

/// The longest pause between two reads, in milliseconds.
const PAUSE_MS_MAX: u64 = 400;

/// Reads until the process ends. The first wrong reply is the anomaly of the run.
pub(super) async fn run(
    app: App<ServerShards>,
    node: Option<Node>,
    incarnation: u64,
    scenario: &Scenario,
    instrumentation: &Instrumentation,
) -> ! {
    let Some((program, node)) = scenario.program.clone().zip(node) else {
        pending::<!>().await
    };
    let mut rng = scenario.seed.rng(&format!("stale reads {incarnation}"));
    let mut generator = Generator::new(program, Choices::Random(rng.fork()));
    let backend = InProcessBackend::new(app.clone());
    loop {
        sleep(Duration::from_millis(rng.u64(1..=PAUSE_MS_MAX))).await;
        let query = generator.stale_query();
        let Some(replicas) = inspect(&app, &node, &query) else {
            continue;
        };
        // Reads of empty replicas would take most of the time.
        if replicas.rows.is_empty() && rng.u8(..8) > 0 {
            continue;
        }
        let request = generator.as_admin(Call::StaleRead(query.clone(), None));
        let response = backend.respond(request.to_http(), Upload::Whole);
        let response = timeout(Duration::from_millis(1), response).await;
        // A long count lets the replicas apply writes between its parts.
        let has_changed = inspect(&app, &node, &query).as_ref() != Some(&replicas);
        if has_changed || app.is_stopping() || app.refuses_data() {
            continue;
        }
        let verdict = match response {
            Ok(Ok(response)) => replicas.check(&request.call, &response),
            _ => Err(format!("a stale read has no response: {query:?}")),
        };
        instrumentation.tally.count(STALE_READ_COMPARED);
        if let Err(anomaly) = verdict {
            instrumentation.anomaly.get_or_init(|| anomaly);
        }
    }
}

/// Returns the node's replicas of the shards that `query` needs, or `None` if the node lacks one of them. With a
/// claim on its keys, the read may go to a leader.
fn inspect(app: &App<ServerShards>, node: &Node, query: &Query) -> Option<Replicas> {
    let shards = app.database().shards();
    let (cluster, layout) = (shards.cluster_admin()?, shards.layout());
    let needed: BTreeSet<ShardId> = match query {
        Query::Get(..) | Query::Head(..) | Query::Values(_) => (query.keys().iter())
            .map(|key| layout.route(&key.prefix.parse().expect("a legal key")))
            .collect(),
        _ => layout.shards_of(&query.keys()[0].prefix).collect(),
    };
    let all = ListQuery {
        now: node.clock().now(),
        ..ListQuery::new(PREFIX, usize::MAX)
    };
    let (mut rows, mut oldest) = (Vec::new(), ReplicaAge::Known(Duration::ZERO));
    let (ranges, mut is_claimed) = (query.keys(), false);
    for shard in needed {
        let age = cluster.read_own_replica(shard, &mut |replica| {
            rows.extend(replica.list(&all).iter().map(to_row));
            let mut claims = replica.held_claims().iter();
            is_claimed = claims.any(|claim| ranges.iter().any(|it| claim.overlaps(&it.prefix)));
        });
        let age = age.filter(|_| !is_claimed)?;
        oldest = oldest.max(age);
    }
    let age = match oldest {
        ReplicaAge::Known(age) => Some(age),
        ReplicaAge::Unknown => None,
    };
    // The reply to a read during a split may come from a leader.
    (shards.layout() == layout).then_some(Replicas { rows, age })
}

fn to_row(entry: &ListedEntry) -> Row {
    Row {
        key: entry.key.to_string(),
        version: Some(entry.version.to_string()),
        value: None,
        size: usize::try_from(entry.size).ok(),
        ttl: entry.ttl.map(u64::from),
    }
}
