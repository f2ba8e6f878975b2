//! The coordinator's reaction to each reply. The oracle tolerates superfluous aborts and missing
//! retries; these tests are exact.

use std::{num::NonZeroU16, time::Duration};

use trandb_common::{Value, Version, limits::TRANSACTION_BYTES_MAX};
use trandb_engine::{
    AttemptId, Call, Command, Coordinator, Effect, FailedCheck, HomeDecision, Input, LogTime,
    NotCommittedReason, PartVersions, Refusal, Reply, ResolveScope, SendFailure, ShardId, Step,
    Transaction, TransactionOutcome, VersionedValue,
};

use super::{
    cases::body,
    keys::key,
    world::{EPOCH, transaction},
};

pub(crate) const NOW: LogTime = LogTime(1_000);
pub(crate) const ATTEMPT: AttemptId = AttemptId(1);
const HOLDER: AttemptId = AttemptId(77);
const HOME: u16 = 0;

/// A coordinator in its first attempt.
struct Fixture(Coordinator);

fn shards() -> NonZeroU16 {
    NonZeroU16::new(3).expect("not 0")
}

fn start(text: &str) -> Fixture {
    start_transaction(transaction(100, body(text, shards())))
}

fn start_without_id(text: &str) -> Fixture {
    start_transaction(Transaction {
        retain_outcome: false,
        ..transaction(100, body(text, shards()))
    })
}

fn start_transaction(transaction: Transaction) -> Fixture {
    let timeout = Duration::from_secs(5);
    let (coordinator, effects) = Coordinator::start(transaction, shards(), ATTEMPT, timeout, NOW);
    assert!(!effects.is_empty());
    Fixture(coordinator)
}

/// A coordinator with the home on shard 0 and participants on shards 1 and 2.
fn start_on_three_shards() -> Fixture {
    start("a@0=1 b@1=2 c@2=3")
}

pub(crate) fn call(step: Step, shard: u16) -> Call {
    Call {
        attempt: ATTEMPT,
        step,
        shard: ShardId(shard),
    }
}

pub(crate) fn version(counter: u64) -> Version {
    Version {
        epoch: EPOCH,
        counter,
    }
}

fn yes() -> Reply {
    Reply::VoteYes {
        reads: Vec::new(),
        first_version: version(5),
    }
}

pub(crate) fn aborted() -> Reply {
    Reply::Decided(Box::new(HomeDecision::AttemptAborted))
}

fn transaction_aborted() -> Reply {
    Reply::Decided(Box::new(HomeDecision::Aborted { failed: Vec::new() }))
}

pub(crate) fn committed() -> Reply {
    let part = |shard| PartVersions {
        shard: ShardId(shard),
        first_version: version(5),
    };
    Reply::Decided(Box::new(HomeDecision::Committed {
        attempt: ATTEMPT,
        versions: vec![part(0), part(1), part(2)],
        reads: None,
    }))
}

fn failed_check(name: &str) -> FailedCheck {
    FailedCheck {
        key: key(name, shards()),
        expected: None,
        actual: Some(version(1)),
    }
}

impl Fixture {
    fn replied(&mut self, step: Step, shard: u16, reply: Reply) -> Vec<Effect> {
        let call = call(step, shard);
        self.0.step(NOW, Input::Replied { call, reply })
    }

    fn failed(&mut self, step: Step, shard: u16, failure: SendFailure) -> Vec<Effect> {
        let call = call(step, shard);
        self.0.step(NOW, Input::Failed { call, failure })
    }

    /// Delivers both votes and returns the effects of the second one.
    fn votes(&mut self, first: Reply, second: Reply) -> Vec<Effect> {
        let waits = self.replied(Step::Prepare, 1, first);
        assert_eq!(waits, [], "the other vote is pending");
        self.replied(Step::Prepare, 2, second)
    }

    /// Continues until the transaction is committed and finalizing.
    fn into_committed(mut self) -> Self {
        let effects = self.votes(yes(), yes());
        assert_eq!(sent(&effects), [(Step::Commit, HOME)]);
        let effects = self.replied(Step::Commit, HOME, committed());
        assert_eq!(sent(&effects), [(Step::Finalize, 1), (Step::Finalize, 2)]);
        assert!(matches!(
            outcome(&effects),
            Some(TransactionOutcome::Committed { .. })
        ));
        self
    }
}

/// The kind and destination of each command sent.
pub(crate) fn sent(effects: &[Effect]) -> Vec<(Step, u16)> {
    let sent = effects.iter().filter_map(|effect| match effect {
        Effect::Send { call, .. } => Some((call.step, call.shard.0)),
        _ => None,
    });
    sent.collect()
}

