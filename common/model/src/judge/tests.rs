//! Each anomaly in a small history, beside a legal history that differs from it in one detail.

mod loading;
mod refusals;
mod search;

use std::time::Duration;

use super::{Copied, Event, History, Moment, Record, Watch, judge};
use crate::{
    api::{
        Call, Change, ChangeKind, Check, Claim, ClaimAction, Committed, Page, Problem, Query,
        Range, Read, Reply, Request, Row, Rows, Session, Snapshot, Transaction, Ttl, WatchRequest,
        WatchStart, Write,
    },
    spec::TOKENS,
};

const KEY: &str = "w/a/1";

fn at(milliseconds: u64) -> Moment {
    Moment {
        time: Duration::from_millis(milliseconds),
        tick: 0,
    }
}

/// The key with a value that is also its version.
fn row(value: &'static str) -> Row {
    Row {
        key: KEY.into(),
        version: Some(value.into()),
        value: Some(value.into()),
        size: Some(value.len()),
        ttl: None,
    }
}

fn copy(complete_until_ms: u64, rows: Vec<Row>) -> Copied {
    Copied {
        name: "the copy",
        complete_until: Duration::from_millis(complete_until_ms),
        read_at: Duration::from_secs(10),
        rows,
        foreign_key: None,
    }
}

fn failure(status: u16, code: &str, reason: &str) -> Reply {
    Reply::Failed(Problem {
        status,
        code: code.into(),
        reason: reason.into(),
        ..Problem::default()
    })
}

fn put(value: &'static str) -> Write {
    Write::Put(KEY.into(), value.into(), None, None)
}

fn expiring_put(seconds: u64) -> Write {
    let is_held = false;
    Write::Put(KEY.into(), "1".into(), Some(Ttl { seconds, is_held }), None)
}

fn of(write: Write) -> Transaction {
    Transaction {
        writes: vec![write],
        ..Transaction::default()
    }
}

fn committed(version: &str) -> Reply {
    Reply::Committed(Committed {
        versions: [(KEY.into(), version.into())].into(),
        ..Committed::default()
    })
}

impl History {
    /// Adds a call that takes 10 ms. A commit with an id gets its receipt.
    fn call(mut self, time: u64, call: Call, mut reply: Reply) -> Self {
        if let (Call::Commit(transaction), Reply::Committed(committed)) = (&call, &mut reply) {
            committed.receipt = transaction.id.as_ref().map(|_| "receipt".into());
        }
        let request = Request { call, token: None };
        self.records.push(Record {
            request,
            reply,
            invoked: at(time),
            completed: at(time + 10),
        });
        self
    }

    fn event(mut self, time: u64, kind: ChangeKind, row: Row) -> Self {
        self.events.push(Event {
            arrived: at(time),
            changes: vec![Change { kind, row }],
        });
        self
    }

    fn removal(self, time: u64, kind: ChangeKind) -> Self {
        self.event(
            time,
            kind,
            Row {
                key: KEY.into(),
                ..Row::default()
            },
        )
    }

    /// Adds a transaction that gives the key `value`, and its event.
    fn commit(self, time: u64, transaction: Transaction, value: &'static str) -> Self {
        self.call(time, Call::Commit(transaction), committed(value))
            .event(time + 11, ChangeKind::Put, row(value))
    }

    fn put(self, time: u64, value: &'static str) -> Self {
        self.commit(time, of(put(value)), value)
    }

    fn read(self, time: u64, snapshot: Option<Snapshot>, value: Option<&'static str>) -> Self {
        let found = Rows {
            rows: Vec::from_iter(value.map(row)),
            ..Rows::default()
        };
        self.call(
            time,
            Call::Read(Query::Values(vec![KEY.into()]), snapshot),
            Reply::Rows(found),
        )
    }
}

fn new() -> History {
    History::default()
}

#[track_caller]
fn assert_tells_apart<T>(history: impl Fn(T) -> History, legal: T, illegal: T, anomaly: &str) {
    assert_eq!(judge(&history(legal)), Ok(()));
    let found = judge(&history(illegal)).expect_err("an anomaly");
    assert!(found.starts_with(anomaly), "{found}");
}

