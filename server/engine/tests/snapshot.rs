//! Snapshots of a shard: they are complete, equal for equal shards, and refuse any other data.

use std::time::Duration;

use proptest::prelude::*;
use trandb_common::{Key, TransactionId, Ttl, Value};
use trandb_engine::{
    AttemptId, Check, Command, Commit, Condition, Decision, Digest, Finalize, Forget,
    InvalidSnapshot, LogTime, Mutation, PartVersions, Prepare, Refusal, Reply, Resolve,
    ResolveScope, Shard, ShardId, SnapshotRestorer, TimedWrite, TransactionOps,
};

const EPOCH: u64 = 3;
const NOW: LogTime = LogTime(1_000);
const EXPIRES: LogTime = LogTime(60_000);
const HERE: ShardId = ShardId(0);
const THERE: ShardId = ShardId(1);

/// The first bytes of every chunk.
const MAGIC: &[u8] = b"trandb shard 2";

fn key(text: &str) -> Key {
    Key::new(text).expect("legal")
}

fn put(name: &str, value: &str) -> Command {
    Command::Put {
        key: key(name),
        value: Value::try_from(value).expect("legal"),
        condition: Condition::default(),
    }
}

fn part(checks: &[&str], reads: &[&str], writes: &[&str]) -> TransactionOps {
    let check = |name: &&str| Check {
        key: key(name),
        version: None,
    };
    let write = |name: &&str| Mutation::Put {
        key: key(name),
        value: Value::try_from("of a transaction").expect("legal"),
    };
    TransactionOps {
        checks: checks.iter().map(check).collect(),
        reads: reads.iter().map(|name| key(name)).collect(),
        writes: writes.iter().map(write).collect(),
    }
}

fn prepare(id: u128, part: TransactionOps) -> Command {
    Command::Prepare(Box::new(Prepare {
        transaction: TransactionId(id),
        attempt: AttemptId(id),
        home: THERE,
        expires: EXPIRES,
        now: NOW,
        part: part.into(),
    }))
}

fn finalize(id: u128) -> Command {
    Command::Finalize(Finalize {
        attempt: AttemptId(id),
        decision: Decision::Commit,
        expires: EXPIRES,
        now: NOW,
    })
}

fn commit(id: u128, participants: &[ShardId], checks: &[&str]) -> Command {
    let versions = |shard: &ShardId| PartVersions {
        shard: *shard,
        first_version: trandb_common::Version {
            epoch: EPOCH,
            counter: 9,
        },
    };
    Command::Commit(Box::new(Commit {
        transaction: TransactionId(id),
        retain_outcome: true,
        digest: Digest([7; 32]),
        attempt: AttemptId(id),
        home: HERE,
        expires: EXPIRES,
        now: NOW,
        part: part(checks, &[], &["committed"]).into(),
        participants: participants.iter().map(versions).collect(),
        read_bytes: 0,
    }))
}

fn resolve(id: u128, scope: ResolveScope) -> Command {
    Command::Resolve(Resolve {
        transaction: TransactionId(id),
        digest: None,
        scope,
        now: NOW,
    })
}

fn resolve_attempt(id: u128) -> Command {
    let scope = ResolveScope::Attempt {
        attempt: AttemptId(id),
        expires: EXPIRES,
    };
    resolve(id, scope)
}

/// A shard with every kind of content.
fn full() -> Shard {
    let mut shard = Shard::with_outcome_budget(EPOCH, 100_000);
    let commands = [
        put("a", "1"),
        put("a key longer than 24 bytes", ""),
        put("deleted", "x"),
        Command::Delete {
            key: key("deleted"),
            condition: Condition::default(),
        },
        prepare(1, part(&["absent"], &["a"], &["written"])),
        prepare(2, part(&["absent"], &["a"], &[])),
        prepare(3, part(&[], &[], &["finalized"])),
        finalize(3),
        commit(4, &[THERE], &[]),
        commit(5, &[], &[]),
        commit(6, &[], &["committed"]),
        resolve_attempt(7),
        resolve(
            8,
            ResolveScope::Transaction {
                retain_outcome: true,
                expires: EXPIRES,
                checks: Vec::new(),
            },
        ),
    ];
    for command in &commands {
        let _ = shard.apply(command);
    }
    shard
}

/// The shard's snapshot in chunks of about `bytes`.
fn chunks(shard: &Shard, bytes: usize) -> Vec<Vec<u8>> {
    let mut shard = shard.clone();
    let mut snapshot = shard.begin_snapshot();
    std::iter::from_fn(|| shard.next_chunk(&mut snapshot, bytes)).collect()
}

