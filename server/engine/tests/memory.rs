//! The memory that a shard reports, on which the server's memory limit is based.

use std::collections::BTreeMap;

use proptest::prelude::*;
use trandb_common::{
    Key, Value,
    limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX},
};
use trandb_engine::{
    AttemptId, Batch, Command, Condition, LogTime, Mutation, Shard, SnapshotRestorer, TimedWrite,
    ViewCommand, ViewStep,
};

/// Upper bound of an entry's overhead beside its key and value.
const BOOKKEEPING_BYTES_MAX: usize = 256;

fn key(length: usize) -> Key {
    Key::new(&"k".repeat(length)).expect("legal")
}

fn put(key: Key, value_bytes: usize) -> Command {
    let value = Value::try_from(vec![0; value_bytes]).expect("legal");
    Command::Put {
        key,
        value,
        condition: Condition::default(),
    }
}

fn bytes_of(key_bytes: usize, value_bytes: usize) -> u64 {
    Shard::new(0).growth(&put(key(key_bytes), value_bytes))
}

#[test]
fn entry_counts_as_the_manual_says() {
    assert_eq!(bytes_of(16, 128), 16 + 128 + 32);
    assert_eq!(bytes_of(100, 155), 100 + 155 + 32);
    assert_eq!(bytes_of(24, 232), 232 + 112);
    assert_eq!(bytes_of(100, 156), 100 + 156 + 128);
}

/// The numbers are those of earlier releases, with which a replica must agree.
#[test]
fn sizes_that_replicas_share_ignore_packing() {
    let writes = [put(key(16), 128), put(key(25), 8)];
    let former_bytes = (112 + 128) + (128 + 25 + 8);
    let batch = Command::Batch(Batch::new(&writes));
    assert_eq!(Shard::growth_max(&batch), former_bytes, "a log stores it");

    let mut shard = Shard::new(0);
    let _ = shard.apply(&batch);
    assert_eq!(shard.bytes() + shard.packing_savings(), former_bytes);

    let (prefix, since) = (String::new(), LogTime(0));
    let open = ViewStep::Open("60".parse().expect("legal"));
    for step in [ViewStep::Lock { prefix, since }, open] {
        let view = ViewCommand {
            view: AttemptId(1),
            step,
            expires: LogTime(9),
            now: since,
        };
        let _ = shard.apply(&Command::View(view.into()));
    }
    let _ = shard.apply(&batch);
    assert_eq!(shard.view_bytes(), former_bytes + 2 * 96);
    assert_eq!(shard.change_log_bytes(), 2 * 256 + (16 + 128) + (25 + 8));
}

/// A restart raises the counter of versions, which a packed entry holds in fewer than 64 bits.
#[test]
fn entries_are_packed_after_a_restart_and_a_restore() {
    let mut shard = Shard::new(0);
    shard.skip_versions(u64::MAX >> 10);
    let _ = shard.apply(&put(key(16), 128));
    let mut cursor = shard.begin_snapshot();
    let chunk = shard.next_chunk(&mut cursor, usize::MAX).expect("a chunk");
    let restored = SnapshotRestorer::default().add(&chunk).expect("valid");
    assert_eq!(restored.expect("complete").bytes(), bytes_of(16, 128));
}

/// The before-image of a packed entry is not packed.
#[test]
fn growth_includes_a_larger_before_image() {
    let mut shard = Shard::new(0);
    let _ = shard.apply(&put(key(16), 128));
    let _snapshot = shard.begin_snapshot();
    let expected = shard.bytes() + shard.growth(&put(key(16), 1));
    let _ = shard.apply(&put(key(16), 1));
    assert_eq!(shard.bytes(), expected);
}

