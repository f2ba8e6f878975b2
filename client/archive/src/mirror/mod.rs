//! A mirror: another database that is kept at a recent moment of its source.
//!
//! One transaction of the target holds several of the source, and the position after them. Changes that exceed a
//! transaction take several, and the state says so meanwhile.

mod expiry;
mod state;

use std::{convert::Infallible, mem, time::Duration};

use futures_util::FutureExt as _;
use tokio::sync::Notify;
use trandb_backup::changes::{Batch, Change, Position};
use trandb_client::{Client, Key, Mutation};

use self::{expiry::postponed, state::Target};
pub use self::{
    expiry::promote,
    state::{MirrorState, STATE_KEY},
};
use crate::{
    blocks::{GROUP_BYTES_MAX, GROUP_KEYS_MAX, groups},
    error::Error,
    overlay::{Overlay, change_bytes},
    source::{self, Base, Changes},
    time::Time,
};

/// The memory for the changes that come during the first copy, in bytes.
const BACKLOG_BYTES_MAX: usize = 1 << 30;

/// The error of a time from another node. A process that finds a partial state trusts it only so much later.
const CLOCK_MARGIN_MS: u64 = 5_000;

/// Keeps the keys of a prefix in `target` equal to those in `source`.
#[derive(Debug)]
pub struct Mirror {
    /// The database that is read.
    pub source: Client,
    /// The database that is written.
    pub target: Client,
    /// The prefix of the keys.
    pub prefix: String,
}

/// An event of a [`Mirror`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MirrorProgress {
    /// The first copy begins.
    Copying,
    /// The target holds this moment.
    Reached(Time),
}

type Report<'a> = &'a (dyn Fn(MirrorProgress) + Sync);

impl Mirror {
    /// Makes the next [`run`](Self::run) replace all keys of the prefix in the target.
    pub async fn start_over(&self) -> Result<(), Error> {
        self.begin(&mut Target::open(&self.target).await?).await
    }

    /// Mirrors until a failure. A new call continues where the last one has ended, also in another process.
    pub async fn run(&self, report: Report<'_>) -> Error {
        let mut is_first = true;
        loop {
            let mut target = match Target::open(&self.target).await {
                Ok(target) => target,
                Err(error) => return error,
            };
            match Box::pin(self.mirror(&mut target, report)).await {
                // The last commit of an earlier attempt has arrived late.
                Err(Error::Overtaken) if is_first && !target.is_own => is_first = false,
                Err(error) => return error,
            }
        }
    }

    async fn mirror(
        &self,
        target: &mut Target<'_>,
        report: Report<'_>,
    ) -> Result<Infallible, Error> {
        let lost = |error: Error| {
            match error {
            error if error.is_gap() => Error::Mirror(
                "GAP: the source no longer has the changes that the mirror lacks. The mirror keeps its moment. \
                 --start-over replaces its keys with the present ones of the source"
                    .to_owned(),
            ),
            error => error,
        }
        };
        let mut changes = if let Some(position) = self.position(target).await? {
            Changes::resume(&self.source, &self.prefix, position)
                .await
                .map_err(lost)?
        } else {
            report(MirrorProgress::Copying);
            self.copy(target).await?
        };
        let mut next = None;
        loop {
            let first = match next.take() {
                Some(batch) => batch,
                None => changes.next().await.map_err(lost)?,
            };
            let mut step = Step::default();
            step.add(first);
            while let Some(batch) = changes.next().now_or_never() {
                let batch = batch.map_err(lost)?;
                if !step.has_room_for(&batch) {
                    next = Some(batch);
                    break;
                }
                step.add(batch);
            }
            step.commit(target).await?;
            if let Some(state) = target.state.as_ref().filter(|state| state.is_consistent()) {
                report(MirrorProgress::Reached(state.time()));
            }
        }
    }

    /// Checks that the target may be written. Returns its position, or `None` if it needs a first copy.
    async fn position(&self, target: &mut Target<'_>) -> Result<Option<Position>, Error> {
        let refusal = match &target.state {
            None => {
                let first = self.target.list(&self.prefix).limit(1).await;
                match first.map_err(Error::Target)?.keys.first() {
                    None => return self.begin(target).await.map(|()| None),
                    Some(listed) => format!(
                        "the target is no mirror, and has the key {:?}: --start-over deletes its keys",
                        listed.key
                    ),
                }
            }
            Some(state) if state.promoted_through.is_some() => {
                "the target is being promoted: `trandb mirror promote` completes that".to_owned()
            }
            Some(state) if state.prefix != self.prefix => format!(
                "the target mirrors the prefix {:?}: name that with --prefix, or use --start-over",
                state.prefix
            ),
            Some(state) => {
                let (cursor, time) = (state.cursor.clone(), state.time);
                return Ok(cursor.map(|cursor| Position { cursor, time }));
            }
        };
        Err(Error::Mirror(refusal))
    }

