//! The expiry of mirrored keys.
//!
//! A key of the target must last until the source reports its end, or the target would leave its moment. So its time
//! to live is [`POSTPONEMENT`] longer. A promotion takes that away again.

use std::time::Duration;

use trandb_client::{Client, KeyInfo, Mutation, Ttl};
use trandb_common::limits::LIST_LIMIT_MAX;

use super::state::{MirrorState, Target};
use crate::{error::Error, time::Time};

const YEAR: Duration = Duration::from_hours(365 * 24);
const POSTPONEMENT: Duration = YEAR.saturating_mul(50);

/// The time to live in the target of a key that has `left` in the source.
pub(super) fn postponed(left: Duration) -> Ttl {
    Ttl::rounded_up(POSTPONEMENT.saturating_add(left))
}

/// Makes a mirror a database of its own: starts the expiry of its keys, and deletes its state. A process that still
/// mirrors into it fails. After an error the call can be repeated. Returns the moment of the source that it holds.
///
/// # Errors
///
/// Refuses a mirror that is not [consistent](MirrorState::is_consistent), unless `accepts_partial`.
pub async fn promote(client: &Client, accepts_partial: bool) -> Result<Time, Error> {
    /// A running mirror changes the state many times a second.
    const ATTEMPTS_MAX: usize = 100;
    let mut attempts = 0;
    let (mut target, mut state) = loop {
        let mut target = Target::open(client).await?;
        let mut state = promotable(target.state.clone(), accepts_partial)?;
        state.promoted_through.get_or_insert_default();
        attempts += 1;
        match target.commit(Vec::new(), Some(state.clone())).await {
            Ok(()) => break (target, state),
            Err(Error::Overtaken) if attempts < ATTEMPTS_MAX => {}
            Err(error) => return Err(error),
        }
    };
    loop {
        let mut list = client.list(&state.prefix).limit(LIST_LIMIT_MAX);
        if let Some(last) = state
            .promoted_through
            .as_deref()
            .filter(|last| !last.is_empty())
        {
            list = list.after(last);
        }
        let page = list.page().await.map_err(Error::Target)?;
        let writes: Vec<_> = page.keys.into_iter().filter_map(start_expiry).collect();
        let Some(last) = page.next else {
            return target.commit(writes, None).await.map(|()| state.time());
        };
        state.promoted_through = Some(last.as_str().to_owned());
        if !writes.is_empty() {
            target.commit(writes, Some(state.clone())).await?;
        }
    }
}

fn promotable(state: Option<MirrorState>, accepts_partial: bool) -> Result<MirrorState, Error> {
    let refusal = match state {
        Some(state) if state.is_consistent() || accepts_partial => return Ok(state),
        Some(_) => {
            "the mirror is in the middle of its first copy or of a large transaction, so its keys are not those of \
             one moment: let it go on, or accept that with --yes"
        }
        None => "this database is no mirror, or is promoted already",
    };
    Err(Error::Mirror(refusal.to_owned()))
}

fn start_expiry(listed: KeyInfo) -> Option<Mutation> {
    // A shorter time is that of a key which a client has written.
    let ttl = listed
        .ttl
        .map(Duration::from)
        .filter(|ttl| *ttl > POSTPONEMENT / 2)?;
    let (key, left) = (listed.key, ttl.saturating_sub(POSTPONEMENT));
    Some(if left.is_zero() {
        Mutation::Delete { key }
    } else {
        let ttl = Some(Ttl::rounded_up(left));
        Mutation::SetTtl { key, ttl }
    })
}