#[test]
fn snapshot_keeps_no_old_values_of_the_keys_that_it_has_read() {
    let mut shard = Shard::new(0);
    let write_all =
        |shard: &mut Shard| (1..=4).for_each(|length| drop(shard.apply(&put(key(length), 1000))));
    write_all(&mut shard);
    let mut cursor = shard.begin_snapshot();
    for unread in (0..4).rev() {
        write_all(&mut shard);
        assert!(shard.next_chunk(&mut cursor, 1000).is_some());
        assert_eq!(shard.growth(&put(key(1), 1000)), 0);
        write_all(&mut shard);
        assert_eq!(shard.bytes(), (4 + unread) * bytes_of(1, 1000));
    }
}

#[test]
fn growth_max_is_the_largest_entry() {
    let value = Value::try_from(vec![0; VALUE_BYTES_MAX]).expect("legal");
    let write = Command::Write(Box::new(TimedWrite {
        mutation: Mutation::put(key(KEY_BYTES_MAX), value, "1".parse().ok()),
        condition: Condition::default(),
        now: LogTime(0),
    }));
    assert_eq!(Shard::new(0).growth(&write), Shard::GROWTH_MAX);
}

#[test]
fn empty_shard_uses_no_memory() {
    let mut shard = Shard::new(0);
    assert_eq!((shard.bytes(), shard.len(), shard.is_empty()), (0, 0, true));
    let _ = shard.apply(&put(key(1), 0));
    assert_eq!((shard.len(), shard.is_empty()), (1, false));
    assert!(shard.bytes() > 0, "an empty value takes memory too");
}

/// The before-image of a changed entry stays in memory until the snapshot ends.
#[test]
fn changes_during_snapshot_count_twice() {
    let delete = Command::Delete {
        key: key(1),
        condition: Condition::default(),
    };
    let mut shard = Shard::new(0);
    let _ = shard.apply(&put(key(1), 1_000));
    let _ = shard.apply(&put(key(2), 1_000));
    let (one, both) = (bytes_of(1, 1_000), shard.bytes());
    let snapshot = shard.begin_snapshot();
    assert_eq!(shard.bytes(), both);
    for (command, growth) in [
        (put(key(1), 1_000), one),
        (put(key(1), 1_000), 0),
        (put(key(2), 1_000), one),
        (put(key(3), 1_000), one),
    ] {
        assert_eq!(shard.growth(&command), growth, "{command:.99?}");
        let before = shard.bytes();
        let _ = shard.apply(&command);
        assert_eq!(shard.bytes(), before + growth, "{command:.99?}");
    }
    let _ = shard.apply(&delete);
    assert_eq!(shard.bytes(), both + 2 * one);
    drop(snapshot);
    shard.end_snapshot();
    assert_eq!(shard.bytes(), 2 * one);
    assert_eq!(shard.growth(&put(key(2), 1_000)), 0);
}

proptest! {
    #[test]
    fn entry_size_has_small_overhead(
        key_bytes in 1..=KEY_BYTES_MAX,
        value_bytes in 0_usize..10_000,
    ) {
        let bytes = usize::try_from(bytes_of(key_bytes, value_bytes)).expect("fits");
        let own = if key_bytes <= 24 { 0 } else { key_bytes };
        prop_assert!(bytes > own + value_bytes);
        prop_assert!(bytes < own + value_bytes + BOOKKEEPING_BYTES_MAX);
    }

    /// The size does not depend on the history.
    #[test]
    fn shard_size_is_sum_of_entries(
        writes in prop::collection::vec((1_usize..40, prop::option::of(0_usize..100)), 0..60),
    ) {
        let mut shard = Shard::new(0);
        let mut model = BTreeMap::new();
        for (length, value_bytes) in writes {
            let command = match value_bytes {
                Some(bytes) => put(key(length), bytes),
                None => Command::Delete { key: key(length), condition: Condition::default() },
            };
            let _ = shard.apply(&command);
            match value_bytes {
                Some(bytes) => model.insert(length, bytes),
                None => model.remove(&length),
            };
            let expected: u64 = model.iter().map(|(key, value)| bytes_of(*key, *value)).sum();
            prop_assert_eq!(shard.bytes(), expected);
        }
    }
}
