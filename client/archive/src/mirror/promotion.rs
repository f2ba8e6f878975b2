//! Makes a mirror a database of its own.

use trandb_client::{Client, Mutation, claim::Claim};
use trandb_common::limits::LIST_LIMIT_MAX;

use super::{
    expiry::{count_long_ttls, with_ttl},
    state::{MirrorState, STATE_KEY, Target},
};
use crate::{
    error::{Error, MirrorError},
    rights::check_may_read,
    time::Time,
};

/// The number of conflicts at one page that a promotion outlasts. A running mirror changes the state many times a
/// second, and keys expire while they are listed.
const CONFLICTS_MAX: usize = 100;

/// Makes a mirror a database of its own: starts the expiry of its keys, and deletes its state. A process that still
/// mirrors into it fails. After an error the call can be repeated. Returns the moment of the source that it holds.
///
/// # Errors
///
/// Refuses a mirror that fails [`MirrorState::check`], unless `accepts_partial`.
pub async fn promote(client: &Client, accepts_partial: bool) -> Result<Time, Error> {
    promote_keys(client, accepts_partial, Keys::Held, None).await
}

/// The keys of a database that has the state of a mirror.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keys {
    /// A mirror has written them. None expires before the promotion.
    Held,
    /// A restore has written them. They expire already, unless their times to live are postponed.
    Restored,
}

async fn promote_keys(
    client: &Client,
    accepts_partial: bool,
    keys: Keys,
    claim: Option<&Claim>,
) -> Result<Time, Error> {
    let (mut conflicts, mut reached) = (0, None);
    loop {
        let mut target = Target::open(client).await?;
        target.claim = claim;
        let promoted_through = target
            .state
            .as_ref()
            .and_then(|state| state.promoted_through.clone());
        let has_begun = promoted_through.is_some();
        if promoted_through > reached {
            (conflicts, reached) = (0, promoted_through);
        }
        match target.check_moment() {
            Err(error @ MirrorError::NoMirror) => return Err(error.into()),
            Err(error) if !accepts_partial && !has_begun => return Err(error.into()),
            _ => {}
        }
        match start_expiry(&mut target, keys).await {
            Err(Error::Mirror(MirrorError::Overtaken | MirrorError::KeyDeleted))
                if conflicts < CONFLICTS_MAX =>
            {
                conflicts += 1;
            }
            result => return result,
        }
    }
}

/// Starts the expiry of all held keys in a mirror that has lost its state. No client may write meanwhile. A mirror that
/// has its state is promoted as usual.
///
/// No read tells a postponed time to live from a true one. So times count as postponed only in a database that cannot
/// hold keys, where every mirror postpones them. Returns the number of keys that keep a time which may be postponed.
pub async fn release_keys(client: &Client) -> Result<u64, Error> {
    let (mut target, mut doubtful) = (Target::open(client).await?, 0);
    if target.state.is_none() {
        check_may_read(client, "").await.map_err(Error::Target)?;
        if target.database.can_hold {
            doubtful = count_long_ttls(client).await?;
        }
        let state = MirrorState {
            has_true_ttls: target.database.can_hold,
            promoted_through: Some(String::new()),
            ..MirrorState::default()
        };
        target.commit(Vec::new(), state).await?;
    }
    promote(client, false).await.map(|_| doubtful)
}

/// Promotes a database that was restored from the backup of a mirror. Does nothing to any other one. Returns `false`,
/// and leaves the state, if that mirror was incomplete.
pub(crate) async fn promote_copy(client: &Client, claim: Option<&Claim>) -> Result<bool, Error> {
    let entry = match client.get(STATE_KEY).await {
        // If the token may not read the key, the restore has not written it either.
        Err(error) if error.code() == Some("forbidden") => None,
        entry => entry?,
    };
    match entry.and_then(|entry| MirrorState::parse(&entry.value)) {
        Some(state) if state.is_consistent() => promote_keys(client, true, Keys::Restored, claim)
            .await
            .map(|_| true),
        state => Ok(state.is_none()),
    }
}

async fn start_expiry(target: &mut Target<'_>, keys: Keys) -> Result<Time, Error> {
    let mut state = target.state.clone().unwrap_or_default();
    if keys == Keys::Held {
        // A key that the listing left out would never expire.
        check_may_read(target.client, &state.prefix)
            .await
            .map_err(Error::Target)?;
    }
    // This ends a process that still mirrors.
    state.promoted_through.get_or_insert_default();
    target.commit(Vec::new(), state.clone()).await?;
    loop {
        let mut list = target.client.list(&state.prefix).limit(LIST_LIMIT_MAX);
        if let Some(last) = state
            .promoted_through
            .as_deref()
            .filter(|last| !last.is_empty())
        {
            list = list.after(last);
        }
        let page = list.page().await.map_err(Error::Target)?;
        let release = |(key, shown)| {
            let ttl = Some(state.true_ttl(&key, shown));
            (keys == Keys::Held || ttl != Some(shown)).then_some(Mutation::SetTtl { key, ttl })
        };
        let writes: Vec<_> = page
            .keys
            .into_iter()
            .filter_map(with_ttl)
            .filter_map(release)
            .collect();
        let Some(last) = page.next else {
            return target
                .end(writes, keys == Keys::Held)
                .await
                .map(|()| state.time());
        };
        state.promoted_through = Some(last.as_str().to_owned());
        if !writes.is_empty() {
            target.commit(writes, state.clone()).await?;
        }
    }
}
