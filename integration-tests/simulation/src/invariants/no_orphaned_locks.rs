//! No orphaned locks: a shard has locked keys if and only if it has prepared attempts, whose home
//! can decide them, or lock rounds, which expire.

use trandb_engine::Shard;

/// Describes the contradiction between the locks of a shard and their holders, if there is one. It
/// must be called between two commands.
pub fn find_orphaned_locks(shard: &Shard) -> Option<String> {
    let holders = shard.prepared_count() + shard.lock_round_count();
    match (shard.is_unlocked(), holders) {
        (false, 0) => Some("keys are locked without a prepared attempt or a lock round".into()),
        (true, 1..) => Some(format!(
            "{holders} attempts or lock rounds should have locks, and no key is locked"
        )),
        _ => None,
    }
}