#[test]
fn stale_read_shows_only_committed_values() {
    let history = |(is_cluster, found)| {
        let mut history = new().put(0, "1").put(100, "2").put(300, "3");
        history.environment.is_cluster = is_cluster;
        let found = Rows {
            rows: vec![found],
            ..Rows::default()
        };
        history.call(
            200,
            Call::StaleRead(Query::Values(vec![KEY.into()]), None),
            Reply::Rows(found),
        )
    };
    let prepared = Row {
        value: Some("9".into()),
        ..row("2")
    };
    for illegal in [row("3"), row("9"), prepared] {
        assert_tells_apart(
            history,
            (true, row("1")),
            (true, illegal),
            "a stale read has a value",
        );
    }
    assert_tells_apart(
        history,
        (false, row("2")),
        (false, row("1")),
        "a read has the wrong version",
    );
}

#[test]
fn stale_read_is_no_older_than_its_age() {
    let history = |age_ms, is_transaction: bool| {
        let mut history = new().put(0, "1").put(100, "2");
        if !is_transaction {
            history.records[1].request.call = Call::Write(of(put("2")));
        }
        (
            history.environment.is_cluster,
            history.environment.age_error,
        ) = (true, Some(Duration::ZERO));
        let found = Rows {
            rows: vec![row("1")],
            age: Some(Duration::from_millis(age_ms)),
            ..Rows::default()
        };
        history.call(
            500,
            Call::StaleRead(Query::Values(vec![KEY.into()]), None),
            Reply::Rows(found),
        )
    };
    let of_write = |age_ms| history(age_ms, false);
    assert_tells_apart(of_write, 395, 385, "a stale read is older than its age");
    assert_eq!(judge(&history(385, true)), Ok(()));
}

#[test]
fn copy_is_one_state_with_all_owed_writes() {
    let history = |(until_ms, rows)| {
        let mut history = new().put(0, "1").put(100, "2");
        history.copies.push(copy(until_ms, rows));
        history
    };
    let expiring = Row {
        ttl: Some(9),
        ..row("2")
    };
    for rows in [vec![], vec![row("1")], vec![row("9")], vec![expiring]] {
        assert_tells_apart(
            history,
            (105, vec![row("1")]),
            (115, rows),
            "the copy is no state",
        );
    }
}

#[test]
fn copy_loses_no_more_time_to_live_than_has_passed() {
    let history = |left: Option<u64>| {
        let mut history = new().commit(0, of(expiring_put(60)), "1");
        let with_ttl = |ttl| Row { ttl, ..row("1") };
        let rows = Vec::from_iter(left.map(Some).map(with_ttl));
        history.copies.push(copy(1_000, rows));
        history
    };
    for illegal in [None, Some(47), Some(61)] {
        assert_tells_apart(history, Some(50), illegal, "the copy is no state");
    }
}

#[test]
fn read_is_stale_only_after_the_write_has_ended() {
    let history = |time| new().put(0, "1").put(100, "2").read(time, None, Some("1"));
    assert_tells_apart(history, 105, 115, "a read has the wrong version");
}

#[test]
fn write_has_an_event_unless_its_outcome_is_unknown() {
    let history = |reply| new().call(0, Call::Commit(of(put("1"))), reply);
    assert_tells_apart(history, Reply::Lost, committed("1"), "a write has no event");
}

#[test]
fn event_needs_a_write_that_was_not_refused() {
    let history = |reply| {
        let mut history =
            new()
                .call(0, Call::Commit(of(put("1"))), reply)
                .event(500, ChangeKind::Put, row("1"));
        history.environment.has_faults = true;
        history
    };
    assert_tells_apart(
        history,
        failure(504, "outcome_unknown", ""),
        failure(503, "overloaded", ""),
        "an event has no cause",
    );
}

#[test]
fn commit_needs_its_checks() {
    let checked = |version: &str| Transaction {
        checks: vec![Check::Value(KEY.into(), version.to_owned().into())],
        ..of(put("2"))
    };
    assert_tells_apart(
        |value| new().put(0, "1").commit(100, checked(value), "2"),
        "1",
        "0",
        "the events are in no serial order",
    );
}

#[test]
fn key_expires_neither_early_nor_late() {
    let written = || new().commit(0, of(expiring_put(1)), "1");
    assert_tells_apart(
        |time| written().removal(time, ChangeKind::Expire),
        1_001,
        999,
        "an event has no cause",
    );
    assert_tells_apart(
        |time| written().read(time, None, Some("1")),
        1_005,
        1_015,
        "a read has the wrong time to live",
    );
}