fn outcome(effects: &[Effect]) -> Option<&TransactionOutcome> {
    effects.iter().find_map(|effect| match effect {
        Effect::Respond(outcome) => Some(outcome),
        _ => None,
    })
}

/// Whether the home is asked to abort only the attempt, not the whole transaction.
fn aborts_only_the_attempt(effects: &[Effect]) -> bool {
    let [.., Effect::Send { command, .. }] = effects else {
        panic!("expected a command to the home: {effects:?}");
    };
    match command {
        Command::Resolve(resolve) => matches!(resolve.scope, ResolveScope::Attempt { .. }),
        other => panic!("{other:?}"),
    }
}

#[test]
fn busy_vote_retries_after_lock_release() {
    let mut running = start_on_three_shards();
    let effects = running.votes(Reply::Busy { holder: HOLDER }, yes());
    assert_eq!(sent(&effects), [(Step::Finalize, 2), (Step::Resolve, HOME)]);
    assert!(aborts_only_the_attempt(&effects));
    let effects = running.replied(Step::Resolve, HOME, aborted());
    let holder = Some((ShardId(1), HOLDER));
    assert_eq!(effects, [Effect::RetryLater { holder }]);
}

#[test]
fn contention_without_an_id_leaves_the_home_alone() {
    let mut busy = start_without_id("a@0=1 b@1=2 c@2=3");
    let effects = busy.votes(Reply::Busy { holder: HOLDER }, yes());
    assert_eq!(sent(&effects), [(Step::Finalize, 2)]);
    assert!(matches!(effects.last(), Some(Effect::RetryLater { .. })));
    let failed = vec![failed_check("a@0")];
    let effects = busy.0.step(NOW, Input::ChecksFailed(failed.clone()));
    let unmet = Vec::new();
    let conflict = TransactionOutcome::Conflict { failed, unmet };
    assert_eq!(effects, [Effect::Respond(conflict), Effect::Done]);
}

#[test]
fn commit_that_is_turned_away_frees_its_locks_at_once() {
    let mut running = start_on_three_shards();
    let _ = running.votes(yes(), yes());
    let effects = running.failed(Step::Commit, HOME, SendFailure::TurnedAway);
    assert_eq!(sent(&effects), [(Step::Finalize, 1), (Step::Finalize, 2)]);
    assert_eq!(effects.last(), Some(&Effect::RetryLater { holder: None }));
}

/// A copy of that `Commit` may still be applied.
/// The home may have the outcome of an earlier copy.
#[test]
fn repeat_that_no_gate_lets_pass_asks_the_home_at_its_timeout() {
    let mut running = start("a@0=1 b@1=2");
    running.failed(Step::Prepare, 1, SendFailure::TurnedAway);
    assert!(aborts_only_the_attempt(
        &running.0.step(NOW, Input::Timeout)
    ));
}

#[test]
fn failed_precheck_after_a_logged_commit_asks_the_home() {
    let mut running = start_without_id("a@0? a@0=1");
    let _ = running.replied(Step::Commit, HOME, Reply::Busy { holder: HOLDER });
    let effects = running
        .0
        .step(NOW, Input::ChecksFailed(vec![failed_check("a@0")]));
    assert_eq!(
        (outcome(&effects), sent(&effects)),
        (None, vec![(Step::Resolve, HOME)])
    );
}

#[test]
fn busy_vote_fails_after_timeout() {
    let mut running = start_on_three_shards();
    let _ = running.replied(Step::Prepare, 1, Reply::Busy { holder: HOLDER });
    let effects = running.0.step(NOW, Input::Timeout);
    assert!(aborts_only_the_attempt(&effects));
    let effects = running.replied(Step::Resolve, HOME, aborted());
    let expected = TransactionOutcome::NotCommitted(NotCommittedReason::LockTimeout);
    assert_eq!(outcome(&effects), Some(&expected));
    assert_eq!(effects.last(), Some(&Effect::Done));
}

