//! Lists the keys, and then reads their values in batches. A token that may read only a part of the prefix can open a
//! snapshot only through a listing.

use trandb_client::{Client, KeyInfo};
use trandb_common::limits::{LIST_LIMIT_MAX, VALUE_BYTES_MAX};

use super::lines::Lines;
use crate::failure::{Exit, Failure};

/// Writes all lines, as of one moment.
pub(super) async fn export(
    client: &Client,
    prefix: &str,
    lines: &mut Lines,
) -> Result<(), Failure> {
    // A first page of one key has a next page, and so opens the snapshot.
    let mut list = client.list(prefix).session_ttl().hold().limit(1);
    let mut snapshot = None;
    loop {
        let page = list.page().await?;
        snapshot = snapshot.or(page.snapshot.map(|id| client.snapshot_by_id(id)));
        for batch in batches(&page.keys) {
            let keys = batch.iter().map(|listed| &listed.key);
            let entries = match &snapshot {
                Some(snapshot) => snapshot.get_many(keys).await?,
                None => client.get_many(keys).await?,
            };
            for (listed, entry) in batch.iter().zip(entries) {
                let Some(entry) = entry.filter(|entry| entry.version == listed.version) else {
                    let what = format!("{:?} has changed during the export", listed.key);
                    return Err(Failure::new(Exit::RetryLater, what));
                };
                lines.write(listed.key.clone(), &entry.value, listed.ttl)?;
            }
        }
        let Some(next) = page.next else { return Ok(()) };
        list = list.after(next).limit(LIST_LIMIT_MAX);
    }
}

/// Splits `keys` into batches whose values fit into one response.
fn batches(mut keys: &[KeyInfo]) -> impl Iterator<Item = &[KeyInfo]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let count = keys.iter().take_while(|listed| {
            let has_room = bytes < VALUE_BYTES_MAX as u64;
            bytes += listed.size;
            has_room
        });
        keys.split_off(..count.count())
            .filter(|batch| !batch.is_empty())
    })
}
