//! Writes and deletes that depend on the version last seen.

use super::{Call, Condition, Content, Workload, numbered_keys, pick_key};

pub(super) const COMPARE_AND_SET: Workload = Workload {
    name: "compare-and-set",
    about: "conditional writes and deletes of a few keys",
    functions: &["get", "put", "delete"],
    transactional: false,
    clients: 2..=5,
    steps: 5..=60,
    generator: |rng| {
        let keys = numbered_keys(rng.usize(1..=3));
        let delete_percent = rng.u32(0..=30);
        Box::new(move |rng, id| {
            let key = pick_key(rng, &keys).clone();
            let condition = match rng.u32(..10) {
                0 => Condition::None,
                1..=2 => Condition::Absent,
                _ => Condition::LastSeen,
            };
            match rng.u32(..100) {
                drawn if drawn < delete_percent => Call::Delete { key, condition },
                drawn if drawn % 3 == 0 => Call::Get { key },
                _ => Call::Put {
                    key,
                    content: Content::new(id, rng.usize(..100)),
                    condition,
                },
            }
        })
    },
};
