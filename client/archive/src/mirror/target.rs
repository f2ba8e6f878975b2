//! The target of a mirror. Each write checks the version of the state, and is made under the claim.

use std::time::Duration;

use serde::Serialize;
use tokio::time::Instant;
use trandb_client::{
    Check, Client, Mutation, Reason, TransactionOps, Value, Version,
    claim::{Claim, ClaimAction, ClaimId, ClaimPurpose},
    predicate::Predicates,
};

use super::{
    start::Standing,
    state::{MirrorState, Record, STATE_KEY, is_bookkeeping, state_key},
};
use crate::{
    claims::{list_claims, new_claim},
    database::{Database, Fate},
    error::{Error, MirrorError},
    rights::check_may_read,
};

/// The longest commit that does not count as slow.
const PROMPT_COMMIT_MAX: Duration = Duration::from_secs(2);

const CLAIM_ENDED: Standing =
    Standing::Diverged("its claim was ended, so clients may have written to it");

/// The target, with the state that this process has last read or written.
pub(super) struct Target<'a> {
    pub(super) client: &'a Client,
    pub(super) database: Database,
    pub(super) can_claim: bool,
    /// The prefix of the mirror.
    pub(super) prefix: String,
    /// The claim under which this process writes.
    pub(super) claim: Option<Claim>,
    /// The value of [`STATE_KEY`] when the target was read, or the empty text. `None` if this process leaves the key alone.
    pub(super) first_value: Option<String>,
    /// That value, if it is the record of this database's earlier mirrors.
    pub(super) record: Option<Record>,
    pub(super) state: Option<MirrorState>,
    pub(super) version: Option<Version>,
    /// A time to live counts from its commit. So a slow commit may have made some too long, and a sweep is due.
    pub(super) had_slow_commit: bool,
    /// The source's bookkeeping keys outside the prefix, and whether each showed missing data when this attempt began.
    pub(super) polled_keys: Vec<(&'static str, bool)>,
}

pub(super) fn to_json(state: &impl Serialize) -> String {
    serde_json::to_string(state).expect("the state is plain data")
}

impl MirrorState {
    /// Reads the state of the mirror in `target`, and checks that its keys are those of one moment of the source.
    pub async fn check(client: &Client) -> Result<Self, Error> {
        let client = &client.accepting_partial();
        let target = Target::open(client, None).await?;
        target.check_moment()?;
        // A shard that is down may have lost its keys. A listing needs all shards.
        let listed = client.list(&target.prefix).consistent(false).limit(1).await;
        listed.map_err(Error::Target)?;
        Ok(target.state.unwrap_or_default())
    }
}

impl<'a> Target<'a> {
    /// Reads the state, and finds the claim on its prefix. The claims on other prefixes have other holders.
    ///
    /// Without a state, the prefix is the `wanted` prefix, that of an abandoned mirror, or that of the only claim.
    pub(super) async fn open(client: &'a Client, wanted: Option<&str>) -> Result<Self, Error> {
        // The claims come first. Otherwise a promotion between the two reads would look like an ended claim.
        let claims = list_claims(client).await.map_err(Error::Target)?;
        let mut target = Self::read(client).await?;
        target.can_claim = claims.is_some();
        let mut claims = claims.unwrap_or_default();
        claims.retain(|claim| claim.purpose == ClaimPurpose::Mirror);
        if target.state.is_none() {
            // A record shows that no state was lost, unless a recovery has brought it back.
            let is_outdated =
                |it: &Record| target.database.fate_since(&it.target) == Fate::Recovered;
            let may_be_lost = target.record.as_ref().is_none_or(is_outdated);
            let only = claims.first().filter(|_| may_be_lost && claims.len() == 1);
            let prefix = wanted.or(target.abandoned_prefix());
            let prefix = prefix.or(only.map(|claim| &*claim.prefix));
            target.prefix = prefix.unwrap_or_default().to_owned();
        }
        target.claim = claims.into_iter().find(|it| it.prefix == target.prefix);
        if target.standing() == CLAIM_ENDED {
            // The list omits a claim whose prefix the token may not read.
            let checked = check_may_read(client, &target.prefix).await;
            checked.map_err(Error::Target)?;
        }
        Ok(target)
    }

