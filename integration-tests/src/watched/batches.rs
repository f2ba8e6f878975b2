//! A client that commits batches of keys, and then lists, counts and deletes them by their prefix.
//!
//! No other client writes these keys, so every result is known exactly. Each read begins right after the response
//! to a transaction, whose participants may not have finalized it yet.

use std::{fmt::Debug, time::Duration};

use fastrand::Rng;
use tokio::time::sleep;
use trandb_client::{Client, Key, List, Mutation, Outcome, TransactionOps, Value};

use super::persistently;
use crate::counts::Tally;

const BATCHES: usize = 12;
const KEYS_MAX: usize = 8;

/// Runs the batches. The two clients may use different nodes.
pub(super) async fn run(clients: [Client; 2], mut rng: Rng, tally: &Tally) -> Result<(), String> {
    let [writer, _] = &clients;
    let mut verdict = Ok(());
    for number in 0..BATCHES {
        sleep(Duration::from_millis(rng.u64(..800))).await;
        let prefix = format!("batch/{number}/");
        let keys = rng.usize(2..=KEYS_MAX);
        if commit(writer, &prefix, keys).await {
            let range = clients[rng.usize(..2)].list(prefix);
            verdict = verdict.and(drain(range, keys, &mut rng, tally).await);
        }
    }
    persistently(|| writer.list("batch/").delete_all()).await;
    verdict
}

/// Creates `keys` keys in one transaction. Returns whether its commit was acknowledged.
async fn commit(client: &Client, prefix: &str, keys: usize) -> bool {
    let put = |number| {
        let key = Key::new(&format!("{prefix}{number}")).expect("a legal key");
        Mutation::put(key, Value::default(), None)
    };
    let operations = TransactionOps {
        writes: (0..keys).map(put).collect(),
        ..TransactionOps::default()
    };
    let id = client.new_id();
    let result = client.commit_ops(id, &operations).await;
    if matches!(&result, Err(error) if error.outcome() == Outcome::Unknown) {
        // A late commit would outlive the run.
        persistently(|| client.abort_transaction(id)).await;
    }
    result.is_ok()
}

/// Reads and deletes a range of `keys` keys, until it is seen to be empty or a request fails.
async fn drain(range: List, mut keys: usize, rng: &mut Rng, tally: &Tally) -> Result<(), String> {
    loop {
        let was_empty = keys == 0;
        match rng.u8(..3) {
            0 => {
                let Ok(page) = range.page().await else { break };
                tally.count("batch listed");
                compare("a listing", &page.keys.len(), &keys)?;
            }
            1 => {
                let Ok(found) = range.count().await else {
                    break;
                };
                tally.count("batch counted");
                compare("a count", &found.count, &(keys as u64))?;
            }
            _ => {
                let limit = rng.usize(1..=KEYS_MAX);
                let Ok(step) = range.clone().limit(limit).delete_page().await else {
                    break;
                };
                tally.count("batch deleted");
                let deleted = keys.min(limit);
                keys -= deleted;
                compare(
                    "a deletion (deleted, remaining)",
                    &(step.deleted, step.remaining),
                    &(deleted as u64, keys as u64),
                )?;
            }
        }
        if was_empty {
            break;
        }
    }
    Ok(())
}

fn compare<T: PartialEq + Debug>(read: &str, found: &T, expected: &T) -> Result<(), String> {
    (found == expected).then_some(()).ok_or_else(|| {
        format!("{read} missed an acknowledged write: {found:?} keys instead of {expected:?}")
    })
}
