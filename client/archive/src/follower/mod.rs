//! The follower: writes a base and all changes after it, and begins a new chain from time to time.
//!
//! The old chain goes on until the new base is complete, so the two overlap. Beside the recording, the follower audits
//! its chain and prunes older ones.

mod audit;
mod lock;
mod new_chain;
mod owner;
mod progress;
mod recorder;
mod sample;

use std::{
    collections::BTreeSet,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    sync::Notify,
    time::{Instant, sleep, sleep_until},
};
use trandb_backup::{RESTORE_KEY, changes::Position};
use trandb_client::Client;

use self::{
    audit::Audit, lock::LockedArchive, new_chain::NewChain, recorder::Recorder, sample::Sample,
};
pub use self::{progress::Progress, sample::read_marks};
use crate::{
    archive::{
        Archive,
        chain::{Chain, ListedChain},
        manifest::Manifest,
        pruning::{Pruned, Pruner},
        segment_writer::SegmentWriter,
    },
    database::{Database, Fate, Place},
    error::Error,
    mirror::is_bookkeeping,
    source::{self, Changes, Snapshots},
    time::Time,
};

/// The number of chains within the time that is kept. More chains shorten a restore, and take more space.
const CHAINS_PER_KEEP: u32 = 4;

/// The time until a new base is tried again, while the old chain goes on.
const BASE_RETRY_DELAY: Duration = Duration::from_mins(1);

/// The time between two looks at a database that is empty or being restored, and between two audits.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps every moment of a database in an archive.
#[derive(Debug)]
pub struct Follower {
    client: Client,
    place: Place,
    archive: Archive,
    keep: Duration,
    snapshots: Snapshots,
    memory: Mutex<Memory>,
}

/// The state that a follower keeps from one attempt to the next.
#[derive(Debug, Default)]
struct Memory {
    /// The age of the archive, as far as it is saved.
    followed_ms: u64,
    /// The chain that is being written, with the age of the archive at its last sync.
    saved: Option<(Chain, u64)>,
    /// Whether the database was seen empty, or with data of the archive.
    is_new: bool,
    /// The earliest time to try the next chain again after a failure.
    next_base_at: Option<Instant>,
    /// The expired chains that were reported as kept.
    kept: BTreeSet<Time>,
}

/// The chain that is being written.
struct Current {
    recorder: Recorder,
    manifest: Manifest,
    /// Whether an earlier attempt has written it. It then counts as saved only after its audit.
    is_inherited: bool,
}

