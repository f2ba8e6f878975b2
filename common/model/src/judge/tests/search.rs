//! The search finds an order although an early choice could lead it into millions of states.

use super::{KEY, at, new, of, row};
use crate::{
    api::{Call, ChangeKind, Committed, Query, Reply, Row, Rows, Ttl, Write},
    judge::{History, judge},
};

fn row_of(key: &str) -> Row {
    Row {
        key: key.into(),
        ..row("1")
    }
}

fn with_put(history: History, time: u64, key: &str) -> History {
    let write = Write::Put(key.into(), "1".into(), None, None);
    let reply = Reply::Committed(Committed {
        versions: [(key.into(), "1".into())].into(),
        ..Committed::default()
    });
    history.call(time, Call::Commit(of(write)), reply).event(
        time + 11,
        ChangeKind::Put,
        row_of(key),
    )
}

/// A cluster with 24 keys, each with a lost write of its time to live. These writes allow 2^24 states.
fn with_lost_writes() -> History {
    let mut history = new();
    history.environment.is_cluster = true;
    for number in 0..24 {
        let key = format!("w/c/{number}");
        let ttl = Some(Ttl {
            seconds: 60,
            is_held: false,
        });
        let call = Call::Commit(of(Write::SetTtl(key.clone(), ttl)));
        history = with_put(history, 40 * number, &key).call(40 * number + 20, call, Reply::Lost);
    }
    history
}

/// The read rules out the order of the last two events.
#[test]
fn lost_writes_do_not_keep_the_search_in_a_dead_end() {
    let (first, second) = ("w/a/1", "w/b/1");
    let query = Query::Values(vec![first.into(), second.into()]);
    let found = Reply::Rows(Rows {
        rows: vec![row_of(second)],
        ..Rows::default()
    });
    let history = with_put(with_put(with_lost_writes(), 2_000, first), 2_001, second);
    let history = history.call(2_002, Call::Read(query, None), found);
    assert_eq!(judge(&history), Ok(()));
}

/// The deletion finds no key at its beginning, but one at its end.
#[test]
fn slow_deletion_is_kept_for_its_event() {
    let deletion = Call::Commit(of(Write::Delete(KEY.into())));
    let mut history =
        with_lost_writes().call(2_000, deletion, Reply::Committed(Committed::default()));
    history.records.last_mut().unwrap().completed = at(9_000);
    for number in 0..200 {
        history = with_put(history, 3_000 + 20 * number, &format!("w/d/{number}"));
    }
    let history = history.put(8_000, "1").removal(9_001, ChangeKind::Delete);
    assert_eq!(judge(&history), Ok(()));
}
