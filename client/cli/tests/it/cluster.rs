//! Commands for clusters.

use serde_json::{Value, json};
use trandb_common::wire::cluster::{
    ClusterOverview, ClusterReport, ClusterStatus, MemberState, NodeProblem, ReplicaRole,
};

use crate::{
    fake::Fake,
    run::{json_of, trandb_at},
};

pub(crate) fn cluster(ready: bool) -> ClusterStatus {
    let group = json!({
        "shard": 0, "epoch": 1, "role": "leader", "term": 2, "leader": 1, "voters": [1],
        "changing": false, "lag": 0, "lagging": {"1": 0}, "ready": ready,
    });
    let member = json!({
        "name": "n1", "node": 1, "address": "n1:8080", "peer_address": "n1:8081", "zone": "a",
        "state": "up", "leads": 1, "holds": 1,
    });
    let status = json!({
        "clustered": true, "ready": ready, "cluster": "c0ffee", "node": 1, "map_version": 1,
        "members": [member], "groups": [group],
    });
    serde_json::from_value(status).expect("of the wire")
}

#[test]
fn status_exit_code_reflects_health() {
    let fake = Fake::start();
    fake.set_cluster(cluster(true));
    let text = trandb_at(&fake.url(), &["cluster", "status"]).ok();
    assert_eq!(
        text,
        "\
cluster c0ffee: 1 members, 1 groups, all of them well
as n1 sees it, which is ready

member  node  state  leads  holds  zone  clients  peers
n1         1  up         1      1  a     n1:8080  n1:8081

group    leader  term  voters  behind  health
shard 0  n1         2  n1      -       well
"
    );
    fake.set_cluster(cluster(false));
    let ran = trandb_at(&fake.url(), &["cluster", "status", "--json"]);
    let told: ClusterStatus = serde_json::from_slice(&ran.stdout).expect("JSON");
    assert_eq!(told, cluster(false));
    let stderr = ran.fails_with(5);
    assert!(stderr.contains("retry"), "{stderr}");
    assert!(!stderr.contains("recover"), "{stderr}");
    let mut lost = cluster(false);
    lost.groups[0].leader = None;
    lost.members[0].state = MemberState::Dead;
    fake.set_cluster(lost);
    let ran = trandb_at(&fake.url(), &["cluster", "status"]);
    let stdout = String::from_utf8_lossy(&ran.stdout).into_owned();
    assert!(
        stdout.contains("DEAD") && stdout.contains("NO LEADER"),
        "{stdout}"
    );
    let stderr = ran.fails_with(5);
    assert!(
        stderr.contains("`trandb cluster recover NAME...`"),
        "{stderr}"
    );
}

#[test]
fn status_names_problems_and_removed_nodes() {
    let fake = Fake::start();
    let mut overview = ClusterOverview::from(ClusterReport::from(cluster(true)));
    let mut removed = overview.report.status.members[0].clone();
    (removed.name, removed.node) = ("n2".to_owned(), 2);
    overview.removed.push(removed);
    overview.report.status.groups[0].voters.push(2);
    let full = NodeProblem::new(
        "n2",
        "disk_full",
        "its disk is full".to_owned(),
        "Free space.",
    );
    overview.problems.push(full);
    fake.set_overview(overview);
    let ran = trandb_at(&fake.url(), &["cluster", "status"]);
    assert_eq!(
        String::from_utf8_lossy(&ran.stdout),
        "\
cluster c0ffee: 1 members, 1 groups, with PROBLEMS
as n1 sees it, which is ready

member  node  state    leads  holds  zone  clients  peers
n1         1  up           1      1  a     n1:8080  n1:8081
n2         2  REMOVED      1      1  a     n1:8080  n1:8081

group    leader  term  voters  behind  health
shard 0  n1         2  n1 n2   -       A DISK IS FULL

n2: its disk is full. Free space.
"
    );
    assert!(ran.fails_with(5).contains("n2: its disk is full"));
}