type Report<'a> = &'a (dyn Fn(Progress<'_>) + Sync);

impl Follower {
    /// Creates a follower that keeps each moment for at least `keep`. `client` reaches the database in `place`.
    pub fn new(client: Client, place: Place, archive: Archive, keep: Duration) -> Self {
        Self {
            client: client.across_databases().accepting_partial(),
            place,
            archive,
            keep,
            snapshots: Snapshots::default(),
            memory: Mutex::default(),
        }
    }

    /// Follows until `stop` completes, or until a failure. Then it completes its files, removes an unfinished chain,
    /// and ends its snapshot. A new call continues where the last one has ended, also in another process.
    pub async fn run(
        &self,
        report: Report<'_>,
        stop: impl Future<Output = ()>,
    ) -> Result<(), Error> {
        let archive = LockedArchive::lock(&self.archive).await?;
        let result = tokio::select! {
            biased;
            () = stop => Ok(()),
            Err(error) = Box::pin(self.follow(&archive, report)) => Err(error),
        };
        let (tidied, ()) = tokio::join!(archive.tidy(), self.snapshots.wait_until_ended());
        result.and(tidied)?;
        self.check_end(&archive).await
    }

    /// Checks that the last file has all that was saved. A damaged file is cut off when it is completed.
    async fn check_end(&self, archive: &LockedArchive) -> Result<(), Error> {
        let Some((chain, followed_ms)) = self.memory().saved.take() else {
            return Ok(());
        };
        let checked = archive.work(move |_| match chain.end()? {
            Some(end) if end.followed_ms >= followed_ms => Ok(()),
            _ => Err(Error::Cut(chain.segment(chain.last_number()?))),
        });
        checked.await
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn follow(&self, archive: &LockedArchive, report: Report<'_>) -> Result<!, Error> {
        let mut next = self.resume(archive, report).await?;
        // Only now is the archive known to be that of this database.
        let keep = self.keep;
        archive.work(move |it| it.store_retention(keep)).await?;
        loop {
            let mut current = if let Some(current) = next {
                current
            } else {
                let (chain, manifest) = self.write_chain(archive, report).await?;
                self.publish(chain, manifest, report).await?
            };
            next = match Box::pin(self.record_until_replaced(archive, &mut current, report)).await {
                Ok(successor) => {
                    current.recorder.write(SegmentWriter::seal).await?;
                    Some(successor)
                }
                Err(error) => {
                    self.memory().saved = None;
                    report_end_of_chain(error, Time(current.recorder.position().time), report)?;
                    archive.tidy().await?;
                    None
                }
            };
        }
    }

    /// Continues the newest chain, if it is one of this database, and the database still has its next changes.
    async fn resume(
        &self,
        archive: &LockedArchive,
        report: Report<'_>,
    ) -> Result<Option<Current>, Error> {
        let database = Database::of(&self.client).await?;
        let mut chains = self.chains_of(archive, &database).await?;
        archive.tidy().await?;
        let is_unowned = chains.iter().all(|listed| listed.manifest.place.is_none());
        let Some(newest) = chains.last_mut() else {
            return Ok(None);
        };
        let mut reached = newest.chain.begin;
        self.advance_age(newest.manifest.followed_ms);
        let resumed = async {
            let chain = newest.chain.clone();
            let end = archive.work(move |_| Ok((chain.last_number()? + 1, chain.end()?)));
            let (number, end) = end.await?;
            let end = end.ok_or_else(|| Error::Missing(newest.chain.segment(1)))?;
            reached = Time(end.time);
            self.advance_age(end.followed_ms);
            if database.fate_since(&newest.manifest.database) == Fate::Replaced {
                return Err(Error::Replaced);
            }
            let changes = Changes::resume(&self.client, "", end).await?;
            Ok(Recorder::new(
                archive,
                newest.chain.clone(),
                number,
                changes,
            ))
        };
        let current = match resumed.await {
            Ok(recorder) => {
                report(Progress::Resumed(reached));
                if !newest.is_stored {
                    (newest.manifest.database, newest.manifest.place) =
                        (database, Some(self.place.clone()));
                }
                Some(Current {
                    recorder,
                    manifest: newest.manifest.clone(),
                    is_inherited: true,
                })
            }
            Err(error)
                if error.is_gap()
                    && is_unowned
                    && !self.resembles(archive, &newest.chain).await? =>
            {
                let (path, owner) = (
                    self.archive.path.clone(),
                    "whose keys this one lacks".to_owned(),
                );
                return Err(Error::OtherDatabase { path, owner });
            }
            Err(error) => report_end_of_chain(error, reached, report).map(|()| None)?,
        };
        // The order of the chains must not depend on their names once new ones follow.
        chains.retain(|listed| !listed.is_stored);
        let store = |listed: ListedChain| listed.manifest.write(&listed.chain.manifest());
        archive
            .work(move |_| chains.into_iter().try_for_each(store))
            .await?;
        Ok(current)
    }

    fn advance_age(&self, followed_ms: u64) {
        let mut memory = self.memory();
        memory.followed_ms = memory.followed_ms.max(followed_ms);
    }

    /// Returns the chains, unless they belong to another database.
    async fn chains_of(
        &self,
        archive: &LockedArchive,
        database: &Database,
    ) -> Result<Vec<ListedChain>, Error> {
        let chains = archive.work(Archive::chains).await?;
        let other_owner =
            || owner::other_owner(&chains, database, &self.place, self.memory().is_new);
        if let (Some(_), Some(newest)) = (other_owner(), chains.last())
            && !matches!(self.place, Place::Endpoints(_))
        {
            // A short restore may be over before this check.
            let is_new = self.awaits_data().await?
                || Sample::of(archive, &newest.chain)
                    .await?
                    .has_match_in(&self.client, |saved, present| saved == present)
                    .await?;
            self.memory().is_new = is_new;
        }
        match other_owner() {
            None => Ok(chains),
            Some(owner) => {
                let path = self.archive.path.clone();
                Err(Error::OtherDatabase { path, owner })
            }
        }
    }

    /// Guesses whether `chain` belongs to this database or its predecessor. Used if the chain does not name its
    /// database.
    async fn resembles(&self, archive: &LockedArchive, chain: &Chain) -> Result<bool, Error> {
        if self.place == Place::ServerInMemory || self.awaits_data().await? {
            return Ok(true);
        }
        let sample = Sample::of(archive, chain).await?;
        Ok(sample.is_empty() || sample.has_match_in(&self.client, |_, _| true).await?)
    }

    /// Whether the database has no keys, apart from the two bookkeeping keys of restores and mirrors.
    async fn is_empty(&self) -> Result<bool, Error> {
        let first = self.client.list("").consistent(false).limit(3).await?.keys;
        Ok(first.iter().all(|listed| is_bookkeeping(&listed.key)))
    }

    /// Whether the database is empty, or is being restored.
    async fn awaits_data(&self) -> Result<bool, Error> {
        Ok(self.is_empty().await?
            || read_marks(&self.client).await?.unfinished == Some(RESTORE_KEY))
    }

    /// Waits while the database is being restored or copied into, and while it is empty and the archive is not. A
    /// database that lacks data must not displace the chains that hold it.
    async fn wait_for_data(
        &self,
        archive: &LockedArchive,
        report: Report<'_>,
    ) -> Result<(), Error> {
        let has_chains = !archive.work(Archive::chains).await?.is_empty();
        let mut has_reported = false;
        loop {
            // In this order, since a restore may write its first keys meanwhile.
            if !(has_chains && self.is_empty().await?) {
                if read_marks(&self.client).await?.unfinished.is_none() {
                    return Ok(());
                } else if !has_reported {
                    report(Progress::AwaitsRestore);
                    has_reported = true;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Writes the base of the next chain, once the database has data. The manifest says that a gap lies before it.
    async fn write_chain(
        &self,
        archive: &LockedArchive,
        report: Report<'_>,
    ) -> Result<(NewChain, Manifest), Error> {
        self.wait_for_data(archive, report).await?;
        self.memory().next_base_at = Some(Instant::now() + BASE_RETRY_DELAY);
        let (base, mut changes, database) = source::open(&self.client, "", &self.snapshots).await?;
        let chains = self.chains_of(archive, &database).await?;
        let manifest = Manifest {
            lineage: chains.last().map_or_else(
                || self.client.new_id().to_string(),
                |newest| newest.manifest.lineage.clone(),
            ),
            number: chains.last().map_or(0, |newest| newest.manifest.number + 1),
            continues: false,
            followed_ms: self.memory().followed_ms,
            database: database.without_earlier_runs(),
            place: Some(self.place.clone()),
        };
        changes.position_mut().followed_ms = manifest.followed_ms;
        Ok((NewChain::write(archive, base, changes).await?, manifest))
    }

    async fn publish(
        &self,
        chain: NewChain,
        manifest: Manifest,
        report: Report<'_>,
    ) -> Result<Current, Error> {
        let recorder = chain.publish(manifest.clone()).await?;
        self.memory().next_base_at = None;
        report(Progress::Began(recorder.chain.begin));
        Ok(Current {
            recorder,
            manifest,
            is_inherited: false,
        })
    }

    /// Records into a chain until its successor has a base.
    async fn record_until_replaced(
        &self,
        archive: &LockedArchive,
        current: &mut Current,
        report: Report<'_>,
    ) -> Result<Current, Error> {
        let age_ms = current
            .recorder
            .position()
            .followed_ms
            .saturating_sub(current.manifest.followed_ms);
        let delay = (self.keep / CHAINS_PER_KEEP).saturating_sub(Duration::from_millis(age_ms));
        let (is_replaced, is_restorable) = (Notify::new(), AtomicBool::new(!current.is_inherited));
        let successor = async {
            sleep(delay).await;
            let successor = self.write_successor(archive, report).await?;
            is_replaced.notify_one();
            Ok(successor)
        };
        let chain = current.recorder.chain.clone();
        let on_saved = |position: &Position| {
            self.advance_age(position.followed_ms);
            self.memory().saved = Some((chain.clone(), position.followed_ms));
            if is_restorable.load(Relaxed) {
                report(Progress::Saved(Time(position.time)));
            }
        };
        let maintained = self.maintain(archive, chain.clone(), &is_restorable, report);
        let recorded = current.recorder.record(is_replaced.notified(), &on_saved);
        let ((successor, mut manifest), ()) = tokio::select! {
            both = async { tokio::try_join!(successor, recorded) } => both?,
            Err(error) = maintained => return Err(error),
        };
        current.recorder.record_beyond(&successor.start).await?;
        // If the database has just lost data, the old chain ends in a gap here. Its own watch may not have noticed that
        // yet, and the loss may have set the steady time back.
        let end = current.recorder.position().clone();
        Changes::resume(&self.client, "", end).await?.next().await?;
        manifest.continues = true;
        self.publish(successor, manifest, report).await
    }

    /// Tries to write the next chain until that succeeds.
    async fn write_successor(
        &self,
        archive: &LockedArchive,
        report: Report<'_>,
    ) -> Result<(NewChain, Manifest), Error> {
        loop {
            let retry_at = self.memory().next_base_at;
            sleep_until(retry_at.unwrap_or_else(Instant::now)).await;
            match self.write_chain(archive, report).await {
                Ok(successor) => return Ok(successor),
                Err(error) => {
                    // The old chain may need the space.
                    archive.work(Archive::remove_debris).await?;
                    self.memory().next_base_at = Some(Instant::now() + BASE_RETRY_DELAY);
                    report(Progress::NoNewBase(&error));
                }
            }
        }
    }

    /// Audits `chain` again and again, and prunes the archive as long as `chain` is whole.
    async fn maintain(
        &self,
        archive: &LockedArchive,
        chain: Chain,
        is_restorable: &AtomicBool,
        report: Report<'_>,
    ) -> Result<!, Error> {
        let (mut audit, mut pruner) = (Audit::new(chain), Pruner::new(self.keep));
        loop {
            audit = audit.check().await?;
            is_restorable.store(true, Relaxed);
            let followed_ms = self.memory().followed_ms;
            let pruned;
            (pruned, pruner) = archive
                .work(move |archive| match pruner.prune(archive, followed_ms) {
                    // The operator is deleting a chain.
                    Err(error) if error.is_damage() => Ok((Pruned::default(), pruner)),
                    pruned => Ok((pruned?, pruner)),
                })
                .await?;
            for begin in pruned.deleted {
                report(Progress::Pruned(begin));
            }
            for begin in pruned.kept {
                if self.memory().kept.insert(begin) {
                    report(Progress::Kept(begin));
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Reports a gap or damage, which ends the chain at the time `reached`. Returns any other error.
fn report_end_of_chain(error: Error, reached: Time, report: Report<'_>) -> Result<(), Error> {
    if error.is_gap() {
        report(Progress::Gap(reached));
    } else if error.is_damage() {
        report(Progress::Damaged(&error));
    } else {
        return Err(error);
    }
    Ok(())
}