/// The shard's snapshot in one chunk.
fn whole(shard: &Shard) -> Vec<u8> {
    chunks(shard, usize::MAX).concat()
}

/// Restores a shard from `chunks`. Returns `None` if more chunks are missing.
fn restore<P: AsRef<[u8]>>(chunks: &[P]) -> Result<Option<Shard>, InvalidSnapshot> {
    let mut restoring = SnapshotRestorer::default();
    for (number, chunk) in (1..).zip(chunks) {
        if let Some(shard) = restoring.add(chunk.as_ref())? {
            assert_eq!(number, chunks.len(), "a chunk after the last one");
            return Ok(Some(shard));
        }
    }
    Ok(None)
}

fn restored(shard: &Shard) -> Shard {
    let restored = restore(&[whole(shard)]).expect("a snapshot");
    restored.expect("a complete snapshot")
}

/// A chunk with changed items and the correct checksum.
fn forged(chunk: &[u8], change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = chunk[..chunk.len() - 8].to_vec();
    change(&mut bytes);
    let checksum = twox_hash::XxHash3_64::oneshot(&bytes[MAGIC.len()..]);
    bytes.extend(checksum.to_le_bytes());
    bytes
}

#[test]
fn empty_shard_round_trips() {
    let shard = Shard::with_outcome_budget(EPOCH, 1);
    assert_eq!(restored(&shard), shard);
}

#[test]
fn full_shard_round_trips() {
    let shard = full();
    assert_eq!(shard.prepared_count(), 2);
    assert_eq!(restored(&shard), shard);
    assert_eq!(restored(&shard).bytes(), shard.bytes());
}

/// Checks by behaviour what `==` might overlook.
#[test]
fn restored_shard_keeps_locks_and_outcomes() {
    let mut shard = restored(&full());
    let holder = AttemptId(1);
    assert_eq!(shard.apply(&put("written", "2")), Reply::Locked(holder));
    assert_eq!(shard.apply(&put("a", "2")), Reply::Locked(holder));
    let again = prepare(3, part(&[], &[], &["finalized"]));
    let refused = Reply::Refused(Refusal::AlreadyFinalized);
    assert_eq!(shard.apply(&again), refused);
    let same = full().apply(&commit(4, &[THERE], &[]));
    assert_eq!(shard.apply(&commit(4, &[THERE], &[])), same);
    assert_eq!(shard.clock(), NOW);
    let _ = shard.apply(&finalize(1));
    assert_eq!(shard.apply(&put("a", "2")), Reply::Locked(AttemptId(2)));
    let _ = shard.apply(&finalize(2));
    assert!(shard.is_unlocked());
}

/// Indexes by expiry and sums of bytes are derived again, and everything still expires on time.
#[test]
fn restored_shard_expires_records_identically() {
    let (mut shard, mut other) = (full(), restored(&full()));
    for now in [EXPIRES.0, EXPIRES.0 + 1, 700_000, 2_000_000] {
        let tick = Command::Forget(Forget {
            finalized: Vec::new(),
            acknowledged: Vec::new(),
            now: LogTime(now),
        });
        assert_eq!(other.apply(&tick), shard.apply(&tick));
        assert_eq!(other, shard, "at {now}");
        assert_eq!(other.bytes(), shard.bytes(), "at {now}");
    }
}

#[test]
fn equal_shards_have_equal_snapshots() {
    let mut one = Shard::new(EPOCH);
    let mut other = Shard::new(EPOCH);
    for name in ["a", "b", "c"] {
        let _ = one.apply(&put(name, "1"));
    }
    // The same entries with the same counters, but stored in another order.
    let commands = [put("a", "1"), put("b", "1"), put("c", "1")];
    let mut before = Shard::new(EPOCH);
    for command in &commands {
        let _ = before.apply(command);
    }
    other.clone_from(&restored(&before));
    assert_eq!(one, other);
    assert_eq!(chunks(&one, 1), chunks(&other, 1));
    assert_eq!(one.digest(), other.digest());
}

