//! Answers the read-only requests from the state of a shard.

use trandb_common::{Key, limits::LIST_LIMIT_MAX};
use trandb_engine::{Limit, ListQuery, ReadReply, Shard};

use super::{shard_request::ShardRequest, shard_response::ShardResponse};

impl ShardRequest {
    /// Answers a read-only request from the state of the shard. Returns `None` for a command.
    pub(crate) fn read_from(&self, shard: &Shard) -> Option<ShardResponse> {
        Some(match self {
            Self::Execute(_) | Self::ExecuteGated { .. } => return None,
            Self::Read(key) => ShardResponse::Read(shard.read(key)),
            Self::ReadBatch(keys) => ShardResponse::ReadBatch(read_batch(shard, keys)),
            Self::Unused(never) => match *never {},
            Self::List(query) => ShardResponse::Listed(shard.list(&ListQuery {
                limit: query.limit.min(LIST_LIMIT_MAX),
                ..ListQuery::clone(query)
            })),
            Self::Query(query) => ShardResponse::Query(shard.query(query)),
            Self::TransactionStatus(transaction) => {
                ShardResponse::TransactionStatus(shard.transaction_status(*transaction))
            }
            Self::Unresolved { since, limit } => {
                ShardResponse::Unresolved(shard.unresolved(*since, *limit))
            }
            Self::BackupPage { .. } => ShardResponse::NoBackupPage(None),
        })
    }
}

fn read_batch(shard: &Shard, keys: &[Key]) -> Vec<ReadReply> {
    let mut replies = Vec::with_capacity(keys.len());
    let mut bytes = 0;
    for key in keys {
        let reply = shard.read(key);
        if let ReadReply::Done(Some(found)) | ReadReply::Expiring(found, _) = &reply {
            bytes += found.value.len();
        }
        replies.push(reply);
        if Limit::BatchBytes.is_reached_by(bytes) {
            break;
        }
    }
    replies
}
