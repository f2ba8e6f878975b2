//! The target of a mirror. Each write checks the version of the state, and is made under the claim.

use std::time::Duration;

use serde::Serialize;
use tokio::time::Instant;
use trandb_backup::RESTORE_KEY;
use trandb_client::{
    Check, Client, Key, Mutation, Reason, TransactionOps, Value, Version,
    claim::{Claim, ClaimAction, ClaimId, ClaimPurpose},
    predicate::Predicates,
};

use super::{
    start::Standing,
    state::{MirrorState, Promotion, STATE_KEY, is_bookkeeping, state_key},
};
use crate::{
    database::{Database, Fate},
    digest::hash,
    error::{Error, MirrorError},
    rights::check_may_read,
};

/// The longest commit that does not count as slow.
const PROMPT_COMMIT_MAX: Duration = Duration::from_secs(2);

/// The target, with the state that this process has last read or written.
pub(super) struct Target<'a> {
    pub(super) client: &'a Client,
    pub(super) database: Database,
    pub(super) can_claim: bool,
    /// The claim under which this process writes.
    claim: Option<Claim>,
    /// The value of [`STATE_KEY`] when the target was read, or the empty text.
    pub(super) first_value: String,
    /// That value, if it is the record of a promotion.
    pub(super) promotion: Option<Promotion>,
    pub(super) state: Option<MirrorState>,
    pub(super) version: Option<Version>,
    /// A time to live counts from its commit. So a slow commit may have made some too long, and a sweep is due.
    pub(super) had_slow_commit: bool,
    /// Whether the source was being restored when this attempt began. `None` if the changes tell that, or if the
    /// source's token may not read it.
    pub(super) is_source_being_restored: Option<bool>,
}

fn to_json(state: &impl Serialize) -> String {
    serde_json::to_string(state).expect("the state is plain data")
}

fn unchecked(writes: Vec<Mutation>) -> TransactionOps {
    TransactionOps {
        writes,
        ..TransactionOps::default()
    }
}

impl MirrorState {
    /// Reads the state of the mirror in `target`, and checks that its keys are those of one moment of the source.
    pub async fn check(target: &Client) -> Result<Self, Error> {
        let target = Target::open(target).await?;
        target.check_moment()?;
        let state = target.state.unwrap_or_default();
        // A shard that is down may have lost its keys. A listing needs all shards.
        target
            .client
            .list(&state.prefix)
            .limit(1)
            .await
            .map_err(Error::Target)?;
        Ok(state)
    }
}

impl<'a> Target<'a> {
    /// Reads the state, and finds the mirror's claim. A database has one state, and so at most one such claim.
    pub(super) async fn open(client: &'a Client) -> Result<Self, Error> {
        // The claims come first. Otherwise a promotion between the two reads would look like an ended claim.
        let claims = match client.list_claims().await {
            Err(error)
                if error.code() == Some("route_not_found")
                    || error.reason() == Some(Reason::ProtocolTooOld) =>
            {
                return Self::read(client, None).await;
            }
            claims => claims.map_err(Error::Target)?,
        };
        let claim = claims
            .into_iter()
            .find(|it| it.purpose == ClaimPurpose::Mirror);
        let mut target = Self::read(client, claim).await?;
        target.can_claim = true;
        if let (
            Some(MirrorState {
                claim: Some(_),
                prefix,
                ..
            }),
            None,
        ) = (&target.state, &target.claim)
        {
            // The list omits a claim whose prefix the token may not read.
            check_may_read(client, prefix)
                .await
                .map_err(Error::Target)?;
        }
        Ok(target)
    }

    /// Reads the state. All writes will be made under `claim`.
    pub(super) async fn read(client: &'a Client, claim: Option<Claim>) -> Result<Self, Error> {
        let entry = client.get(STATE_KEY).await.map_err(Error::Target)?;
        let value = entry.as_ref().map_or(&[][..], |entry| &entry.value);
        let (state, promotion) = (
            MirrorState::parse(value),
            serde_json::from_slice(value).ok(),
        );
        if entry.is_some() && state.is_none() && promotion.is_none() {
            return Err(MirrorError::UnknownState.into());
        }
        Ok(Self {
            client,
            database: Database::of(client).await.map_err(Error::Target)?,
            can_claim: false,
            claim,
            first_value: String::from_utf8_lossy(value).into_owned(),
            promotion,
            state,
            version: entry.map(|entry| entry.version),
            had_slow_commit: false,
            is_source_being_restored: None,
        })
    }

