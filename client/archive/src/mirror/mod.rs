//! A mirror: another database that is kept at a recent moment of its source.

mod comparison;
mod copy;
mod expiry;
mod pairs;
mod promotion;
mod state;
mod step;

use std::{
    convert::Infallible,
    mem,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::FutureExt as _;
use tokio::time::Instant;
use trandb_backup::RESTORE_KEY;
use trandb_client::{Client, Reason};

pub(crate) use self::promotion::promote_copy;
pub use self::{
    comparison::{Comparison, compare},
    promotion::{promote, release_keys},
    state::{MirrorState, STATE_KEY, is_bookkeeping},
};
use self::{
    expiry::Sweep,
    state::{Target, Writer},
    step::Step,
};
use crate::{
    database::{Database, Fate},
    error::{Error, MirrorError},
    rights::check_may_read,
    source::{Changes, Snapshots},
    time::Time,
};

/// The number of conflicts in a row after which a mirror leaves its target to the process that causes them.
const CONFLICTS_MAX: usize = 10;

/// The time between two checks whether a database has lost data or was restarted.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The time between two pages of a sweep while changes are waiting.
const BUSY_SWEEP_INTERVAL: Duration = Duration::from_millis(200);

/// The least pause between two sweeps. Nothing else shows that the time of a target's shard has stood still.
const SWEEP_PAUSE_MIN: Duration = Duration::from_secs(15);

/// The pause is also this many times as long as the last sweep, so that a large database is rarely listed.
const SWEEP_PAUSE_FACTOR: u32 = 20;

/// Keeps the keys of a prefix in a target equal to those in a source.
#[derive(Debug)]
pub struct Mirror {
    source: Client,
    target: Client,
    prefix: String,
    snapshots: Snapshots,
    memory: Mutex<Memory>,
}

/// The state that a mirror keeps from one attempt to the next.
#[derive(Debug, Default)]
struct Memory {
    /// Set until the copy has begun.
    start_over: Option<StartOver>,
    /// Set once this process has tried to write a state.
    writer: Option<Writer>,
    /// The target when this process last saw a state in it.
    target: Option<Database>,
}

/// The request to copy all keys again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StartOver {
    /// The code of a [`MirrorError::Unconfirmed`].
    pub confirmation: Option<String>,
}

/// An event of a [`Mirror`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MirrorProgress {
    /// The target has lost data, so all keys are copied again.
    TargetLostData,
    /// The target cannot hold keys, so their times to live are postponed there.
    Postponing,
    /// A copy of all keys begins.
    Copying {
        /// The number of keys of the target that the source lacks.
        deleted: u64,
        /// The number of its other keys.
        overwritten: u64,
    },
    /// The target holds this moment.
    Reached(Time),
}

type Report<'a> = &'a (dyn Fn(MirrorProgress) + Sync);

impl Mirror {
    /// Creates a mirror of the keys with `prefix`. With `start_over` it begins with a copy of all keys, also if the
    /// target has some.
    pub fn new(
        source: Client,
        target: Client,
        prefix: String,
        start_over: Option<StartOver>,
    ) -> Self {
        Self {
            source,
            target,
            prefix,
            snapshots: Snapshots::default(),
            memory: Mutex::new(Memory {
                start_over,
                ..Memory::default()
            }),
        }
    }

