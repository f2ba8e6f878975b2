//! The reads during a restore.

use super::{KEY, assert_tells_apart, claim, failure, new};
use crate::{
    api::{Call, Claim, ClaimAction, Committed, Query, Reply, Transaction},
    judge::History,
};

/// A read that gets `reply`, after transactions with these `actions` on the claim of a restore.
fn read_after(actions: &[ClaimAction], reply: Reply) -> History {
    let purpose = "restore".into();
    let claim = Claim { purpose, ..claim() };
    let history = (0..).zip(actions).fold(new(), |history, (index, action)| {
        let change = Call::Commit(Transaction {
            claim: Some((claim.clone(), *action)),
            ..Transaction::default()
        });
        history.call(100 * index, change, Reply::Committed(Committed::default()))
    });
    history.call(500, Call::Read(Query::Get(KEY.into(), None), None), reply)
}

const HELD: &[ClaimAction] = &[ClaimAction::Take];
const ENDED: &[ClaimAction] = &[ClaimAction::Take, ClaimAction::End];

#[test]
fn no_read_is_served_during_a_restore() {
    let history = |actions| read_after(actions, failure(404, "key_not_found", ""));
    assert_tells_apart(history, ENDED, HELD, "a read is served during a restore");
}

#[test]
fn no_read_is_refused_after_a_restore() {
    let history = |actions| read_after(actions, failure(503, "not_ready", "loading"));
    assert_tells_apart(history, HELD, ENDED, "a read is refused although");
}
