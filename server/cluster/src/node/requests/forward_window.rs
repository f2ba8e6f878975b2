//! Flow control for the large commands that a node forwards to a leader.
//!
//! A leader needs milliseconds to decode and log a large command. Dozens of such commands at once would delay its
//! heartbeats until the followers elect another leader. So the commands wait at the node that has received them.

use tokio::{
    sync::Semaphore,
    time::{Instant, timeout_at},
};
use trandb_database::shared_by_key::SharedByKey;
use trandb_engine::ShardId;
use trandb_trace::{Instrument as _, Stage};

use crate::{
    ids::NodeId,
    limits::FORWARD_WINDOW_BYTES,
    node::messages::{
        request_error::{RequestError, RouteError},
        shard_response::RouteResult,
    },
};

/// A window for each leader and shard, so that a leader or shard that hangs blocks no other.
#[derive(Default)]
pub(crate) struct ForwardWindows(SharedByKey<(NodeId, ShardId), Semaphore>);

impl ForwardWindows {
    /// Runs `forward` once the window has room for `bytes`. A command that exceeds the window is forwarded alone.
    pub(crate) async fn run(
        &self,
        to: (NodeId, ShardId),
        bytes: usize,
        deadline: Instant,
        forward: impl Future<Output = RouteResult>,
    ) -> RouteResult {
        let window = self.0.get(to, || Semaphore::new(FORWARD_WINDOW_BYTES));
        let bytes = u32::try_from(bytes.min(FORWARD_WINDOW_BYTES)).expect("a small window");
        // A command that is sent just before its deadline would end with an unknown outcome.
        let reserve = deadline.saturating_duration_since(Instant::now()) / 4;
        let room = timeout_at(deadline - reserve, window.acquire_many(bytes));
        let Ok(_permit) = room.in_span(Stage::Queue).await else {
            return Err(RouteError::Failed(RequestError::Overloaded));
        };
        forward.await
    }
}
