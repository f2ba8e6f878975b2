//! The command `cluster shrink`.

use serde_json::json;
use trandb_common::wire::cluster::{ClusterStatus, MemberState, ReplicaRole};

use crate::{fake::Fake, run::trandb_at};

/// Starts a server with the members n1 to n3. Only n2 and n3 vote, unless `change` says otherwise.
fn cluster(change: fn(&mut ClusterStatus)) -> Fake {
    let fake = Fake::start();
    let members = [1, 2, 3].map(|node| {
        json!({
            "name": format!("n{node}"), "node": node, "address": fake.url().replace("http://", ""),
            "peer_address": "", "zone": "", "state": "up", "leads": 0,
        })
    });
    let groups = [0, 1].map(|shard| {
        json!({
            "shard": shard, "epoch": 1, "role": "leader", "term": 2, "leader": 2, "voters": [2, 3],
            "changing": false, "lag": 0, "lagging": {}, "ready": true,
        })
    });
    let status = json!({
        "clustered": true, "ready": true, "cluster": "c0ffee", "node": 2, "map_version": 1,
        "members": members, "groups": groups,
    });
    let mut status = serde_json::from_value(status).expect("a status");
    change(&mut status);
    fake.set_cluster(status);
    fake
}

fn shrink(keep: &str) -> [&str; 6] {
    ["cluster", "shrink", "--wait", "1ms", "--keep", keep]
}

fn removals(fake: &Fake) -> Vec<String> {
    let requests = fake.requests().into_iter();
    requests.filter(|line| line.starts_with("POST")).collect()
}

#[test]
fn only_unnamed_members_are_removed() {
    let fake = cluster(|_| {});
    let text = trandb_at(&fake.url(), &shrink("n2,n3")).ok();
    assert_eq!(text, "1 removed: 2 members hold all data\n");
    assert_eq!(removals(&fake), ["POST /cluster/remove member=n1"]);
}

#[test]
fn member_may_be_removed_already() {
    let fake = cluster(|status| status.members[0].name = "gone".to_owned());
    trandb_at(&fake.url(), &shrink("n2,n3")).ok();
    assert_eq!(removals(&fake), ["POST /cluster/remove member=gone"]);
}

#[test]
fn unready_view_is_not_trusted() {
    let fake = cluster(|status| status.ready = false);
    trandb_at(&fake.url(), &shrink("n2,n3")).fails_with(5);
    assert!(removals(&fake).is_empty());
}

#[test]
fn growing_or_degraded_cluster_is_left_alone() {
    let fake = cluster(|status| status.members[0].state = MemberState::Dead);
    trandb_at(&fake.url(), &shrink("n1,n2,n3,n4")).ok();
    assert!(removals(&fake).is_empty());
}

#[test]
fn unsafe_shrink_removes_nothing() {
    let fake = cluster(|status| status.members[2].state = MemberState::Silent);
    for (keep, code, reason) in [
        ("n2,n9", 4, "n9 is no member"),
        ("n2,n2", 4, "2 copies"),
        ("n2,n3", 5, "n3 is not up"),
    ] {
        let stderr = trandb_at(&fake.url(), &shrink(keep)).fails_with(code);
        assert!(stderr.contains(reason), "{stderr}");
    }
    assert!(removals(&fake).is_empty());
}

#[test]
fn every_leader_must_confirm_the_move() {
    let unsettled: [fn(&mut ClusterStatus); 6] = [
        // A removed node is no member, and may still vote.
        |status| status.groups[1].voters = vec![2, 9],
        |status| (status.groups[0].shard, status.groups[0].voters) = (None, vec![1, 2]),
        |status| status.groups[1].voters = vec![1, 2],
        |status| status.groups[1].changing = true,
        |status| status.groups[1].ready = false,
        |status| status.groups[1].role = ReplicaRole::None,
    ];
    for change in unsettled {
        let fake = cluster(change);
        let stderr = trandb_at(&fake.url(), &shrink("n2,n3")).fails_with(5);
        assert!(stderr.contains("leave all nodes running"), "{stderr}");
    }
}
