//! The memory counter matches the stored content and respects the limit.

use std::{collections::BTreeSet, num::NonZeroU16, sync::Arc};

use shuttle::future::{JoinHandle, block_on, spawn};
use trandb_database::Error;
use trandb_engine::{Command, Condition, Shard};

use crate::{
    explore::explore,
    harness::{Harness, Request, UNLIMITED, key, random_below, value},
};

const SHARDS: u16 = 2;
const WRITERS: usize = 3;
const VALUES: [&str; 3] = ["", "12345678", "1234567890123456789012345678901234567890"];

/// These keys cover both shards.
const KEYS: [&str; 3] = ["a", "b", "d"];

/// Runs concurrent writers of the same keys, and watches the counter.
async fn write_and_watch(harness: &Arc<Harness>, used_max: u64) {
    let writer = |process: usize| {
        let harness = Arc::clone(harness);
        spawn(async move {
            for _ in 0..2 {
                let name = KEYS[random_below(KEYS.len())];
                let request = match random_below(3) {
                    0 => Request::Delete(Condition::default()),
                    _ => Request::Put(VALUES[random_below(VALUES.len())], Condition::default()),
                };
                let is_delete = matches!(request, Request::Delete(_));
                match harness.run(process, name, request).await {
                    Ok(_) => {}
                    Err(Error::MemoryFull { .. }) => assert!(!is_delete, "deletes go on"),
                    Err(error) => panic!("{error:?}"),
                }
            }
        })
    };
    let writers: Vec<JoinHandle<()>> = (0..WRITERS).map(writer).collect();
    while writers.iter().any(|task| !task.is_finished()) {
        let used = harness.memory.used();
        assert!(
            used <= used_max,
            "{used} bytes are used, at most {used_max} can be"
        );
        shuttle::future::yield_now().await;
    }
    for task in writers {
        task.await.expect("not aborted");
    }
}

/// Returns the largest growth of one write in these tests.
fn growth_max() -> u64 {
    Shard::new(0).growth(&Command::Put {
        key: key(KEYS[0]),
        value: value(VALUES[2]),
        condition: Condition::default(),
    })
}

#[test]
fn test_keys_cover_both_shards() {
    let count = NonZeroU16::new(SHARDS).expect("not 0");
    let shards: BTreeSet<_> = KEYS
        .iter()
        .map(|name| trandb_engine::route(&key(name), count))
        .collect();
    assert_eq!(shards.len(), usize::from(SHARDS));
}

#[test]
fn memory_counter_matches_content() {
    explore(|| {
        block_on(async {
            let harness = Harness::new(SHARDS, UNLIMITED);
            write_and_watch(&harness, KEYS.len() as u64 * growth_max()).await;
            harness.assert_consistent(&KEYS).await;
        });
    });
}

/// Only one of three large values fits. The check and the update of the counter are separate steps,
/// so one write per shard may pass at once.
#[test]
fn memory_overshoot_is_bounded() {
    explore(|| {
        block_on(async {
            let limit = growth_max();
            let harness = Harness::new(SHARDS, limit);
            write_and_watch(&harness, limit + u64::from(SHARDS - 1) * growth_max()).await;
            harness.assert_consistent(&KEYS).await;
        });
    });
}
