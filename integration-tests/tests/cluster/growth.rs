//! Clusters that grow and shrink, and the distribution of their leaders.

use serde_json::Value as Json;
use trandb_integration_tests::{
    cluster::ProcessCluster,
    eventually,
    raw_http::{Request, Response, send_request},
};
use trandb_processes::Signal;

use super::{
    availability::{cluster_status, get, read, write},
    writers::BackgroundWriters,
};

const KEYS: usize = 40;

pub(crate) async fn fill(cluster: &ProcessCluster) {
    for number in 0..KEYS {
        let key = format!("k{number}");
        write(cluster, number % 3, &key, &key).await;
    }
}

pub(crate) async fn assert_all_keys(cluster: &ProcessCluster, number: usize) {
    for n in 0..KEYS {
        let key = format!("k{n}");
        assert_eq!(read(cluster, number, &key).await, (200, key));
    }
}

pub(crate) async fn post(cluster: &ProcessCluster, number: usize, path: &str) -> Response {
    let request = Request::post(path, "").header("content-type", "application/json");
    send_request(cluster.address(number), &request).await
}

/// Returns the number of shards per member: `what` selects those it leads or holds.
fn member_counts(status: &Json, what: &str) -> Vec<u64> {
    let members = status["members"].as_array().expect("a list");
    let share = |member: &Json| member[what].as_u64().expect("a number");
    members.iter().map(share).collect()
}

fn member_names(status: &Json) -> Vec<&str> {
    let members = status["members"].as_array().expect("a list");
    let name = |member: &'_ Json| member["name"].as_str().map(str::len);
    assert!(members.iter().all(|member| name(member).is_some()));
    members
        .iter()
        .filter_map(|member| member["name"].as_str())
        .collect()
}

