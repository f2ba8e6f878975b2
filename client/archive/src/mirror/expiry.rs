//! The expiry of mirrored keys.
//!
//! A key must stay in the target until the source reports its removal. Otherwise the target would match no moment of
//! the source. So the key is [held](Ttl::held): it shows its true time to live, but does not expire. A promotion ends
//! the holds.
//!
//! Earlier releases *postponed* the times to live by 50 years instead. A sweep or a promotion corrects them.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;
use trandb_client::{Client, Key, KeyInfo, Mutation, Ttl};
use trandb_common::limits::LIST_LIMIT_MAX;

use super::{corrections::Corrections, state::MirrorState, target::Target};
use crate::{error::Error, source::Beginning};

const YEAR: Duration = Duration::from_hours(365 * 24);
const POSTPONEMENT: Duration = YEAR.saturating_mul(50);

/// The shortest time to live that counts as postponed. A postponed time to live falls below it only if its mirror has
/// stood still for years.
const POSTPONED_MIN: Duration = YEAR.saturating_mul(45);

/// The difference between the times to live in source and target that a sweep leaves alone, in seconds.
const DRIFT_SECONDS_MAX: u32 = 2;

/// The time to live to write for a key that has `left` in the source.
pub(super) fn held_ttl(left: Duration) -> Ttl {
    Ttl::rounded_up(left).held()
}

impl MirrorState {
    /// The true time to live of a key that has `ttl` in the mirror with this state, or in a copy of that mirror.
    pub fn true_ttl(&self, key: &Key, ttl: Ttl) -> Ttl {
        let is_postponed = !self.has_true_ttls
            && key.as_str().starts_with(&self.prefix)
            && Duration::from(ttl) > POSTPONED_MIN;
        if is_postponed {
            Ttl::rounded_up(Duration::from(ttl).saturating_sub(POSTPONEMENT))
        } else {
            ttl
        }
    }
}

/// One pass over the keys of the target, which finds the [`Corrections`] of their times to live.
///
/// Source and target differ after an outage of a cluster, in which its keys do not age, and after a slow commit. The
/// pass also holds the keys that were postponed.
pub(super) struct Sweep {
    pub(super) began: Instant,
    after: Option<Key>,
}

impl Sweep {
    pub(super) fn begin() -> Self {
        Self {
            began: Instant::now(),
            after: None,
        }
    }

    /// Compares one page of keys. Returns the rest of the pass, if there is one.
    pub(super) async fn advance(
        self,
        source: &Client,
        target: &mut Target<'_>,
        corrections: &mut Corrections,
    ) -> Result<Option<Self>, Error> {
        let mut state = target.state.clone().unwrap_or_default();
        let page_of = |client: &Client| {
            let list = client
                .list(&state.prefix)
                .consistent(false)
                .limit(LIST_LIMIT_MAX);
            self.after.iter().fold(list, trandb_client::List::after)
        };
        let page = page_of(target.client).page().await.map_err(Error::Target)?;
        let mut next = page.next;
        let mut expiring: Vec<_> = page.keys.into_iter().filter_map(with_ttl).collect();
        let mut in_source = BTreeMap::new();
        if !expiring.is_empty() {
            // A source that can hold keys also tells the times of sessions.
            let list = if state.source.can_hold {
                page_of(source).session_ttl()
            } else {
                page_of(source)
            };
            let page = list.page().await?;
            in_source.extend(page.keys.into_iter().filter_map(with_ttl));
            // The source may have keys that the target has yet to get, so that its page ends sooner.
            next = next.into_iter().chain(page.next).min();
            expiring.retain(|(key, _)| next.as_ref().is_none_or(|last| key <= last));
        }
        let (mut drifted, mut writes) = (BTreeMap::new(), Vec::new());
        for (key, shown) in expiring {
            let own = state.true_ttl(&key, shown);
            let differs = |ttl: &Ttl| own.seconds().abs_diff(ttl.seconds()) > DRIFT_SECONDS_MAX;
            drifted.extend(in_source.remove_entry(&key).filter(|(_, ttl)| differs(ttl)));
            if own != shown {
                let ttl = Some(held_ttl(own.into()));
                writes.push(Mutation::SetTtl { key, ttl });
            }
        }
        if !drifted.is_empty() {
            corrections.add(drifted, Beginning::now(source, &state.prefix).await?);
        }
        state.has_true_ttls |= next.is_none();
        if !writes.is_empty() || target.state.as_ref() != Some(&state) {
            target.commit(writes, state).await?;
        }
        Ok(next.map(|last| Self {
            after: Some(last),
            ..self
        }))
    }
}

fn with_ttl(listed: KeyInfo) -> Option<(Key, Ttl)> {
    Some((listed.key, listed.ttl?))
}
