//! Plain writes, reads and listings of one shard.

use super::*;

const EPOCH: u64 = 7;
const ATTEMPT: AttemptId = AttemptId(42);

fn key(text: &str) -> Key {
    Key::new(text).expect("legal")
}

fn put_if(name: &str, value: &str, condition: Condition) -> Command {
    Command::Put {
        key: key(name),
        value: Value::try_from(value).expect("legal"),
        condition,
    }
}

fn put(name: &str, value: &str) -> Command {
    put_if(name, value, Condition::default())
}

fn delete(name: &str) -> Command {
    Command::Delete {
        key: key(name),
        condition: Condition::default(),
    }
}

fn version(counter: u64) -> Version {
    Version {
        epoch: EPOCH,
        counter,
    }
}

#[test]
fn fingerprint_depends_on_entries_not_history() {
    let mut one = Shard::new(EPOCH).with_fingerprint();
    let mut other = one.clone();
    for command in [put("a", "1"), put("b", "2"), put("a", "3")] {
        let _ = one.apply(&command);
    }
    for command in [put("b", "2"), put("c", "4"), put("a", "3")] {
        let _ = other.apply(&command);
    }
    assert_ne!(one.fingerprint(), other.fingerprint());
    let _ = (one.apply(&put("d", "")), other.apply(&delete("c")));
    let _ = (one.apply(&delete("d")), other.apply(&put("a", "3")));
    assert_eq!(one.fingerprint(), other.fingerprint());
    let restored = one.clone().with_fingerprint();
    assert_eq!(restored.fingerprint(), one.fingerprint());
    let _ = other.apply(&put("a", "4"));
    let _ = one.apply(&put("a", "3"));
    assert_ne!(one.fingerprint(), other.fingerprint());
    assert_eq!(Shard::new(EPOCH).fingerprint(), None);
}

#[test]
fn versions_are_not_reused_after_delete() {
    let mut shard = Shard::new(EPOCH);
    assert_eq!(shard.apply(&put("a", "1")), Reply::Written(version(1)));
    assert_eq!(shard.apply(&delete("a")), Reply::Deleted);
    assert_eq!(shard.apply(&put("a", "1")), Reply::Written(version(3)));
}

#[test]
fn new_epoch_invalidates_old_versions() {
    let mut shard = Shard::new(EPOCH);
    let _ = shard.apply(&put("a", "1"));
    let mut lacks = shard.clone();
    let lost = shard.apply(&put("a", "2"));
    lacks.begin_epoch(EPOCH + 1);
    let first = Version {
        epoch: EPOCH + 1,
        counter: 1,
    };
    for before in [version(1), version(2)] {
        let failed = lacks.apply(&put_if("a", "3", Condition::version(before)));
        assert_eq!(failed, Reply::ConditionFailed(Some(first)), "{before}");
    }
    let written = lacks.apply(&put_if("a", "3", Condition::version(first)));
    let next = Version {
        counter: 2,
        ..first
    };
    assert_eq!(
        (lost, written),
        (Reply::Written(version(2)), Reply::Written(next))
    );
    let mut snapshot = lacks.begin_snapshot();
    let all = lacks.next_chunk(&mut snapshot, usize::MAX).expect("a part");
    assert_eq!(SnapshotRestorer::default().add(&all), Ok(Some(lacks)));
}

#[test]
fn skipped_versions_keep_present_ones() {
    let mut shard = Shard::new(EPOCH);
    let _ = shard.apply(&put("a", "1"));
    shard.skip_versions(9);
    shard.skip_versions(5);
    let create = put_if("a", "2", Condition::absent());
    let failed = shard.apply(&create);
    assert_eq!(failed, Reply::ConditionFailed(Some(version(1))));
    assert_eq!(shard.apply(&put("a", "2")), Reply::Written(version(10)));
}

#[test]
fn rewriting_same_value_gives_new_version() {
    let mut shard = Shard::new(EPOCH);
    assert_eq!(shard.apply(&put("a", "1")), Reply::Written(version(1)));
    assert_eq!(shard.apply(&put("a", "1")), Reply::Written(version(2)));
}