#[test]
fn status_names_checkpoints_and_another_cluster() {
    use MemberState::{Dead, Up};
    let fake = Fake::start();
    let mut overview = ClusterOverview::from(ClusterReport::from(cluster_of(&[Up; 3])));
    let checkpoints = json!([{ "member": "n2", "path": "data/checkpoints/1" }]);
    overview.checkpoints = serde_json::from_value(checkpoints).expect("of the wire");
    fake.set_overview(overview.clone());
    let text = trandb_at(&fake.url(), &["cluster", "status"]).ok();
    assert!(
        text.contains("\nn2 has the checkpoint data/checkpoints/1\n"),
        "{text}"
    );
    assert!(text.contains("`trandb-server export"), "{text}");

    overview.report.status.members[2].state = Dead;
    let problem = NodeProblem::new("n1", "other_cluster", "n3 is apart".into(), "Choose.");
    overview.problems.push(problem);
    fake.set_overview(overview);
    let stderr = trandb_at(&fake.url(), &["cluster", "status"]).fails_with(5);
    assert_eq!(stderr, "error: n1: n3 is apart\n");
}

#[test]
fn members_print_one_per_line() {
    let fake = Fake::start();
    fake.set_cluster(cluster(true));
    let text = trandb_at(&fake.url(), &["cluster", "members"]).ok();
    assert!(
        text.ends_with("\nn1         1  up         1      1  a     n1:8080  n1:8081\n"),
        "{text}"
    );
    let rows = trandb_at(&fake.url(), &["cluster", "members", "--json"]).ok();
    let rows: Vec<Value> = rows.lines().map(json_of).collect();
    assert_eq!(rows.len(), 1);
    assert_eq!(rows[0]["peer_address"], "n1:8081");
}

#[test]
fn a_server_alone_is_no_cluster() {
    let fake = Fake::start();
    fake.set_cluster(ClusterStatus {
        ready: true,
        ..ClusterStatus::default()
    });
    let text = trandb_at(&fake.url(), &["cluster", "status"]).ok();
    assert_eq!(text, "The server runs alone: it belongs to no cluster.\n");
    fake.set_not_ready();
    trandb_at(&fake.url(), &["cluster", "status"]).fails_with(5);
}

#[test]
fn losing_copies_needs_confirmation() {
    let fake = Fake::start();
    fake.set_cluster(cluster(true));
    let refused = trandb_at(&fake.url(), &["cluster", "remove", "n1"]).fails_with(4);
    assert!(refused.contains("0 instead of 1 copies"), "{refused}");
    assert!(refused.contains("--yes"), "{refused}");
    let asked = |fake: &Fake| fake.requests().last().cloned();
    assert_eq!(asked(&fake).as_deref(), Some("GET /cluster "));
    let text = trandb_at(&fake.url(), &["cluster", "remove", "n1", "--yes"]).ok();
    assert!(text.starts_with("n1 is removed"), "{text}");
    assert_eq!(
        asked(&fake).as_deref(),
        Some("POST /cluster/remove member=n1")
    );
    let unknown = trandb_at(&fake.url(), &["cluster", "remove", "n 9"]).fails_with(4);
    assert!(unknown.contains("member"), "{unknown}");
    assert_eq!(
        asked(&fake).as_deref(),
        Some("POST /cluster/remove member=n%209")
    );
}

#[test]
fn leadership_is_transferred() {
    let fake = Fake::start();
    let text = trandb_at(&fake.url(), &["cluster", "transfer", "n1", "--shard", "3"]).ok();
    assert_eq!(text, "n1 leads shard 3\n");
    let text = trandb_at(&fake.url(), &["cluster", "transfer", "n1", "--json"]).ok();
    assert_eq!(json_of(&text), json!({ "done": true }));
    let asked = fake.requests();
    let asked: Vec<&str> = asked.iter().map(String::as_str).collect();
    assert_eq!(
        asked,
        [
            "POST /cluster/transfer to=n1&shard=3",
            "POST /cluster/transfer to=n1"
        ]
    );
}