#[test]
fn different_shards_have_different_digests() {
    let full = full();
    let differ = |command: &Command| {
        let mut other = full.clone();
        let _ = other.apply(command);
        assert_ne!(other, full, "{command:?}");
        assert_ne!(other.digest(), full.digest(), "{command:?}");
    };
    differ(&put("b", ""));
    differ(&finalize(1));
    differ(&finalize(9));
    differ(&resolve_attempt(9));
    differ(&Command::Forget(Forget {
        finalized: Vec::new(),
        acknowledged: vec![TransactionId(5)],
        now: NOW,
    }));
    differ(&Command::Forget(Forget {
        finalized: Vec::new(),
        acknowledged: Vec::new(),
        now: LogTime(NOW.0 + 1),
    }));
    let epoch = Shard::new(EPOCH + 1).digest();
    assert_ne!(epoch, Shard::new(EPOCH).digest());
    let budget = Shard::with_outcome_budget(EPOCH, 1).digest();
    assert_ne!(budget, Shard::new(EPOCH).digest());
}

#[test]
fn part_size_does_not_affect_restore() {
    let full = full();
    for bytes in [1, 100, 500, usize::MAX] {
        let chunks = chunks(&full, bytes);
        let (_, before) = chunks.split_last().expect("at least one");
        assert!(before.iter().all(|chunk| chunk.len() >= bytes), "{bytes}");
        assert_eq!(restore(&chunks), Ok(Some(full.clone())), "{bytes}");
        assert_eq!(
            restore(before),
            Ok(None),
            "{bytes}: the last chunk is missing"
        );
    }
    // One item per chunk.
    let items = chunks(&full, 1);
    assert!(items.len() > 12, "{}", items.len());
    let long = |chunk: &Vec<u8>| chunk.len() > 300;
    assert!(!items.iter().any(long), "{items:?}");
}

/// Covers writes at every point of the snapshot, to entries before and after it.
#[test]
fn snapshot_excludes_later_writes() {
    let changes = [
        put("committed", "another"),
        Command::Delete {
            key: key("a key longer than 24 bytes"),
            condition: Condition::default(),
        },
        put("0", "first key"),
        put("z", "last key"),
        finalize(1),
        commit(9, &[], &[]),
        Command::Forget(Forget {
            finalized: Vec::new(),
            acknowledged: Vec::new(),
            now: LogTime(2_000_000),
        }),
    ];
    let count = chunks(&full(), 1).len();
    for before in 0..count {
        let mut shard = full();
        let mut snapshot = shard.begin_snapshot();
        let mut sent = Vec::new();
        let mut next = |shard: &mut Shard| shard.next_chunk(&mut snapshot, 1);
        sent.extend((0..before).map_while(|_| next(&mut shard)));
        for change in &changes {
            let _ = shard.apply(change);
            sent.extend(next(&mut shard));
        }
        sent.extend(std::iter::from_fn(|| next(&mut shard)));
        assert_eq!(restore(&sent), Ok(Some(full())), "after {before} chunks");
        assert_ne!(shard, full());
    }
}

#[test]
fn new_snapshot_ends_the_previous_one() {
    let mut shard = full();
    let mut first = shard.begin_snapshot();
    assert!(shard.next_chunk(&mut first, 1).is_some());
    let mut second = shard.begin_snapshot();
    assert_eq!(shard.next_chunk(&mut first, 1), None);
    assert!(shard.next_chunk(&mut second, 1).is_some());
}

#[test]
fn swapped_or_missing_parts_are_refused() {
    let chunks = chunks(&full(), 1);
    for number in 1..chunks.len() {
        let mut exchanged = chunks.clone();
        exchanged.swap(number - 1, number);
        assert_eq!(
            restore(&exchanged),
            Err(InvalidSnapshot::Damaged),
            "{number}"
        );
        let mut left_out = chunks.clone();
        left_out.remove(number - 1);
        assert_eq!(
            restore(&left_out),
            Err(InvalidSnapshot::Damaged),
            "{number}"
        );
    }
}

#[test]
fn truncated_or_damaged_snapshot_is_refused() {
    let snapshot = whole(&full());
    for length in 0..snapshot.len() {
        assert!(restore(&[&snapshot[..length]]).is_err(), "{length}");
    }
    for index in 0..snapshot.len() {
        let mut damaged = snapshot.clone();
        damaged[index] ^= 0x10;
        assert!(restore(&[damaged]).is_err(), "byte {index}");
    }
    let mut longer = snapshot;
    longer.push(0);
    assert_eq!(restore(&[longer]), Err(InvalidSnapshot::Damaged));
}

