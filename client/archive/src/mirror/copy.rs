//! Copies all keys of the source into the target.
//!
//! Clients may write to the target between the survey and the claim. So a new claim is *tentative*: the copy surveys
//! the keys again under it, and [decides](super::start) again. The state holds the value that it has replaced
//! meanwhile, so that any process can withdraw the claim without a trace.

use std::{mem, time::Duration};

use tokio::sync::{Notify, watch};
use trandb_backup::RESTORE_KEY;
use trandb_client::{KeyInfo, List, Mutation, TransactionOps, claim::ClaimAction};
use trandb_common::limits::LIST_LIMIT_MAX;

use super::{
    Mirror, MirrorProgress, Report,
    expiry::held_ttl,
    pairs::{Pair, Pairs},
    start::{Facts, Standing, Survey, check_confirmed},
    state::{MirrorState, state_key},
    step::Step,
    target::Target,
};
use crate::{
    database::Database,
    digest::{Digest, hash},
    error::{Error, MirrorError},
    restore,
    source::{self, Base, Changes},
};

/// The memory for the changes that come during a copy, in bytes.
const BACKLOG_BYTES_MAX: usize = 1 << 30;

impl Mirror {
    /// Replaces the keys of the target with those of the source, and returns the changes after them. The target stays
    /// as it is until the source's snapshot is open.
    pub(super) async fn copy(
        &self,
        facts: Facts,
        target: &mut Target<'_>,
        report: Report<'_>,
    ) -> Result<Changes, Error> {
        let (mut base, mut changes, source) =
            source::open(&self.source, &self.prefix, &self.snapshots).await?;
        let is_copied = Notify::new();
        let cursor = watch::Sender::new(changes.position().cursor.clone());
        let copied = async {
            let survey = self.begin_copy(facts, &base, &source, target).await?;
            report(MirrorProgress::Copying(survey));
            if RESTORE_KEY.starts_with(&self.prefix) {
                // The keys of an unfinished restore are replaced.
                let mut operations = TransactionOps::default();
                operations.writes.push(restore::delete_record());
                target.transact(operations, ClaimAction::Use, None).await?;
            }
            if survey.deleted > 0 {
                delete_surplus(self.pairs(&base.snapshot().list("")), target).await?;
            }
            copy_base(&mut base, target, &cursor).await?;
            is_copied.notify_one();
            Ok(())
        };
        let ((), step) = tokio::try_join!(copied, gather(&mut changes, &is_copied, &cursor))?;
        drop(base);
        let lag_ms = changes
            .present()
            .lag_ms(step.end(), &self.source, &self.prefix)
            .await;
        step.commit(target, lag_ms).await?;
        Ok(changes)
    }

    /// Claims the prefix, and writes the state of an incomplete copy, unless the copy is refused.
    async fn begin_copy(
        &self,
        mut facts: Facts,
        base: &Base,
        source: &Database,
        target: &mut Target<'_>,
    ) -> Result<Survey, Error> {
        facts.source_fate = target.fate_of_source(source);
        let keys = base.snapshot().list("");
        let mut survey = self.survey(&keys, source, target).await?;
        check_confirmed(&facts, &survey)?;
        let has_claim = target.claim.is_some();
        let mut state = MirrorState {
            prefix: self.prefix.clone(),
            earlier_prefixes: target.earlier_prefixes(),
            claim: Some(target.choose_claim()),
            // Postponed keys may be left until the copy has overwritten them.
            has_true_ttls: target.state.as_ref().is_none_or(|old| old.has_true_ttls),
            source: source.without_earlier_runs(),
            target: target.database.without_earlier_runs(),
            writer: self.writer(target),
            cursor_of_copy: base.snapshot().cursor().map(str::to_owned),
            ..MirrorState::default()
        };
        if !(has_claim && matches!(facts.standing, Standing::Mirror { .. })) {
            if has_claim {
                // A shard may have lost the claim in a recovery. The state stays as it was read.
                let value = target.first_value.clone();
                target.send(ClaimAction::Take, value).await?;
            } else {
                self.memory().has_tentative_claim = true;
                state.replaced.clone_from(&target.first_value);
                target.take_claim(state.clone()).await?;
            }
            survey = self.survey(&keys, source, target).await?;
            check_confirmed(&facts, &survey)?;
        }
        (state.replaced, state.is_exclusive) = (None, true);
        if has_claim {
            // Only the response to this action tells that all nodes refuse the reads of the prefix.
            target.take_claim(state).await?;
        } else {
            target.commit(Vec::new(), state).await?;
        }
        let mut memory = self.memory();
        (memory.start_over, memory.has_tentative_claim) = (None, false);
        Ok(survey)
    }

