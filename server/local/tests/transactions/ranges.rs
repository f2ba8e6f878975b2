//! Listings and counts beside slow transactions.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use tokio::time::{Instant, sleep};
use trandb_common::{Key, limits::LOCK_WAIT_MAX};
use trandb_database::{Error, ShownTtl, Source, shards::ShardError, transactions::TransactionSpec};
use trandb_engine::{Condition, ListQuery, Mutation, Step, Ttl};

use super::harness::{
    CommandFault, Harness, key, keys, put, transaction, value, write_to_all_shards,
};

const DELAY: Duration = Duration::from_millis(300);

fn with_fault(at: Step, fault: CommandFault) -> Harness {
    let harness = Harness::new();
    let plan = move |step, _| (step == at).then_some(fault);
    harness.faults().set_faults(Box::new(plan));
    harness
}

fn anonymous(writes: Vec<Mutation>) -> TransactionSpec {
    TransactionSpec {
        id: None,
        ..transaction(Vec::new(), Vec::new(), writes)
    }
}

async fn listed(harness: &Harness, prefix: &str) -> Result<usize, Error> {
    let page = harness.0.list(ListQuery::new(prefix, 1_000)).await?;
    Ok(page.keys.len())
}

#[tokio::test(start_paused = true)]
async fn full_page_names_the_next_one() {
    let (harness, keys) = (Harness::new(), keys());
    for key in &keys {
        harness.put(key, "value").await;
    }
    let page = harness.0.list(ListQuery::new("", 2)).await;
    assert_eq!(page.expect("available").next.as_ref(), Some(&keys[1]));
}

#[tokio::test(start_paused = true)]
async fn listing_sees_an_answered_commit() {
    let harness = with_fault(Step::Finalize, CommandFault::DelayedCommand(DELAY));
    let committed = harness.0.transact(write_to_all_shards("new")).await;
    committed.expect("no conflict");
    assert_eq!(listed(&harness, "").await, Ok(3));
}

#[tokio::test(start_paused = true)]
async fn count_sees_an_answered_commit() {
    let harness = with_fault(Step::Finalize, CommandFault::DelayedCommand(DELAY));
    let committed = harness.0.transact(write_to_all_shards("new")).await;
    committed.expect("no conflict");
    assert_eq!(harness.0.count(ListQuery::default()).await, Ok(3));
}

#[tokio::test(start_paused = true)]
async fn lost_finalize_blocks_only_its_range_until_resolved() {
    let lost = CommandFault::Rejected(ShardError::Unavailable);
    let harness = with_fault(Step::Finalize, lost);
    let committed = harness.0.transact(write_to_all_shards("new")).await;
    committed.expect("no conflict");
    let start = Instant::now();
    assert_eq!(listed(&harness, "a").await, Ok(1), "the home's key");
    assert_eq!(start.elapsed(), Duration::ZERO);
    assert_eq!(listed(&harness, "b").await, Err(Error::LockTimeout));
    assert_eq!(start.elapsed(), LOCK_WAIT_MAX);
    harness.faults().set_faults(Box::new(|_, _| None));
    harness.run_for_seconds(5).await;
    assert_eq!(listed(&harness, "").await, Ok(3));
}

#[tokio::test(start_paused = true)]
async fn undecided_transaction_delays_no_listing() {
    let harness = with_fault(Step::Commit, CommandFault::DelayedCommand(2 * DELAY));
    let (committed, ()) = tokio::join!(harness.0.transact(write_to_all_shards("new")), async {
        sleep(DELAY).await;
        let start = Instant::now();
        assert_eq!(listed(&harness, "").await, Ok(0));
        assert_eq!(start.elapsed(), Duration::ZERO);
    });
    committed.expect("no conflict");
}

/// The transactions overlap, so the range has a prepared write at every moment.
#[tokio::test(start_paused = true)]
async fn steady_transactions_and_a_listing_do_not_block_each_other() {
    let harness = with_fault(Step::Finalize, CommandFault::DelayedCommand(DELAY));
    let write = async {
        for number in 0..40 {
            let writes = [0, 1].map(|shard| put(&key(&format!("{number}/"), shard), ""));
            let start = Instant::now();
            let committed = harness.0.transact(anonymous(writes.into())).await;
            committed.expect("no conflict");
            assert_eq!(start.elapsed(), Duration::ZERO);
            sleep(DELAY / 3).await;
        }
    };
    let list = async {
        sleep(DELAY + DELAY / 2).await;
        let start = Instant::now();
        assert!(listed(&harness, "").await.expect("listed") >= 10);
        assert!(start.elapsed() <= DELAY);
    };
    tokio::join!(write, list);
}

