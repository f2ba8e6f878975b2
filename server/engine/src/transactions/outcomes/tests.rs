//! The lifetime and the memory of records.

use super::*;

const ID: TransactionId = TransactionId(7);
const ATTEMPT: AttemptId = AttemptId(70);
const OTHER: AttemptId = AttemptId(71);
const EXPIRES: LogTime = LogTime(10_000);
const KEPT: LogTime = LogTime(600_000);

fn digest(byte: u8) -> Digest {
    Digest([byte; 32])
}

/// A commit by shard 0 and the given number of participants.
fn new_commit(retain_outcome: bool, participants: u16) -> NewCommit {
    let part = |shard| PartVersions {
        shard: ShardId(shard),
        first_version: trandb_common::Version {
            epoch: 1,
            counter: 1,
        },
    };
    NewCommit {
        result: None,
        home: None,
        transaction: ID,
        retain_outcome,
        digest: digest(1),
        attempt: ATTEMPT,
        expires: EXPIRES,
        versions: (0..=participants).map(part).collect(),
    }
}

fn outcomes() -> Outcomes {
    Outcomes::new(10_000)
}

fn committed(retain_outcome: bool, participants: u16) -> Outcomes {
    let mut outcomes = outcomes();
    outcomes.record_commit(new_commit(retain_outcome, participants), LogTime(0));
    outcomes
}

fn later(time: LogTime) -> LogTime {
    LogTime(time.0 + 1)
}

/// Checks that the record exists at `time` and is removed immediately after it.
fn assert_dropped_after(outcomes: &mut Outcomes, time: LogTime) {
    outcomes.remove_expired(time, 1);
    assert!(outcomes.status(ID).is_some(), "at {time:?}");
    outcomes.remove_expired(later(time), 1);
    assert_eq!(outcomes.status(ID), None, "after {time:?}");
    assert_eq!(outcomes.bytes(), 0);
    assert_eq!(*outcomes, self::outcomes(), "the record is gone");
}

#[test]
fn retained_record_expires_after_retention() {
    assert_dropped_after(&mut committed(true, 0), KEPT);
    let mut aborted = outcomes();
    aborted.record_abort(ID, Some(digest(1)), true, EXPIRES, LogTime(0));
    assert_dropped_after(&mut aborted, KEPT);
}

#[test]
fn unretained_record_expires_with_its_attempts() {
    assert_dropped_after(&mut committed(false, 0), EXPIRES);
    let mut aborted = outcomes();
    aborted.record_abort(ID, None, false, EXPIRES, LogTime(0));
    assert_dropped_after(&mut aborted, EXPIRES);
    let mut open = outcomes();
    open.record_aborted_attempt(ID, ATTEMPT, EXPIRES, LogTime(0));
    assert_dropped_after(&mut open, EXPIRES);
}

#[test]
fn acknowledged_record_expires_with_its_attempts() {
    let mut outcomes = committed(true, 0);
    outcomes.mark_acknowledged(ID);
    assert_dropped_after(&mut outcomes, EXPIRES);
}

#[test]
fn undecided_transaction_ignores_acknowledgement() {
    let mut outcomes = outcomes();
    outcomes.record_aborted_attempt(ID, ATTEMPT, EXPIRES, LogTime(0));
    outcomes.mark_acknowledged(ID);
    outcomes.record_commit(new_commit(true, 0), LogTime(0));
    assert_dropped_after(&mut outcomes, KEPT);
}

#[test]
fn record_outlives_unfinalized_participants() {
    let mut outcomes = committed(false, 2);
    outcomes.remove_expired(LogTime(u64::MAX), 1);
    let open = |outcomes: &Outcomes| -> Vec<ShardId> {
        let all = outcomes.unfinalized(LogTime(0));
        all.flat_map(|one| one.shards).collect()
    };
    assert_eq!(open(&outcomes), [ShardId(1), ShardId(2)]);
    outcomes.mark_finalized(ID, OTHER, ShardId(1));
    assert_eq!(open(&outcomes).len(), 2, "another attempt has no effect");
    outcomes.mark_finalized(ID, ATTEMPT, ShardId(1));
    outcomes.mark_finalized(ID, ATTEMPT, ShardId(1));
    assert_eq!(open(&outcomes), [ShardId(2)]);
    outcomes.mark_finalized(ID, ATTEMPT, ShardId(2));
    assert_eq!(open(&outcomes), []);
    assert_dropped_after(&mut outcomes, EXPIRES);
}

#[test]
fn only_old_commits_are_listed_as_unfinalized() {
    let mut outcomes = outcomes();
    outcomes.record_commit(new_commit(false, 1), LogTime(50));
    assert_eq!(outcomes.unfinalized(LogTime(49)).count(), 0);
    assert_eq!(outcomes.unfinalized(LogTime(50)).count(), 1);
}

