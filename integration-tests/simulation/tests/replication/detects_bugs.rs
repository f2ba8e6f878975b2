//! Each invariant notices its violation.

use std::{
    num::{NonZeroU8, NonZeroU16},
    sync::Arc,
    time::Duration,
};

use trandb_cluster::{
    cluster_map::{
        BootstrapPlan, ClusterConfig, ClusterMap, IncarnationId, InitialMember, MapCommand,
        NodeInfo,
    },
    group::{LogPosition, Progress, ReplicaId, StateMachine as _},
    ids::{ClusterId, Epoch, GroupId, NodeId},
    peer::MemberId,
    protocol::SUPPORTED,
};
use trandb_common::{Key, Partitioning, Value, Version};
use trandb_engine::{
    AttemptId, Command, Commit, Condition, Decision, Digest, Finalize, HomeDecision, LogTime,
    Reply, Resolve, ResolveScope, Shard, ShardId, TransactionId, VersionedValue,
};
use trandb_simulation::{
    AdminAction, AtomicCommitment, ElectionSafety, KnownVoters, LogMatching, PersistentState,
    RequestedSettings, StateMachineSafety, UniqueNodeIds, find_orphaned_locks,
};

use super::invariants::{
    History, HonestStatus, no_invented_values,
    real_time::{Kept, Promise, Promises},
};

const GROUP: GroupId = GroupId(1);
const EPOCH: Epoch = Epoch::FIRST;

#[test]
fn detects_two_leaders_in_a_term() {
    let mut invariant = ElectionSafety::default();
    assert_eq!(invariant.check(GROUP, EPOCH, 1, NodeId(1)), Ok(true));
    assert_eq!(invariant.check(GROUP, EPOCH, 1, NodeId(1)), Ok(false));
    assert_eq!(invariant.check(GROUP, EPOCH, 2, NodeId(2)), Ok(true));
    assert!(invariant.check(GROUP, EPOCH, 1, NodeId(2)).is_err());
    assert_eq!(invariant.check(GROUP, EPOCH.next(), 1, NodeId(2)), Ok(true));
    assert_eq!(invariant.check(GroupId(2), EPOCH, 1, NodeId(3)), Ok(true));
}

/// The map of a new cluster with two members, one replica and one shard.
fn new_map() -> ClusterMap {
    let member = |name: &str| InitialMember {
        incarnation: IncarnationId(1),
        info: NodeInfo {
            name: name.to_owned(),
            peer_addr: String::new(),
            client_addr: String::new(),
            zone: String::new(),
        },
    };
    ClusterMap::new(&BootstrapPlan {
        cluster: ClusterId(1),
        config: ClusterConfig {
            shards: NonZeroU16::MIN,
            partitioning: Partitioning::NONE,
            replicas: NonZeroU8::MIN,
            version_epoch: 1,
            outcome_bytes: 0,
            protocol: SUPPORTED.newest,
        },
        members: vec![member("a"), member("b")],
    })
}

#[test]
fn detects_a_setting_that_nobody_has_requested() {
    let [one, two] = [0, 1].map(|more| NonZeroU8::MIN.saturating_add(more));
    let requests = [two, one].map(AdminAction::SetReplicas);
    for last in [
        MapCommand::SetReplicas(two),
        MapCommand::Reshard(two.into()),
    ] {
        let (mut map, mut invariant) = (new_map(), RequestedSettings::default());
        for replicas in [one, two, one] {
            let _ = map.apply(&MapCommand::SetReplicas(replicas));
            assert_eq!(invariant.check(&map, &requests), Ok(()));
        }
        let _ = map.apply(&last);
        assert!(invariant.check(&map, &requests).is_err());
    }
}

#[test]
fn detects_a_forgotten_voter() {
    let mut map = new_map();
    let (mut invariant, node) = (KnownVoters::default(), NodeId(2));
    let mut check =
        |term, map: &ClusterMap| invariant.check((GROUP, (EPOCH, term)), &[node].into(), map);
    let _ = map.apply(&MapCommand::Remove { node });
    assert_eq!(check(2, &map), Ok(()));
    let _ = map.apply(&MapCommand::Retire { node });
    assert!(check(2, &map).is_err());
    assert_eq!(check(1, &map), Ok(()), "a deposed leader");
}

