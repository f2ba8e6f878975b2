//! Commits changes of the source in the target.
//!
//! One transaction in the target commits several transactions of the source, and the position after them. Changes that
//! are too large for one transaction are split, and the mirror's state is marked as partial meanwhile.

use std::{collections::BTreeMap, mem, time::Duration};

use trandb_backup::changes::{Batch, Change, Position};
use trandb_client::{Key, Mutation};

use super::{expiry::held_ttl, target::Target};
use crate::{
    blocks::{GROUP_BYTES_MAX, GROUP_KEYS, groups},
    error::Error,
    overlay::{Overlay, batch_bytes, change_bytes},
    source::{Beginning, Changes, Drift, Received},
};

/// Consecutive batches, which take the target to its next moment.
pub(super) struct Step {
    /// Its deadlines are on the clock of its first position.
    overlay: Overlay,
    drift: Drift,
    end: Position,
    beginning: Beginning,
}

impl Step {
    /// Begins a step without changes at the position of `changes`.
    pub(super) fn at(changes: &Changes) -> Self {
        Self {
            overlay: Overlay::default(),
            drift: Drift::default(),
            end: changes.position().clone(),
            beginning: changes.beginning(),
        }
    }

    pub(super) fn add(&mut self, Received { after_step, batch }: Received) {
        if let Some(after_step) = after_step.filter(|_| self.overlay.len() > 0) {
            self.drift.step(&self.end, &after_step);
        }
        self.drift.advance(&batch.end);
        self.end = batch.end;
        for mut transaction in batch.transactions {
            transaction.move_deadlines(|deadline| self.drift.undo(deadline));
            self.overlay.apply(transaction);
        }
    }

    /// The memory of the changes, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.overlay.bytes()
    }

    /// Whether the step still fits into one transaction with `batch`.
    pub(super) fn has_room_for(&self, batch: &Batch) -> bool {
        self.overlay.len() + batch.changes().count() <= GROUP_KEYS.get()
            && self.overlay.bytes() + batch_bytes(batch) <= GROUP_BYTES_MAX
    }

    /// The keys that the step changes.
    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.overlay.keys()
    }

    /// The position after the step.
    pub(super) fn end(&self) -> &Position {
        &self.end
    }

    /// Commits the step, whose end lies `lag_ms` behind the source. The keys have aged by as much.
    pub(super) async fn commit(self, target: &mut Target<'_>, lag_ms: i64) -> Result<(), Error> {
        let now = self.drift.undo(self.end.time).saturating_add_signed(lag_ms);
        let mut state = target.state.clone().unwrap_or_default();
        let mut changes = self.overlay.into_changes();
        if state.partial_until.is_some() {
            drop_deadlines_of_deleted_keys(&mut changes, target).await?;
        }
        // An earlier attempt may have applied some changes in part. The source committed them before this watch began.
        let inherited = state
            .partial_until
            .filter(|_| !self.beginning.is_passed_at(&self.end));
        state.partial_until = Some(self.end.time);
        for &(key, lacks_keys) in &target.polled_keys {
            // The last writes of a restore or a copy that has ended lie before the beginning of this watch.
            if lacks_keys || self.beginning.is_passed_at(&self.end) {
                state.note_mark_of_source(key, lacks_keys);
            }
        }
        for (key, change) in &changes {
            match change {
                Change::Put(value, _) => state.note_key_of_source(key, value.as_bytes()),
                Change::Delete => state.note_key_of_source(key, &[]),
                Change::Deadline(_) => {}
            }
        }
        let mut writes = Vec::new();
        for group in groups(changes, |(key, change)| change_bytes(key, change)) {
            let group = group
                .into_iter()
                .map(|(key, change)| to_mutation(key, change, now));
            let earlier = mem::replace(&mut writes, group.collect());
            if !earlier.is_empty() {
                target.commit(earlier, state.clone()).await?;
            }
        }
        (state.cursor, state.time, state.steady_time) =
            (Some(self.end.cursor), self.end.time, self.end.steady_time);
        (state.partial_until, state.cursor_of_copy) = (inherited, None);
        target.commit(writes, state).await
    }
}

/// A target with a part of the later changes may lack a key already, and would refuse a change of its expiry.
async fn drop_deadlines_of_deleted_keys(
    changes: &mut BTreeMap<Key, Change>,
    target: &Target<'_>,
) -> Result<(), Error> {
    for (key, change) in changes {
        if let Change::Deadline(_) = change {
            let found = target.client.stat(key).await.map_err(Error::Target)?;
            if found.is_none() {
                *change = Change::Delete;
            }
        }
    }
    Ok(())
}

fn to_mutation(key: Key, change: Change, now: u64) -> Mutation {
    let ttl = |deadline: Option<u64>| {
        deadline.map(|at| held_ttl(Duration::from_millis(at.saturating_sub(now))))
    };
    match change {
        Change::Put(value, deadline) => Mutation::put(key, value, ttl(deadline)),
        Change::Delete => Mutation::Delete { key },
        Change::Deadline(deadline) => Mutation::SetTtl {
            key,
            ttl: ttl(deadline),
        },
    }
}
