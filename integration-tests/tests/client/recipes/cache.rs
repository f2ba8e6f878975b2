use std::collections::BTreeMap;

use futures_util::StreamExt;
use tokio::sync::watch;
use trandb_client::{Change, ChangeOp, Client, Error, Key, WatchEventKind};

/// The last put of each key, with its version and value.
pub type Cache = BTreeMap<Key, Change>;

/// Keeps `cache` equal to the keys under `config/`. Its readers never see half of a transaction.
pub async fn follow(client: &Client, cache: &watch::Sender<Cache>) -> Result<(), Error> {
    let mut events = client.watch("config/").initial().await?;
    let mut present = Cache::new();
    while let Some(event) = events.next().await {
        let event = match event {
            Err(error) if error.is_retryable() => continue,
            event => event?,
        };
        match event.kind {
            WatchEventKind::Reset => present.clear(),
            WatchEventKind::Present => apply(&mut present, event.changes),
            WatchEventKind::Synced => {
                cache.send_modify(|keys| *keys = std::mem::take(&mut present));
            }
            _ => cache.send_modify(|keys| apply(keys, event.changes)),
        }
    }
    Ok(())
}

fn apply(keys: &mut Cache, changes: Vec<Change>) {
    for change in changes {
        match change.op {
            ChangeOp::Put => keys.insert(change.key.clone(), change),
            ChangeOp::Delete | ChangeOp::Expire => keys.remove(&change.key),
        };
    }
}