#[test]
fn detects_a_promise_that_ends_early() {
    let mut shard = Shard::new(1);
    let key = Key::new("lock").expect("legal");
    let put = shard.apply(&Command::Put {
        key: key.clone(),
        value: Value::try_from("held".to_owned()).expect("legal"),
        condition: Condition::default(),
    });
    let Reply::Written(version) = put else {
        panic!("{put:?}");
    };
    for kept in [Kept::Lock(key), Kept::Outcome(TransactionId(1))] {
        let (id, seconds) = (ShardId(0), Duration::from_secs);
        let mut promises = Promises::default();
        promises.add(Promise {
            kept,
            shard: id,
            version,
            until: seconds(2),
        });
        assert!(promises.check((id, EPOCH), &shard, seconds(1)).is_err());
        assert_eq!(promises.check((id, EPOCH), &shard, seconds(2)), Ok(()));
        let lagging = Shard::new(1);
        assert_eq!(promises.check((id, EPOCH), &lagging, seconds(1)), Ok(()));
    }
}

#[test]
fn detects_a_well_node_that_cannot_write() {
    let mut invariant = HonestStatus::default();
    let mut write = |unexplained, second| {
        invariant.check((1, ShardId(0)), unexplained, Duration::from_secs(second))
    };
    assert!((0..=8).all(|second| write(true, second).is_ok()));
    assert!(write(true, 9).is_err());
    assert_eq!(write(false, 10), Ok(()));
    assert_eq!(write(true, 11), Ok(()));
}

#[test]
fn detects_lost_persistent_state() {
    let progress = |created, term, index| Progress {
        installed_snapshots: 0,
        group: GROUP,
        epoch: EPOCH,
        id: ReplicaId {
            node: NodeId(1),
            created: position(1, created),
        },
        term,
        is_leader: false,
        membership: None,
        last_index: Some(index),
        last_applied: Some(position(1, index)),
    };
    let mut invariant = PersistentState::default();
    assert_eq!(invariant.check(&progress(0, 2, 7)), Ok(()));
    assert_eq!(
        invariant.check(&progress(9, 1, 1)),
        Ok(()),
        "another replica"
    );
    assert!(invariant.check(&progress(0, 2, 6)).is_err(), "an entry");
    assert!(invariant.check(&progress(0, 1, 7)).is_err(), "a term");
}

#[test]
fn detects_second_cluster_and_reused_id() {
    let member = |cluster, node| MemberId {
        cluster: ClusterId(cluster),
        node: NodeId(node),
    };
    let mut invariant = UniqueNodeIds::default();
    assert_eq!(invariant.check(member(1, 1), 1), Ok(true));
    assert_eq!(invariant.check(member(1, 1), 1), Ok(false));
    assert!(invariant.check(member(1, 1), 2).is_err());
    assert!(invariant.check(member(2, 2), 2).is_err());
}

const fn position(term: u64, index: u64) -> LogPosition {
    LogPosition { term, index }
}

#[test]
fn detects_conflicting_logs() {
    let mut invariant = LogMatching::default();
    assert_eq!(invariant.check(NodeId(1), position(1, 7)), Ok(()));
    assert_eq!(invariant.check(NodeId(2), position(1, 7)), Ok(()));
    assert!(invariant.check(NodeId(3), position(2, 7)).is_err());
}

#[test]
fn detects_diverged_replicas() {
    let mut invariant = StateMachineSafety::default();
    assert_eq!(invariant.check(NodeId(1), position(1, 7), 42), Ok(()));
    assert_eq!(invariant.check(NodeId(2), position(1, 7), 42), Ok(()));
    assert!(invariant.check(NodeId(3), position(1, 7), 43).is_err());
}

#[test]
fn detects_orphaned_locks() {
    let mut shard = Shard::new(1);
    assert_eq!(find_orphaned_locks(&shard), None);
    let key = Key::new("k").expect("legal");
    shard.lock(ATTEMPT, &[], &[key]).expect("free");
    assert!(find_orphaned_locks(&shard).is_some());
}

const ATTEMPT: AttemptId = AttemptId(1);
const OTHER: AttemptId = AttemptId(2);
const TRANSACTION: TransactionId = TransactionId(7);

fn commit(attempt: AttemptId) -> Command {
    Command::Commit(Box::new(Commit {
        transaction: TRANSACTION,
        retain_outcome: true,
        digest: Digest([0; 32]),
        attempt,
        home: ShardId(0),
        expires: LogTime(9),
        now: LogTime(1),
        part: Arc::default(),
        participants: Vec::new(),
        read_bytes: 0,
    }))
}

fn resolve(attempt: AttemptId) -> Command {
    Command::Resolve(Resolve {
        transaction: TRANSACTION,
        digest: None,
        scope: ResolveScope::Attempt {
            attempt,
            expires: LogTime(9),
        },
        now: LogTime(1),
    })
}

