//! Restores a backup or a moment into an empty database.
//!
//! 1. The origin is read once, so that damage is found before anything is written.
//! 2. A [`RestoreRecord`] in the target says what is being restored. A resume continues only that.
//! 3. The keys are written in transactions that check the record. So a target that has lost its data gets no further
//!    keys, which would look like a whole database. A resume writes only the keys that are missing or expire.
//! 4. The target is read back and compared. Only then is the record deleted.

mod record;
mod verification;

use std::panic;

use tokio::task::{JoinSet, yield_now};
use trandb_backup::{Block, RESTORE_KEY};
use trandb_client::{Client, Entry, Key, Mutation, TransactionOps, Version, predicate::Predicates};

pub use self::record::RestoreRecord;
use self::verification::Expected;
use crate::{
    archive::{Moment, MomentPlace},
    blocks::{entry_bytes, groups},
    digest::{Digest, hash},
    error::{Error, RestoreError},
    mirror::{self, STATE_KEY},
    rights::check_may_read,
    time::Time,
};

/// The number of transactions in flight. Each has at most 16 MiB.
const CONCURRENCY: usize = 4;

/// The keys that a restore reads. All methods may block for the disk.
pub trait Origin {
    /// A failure of the origin or of the restore.
    type Error: From<Error>;

    /// Returns the next block, or `None` at the end of a complete origin.
    fn next_block(&mut self) -> Result<Option<Block>, Self::Error>;

    /// Whether [`rewind`](Self::rewind) works. A pipe can be read only once.
    fn can_rewind(&self) -> bool;

    /// Returns to the first block.
    fn rewind(&mut self) -> Result<(), Self::Error>;

    /// The moment of the keys. It is asked for after the first call of [`next_block`](Self::next_block).
    fn time(&self) -> Time;

    /// The place of the moment in its archive; `None` for a single backup.
    fn place(&self) -> Option<MomentPlace>;
}

impl Origin for Moment {
    type Error = Error;

    fn next_block(&mut self) -> Result<Option<Block>, Error> {
        self.next().transpose()
    }

    fn can_rewind(&self) -> bool {
        true
    }

    fn rewind(&mut self) -> Result<(), Error> {
        Self::rewind(self)
    }

    fn time(&self) -> Time {
        Self::time(self)
    }

    fn place(&self) -> Option<MomentPlace> {
        Some(Self::place(self))
    }
}

/// Writes the keys of `origin` into `target`, and verifies them. `resumes` accepts a target that has a part of them.
/// The future may be dropped at any time.
///
/// If the origin is the copy of a mirror, the target becomes a database of its own.
pub async fn restore<O: Origin>(
    target: &Client,
    origin: &mut O,
    resumes: bool,
) -> Result<(), O::Error> {
    let reader = &mut Reader {
        origin,
        has_found_record: false,
    };
    let earlier = RestoreRecord::read_with_version(target).await?;
    let first_key = first_key(target).await?;
    if let Some(key) = first_key.clone().filter(|_| !resumes) {
        let unfinished = earlier.map(|(record, _)| RestoreError::Unfinished(record.time));
        return Err(Error::from(unfinished.unwrap_or(RestoreError::NotEmpty(key))).into());
    }
    // A pipe can be read only once. So only the final verification can tell whether it matches a target without a
    // record.
    if first_key.is_some() && earlier.is_none() && reader.origin.can_rewind() {
        check_is_part(target, reader).await?;
    }
    let contents = contents_of(reader).await?;
    let mut block = reader.next_block().await?;
    // The target may have keys that a narrow token cannot list. So each key is read before it is written.
    let is_narrow = match check_may_read(target, "").await {
        Err(error) if error.code() == Some("forbidden") => true,
        checked => checked.map(|()| false).map_err(Error::from)?,
    };
    if let Some(block) = block.as_ref().filter(|_| is_narrow) {
        read_block(target, block).await?;
    }
    let record = RestoreRecord {
        time: reader.origin.time(),
        contents,
        moment: reader.origin.place(),
    };
    let version = begin(target, &record, earlier, resumes).await?;
    let (mut expected, mut in_flight) = (Expected::new(), JoinSet::new());
    let mut written = async {
        while let Some(next) = block.take() {
            expected.add(&next);
            // A full block leaves no room for the check of the record.
            for group in groups(next, entry_bytes) {
                let may_exist = first_key.is_some() || is_narrow;
                in_flight.spawn(write_block(target.clone(), group, may_exist, version));
                if in_flight.len() >= CONCURRENCY {
                    join_next(&mut in_flight).await?;
                }
            }
            block = reader.next_block().await?;
        }
        Ok::<_, O::Error>(())
    }
    .await;
    while !in_flight.is_empty() {
        written = written.and(join_next(&mut in_flight).await.map_err(Into::into));
    }
    written?;
    expected.verify(target).await?;
    let is_whole = mirror::promote_copy(target, None).await?;
    if reader.has_found_record {
        // The record stays, so that no backup of this database displaces a whole one.
        return Err(Error::from(RestoreError::IncompleteRestore).into());
    }
    if let Some(version) = version {
        RestoreRecord::delete(target, version).await?;
    }
    if is_whole {
        Ok(())
    } else {
        Err(Error::from(RestoreError::IncompleteMirror).into())
    }
}