    /// Whether the target is within a copy, and the source still has the changes since then.
    pub(super) async fn continues_copy(&self, target: &Target<'_>) -> Result<bool, Error> {
        let state = target.state.as_ref();
        let Some(cursor) = state.and_then(|state| state.cursor_of_copy.as_deref()) else {
            return Ok(false);
        };
        let watch = self.source.watch_full(&self.prefix, Some(cursor)).await;
        match watch.map_err(Error::from) {
            Err(error) if error.is_gap() => Ok(false),
            watch => watch.map(|_| true),
        }
    }

    /// Compares the target's keys with the `keys` of `source`.
    pub(super) async fn survey(
        &self,
        keys: &List,
        source: &Database,
        target: &Target<'_>,
    ) -> Result<Survey, Error> {
        let mut survey = Survey {
            // Asked before the listing, during which a restore may end.
            is_source_being_restored: self.poll_source(RESTORE_KEY).await? == Some(true),
            ..Survey::default()
        };
        // The greatest version cannot stand for all keys, because each shard counts its own versions.
        let (mut pairs, mut versions) = (self.pairs(keys), Digest::default());
        while let Some(pair) = pairs.next().await? {
            let (count, in_target) = match pair {
                Pair::OnlyInSource(_) => (&mut survey.added, None),
                Pair::Both((_, listed)) => (&mut survey.overwritten, Some(listed)),
                Pair::OnlyInTarget(listed) => (&mut survey.deleted, Some(listed)),
            };
            *count += 1;
            if let Some(listed) = in_target {
                survey.has_ttls |= listed.ttl.is_some();
                let facts = format!("{} {}", listed.version, listed.ttl.is_some());
                versions.add(hash(&listed.key, facts.as_bytes()));
            }
        }
        let covered = (versions, source, &target.database.id, &target.record);
        survey.fingerprint = hash(&state_key(), format!("{covered:?}").as_bytes());
        Ok(survey)
    }

    fn pairs(&self, keys_of_source: &List) -> Pairs<KeyInfo> {
        Pairs::new(
            keys_of_source.clone().stream_with_ttl(),
            self.target
                .list(&self.prefix)
                .consistent(false)
                .stream_with_ttl(),
            |listed| &listed.key,
        )
    }
}

/// Deletes the keys that only the target has.
async fn delete_surplus(mut pairs: Pairs<KeyInfo>, target: &mut Target<'_>) -> Result<(), Error> {
    let (mut deletes, state) = (Vec::new(), target.state.clone().unwrap_or_default());
    while let Some(pair) = pairs.next().await? {
        if let Pair::OnlyInTarget(listed) = pair {
            deletes.push(Mutation::Delete { key: listed.key });
        }
        if deletes.len() == LIST_LIMIT_MAX {
            target
                .commit(mem::take(&mut deletes), state.clone())
                .await?;
        }
    }
    target.commit(deletes, state).await
}

/// Writes the keys of the snapshot, each block with the latest `cursor`.
async fn copy_base(
    base: &mut Base,
    target: &mut Target<'_>,
    cursor: &watch::Sender<String>,
) -> Result<(), Error> {
    while let Some(blocks) = base.next_blocks().await? {
        for block in blocks {
            let mut state = target.state.clone().unwrap_or_default();
            state.cursor_of_copy = Some(cursor.borrow().clone());
            for (key, value, _) in &block {
                state.note_key_of_source(key, value.as_bytes());
            }
            let put = |(key, value, ttl): (_, _, Option<_>)| {
                Mutation::put(key, value, ttl.map(|ttl| held_ttl(Duration::from(ttl))))
            };
            let puts = block.into_iter().map(put).collect();
            target.commit(puts, state).await?;
        }
    }
    Ok(())
}

/// Gathers the changes until the copy is complete. The source retains only its latest ones.
async fn gather(
    changes: &mut Changes,
    is_copied: &Notify,
    cursor: &watch::Sender<String>,
) -> Result<Step, Error> {
    let mut step = Step::at(changes);
    while step.bytes() <= BACKLOG_BYTES_MAX {
        tokio::select! {
            biased;
            () = is_copied.notified() => return Ok(step),
            received = changes.next() => step.add(received?),
        }
        cursor.send_replace(step.end().cursor.clone());
    }
    Err(MirrorError::TooBusy.into())
}