#[test]
fn expired_key_fails_no_condition() {
    let create = Transaction {
        checks: vec![Check::Version(KEY.into(), None)],
        ..of(put("2"))
    };
    let refusal = Problem {
        status: 412,
        code: "precondition_failed".into(),
        failed: vec![(0, Some("1".into()))],
        ..Problem::default()
    };
    let history = |time| {
        let written = new().commit(0, of(expiring_put(1)), "1");
        written.call(
            time,
            Call::Write(create.clone()),
            Reply::Failed(refusal.clone()),
        )
    };
    assert_tells_apart(
        history,
        1_005,
        1_015,
        "a response depends on the expired key",
    );
}

#[test]
fn count_leaves_out_a_due_key_before_its_sweep() {
    for consistent in [Some(false), None] {
        let count = Query::Count {
            range: Range::prefix("w/"),
            consistent,
        };
        let history = |keys| {
            let written = new().commit(0, of(expiring_put(1)), "1");
            let reply = Reply::Count(keys);
            written.call(1_100, Call::Read(count.clone(), None), reply)
        };
        assert_tells_apart(history, 0, 1, "a wrong count");
    }
}

#[test]
fn versions_increase() {
    assert_tells_apart(
        |second| new().put(0, "9").put(100, second),
        "10",
        "8",
        "a version does not increase",
    );
}

#[test]
fn session_ends_in_time_and_stays_ended() {
    let session = Session {
        id: "s".into(),
        owner: None,
    };
    let opened = || new().call(0, Call::OpenSession(1, None), Reply::Session("s".into(), 1));
    let under_it = || {
        of(Write::Put(
            KEY.into(),
            "1".into(),
            None,
            Some(session.clone()),
        ))
    };
    let deleted = |time| {
        opened()
            .commit(100, under_it(), "1")
            .removal(time, ChangeKind::Delete)
    };
    assert_tells_apart(deleted, 1_001, 999, "an event has no cause");
    let closed = |time| {
        let history = opened()
            .commit(time, under_it(), "1")
            .removal(time + 12, ChangeKind::Delete);
        history.call(100, Call::CloseSession(session.clone()), Reply::Done)
    };
    assert_tells_apart(
        closed,
        95,
        115,
        "a transaction commits despite SessionEnded",
    );
}

#[test]
fn snapshot_has_one_moment_until_its_end() {
    let snapshot = Snapshot {
        owner: None,
        id: "s".into(),
        prefix: "w/".into(),
        cursor: String::new(),
    };
    let opened = || {
        let history = new().put(0, "1").put(100, "2");
        history.call(
            105,
            Call::OpenSnapshot("w/".into(), 60),
            Reply::Snapshot("s".into(), String::new()),
        )
    };
    let read =
        |history: History, time, value| history.read(time, Some(snapshot.clone()), Some(value));
    assert_tells_apart(
        |second| read(read(opened(), 200, "1"), 300, second),
        "1",
        "2",
        "a read has the wrong version",
    );
    let ended = |time| {
        read(
            opened().call(200, Call::EndSnapshot(snapshot.clone()), Reply::Done),
            time,
            "2",
        )
    };
    assert_tells_apart(ended, 205, 215, "a snapshot is read after its end");
    let lost = |has_restarts| {
        let call = Call::Read(Query::Values(vec![KEY.into()]), Some(snapshot.clone()));
        let mut history = opened().call(200, call, failure(410, "cursor_expired", "snapshot_lost"));
        history.environment.has_restarts = has_restarts;
        history
    };
    assert_tells_apart(lost, true, false, "a snapshot has ended early");
}

#[test]
fn page_ends_early_only_if_the_run_cuts_pages() {
    let history = |has_short_pages| {
        let page = Page {
            range: Range::prefix("w/"),
            limit: Some(3),
            is_reverse: false,
        };
        let found = Rows {
            rows: vec![row("1")],
            next: Some(KEY.into()),
            ..Rows::default()
        };
        let read = Call::Read(Query::Page(page), None);
        let mut history = new().put(0, "1").call(100, read, Reply::Rows(found));
        history.environment.has_short_pages = has_short_pages;
        history
    };
    assert_tells_apart(history, true, false, "a page has the wrong length");
}

#[test]
fn repeat_has_the_same_outcome() {
    let transaction = Transaction {
        id: Some("t".into()),
        ..of(put("1"))
    };
    let repeated = |reply| {
        new().commit(0, transaction.clone(), "1").call(
            100,
            Call::Commit(transaction.clone()),
            reply,
        )
    };
    assert_tells_apart(
        repeated,
        committed("1"),
        committed("2"),
        "a repeated transaction has other results",
    );
    assert_tells_apart(
        repeated,
        committed("1"),
        failure(409, "conflict", ""),
        "a transaction has two outcomes",
    );
}