/// The first key of `target` that is not the record.
async fn first_key(target: &Client) -> Result<Option<Key>, Error> {
    let mut keys = target
        .list("")
        .limit(2)
        .await?
        .keys
        .into_iter()
        .map(|listed| listed.key);
    Ok(keys.find(|key| key.as_str() != RESTORE_KEY))
}

/// Writes the record, or checks the `earlier` one. Returns its version, or `None` if the token may not write it.
async fn begin(
    target: &Client,
    record: &RestoreRecord,
    earlier: Option<(RestoreRecord, Version)>,
    resumes: bool,
) -> Result<Option<Version>, Error> {
    match earlier {
        Some((earlier, _)) if resumes && !earlier.matches(record) => {
            Err(RestoreError::OtherOrigin(earlier.time).into())
        }
        Some((_, version)) if resumes => Ok(Some(version)),
        // A restore that has written no key yet may be replaced.
        earlier => {
            record
                .write(target, earlier.map(|(_, version)| version))
                .await
        }
    }
}

/// Reads an origin, and skips the restore record that the backup of an unfinished restore contains.
struct Reader<'a, O> {
    origin: &'a mut O,
    has_found_record: bool,
}

impl<O: Origin> Reader<'_, O> {
    /// Returns the next block that has keys.
    async fn next_block(&mut self) -> Result<Option<Block>, O::Error> {
        // A signal must not wait for the whole origin.
        yield_now().await;
        while let Some(mut block) = self.origin.next_block()? {
            let count = block.len();
            block.retain(|(key, ..)| key.as_str() != RESTORE_KEY);
            self.has_found_record |= block.len() < count;
            if !block.is_empty() {
                return Ok(Some(block));
            }
        }
        Ok(None)
    }
}

/// Reads the origin once, if it can be read again.
async fn contents_of<O: Origin>(reader: &mut Reader<'_, O>) -> Result<Option<Digest>, O::Error> {
    if !reader.origin.can_rewind() {
        return Ok(None);
    }
    let mut digest = Digest::default();
    while let Some(block) = reader.next_block().await? {
        for (key, value, _) in &block {
            digest.add(hash(key, value.as_bytes()));
        }
    }
    reader.origin.rewind().map(|()| Some(digest))
}

/// Checks that the origin has all keys of a target without a record. Such a target comes from a complete restore, or
/// from an interrupted restore by an earlier release.
async fn check_is_part<O: Origin>(
    target: &Client,
    reader: &mut Reader<'_, O>,
) -> Result<(), O::Error> {
    let mut present = 0;
    while let Some(block) = reader.next_block().await? {
        present += read_block(target, &block).await?.iter().flatten().count() as u64;
    }
    // Counted last, so that a key which expires meanwhile is no surplus.
    let count = target.list("").count().await.map_err(Error::from)?.count;
    if count > present {
        let what = format!("the backup lacks {} of its keys", count - present);
        return Err(Error::from(RestoreError::OtherData(what)).into());
    }
    reader.origin.rewind()
}

/// Reads the keys of `block`. Fails if one of them has another value.
async fn read_block(target: &Client, block: &Block) -> Result<Vec<Option<Entry>>, Error> {
    let mut found = target.get_many(block.iter().map(|(key, ..)| key)).await?;
    for ((key, value, _), found) in block.iter().zip(&mut found) {
        // An interrupted promotion has changed the state of a mirror.
        found.take_if(|_| key.as_str() == STATE_KEY);
        if found
            .as_ref()
            .is_some_and(|found| found.value != value.as_bytes())
        {
            return Err(RestoreError::OtherData(format!(
                "the key {key:?} has another value than in the backup"
            ))
            .into());
        }
    }
    Ok(found)
}

/// Writes `block` in one transaction. Fails if the restore has a `record`, and the target no longer has that version.
async fn write_block(
    target: Client,
    mut block: Block,
    may_exist: bool,
    record: Option<Version>,
) -> Result<(), Error> {
    if may_exist {
        let mut found = read_block(&target, &block).await?.into_iter();
        // A key that expires is written again, so that the verification knows how long it lasts.
        block.retain(|(.., ttl)| found.next().flatten().is_none() || ttl.is_some());
    }
    let writes = block
        .into_iter()
        .map(|(key, value, ttl)| Mutation::put(key, value, ttl));
    let operations = TransactionOps {
        checks: record.map(RestoreRecord::check).into_iter().collect(),
        writes: writes.collect(),
        ..TransactionOps::default()
    };
    if operations.writes.is_empty() {
        return Ok(());
    }
    operations.validate().map_err(RestoreError::InvalidBlock)?;
    match target
        .commit_under_new_id(&operations, &Predicates::default())
        .await
    {
        Ok(_) => Ok(()),
        Err(error) if error.is_conflict() => Err(RestoreError::Overtaken.into()),
        Err(error) => Err(error.into()),
    }
}

async fn join_next(in_flight: &mut JoinSet<Result<(), Error>>) -> Result<(), Error> {
    let joined = in_flight.join_next().await.expect("a write is in flight");
    joined.unwrap_or_else(|error| panic::resume_unwind(error.into_panic()))
}