    /// Reads the state.
    pub(super) async fn read(client: &'a Client) -> Result<Self, Error> {
        let entry = client.get(STATE_KEY).await.map_err(Error::Target)?;
        let mut target = Self::without_key(client).await?;
        let value = entry.as_ref().map_or(&[][..], |entry| &entry.value);
        if entry.is_some() && !MirrorState::is_own_value(value) {
            return Err(MirrorError::UnknownState.into());
        }
        // A restore brings the record of another database.
        let is_own = |it: &Record| target.database.fate_since(&it.target) != Fate::Replaced;
        target.record = serde_json::from_slice(value).ok().filter(is_own);
        target.state = MirrorState::parse(value);
        if let Some(state) = &target.state {
            target.prefix.clone_from(&state.prefix);
        }
        target.first_value = Some(String::from_utf8_lossy(value).into_owned());
        target.version = entry.map(|entry| entry.version);
        Ok(target)
    }

    /// Returns a target whose writes neither check nor change [`STATE_KEY`].
    pub(super) async fn without_key(client: &'a Client) -> Result<Self, Error> {
        Ok(Self {
            client,
            database: Database::of(client).await.map_err(Error::Target)?,
            can_claim: false,
            prefix: String::new(),
            claim: None,
            first_value: None,
            record: None,
            state: None,
            version: None,
            had_slow_commit: false,
            polled_keys: Vec::new(),
        })
    }

    fn abandoned_prefix(&self) -> Option<&str> {
        let record = self.record.as_ref().filter(|record| record.is_abandoned);
        record.map(|record| &*record.promoted_prefix)
    }