    /// The mirrored prefix, if the state or the claim tells it.
    pub(super) fn prefix(&self) -> Option<&str> {
        let of_state = self.state.as_ref().map(MirrorState::prefix);
        of_state.or(self.claim.as_ref().map(|claim| &*claim.prefix))
    }

    pub(super) fn standing(&self) -> Standing {
        let claim = self.claim.as_ref().map(|claim| claim.id);
        let Some(state) = &self.state else {
            let lost = Standing::Diverged("it has lost its state, the key trandb/mirror");
            return claim.map_or(Standing::NoMirror, |_| lost);
        };
        match self.database.fate_since_copy(&state.target) {
            _ if state.promoted_through.is_some() => Standing::Promoted,
            // That shard may have lost the claim too, although other shards still list it.
            Fate::Recovered => Standing::Diverged("a shard of the mirror was recovered"),
            Fate::Replaced => {
                Standing::Diverged("the key trandb/mirror comes from another database")
            }
            _ if state.claim.is_some() && state.claim != claim => {
                Standing::Diverged("its claim was ended, so clients may have written to it")
            }
            _ => Standing::Mirror {
                has_cursor: state.cursor.is_some(),
                is_exclusive: state.is_exclusive,
            },
        }
    }

    /// The fate of the source's data since the copy began.
    pub(super) fn fate_of_source(&self, source: &Database) -> Fate {
        let state = self.state.as_ref();
        state.map_or(Fate::Unknown, |state| source.fate_since_copy(&state.source))
    }

    /// Whether this database was a mirror of `prefix`, and has been promoted.
    pub(super) fn was_promoted(&self, prefix: &str) -> bool {
        self.promotion.as_ref().is_some_and(|promotion| {
            promotion.promoted_prefix == prefix
                && self.database.fate_since(&promotion.target) != Fate::Replaced
        })
    }

    /// Checks that the keys are those of one moment of the source.
    pub(super) fn check_moment(&self) -> Result<(), MirrorError> {
        match self.standing() {
            Standing::NoMirror => Err(MirrorError::NoMirror),
            Standing::Promoted => Err(MirrorError::Promoted),
            Standing::Diverged(why) => Err(MirrorError::Diverged(why)),
            _ if self.state.as_ref().is_some_and(MirrorState::is_consistent) => Ok(()),
            Standing::Mirror { .. } => Err(MirrorError::Incomplete),
        }
    }

    pub(super) fn has_claim(&self) -> bool {
        self.claim.is_some()
    }

    /// Returns the id of the mirror's claim. Without a claim it draws one for [`take_claim`](Self::take_claim).
    pub(super) fn choose_claim(&mut self, prefix: &str) -> ClaimId {
        let id = hash(&state_key(), &self.client.new_id().0.to_le_bytes());
        let new = Claim::new(id.into(), prefix, ClaimPurpose::Mirror);
        self.claim.get_or_insert(new).id
    }

    /// Commits a new state, and gives the claim to all shards.
    pub(super) async fn take_claim(&mut self, state: MirrorState) -> Result<(), Error> {
        self.send(
            TransactionOps::default(),
            &to_json(&state),
            ClaimAction::Take,
        )
        .await?;
        self.state = Some(state);
        Ok(())
    }

    /// Gives an existing claim to the shards that have lost it in a recovery. The state stays as it was read.
    pub(super) async fn renew_claim(&mut self) -> Result<(), Error> {
        let value = self.first_value.clone();
        self.send(TransactionOps::default(), &value, ClaimAction::Take)
            .await
    }

    /// Ends the claim if it is tentative, and brings back the value that its state has replaced.
    pub(super) async fn withdraw(&mut self) -> Result<(), Error> {
        if let Some(replaced) = self.state.as_ref().and_then(|state| state.replaced.clone()) {
            self.send(TransactionOps::default(), &replaced, ClaimAction::End)
                .await?;
            *self = Self::open(self.client).await?;
        }
        Ok(())
    }

