//! Compares the target of a restore with the entries that were written to it.

use std::{collections::HashMap, time::Duration};

use futures_util::TryStreamExt as _;
use tokio::time::Instant;
use trandb_backup::{Block, RESTORE_KEY};
use trandb_client::Client;
use trandb_common::limits::RANGE_KEYS_MAX;

use super::RestoreError;
use crate::{
    digest::{Digest, hash},
    error::Error,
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
        let mut entries = target.list("").limit(RANGE_KEYS_MAX).stream_values();
        while let Some(entry) = entries.try_next().await? {
            if entry.key.as_str() == RESTORE_KEY {
                continue;
            }
            let hash = hash(&entry.key, &entry.value());
            if entry.ttl.is_none() {
                found.add(hash);
            } else {
                found.add(!hash);
                if self.expiring.remove(&hash).is_some() {
                    expected.add(!hash);
                }
            }
        }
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
