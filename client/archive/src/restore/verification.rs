//! Compares the target of a restore with the entries that were written to it.

use std::{collections::HashMap, time::Duration};

use tokio::time::Instant;
use trandb_backup::{Block, RESTORE_KEY};
use trandb_client::{Client, Key, KeyPage, List};
use trandb_common::limits::{LIST_LIMIT_MAX, RANGE_KEYS_MAX};

use super::rate_limit::patiently;
use crate::{
    blocks::groups,
    digest::{Digest, hash},
    error::{Error, RestoreError},
    mirror::is_bookkeeping,
    rights::lacks_right,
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
                Some(ttl) => {
                    let lasts = ttl.seconds() - ttl.seconds().div_ceil(50);
                    self.expiring.insert(hash, elapsed.saturating_add(lasts));
                }
            }
        }
    }

    /// Accepts that the `kept` entries expire at any time. An earlier restore has started their times to live.
    pub(super) fn allow_expiry(&mut self, kept: &Block) {
        for (key, value, _) in kept.iter().filter(|(.., ttl)| ttl.is_some()) {
            self.expiring.insert(hash(key, value.as_bytes()), 0);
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

/// Counts the keys that the token may read, without those of the tools.
pub(super) async fn count_keys(target: &Client) -> Result<u64, Error> {
    let (mut count, mut rest) = (
        0,
        Some(target.list("").consistent(false).limit(LIST_LIMIT_MAX)),
    );
    while let Some(page) = next_page(&mut rest).await? {
        let keys = page.keys.iter().filter(|it| !is_bookkeeping(&it.key));
        count += keys.count() as u64;
    }
    Ok(count)
}

/// Returns the first page of `rest`, and leaves the remainder of the listing there.
async fn next_page(rest: &mut Option<List>) -> Result<Option<KeyPage>, Error> {
    let Some(list) = rest.take() else {
        return Ok(None);
    };
    let page = patiently(|| list.page()).await?;
    *rest = page.next.as_ref().map(|last| list.after(last));
    Ok(Some(page))
}

/// Visits each key that the token may read, with its value and whether it expires.
async fn for_each_entry(
    target: &Client,
    mut visit: impl FnMut(&Key, &[u8], bool),
) -> Result<(), Error> {
    let mut list = target.list("").limit(RANGE_KEYS_MAX);
    loop {
        let page = match patiently(|| list.values()).await {
            Err(error) if lacks_right(&error) => break,
            page => page?,
        };
        for entry in &page.values {
            visit(&entry.key, &entry.value(), entry.ttl.is_some());
        }
        let Some(last) = page.next else { return Ok(()) };
        list = list.after(last);
    }
    // A page with values needs the right to its whole range. A listing leaves the other keys out.
    let mut rest = Some(list.limit(LIST_LIMIT_MAX));
    while let Some(page) = next_page(&mut rest).await? {
        for group in groups(page.keys, |listed| {
            usize::try_from(listed.size).unwrap_or(0)
        }) {
            let keys: Vec<_> = group.iter().map(|listed| listed.key.clone()).collect();
            let entries = patiently(|| target.get_many(&keys)).await?;
            for (listed, entry) in group.iter().zip(entries) {
                if let Some(entry) = entry {
                    visit(&listed.key, &entry.value, listed.ttl.is_some());
                }
            }
        }
    }
    Ok(())
}