#[test]
fn repeat_is_answered_from_its_outcome() {
    let write = Call::Commit(Transaction {
        id: Some("t".into()),
        ..of(Write::SetTtl(KEY.into(), None))
    });
    let absent = || failure(422, "key_not_found", "");
    let repeated = |reply| {
        let mut history = History::default().call(0, write.clone(), absent());
        history.environment.has_small_budgets = true;
        history.call(100, write.clone(), reply)
    };
    for (reply, anomaly) in [
        (failure(409, "conflict", ""), "a repeat has another error"),
        (failure(507, "memory_full", ""), "a repeat is refused"),
        (
            failure(503, "overloaded", "outcomes_full"),
            "a repeat is refused",
        ),
    ] {
        assert_tells_apart(repeated, absent(), reply, anomaly);
    }
}

#[test]
fn watch_has_every_change_since_its_beginning() {
    let history = |values: &[&'static str]| {
        let mut history = new().put(0, "1").put(100, "2").put(200, "3");
        let request = WatchRequest {
            keys: Range::key(KEY),
            start: WatchStart::Now,
            is_full: false,
            token: None,
        };
        let events = values
            .iter()
            .map(|value| {
                vec![Change {
                    kind: ChangeKind::Put,
                    row: row(value),
                }]
            })
            .collect();
        history.watches.push(Watch {
            request,
            invoked: at(50),
            begun: at(60),
            present: Vec::new(),
            events,
        });
        history
    };
    assert_tells_apart(
        history,
        &["2", "3"],
        &["3"],
        "a watch begins at the wrong moment",
    );
    assert_tells_apart(history, &["2", "3"], &["2", "2", "3"], "a watch has a gap");
}

#[test]
fn write_needs_the_right() {
    let history = |name| {
        let mut history = new().put(0, "1");
        history.records[0].request.token = TOKENS.into_iter().find(|token| token.name == name);
        history
    };
    assert_tells_apart(
        history,
        "tenant",
        "reader",
        "a request that must be refused",
    );
}

#[test]
fn write_that_was_turned_away_never_commits() {
    let transaction = Transaction {
        id: Some("t".into()),
        ..of(put("1"))
    };
    let history = |status| {
        let mut history = new()
            .call(
                0,
                Call::Commit(transaction.clone()),
                failure(status, "", ""),
            )
            .event(11, ChangeKind::Put, row("1"))
            .call(100, Call::Status("t".into()), Reply::Outcome(Some(true)));
        history.environment.has_faults = true;
        history
    };
    assert_tells_apart(history, 504, 503, "a transaction is committed without");
}

#[test]
fn event_of_a_cluster_follows_the_write_that_it_has_read() {
    const OTHER: &str = "w/b/1";
    let reader = Transaction {
        reads: vec![Read::Key(KEY.into())],
        ..of(Write::Put(OTHER.into(), "2".into(), None, None))
    };
    let response = Reply::Committed(Committed {
        versions: [(OTHER.into(), "2".into())].into(),
        reads: vec![Rows {
            rows: vec![row("1")],
            ..Rows::default()
        }],
        ..Committed::default()
    });
    let history = |is_swapped| {
        let mut rows = [
            row("1"),
            Row {
                key: OTHER.into(),
                ..row("2")
            },
        ];
        if is_swapped {
            rows.reverse();
        }
        let mut history = new()
            .call(0, Call::Commit(of(put("1"))), committed("1"))
            .call(100, Call::Commit(reader.clone()), response.clone());
        history.environment.is_cluster = true;
        rows.into_iter().fold(history, |history, row| {
            history.event(200, ChangeKind::Put, row)
        })
    };
    assert_tells_apart(history, false, true, "the events are in no serial order");
}

#[test]
fn lost_write_does_not_excuse_a_later_deletion() {
    let all = Page {
        range: Range::prefix("w/"),
        limit: None,
        is_reverse: false,
    };
    let history = |time_of_put| {
        new()
            .call(0, Call::Commit(of(put("0"))), Reply::Lost)
            .put(time_of_put, "1")
            .call(
                200,
                Call::DeleteMany(all.clone()),
                Reply::Deleted(0, 0, None),
            )
            .put(300, "2")
    };
    assert_tells_apart(history, 195, 100, "a wrong count");
}

