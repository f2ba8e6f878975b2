//! Compares the target of a restore with the entries that were written to it.

use std::{collections::HashMap, time::Duration};

use futures_util::TryStreamExt as _;
use tokio::time::Instant;
use trandb_backup::{Block, RESTORE_KEY};
use trandb_client::{Client, Key};
use trandb_common::limits::{LIST_LIMIT_MAX, RANGE_KEYS_MAX};

use super::record::is_forbidden;
use crate::{
    blocks::groups,
    digest::{Digest, hash},
    error::{Error, RestoreError},
};

/// The entries that the target must have.
pub(super) struct Expected {
    began: Instant,
    /// The entries without an expiry.
    permanent: Digest,
    /// The hash of each other entry, with the seconds after `began` for which it certainly lasts.
    expiring: HashMap<u64, u32>,
}

impl Expected {
    pub(super) fn new() -> Self {
        Self {
            began: Instant::now(),
            permanent: Digest::default(),
            expiring: HashMap::new(),
        }
    }

    /// Adds a block that is about to be written.
    pub(super) fn add(&mut self, block: &Block) {
        let elapsed = u32::try_from(self.began.elapsed().as_secs()).unwrap_or(u32::MAX);
        for (key, value, ttl) in block {
            let hash = hash(key, value.as_bytes());
            match ttl {
                None => self.permanent.add(hash),
                // The clock of the target may run a little faster.
                Some(ttl) => drop(self.expiring.insert(
                    hash,
                    elapsed.saturating_add(ttl.seconds() - ttl.seconds().div_ceil(50)),
                )),
            }
        }
    }

    /// Reads all keys of `target`. They must be exactly the expected ones, except for those whose time may be over.
    pub(super) async fn verify(mut self, target: &Client) -> Result<(), Error> {
        let (mut expected, mut found) = (self.permanent, Digest::default());
        for_each_entry(target, |key, value, expires| {
            let hash = hash(key, value);
            match expires {
                _ if key.as_str() == RESTORE_KEY => {}
                false => found.add(hash),
                true => {
                    found.add(!hash);
                    if self.expiring.remove(&hash).is_some() {
                        expected.add(!hash);
                    }
                }
            }
        })
        .await?;
        let elapsed = self.began.elapsed();
        for (hash, seconds) in self.expiring {
            if Duration::from_secs(seconds.into()) > elapsed {
                expected.add(!hash);
            }
        }
        if found == expected {
            return Ok(());
        }
        let (expected, found) = (expected.to_string(), found.to_string());
        Err(RestoreError::Differs { expected, found }.into())
    }
}

/// Visits each key that the token may read, with its value and whether it expires.
async fn for_each_entry(
    target: &Client,
    mut visit: impl FnMut(&Key, &[u8], bool),
) -> Result<(), Error> {
    if !target
        .list("")
        .limit(1)
        .values()
        .await
        .is_err_and(|error| is_forbidden(&error))
    {
        let mut entries = target.list("").limit(RANGE_KEYS_MAX).stream_values();
        while let Some(entry) = entries.try_next().await? {
            visit(&entry.key, &entry.value(), entry.ttl.is_some());
        }
        return Ok(());
    }
    // A page with values needs the right to its whole range. A listing leaves the other keys out.
    let mut pages = target.list("").stream_with_ttl().try_chunks(LIST_LIMIT_MAX);
    while let Some(page) = pages.try_next().await.map_err(|failed| failed.1)? {
        for group in groups(page, |listed| usize::try_from(listed.size).unwrap_or(0)) {
            let entries = target
                .get_many(group.iter().map(|listed| &listed.key))
                .await?;
            for (listed, entry) in group.iter().zip(entries) {
                if let Some(entry) = entry {
                    visit(&listed.key, &entry.value, listed.ttl.is_some());
                }
            }
        }
    }
    Ok(())
}