#[test]
fn failed_condition_returns_version_and_changes_nothing() {
    let mut shard = Shard::new(EPOCH);
    let _ = shard.apply(&put("a", "1"));
    let before = shard.bytes();
    let failed = shard.apply(&put_if("a", "longer", Condition::absent()));
    assert_eq!(failed, Reply::ConditionFailed(Some(version(1))));
    assert_eq!(shard.bytes(), before);
    let failed = shard.apply(&put_if("b", "1", Condition::version(version(1))));
    assert_eq!(failed, Reply::ConditionFailed(None));
    assert_eq!(shard.len(), 1);
}

#[test]
fn exclusive_lock_blocks_reads_and_writes() {
    let mut shard = Shard::new(EPOCH);
    let _ = shard.apply(&put("a", "1"));
    shard.lock(ATTEMPT, &[], &[key("a")]).expect("free");
    assert_eq!(shard.apply(&put("a", "2")), Reply::Locked(ATTEMPT));
    assert_eq!(shard.apply(&delete("a")), Reply::Locked(ATTEMPT));
    assert_eq!(shard.read(&key("a")), ReadReply::Locked(ATTEMPT));
    assert_eq!(
        shard.read(&key("b")),
        ReadReply::Done(None),
        "other keys are free"
    );
    shard.unlock(ATTEMPT);
    assert_eq!(shard.apply(&put("a", "2")), Reply::Written(version(2)));
}

#[test]
fn shared_lock_blocks_writes_not_reads() {
    let mut shard = Shard::new(EPOCH);
    shard.lock(ATTEMPT, &[key("a")], &[]).expect("free");
    assert_eq!(shard.apply(&put("a", "2")), Reply::Locked(ATTEMPT));
    assert_eq!(shard.read(&key("a")), ReadReply::Done(None));
}

#[test]
fn growth_equals_added_bytes() {
    let mut shard = Shard::new(EPOCH);
    let long = "k".repeat(100);
    for command in [put("a", "12345"), put("a", "1234567"), put(&long, "1")] {
        let expected = shard.bytes() + shard.growth(&command);
        let _ = shard.apply(&command);
        assert_eq!(shard.bytes(), expected, "{command:?}");
    }
    assert_eq!(
        shard.growth(&put("a", "1")),
        0,
        "a smaller value takes no more"
    );
    let _ = shard.apply(&delete("a"));
    let _ = shard.apply(&delete(&long));
    assert_eq!(shard.bytes(), 0);
}

#[test]
fn listing_starts_at_prefix_or_after_cursor() {
    let mut shard = Shard::new(EPOCH);
    for name in ["a", "b", "b/", "b/1", "b/2", "b0", "c", ".a"] {
        let _ = shard.apply(&put(name, name));
    }
    let list = |prefix: &str, after: Option<&str>, limit| -> Vec<String> {
        let rows = shard.list(&crate::ListQuery {
            after: after.map(key),
            ..crate::ListQuery::new(prefix, limit)
        });
        rows.into_iter().map(|row| row.key.to_string()).collect()
    };
    assert_eq!(list("b/", None, 10), ["b/", "b/1", "b/2"]);
    assert_eq!(list("b/", None, 2), ["b/", "b/1"]);
    assert_eq!(list("b/", Some("b/1"), 10), ["b/2"]);
    assert_eq!(
        list("b/", Some("b/1x"), 10),
        ["b/2"],
        "the cursor need not exist"
    );
    assert_eq!(
        list("b/", Some("a"), 10),
        ["b/", "b/1", "b/2"],
        "before the prefix"
    );
    assert_eq!(list("b/", Some("c"), 10), [""; 0], "after the prefix");
    assert_eq!(list("", None, 2), [".a", "a"]);
    assert_eq!(list(".", None, 10), [".a"], "a prefix need not be a key");
    assert_eq!(list("x", None, 10), [""; 0]);
}