    pub(super) fn standing(&self) -> Standing {
        let claim = self.claim.as_ref().map(|claim| claim.id);
        let Some(state) = &self.state else {
            return match claim {
                Some(_) => Standing::Diverged("it has lost its state, the key trandb/mirror"),
                None if self.abandoned_prefix() == Some(&self.prefix) => CLAIM_ENDED,
                None => Standing::NoMirror,
            };
        };
        match self.database.fate_since_copy(&state.target) {
            _ if state.promoted_through.is_some() => Standing::Promoted,
            // That shard may have lost the claim too, although other shards still list it.
            Fate::Recovered => Standing::Diverged("a shard of the mirror was recovered"),
            Fate::Replaced => {
                Standing::Diverged("the key trandb/mirror comes from another database")
            }
            _ if state.claim.is_some() && state.claim != claim => CLAIM_ENDED,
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

    /// Whether an earlier mirror of the prefix has ended in this database.
    pub(super) fn was_promoted(&self) -> bool {
        let mut ended = self.record.iter().flat_map(Record::prefixes);
        ended.any(|prefix| *prefix == self.prefix)
    }

    /// The other prefixes whose mirrors have ended in this database. A new state must carry them.
    pub(super) fn earlier_prefixes(&self) -> Vec<String> {
        let of_state = self.state.iter().flat_map(|it| &it.earlier_prefixes);
        let all = of_state.chain(self.record.iter().flat_map(Record::prefixes));
        all.filter(|it| **it != self.prefix).cloned().collect()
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

    /// Returns the id of the mirror's claim. Without a claim it draws one for [`take_claim`](Self::take_claim).
    pub(super) fn choose_claim(&mut self) -> ClaimId {
        let new = || new_claim(self.client, &self.prefix, ClaimPurpose::Mirror);
        self.claim.get_or_insert_with(new).id
    }

    /// Commits a new state, and gives the claim to all shards.
    pub(super) async fn take_claim(&mut self, state: MirrorState) -> Result<(), Error> {
        self.send(ClaimAction::Take, Some(to_json(&state))).await?;
        self.state = Some(state);
        Ok(())
    }

    /// Commits `writes` with a new state. It skips the bookkeeping keys among them.
    pub(super) async fn commit(
        &mut self,
        mut writes: Vec<Mutation>,
        state: MirrorState,
    ) -> Result<(), Error> {
        self.announce_incomplete_source(&state).await?;
        writes.retain(|write| !is_bookkeeping(write.key()));
        let operations = TransactionOps {
            writes,
            ..TransactionOps::default()
        };
        let value = Some(to_json(&state));
        self.transact(operations, ClaimAction::Use, value).await?;
        self.state = Some(state);
        Ok(())
    }

    /// Makes all nodes refuse the reads of the prefix, if the `next` state is the first whose source lacks keys.
    async fn announce_incomplete_source(&mut self, next: &MirrorState) -> Result<(), Error> {
        let lacks_keys = |it: &MirrorState| it.is_source_incomplete || it.is_source_being_restored;
        let begins = |old: &&MirrorState| old.is_consistent() && lacks_keys(next);
        let Some(old) = self.state.as_ref().filter(begins) else {
            return Ok(());
        };
        let marked = MirrorState {
            is_source_incomplete: next.is_source_incomplete,
            is_source_being_restored: next.is_source_being_restored,
            ..old.clone()
        };
        // `Take` alone would bring back a claim that has ended.
        self.send(ClaimAction::Use, Some(to_json(&marked))).await?;
        self.take_claim(marked).await
    }

    /// Changes the claim together with the `value` of [`STATE_KEY`].
    pub(super) async fn send(
        &mut self,
        action: ClaimAction,
        value: Option<String>,
    ) -> Result<(), Error> {
        self.transact(TransactionOps::default(), action, value)
            .await
    }

    /// Commits `operations` with a new `value` of [`STATE_KEY`]. The empty text deletes that key, and `None` keeps it.
    /// It fails with [`MirrorError::Overtaken`] if the state or the mirror's claim has changed since it was last read or
    /// written. The failed check of another key counts as [`MirrorError::Diverged`].
    pub(super) async fn transact(
        &mut self,
        mut operations: TransactionOps,
        action: ClaimAction,
        value: Option<String>,
    ) -> Result<(), Error> {
        let (key, version) = (state_key(), self.version);
        let writes_key = self.first_value.is_some() && value.is_some();
        if self.first_value.is_some() {
            operations.checks.push(Check { key, version });
            operations.writes.extend(value.map(to_write).transpose()?);
        }
        let (mut predicates, began) = (Predicates::default(), Instant::now());
        if let Some(claim) = self.claim.clone() {
            predicates.set_claim(claim, action);
        }
        let committed = self.client.commit_under_new_id(&operations, &predicates);
        let committed = committed.await.map_err(to_error)?;
        if writes_key {
            self.version = committed.version(&state_key());
        }
        self.had_slow_commit |= began.elapsed() > PROMPT_COMMIT_MAX;
        Ok(())
    }
}

fn to_write(value: String) -> Result<Mutation, MirrorError> {
    if value.is_empty() {
        return Ok(Mutation::Delete { key: state_key() });
    }
    let value = Value::try_from(value.into_bytes()).map_err(|_| MirrorError::UnknownState)?;
    Ok(Mutation::put(state_key(), value, None))
}

fn to_error(error: trandb_client::Error) -> Error {
    let mut failed = error.check_failures().iter().flat_map(|it| &it.key);
    // Only a change of the expiry fails if its key is missing.
    if failed.any(|key| !is_bookkeeping(key)) || error.code() == Some("key_not_found") {
        MirrorError::Diverged("a mirrored key is missing or changed").into()
    } else if error.is_conflict() || error.reason() == Some(Reason::ClaimEnded) {
        MirrorError::Overtaken.into()
    } else {
        Error::Target(error)
    }
}