    /// Commits `writes`, and keeps the state.
    pub(super) async fn write(&mut self, writes: Vec<Mutation>) -> Result<(), Error> {
        self.commit(writes, self.state.clone().unwrap_or_default())
            .await
    }

    /// Commits `writes` with a new state. It skips the bookkeeping keys among them.
    pub(super) async fn commit(
        &mut self,
        writes: Vec<Mutation>,
        state: MirrorState,
    ) -> Result<(), Error> {
        self.commit_checked(unchecked(writes), state).await
    }

    /// Like [`commit`](Self::commit). A failed check counts as [`MirrorError::Overtaken`].
    pub(super) async fn commit_checked(
        &mut self,
        mut operations: TransactionOps,
        state: MirrorState,
    ) -> Result<(), Error> {
        operations
            .writes
            .retain(|write| !is_bookkeeping(write.key()));
        self.send(operations, &to_json(&state), ClaimAction::Use)
            .await?;
        self.state = Some(state);
        Ok(())
    }

    pub(super) async fn delete_restore_record(&mut self) -> Result<(), Error> {
        let key = Key::new(RESTORE_KEY).expect("a legal key");
        self.send(
            unchecked(vec![Mutation::Delete { key }]),
            &to_json(&self.state),
            ClaimAction::Use,
        )
        .await
    }

    /// Commits the last `operations` of a promotion, removes the state, and ends the claim. With `leaves_trace`, a prefix
    /// gets a [`Promotion`] in place of the state.
    pub(super) async fn end(
        &mut self,
        mut operations: TransactionOps,
        leaves_trace: bool,
    ) -> Result<(), Error> {
        let state = self
            .state
            .take()
            .filter(|state| leaves_trace && !state.prefix.is_empty());
        let promotion = state.map(|state| Promotion {
            promoted_prefix: state.prefix,
            time: state.time,
            source: state.source,
            target: self.database.without_earlier_runs(),
        });
        let value = promotion.as_ref().map(to_json).unwrap_or_default();
        operations
            .writes
            .retain(|write| !is_bookkeeping(write.key()));
        self.send(operations, &value, ClaimAction::End).await
    }

    /// Commits `operations` with a new `value` of [`STATE_KEY`]. The empty text deletes that key. It fails with
    /// [`MirrorError::Overtaken`] if the state or the mirror's claim has changed since it was last read or written.
    async fn send(
        &mut self,
        mut operations: TransactionOps,
        value: &str,
        action: ClaimAction,
    ) -> Result<(), Error> {
        let key = state_key();
        operations.writes.push(if value.is_empty() {
            Mutation::Delete { key: key.clone() }
        } else {
            let value = Value::try_from(value.as_bytes().to_vec())
                .map_err(|_| MirrorError::UnknownState)?;
            Mutation::put(key.clone(), value, None)
        });
        operations.checks.push(Check {
            key: key.clone(),
            version: self.version,
        });
        let (mut predicates, began) = (Predicates::default(), Instant::now());
        // Only a restore may take or end its own claim.
        let is_own = self
            .claim
            .as_ref()
            .is_some_and(|it| it.purpose == ClaimPurpose::Mirror);
        if let Some(claim) = self.claim.clone() {
            predicates.set_claim(claim, if is_own { action } else { ClaimAction::Use });
        }
        match self
            .client
            .commit_under_new_id(&operations, &predicates)
            .await
        {
            Ok(committed) => {
                self.version = committed.version(&key);
                self.had_slow_commit |= began.elapsed() > PROMPT_COMMIT_MAX;
                Ok(())
            }
            Err(error)
                if error.is_conflict() || is_own && error.reason() == Some(Reason::ClaimEnded) =>
            {
                Err(MirrorError::Overtaken.into())
            }
            // Only a change of the expiry fails if its key is missing.
            Err(error) if error.code() == Some("key_not_found") => {
                Err(MirrorError::Diverged("a mirrored key is missing").into())
            }
            Err(error) => Err(Error::Target(error)),
        }
    }
}
