//! The queue that carries requests to the [gatekeeper](super::gatekeeper).

use std::time::Duration;

use tokio::{
    sync::{
        mpsc::{self, error::TrySendError},
        oneshot,
    },
    time::Instant,
};
use trandb_common::Key;
use trandb_engine::{Decisions, GateRequest, ShardId};
use trandb_trace::{Instrument as _, Stage};

use crate::limits::GATE_QUEUE_MAX;
use crate::node::messages::{
    request_error::{RequestError, RouteError},
    shard_response::RouteResult,
};

/// The queue of the gatekeeper.
pub(crate) struct GateQueue(mpsc::Sender<Arrival>);

/// A request on its way to a gate.
pub(crate) struct Arrival {
    pub(crate) shard: ShardId,
    pub(crate) request: GateRequest,
    pub(crate) wait: Duration,
    pub(crate) sender: Sender,
}

/// The receiver of a request's result. A command has a deadline.
pub(crate) enum Sender {
    Command(oneshot::Sender<RouteResult>, Instant),
    Read(oneshot::Sender<Decisions>),
}

impl GateQueue {
    /// Creates the queue, and the gatekeeper's end of it.
    pub(crate) fn channel() -> (Self, mpsc::Receiver<Arrival>) {
        let (sender, arrivals) = mpsc::channel(GATE_QUEUE_MAX);
        (Self(sender), arrivals)
    }

    /// Proposes the command of `request` when it is its turn.
    pub(crate) async fn execute(
        &self,
        shard: ShardId,
        request: GateRequest,
        wait: Duration,
        deadline: Instant,
    ) -> RouteResult {
        let (responder, response) = oneshot::channel();
        let arrival = Arrival {
            shard,
            request,
            wait,
            sender: Sender::Command(responder, deadline),
        };
        self.0.try_send(arrival).map_err(|error| match error {
            TrySendError::Full(_) => RouteError::Failed(RequestError::Overloaded),
            TrySendError::Closed(_) => RouteError::NotLeader(None),
        })?;
        let lost = RouteError::Failed(RequestError::Unknown);
        response
            .in_span(Stage::Consensus)
            .await
            .unwrap_or(Err(lost))
    }

    /// Returns the decisions that the gate knows about the holders of `keys`. It waits for them at most `wait`.
    pub(crate) async fn decisions(
        &self,
        shard: ShardId,
        keys: Vec<Key>,
        wait: Duration,
    ) -> Decisions {
        let (responder, response) = oneshot::channel();
        // A refused read gets no decisions.
        let _ = self.0.try_send(Arrival {
            shard,
            request: GateRequest::Read(keys),
            wait,
            sender: Sender::Read(responder),
        });
        response.await.unwrap_or_default()
    }
}
