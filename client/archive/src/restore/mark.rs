//! The mark of an unfinished restore in its target: a claim on all keys, and a [`RestoreRecord`].
//!
//! The claim keeps clients from writing. The record names the origin, and keeps backups away. Each transaction of the
//! restore needs both. So it fails if the target has lost its data, or if a later restore has rewritten the record.
//!
//! A restore goes without a part that it cannot have. A target of an earlier release has no claims, and a token for
//! some prefixes may neither claim all keys nor, as a rule, write the record. Without a claim, each transaction
//! checks that its keys are absent.

use std::time::Duration;

use tokio::time::sleep;
use trandb_backup::{Block, RESTORE_KEY};
use trandb_client::{
    Check, Client, Committed, Key, KeyRange, Mutation, Reason, TransactionOps, Version,
    claim::{Claim, ClaimAction, ClaimPurpose},
    predicate::{Predicates, RangeCheck, RangeTest},
};

use super::{
    rate_limit::patiently,
    record::{self, RestoreRecord, delete_record},
};
use crate::{
    claims::{list_claims, new_claim},
    database::{Database, Fate},
    error::{Error, RestoreError},
    mirror::{is_bookkeeping, state_key},
    rights::lacks_right,
};

/// The pause after a target has refused a transaction for lack of memory, and the most pauses for one block.
const FULL_PAUSE: Duration = Duration::from_secs(1);
const FULL_PAUSES_MAX: u32 = 15;

/// The treatment of a target that has keys, but no unbroken claim of this restore. A missing key of such a target may
/// never have been written, or a client may have deleted it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resume {
    /// Refuse the target.
    No,
    /// Complete the restore if no key is missing.
    Verify,
    /// Write the missing keys.
    IfAbsent,
}

/// The state of a target before a restore writes to it.
pub(super) struct Found {
    pub(super) record: Option<RestoreRecord>,
    /// The parts of a mark that an earlier restore has left.
    pub(super) earlier_mark: Mark,
    /// The target, if it has claims.
    claimable: Option<Database>,
    pub(super) has_keys: bool,
    /// Whether it has keys, and no earlier restore has kept clients away ever since it began.
    pub(super) may_be_in_use: bool,
    /// Whether the restore may write the missing keys.
    pub(super) may_add: bool,
}

/// The mark of this restore.
#[derive(Clone, Default)]
pub(super) struct Mark {
    pub(super) claim: Option<Claim>,
    /// The version of the record.
    version: Option<Version>,
}

impl Found {
    /// Fails if `resume` refuses the target.
    pub(super) async fn read(target: &Client, resume: Resume) -> Result<Self, Error> {
        let (record, version) = RestoreRecord::read(target).await?.unzip();
        let first_key = first_key(target).await?;
        let claims = claims_of(target).await?;
        let is_ours = |it: &&Claim| it.purpose == ClaimPurpose::Restore && it.prefix.is_empty();
        let claim = claims.iter().flatten().find(is_ours).cloned();
        let database = patiently(|| Database::of(target));
        let claimable = match claims {
            Some(_) => Some(database.await?.without_earlier_runs()),
            None => None,
        };
        // A recovery may bring back a claim that had ended.
        let claimed = record.as_ref().and_then(|it| it.claimed.as_ref());
        let fate = claimable
            .as_ref()
            .zip(claimed)
            .map(|(now, then)| now.fate_since(then));
        let is_claimed = claim.is_some() && matches!(fate, Some(Fate::Kept | Fate::Crashed));
        let may_be_in_use = first_key.is_some() && !is_claimed;
        match first_key {
            Some(key) if may_be_in_use && resume == Resume::No => {
                Err(RestoreError::NotEmpty(key).into())
            }
            key => Ok(Self {
                record,
                earlier_mark: Mark { claim, version },
                claimable,
                has_keys: key.is_some(),
                may_be_in_use,
                may_add: !may_be_in_use || resume == Resume::IfAbsent,
            }),
        }
    }

