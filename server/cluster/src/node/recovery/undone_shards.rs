//! Ends the transactions that name the child of an undone split.
//!
//! A surviving shard may hold an attempt whose home was that child, or a commit in which the child took part. No leader
//! would ever answer their resolvers, so the keys of the attempt would stay locked.

use trandb_engine::{Command, Refusal, Reply, Resolve, ResolveScope, ShardId};

use crate::{
    ids::Epoch,
    node::{Router, resharding::is_undecided},
};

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