#[test]
fn conflict_outranks_busy_and_lists_all_checks() {
    let no = |name| Reply::VoteNo {
        failed: vec![failed_check(name)],
    };
    let mut running = start_on_three_shards();
    let effects = running.votes(no("b@1"), no("c@2"));
    assert!(!aborts_only_the_attempt(&effects));
    let effects = running.replied(Step::Resolve, HOME, transaction_aborted());
    let failed = vec![failed_check("b@1"), failed_check("c@2")];
    assert_eq!(
        outcome(&effects),
        Some(&TransactionOutcome::Conflict {
            failed,
            unmet: Vec::new()
        })
    );

    let conflict = TransactionOutcome::Conflict {
        failed: vec![failed_check("b@1")],
        unmet: Vec::new(),
    };
    for other in [Reply::Busy { holder: HOLDER }, yes()] {
        let mut running = start_on_three_shards();
        let effects = running.votes(no("b@1"), other);
        assert!(!aborts_only_the_attempt(&effects));
        let effects = running.replied(Step::Resolve, HOME, transaction_aborted());
        assert_eq!(outcome(&effects), Some(&conflict));
    }
    // A full shard is reported in preference to a busy one.
    let mut running = start_on_three_shards();
    let overloaded = Reply::Refused(Refusal::Overloaded);
    let _ = running.votes(overloaded, Reply::Busy { holder: HOLDER });
    let effects = running.replied(Step::Resolve, HOME, aborted());
    let expected = TransactionOutcome::NotCommitted(NotCommittedReason::Overloaded);
    assert_eq!(outcome(&effects), Some(&expected));
}

#[test]
fn total_read_size_is_bounded() {
    let read = |bytes: usize| VersionedValue {
        value: Value::try_from(vec![b'x'; bytes]).expect("legal"),
        version: version(1),
    };
    let names = ["a@1", "b@1", "c@1", "d@1"];
    let quarter = TRANSACTION_BYTES_MAX / names.len();
    let all = |last: usize| {
        let reads = [quarter, quarter, quarter, last];
        Reply::VoteYes {
            reads: reads.map(|bytes| Some(read(bytes))).to_vec(),
            first_version: version(5),
        }
    };
    let text = format!("h@0=1 {}", names.join(" "));
    let mut most = start(&text);
    let effects = most.replied(Step::Prepare, 1, all(quarter));
    assert_eq!(sent(&effects), [(Step::Commit, HOME)], "exactly the limit");

    // Values that a shard withholds count too.
    let mut more = start(&format!("{text} e@2"));
    let bytes = TRANSACTION_BYTES_MAX as u64 - 2 * quarter as u64;
    let refused = Reply::Refused(Refusal::TooMuchRead { bytes });
    let _ = more.replied(Step::Prepare, 2, refused);
    let effects = more.replied(Step::Prepare, 1, all(1));
    assert!(
        !aborts_only_the_attempt(&effects),
        "the whole transaction is aborted"
    );
    let effects = more.replied(Step::Resolve, HOME, transaction_aborted());
    let bytes = bytes + 3 * quarter as u64 + 1;
    assert_eq!(
        outcome(&effects),
        Some(&TransactionOutcome::TooMuchRead { bytes })
    );
}

#[test]
fn reused_id_is_reported_from_commit_and_resolve() {
    let reused = || Reply::Refused(Refusal::IdReused);
    let mut at_once = start_on_three_shards();
    let _ = at_once.votes(yes(), yes());
    let effects = at_once.replied(Step::Commit, HOME, reused());
    assert_eq!(outcome(&effects), Some(&TransactionOutcome::IdReused));
    assert_eq!(sent(&effects), [(Step::Finalize, 1), (Step::Finalize, 2)]);

    let mut later = start_on_three_shards();
    let effects = later.votes(yes(), Reply::Refused(Refusal::Overloaded));
    let ending = [
        (Step::Finalize, 1),
        (Step::Finalize, 2),
        (Step::Resolve, HOME),
    ];
    assert_eq!(sent(&effects), ending);
    let effects = later.replied(Step::Resolve, HOME, reused());
    assert_eq!(outcome(&effects), Some(&TransactionOutcome::IdReused));
}

#[test]
fn only_finalized_participants_are_reported_to_home() {
    let finalized = || Reply::Finalized;
    let mut running = start_on_three_shards().into_committed();
    assert_eq!(running.replied(Step::Finalize, 1, finalized()), []);
    let effects = running.replied(Step::Finalize, 2, finalized());
    assert_eq!(sent(&effects), [(Step::Forget, HOME)]);
    assert_eq!(effects.last(), Some(&Effect::Done));

    let mut one_fails = start_on_three_shards().into_committed();
    let unheard = one_fails.failed(Step::Finalize, 2, SendFailure::Unknown);
    assert_eq!(unheard, []);
    let effects = one_fails.replied(Step::Finalize, 1, finalized());
    let [Effect::Send { command, .. }, Effect::Done] = &effects[..] else {
        panic!("{effects:?}");
    };
    let Command::Forget(forget) = command else {
        panic!("{command:?}");
    };
    let told: Vec<_> = forget.finalized.iter().map(|part| part.shard).collect();
    assert_eq!(told, [ShardId(1)]);

    let mut all_fail = start_on_three_shards().into_committed();
    let _ = all_fail.failed(Step::Finalize, 1, SendFailure::Unknown);
    let effects = all_fail.failed(Step::Finalize, 2, SendFailure::Unknown);
    assert_eq!(effects, [Effect::Done], "no participant has finalized");
}

