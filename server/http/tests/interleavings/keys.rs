//! Operations on one key are linearizable, with conditions, transaction locks and dropped futures.

use std::sync::Arc;

use shuttle::future::{JoinHandle, block_on, spawn, yield_now};
use trandb_engine::{Condition, Tags};

use crate::{
    explore::explore,
    harness::{ATTEMPT, Harness, Request, UNLIMITED, key, random_below, value},
};

/// All writes of a scenario have distinct values.
const VALUES: [[&str; 2]; 3] = [["a0", "a1"], ["b0", "b1"], ["c0", "c1"]];

/// Three tasks with two operations each on one key.
fn clients(harness: &Arc<Harness>) -> Vec<JoinHandle<()>> {
    let client = |process: usize| {
        let harness = Arc::clone(harness);
        spawn(async move {
            let mut condition = Condition::absent();
            for text in VALUES[process] {
                let request = match random_below(6) {
                    0 | 1 => Request::Get,
                    2 => Request::Put(text, Condition::default()),
                    3 => Request::Put(text, condition.clone()),
                    4 => Request::Delete(Condition::default()),
                    _ => Request::Delete(Condition {
                        if_match: Some(Tags::Any),
                        if_none_match: None,
                    }),
                };
                if let Ok(Some(found)) = harness.run(process, "k", request).await {
                    condition = Condition::version(found.version);
                }
            }
        })
    };
    (0..VALUES.len()).map(client).collect()
}

/// A transaction that locks the key for a while, and a task that locks the whole shard.
fn holders(harness: &Arc<Harness>) -> Vec<JoinHandle<()>> {
    let transaction = Arc::clone(harness);
    let occupier = Arc::clone(harness);
    vec![
        spawn(async move {
            let (local, shard) = (
                transaction.database.shards(),
                transaction.database.shard_of(&key("k")),
            );
            if random_below(2) == 0 {
                local
                    .lock_keys(shard, ATTEMPT, &[], &[key("k")])
                    .await
                    .expect("nobody else locks");
                assert_eq!(
                    transaction
                        .database
                        .try_get(transaction.database.shard_of(&key("k")), &key("k")),
                    None,
                    "read past a lock"
                );
            } else {
                local
                    .lock_keys(shard, ATTEMPT, &[key("k")], &[])
                    .await
                    .expect("nobody else locks");
                let before = transaction.database.get(&key("k")).await.expect("readable");
                yield_now().await;
                let after = transaction.database.get(&key("k")).await.expect("readable");
                assert_eq!(before, after, "written past a lock");
            }
            local.unlock_keys(shard, ATTEMPT).await;
        }),
        spawn(async move {
            let shard = occupier.database.shard_of(&key("k"));
            let whole = occupier.database.shards().hold_write_lock(shard).await;
            yield_now().await;
            drop(whole);
        }),
    ]
}

async fn join(tasks: Vec<JoinHandle<()>>) {
    for task in tasks {
        let _ = task.await;
    }
}

#[test]
fn operations_on_one_key_are_linearizable() {
    explore(|| {
        block_on(async {
            let harness = Harness::new(1, UNLIMITED);
            join(clients(&harness)).await;
            harness.assert_consistent(&["k"]).await;
        });
    });
}

#[test]
fn operations_on_locked_key_are_linearizable() {
    explore(|| {
        block_on(async {
            let harness = Harness::new(1, UNLIMITED);
            let mut tasks = clients(&harness);
            tasks.extend(holders(&harness));
            join(tasks).await;
            harness.assert_consistent(&["k"]).await;
        });
    });
}

#[test]
fn dropped_operation_is_atomic() {
    explore(|| {
        block_on(async {
            let harness = Harness::new(1, UNLIMITED);
            let holders = holders(&harness);
            let clients = clients(&harness);
            let unlucky = random_below(clients.len());
            for client in &clients[unlucky..] {
                client.abort();
            }
            join(clients).await;
            join(holders).await;
            harness.assert_consistent(&["k"]).await;
        });
    });
}

#[test]
fn conditional_updates_are_never_lost() {
    const TASKS: usize = 3;
    explore(|| {
        block_on(async {
            let harness = Harness::new(1, UNLIMITED);
            let increment = |_| {
                let harness = Arc::clone(&harness);
                spawn(async move {
                    loop {
                        let found = harness.database.get(&key("n")).await.expect("free");
                        let (number, condition) = match found {
                            None => (1, Condition::absent()),
                            Some(found) => (
                                found.value.as_bytes().len() + 1,
                                Condition::version(found.version),
                            ),
                        };
                        let next = value(&"1".repeat(number));
                        if harness
                            .database
                            .put(key("n"), next, condition)
                            .await
                            .is_ok()
                        {
                            return;
                        }
                    }
                })
            };
            join((0..TASKS).map(increment).collect()).await;
            let found = harness
                .database
                .get(&key("n"))
                .await
                .expect("free")
                .expect("written");
            assert_eq!(found.value.len(), TASKS, "an increment is lost");
        });
    });
}
