//! Keeps a jump of the cluster's time from shortening the times to live that reads show.
//!
//! A shard [skips](trandb_engine::Shard::steady_time) a jump at its next command. Until then its deadlines are too
//! early for a reader whose time has jumped. The leader knows the size of the jump from its steady clock, and corrects
//! the read by as much.

use trandb_database::clock::Clock;
use trandb_engine::{LogTime, Query, ReadReply, SessionQuery};

use crate::{
    group::RaftGroup,
    node::messages::{shard_request::ShardRequest, shard_response::ShardResponse},
    node::replicas::{replica::Replica, steady_clock::Downtime},
};

/// Clocks that differ by up to this many milliseconds have not jumped.
const CLOCK_ERROR_MAX_MS: u64 = 100;

/// Answers a read-only request at the leader of `group`. Returns `None` for a command.
pub(super) fn read(
    group: &RaftGroup<Replica>,
    request: &ShardRequest,
    clock: &Clock,
    downtime: Option<&Downtime>,
) -> Option<ShardResponse> {
    let mut response = group.read_with(|replica| request.read_from(replica.shard()))?;
    let now = match readers_time(request) {
        Some(now) => now,
        None if deadlines(&mut response).next().is_some() => clock.now(),
        None => return Some(response),
    };
    let Ok(leadership) = group.leadership() else {
        return Some(response);
    };
    let jump_ms = |replica: &Replica| {
        let shard = replica.shard();
        let steady_time = replica
            .steady_clock()
            .steady_time(shard, &leadership, downtime);
        let elapsed_ms = steady_time.0.saturating_sub(shard.steady_time().0);
        now.0.saturating_sub(shard.clock().0 + elapsed_ms)
    };
    // The jump and the state must be of one moment, so the corrected read begins anew.
    group.read_with(|replica| match jump_ms(replica) {
        ..=CLOCK_ERROR_MAX_MS => Some(response),
        jump_ms => read_before_jump(replica, request.clone(), jump_ms),
    })
}

fn read_before_jump(
    replica: &Replica,
    mut request: ShardRequest,
    jump_ms: u64,
) -> Option<ShardResponse> {
    if let Some(now) = readers_time_mut(&mut request) {
        now.0 -= jump_ms;
    }
    let mut response = request.read_from(replica.shard())?;
    deadlines(&mut response).for_each(|deadline| deadline.0 += jump_ms);
    Some(response)
}

/// The time from which a listing or a page counts the times to live.
fn readers_time(request: &ShardRequest) -> Option<LogTime> {
    match request {
        ShardRequest::Query(query) if let Query::OutlineRanges { now, .. } = **query => Some(now),
        request => Some(request.range()?.now),
    }
}

fn readers_time_mut(request: &mut ShardRequest) -> Option<&mut LogTime> {
    match request {
        ShardRequest::List(range) => Some(&mut range.now),
        ShardRequest::Query(query) => match &mut **query {
            Query::OutlineRanges { now, .. } => Some(now),
            Query::Folders(query) => Some(&mut query.listing.now),
            Query::Sessions(SessionQuery::List(range)) => Some(&mut range.now),
            _ => None,
        },
        _ => None,
    }
}

/// The deadlines of the keys that a response has read.
fn deadlines(response: &mut ShardResponse) -> impl Iterator<Item = &mut LogTime> {
    let replies = match response {
        ShardResponse::Read(reply) => std::slice::from_mut(reply),
        ShardResponse::ReadBatch(replies) => replies,
        _ => &mut [],
    };
    replies.iter_mut().filter_map(|reply| match reply {
        ReadReply::Expiring(_, deadline) => Some(deadline),
        _ => None,
    })
}