#[test]
fn missing_vote_counts_as_no() {
    for (failure, reason) in [
        (SendFailure::Unknown, NotCommittedReason::ShardUnavailable),
        (
            SendFailure::NotLogged(NotCommittedReason::MemoryFull),
            NotCommittedReason::MemoryFull,
        ),
    ] {
        let mut running = start_on_three_shards();
        assert_eq!(running.failed(Step::Prepare, 1, failure), []);
        let effects = running.replied(Step::Prepare, 2, yes());
        assert!(aborts_only_the_attempt(&effects));
        let effects = running.replied(Step::Resolve, HOME, aborted());
        assert_eq!(
            outcome(&effects),
            Some(&TransactionOutcome::NotCommitted(reason))
        );
    }
}

/// The driver may report a failure for a call whose reply has arrived.
#[test]
fn first_result_of_a_call_counts() {
    let mut running = start_on_three_shards();
    assert_eq!(running.replied(Step::Prepare, 1, yes()), []);
    assert_eq!(running.failed(Step::Prepare, 1, SendFailure::Unknown), []);
    let effects = running.replied(Step::Prepare, 2, yes());
    assert_eq!(sent(&effects), [(Step::Commit, HOME)]);

    let mut running = start_on_three_shards();
    assert_eq!(running.failed(Step::Prepare, 1, SendFailure::Unknown), []);
    assert_eq!(running.replied(Step::Prepare, 1, yes()), []);
    let effects = running.replied(Step::Prepare, 2, yes());
    assert!(aborts_only_the_attempt(&effects));
}

#[test]
fn abort_with_a_lost_cause_is_no_conflict() {
    let mut running = start_without_id("a@0=1");
    let _ = running.failed(Step::Commit, HOME, SendFailure::Unknown);
    let effects = running.replied(Step::Resolve, HOME, transaction_aborted());
    let outcome = TransactionOutcome::NotCommitted(NotCommittedReason::ShardUnavailable);
    assert_eq!(effects, [Effect::Respond(outcome), Effect::Done]);
}

#[test]
fn failure_under_an_id_waits_for_the_record_of_its_home() {
    let mut running = start_on_three_shards();
    let failed = vec![failed_check("b@1")];
    let _ = running.votes(Reply::VoteNo { failed }, yes());
    let clock = LogTime(3_600_000);
    let effects = running.replied(
        Step::Resolve,
        HOME,
        Reply::Refused(Refusal::Expired { clock }),
    );
    assert_eq!(effects, [Effect::RetryLater { holder: None }]);
}

#[test]
fn silent_home_after_commit_means_unknown() {
    let mut entered = start_on_three_shards();
    let _ = entered.votes(yes(), yes());
    let effects = entered.failed(Step::Commit, HOME, SendFailure::Unknown);
    assert!(aborts_only_the_attempt(&effects));
    let effects = entered.failed(Step::Resolve, HOME, SendFailure::Unknown);
    assert_eq!(
        effects,
        [Effect::Respond(TransactionOutcome::Unknown), Effect::Done]
    );

    let refused = SendFailure::NotLogged(NotCommittedReason::MemoryFull);
    // With an id, the silent home may have the outcome of an earlier copy.
    for (mut not_entered, reason) in [
        (
            start_without_id("a@0=1 b@1=2 c@2=3"),
            NotCommittedReason::MemoryFull,
        ),
        (
            start_on_three_shards(),
            NotCommittedReason::ShardUnavailable,
        ),
    ] {
        let _ = not_entered.votes(yes(), yes());
        let effects = not_entered.failed(Step::Commit, HOME, refused);
        assert!(aborts_only_the_attempt(&effects));
        let effects = not_entered.failed(Step::Resolve, HOME, SendFailure::Unknown);
        let outcome = TransactionOutcome::NotCommitted(reason);
        assert_eq!(effects, [Effect::Respond(outcome), Effect::Done]);
    }

    // A single shard holds nothing of the attempt.
    let mut alone = start("a@0=1");
    let effects = alone.failed(Step::Commit, HOME, refused);
    let outcome = TransactionOutcome::NotCommitted(NotCommittedReason::MemoryFull);
    assert_eq!(effects, [Effect::Respond(outcome), Effect::Done]);
}
