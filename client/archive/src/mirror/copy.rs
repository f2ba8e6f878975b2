//! Copies all keys of the source into the target.
//!
//! A copy deletes and overwrites keys of the target. It needs no confirmation if those keys were copied from this
//! source, and the source has lost nothing since. Otherwise it needs a confirmation code. So does a `--start-over` that
//! would delete any key: the source may have deleted that key, or a client may have written it there.
//!
//! The code covers the version of each key of the target, so it confirms only the data that it was printed for. An
//! expiry changes the code too. The greatest version cannot stand for the keys that expire, because each shard counts
//! its own versions.

use std::time::Duration;

use tokio::sync::Notify;
use trandb_backup::RESTORE_KEY;
use trandb_client::{KeyInfo, Mutation};
use trandb_common::limits::LIST_LIMIT_MAX;

use super::{
    Mirror, MirrorProgress, Report,
    pairs::{Pair, Pairs},
    state::{MirrorState, Target, state_key},
    step::Step,
};
use crate::{
    database::{Database, Fate},
    digest::{Digest, hash},
    error::{Error, MirrorError},
    source::{self, Base, Changes},
};

/// The memory for the changes that come during a copy, in bytes.
const BACKLOG_BYTES_MAX: usize = 1 << 30;

/// What a copy would do to the keys of the target.
#[derive(Debug, Default)]
struct Survey {
    deleted: u64,
    overwritten: u64,
    has_source_keys: bool,
    is_source_being_restored: bool,
    /// Whether a key of the target has a time to live.
    has_ttls: bool,
    /// The version of each key of the target, and whether the key has a time to live.
    versions: Digest,
}

impl Survey {
    async fn take(mut pairs: Pairs<KeyInfo>) -> Result<Self, Error> {
        let mut survey = Self::default();
        while let Some(pair) = pairs.next().await? {
            survey.has_source_keys |= !matches!(pair, Pair::OnlyInTarget(_));
            let (count, listed) = match pair {
                Pair::Both(_, listed) => (&mut survey.overwritten, listed),
                Pair::OnlyInTarget(listed) => (&mut survey.deleted, listed),
                Pair::OnlyInSource(_) => continue,
            };
            *count += 1;
            survey.has_ttls |= listed.ttl.is_some();
            let facts = format!("{} {}", listed.version, listed.ttl.is_some());
            survey.versions.add(hash(&listed.key, facts.as_bytes()));
        }
        Ok(survey)
    }

    /// The reason why the keys of `target` may exist nowhere else.
    fn risk(
        &self,
        target: &Target<'_>,
        prefix: &str,
        source: &Database,
        starts_over: bool,
    ) -> Option<&'static str> {
        let is_own = |state: &&MirrorState| {
            state.prefix == prefix
                && state.promoted_through.is_none()
                && target.fate() != Fate::Replaced
        };
        let own = target.state.as_ref().filter(is_own);
        match own.map(|state| source.fate_since_copy(&state.source)) {
            None if target.was_promoted(prefix, source) => Some("the target was promoted"),
            _ if self.deleted + self.overwritten == 0 => None,
            None => Some("the target is no mirror of this prefix, or was promoted"),
            Some(Fate::Replaced) => {
                Some("the source has lost all its data, or is another database")
            }
            Some(Fate::Recovered) => Some("a shard of the source was recovered"),
            Some(Fate::Crashed) => {
                Some("the source has crashed, or was started from a copy of its data")
            }
            Some(_) if self.is_source_being_restored => Some("the source is being restored"),
            Some(_) if !self.has_source_keys => Some("the source is empty"),
            Some(_) if starts_over && self.deleted > 0 => {
                Some("clients may have written the keys that the source lacks")
            }
            // A state or a source of an earlier release.
            Some(Fate::Unknown) if self.deleted > self.overwritten => {
                Some("the source lacks most of them")
            }
            Some(Fate::Unknown | Fate::Kept) => None,
        }
    }

    fn code(&self, why: &str, source: &Database, target: &Target<'_>) -> String {
        // Each promotion has a version of its own.
        let promotion = target.version.filter(|_| target.state.is_none());
        let facts = format!("{why} {:?} {source:?} {promotion:?}", self.versions);
        format!("{:08x}", hash(&state_key(), facts.as_bytes()) >> 32)
    }
}

