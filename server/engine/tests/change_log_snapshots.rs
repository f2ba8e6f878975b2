//! The part of a change log that a snapshot holds.

use std::num::NonZeroU16;

use trandb_common::{Key, Value};
use trandb_engine::{
    Command, Condition, LogTime, Query, QueryReply, Shard, SnapshotRestorer, Stamp,
};

/// A snapshot holds 128 KiB of each change log.
const SHARDS: NonZeroU16 = NonZeroU16::new(64).expect("not 0");

/// A shard that has logged `writes` values of 60,000 bytes, and the end of its log before each write and at last.
fn logged(writes: usize) -> (Shard, Vec<Stamp>) {
    let (expires, now) = (LogTime(1), LogTime(0));
    logged_by(&Command::LogChangesAndDeadlines { expires, now }, writes)
}

fn logged_by(begin: &Command, writes: usize) -> (Shard, Vec<Stamp>) {
    let mut shard = Shard::new(1);
    let _ = shard.apply(begin);
    let mut ends = Vec::from_iter(shard.change_log_end());
    for _ in 0..writes {
        let _ = shard.apply(&Command::Put {
            key: Key::new("k").expect("legal"),
            value: Value::try_from(vec![0; 60_000]).expect("legal"),
            condition: Condition::default(),
        });
        ends.extend(shard.change_log_end());
    }
    (shard, ends)
}

fn copy(shard: &mut Shard, shards: NonZeroU16) -> Shard {
    let mut cursor = shard.begin_bounded_snapshot(shards);
    let chunk = shard.next_chunk(&mut cursor, usize::MAX).expect("a chunk");
    let restored = SnapshotRestorer::default().add(&chunk);
    restored.expect("valid").expect("complete")
}

fn changes(shard: &Shard, after: Stamp) -> QueryReply {
    let bytes = u64::MAX;
    shard.query(&Query::Changes { after, bytes })
}

#[test]
fn short_log_is_kept_whole() {
    let (mut shard, _) = logged(2);
    assert_eq!(copy(&mut shard, SHARDS), shard);
}

#[test]
fn cursor_gets_all_later_changes_or_expires() {
    for (shards, kept) in [(SHARDS, 2), (NonZeroU16::MAX, 0)] {
        let (mut shard, ends) = logged(10);
        let copy = copy(&mut shard, shards);
        let (dropped, valid) = ends.split_at(10 - kept);
        for &after in dropped {
            assert_eq!(changes(&copy, after), QueryReply::CursorExpired);
            assert_ne!(changes(&shard, after), QueryReply::CursorExpired);
        }
        for &after in valid {
            assert_eq!(changes(&copy, after), changes(&shard, after));
        }
    }
}

#[test]
fn full_log_stays_full_without_its_oldest_changes() {
    let keep_full = Command::LogFullChanges {
        expires: LogTime(1),
        now: LogTime(0),
    };
    let (mut shard, _) = logged_by(&keep_full, 10);
    let mut copy = copy(&mut shard, SHARDS);
    assert_eq!(copy.apply(&keep_full), shard.apply(&keep_full));
}
