//! Groups of keys that are written once and read together. Checked by `validate::long_fork`.

use super::{Call, Condition, Content, Transaction, Workload, Write};

/// Number of keys in a group.
const GROUP_SIZE: usize = 3;

pub(super) const LONG_FORK: Workload = Workload {
    name: "long-fork",
    about: "groups of keys that are written once and read together",
    functions: &["get-many", "put", "transaction"],
    transactional: true,
    clients: 3..=6,
    steps: 6..=25,
    generator: |rng| {
        let steps_per_group = rng.usize(3..=8);
        Box::new(move |rng, id| {
            let group = id.step / steps_per_group;
            let key = |number: usize| format!("g{group}/{number}");
            // The first clients each write one key of the group, in their first step on it.
            if id.step.is_multiple_of(steps_per_group) && id.client < GROUP_SIZE {
                let (key, content) = (key(id.client), Content::new(id, rng.usize(..20)));
                return if rng.bool() {
                    let condition = Condition::None;
                    Call::Put {
                        key,
                        content,
                        condition,
                    }
                } else {
                    let writes = vec![Write::put(key, content)];
                    Call::Transaction(Transaction::one_shot(Vec::new(), writes))
                };
            }
            let keys = (0..GROUP_SIZE).map(key).collect();
            match rng.u32(..4) {
                0 => Call::Transaction(Transaction::interactive(keys, Vec::new())),
                _ => Call::GetMany { keys },
            }
        })
    },
};
