//! The counts that take linear time. They run in parts, between which the shard applies writes.

use tokio::task::yield_now;
use trandb_common::KeyRange;
use trandb_engine::{AttemptId, Limit, ListQuery, QueryReply, Shard, ViewReply};

use crate::{
    group::RaftGroup,
    node::messages::{
        request_error::RouteError,
        shard_response::{RouteResult, ShardResponse},
    },
    node::replicas::replica::Replica,
};

/// Counts the keys of a shard that has leftovers of a split. Like a count of several shards, it is not of one moment.
pub(super) async fn count_beside_leftovers(
    group: &RaftGroup<Replica>,
    mut rest: ListQuery,
) -> RouteResult {
    let mut count = 0;
    let read_part = |shard: &Shard| {
        let (keys, next) = shard.count_part(&rest, Limit::CountPartEntries.get());
        (count, rest.start) = (count + keys, next);
        rest.start.is_none().then_some(QueryReply::Count(count))
    };
    read_in_parts(group, read_part).await
}

/// Counts the keys of a view, which examines each key that has changed since.
pub(super) async fn count_in_view(
    group: &RaftGroup<Replica>,
    view: AttemptId,
    mut rest: KeyRange,
) -> RouteResult {
    let mut count = 0;
    let read_part = |shard: &Shard| match shard.count_part_of_view(
        view,
        &rest,
        Limit::CountPartEntries.get(),
    ) {
        Ok((keys, next)) => {
            (count, rest.start) = (count + keys, next);
            rest.start
                .is_none()
                .then_some(QueryReply::View(Ok(ViewReply::Count(count))))
        }
        Err(error) => Some(QueryReply::View(Err(error))),
    };
    read_in_parts(group, read_part).await
}

/// Calls `read_part` until it returns the reply.
async fn read_in_parts(
    group: &RaftGroup<Replica>,
    mut read_part: impl FnMut(&Shard) -> Option<QueryReply>,
) -> RouteResult {
    loop {
        let part = group.read_if_whole(|replica| read_part(replica.shard()));
        if let Some(reply) = part.ok_or(RouteError::NotLeader(None))? {
            return Ok(ShardResponse::Query(reply));
        }
        Limit::CountPartEntries.note_reached();
        yield_now().await;
    }
}
