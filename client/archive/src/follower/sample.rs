//! Single keys that tell about a database: whether it has data of an archive, and whether it is a copy.

use trandb_backup::{Block, Contents, MIRROR_KEY, RESTORE_KEY};
use trandb_client::{Client, RangeEntry, Value};

use super::lock::LockedArchive;
use crate::{archive::Origin as _, archive::chain::Chain, error::Error};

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

    /// Whether the database has one of the keys, with a value that `matches` the saved one.
    pub(super) async fn has_match_in(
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

/// Reads the keys that a mirror and a restore keep in their target, and returns what they tell.
pub async fn read_marks(client: &Client) -> Result<Contents, Error> {
    let mut contents = Contents::default();
    for key in [MIRROR_KEY, RESTORE_KEY] {
        if let Some(entry) = read(client, key).await? {
            let value = Value::try_from(entry.value().to_vec()).unwrap_or_default();
            contents.add(&vec![(entry.key, value, None)]);
        }
    }
    Ok(contents)
}

/// Reads a key as a page. The follower within a server reaches no route of a single key.
async fn read(client: &Client, key: &str) -> Result<Option<RangeEntry>, Error> {
    let mut page = client.list(key).limit(1).values().await?;
    Ok(page.values.pop().filter(|entry| entry.key.as_str() == key))
}
