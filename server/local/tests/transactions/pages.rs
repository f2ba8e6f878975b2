//! Pages that a transaction reads under locks.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;
use trandb_common::{
    KeyRange,
    predicate::{Predicates, RangeRead},
};
use trandb_database::transactions::TransactionSpec;
use trandb_engine::{Step, TransactionOps, ValidTransaction};

use super::harness::{CommandFault, Harness, TIMEOUT, key, put};

const DELAY: Duration = Duration::from_millis(300);

/// Eight such values fill a page, and five the share of a shard.
const VALUE_BYTES: usize = 512 * 1024;

/// The first shard is the home.
fn read_beside_a_write(limit: usize, reverse: bool) -> TransactionSpec {
    let operations = TransactionOps {
        writes: vec![put(&key("a", 0), "")],
        ..TransactionOps::default()
    };
    let mut predicates = Predicates::default();
    let read = RangeRead::new(0, KeyRange::prefix("row/"), Some(limit), reverse);
    predicates.range_reads.push(read);
    TransactionSpec {
        id: None,
        body: ValidTransaction::with_predicates(operations, predicates).expect("legal"),
        timeout: TIMEOUT,
    }
}

/// Local shards share their large values with the coordinator, so the references show the rows that it holds.
#[tokio::test(start_paused = true)]
async fn coordinator_drops_the_rows_beyond_a_page() {
    for (limit, reverse, held, returned) in [(100, false, 9, 8), (5, false, 5, 5), (5, true, 5, 5)]
    {
        let (harness, mut keys, mut values) = (Harness::new(), Vec::new(), Vec::new());
        let text = "v".repeat(VALUE_BYTES);
        for (number, shard) in [1, 2, 2, 2, 2, 2, 1, 1, 1, 1, 1].into_iter().enumerate() {
            let key = key(&format!("row/{number:02}"), shard);
            harness.put(&key, &text).await;
            values.push(harness.get(&key).await.expect("stored").value.into_shared());
            keys.push(key);
        }
        let references = || values.iter().map(Arc::strong_count).sum::<usize>();
        let before = references();
        harness.faults().set_faults(Box::new(|step, _| {
            (step == Step::Commit).then_some(CommandFault::DelayedCommand(2 * DELAY))
        }));
        let spec = read_beside_a_write(limit, reverse);
        let (committed, ()) = tokio::join!(harness.0.transact(spec), async {
            sleep(DELAY).await;
            assert_eq!(references() - before, held, "limit {limit}");
        });
        let page = committed.expect("no conflict").ranges.pages.remove(0);
        assert!(page.has_more, "limit {limit}");
        if reverse {
            keys.reverse();
        }
        let found: Vec<_> = page.rows.into_iter().map(|row| row.key).collect();
        assert_eq!(found, keys[..returned], "limit {limit}");
    }
}