/// A late command of the attempt must still find the record.
#[test]
fn late_query_extends_record_expiry() {
    let mut outcomes = committed(false, 0);
    let found = outcomes.decision(ID, Some(OTHER), Some(digest(1)), LogTime(20_000));
    assert!(matches!(found, Ok(Some(HomeDecision::Committed { .. }))));
    let earlier = outcomes.decision(ID, Some(OTHER), None, LogTime(5));
    assert!(matches!(earlier, Ok(Some(HomeDecision::Committed { .. }))));
    assert_dropped_after(&mut outcomes, LogTime(20_000));
}

#[test]
fn reused_id_with_other_body_is_detected() {
    let mut committed = committed(false, 0);
    let other = committed.decision(ID, Some(OTHER), Some(digest(2)), EXPIRES);
    assert_eq!(other, Err(Refusal::IdReused));
    let mut aborted = outcomes();
    aborted.record_abort(ID, Some(digest(1)), false, EXPIRES, LogTime(0));
    let other = aborted.decision(ID, Some(OTHER), Some(digest(2)), EXPIRES);
    assert_eq!(other, Err(Refusal::IdReused));
    let mut by_id = outcomes();
    by_id.record_abort(ID, None, false, EXPIRES, LogTime(0));
    let any = by_id.decision(ID, Some(OTHER), Some(digest(2)), EXPIRES);
    assert_eq!(any, Ok(Some(HomeDecision::Aborted { failed: vec![] })));
}

#[test]
fn undecided_transaction_remembers_aborted_attempts() {
    let mut outcomes = outcomes();
    outcomes.record_aborted_attempt(ID, ATTEMPT, EXPIRES, LogTime(0));
    let mut decided = |attempt| outcomes.decision(ID, attempt, None, EXPIRES);
    assert_eq!(
        decided(Some(ATTEMPT)),
        Ok(Some(HomeDecision::AttemptAborted))
    );
    assert_eq!(decided(Some(OTHER)), Ok(None));
    assert_eq!(decided(None), Ok(None));
    assert_eq!(outcomes.status(ID), Some(TransactionStatus::InProgress));
}

/// Expired attempts cannot commit, so the next abort drops them from the record.
#[test]
fn expired_aborted_attempts_are_dropped() {
    let mut outcomes = outcomes();
    outcomes.record_aborted_attempt(ID, ATTEMPT, EXPIRES, LogTime(0));
    let one = outcomes.bytes();
    outcomes.record_aborted_attempt(ID, OTHER, LogTime(20_000), EXPIRES);
    assert_eq!(
        outcomes.bytes(),
        one + ITEM_BYTES,
        "the attempt is still valid at its expiry"
    );
    let third = AttemptId(72);
    outcomes.record_aborted_attempt(ID, third, LogTime(30_000), later(EXPIRES));
    assert_eq!(
        outcomes.bytes(),
        one + ITEM_BYTES,
        "the expired attempt is dropped"
    );
    assert_dropped_after(&mut outcomes, LogTime(30_000));
}

#[test]
fn record_size_matches_reservation() {
    assert_eq!(record_bytes(0), RECORD_BYTES + ITEM_BYTES);
    assert_eq!(record_bytes(3), RECORD_BYTES + 7 * ITEM_BYTES);
    for participants in [0, 1, 3] {
        let outcomes = committed(true, participants);
        assert_eq!(outcomes.bytes(), record_bytes(usize::from(participants)));
    }
}

#[test]
fn lifetime_determines_the_share_of_the_reserve() {
    let outcomes = committed(true, 0);
    let left = 10_000 - outcomes.bytes();
    for (lifetime, reserve) in [
        (Lifetime::Retained, 0),
        (Lifetime::AbortedById, OUTCOME_RESERVE_BYTES / 4),
        (Lifetime::Short, OUTCOME_RESERVE_BYTES),
    ] {
        assert!(outcomes.has_room(left + reserve, lifetime));
        assert!(!outcomes.has_room(left + reserve + 1, lifetime));
    }
}

#[test]
fn expiry_respects_its_limit() {
    let mut outcomes = outcomes();
    for id in 0..5 {
        outcomes.record_abort(TransactionId(id), None, false, EXPIRES, LogTime(0));
    }
    outcomes.remove_expired(LogTime(u64::MAX), 3);
    assert_eq!(outcomes.bytes(), 2 * RECORD_BYTES);
    assert_eq!(
        outcomes.status(TransactionId(3)),
        Some(TransactionStatus::AbortedById)
    );
    assert_eq!(outcomes.status(TransactionId(2)), None);
}
