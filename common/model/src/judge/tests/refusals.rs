//! A refusal or a delay needs a cause.

use std::time::Duration;

use super::{assert_tells_apart, at, failure, new, of, put};
use crate::{
    api::{Call, Query, Reply},
    judge::History,
};

/// A write at `time`, in a run whose faults are over after one second.
fn write_at(time: u64, reply: Reply) -> History {
    let mut history = new().call(time, Call::Commit(of(put("1"))), reply);
    history.environment.has_faults = true;
    history.environment.calm = (Duration::from_secs(1)..Duration::MAX).into();
    history
}

#[test]
fn call_fails_only_before_the_calm() {
    let history = |time| write_at(time, failure(503, "lock_timeout", ""));
    assert_tells_apart(history, 999, 1_000, "a request has failed without a fault");
}

#[test]
fn dead_backup_blocks_writes_for_three_seconds() {
    let history = |time| {
        let mut history = write_at(time, failure(503, "lock_timeout", ""));
        let backup = new().call(0, Call::Read(Query::Backup, None), Reply::Lost);
        history.records.splice(..0, backup.records);
        history.environment.has_restarts = true;
        history
    };
    assert_tells_apart(
        history,
        2_900,
        3_100,
        "a request has failed without a fault",
    );
}

#[test]
fn call_hangs_only_before_the_calm() {
    let history = |time| {
        let mut history = write_at(time, Reply::Lost);
        history.records[0].completed = at(9_000);
        history
    };
    assert_tells_apart(history, 999, 1_000, "a request hangs without a fault");
}

#[test]
fn full_memory_refuses_only_a_write_that_adds_data() {
    let history = |(time, value)| {
        let refusal = failure(507, "memory_full", "");
        let mut history = new()
            .put(0, "1")
            .call(time, Call::Commit(of(put(value))), refusal);
        history.environment.has_small_budgets = true;
        history.environment.memory_lag = Some(Duration::from_millis(200));
        history
    };
    // The shard may not have applied the first put yet.
    for legal in [(500, "22"), (100, "2")] {
        assert_tells_apart(history, legal, (500, "2"), "a write that adds no data");
    }
}
