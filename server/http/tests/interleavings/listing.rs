//! Concurrent listings return a snapshot of each shard.

use std::sync::Arc;

use shuttle::future::{block_on, spawn};
use trandb_engine::Condition;

use crate::{
    explore::explore,
    harness::{Harness, Request, UNLIMITED},
};

/// `m` always exists, and a task writes `a`, then `z`. A listing with `z` must contain `a`.
#[test]
fn shard_listing_is_a_snapshot() {
    explore(|| {
        block_on(async {
            let harness = Harness::new(1, UNLIMITED);
            let put = |name| {
                let harness = Arc::clone(&harness);
                async move {
                    let request = Request::Put("v", Condition::default());
                    harness.run(0, name, request).await.expect("free")
                }
            };
            put("m").await;
            let (a, z) = (put("a"), put("z"));
            let writer = spawn(async move {
                a.await;
                z.await;
            });
            let keys: Vec<String> = harness
                .list()
                .await
                .iter()
                .map(|listed| listed.key.to_string())
                .collect();
            assert!(
                ["m", "am", "amz"].contains(&keys.concat().as_str()),
                "{keys:?} were never there together"
            );
            writer.await.expect("not aborted");
            harness.assert_consistent(&["a", "m", "z"]).await;
        });
    });
}