    /// Writes the state of a mirror before its first copy, unless target and source are one database.
    async fn begin(&self, target: &mut Target<'_>) -> Result<(), Error> {
        let before = target.state.clone();
        let state = MirrorState {
            prefix: self.prefix.clone(),
            ..MirrorState::default()
        };
        target.commit(Vec::new(), Some(state)).await?;
        let refusal = match self.source.get(STATE_KEY).await {
            Ok(Some(entry)) if Some(entry.version) == target.version => {
                Error::Mirror("the source and the target are the same database".to_owned())
            }
            // The token of the source may be limited to the prefix.
            Err(error) if error.code() != Some("forbidden") => error.into(),
            _ => return Ok(()),
        };
        target.commit(Vec::new(), before).await?;
        Err(refusal)
    }

    /// Replaces the keys of the target with those of the source, and returns the changes after them.
    async fn copy(&self, target: &mut Target<'_>) -> Result<Changes, Error> {
        let (mut base, mut changes) = source::open(&self.source, &self.prefix).await?;
        let is_copied = Notify::new();
        let copied = async {
            self.clear(target).await?;
            copy_base(&mut base, target).await?;
            is_copied.notify_one();
            Ok(())
        };
        let copied = tokio::try_join!(copied, gather(&mut changes, &is_copied));
        base.close().await;
        copied?.1.commit(target).await?;
        Ok(changes)
    }

    async fn clear(&self, target: &mut Target<'_>) -> Result<(), Error> {
        let mut list = self.target.list(&self.prefix).limit(1_000);
        loop {
            let page = list.page().await.map_err(Error::Target)?;
            let deletes = page
                .keys
                .into_iter()
                .map(|listed| Mutation::Delete { key: listed.key });
            target
                .commit(deletes.collect(), target.state.clone())
                .await?;
            match page.next {
                Some(next) => list = list.after(next),
                None => return Ok(()),
            }
        }
    }
}

async fn copy_base(base: &mut Base, target: &mut Target<'_>) -> Result<(), Error> {
    while let Some(blocks) = base.next_blocks().await? {
        for block in blocks {
            let put = |(key, value, ttl): (_, _, Option<_>)| {
                Mutation::put(key, value, ttl.map(Duration::from).map(postponed))
            };
            let puts = block.into_iter().map(put).collect();
            target.commit(puts, target.state.clone()).await?;
        }
    }
    Ok(())
}

/// Gathers the changes until the copy is complete. The source retains only its latest ones.
async fn gather(changes: &mut Changes, is_copied: &Notify) -> Result<Step, Error> {
    let mut step = Step {
        end: changes.position.clone(),
        ..Step::default()
    };
    while step.overlay.bytes() <= BACKLOG_BYTES_MAX {
        tokio::select! {
            biased;
            () = is_copied.notified() => return Ok(step),
            batch = changes.next() => step.add(batch?),
        }
    }
    Err(Error::Mirror(
        "more than 1 GiB of keys has changed during the first copy: begin when the source is less busy".to_owned(),
    ))
}

/// Consecutive batches, which take the target to its next moment.
#[derive(Default)]
struct Step {
    overlay: Overlay,
    end: Position,
}

impl Step {
    fn add(&mut self, batch: Batch) {
        self.end = batch.end;
        for transaction in batch.transactions {
            self.overlay.apply(transaction);
        }
    }

    /// Whether the step still fits into one transaction with `batch`.
    fn has_room_for(&self, batch: &Batch) -> bool {
        let changes = || {
            batch
                .transactions
                .iter()
                .flat_map(|transaction| &transaction.changes)
        };
        let bytes: usize = changes()
            .map(|(key, change)| change_bytes(key, change))
            .sum();
        self.overlay.len() + changes().count() <= GROUP_KEYS_MAX
            && self.overlay.bytes() + bytes <= GROUP_BYTES_MAX
    }

    async fn commit(self, target: &mut Target<'_>) -> Result<(), Error> {
        let Position { cursor, time } = self.end;
        let mut state = target.state.clone().unwrap_or_default();
        // The part that an earlier process has left is complete once the changes have passed it.
        let inherited = state.partial_until.filter(|until| time <= *until);
        state.partial_until = inherited.max(Some(time + CLOCK_MARGIN_MS));
        let mut writes = Vec::new();
        for group in groups(self.overlay.into_changes(), |(key, change)| {
            change_bytes(key, change)
        }) {
            let group = group
                .into_iter()
                .map(|(key, change)| to_mutation(key, change, time));
            let earlier = mem::replace(&mut writes, group.collect());
            if !earlier.is_empty() {
                target.commit(earlier, Some(state.clone())).await?;
            }
        }
        (state.cursor, state.time, state.partial_until) = (Some(cursor), time, inherited);
        target.commit(writes, Some(state)).await
    }
}

fn to_mutation(key: Key, change: Change, now: u64) -> Mutation {
    let ttl = |deadline: Option<u64>| deadline.map(|at| postponed(Time(at).since(Time(now))));
    match change {
        Change::Put(value, deadline) => Mutation::put(key, value, ttl(deadline)),
        Change::Delete => Mutation::Delete { key },
        Change::Deadline(deadline) => Mutation::SetTtl {
            key,
            ttl: ttl(deadline),
        },
    }
}
