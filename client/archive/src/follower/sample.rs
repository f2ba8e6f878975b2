//! Some keys of a base, which tell whether a database has data of an archive.

use trandb_backup::Block;
use trandb_client::{Client, RangeEntry};

use super::lock::LockedArchive;
use crate::{archive::chain::Chain, error::Error};

/// The most keys and the longest value of a sample.
const KEYS_MAX: usize = 1_000;
const VALUE_BYTES_MAX: usize = 16 * 1024;

/// The first keys of a base that do not expire.
pub(super) struct Sample(Block);

impl Sample {
    /// A base that is damaged counts as far as it can be read.
    pub(super) async fn of(archive: &LockedArchive, chain: &Chain) -> Result<Self, Error> {
        let chain = chain.clone();
        let read = archive.work(move |_| {
            let mut base = chain.open_base().ok();
            let entries = std::iter::from_fn(|| base.as_mut()?.next_block().ok()?).flatten();
            let lasting =
                entries.filter(|(_, value, ttl)| ttl.is_none() && value.len() <= VALUE_BYTES_MAX);
            Ok(lasting.take(KEYS_MAX).collect())
        });
        read.await.map(Self)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the database has one of the keys.
    pub(super) async fn has_key_in(&self, client: &Client) -> Result<bool, Error> {
        self.has_match_in(client, |_, _| true).await
    }

    /// Whether the database has one of the keys with its value.
    pub(super) async fn has_value_in(&self, client: &Client) -> Result<bool, Error> {
        self.has_match_in(client, |saved, present| saved == present)
            .await
    }

    async fn has_match_in(
        &self,
        client: &Client,
        matches: fn(&[u8], &[u8]) -> bool,
    ) -> Result<bool, Error> {
        for (key, value, _) in &self.0 {
            if read(client, key.as_str())
                .await?
                .is_some_and(|entry| matches(value.as_bytes(), &entry.value()))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Reads a key as a page. The follower within a server reaches no route of a single key.
pub(super) async fn read(client: &Client, key: &str) -> Result<Option<RangeEntry>, Error> {
    let mut page = client.list(key).limit(1).values().await?;
    Ok(page.values.pop().filter(|entry| entry.key.as_str() == key))
}
