//! Restores a backup or a moment into an empty database.
//!
//! 1. The origin is read once, so that damage is found before anything is written.
//! 2. The target gets the [mark] of a restore. A later restore continues only the origin that the mark names.
//! 3. The keys are written under the mark. A continued restore writes only the keys that are missing.
//! 4. The target is read back and compared. Only then is the mark removed.

mod mark;
mod rate_limit;
mod record;
mod verification;

use std::{collections::VecDeque, panic};

use tokio::task::{JoinSet, yield_now};
use trandb_backup::{Block, RESTORE_KEY};
use trandb_client::{Client, Entry};

pub(crate) use self::{mark::abandon, record::delete_record};
use self::{
    mark::{Found, Mark},
    verification::{Expected, count_keys},
};
pub use self::{
    mark::{Resume, claims_of},
    rate_limit::patiently,
    record::RestoreRecord,
};
use crate::{
    archive::Origin,
    blocks::{checked_entry_bytes, entry_bytes, groups},
    digest::{Digest, hash},
    error::{Error, RestoreError},
    mirror::{Consent, MirrorState, STATE_KEY, promote},
    rights::{check_may_read, lacks_right},
};

/// The number of transactions in flight. Each has at most 16 MiB.
const CONCURRENCY: usize = 4;

/// Writes the keys of `origin` into `target`, and verifies them. It continues an interrupted restore of the same
/// origin whose claim has held ever since. `resume` decides about any other target that has a part of the keys.
/// The future may be dropped at any time. `warn_unclaimed` is called before the first key is written, if the restore has
/// no claim. Only a `resume` continues such a restore.
///
/// If the origin is the copy of a mirror, the target becomes a database of its own.
pub async fn restore(
    target: &Client,
    origin: &mut impl Origin,
    resume: Resume,
    warn_unclaimed: impl FnOnce(),
) -> Result<(), Error> {
    let (target, reader) = (&target.accepting_partial(), &mut Reader::new(origin));
    let (found, record) = survey(target, reader, resume).await?;
    // With a pipe, the keys of clients show only after the first writes.
    if found.may_be_in_use && reader.origin.can_rewind() {
        count_part(target, reader, found.may_add).await?;
        reader.origin.rewind()?;
    }
    // A token that may not read the keys must fail before it leaves a record.
    let is_narrow = match patiently(|| check_may_read(target, "")).await {
        Err(error) if lacks_right(&error) => true,
        checked => checked.map(|()| false)?,
    };
    if is_narrow && let Some(block) = reader.peek().await? {
        read_block(target, block, found.may_add).await?;
    }
    let mark = if found.may_be_in_use && !(found.may_add && reader.origin.can_rewind()) {
        // A new mark would stop the writes and the backups of a database that may turn out to be another one. Its claim
        // would also let the next restore write the missing keys unasked.
        found.earlier_mark.clone()
    } else {
        found.mark(target, &record).await?
    };
    if mark.claim.is_none() {
        warn_unclaimed();
    }
    let verified = match write_blocks(target, &mark, reader, &found).await {
        Ok(expected) => expected.verify(target).await,
        Err(error) => Err(error),
    };
    if found.may_be_in_use
        && let Err(Error::Restore(RestoreError::OtherData(_) | RestoreError::Differs { .. })) =
            verified
    {
        mark.end(target, found.record.is_some(), false).await?;
    }
    verified?;
    // After an incomplete origin its key stays, so that no backup of this database displaces a whole one.
    let mirror = reader.mirror.as_ref().filter(|it| it.is_consistent());
    let has_true_ttls = mirror.map(|it| it.has_true_ttls);
    let (keeps_record, ends_mirror) = (reader.has_found_record, has_true_ttls == Some(true));
    mark.end(target, keeps_record, ends_mirror).await?;
    if has_true_ttls == Some(false) {
        // Only a promotion corrects postponed times to live.
        patiently(|| Box::pin(promote(target, Consent::Partial))).await?;
    }
    reader.check_whole()
}

/// Makes the checks of [`restore`], and reads the whole origin, but writes nothing. Returns the number of keys that the
/// target has already.
pub async fn rehearse_restore(
    target: &Client,
    origin: &mut impl Origin,
    resume: Resume,
) -> Result<u64, Error> {
    let (target, reader) = (&target.accepting_partial(), &mut Reader::new(origin));
    let (found, _) = survey(target, reader, resume).await?;
    let present = count_part(target, reader, found.may_add).await?;
    reader.check_whole()?;
    Ok(present)
}

/// Reads the state of the target, and returns it with the record that it needs. Fails if it holds another restore.
async fn survey<O: Origin>(
    target: &Client,
    reader: &mut Reader<'_, O>,
    resume: Resume,
) -> Result<(Found, RestoreRecord), Error> {
    let found = Found::read(target, resume).await?;
    let own = reader.identify().await?;
    let record = match &found.record {
        Some(earlier) if earlier.matches(&own) => earlier.clone(),
        Some(earlier) if found.has_keys || resume != Resume::No => {
            return Err(RestoreError::OtherOrigin(earlier.time).into());
        }
        // A restore that has written no key yet may be replaced.
        _ => own,
    };
    Ok((found, record))
}

/// Reads an origin, and skips the restore record that the backup of an unfinished restore contains.
struct Reader<'a, O> {
    origin: &'a mut O,
    peeked: Option<Block>,
    has_found_record: bool,
    /// The state, if the origin is the copy of a mirror.
    mirror: Option<MirrorState>,
}

impl<'a, O: Origin> Reader<'a, O> {
    fn new(origin: &'a mut O) -> Self {
        Self {
            origin,
            peeked: None,
            has_found_record: false,
            mirror: None,
        }
    }

