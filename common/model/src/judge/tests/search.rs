//! The search finds an order although many writes have unknown outcomes.

use super::{new, of, row};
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

/// The read rules out the order of the last two events. The lost writes allow 2^24 states behind that dead end.
#[test]
fn lost_writes_do_not_keep_the_search_in_a_dead_end() {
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
    let (first, second) = ("w/a/1", "w/b/1");
    let query = Query::Values(vec![first.into(), second.into()]);
    let found = Reply::Rows(Rows {
        rows: vec![row_of(second)],
        ..Rows::default()
    });
    history = with_put(with_put(history, 2_000, first), 2_001, second);
    history = history.call(2_002, Call::Read(query, None), found);
    assert_eq!(judge(&history), Ok(()));
}