    /// Takes the claim and writes `record`. The same transaction checks that an empty target is still empty.
    pub(super) async fn mark(
        &self,
        target: &Client,
        record: &RestoreRecord,
    ) -> Result<Mark, Error> {
        let Mark { claim, version } = self.earlier_mark.clone();
        let new = |_| new_claim(target, "", ClaimPurpose::Restore);
        let claim = claim.or_else(|| self.claimable.as_ref().map(new));
        for claim in claim.iter().map(Some).chain([None]) {
            let record = RestoreRecord {
                claimed: claim.and(self.claimable.clone()),
                ..record.clone()
            };
            let operations = TransactionOps {
                checks: vec![check_record(version)],
                writes: vec![record.to_write()],
                ..TransactionOps::default()
            };
            let mut predicates = Predicates::default();
            if let Some(claim) = claim {
                let only_the_record = RangeTest::CountAtMost(version.is_some().into());
                let is_empty = RangeCheck::new(1, KeyRange::prefix(""), only_the_record);
                predicates
                    .range_checks
                    .extend((!self.has_keys).then_some(is_empty));
                predicates.set_claim(claim.clone(), ClaimAction::Take);
            }
            match commit(target, &operations, &predicates).await {
                Ok(committed) => {
                    let (claim, version) = (claim.cloned(), committed.version(&record::key()));
                    return Ok(Mark { claim, version });
                }
                Err(error) if lacks_right(&error) => {}
                Err(error @ Error::Restore(_)) if !self.has_keys => {
                    let key = first_key(target).await?;
                    return Err(key.map_or(error, |key| RestoreError::NotEmpty(key).into()));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Mark::default())
    }
}

impl Mark {
    /// Creates the keys of `block`. A transaction takes more memory than its keys, until some seconds after its end. So
    /// a target that is nearly full gets smaller transactions, after a pause.
    pub(super) async fn write(&self, target: &Client, block: Block) -> Result<(), Error> {
        let put = |(key, value, ttl)| Mutation::put(key, value, ttl);
        let writes: Vec<_> = block.into_iter().map(put).collect();
        let (mut rest, mut count, mut pauses) = (&writes[..], writes.len(), 0);
        while !rest.is_empty() {
            let (part, later) = rest.split_at(count.min(rest.len()));
            match self.commit(target, part.to_vec(), ClaimAction::Use).await {
                Err(Error::Database(error))
                    if error.code() == Some("memory_full") && pauses < FULL_PAUSES_MAX =>
                {
                    (count, pauses) = (count.div_ceil(2), pauses + 1);
                    sleep(FULL_PAUSE).await;
                }
                written => rest = written.map(|()| later)?,
            }
        }
        Ok(())
    }

    /// Ends the claim. The same transaction deletes the record unless it `keeps_record`, and the state of a mirror if it
    /// `ends_mirror`.
    pub(super) async fn end(
        &self,
        target: &Client,
        keeps_record: bool,
        ends_mirror: bool,
    ) -> Result<(), Error> {
        let record = (self.version.is_some() && !keeps_record).then(delete_record);
        let state = ends_mirror.then(|| Mutation::Delete { key: state_key() });
        let deletes = record.into_iter().chain(state).collect();
        self.commit(target, deletes, ClaimAction::End).await
    }

    async fn commit(
        &self,
        target: &Client,
        writes: Vec<Mutation>,
        action: ClaimAction,
    ) -> Result<(), Error> {
        let mut predicates = Predicates::default();
        if let Some(claim) = &self.claim {
            predicates.set_claim(claim.clone(), action);
        }
        if writes.is_empty() && !predicates.changes_claim() {
            return Ok(());
        }
        let check = self.version.map(|version| check_record(Some(version)));
        let keys = writes.iter().map(|write| write.key().clone());
        let unclaimed = keys.filter(|key| self.claim.is_none() && !is_bookkeeping(key));
        let are_absent = unclaimed.map(|key| Check { key, version: None });
        let operations = TransactionOps {
            checks: check.into_iter().chain(are_absent).collect(),
            writes,
            ..TransactionOps::default()
        };
        commit(target, &operations, &predicates).await.map(drop)
    }
}

/// Ends the `claim` of a restore. A claim on all keys ends together with the record, and with the state of a mirror that
/// the backup has brought.
pub(crate) async fn abandon(target: &Client, claim: &Claim) -> Result<(), Error> {
    if !claim.prefix.is_empty() {
        return Ok(target.end_claim(claim).await?);
    }
    let (claim, version) = (Some(claim.clone()), None);
    let mark = Mark { claim, version };
    // A shard that has lost the claim in a recovery would refuse the deletes.
    mark.commit(target, Vec::new(), ClaimAction::Take).await?;
    let deletes = vec![delete_record(), Mutation::Delete { key: state_key() }];
    mark.commit(target, deletes, ClaimAction::End).await
}

/// Like [`list_claims`], but waits out a rate. Returns `None` also if the token may not list claims.
pub async fn claims_of(target: &Client) -> Result<Option<Vec<Claim>>, Error> {
    match patiently(|| list_claims(target)).await {
        Err(error) if lacks_right(&error) => Ok(None),
        claims => claims,
    }
}

/// The first key of `target` that is not the record.
async fn first_key(target: &Client) -> Result<Option<Key>, Error> {
    let page = patiently(|| target.list("").consistent(false).limit(2)).await?;
    let mut keys = page.keys.into_iter().map(|listed| listed.key);
    Ok(keys.find(|key| key.as_str() != RESTORE_KEY))
}

fn check_record(version: Option<Version>) -> Check {
    let key = record::key();
    Check { key, version }
}

async fn commit(
    target: &Client,
    operations: &TransactionOps,
    predicates: &Predicates,
) -> Result<Committed, Error> {
    match patiently(|| target.commit_under_new_id(operations, predicates)).await {
        Err(Error::Database(error))
            if error.is_conflict() || error.reason() == Some(Reason::ClaimEnded) =>
        {
            let mut keys = error.check_failures().iter().flat_map(|it| &it.key);
            Err(Error::Restore(
                match keys.find(|key| !is_bookkeeping(key)) {
                    Some(key) => RestoreError::OtherData(format!(
                        "a client has written the key {key:?}, which keeps that value"
                    )),
                    None => RestoreError::Overtaken,
                },
            ))
        }
        result => result,
    }
}
