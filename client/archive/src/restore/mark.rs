//! The mark of an unfinished restore in its target: a claim on all keys, and a [`RestoreRecord`].
//!
//! The claim keeps clients from writing. The record names the origin, and keeps backups away. Each transaction of the
//! restore needs both. So it fails if the target has lost its data, or if a later restore has rewritten the record.
//!
//! A restore goes without a part that it cannot have. A target of an earlier release has no claims, and a token for
//! some prefixes may neither claim all keys nor, as a rule, write the record. Without a claim, each transaction
//! checks that its keys are absent.

use trandb_backup::{Block, RESTORE_KEY};
use trandb_client::{
    Check, Client, Committed, Key, KeyRange, Mutation, Reason, TransactionOps, Version,
    claim::{Claim, ClaimAction, ClaimPurpose},
    predicate::{Predicates, RangeCheck, RangeTest},
};

use super::{
    patience::patiently,
    record::{self, RestoreRecord},
};
use crate::{
    database::{Database, Fate},
    error::{Error, RestoreError},
    mirror::is_bookkeeping,
    rights::lacks_right,
};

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
    pub(super) record: Option<(RestoreRecord, Version)>,
    /// The claim of an earlier restore.
    claim: Option<Claim>,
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
    record: Option<Version>,
}

impl Found {
    /// Fails if `resume` refuses the target.
    pub(super) async fn read(target: &Client, resume: Resume) -> Result<Self, Error> {
        let record = RestoreRecord::read(target).await?;
        let first_key = first_key(target).await?;
        let claims = claims_of(target).await?;
        let is_ours = |it: &&Claim| it.purpose == ClaimPurpose::Restore && it.prefix.is_empty();
        let claim = claims.iter().flatten().find(is_ours).cloned();
        let claimable = match claims {
            Some(_) => Some(
                patiently(|| Database::of(target))
                    .await?
                    .without_earlier_runs(),
            ),
            None => None,
        };
        // A recovery may bring back a claim that had ended.
        let claimed = record.as_ref().and_then(|(it, _)| it.claimed.as_ref());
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
                claim,
                claimable,
                has_keys: key.is_some(),
                may_be_in_use,
                may_add: !may_be_in_use || resume == Resume::IfAbsent,
            }),
        }
    }

    /// The parts of a mark that the target has already.
    pub(super) fn earlier_mark(&self) -> Mark {
        Mark {
            claim: self.claim.clone(),
            record: self.record.as_ref().map(|(_, version)| *version),
        }
    }

    /// Takes the claim and writes `record`. The same transaction checks that an empty target is still empty.
    pub(super) async fn mark(
        &self,
        target: &Client,
        record: &RestoreRecord,
    ) -> Result<Mark, Error> {
        let Mark {
            claim,
            record: version,
        } = self.earlier_mark();
        let claim = claim.or_else(|| self.claimable.as_ref().map(|_| new_claim(target)));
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
                    let (claim, record) = (claim.cloned(), committed.version(&record::key()));
                    return Ok(Mark { claim, record });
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
    /// Creates the keys of `block` in one transaction.
    pub(super) async fn write(&self, target: &Client, block: Block) -> Result<(), Error> {
        let put = |(key, value, ttl)| Mutation::put(key, value, ttl);
        let writes = block.into_iter().map(put).collect();
        self.commit(target, writes, ClaimAction::Use).await
    }

    /// Ends the claim. The same transaction deletes the record, unless it `keeps_record`.
    pub(super) async fn end(&self, target: &Client, keeps_record: bool) -> Result<(), Error> {
        let delete = self.record.filter(|_| !keeps_record);
        let delete = delete.map(|_| Mutation::Delete { key: record::key() });
        self.commit(target, delete.into_iter().collect(), ClaimAction::End)
            .await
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
        let check = self.record.map(|version| check_record(Some(version)));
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

fn new_claim(target: &Client) -> Claim {
    let id = target.new_id().0;
    let id = u64::try_from((id ^ (id >> 64)) & u128::from(u64::MAX)).expect("64 bits");
    Claim::new(id.into(), "", ClaimPurpose::Restore)
}

/// Lists the claims of `target`. Returns `None` if its release or protocol version has no claims.
pub async fn claims_of(target: &Client) -> Result<Option<Vec<Claim>>, Error> {
    match patiently(|| target.list_claims()).await {
        Err(Error::Database(error))
            if error.reason() == Some(Reason::ProtocolTooOld)
                || matches!(error.code(), Some("route_not_found" | "forbidden")) =>
        {
            Ok(None)
        }
        claims => claims.map(Some),
    }
}

/// The first key of `target` that is not the record.
async fn first_key(target: &Client) -> Result<Option<Key>, Error> {
    let page = patiently(|| target.list("").limit(2)).await?;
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
