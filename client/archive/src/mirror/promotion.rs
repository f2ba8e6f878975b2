//! Makes a mirror a database of its own.

use trandb_client::{Check, Client, Mutation, TransactionOps, claim::Claim};
use trandb_common::limits::LIST_LIMIT_MAX;

use super::{
    expiry::count_long_ttls,
    state::{MirrorState, STATE_KEY},
    target::Target,
};
use crate::{
    database::{Database, Fate},
    error::{Error, MirrorError},
    rights::check_may_read,
    time::Time,
};

/// The number of conflicts at one page that a promotion outlasts. A running mirror changes the state many times a
/// second, and keys expire while they are listed.
const CONFLICTS_MAX: usize = 100;

/// Makes a mirror a database of its own: starts the expiry of its keys, deletes its state, and ends its claim. A
/// process that still mirrors into it fails. After an error the call can be repeated. Returns the moment of the source
/// that it holds.
///
/// # Errors
///
/// Refuses a mirror that fails [`MirrorState::check`], unless `accepts_partial` or its promotion has begun.
pub async fn promote(client: &Client, accepts_partial: bool) -> Result<Time, Error> {
    promote_keys(client, accepts_partial, Keys::Held).await
}

/// The keys of a database that has the state of a mirror.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keys<'a> {
    /// A mirror has written them. None expires before the promotion.
    Held,
    /// A restore has written them under this claim. They expire already, unless their times to live are postponed.
    Restored(Option<&'a Claim>),
}

async fn promote_keys(
    client: &Client,
    accepts_partial: bool,
    keys: Keys<'_>,
) -> Result<Time, Error> {
    let (mut conflicts, mut reached) = (0, None);
    loop {
        let mut target = match keys {
            Keys::Held => Target::open(client).await?,
            Keys::Restored(claim) => Target::read(client, claim.cloned()).await?,
        };
        let promoted_through = target
            .state
            .as_ref()
            .and_then(|state| state.promoted_through.clone());
        if promoted_through != reached {
            (conflicts, reached) = (0, promoted_through);
        }
        match target.check_moment() {
            Ok(()) | Err(MirrorError::Promoted) => {}
            Err(error) if accepts_partial && error != MirrorError::NoMirror => {}
            Err(error) => return Err(error.into()),
        }
        match start_expiry(&mut target, keys).await {
            Err(Error::Mirror(MirrorError::Overtaken | MirrorError::Diverged(_)))
                if conflicts < CONFLICTS_MAX =>
            {
                conflicts += 1;
            }
            result => return result,
        }
    }
}

/// Starts the expiry of all held keys in a mirror that has lost its state, and ends its claim. A mirror that has its
/// state is promoted as usual.
///
/// Returns the number of keys that keep a time to live which may be postponed.
pub async fn release_keys(client: &Client) -> Result<u64, Error> {
    let (mut target, mut doubtful) = (Target::open(client).await?, 0);
    if target.state.is_none() {
        check_may_read(client, "").await.map_err(Error::Target)?;
        if target.database.can_hold {
            doubtful = count_long_ttls(client).await?;
        }
        let state = first_state(&mut target);
        target.take_claim(state).await?;
    }
    promote(client, false).await.map(|_| doubtful)
}

/// The state with which a promotion begins. It names a new claim if the mirror has none, because the promotion would
/// give a time to live to a value that a client writes meanwhile.
fn first_state(target: &mut Target<'_>) -> MirrorState {
    let mut state = target.state.clone().unwrap_or_else(|| MirrorState {
        prefix: target.prefix().unwrap_or_default().to_owned(),
        // No read tells a postponed time to live from a true one. But every mirror has postponed them in a database
        // that cannot hold keys.
        has_true_ttls: target.database.can_hold,
        ..MirrorState::default()
    });
    // A recovered shard may have lost pages that the state counts as done.
    if target.database.fate_since_copy(&state.target) == Fate::Recovered {
        (state.promoted_through, state.target) = (None, target.database.without_earlier_runs());
    }
    state.promoted_through.get_or_insert_default();
    state.replaced = None;
    if target.can_claim {
        state.claim = Some(target.choose_claim(&state.prefix));
    }
    state
}

/// Promotes a database that was restored from the backup of a mirror. Does nothing to any other one, or if that mirror
/// was incomplete. It writes under the restore's `claim`, and does not end it.
pub(crate) async fn promote_copy(client: &Client, claim: Option<&Claim>) -> Result<(), Error> {
    let entry = match client.get(STATE_KEY).await {
        // If the token may not read the key, the restore has not written it either.
        Err(error) if error.code() == Some("forbidden") => None,
        entry => entry?,
    };
    match entry.and_then(|entry| MirrorState::parse(&entry.value)) {
        Some(state) if state.is_consistent() => {
            match Box::pin(promote_keys(client, true, Keys::Restored(claim))).await {
                Err(Error::Target(error)) => Err(error.into()),
                promoted => promoted.map(drop),
            }
        }
        _ => Ok(()),
    }
}

async fn start_expiry(target: &mut Target<'_>, keys: Keys<'_>) -> Result<Time, Error> {
    let mut state = first_state(target);
    if keys == Keys::Held {
        // A key that the listing left out would never expire.
        check_may_read(target.client, &state.prefix)
            .await
            .map_err(Error::Target)?;
    }
    // This ends a process that still mirrors. It also gives the claim back to a shard that has lost it in a recovery.
    target.take_claim(state.clone()).await?;
    // Without a claim a client may replace a listed value. So each key gets a check, which takes half of the room.
    let is_checked = !target.has_claim();
    let limit = LIST_LIMIT_MAX / if is_checked { 2 } else { 1 };
    loop {
        let mut list = target.client.list(&state.prefix).limit(limit);
        if let Some(last) = state
            .promoted_through
            .as_deref()
            .filter(|last| !last.is_empty())
        {
            list = list.after(last);
        }
        let page = list.page().await.map_err(Error::Target)?;
        let mut operations = TransactionOps::default();
        for listed in page.keys {
            let ttl = listed.ttl.map(|shown| state.true_ttl(&listed.key, shown));
            if ttl.is_some() && (keys == Keys::Held || ttl != listed.ttl) {
                let (key, version) = (listed.key.clone(), Some(listed.version));
                operations
                    .checks
                    .extend(is_checked.then_some(Check { key, version }));
                let key = listed.key;
                operations.writes.push(Mutation::SetTtl { key, ttl });
            }
        }
        let Some(last) = page.next else {
            let present = Database::of(target.client).await.map_err(Error::Target)?;
            if present.fate_since(&target.database) == Fate::Recovered {
                return Err(MirrorError::Overtaken.into());
            }
            return target
                .end(operations, keys == Keys::Held)
                .await
                .map(|()| state.time());
        };
        state.promoted_through = Some(last.as_str().to_owned());
        if !operations.writes.is_empty() {
            target.commit_checked(operations, state.clone()).await?;
        }
    }
}
