//! Marks: keys that the operator writes once, on any side of a deployment. Their later whereabouts show a deleted
//! write, and sides that have mixed.

use bytes::Bytes;
use http::Response;
use tokio::sync::oneshot::{self, error::TryRecvError};
use trandb_client::TransportError;
use trandb_model::api::{Call, Reply};

/// The marks of a run, in the order of their requests.
#[derive(Default)]
pub(super) struct Marks(pub(super) Vec<Mark>);

pub(super) struct Mark {
    pub(super) key: String,
    /// Whether it was sent to a node that is apart.
    pub(super) is_apart: bool,
    pub(super) write: Exchange,
}

/// A request to a process, and its reply.
pub(super) struct Exchange {
    pub(super) call: Call,
    pub(super) response: Option<oneshot::Receiver<Result<Response<Bytes>, TransportError>>>,
    pub(super) reply: Option<Reply>,
}

impl Exchange {
    /// Takes the response, if it has arrived. Returns whether it may still arrive.
    pub(super) fn is_pending(&mut self) -> bool {
        match self.response.as_mut().map(oneshot::Receiver::try_recv) {
            Some(Err(TryRecvError::Empty)) => return true,
            Some(Ok(Ok(response))) => self.reply = Some(self.call.decode(&response)),
            _ => {}
        }
        self.response = None;
        false
    }

    /// Whether the key exists, if the node has served the request.
    pub(super) fn finds_key(&mut self) -> Option<bool> {
        self.is_pending();
        match self.reply.as_ref()? {
            Reply::Committed(_) => Some(true),
            Reply::Rows(found) => Some(found.rows.iter().any(|row| row.version.is_some())),
            reply => (reply.code()? == "key_not_found").then_some(false),
        }
    }
}

impl Marks {
    /// The number of the next mark.
    pub(super) fn next(&self) -> usize {
        self.0.len()
    }
}
