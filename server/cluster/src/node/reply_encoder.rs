//! Encodes the replies to forwarded requests within a budget.
//!
//! A reply shares its large values with the shard, but encoding copies them. So a large reply first waits for room in
//! the budget, and below the memory ceiling.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, sleep, timeout_at},
};
use trandb_common::limits::PEER_BODY_BYTES_MAX;
use trandb_database::ceiling::{Booking, Ceiling, Counted, Pool, Share};
use trandb_engine::Limit;

use super::messages::{
    request_error::{RequestError, RouteError},
    shard_request::ShardRequest,
    shard_response::RouteResult,
};

/// The time between two checks for room below the ceiling.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The budget of one node.
pub(super) struct ReplyEncoder {
    budget: Pool,
    ceiling: Arc<Ceiling>,
}

impl ReplyEncoder {
    pub(super) fn new(ceiling: Arc<Ceiling>) -> Self {
        let budget = ceiling.pool(Share::REPLIES);
        Self { budget, ceiling }
    }

    async fn wait_for_room(&self, bytes: u64) -> (OwnedSemaphorePermit, Booking) {
        let room = self.budget.take(bytes).await;
        loop {
            // The buffer of the encoding grows by doubling.
            match self.ceiling.book(2 * bytes) {
                Some(booking) => return (room, booking),
                None => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Encodes the result of `operation`. Encodes an error instead if it is too large, or gets no room in time.
    pub(super) async fn encode(
        &self,
        result: RouteResult,
        operation: &ShardRequest,
        deadline: Instant,
        encode: impl FnOnce(RouteResult) -> Bytes,
    ) -> Bytes {
        let bytes = postcard::serialized_size(&result).unwrap_or_default();
        if !Limit::SmallReplyBytes.is_exceeded_by(bytes) {
            return encode(result);
        }
        let error = if bytes + Limit::SmallReplyBytes.get() <= PEER_BODY_BYTES_MAX {
            let deadline = operation.reply_deadline(deadline);
            let room = timeout_at(deadline, self.wait_for_room(bytes as u64));
            if let Ok((room, _booking)) = Box::pin(room).await {
                let bytes = encode(result);
                self.ceiling.record_response(bytes.len() as u64);
                return Bytes::from_owner(Counted(bytes, room));
            }
            RequestError::Unavailable
        } else {
            // The reads of a transaction have limits of their own, so this is a large list.
            let bytes = bytes as u64;
            RequestError::TooLarge { bytes }
        };
        let error = if operation.is_command() {
            RequestError::Unknown
        } else {
            error
        };
        encode(Err(RouteError::Failed(error)))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use trandb_common::{Key, Value, Version, limits::VALUE_BYTES_MAX};
    use trandb_engine::{ReadReply, VersionedValue};

    use super::*;
    use crate::{codec::encode, node::messages::shard_response::ShardResponse};

    #[tokio::test(start_paused = true)]
    async fn large_replies_take_turns() {
        let (encoder, read) = (
            ReplyEncoder::new(Arc::default()),
            ShardRequest::Read(Key::new("k").expect("legal")),
        );
        let reply = async |size| {
            let found = VersionedValue {
                value: Value::try_from(vec![7; size]).expect("legal"),
                version: Version {
                    epoch: 1,
                    counter: 1,
                },
            };
            let result = Ok(ShardResponse::Read(ReadReply::Done(Some(found))));
            let deadline = Instant::now() + Duration::from_secs(1);
            let encoded = encoder
                .encode(result, &read, deadline, |it| encode(&it))
                .await;
            (encoded.len() > size).then_some(encoded)
        };
        let mut unsent = Vec::new();
        for _ in 0..20 {
            unsent.extend(reply(VALUE_BYTES_MAX).await);
        }
        assert_eq!(unsent.len(), (40 << 20) / VALUE_BYTES_MAX - 1);
        assert!(reply(1_000).await.is_some());
        unsent.pop();
        assert!(reply(VALUE_BYTES_MAX).await.is_some());
    }
}
