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
use trandb_common::{Key, Partitioning, Version};
use trandb_engine::{
    AttemptId, Command, Commit, Decision, Digest, Finalize, HomeDecision, LogTime, Reply, Resolve,
    ResolveScope, Shard, ShardId, TransactionId,
};
use trandb_simulation::{
    AdminAction, AtomicCommitment, ElectionSafety, HonestStatus, KeptCopies, KnownVoters,
    LogMatching, PersistentState, RequestedSettings, StateMachineSafety, UniqueNodeIds,
    check_stored_epochs, find_orphaned_locks,
    ledger::{self, Action, Ledger},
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
fn detects_a_well_node_that_cannot_write() {
    let mut invariant = HonestStatus::default();
    let mut write = |unexplained, second| invariant.check(unexplained, Duration::from_secs(second));
    assert!((0..=8).all(|second| write(true, second).is_ok()));
    assert!(write(true, 9).is_err());
    assert_eq!(write(false, 10), Ok(()));
    assert_eq!(write(true, 11), Ok(()));
}

fn replica(node: u64, epoch: Epoch, applied: Option<u64>) -> Progress {
    Progress {
        installed_snapshots: 0,
        group: GROUP,
        epoch,
        id: ReplicaId::first(NodeId(node)),
        term: 1,
        is_leader: false,
        membership: None,
        last_index: applied,
        last_applied: applied.map(|index| position(1, index)),
    }
}

#[test]
fn detects_a_copy_that_arrives_before_its_map() {
    let (old, new) = ([replica(1, EPOCH, None)], [replica(1, EPOCH.next(), None)]);
    let allows =
        |before: &[Progress], stored| check_stored_epochs(before, &new, |_| stored).is_ok();
    assert!(!allows(&old, Some(EPOCH)));
    assert!(allows(&old, Some(EPOCH.next())));
    assert!(allows(&old, None), "a survivor has no disk");
    assert!(allows(&[], Some(EPOCH)), "the process has just started");
}

#[test]
fn detects_a_copy_that_is_deleted_too_early() {
    let (mut invariant, next) = (KeptCopies::default(), EPOCH.next());
    let mut allows = |node, now: &[Progress], placed_in| {
        let before = [replica(node, EPOCH, Some(7))];
        invariant.check(&before, now, |_| placed_in).is_ok()
    };
    assert!(allows(2, &[], Some(next)), "the epoch may have begun empty");
    assert!(allows(1, &[replica(1, next, Some(8))], Some(next)));
    assert!(allows(2, &[], None));
    assert!(!allows(2, &[], Some(next)));
    assert!(!allows(2, &[replica(2, next, None)], Some(next)));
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
    let member = |cluster: u128, node| MemberId {
        cluster: ClusterId(cluster << 64),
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

const START: Duration = Duration::ZERO;

fn found(counter: u64, value: Option<u64>) -> ledger::Reply {
    ledger::Reply::Found(Version { epoch: 1, counter }, value)
}

/// Begins a write of the only counter, and returns its amount too.
fn raise(ledger: &Ledger) -> (ledger::Call, u64) {
    let call = ledger.raise(0, START);
    let Action::Add(amount) = call.action else {
        panic!("{call:?}");
    };
    (call, amount)
}

/// A ledger with the amounts of its writes: one with version 1, a refused one, and one with an unknown outcome.
fn ledger_with_writes() -> (Ledger, [u64; 3]) {
    let ledger = Ledger::new(1, 0, false);
    let writes = [(); 3].map(|()| raise(&ledger));
    let replies = [found(1, Some(writes[0].1)), ledger::Reply::Refused];
    for ((call, _), reply) in writes.iter().zip(replies) {
        assert_eq!(ledger.judge(call, reply, START), Ok(()));
    }
    (ledger, writes.map(|(_, amount)| amount))
}

#[test]
fn detects_reads_that_no_writes_explain() {
    let (_, [written, refused, unknown]) = ledger_with_writes();
    let read = |reply| {
        let (ledger, _) = ledger_with_writes();
        ledger.judge(&ledger.read(0, START), reply, START)
    };
    assert_eq!(read(found(2, Some(written + unknown))), Ok(()));
    for (reply, anomaly) in [
        (ledger::Reply::Absent, "stale"),
        (found(0, None), "stale"),
        (found(2, Some(0)), "stale"),
        (found(2, Some(2 * written)), "twice"),
        (found(2, Some(written + 2 * unknown)), "twice"),
        (found(2, Some(written + refused)), "refusal"),
        (found(2, Some(unknown)), "two histories"),
        (found(1, Some(written + unknown)), "two values"),
    ] {
        assert!(
            read(reply).is_err_and(|it| it.contains(anomaly)),
            "{reply:?}"
        );
    }
}

#[test]
fn detects_lost_writes_and_reused_versions() {
    for (kept, version, is_legal) in [(0, 2, true), (u64::MAX, 2, false), (0, 1, false)] {
        let (ledger, _) = ledger_with_writes();
        ledger.forgive(|_| kept);
        let (call, amount) = raise(&ledger);
        let verdict = ledger.judge(&call, found(version, Some(amount)), START);
        assert_eq!(verdict.is_ok(), is_legal, "{verdict:?}");
    }
}

#[test]
fn detects_a_lock_or_an_outcome_that_ends_early() {
    for seed in 0..20 {
        let ledger = Ledger::new(0, 0, false);
        let write = |version, seconds| {
            let call = ledger.draw_timed_call(&mut fastrand::Rng::with_seed(seed), START);
            ledger.judge(&call, found(version, None), Duration::from_secs(seconds))
        };
        assert_eq!(write(1, 0), Ok(()));
        assert!(write(2, 1).is_err());
        assert_eq!(write(2, 600), Ok(()));
    }
}
