//! Ends a mirror, and makes its keys ordinary keys.
//!
//! 1. The state is marked as being promoted, which stops a process that still mirrors.
//! 2. The keys begin to expire, page by page.
//! 3. One transaction ends the claim, and deletes the state or replaces it with a [`Record`](super::state::Record).
//!
//! Each value is smaller than the value that it replaces, so a database whose memory is full accepts all steps.

use trandb_client::{
    Check, Client, KeyInfo, Mutation, TransactionOps,
    claim::{Claim, ClaimAction},
};
use trandb_common::limits::LIST_LIMIT_MAX;

use super::{
    state::{MirrorState, Writer},
    target::{Target, to_json},
};
use crate::{
    database::{Database, Fate},
    error::{Error, MirrorError},
    rights::check_may_read,
    time::Time,
};

/// The number of conflicts in a row that a promotion outlasts. A running mirror changes the state many times a second,
/// and keys expire while they are listed.
const CONFLICTS_MAX: usize = 100;

/// The occasion for the end of a mirror.
#[derive(Clone, Copy)]
enum Ending<'a> {
    Promotion(Consent),
    /// The operator ends this claim.
    Abandonment(&'a Claim),
    /// Like `Abandonment`, but the state is neither read nor written.
    ClaimOnly(&'a Claim),
}

/// The databases that a promotion accepts, besides a mirror that passes [`MirrorState::check`] or is partly promoted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consent {
    /// No other database.
    None,
    /// A mirror that is inconsistent, has diverged, or was abandoned.
    Partial,
    /// A database without the state of a mirror. It may have lost that state, and still have held keys.
    WithoutState,
}

/// Makes a mirror a database of its own. A process that still mirrors into it fails. After an error the call can be
/// repeated. Returns the moment of the source that the database holds.
pub async fn promote(client: &Client, consent: Consent) -> Result<Time, Error> {
    end_mirror(&client.accepting_partial(), Ending::Promotion(consent)).await
}

/// See [`abandon`](crate::abandon).
pub(crate) async fn abandon(client: &Client, claim: &Claim) -> Result<bool, Error> {
    let end = async |ending| match end_mirror(client, ending).await {
        Err(error) if !error.is_transient() => Ok(false),
        ended => ended.map(|_| true),
    };
    if end(Ending::Abandonment(claim)).await? {
        return Ok(true);
    }
    // A busy mirror wins each conflict over its state, until it has lost its claim.
    end_mirror(client, Ending::ClaimOnly(claim)).await?;
    end(Ending::Abandonment(claim)).await
}

async fn end_mirror(client: &Client, ending: Ending<'_>) -> Result<Time, Error> {
    for _ in 0..CONFLICTS_MAX {
        let mut target = open(client, ending).await?;
        match release_keys(&mut target, ending).await {
            Err(Error::Mirror(MirrorError::Overtaken)) => {}
            result => return result,
        }
    }
    Err(MirrorError::Overtaken.into())
}

/// Opens the target, and checks that `ending` applies to it.
async fn open<'a>(client: &'a Client, ending: Ending<'_>) -> Result<Target<'a>, Error> {
    match ending {
        Ending::Promotion(consent) => {
            let target = Target::open(client, None).await?;
            match (target.check_moment(), consent) {
                (Ok(()) | Err(MirrorError::Promoted), _) => Ok(target),
                (Err(error), Consent::Partial) if error != MirrorError::NoMirror => Ok(target),
                (_, Consent::WithoutState) if target.state.is_none() => Ok(target),
                (Err(error), _) => Err(error.into()),
            }
        }
        Ending::Abandonment(claim) => {
            let target = Target::open(client, Some(&claim.prefix)).await?;
            match (&target.state, &target.claim) {
                (Some(_), Some(found)) if found == claim => Ok(target),
                (Some(state), None) if state.claim == Some(claim.id) => Ok(target),
                _ => Err(MirrorError::NoMirror.into()),
            }
        }
        Ending::ClaimOnly(claim) => {
            let mut target = Target::without_key(client).await?;
            (target.prefix, target.claim) = (claim.prefix.clone(), Some(claim.clone()));
            Ok(target)
        }
    }
}

/// The state with which a promotion begins. It names a new claim if the mirror has none, because the promotion would
/// give a time to live to a value that a client writes meanwhile.
fn first_state(target: &mut Target<'_>) -> MirrorState {
    let mut state = target.state.clone().unwrap_or_else(|| MirrorState {
        prefix: target.prefix.clone(),
        earlier_prefixes: target.earlier_prefixes(),
        time: target.record.as_ref().map_or(0, |record| record.time),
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
    // The writer's id makes room for the mark of the promotion.
    (state.writer, state.replaced) = (Writer::default(), None);
    if target.can_claim {
        state.claim = Some(target.choose_claim());
    }
    state
}

async fn release_keys(target: &mut Target<'_>, ending: Ending<'_>) -> Result<Time, Error> {
    let mut state = first_state(target);
    // A key that the listing left out would never expire.
    let checked = check_may_read(target.client, &state.prefix).await;
    checked.map_err(Error::Target)?;
    // This also gives the claim back to a shard that has lost it in a recovery.
    target.take_claim(state.clone()).await?;
    let mut conflicts = 0;
    loop {
        match release_page(target, &mut state).await {
            Ok(true) => conflicts = 0,
            Ok(false) => break,
            Err(Error::Mirror(MirrorError::Diverged(_))) if conflicts < CONFLICTS_MAX => {
                conflicts += 1;
            }
            Err(error) => return Err(error),
        }
    }
    let present = Database::of(target.client).await.map_err(Error::Target)?;
    if present.fate_since(&target.database) == Fate::Recovered {
        return Err(MirrorError::Overtaken.into());
    }
    let record = state.to_record(&present, matches!(ending, Ending::Abandonment(_)));
    let value = record.as_ref().map_or_default(to_json);
    target.send(ClaimAction::End, Some(value)).await?;
    Ok(state.time())
}

/// Starts the expiry of the next keys, and advances `state`. Returns whether more keys follow.
async fn release_page(target: &mut Target<'_>, state: &mut MirrorState) -> Result<bool, Error> {
    // Without a claim a client may replace a listed value. So each key gets a check, which takes half of the room.
    let is_checked = target.claim.is_none();
    let limit = LIST_LIMIT_MAX / if is_checked { 2 } else { 1 };
    let list = target
        .client
        .list(&state.prefix)
        .consistent(false)
        .limit(limit);
    let after = state.promoted_through.iter().filter(|it| !it.is_empty());
    let page = after.fold(list, trandb_client::List::after).page().await;
    let (page, mut operations) = (page.map_err(Error::Target)?, TransactionOps::default());
    let last = page.keys.last().map(|last| last.key.as_str().to_owned());
    for KeyInfo {
        key, version, ttl, ..
    } in page.keys
    {
        let Some(shown) = ttl else { continue };
        if is_checked {
            let (key, version) = (key.clone(), Some(version));
            operations.checks.push(Check { key, version });
        }
        let ttl = Some(state.true_ttl(&key, shown));
        operations.writes.push(Mutation::SetTtl { key, ttl });
    }
    let mut next = state.clone();
    next.promoted_through = last.or(next.promoted_through);
    if !operations.writes.is_empty() {
        // Stored progress takes memory. Only a postponed time to live needs it, because it must not be shortened twice.
        let stored = (!state.has_true_ttls).then(|| to_json(&next));
        target
            .transact(operations, ClaimAction::Use, stored)
            .await?;
    }
    *state = next;
    Ok(page.next.is_some())
}