    /// Fails if the blocks that were read show that the origin lacks keys.
    fn check_whole(&self) -> Result<(), Error> {
        match &self.mirror {
            _ if self.has_found_record => Err(RestoreError::IncompleteRestore.into()),
            Some(state) if !state.is_consistent() => Err(RestoreError::IncompleteMirror.into()),
            _ => Ok(()),
        }
    }

    /// Returns the next block that has keys.
    async fn next_block(&mut self) -> Result<Option<Block>, Error> {
        if let Some(block) = self.peeked.take() {
            return Ok(Some(block));
        }
        // A signal must not wait for the whole origin.
        yield_now().await;
        while let Some(mut block) = self.origin.next_block()? {
            let count = block.len();
            block.retain(|(key, ..)| key.as_str() != RESTORE_KEY);
            self.has_found_record |= block.len() < count;
            if let Some((_, state, _)) = block.iter().find(|(key, ..)| key.as_str() == STATE_KEY) {
                self.mirror = MirrorState::parse(state.as_bytes());
            }
            if !block.is_empty() {
                return Ok(Some(block));
            }
        }
        Ok(None)
    }

    async fn peek(&mut self) -> Result<Option<&Block>, Error> {
        self.peeked = self.next_block().await?;
        Ok(self.peeked.as_ref())
    }

    /// Returns the record of the origin. Reads the whole origin, if it can be read again.
    async fn identify(&mut self) -> Result<RestoreRecord, Error> {
        self.peek().await?;
        let mut record = RestoreRecord {
            time: self.origin.time(),
            contents: None,
            moment: self.origin.place(),
            claimed: None,
        };
        if self.origin.can_rewind() {
            let digest = record.contents.insert(Digest::default());
            while let Some(block) = self.next_block().await? {
                for (key, value, _) in &block {
                    digest.add(hash(key, value.as_bytes()));
                }
            }
            self.origin.rewind()?;
        }
        Ok(record)
    }
}

/// Counts the keys of the origin that the target has. Fails like [`read_block`], and if the target has other keys.
async fn count_part<O: Origin>(
    target: &Client,
    reader: &mut Reader<'_, O>,
    may_add: bool,
) -> Result<u64, Error> {
    let mut present = 0;
    while let Some(block) = reader.next_block().await? {
        let found = read_block(target, &block, may_add).await?;
        present += found.iter().flatten().count() as u64;
    }
    // Counted last, so that a key which expires meanwhile is no surplus.
    let count = count_keys(target).await?;
    if count > present {
        let what = format!("the backup lacks {} of its keys", count - present);
        return Err(RestoreError::OtherData(what).into());
    }
    Ok(present)
}

/// Reads the keys of `block`. Fails if one of them has another value. Fails at a missing key, unless the restore
/// `may_add` it.
async fn read_block(
    target: &Client,
    block: &Block,
    may_add: bool,
) -> Result<Vec<Option<Entry>>, Error> {
    let keys: Vec<_> = block.iter().map(|(key, ..)| key.clone()).collect();
    let mut found = patiently(|| target.get_many(&keys)).await?;
    for ((key, value, _), found) in block.iter().zip(&mut found) {
        match found {
            // The end of a restore deletes the state of a mirror.
            _ if key.as_str() == STATE_KEY => *found = None,
            None if !may_add => return Err(RestoreError::MayBeDeleted(key.clone()).into()),
            Some(found) if found.value != value.as_bytes() => {
                let what = format!("the key {key:?} has another value than in the backup");
                return Err(RestoreError::OtherData(what).into());
            }
            _ => {}
        }
    }
    Ok(found)
}

/// Writes the rest of the origin. Waits for the writes in flight, also after an error.
async fn write_blocks<O: Origin>(
    target: &Client,
    mark: &Mark,
    reader: &mut Reader<'_, O>,
    found: &Found,
) -> Result<Expected, Error> {
    let bytes = match mark.claim {
        Some(_) => entry_bytes,
        None => checked_entry_bytes,
    };
    let (mut expected, mut in_flight, mut written) = (Expected::new(), VecDeque::new(), Ok(()));
    let read = async {
        while written.is_ok()
            && let Some(mut block) = reader.next_block().await?
        {
            expected.add(&block);
            if found.has_keys {
                let mut entries = read_block(target, &block, found.may_add).await?.into_iter();
                let kept = block.extract_if(.., |_| entries.next().flatten().is_some());
                expected.allow_expiry(&kept.collect());
            }
            // A full block leaves no room for the check of the record.
            for group in groups(block, bytes) {
                // A set of one task, which ends with this future.
                let (mut task, target, mark) = (JoinSet::new(), target.clone(), mark.clone());
                task.spawn(async move { mark.write(&target, group).await });
                in_flight.push_back(task);
                if in_flight.len() >= CONCURRENCY && written.is_ok() {
                    written = join_oldest(&mut in_flight).await;
                }
            }
        }
        Ok(())
    }
    .await;
    while !in_flight.is_empty() {
        written = written.and(join_oldest(&mut in_flight).await);
    }
    read.and(written).map(|()| expected)
}

/// Waits for the oldest write, so that later writes cannot starve it under a token's rate.
async fn join_oldest(in_flight: &mut VecDeque<JoinSet<Result<(), Error>>>) -> Result<(), Error> {
    let mut task = in_flight.pop_front().expect("a write is in flight");
    let joined = task.join_next().await.expect("the set has a task");
    joined.unwrap_or_else(|error| panic::resume_unwind(error.into_panic()))
}