#[test]
fn malformed_items_are_refused_despite_checksum() {
    let snapshot = whole(&full());
    let same = forged(&snapshot, |_| {});
    assert_eq!(same, snapshot, "the test computes the checksum correctly");
    let longer = forged(&snapshot, |bytes| bytes.push(0));
    let malformed = |items| Err(InvalidSnapshot::Malformed { items });
    assert_eq!(restore(&[longer]), malformed("last bytes"));
    // The counter, the second number of the head, now says that no version was assigned.
    let versions = forged(&snapshot, |bytes| bytes[MAGIC.len() + 2] = 0);
    assert_eq!(restore(&[versions]), malformed("entries"));
    for length in MAGIC.len()..snapshot.len() - 8 {
        let short = forged(&snapshot, |bytes| bytes.truncate(length));
        // Complete items form a valid chunk that others may follow.
        let restored = restore(&[short]);
        let refused = matches!(restored, Err(InvalidSnapshot::Malformed { .. }));
        assert!(refused || restored == Ok(None), "{length}");
    }
}

#[test]
fn duplicate_items_are_refused() {
    let chunks = chunks(&full(), 1);
    let items = |chunk: &Vec<u8>| chunk[MAGIC.len()..chunk.len() - 8].to_vec();
    let (last, first) = chunks.split_last().expect("some");
    let mut refused = 0;
    for duplicate in first {
        let all = first.iter().flat_map(|chunk| {
            let times = if chunk == duplicate { 2 } else { 1 };
            items(chunk).repeat(times)
        });
        let all: Vec<u8> = MAGIC
            .iter()
            .copied()
            .chain(all)
            .chain(items(last))
            .collect();
        let all = forged(&[all, vec![0; 8]].concat(), |_| {});
        match restore(&[all]) {
            // A duplicate lock is harmless.
            Ok(restored) => assert_eq!(restored, Some(full())),
            Err(InvalidSnapshot::Malformed { .. }) => refused += 1,
            Err(other) => panic!("{other}"),
        }
    }
    assert!(refused > 8, "{refused}");
}

#[test]
fn duplicate_keys_are_refused() {
    let mut shard = Shard::with_outcome_budget(EPOCH, 1);
    for name in ["key a", "key b"] {
        let _ = shard.apply(&put(name, "1"));
    }
    let duplicate = forged(&whole(&shard), |bytes| {
        let place = bytes.windows(5).position(|word| word == b"key b");
        bytes[place.expect("found") + 4] = b'a';
    });
    let malformed = InvalidSnapshot::Malformed { items: "entries" };
    assert_eq!(restore(&[duplicate]), Err(malformed));
}

#[test]
fn other_format_version_is_refused() {
    let mut snapshot = whole(&full());
    snapshot[MAGIC.len() - 1] = b'1';
    assert_eq!(restore(&[snapshot]), Err(InvalidSnapshot::UnknownFormat));
    assert_eq!(restore(&[b""]), Err(InvalidSnapshot::UnknownFormat));
}

proptest! {
    /// Restoring never panics, and whatever is accepted round-trips.
    #[test]
    fn forged_snapshot_is_refused_or_valid(
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..8),
    ) {
        let bytes = forged(&whole(&full()), |bytes| {
            for (index, byte) in &changes {
                let index = MAGIC.len() + index.index(bytes.len() - MAGIC.len());
                bytes[index] = *byte;
            }
        });
        if let Ok(Some(shard)) = restore(&[bytes]) {
            prop_assert_eq!(restored(&shard), shard);
        }
    }
}

fn retime(name: &str, seconds: Option<u64>) -> Command {
    let ttl = seconds.map(|seconds| Ttl::rounded_up(Duration::from_secs(seconds)));
    Command::Write(Box::new(TimedWrite {
        mutation: Mutation::SetTtl {
            key: key(name),
            ttl,
        },
        condition: Condition::default(),
        now: NOW,
    }))
}

#[test]
fn new_time_to_live_keeps_no_copy_of_the_value() {
    let delete = Command::Delete {
        key: key("a"),
        condition: Condition::default(),
    };
    let changes = [
        retime("a", Some(5)),
        retime("a", None),
        put("a", "new"),
        delete,
    ];
    for order in 0..changes.len().pow(3) {
        let mut shard = Shard::new(EPOCH);
        let _ = shard.apply(&put("a", &"v".repeat(10_000)));
        let _ = shard.apply(&retime("a", Some(9)));
        let (before, mut snapshot) = (whole(&shard), shard.begin_snapshot());
        let mut has_lost_value = false;
        for number in [order % 4, order / 4 % 4, order / 16] {
            let _ = shard.apply(&changes[number]);
            has_lost_value |= number >= 2;
            assert_eq!(shard.snapshot_bytes() > 10_000, has_lost_value, "{order}");
        }
        assert_eq!(shard.next_chunk(&mut snapshot, usize::MAX), Some(before));
        assert_eq!(shard.snapshot_bytes(), 0, "{order}");
    }
}
