//! Times to live that a sweep has read in the source, on their way to the target.
//!
//! The source is ahead of the target. The time to live of one of its keys may thus belong to a value that the target has
//! yet to get. So a correction waits until the mirror has passed the moment of its reading. A change of the key in
//! between drops the correction, because the change brings its own time to live.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use tokio::time::Instant;
use trandb_client::{Key, Mutation, Ttl};

use super::target::Target;
use crate::{error::Error, source::Beginning};

/// The number of waiting pages at which a sweep pauses.
const PAGES_MAX: usize = 32;

/// The corrections that wait, the oldest first.
#[derive(Default)]
pub(super) struct Corrections {
    pages: VecDeque<Page>,
}

struct Page {
    ttls: BTreeMap<Key, Ttl>,
    read_at: Instant,
    /// A moment of the source after the reading.
    due: Beginning,
}

impl Corrections {
    pub(super) fn has_room(&self) -> bool {
        self.pages.len() < PAGES_MAX
    }

    /// Adds the `ttls` of one page, which the source has had just before `due`.
    pub(super) fn add(&mut self, ttls: BTreeMap<Key, Ttl>, due: Beginning) {
        let read_at = Instant::now();
        self.pages.push_back(Page { ttls, read_at, due });
    }

    /// Drops the corrections of keys that change.
    pub(super) fn drop_changed<'a>(&mut self, keys: impl Iterator<Item = &'a Key>) {
        for key in keys {
            for page in &mut self.pages {
                page.ttls.remove(key);
            }
        }
    }

    /// Commits the corrections whose moment the target has passed.
    pub(super) async fn commit_due(&mut self, target: &mut Target<'_>) -> Result<(), Error> {
        if self.pages.is_empty() {
            return Ok(());
        }
        let state = target.state.clone().unwrap_or_default();
        let position = state.position().unwrap_or_default();
        while let Some(page) = self.pages.pop_front_if(|it| it.due.is_passed_at(&position)) {
            let age = page.read_at.elapsed();
            let correct = |(key, ttl): (Key, Ttl)| {
                let ttl = Some(Ttl::rounded_up(Duration::from(ttl).saturating_sub(age)).held());
                Mutation::SetTtl { key, ttl }
            };
            let writes: Vec<_> = page.ttls.into_iter().map(correct).collect();
            if !writes.is_empty() {
                target.commit(writes, state.clone()).await?;
            }
        }
        Ok(())
    }
}
