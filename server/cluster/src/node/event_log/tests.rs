use trandb_database::protocol::SUPPORTED;

use super::*;
use crate::{
    cluster_map::{MemberState, NodeInfo},
    ids::{ClusterId, Epoch},
    node::{GroupStatus, MemberStatus, NodeProblem, ProblemKind},
    peer::MemberId,
};

/// Three nodes and 256 shards, as n1 sees them. n2 leads all groups.
fn healthy() -> NodeStatus {
    let member = |node| MemberStatus {
        node: NodeId(node),
        info: NodeInfo {
            name: format!("n{node}"),
            peer_addr: format!("n{node}:8081"),
            client_addr: String::new(),
            zone: String::new(),
        },
        state: MemberState::Up,
        suspect: false,
    };
    let group = |group: GroupId| GroupStatus {
        group,
        shard: group.shard(),
        epoch: Epoch::FIRST,
        role: None,
        term: 1,
        leader: Some(NodeId(2)),
        voters: vec![[1, 2, 3].map(NodeId).into()],
        lag: 0,
        lagging: Vec::new(),
        diverged: false,
        fingerprint: None,
        available: true,
        ready: true,
    };
    NodeStatus {
        leader_zone: None,
        checkpoints: Vec::new(),
        partitioning: trandb_common::Partitioning::NONE,
        shard_bytes: Vec::new(),
        target_shards: std::num::NonZeroU16::MIN,
        replicas: std::num::NonZeroU8::MIN,
        me: MemberId {
            cluster: ClusterId(1),
            node: NodeId(1),
        },
        map_version: 1,
        protocol: SUPPORTED.newest,
        members: (1..=3).map(member).collect(),
        departing: Vec::new(),
        problems: Vec::new(),
        groups: (0..=256).map(GroupId).map(group).collect(),
        evicted: false,
        ready: true,
    }
}

/// n2 and n3 are silent, and the first `groups` groups have no leader.
fn alone(groups: usize) -> NodeStatus {
    let mut status = healthy();
    status.ready = false;
    for member in &mut status.members[1..] {
        member.suspect = true;
    }
    for group in &mut status.groups[..groups] {
        (group.leader, group.available) = (None, false);
    }
    status
}

/// The lines of these rounds, each up to its first full stop.
fn lines(rounds: &[NodeStatus]) -> Vec<String> {
    let mut log = EventLog::default();
    let lines = rounds.iter().flat_map(|status| log.observe(status));
    let lines = lines.map(|line| match line {
        Line::Info(text) => text,
        Line::Warning(text) => format!("WARN {}", text.split('.').next().unwrap_or_default()),
    });
    lines.collect()
}

const ELECTED: &str = "n2 is the new leader of members, shards 0-255";

#[test]
fn event_of_all_shards_is_one_line() {
    let outage = [100, 257, 257, 257, 257, 100].map(alone);
    assert_eq!(
        lines(&[&[healthy()][..], &outage, &[healthy()]].concat()),
        [
            ELECTED,
            "WARN n2 is SILENT: it does not respond at n2:8081",
            "WARN n3 is SILENT: it does not respond at n3:8081",
            "WARN no majority for members, shards 0-255: this node misses n2, n3",
            "n2 is up",
            "n3 is up",
            "the majority is back for members, shards 0-255",
            ELECTED,
        ]
    );
}

#[test]
fn short_gap_is_no_event() {
    assert_eq!(lines(&[healthy(), alone(257), healthy()]), [ELECTED]);
}

#[test]
fn slow_election_is_no_lost_majority() {
    let mut electing = healthy();
    (electing.groups[1].leader, electing.groups[1].available) = (None, false);
    let rounds = [vec![healthy()], vec![electing; 15]].concat();
    assert_eq!(lines(&rounds[..15]), [ELECTED]);
    assert!(lines(&rounds)[1].starts_with("WARN no majority for shard 0: enough voters respond"));
}

#[test]
fn starting_node_warns_only_after_a_while() {
    let rounds = vec![alone(257); START_ROUNDS as usize];
    assert_eq!(lines(&rounds[1..]), [""; 0]);
    assert_eq!(lines(&rounds).len(), 3);
}

#[test]
fn problem_is_logged_at_its_start_and_its_end() {
    let mut stalled = healthy();
    stalled.problems.push(NodeProblem {
        member: "n3".to_owned(),
        kind: ProblemKind::DiskStalled,
    });
    assert_eq!(
        lines(&[healthy(), stalled.clone(), stalled, healthy()]),
        [
            ELECTED,
            "WARN n3 has the problem disk_stalled: its disk does not respond, so its replicas store nothing",
            "n3 no longer has the problem disk_stalled",
        ]
    );
}

#[test]
fn each_change_has_its_line_and_level() {
    type Change = fn(&mut NodeStatus);
    let cases: [(Change, &[&str]); 6] = [
        (
            |status| status.members[2].state = MemberState::Dead,
            &["WARN n3 is DEAD"],
        ),
        (
            |status| status.members[2].state = MemberState::Left,
            &["n3 has LEFT"],
        ),
        (|status| status.members.truncate(2), &["n3 is REMOVED"]),
        (
            |status| status.members[2].info.peer_addr = "new:1".to_owned(),
            &["n3 has moved to new:1"],
        ),
        (
            |status| status.members[2].node = NodeId(4),
            &["n3 has started without its data"],
        ),
        (
            |status| {
                let mut new = status.members[2].clone();
                (new.node, new.info.name) = (NodeId(4), "n4".to_owned());
                status.members.push(new);
                status.groups[2].voters = vec![[2, 3, 4].map(NodeId).into()];
                status.groups[3].voters = vec![[1, 2, 3, 4].map(NodeId).into()];
            },
            &[
                "n4 has joined",
                "n1 no longer votes in shard 1",
                "n4 now votes in shards 1-2",
            ],
        ),
    ];
    for (change, expected) in cases {
        let mut changed = healthy();
        change(&mut changed);
        let lines = lines(&[healthy(), changed.clone(), changed]);
        assert_eq!(lines.len(), 1 + expected.len(), "{lines:?}");
        for (line, start) in lines[1..].iter().zip(expected) {
            assert!(line.starts_with(start), "{start}: {lines:?}");
        }
    }
}

#[test]
fn majority_is_lost_in_the_third_round() {
    let warns = |rounds| {
        let lines = lines(&[vec![healthy()], vec![alone(257); rounds]].concat());
        lines.iter().any(|line| line.contains("no majority"))
    };
    assert_eq!([2, 3].map(warns), [false, true]);
}

#[test]
fn old_memberships_of_a_new_replica_are_no_events() {
    let mut replaying = healthy();
    replaying.groups[1].ready = false;
    replaying.groups[1].voters = vec![[2, 7, 8].map(NodeId).into()];
    assert_eq!(lines(&[healthy(), replaying, healthy()]), [ELECTED]);
}