    /// Mirrors until `stop` completes, or until a failure. Then it ends its snapshot. A new call continues where the
    /// last one has ended, also in another process.
    pub async fn run(
        &self,
        report: Report<'_>,
        stop: impl Future<Output = ()>,
    ) -> Result<(), Error> {
        let result = tokio::select! {
            biased;
            () = stop => Ok(()),
            Err(error) = Box::pin(self.mirror(report)) => Err(error),
        };
        self.snapshots.wait_until_ended().await;
        result
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn mirror(&self, report: Report<'_>) -> Result<Infallible, Error> {
        let mut conflicts = 0;
        loop {
            let mut target = Target::open(&self.target).await?;
            self.check_is_ours(&target)?;
            let version = target.version;
            let result = Box::pin(self.attempt(&mut target, report)).await;
            if target.state.is_some() {
                self.memory().target = Some(target.database.clone());
            }
            conflicts = if target.version == version {
                conflicts + 1
            } else {
                0
            };
            // The next iteration inspects the target again, and finds out what has happened.
            match result {
                Ok(()) => {}
                Err(Error::Mirror(MirrorError::Overtaken)) if conflicts < CONFLICTS_MAX => {}
                Err(Error::Mirror(MirrorError::KeyDeleted))
                    if Target::open(&self.target).await?.fate() == Fate::Recovered => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Fails if another process has taken the target over or has promoted it, since this one began.
    fn check_is_ours(&self, target: &Target<'_>) -> Result<(), MirrorError> {
        let memory = self.memory();
        let starts_over = memory.start_over.is_some();
        let Some(state) = &target.state else {
            // Only a promotion or a loss of data removes a state.
            return match memory
                .target
                .as_ref()
                .map(|seen| target.database.fate_since(seen))
            {
                Some(Fate::Kept | Fate::Crashed) => Err(MirrorError::Promoted),
                Some(Fate::Recovered) => Err(MirrorError::StateLost),
                Some(Fate::Replaced | Fate::Unknown) | None => Ok(()),
            };
        };
        match &memory.writer {
            _ if state.promoted_through.is_some() && !starts_over => Err(MirrorError::Promoted),
            _ if target.fate() == Fate::Replaced && !starts_over => Err(MirrorError::ForeignState),
            Some(own) if state.writer != *own && state.writer.term >= own.term => {
                Err(MirrorError::Overtaken)
            }
            _ => Ok(()),
        }
    }

    /// Returns this process as the writer of the next state.
    fn claim(&self, target: &Target<'_>) -> Writer {
        let first = || Writer {
            term: target.state.as_ref().map_or(0, |state| state.writer.term) + 1,
            id: self.target.new_id().to_string(),
        };
        self.memory().writer.get_or_insert_with(first).clone()
    }

    /// Mirrors until a failure, or until one of the databases has changed and must be inspected again.
    async fn attempt(&self, target: &mut Target<'_>, report: Report<'_>) -> Result<(), Error> {
        let source = Database::of(&self.source).await?;
        check_are_distinct(
            (&self.source, &source),
            (&self.target, &target.database),
            &self.prefix,
            &self.snapshots,
        )
        .await?;
        self.check_source_shows_true_ttls().await?;
        if !RESTORE_KEY.starts_with(&self.prefix) {
            target.is_source_being_restored = self.is_source_being_restored().await?;
        }
        if !target.database.can_hold {
            report(MirrorProgress::Postponing);
        }
        let changes = if self.needs_copy(target, report).await? {
            check_may_read(&self.target, &self.prefix)
                .await
                .map_err(Error::Target)?;
            Ok(self.copy(target, report).await?)
        } else {
            self.resume(target, source).await
        };
        match async { self.follow(changes?, target, report).await }.await {
            Err(error) if error.is_gap() => {}
            result => return result,
        }
        let copied = target
            .state
            .as_ref()
            .map(|state| state.source.clone())
            .unwrap_or_default();
        Err(Error::Mirror(
            match Database::of(&self.source).await?.fate_since_copy(&copied) {
                Fate::Replaced => MirrorError::SourceReplaced,
                Fate::Recovered => MirrorError::SourceRecovered,
                Fate::Crashed => MirrorError::SourceCrashed,
                Fate::Kept | Fate::Unknown => MirrorError::Gap,
            },
        ))
    }

    /// Refuses a source that is itself a mirror with postponed times to live within the prefix.
    async fn check_source_shows_true_ttls(&self) -> Result<(), Error> {
        let entry = match self.source.get(STATE_KEY).await {
            // The token of the source may be limited to the prefix.
            Err(error) if error.code() == Some("forbidden") => None,
            entry => entry?,
        };
        match entry.and_then(|entry| MirrorState::parse(&entry.value)) {
            Some(state) if !state.has_true_ttls && state.overlaps(&self.prefix) => {
                Err(MirrorError::SourcePostpones.into())
            }
            _ => Ok(()),
        }
    }

    /// Looks for the record of a restore. Returns `None` if the source's token may not read it.
    async fn is_source_being_restored(&self) -> Result<Option<bool>, Error> {
        match self.source.get(RESTORE_KEY).await {
            Err(error) if error.code() == Some("forbidden") => Ok(None),
            found => Ok(Some(found?.is_some())),
        }
    }

    /// Checks that the target may be written. Returns whether it needs a copy of all keys.
    async fn needs_copy(&self, target: &Target<'_>, report: Report<'_>) -> Result<bool, Error> {
        let (starts_over, had_state) = {
            let memory = self.memory();
            (memory.start_over.is_some(), memory.target.is_some())
        };
        let Some(state) = &target.state else {
            let first = self
                .target
                .list(&self.prefix)
                .limit(1)
                .await
                .map_err(Error::Target)?;
            match first.keys.into_iter().next() {
                Some(listed) if !starts_over => {
                    return Err(MirrorError::NotEmpty(listed.key).into());
                }
                None if had_state => report(MirrorProgress::TargetLostData),
                _ => {}
            }
            return Ok(true);
        };
        // A copy must replace all keys that are held, or some of them would never expire.
        if state.prefix != self.prefix && !(starts_over && state.prefix.starts_with(&self.prefix)) {
            return Err(MirrorError::OtherPrefix(state.prefix.clone()).into());
        }
        let is_recovered = target.fate() == Fate::Recovered;
        if is_recovered {
            report(MirrorProgress::TargetLostData);
        }
        Ok(starts_over || state.cursor.is_none() || is_recovered)
    }

    /// Continues after the position of the target, and makes this process its writer.
    async fn resume(&self, target: &mut Target<'_>, source: Database) -> Result<Changes, Error> {
        let mut state = target.state.clone().unwrap_or_default();
        if source.fate_since(&state.source) == Fate::Replaced {
            return Err(Error::Replaced);
        }
        let position = state.position().unwrap_or_default();
        let changes = Changes::resume(&self.source, &self.prefix, position).await?;
        // The source has accepted the cursor, so it has lost nothing before it.
        state.source = source.without_earlier_runs();
        if state.target.id.is_none() {
            state.target = target.database.without_earlier_runs();
        }
        state.has_true_ttls &= target.database.can_hold;
        state.writer = self.claim(target);
        target.commit(Vec::new(), state).await?;
        Ok(changes)
    }

    /// Commits the changes in the target, and sweeps its times to live in between.
    async fn follow(
        &self,
        mut changes: Changes,
        target: &mut Target<'_>,
        report: Report<'_>,
    ) -> Result<(), Error> {
        let (mut sweep, mut swept_at) = (Some(Sweep::begin()), None::<Instant>);
        let (mut checked_at, mut next) = (Instant::now(), None);
        let (mut present, mut next_sweep_at) = (changes.present(), Instant::now());
        loop {
            if sweep.is_none()
                && (mem::take(&mut target.had_slow_commit) || Instant::now() >= next_sweep_at)
            {
                sweep = Some(Sweep::begin());
            }
            if next.is_none() {
                next = match sweep {
                    Some(_) => changes.next().now_or_never().transpose()?,
                    None => Some(changes.next().await?),
                };
            }
            if next
                .as_ref()
                .is_some_and(|received| received.after_step.is_some())
            {
                (sweep, swept_at) = (Some(Sweep::begin()), None);
            }
            let is_due =
                next.is_none() || swept_at.is_none_or(|last| last.elapsed() >= BUSY_SWEEP_INTERVAL);
            if let Some(rest) = sweep.take_if(|_| is_due) {
                let began = rest.began;
                (sweep, swept_at) = (
                    rest.advance(&self.source, target).await?,
                    Some(Instant::now()),
                );
                next_sweep_at =
                    Instant::now() + SWEEP_PAUSE_MIN.max(SWEEP_PAUSE_FACTOR * began.elapsed());
            }
            if checked_at.elapsed() >= CHECK_INTERVAL {
                checked_at = Instant::now();
                if self.needs_new_look(target).await? {
                    return Ok(());
                }
            }
            let Some(first) = next.take() else { continue };
            let mut step = Step::at(&changes);
            step.add(first);
            while let Some(received) = changes.next().now_or_never().transpose()? {
                if received.after_step.is_some() || !step.has_room_for(&received.batch) {
                    next = Some(received);
                    break;
                }
                step.add(received);
            }
            let lag_ms = present.lag_ms(step.end(), &self.source, &self.prefix).await;
            step.commit(target, lag_ms).await?;
            if let Some(state) = target.state.as_ref().filter(|state| state.is_consistent()) {
                report(MirrorProgress::Reached(state.time()));
            }
        }
    }

    /// Whether the databases must be inspected again.
    ///
    /// That is the case if the target has lost data, was restarted, or has gained support for held keys. It is also the
    /// case if the source was restarted, or if a restore of the source has begun or ended.
    async fn needs_new_look(&self, target: &Target<'_>) -> Result<bool, Error> {
        let present = Database::of(&self.target).await.map_err(Error::Target)?;
        let (source, state) = (
            Database::of(&self.source).await?,
            target.state.clone().unwrap_or_default(),
        );
        Ok(matches!(
            present.fate_since(&target.database),
            Fate::Recovered | Fate::Replaced
        ) || present.can_hold && !target.database.can_hold
            || present.runs.first() != target.database.runs.first()
            || source.runs.first() != state.source.runs.first()
            // Each refusal of a narrow token would be an entry of the source's audit log.
            || target.is_source_being_restored.is_some()
                && self.is_source_being_restored().await? != target.is_source_being_restored)
    }
}

/// Fails if source and target are one database, or if that cannot be found out.
async fn check_are_distinct(
    (source, of_source): (&Client, &Database),
    (target, of_target): (&Client, &Database),
    prefix: &str,
    snapshots: &Snapshots,
) -> Result<(), Error> {
    let is_same = if of_source.fate_since(of_target) == Fate::Unknown {
        // Only the source itself knows a snapshot that it has opened.
        let snapshot = snapshots.open(source, prefix).await?;
        match target
            .snapshot_by_id(snapshot.id())
            .list(prefix)
            .limit(1)
            .await
        {
            Ok(_) => true,
            Err(error) if error.reason() == Some(Reason::SnapshotEnded) => false,
            Err(error) => return Err(Error::Target(error)),
        }
    } else {
        of_source.id == of_target.id
    };
    if is_same {
        Err(MirrorError::SameDatabase.into())
    } else {
        Ok(())
    }
}
