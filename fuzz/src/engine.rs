//! The models of the engine's own tests, with their steps chosen by the bytes.

#[path = "../../server/engine/tests/shard_against_model/model.rs"]
mod shard_model;
#[path = "../../server/engine/tests/transactions/world/mod.rs"]
#[expect(
    dead_code,
    unused_imports,
    reason = "only the engine's tests explore all orders"
)]
mod world;

use trandb_model::generator::Choices;

use self::world::Walk;

const STEPS_MAX: usize = 300;

/// Applies commands, reads, listings and locks to a shard in any order.
pub fn shard(data: &[u8]) {
    shard_model::run(
        &mut Choices::Bytes(Vec::from(data).into_iter()),
        STEPS_MAX.min(data.len() / 4),
    );
}

/// Runs transactions of several coordinators with any order of their messages, and any faults.
pub fn transactions(data: &[u8]) {
    let mut walk = Walk::new(Choices::Bytes(Vec::from(data).into_iter()), &Walk::FEATURES);
    (0..STEPS_MAX.min(data.len() / 4)).for_each(|_| walk.step());
    walk.finish();
}
