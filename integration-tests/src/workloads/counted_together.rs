//! Counters that transactions increment, several at a time.

use super::{Call, Content, Transaction, Workload, Write, numbered_keys, pick_key, sample_keys};

pub(super) const COUNTED_TOGETHER: Workload = Workload {
    name: "counted-together",
    about: "counters incremented by transactions, several at a time",
    functions: &["transaction", "get-many", "get"],
    transactional: true,
    clients: 2..=5,
    steps: 4..=25,
    generator: |rng| {
        let keys = numbered_keys(rng.usize(1..=4));
        Box::new(move |rng, id| match rng.u32(..10) {
            0 => Call::Get {
                key: pick_key(rng, &keys).clone(),
            },
            1..=2 => Call::GetMany {
                keys: sample_keys(rng, &keys, 2..=4),
            },
            _ => {
                let counted = sample_keys(rng, &keys, 1..=3);
                let writes = counted.iter();
                let writes = writes.map(|key| Write::put(key, Content::increment(id)));
                let writes = writes.collect();
                Call::Transaction(Transaction::interactive(counted, writes))
            }
        })
    },
};
