//! Commits changes of the source in the target.
//!
//! One transaction of the target holds several of the source, and the position after them. Changes that exceed a
//! transaction take several, and the state says so meanwhile.

use std::{mem, time::Duration};

use trandb_backup::changes::{Batch, Change, Position};
use trandb_client::{Key, Mutation};

use super::state::Target;
use crate::{
    blocks::{GROUP_BYTES_MAX, GROUP_KEYS_MAX, groups},
    error::Error,
    overlay::{Overlay, change_bytes},
    source::{Beginning, Changes},
};

/// Consecutive batches, which take the target to its next moment.
pub(super) struct Step {
    /// Its deadlines are on the source's steady clock, if that is known.
    overlay: Overlay,
    end: Position,
    beginning: Beginning,
}

impl Step {
    /// Begins a step without changes at the position of `changes`.
    pub(super) fn at(changes: &Changes) -> Self {
        Self {
            overlay: Overlay::default(),
            end: changes.position().clone(),
            beginning: changes.beginning(),
        }
    }

    pub(super) fn add(&mut self, batch: Batch) {
        let offset = batch.end.offset().unwrap_or(0);
        self.end = batch.end;
        for mut transaction in batch.transactions {
            transaction.move_deadlines(|deadline| deadline.saturating_sub_signed(offset));
            self.overlay.apply(transaction);
        }
    }

    /// The memory of the changes, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.overlay.bytes()
    }

    /// Whether the step still fits into one transaction with `batch`.
    pub(super) fn has_room_for(&self, batch: &Batch) -> bool {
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

    pub(super) async fn commit(self, target: &mut Target<'_>) -> Result<(), Error> {
        let (backlog_ms, has_caught_up) = (
            self.beginning.backlog_ms(&self.end),
            self.beginning.is_passed_at(&self.end),
        );
        let Position {
            cursor,
            time,
            steady_time,
            ..
        } = self.end;
        let now = steady_time
            .unwrap_or(time)
            .saturating_add_signed(backlog_ms.max(0));
        let mut state = target.state.clone().unwrap_or_default();
        // The part that an earlier attempt has left was committed in the source before this watch began.
        let inherited = state.partial_until.filter(|_| !has_caught_up);
        state.partial_until = Some(time);
        let mut writes = Vec::new();
        for group in groups(self.overlay.into_changes(), |(key, change)| {
            change_bytes(key, change)
        }) {
            let group = group
                .into_iter()
                .map(|(key, change)| to_mutation(target, key, change, now));
            let earlier = mem::replace(&mut writes, group.collect());
            if !earlier.is_empty() {
                target.commit(earlier, Some(state.clone())).await?;
            }
        }
        (state.cursor, state.time, state.steady_time) = (Some(cursor), time, steady_time);
        state.partial_until = inherited;
        target.commit(writes, Some(state)).await
    }
}

fn to_mutation(target: &Target<'_>, key: Key, change: Change, now: u64) -> Mutation {
    let ttl = |deadline: Option<u64>| {
        deadline.map(|at| target.ttl_for(Duration::from_millis(at.saturating_sub(now))))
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
