//! Reads a snapshot in pages with values. The next page is read while one is written, so two are in memory.

use tokio::task::{JoinSet, coop};
use trandb_client::List;
use trandb_common::limits::RANGE_KEYS_MAX;

use super::lines::Lines;
use crate::failure::Failure;

pub(super) async fn export(list: List, lines: &mut Lines) -> Result<(), Failure> {
    let list = list.limit(RANGE_KEYS_MAX);
    let read = |list: List| async move { list.values().await };
    let mut reading = JoinSet::new();
    reading.spawn(read(list.clone()));
    while let Some(page) = reading.join_next().await {
        let page = page.map_err(|error| Failure::internal(&error))??;
        if let Some(next) = page.next {
            reading.spawn(read(list.clone().after(next)));
        }
        for entry in page.values {
            let value = entry.value();
            lines.write(entry.key, &value, entry.ttl)?;
            // Ctrl-C must not wait for a slow reader to take the whole page.
            coop::consume_budget().await;
        }
    }
    Ok(())
}