/// The expiry changes during the first read, which must be repeated if the key is in its range.
#[tokio::test(start_paused = true)]
async fn consistent_read_notices_a_change_of_expiry() {
    let [home, participant, _] = keys();
    let expire = |key: &Key| Mutation::SetTtl {
        key: key.clone(),
        ttl: "1000".parse().ok(),
    };
    for (writes, prefix, is_in_range) in [
        (vec![expire(&home), expire(&participant)], "a", true),
        (vec![expire(&home), expire(&participant)], "b", true),
        (vec![expire(&home), expire(&participant)], "c", false),
        (vec![expire(&home)], "a", true),
    ] {
        let harness = Harness::new();
        for key in keys() {
            harness.put(&key, "").await;
        }
        let (range, has_changed) = (ListQuery::new(prefix, 10), &AtomicBool::new(false));
        let read = |_| async {
            let is_repeated = has_changed.swap(true, Ordering::Relaxed);
            match &writes[..] {
                _ if is_repeated => {}
                [write] => drop(harness.0.write(write.clone(), Condition::default()).await),
                _ => drop(harness.0.transact(anonymous(writes.clone())).await),
            }
            sleep(DELAY).await;
            Ok(is_repeated)
        };
        let result = harness
            .0
            .at_one_moment((prefix, &[range]), None, read, |_| None)
            .await;
        assert_eq!(result, Ok((is_in_range, None)), "{prefix}: {writes:?}");
    }
}

/// The transaction renews a key, and its commit comes after the key's old deadline.
#[tokio::test(start_paused = true)]
async fn listing_waits_for_a_due_key_that_a_transaction_keeps() {
    let harness = with_fault(Step::Commit, CommandFault::DelayedCommand(DELAY));
    let [home, kept, _] = keys();
    let expiring = Mutation::put(kept.clone(), value("v"), Ttl::try_from(1).ok());
    let written = harness.0.write(expiring, Condition::default()).await;
    drop(written.expect("written"));
    sleep(Duration::from_millis(900)).await;
    let renewal = Mutation::SetTtl {
        key: kept,
        ttl: Ttl::try_from(60).ok(),
    };
    let read = async {
        sleep(Duration::from_millis(200)).await;
        let count = harness.0.count(ListQuery::new("b", 0));
        tokio::join!(listed(&harness, "b"), count)
    };
    let renew = harness
        .0
        .transact(anonymous(vec![put(&home, "v"), renewal]));
    let (renewed, found) = tokio::join!(renew, read);
    renewed.expect("committed");
    assert_eq!(found, (Ok(1), Ok(1)));
}

/// Two keys fall due together, while the read of the second range waits for a commit.
#[tokio::test(start_paused = true)]
async fn all_ranges_of_a_read_have_one_time() {
    for is_count in [false, true] {
        let harness = with_fault(Step::Finalize, CommandFault::DelayedCommand(DELAY));
        for name in ["a/", "b/"] {
            let expiring = Mutation::put(key(name, 0), value(""), Ttl::try_from(1).ok());
            let written = harness.0.write(expiring, Condition::default()).await;
            drop(written.expect("written"));
        }
        sleep(Duration::from_millis(900)).await;
        let committed = harness.0.transact(write_to_all_shards("new")).await;
        committed.expect("no conflict");
        let ranges = ["a/", "b"].map(|prefix| ListQuery::new(prefix, 10));
        let found = if is_count {
            harness.0.count_in(Source::Present, &ranges).await
        } else {
            let page = harness
                .0
                .list_in(
                    Source::Present,
                    &ranges,
                    &trandb_engine::Folders::default(),
                    ShownTtl::Own,
                )
                .await;
            page.map(|page| page.keys.len() as u64)
        };
        assert_eq!(found, Ok(3), "a count: {is_count}");
    }
}
