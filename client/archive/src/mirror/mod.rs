//! A mirror: another database that is kept at a recent moment of its source.

mod comparison;
mod copy;
mod corrections;
mod expiry;
mod pairs;
mod promotion;
mod start;
mod state;
mod step;
mod target;

use std::{
    mem,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::FutureExt as _;
use tokio::time::Instant;
use trandb_backup::RESTORE_KEY;
use trandb_client::{Client, claim::ClaimAction};

pub use self::{
    comparison::{Comparison, compare},
    promotion::{Consent, promote},
    start::Survey,
    state::{MirrorState, STATE_KEY, is_bookkeeping},
};
use self::{
    corrections::Corrections,
    expiry::Sweep,
    start::{Facts, Standing, check_confirmed, gap, needs_copy},
    state::{Writer, shows_missing_keys},
    step::Step,
    target::Target,
};
pub(crate) use self::{promotion::abandon, state::state_key};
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
    /// Whether the target may have a [tentative](copy) claim of this process.
    has_tentative_claim: bool,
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
    /// The target has lost all its data.
    TargetLostData,
    /// A copy of all keys begins.
    Copying(Survey),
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
            source: source.across_databases().accepting_partial(),
            target: target.across_databases().accepting_partial(),
            prefix,
            snapshots: Snapshots::default(),
            memory: Mutex::new(Memory {
                start_over,
                ..Memory::default()
            }),
        }
    }

    /// Mirrors until `stop` completes, or until a failure. Then it ends its snapshot, and a claim under which it has
    /// not begun to copy. A new call continues where the last one has ended, also in another process.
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
        if self.memory().has_tentative_claim {
            self.open_target().await?;
        }
        result
    }

    /// Returns what a copy of all keys would do, and why it would need a confirmation. It writes nothing.
    pub async fn dry_run(&self) -> Result<(Survey, Option<MirrorError>), Error> {
        let (target, source) = (
            Target::open(&self.target, Some(&self.prefix)).await?,
            Database::of(&self.source).await?,
        );
        let mut facts = self.gather_facts(&source, &target).await?;
        facts.start_over.get_or_insert_default();
        check_may_read(&self.source, &self.prefix).await?;
        let keys = self.source.list(&self.prefix).consistent(false);
        let survey = self.survey(&keys, &source, &target).await?;
        Ok((survey, check_confirmed(&facts, &survey).err()))
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn mirror(&self, report: Report<'_>) -> Result<!, Error> {
        let mut conflicts = 0;
        loop {
            let mut target = self.open_target().await?;
            let version = target.version;
            let result = Box::pin(self.attempt(&mut target, report)).await;
            if target.state.is_some_and(|state| state.replaced.is_none()) {
                self.memory().target = Some(target.database);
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
                Err(error) => return Err(error),
            }
        }
    }

    /// Opens the target, and withdraws a tentative claim. Fails if another process has taken the target over.
    async fn open_target(&self) -> Result<Target<'_>, Error> {
        let mut target = Target::open(&self.target, Some(&self.prefix)).await?;
        let own = self.memory().writer.clone();
        if let Some((state, own)) = target.state.as_ref().zip(own)
            && state.writer != own
            && state.writer.term >= own.term
        {
            return Err(MirrorError::Overtaken.into());
        }
        if let Some(replaced) = target.state.as_ref().and_then(|it| it.replaced.clone()) {
            target.send(ClaimAction::End, Some(replaced)).await?;
            target = Target::open(&self.target, Some(&self.prefix)).await?;
        }
        self.memory().has_tentative_claim = false;
        Ok(target)
    }

    /// Returns this process as the writer of the next state.
    fn writer(&self, target: &Target<'_>) -> Writer {
        let first = || Writer {
            term: target.state.as_ref().map_or(0, |state| state.writer.term) + 1,
            id: self.target.new_id().to_string(),
        };
        self.memory().writer.get_or_insert_with(first).clone()
    }

    /// Mirrors until a failure, or until one of the databases has changed and must be inspected again.
    async fn attempt(&self, target: &mut Target<'_>, report: Report<'_>) -> Result<(), Error> {
        // A promotion ends the mirror even while the source is lost.
        if self.is_seen_promoted(target) && self.memory().start_over.is_none() {
            return Err(MirrorError::Promoted.into());
        }
        let source = Database::of(&self.source).await?;
        let facts = self.gather_facts(&source, target).await?;
        let is_copy = needs_copy(&facts)?;
        if facts.standing == Standing::NoMirror && self.memory().target.take().is_some() {
            report(MirrorProgress::TargetLostData);
        }
        for key in [RESTORE_KEY, STATE_KEY] {
            // Each refusal of a narrow token is an entry of the source's audit log, so that key is not polled again.
            if !key.starts_with(&self.prefix)
                && let Some(lacks_keys) = self.poll_source(key).await?
            {
                target.polled_keys.push((key, lacks_keys));
            }
        }
        let changes = if is_copy {
            Ok(self.copy(facts, target, report).await?)
        } else {
            self.resume(target, &source).await
        };
        match async { self.follow(changes?, target, report).await }.await {
            Err(error) if error.is_gap() => {
                Err(gap(target.fate_of_source(&Database::of(&self.source).await?)).into())
            }
            result => result,
        }
    }

    /// Whether a promotion is under way, or has removed the state that this process has seen.
    fn is_seen_promoted(&self, target: &Target<'_>) -> bool {
        let seen = self.memory().target.clone();
        let fate = seen.map(|seen| target.database.fate_since(&seen));
        match target.standing() {
            // Only a promotion or a loss of data removes a state.
            Standing::NoMirror => matches!(fate, Some(Fate::Kept | Fate::Crashed)),
            standing => standing == Standing::Promoted,
        }
    }

    /// Refuses databases that cannot have this mirror.
    async fn gather_facts(&self, source: &Database, target: &Target<'_>) -> Result<Facts, Error> {
        let listed = async {
            check_may_read(&self.target, &self.prefix).await?;
            self.target
                .list(&self.prefix)
                .consistent(false)
                .limit(1)
                .await
        };
        let first = listed.await.map_err(Error::Target)?.keys.into_iter().next();
        let postpones = |it: MirrorState| !it.has_true_ttls && it.overlaps(&self.prefix);
        let of_source = self.read_source(STATE_KEY).await?.unwrap_or_default();
        if !target.can_claim {
            return Err(MirrorError::TargetTooOld.into());
        } else if source.id == target.database.id {
            return Err(MirrorError::SameDatabase.into());
        } else if MirrorState::parse(&of_source).is_some_and(postpones) {
            return Err(MirrorError::SourcePostpones.into());
        } else if target.prefix != self.prefix {
            return Err(MirrorError::OtherPrefix(target.prefix.clone()).into());
        }
        let was_promoted = self.is_seen_promoted(target) || target.was_promoted();
        let source_fate = target.fate_of_source(source);
        let may_hide_a_loss = source.is_cluster
            && !(source_fate == Fate::Kept && self.continues_copy(target).await?);
        Ok(Facts {
            standing: match target.standing() {
                Standing::NoMirror if was_promoted => Standing::Promoted,
                standing => standing,
            },
            first_key: first.map(|listed| listed.key),
            source_fate,
            may_hide_a_loss,
            start_over: self.memory().start_over.clone(),
        })
    }

    /// Reads a bookkeeping key of the source, which is empty if it is absent. Returns `None` if the token may not read it.
    async fn read_source(&self, key: &str) -> Result<Option<Vec<u8>>, Error> {
        match self.source.get(key).await {
            Err(error) if error.code() == Some("forbidden") => Ok(None),
            entry => Ok(Some(entry?.map_or_default(|it| it.value.to_vec()))),
        }
    }

    /// Whether a bookkeeping key of the source shows missing keys. Returns `None` if the token may not read it.
    async fn poll_source(&self, key: &str) -> Result<Option<bool>, Error> {
        let value = self.read_source(key).await?;
        Ok(value.map(|value| shows_missing_keys(key, &value, &self.prefix)))
    }

    /// Continues after the position of the target, and makes this process its writer.
    async fn resume(&self, target: &mut Target<'_>, source: &Database) -> Result<Changes, Error> {
        let mut state = target.state.clone().unwrap_or_default();
        let position = state.position().unwrap_or_default();
        let changes = Changes::resume(&self.source, &self.prefix, position).await?;
        // The source has accepted the cursor, so it has lost nothing before it.
        state.source = source.without_earlier_runs();
        if state.target.id.is_none() {
            state.target = target.database.without_earlier_runs();
        }
        state.writer = self.writer(target);
        if state.claim.is_some() {
            target.commit(Vec::new(), state).await?;
        } else {
            state.claim = Some(target.choose_claim());
            target.take_claim(state).await?;
        }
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
        let mut corrections = Corrections::default();
        loop {
            if sweep.is_none()
                && (mem::take(&mut target.had_slow_commit) || Instant::now() >= next_sweep_at)
            {
                sweep = Some(Sweep::begin());
            }
            if next.is_none() {
                next = if sweep.is_some() && corrections.has_room() {
                    changes.next().now_or_never().transpose()?
                } else {
                    Some(changes.next().await?)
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
            if let Some(rest) = sweep.take_if(|_| is_due && corrections.has_room()) {
                let began = rest.began;
                (sweep, swept_at) = (
                    rest.advance(&self.source, target, &mut corrections).await?,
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
            corrections.drop_changed(step.keys());
            step.commit(target, lag_ms).await?;
            corrections.commit_due(target).await?;
            if let Some(state) = target.state.as_ref().filter(|state| state.is_consistent()) {
                report(MirrorProgress::Reached(state.time()));
            }
        }
    }

    /// Whether the databases must be inspected again.
    ///
    /// That is the case if the target has lost data, if either database was restarted, or if the source has
    /// become incomplete or complete.
    async fn needs_new_look(&self, target: &Target<'_>) -> Result<bool, Error> {
        for &(key, lacks_keys) in &target.polled_keys {
            if self.poll_source(key).await? != Some(lacks_keys) {
                return Ok(true);
            }
        }
        let present = Database::of(&self.target).await.map_err(Error::Target)?;
        let (source, state) = (
            Database::of(&self.source).await?,
            target.state.clone().unwrap_or_default(),
        );
        Ok(matches!(
            present.fate_since(&target.database),
            Fate::Recovered | Fate::Replaced
        ) || present.runs.first() != target.database.runs.first()
            || source.runs.first() != state.source.runs.first())
    }
}
