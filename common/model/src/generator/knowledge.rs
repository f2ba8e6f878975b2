//! The facts learned from the replies of a run. Later calls build on them.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::api::{
    Call, Check, Claim, ClaimAction, Id, Key, Reply, Request, Rows, Session, Snapshot, Version,
};

/// The facts that the clients of a run have learned. Any fact may be outdated.
#[derive(Debug, Default)]
pub(super) struct Knowledge {
    /// The version that each key was last seen with.
    pub(super) versions: BTreeMap<Key, Version>,
    pub(super) values: BTreeMap<Key, Bytes>,
    /// For each page, the check that it is unchanged.
    pub(super) pages: Vec<Check>,
    /// The `next` of the last page that had one.
    pub(super) next: Option<Key>,
    pub(super) sessions: Vec<Session>,
    pub(super) snapshots: Vec<Snapshot>,
    /// The claims that were last seen to exist.
    pub(super) claims: Vec<Claim>,
    /// The requests with an id that was not acknowledged.
    pub(super) sent: Vec<Sent>,
    /// The ids that were acknowledged.
    pub(super) acknowledged: Vec<Id>,
}

/// A request with an id.
#[derive(Debug)]
pub(super) struct Sent {
    pub(super) request: Request,
    pub(super) is_committed: bool,
    pub(super) receipt: Option<String>,
    /// Whether any other request has named its id, or will. Such an id must not be acknowledged.
    pub(super) is_named_again: bool,
}

impl Knowledge {
    pub(super) fn note_request(&mut self, request: &Request) {
        let id = match &request.call {
            Call::Status(id) | Call::Abort(id) => Some(id),
            Call::ReuseId(transaction) => transaction.id.as_ref(),
            call => call.id(),
        };
        match self
            .sent
            .iter_mut()
            .find(|sent| sent.request.call.id() == id)
        {
            Some(sent) => sent.is_named_again = true,
            None if request.call.id().is_some() => {
                self.sent.push(Sent {
                    request: request.clone(),
                    is_committed: false,
                    receipt: None,
                    is_named_again: false,
                });
            }
            None => {}
        }
    }

    pub(super) fn note_reply(&mut self, request: &Request, reply: &Reply) {
        if let Some(sent) = self.sent.iter_mut().find(|sent| sent.request == *request) {
            if let Reply::Committed(committed) = reply {
                sent.is_committed = true;
                sent.receipt.clone_from(&committed.receipt);
            }
            sent.is_named_again |= reply.is_undecided();
        }
        match (&request.call, reply) {
            (call, Reply::Rows(found)) => {
                self.note_rows(found);
                let held = found.snapshot.clone().zip(call.hold());
                self.snapshots
                    .extend(held.map(|(id, (prefix, _))| Snapshot {
                        id,
                        prefix: prefix.to_owned(),
                        cursor: String::new(),
                        owner: request.token,
                    }));
            }
            (_, Reply::Claims(claims)) => self.claims.clone_from(claims),
            (call, Reply::Committed(committed)) => {
                if let Some((claim, action)) = call.transaction().and_then(|it| it.claim.clone()) {
                    self.claims.retain(|known| *known != claim);
                    self.claims
                        .extend((action != ClaimAction::End).then_some(claim));
                }
                committed
                    .reads
                    .iter()
                    .for_each(|found| self.note_rows(found));
                self.versions.extend(committed.versions.clone());
            }
            (Call::OpenSession(..), Reply::Session(id, _)) => self.sessions.push(Session {
                id: id.clone(),
                owner: request.token,
            }),
            (Call::OpenSnapshot(prefix, _), Reply::Snapshot(id, cursor)) => {
                self.snapshots.push(Snapshot {
                    id: id.clone(),
                    prefix: prefix.clone(),
                    cursor: cursor.clone(),
                    owner: request.token,
                });
            }
            _ => {}
        }
    }

    /// Forgets the sessions of a transaction that has found one of them ended.
    pub(super) fn forget_ended_sessions(&mut self, call: &Call, reply: &Reply) {
        if reply.reason() == Some("session_ended")
            && let Some(transaction) = call.transaction()
        {
            self.sessions
                .retain(|known| transaction.sessions().all(|it| it.id != known.id));
        }
    }

    fn note_rows(&mut self, found: &Rows) {
        let versions = found
            .rows
            .iter()
            .filter_map(|row| Some((row.key.clone(), row.version.clone()?)));
        let mut content: Vec<_> = versions.collect();
        content.sort();
        self.versions.extend(content.clone());
        self.values.extend(
            found
                .rows
                .iter()
                .filter_map(|row| Some((row.key.clone(), row.value.clone()?))),
        );
        self.next = found.next.clone().or(self.next.take());
        if let Some((range, version)) = found.covered.clone() {
            self.pages.push(Check::Unchanged(range, version, content));
        }
    }
}