fn is_balanced(shares: &[u64]) -> bool {
    let (least, most) = (shares.iter().min(), shares.iter().max());
    least
        .zip(most)
        .is_some_and(|(least, most)| most - least <= 1)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn shards_rebalance_after_membership_changes() {
    let mut cluster = ProcessCluster::start(3).await;
    fill(&cluster).await;
    let added = cluster.add().await;
    assert_all_keys(&cluster, added).await;
    eventually(
        "each node holds three of the four shards and leads about one",
        async || {
            let status = cluster_status(&cluster, added).await;
            let (holds, leads) = (
                member_counts(&status, "holds"),
                member_counts(&status, "leads"),
            );
            holds == [3, 3, 3, 3] && is_balanced(&leads)
        },
    )
    .await;
    cluster.remove(0).await;
    eventually("the other nodes hold all shards", async || {
        let status = cluster_status(&cluster, added).await;
        let (holds, leads) = (
            member_counts(&status, "holds"),
            member_counts(&status, "leads"),
        );
        member_names(&status) == ["n2", "n3", "n4"] && holds == [4, 4, 4] && is_balanced(&leads)
    })
    .await;
    for number in 1..=added {
        assert_all_keys(&cluster, number).await;
        eventually("the remaining nodes are ready", async || {
            let ready = send_request(cluster.address(number), &Request::get("/readyz")).await;
            ready.status == 200
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn leaders_rebalance_after_crashes() {
    let mut cluster = ProcessCluster::start(3).await;
    for number in 0..3 {
        cluster.kill(number);
        cluster.ensure_ready().await;
    }
    eventually("leaders are balanced", async || {
        let leads = member_counts(&cluster_status(&cluster, 0).await, "leads");
        leads.iter().sum::<u64>() == 5 && is_balanced(&leads)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn leadership_transfers_and_rejects_invalid_requests() {
    let cluster = ProcessCluster::start(3).await;
    eventually("leaders are balanced", async || {
        is_balanced(&member_counts(&cluster_status(&cluster, 0).await, "leads"))
    })
    .await;
    // The members group comes first in the status.
    for (number, group, shard) in [(0, 1, "&shard=0"), (2, 0, "")] {
        let leader = |status: &Json| status["groups"][group]["leader"].clone();
        let before = cluster_status(&cluster, number).await;
        let mut members = before["members"].as_array().expect("a list").iter();
        let to = members.find(|member| member["node"] != leader(&before));
        let to = to.expect("a follower");
        let name = to["name"].as_str().expect("a name");
        let path = format!("/cluster/transfer?to={name}{shard}");
        // The rebalancer moves the leader back after some seconds, so each look has its own transfer.
        eventually(&format!("{path} takes effect"), async || {
            post(&cluster, number, &path).await.status == 200
                && leader(&cluster_status(&cluster, number).await) == to["node"]
        })
        .await;
    }
    for (path, status, code) in [
        ("/cluster/transfer?to=n9", 404, "member_not_found"),
        ("/cluster/transfer?to=n1&shard=99", 400, "invalid_query"),
        ("/cluster/transfer?shard=0", 400, "invalid_query"),
        ("/cluster/replicas?count=0", 400, "invalid_query"),
        ("/cluster/replicas?count=10", 400, "invalid_query"),
        ("/cluster/remove?member=n9", 404, "member_not_found"),
        ("/cluster/remove?name=n1", 400, "invalid_query"),
    ] {
        let response = post(&cluster, 1, path).await;
        assert_eq!(response.status, status, "{path}");
        let problem: Json = serde_json::from_str(&response.text()).expect("JSON");
        assert_eq!(problem["code"], code, "{path}");
    }
}

/// The last member holds all data and cannot be removed.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn cluster_shrinks_to_one_node() {
    let mut cluster = ProcessCluster::start(3).await;
    fill(&cluster).await;
    for number in 0..2 {
        cluster.remove(number).await;
        eventually("the remaining nodes are ready", async || {
            let ready = send_request(cluster.address(2), &Request::get("/readyz")).await;
            let status = cluster_status(&cluster, 2).await;
            let voters = |group: &Json| group["voters"].as_array().map(Vec::len);
            let mut groups = status["groups"].as_array().expect("a list").iter();
            ready.status == 200 && groups.all(|group| voters(group) == Some(2 - number))
        })
        .await;
    }
    assert_all_keys(&cluster, 2).await;
    let response = post(&cluster, 2, "/cluster/remove?member=n3").await;
    assert_eq!(response.status, 409, "{}", response.text());
    write(&cluster, 2, "k0", "alone").await;
}

/// Unresponsive nodes are replaced automatically after `--dead-after`.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn dead_nodes_are_replaced_and_rejoin() {
    let flags = ["--shards=4", "--replicas", "3", "--dead-after", "2s"];
    let mut cluster = ProcessCluster::start_with(4, &flags).await;
    fill(&cluster).await;
    let held = |status: &Json| (member_counts(status, "holds"), member_states(status));
    let all = async |cluster: &ProcessCluster, at: usize, expected: (Vec<u64>, Vec<&str>)| {
        eventually("the shards are balanced", async || {
            let status = cluster_status(cluster, at).await;
            let settled = |group: &Json| group["ready"] == true && group["changing"] == false;
            let groups = status["groups"].as_array().expect("a list");
            held(&status) == (expected.0.clone(), owned(&expected.1)) && groups.iter().all(settled)
        })
        .await;
    };
    let up = || (vec![3; 4], vec!["up"; 4]);
    all(&cluster, 0, up()).await;
    let without = |dead: usize| {
        let mut expected = (vec![4; 4], vec!["up"; 4]);
        (expected.0[dead], expected.1[dead]) = (0, "dead");
        expected
    };
    cluster.kill(3);
    all(&cluster, 0, without(3)).await;
    assert_all_keys(&cluster, 1).await;
    cluster.ensure_ready().await;
    all(&cluster, 0, up()).await;
    cluster.signal(1, Signal::SIGSTOP);
    all(&cluster, 0, without(1)).await;
    assert_all_keys(&cluster, 0).await;
    cluster.signal(1, Signal::SIGCONT);
    all(&cluster, 1, up()).await;
    assert_all_keys(&cluster, 1).await;
}

/// Three zones, one of which loses all of its nodes.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn cluster_survives_loss_of_a_zone() {
    const ZONES: [&str; 5] = ["a", "a", "b", "b", "c"];
    let flags = |number: usize| {
        let flags = ["--shards=4", "--replicas", "3", "--zone", ZONES[number]];
        flags.map(str::to_owned).to_vec()
    };
    let mut cluster = ProcessCluster::start_with_node_flags(5, flags).await;
    fill(&cluster).await;
    eventually("each shard is in all zones", async || {
        let status = cluster_status(&cluster, 4).await;
        let shards = status["groups"].as_array().expect("a list")[1..].iter();
        let zones = shards.map(|shard| {
            let voters = shard["voters"].as_array().expect("a list").iter();
            let zone = |voter: &Json| {
                let number = voter.as_u64().expect("a number");
                ZONES[usize::try_from(number).expect("small") - 1]
            };
            let mut zones: Vec<&str> = voters.map(zone).collect();
            zones.sort_unstable();
            zones
        });
        zones.collect::<Vec<_>>() == [["a", "b", "c"]; 4]
    })
    .await;
    for number in [0, 1] {
        cluster.kill(number);
    }
    for n in 0..KEYS {
        let key = format!("k{n}");
        for number in [2, 3, 4] {
            eventually("all keys are available", async || {
                get(&cluster, number, &key).await == (200, key.clone())
            })
            .await;
        }
    }
    cluster.ensure_ready().await;
}

fn member_states(status: &Json) -> Vec<String> {
    let members = status["members"].as_array().expect("a list");
    let state = |member: &Json| member["state"].as_str().map(str::to_owned);
    members.iter().filter_map(state).collect()
}

fn owned(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| (*text).to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn rolling_restarts_preserve_writes() {
    let mut cluster = ProcessCluster::start(3).await;
    let writers = BackgroundWriters::start(&cluster);
    for number in 0..3 {
        let status = cluster.stop(number).await;
        assert!(status.success(), "{status}");
        cluster.ensure_ready().await;
    }
    let added = cluster.add().await;
    cluster.kill(1);
    cluster.ensure_ready().await;
    cluster.remove(added).await;
    writers.stop_and_verify(&cluster).await;
}
