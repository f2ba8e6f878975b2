//! Ends the transactions that name the child of an undone split.
//!
//! A surviving shard may hold an attempt whose home was that child, or a commit in which the child took part. No leader
//! would ever answer their resolvers, so the keys of the attempt would stay locked.

use std::time::Duration;

use tokio::time::Instant;
use trandb_engine::{
    Command, LogTime, Query, Refusal, Reply, Resolve, ResolveScope, ShardId, Slot,
};

use crate::{
    ids::Epoch,
    node::{replicas::groups::Groups, requests::router::Router},
};

/// Time for the answer of a parent.
const PARENT_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the reply to a resolver's `command`, if a recovery has undone the split that created `shard`. The reply is
/// that of a shard which has never heard of the attempt.
pub(crate) async fn answer_for_undone_shard(
    router: &Router,
    shard: ShardId,
    command: &Command,
) -> Option<Reply> {
    let reply = match command {
        Command::Resolve(Resolve {
            scope: ResolveScope::Attempt { .. },
            now,
            ..
        }) => Reply::Refused(Refusal::Expired { clock: *now }),
        Command::Finalize(_) => Reply::Finalized,
        _ => return None,
    };
    let groups = &router.groups;
    let may_be_undone =
        shard.0 >= groups.layout.get().count().get() && groups.layout.epoch() > Epoch::FIRST;
    // This node may only have missed the split, so the parent decides. Boxed because it is rare.
    (may_be_undone && Box::pin(is_undecided(groups, router, shard)).await).then_some(reply)
}

/// Whether the shard that has the keys of `child` confirms that it has not given them up. The map records a split only
/// later.
pub(in crate::node) async fn is_undecided(
    groups: &Groups,
    router: &Router,
    child: ShardId,
) -> bool {
    let before @ (_, layout) = groups.layout.with_epoch();
    let ancestor = layout.route_slot(Slot(child.0));
    // Any response tells the splits.
    let (since, deadline) = (LogTime(0), Instant::now() + PARENT_TIMEOUT);
    let query = Query::Unresolved { since, limit: 1 };
    ancestor != child
        && router.query(ancestor, &query, deadline).await.is_ok()
        && groups.layout.with_epoch() == before
}