#[test]
fn key_of_a_session_counts_until_the_session_may_end() {
    let session = Session {
        id: "s".into(),
        owner: None,
    };
    let count = Query::Count {
        range: Range::prefix("w/"),
        consistent: Some(false),
    };
    let history = |time| {
        let write = Write::Put(KEY.into(), "1".into(), None, Some(session.clone()));
        new()
            .call(0, Call::OpenSession(1, None), Reply::Session("s".into(), 1))
            .commit(100, of(write), "1")
            .call(time, Call::Read(count.clone(), None), Reply::Count(0))
    };
    assert_tells_apart(history, 1_100, 200, "a wrong count");
}

#[test]
fn full_watch_invents_no_time_to_live() {
    let history = |ttl| {
        let mut history = new().put(100, "1");
        let change = |kind, ttl| {
            vec![Change {
                kind,
                row: Row { ttl, ..row("1") },
            }]
        };
        let invented = Option::map(ttl, |seconds| change(ChangeKind::Ttl, Some(seconds)));
        history.watches.push(Watch {
            request: WatchRequest {
                keys: Range::prefix("w/"),
                start: WatchStart::Now,
                is_full: true,
                token: None,
            },
            invoked: at(50),
            begun: at(60),
            present: Vec::new(),
            events: [change(ChangeKind::Put, None)]
                .into_iter()
                .chain(invented)
                .collect(),
        });
        history
    };
    assert_tells_apart(history, None, Some(5), "a watch has a time to live without");
}

#[test]
fn deletion_counts_only_keys_that_go() {
    let all = Page {
        range: Range::prefix("w/"),
        limit: None,
        is_reverse: false,
    };
    let history = |has_event| {
        let deletion = Call::DeleteMany(all.clone());
        let history = new()
            .put(0, "1")
            .call(100, deletion, Reply::Deleted(1, 0, None));
        if has_event {
            history.removal(111, ChangeKind::Delete)
        } else {
            history
        }
    };
    assert_tells_apart(history, true, false, "a deletion counts keys that stay");
}

/// Both reads may be before the deadline or after it.
#[test]
fn key_that_a_count_has_missed_stays_gone() {
    let count = Query::Count {
        range: Range::prefix("w/"),
        consistent: None,
    };
    let history = |value| {
        new()
            .commit(0, of(expiring_put(1)), "1")
            .call(991, Call::Read(count.clone(), None), Reply::Count(0))
            .read(1_002, None, value)
            .removal(1_100, ChangeKind::Expire)
    };
    assert_tells_apart(history, None, Some("1"), "a read has a key too many");
}

fn claim() -> Claim {
    Claim {
        prefix: "w/a/".into(),
        id: "0".into(),
        purpose: "mirror".into(),
    }
}

impl History {
    /// Adds a transaction that only takes or ends the claim. It has no event.
    fn change_claim(self, time: u64, action: ClaimAction, reply: Reply) -> Self {
        let transaction = Transaction {
            claim: Some((claim(), action)),
            ..Transaction::default()
        };
        self.call(time, Call::Commit(transaction), reply)
    }

    fn take_claim(self, time: u64) -> Self {
        self.change_claim(
            time,
            ClaimAction::Take,
            Reply::Committed(Committed::default()),
        )
    }
}

#[test]
fn only_its_holder_writes_under_a_claim() {
    let history = |claim| {
        let transaction = Transaction {
            claim,
            ..of(put("1"))
        };
        new().take_claim(0).commit(100, transaction, "1")
    };
    let anomaly = "a transaction commits despite Claim";
    assert_tells_apart(history, Some((claim(), ClaimAction::Use)), None, anomaly);
}

#[test]
fn a_take_with_an_unknown_outcome_explains_a_later_refusal() {
    let history = |taken_at| {
        let refusal = failure(403, "forbidden", "claimed");
        let history = new().change_claim(taken_at, ClaimAction::Take, Reply::Lost);
        history
            .put(100, "1")
            .call(200, Call::Write(of(put("2"))), refusal)
    };
    assert_tells_apart(history, 0, 300, "a transaction is refused although");
}

#[test]
fn a_list_has_each_claim() {
    let history = |listed| {
        new()
            .take_claim(0)
            .call(100, Call::ListClaims, Reply::Claims(listed))
    };
    assert_tells_apart(
        history,
        vec![claim()],
        Vec::new(),
        "a list has the wrong claims",
    );
}
