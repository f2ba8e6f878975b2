//! Seeded sequences of commands against a shard and a simple versioned map.

mod model;

use crate::transactions::walks::seeded;

#[test]
fn shard_matches_versioned_map() {
    for mut choices in seeded(2_000) {
        model::run(&mut choices, 60);
    }
}