fn committed(attempt: AttemptId) -> Reply {
    Reply::Decided(Box::new(HomeDecision::Committed {
        attempt,
        versions: Vec::new(),
        reads: None,
    }))
}

#[test]
fn detects_contradictory_decisions() {
    let aborted = || Reply::Decided(Box::new(HomeDecision::Aborted { failed: Vec::new() }));
    let attempt_aborted = || Reply::Decided(Box::new(HomeDecision::AttemptAborted));
    let finalize = |attempt, decision| {
        Command::Finalize(Finalize {
            attempt,
            decision,
            expires: LogTime(9),
            now: LogTime(1),
        })
    };
    let home = ShardId(0);
    let begin = || {
        let mut invariant = AtomicCommitment::default();
        let first = invariant.check(home, &resolve(ATTEMPT), &attempt_aborted());
        assert_eq!(first, Ok(()));
        let second = invariant.check(home, &commit(OTHER), &committed(OTHER));
        assert_eq!(second, Ok(()), "another attempt may still commit");
        invariant
    };
    for (command, reply) in [
        (commit(ATTEMPT), committed(ATTEMPT)),
        (commit(OTHER), aborted()),
        (resolve(OTHER), attempt_aborted()),
        (finalize(OTHER, Decision::Abort), Reply::Finalized),
        (finalize(ATTEMPT, Decision::Commit), Reply::Finalized),
    ] {
        assert!(
            begin().check(home, &command, &reply).is_err(),
            "{command:?}"
        );
    }
    for (command, reply) in [
        (commit(ATTEMPT), committed(OTHER)),
        (finalize(OTHER, Decision::Commit), Reply::Finalized),
        (finalize(ATTEMPT, Decision::Abort), Reply::Finalized),
    ] {
        assert_eq!(begin().check(home, &command, &reply), Ok(()), "{command:?}");
    }
}

struct TestHistory {
    history: History,
    key: Key,
}

impl TestHistory {
    fn new() -> Self {
        Self {
            history: History::default(),
            key: Key::new("k").expect("legal"),
        }
    }

    fn value(text: &str) -> Value {
        Value::try_from(text).expect("legal")
    }

    fn version(counter: u64) -> Version {
        Version { epoch: 1, counter }
    }

    fn written(&mut self, text: &str, counter: u64) {
        let value = Self::value(text);
        let floor = self.history.begin_put(&self.key, &value);
        let version = Self::version(counter);
        self.history.acknowledged(&self.key, &value, version, floor);
    }

    fn read(&mut self, text: &str, counter: u64, floor: u64) {
        let found = VersionedValue {
            value: Self::value(text),
            version: Self::version(counter),
        };
        self.history.read(&self.key, Some(&found), floor);
    }
}

#[test]
fn detects_stale_read_of_replica() {
    let mut clients = TestHistory::new();
    clients.written("a", 1);
    clients.written("b", 2);
    clients.read("a", 1, 1);
    assert_eq!(clients.history.take_violation(), None, "it began before");
    let floor = clients.history.begin_read(&clients.key);
    clients.read("a", 1, floor);
    assert!(clients.history.take_violation().is_some());
}

#[test]
fn detects_version_with_two_values() {
    let mut clients = TestHistory::new();
    clients.written("a", 1);
    clients.written("b", 2);
    clients.read("b", 1, 0);
    assert!(clients.history.take_violation().is_some());
}

#[test]
fn detects_version_assigned_twice() {
    let mut clients = TestHistory::new();
    clients.written("a", 1);
    clients.written("b", 1);
    assert!(clients.history.take_violation().is_some());
}

#[test]
fn detects_read_of_unwritten_value() {
    let mut clients = TestHistory::new();
    clients.read("phantom", 1, 0);
    assert!(clients.history.take_violation().is_some());
}

#[test]
fn detects_unwritten_keys_in_replica() {
    let mut clients = TestHistory::new();
    let check = |clients: &TestHistory, shard: &Shard| {
        no_invented_values::check(NodeId(1), shard, &clients.history)
    };
    let mut shard = Shard::new(1);
    let _ = shard.apply(&Command::Put {
        key: clients.key.clone(),
        value: TestHistory::value("a"),
        condition: Condition::default(),
    });
    assert!(check(&clients, &shard).is_err(), "an invented key");
    clients.written("b", 1);
    assert!(check(&clients, &shard).is_err(), "an invented value");
    clients.written("a", 2);
    assert_eq!(check(&clients, &shard), Ok(()));
}