impl Mirror {
    /// Replaces the keys of the target with those of the source, and returns the changes after them. The target stays
    /// as it is until the source's snapshot is open.
    pub(super) async fn copy(
        &self,
        target: &mut Target<'_>,
        report: Report<'_>,
    ) -> Result<Changes, Error> {
        let (mut base, mut changes, source) =
            source::open(&self.source, &self.prefix, &self.snapshots).await?;
        let is_copied = Notify::new();
        let copied = async {
            // Asked before the survey, during which a restore may end.
            let is_source_being_restored = self.is_source_being_restored().await? == Some(true);
            let survey = Survey {
                is_source_being_restored,
                ..Survey::take(self.pairs(&base)).await?
            };
            self.check_confirmation(&survey, target, &source)?;
            let Survey {
                deleted,
                overwritten,
                ..
            } = survey;
            report(MirrorProgress::Copying {
                deleted,
                overwritten,
            });
            let state = MirrorState {
                prefix: self.prefix.clone(),
                // Postponed keys may be left until the copy has overwritten them.
                has_true_ttls: target.database.can_hold
                    && target.state.as_ref().is_none_or(|old| old.has_true_ttls),
                source: source.without_earlier_runs(),
                target: target.database.without_earlier_runs(),
                writer: self.claim(target),
                ..MirrorState::default()
            };
            target.commit(Vec::new(), state).await?;
            self.memory().start_over = None;
            if RESTORE_KEY.starts_with(&self.prefix) {
                // The keys of an unfinished restore are replaced.
                target
                    .client
                    .delete(RESTORE_KEY)
                    .await
                    .map_err(Error::Target)?;
            }
            if deleted > 0 {
                delete_surplus(self.pairs(&base), target).await?;
            }
            copy_base(&mut base, target).await?;
            is_copied.notify_one();
            Ok(())
        };
        let ((), step) = tokio::try_join!(copied, gather(&mut changes, &is_copied))?;
        drop(base);
        let lag_ms = changes
            .present()
            .lag_ms(step.end(), &self.source, &self.prefix)
            .await;
        step.commit(target, lag_ms).await?;
        Ok(changes)
    }

    fn pairs(&self, base: &Base) -> Pairs<KeyInfo> {
        Pairs::new(
            base.snapshot().list("").stream_with_ttl(),
            self.target.list(&self.prefix).stream_with_ttl(),
        )
    }

    fn check_confirmation(
        &self,
        survey: &Survey,
        target: &Target<'_>,
        source: &Database,
    ) -> Result<(), MirrorError> {
        let start_over = self.memory().start_over.clone();
        let Some(why) = survey.risk(target, &self.prefix, source, start_over.is_some()) else {
            return Ok(());
        };
        let code = survey.code(why, source, target);
        let given = start_over.and_then(|it| it.confirmation);
        if given.as_ref() == Some(&code) {
            return Ok(());
        }
        Err(MirrorError::Unconfirmed {
            why,
            deleted: survey.deleted,
            overwritten: survey.overwritten,
            code,
            // The keys of a mirror do not expire.
            may_have_expired: given.is_some() && survey.has_ttls && target.state.is_none(),
        })
    }
}

/// Deletes the keys that only the target has.
async fn delete_surplus(mut pairs: Pairs<KeyInfo>, target: &mut Target<'_>) -> Result<(), Error> {
    let mut deletes = Vec::new();
    while let Some(pair) = pairs.next().await? {
        if let Pair::OnlyInTarget(listed) = pair {
            deletes.push(Mutation::Delete { key: listed.key });
        }
        if deletes.len() == LIST_LIMIT_MAX {
            target.write(std::mem::take(&mut deletes)).await?;
        }
    }
    target.write(deletes).await
}

async fn copy_base(base: &mut Base, target: &mut Target<'_>) -> Result<(), Error> {
    while let Some(blocks) = base.next_blocks().await? {
        for block in blocks {
            let mut state = target.state.clone().unwrap_or_default();
            for (key, value, _) in &block {
                state.note_key_of_source(key, Some(value));
            }
            let put = |(key, value, ttl): (_, _, Option<_>)| {
                Mutation::put(
                    key,
                    value,
                    ttl.map(|ttl| target.ttl_for(Duration::from(ttl))),
                )
            };
            let puts = block.into_iter().map(put).collect();
            target.commit(puts, state).await?;
        }
    }
    Ok(())
}

/// Gathers the changes until the copy is complete. The source retains only its latest ones.
async fn gather(changes: &mut Changes, is_copied: &Notify) -> Result<Step, Error> {
    let mut step = Step::at(changes);
    while step.bytes() <= BACKLOG_BYTES_MAX {
        tokio::select! {
            biased;
            () = is_copied.notified() => return Ok(step),
            received = changes.next() => step.add(received?),
        }
    }
    Err(MirrorError::TooBusy.into())
}
