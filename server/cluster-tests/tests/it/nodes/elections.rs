//! Leaders that stall, or that reach only some of their followers.

use std::time::Duration;

use tokio::time::{Instant, advance, sleep};

use super::cluster::{Cluster, SHARD, after, put, throughout, within};
use trandb_cluster::{group::Role, node::RequestError};

/// Each node has a replica. No node is declared dead, since that would also move its leaderships.
pub(super) async fn cluster(nodes: u8) -> Cluster {
    Cluster::new(nodes.into())
        .with_shards(1, nodes)
        .with(|config| config.dead_after = Duration::from_mins(10))
        .run()
        .await
}

fn role_and_term(cluster: &Cluster, at: usize) -> (Role, u64) {
    let state = cluster
        .node(at)
        .replica(SHARD, |status, _| (status.role, status.term));
    state.expect("a replica")
}

pub(super) fn leader(cluster: &Cluster) -> usize {
    let leads = |at: &usize| role_and_term(cluster, *at).0 == Role::Leader;
    (0..5).find(leads).expect("a leader")
}

#[tokio::test(start_paused = true)]
async fn stall_below_the_election_timeout_deposes_nobody() {
    let cluster = cluster(3).await;
    let leader = leader(&cluster);
    let before = role_and_term(&cluster, leader);
    // Each stall begins at another distance from a heartbeat.
    for _ in 0..20 {
        cluster.network.isolate(&[leader]);
        sleep(Duration::from_millis(530)).await;
        cluster.network.heal();
        sleep(Duration::from_millis(1_480)).await;
        // After a stall of the network, the delayed heartbeats arrive. During a stall of the machine, none are sent.
        advance(Duration::from_millis(530)).await;
        sleep(Duration::from_millis(1_470)).await;
        assert_eq!(role_and_term(&cluster, leader), before);
    }
}

#[tokio::test(start_paused = true)]
async fn leader_without_a_majority_releases_its_last_follower() {
    let mut cluster = cluster(5).await;
    let [old, bridge, crashed, others @ ..] = [0, 1, 2, 3, 4].map(|at| (leader(&cluster) + at) % 5);
    let (_, term) = role_and_term(&cluster, old);
    cluster.crash(&[crashed]);
    cluster.network.isolate_with_bridge(&[old], Some(bridge));
    within(3, "an election", || {
        others
            .iter()
            .all(|at| role_and_term(&cluster, *at).1 > term)
    })
    .await;
    cluster.write(bridge, "k", "v").await;
}

#[tokio::test(start_paused = true)]
async fn leadership_does_not_return_to_a_node_without_a_majority() {
    let cluster = cluster(5).await;
    let preferred = leader(&cluster);
    cluster.network.isolate(&[preferred]);
    sleep(Duration::from_secs(6)).await;
    let leads = |at: &usize| *at != preferred && role_and_term(&cluster, *at).0 == Role::Leader;
    let successor = (0..5).find(leads).expect("a new leader");
    let before = role_and_term(&cluster, successor);
    cluster
        .network
        .isolate_with_bridge(&[preferred], Some(successor));
    throughout(12, "the successor leads", || {
        role_and_term(&cluster, successor) == before
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn leader_that_nobody_can_call_hands_over() {
    let cluster = cluster(3).await;
    let [old, followers @ ..] = [0, 1, 2].map(|at| (leader(&cluster) + at) % 3);
    cluster.network.block_calls_to(old);
    let leads = |at: &usize| role_and_term(&cluster, *at).0 == Role::Leader;
    within(15, "a follower leads", || followers.iter().any(leads)).await;
    for follower in followers {
        cluster.write(follower, "k", "v").await;
    }
}

#[tokio::test(start_paused = true)]
async fn cut_off_leader_refuses_writes_with_a_known_outcome() {
    let cluster = cluster(3).await;
    let leader = leader(&cluster);
    cluster.network.isolate(&[leader]);
    sleep(Duration::from_secs(3)).await;
    let reply = cluster.execute(leader, &put("k", "v")).await;
    assert_eq!(reply.map(drop), Err(RequestError::Unavailable));
}

/// A round trip to the preferred leader takes so long that it seldom wins an election.
#[tokio::test(start_paused = true)]
async fn failing_transfer_backs_off_and_is_named() {
    let mut cluster = Cluster::new(3).with(|config| config.info.zone = config.info.name.clone());
    cluster.network.move_away(2);
    cluster.start_all();
    within(30, "a cluster", || {
        cluster.is_ready(0) && cluster.is_ready(1)
    })
    .await;
    let prefer = async |zone: &str| {
        let reply = cluster
            .node(0)
            .set_leader_zone(zone.to_owned(), after(5))
            .await;
        assert_eq!(reply, Ok(()));
    };
    prefer("n3").await;
    let mut last_election = (role_and_term(&cluster, 0).1, Instant::now());
    within(400, "a pause, with the problem named", || {
        let (_, term) = role_and_term(&cluster, 0);
        if term > last_election.0 {
            last_election = (term, Instant::now());
        }
        last_election.1.elapsed() > Duration::from_secs(25)
            && cluster.problems(0) == ["n3 transfer_fails"]
    })
    .await;
    prefer("n1").await;
    within(10, "the problem is gone", || cluster.problems(0).is_empty()).await;
}