/// A ready cluster with a member in each of these states. The first three vote.
pub(crate) fn cluster_of(states: &[MemberState]) -> ClusterStatus {
    let mut status = cluster(true);
    let first = status.members.remove(0);
    for (node, state) in (1..).zip(states) {
        let mut member = first.clone();
        (member.name, member.node, member.state) = (format!("n{node}"), node, *state);
        status.members.push(member);
    }
    status.groups[0].voters = vec![1, 2, 3];
    status
}

#[test]
fn member_that_is_not_up_fails_the_status_and_holds_no_copy() {
    use MemberState::{Dead, Left, Silent, Up};
    let fake = Fake::start();
    for state in [Up, Silent, Left, Dead] {
        fake.set_cluster(cluster_of(&[Up, Up, Up, state]));
        let code = |arguments| trandb_at(&fake.url(), arguments).code;
        let codes = [
            code(&["cluster", "status"][..]),
            code(&["cluster", "remove", "n1"]),
        ];
        let expected = if state == Up { [0, 0] } else { [5, 4] };
        assert_eq!(codes, expected.map(Some), "{state:?}");
    }
}

#[test]
fn status_begins_with_the_cause_and_advises_what_can_work() {
    use MemberState::{Dead, Left, Silent, Up};
    const LOST: &str = "n2, n3 are down or cut off, so there is no majority for shard 0";
    let fake = Fake::start();
    for (states, leader, cause) in [
        ([Up, Silent, Up], Some(1), "n2 is not up"),
        ([Up, Silent, Up], None, "n2 is not up"),
        ([Up, Left, Left], Some(1), "n2, n3 are not up"),
        ([Up, Left, Left], None, LOST),
        ([Up, Silent, Dead], Some(1), LOST),
    ] {
        let mut status = cluster_of(&states);
        status.groups[0].leader = leader;
        let mut intact = cluster(true).groups.remove(0);
        intact.shard = Some(1);
        status.groups.push(intact);
        fake.set_cluster(status);
        let ran = trandb_at(&fake.url(), &["cluster", "status"]);
        let stdout = String::from_utf8_lossy(&ran.stdout);
        assert_eq!(stdout.lines().next(), Some(cause));
        let stderr = ran.fails_with(5);
        let advice = ["recover", "remove"].map(|word| stderr.contains(word));
        assert_eq!(advice, [cause == LOST, cause != LOST], "{stderr}");
    }
}

#[test]
fn shard_with_most_copies_decides_about_a_removal() {
    let fake = Fake::start();
    let mut status = cluster_of(&[MemberState::Up; 3]);
    let mut short = status.groups[0].clone();
    (short.shard, short.voters) = (Some(1), vec![2, 3]);
    status.groups.push(short);
    fake.set_cluster(status);
    let refused = trandb_at(&fake.url(), &["cluster", "remove", "n1"]).fails_with(4);
    assert!(refused.contains("2 instead of 3 copies"), "{refused}");
}

#[test]
fn node_outside_a_leaderless_shard_counts_all_missing_nodes() {
    use MemberState::{Dead, Up};
    let fake = Fake::start();
    for (role, voters, fourth, is_lost) in [
        (ReplicaRole::Learner, vec![], Dead, true),
        (ReplicaRole::None, vec![1, 2, 3], Dead, true),
        (ReplicaRole::None, vec![1, 2, 3], Up, false),
        (ReplicaRole::Follower, vec![1, 2, 3], Dead, false),
    ] {
        let mut status = cluster_of(&[Up, Up, Up, fourth, Dead]);
        let mut moved = status.groups[0].clone();
        (moved.shard, moved.role, moved.leader) = (Some(1), role, None);
        (moved.voters, status.groups[0].voters) = (voters, vec![1, 2, 3]);
        status.groups.push(moved);
        fake.set_cluster(status);
        let stderr = trandb_at(&fake.url(), &["cluster", "status"]).fails_with(5);
        let cause = "n4, n5 are down or cut off, so there is no majority for shard 1";
        assert_eq!(stderr.contains(cause), is_lost, "{stderr}");
        assert_eq!(stderr.contains("cluster remove"), !is_lost, "{stderr}");
    }
}
