//! A shard's part of a lock round, and the reads of its [views](crate::commands::view).
//!
//! The locks and the list of open views are replicated state. The [before-images](crate::store::generations) are not.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trandb_common::{
    Key, KeyRange, Ttl,
    limits::{LIST_LIMIT_MAX, SNAPSHOT_WATCH_GRACE},
    predicate::RangeRead,
};

use super::Shard;
use crate::{
    AttemptId, Limit, ListedEntry, LogTime, OpenView, RangeRow, Refusal, Reply, Ticket,
    ViewCommand, ViewError, ViewRead, ViewReply, ViewStep, Withheld,
    store::{
        entry::Entry,
        generations::{Changes, Seeker},
    },
    transactions::range::share_of_view_page,
};

/// The before-images may take this fraction of the shard's own budget for outcomes until its node
/// [limits](Shard::limit_old_values) them. No node does so while a log is replayed.
const BUDGET_DIVISOR: u64 = 2;

/// A view, or the lock that precedes it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct View {
    prefix: String,
    state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum State {
    /// The prefix is locked until the log time `expires`. Its keys stand still once the lock is granted.
    Locked { expires: LogTime, is_granted: bool },
    /// The view lasts between these steady times.
    Open { opened: LogTime, ends: LogTime },
}

/// The views of a shard.
pub(super) type Views = BTreeMap<AttemptId, View>;

impl Shard {
    /// The number of open views.
    pub fn view_count(&self) -> usize {
        self.open_views().count()
    }

    /// The open views, each with the steady time of its moment.
    pub(super) fn open_views(&self) -> impl Iterator<Item = (AttemptId, LogTime)> {
        self.views.iter().filter_map(|(id, view)| match view.state {
            State::Open { opened, .. } => Some((*id, opened)),
            State::Locked { .. } => None,
        })
    }

    /// The number of lock rounds that have a lock in this shard.
    pub fn lock_round_count(&self) -> usize {
        self.views.len() - self.view_count()
    }

    /// The memory of the before-images of views, in bytes. It has its own budget, and is no part of
    /// [`bytes`](Self::bytes). During a backup it is 0, and the images count [there](Self::snapshot_bytes).
    pub fn view_bytes(&self) -> u64 {
        self.entries.generations().bytes()
    }

    /// Sets the memory that the before-images of views may take, in bytes. The next change of a key enforces it. Replicas
    /// may have different limits.
    pub fn limit_old_values(&mut self, bytes: u64) {
        self.entries.generations_mut().set_budget(bytes);
    }

    /// Drops the before-images beyond their [limit](Self::limit_old_values) now. Otherwise the next change drops them.
    pub fn shed_old_values(&mut self) {
        self.entries.generations_mut().enforce_budget();
    }

    /// Frees the old values that this replica keeps for backups. It can no longer serve them.
    pub fn drop_values_of_backup(&mut self) {
        self.entries.generations_mut().end_backups();
    }

    /// Whether changes of keys may leave before-images.
    pub fn keeps_old_values(&self) -> bool {
        !self.entries.generations().is_empty()
    }

    pub(super) fn describe_views(&self) -> Vec<OpenView> {
        let now = self.steady_time();
        let describe = |(id, view): (&AttemptId, &View)| match view.state {
            State::Locked { .. } => None,
            State::Open { opened, ends } => Some(OpenView {
                view: *id,
                prefix: view.prefix.clone(),
                age_ms: opened.ms_until(now),
                ttl: now.time_left(ends),
            }),
        };
        self.views.iter().filter_map(describe).collect()
    }

    pub(super) fn view_step(&mut self, command: &ViewCommand) -> Reply {
        let ViewCommand { view, expires, .. } = *command;
        let state = self.views.get(&view).map(|own| own.state);
        let expired = Reply::Refused(Refusal::Expired { clock: self.clock });
        let is_lock = command.step.locked_prefix().is_some();
        let ticket = |since| Ticket {
            since,
            attempt: view,
        };
        match (&command.step, state) {
            // A late copy must not take the lock again.
            (_, Some(State::Open { .. })) if is_lock => expired,
            (_, None) if is_lock && (self.clock > expires || self.attempts.is_finalized(view)) => {
                expired
            }
            (_, None) if is_lock && Limit::Snapshots.is_reached_by(self.rivals_of(command)) => {
                Reply::Refused(Refusal::Overloaded)
            }
            (_, Some(State::Locked { is_granted, .. })) if is_lock && is_granted => Reply::Ack,
            (ViewStep::Lock { prefix, since }, _) => {
                let due_by = self.to_steady_time(*since).min(self.steady_time());
                self.lock_prefix(ticket(*since), prefix, due_by, command)
            }
            (
                ViewStep::LockWithAge { prefix, since }
                | ViewStep::LockWithoutLog { prefix, since },
                _,
            ) => self.lock_prefix(ticket(*since), prefix, self.steady_time(), command),
            (
                ViewStep::Open(ttl),
                Some(State::Locked {
                    is_granted: true, ..
                }),
            ) => {
                self.open_view(view, *ttl);
                self.end_lock_round(view, expires)
            }
            (ViewStep::Open(_), Some(State::Open { .. })) => Reply::Finalized,
            (ViewStep::Extend(ttl), Some(State::Open { opened, ends })) => {
                let ends = ends.max(self.steady_time().after((*ttl).into()));
                let extend = |view: &mut View| view.state = State::Open { opened, ends };
                self.views.entry(view).and_modify(extend);
                Reply::Ack
            }
            (ViewStep::Open(_) | ViewStep::Extend(_), _) => expired,
            (ViewStep::End, _) => {
                self.remove_view(view, self.clock);
                self.end_lock_round(view, expires)
            }
        }
    }

    /// The number of views that count against a new one. Readers cannot use up the limit of backups.
    fn rivals_of(&self, command: &ViewCommand) -> usize {
        // The older steps of locks must replay as they ran.
        if command.view.is_of_backup() && matches!(command.step, ViewStep::LockWithoutLog { .. }) {
            self.views.keys().filter(|it| it.is_of_backup()).count()
        } else {
            self.views.len()
        }
    }

    /// Takes or keeps the lock of a view. It is granted without the keys that are due at the steady time `due_by`.
    fn lock_prefix(
        &mut self,
        ticket: Ticket,
        prefix: &str,
        due_by: LogTime,
        &ViewCommand {
            expires, ref step, ..
        }: &ViewCommand,
    ) -> Reply {
        let (view, range) = (ticket.attempt, KeyRange::prefix(prefix));
        if !self.views.contains_key(&view) {
            // Lock rounds that follow each other must not starve a writer (I14).
            if let Some(older) = self.lock_queue.older_writer_in(ticket, &range) {
                return Reply::Locked(older.attempt);
            }
            if !matches!(step, ViewStep::LockWithoutLog { .. }) {
                let _ = self.keep_change_log(expires);
            }
            self.locks.acquire_ranges(view, vec![range.clone()]);
        }
        let holder = self.locks.writer_in(&range);
        let holder = holder.or_else(|| self.expire_for_view(view, &range, due_by));
        let state = State::Locked {
            expires,
            is_granted: holder.is_none(),
        };
        self.views.insert(
            view,
            View {
                prefix: prefix.to_owned(),
                state,
            },
        );
        match holder {
            // Two rounds may each keep a key from expiring that the other waits for. The id decides which gives way.
            Some(other) if other < view && self.views.contains_key(&other) => Reply::Locked(other),
            Some(holder) => Reply::Busy { holder },
            None => Reply::Ack,
        }
    }

    /// Removes the keys of `range` that are due at the steady time `due_by`. Returns an attempt whose lock has
    /// prevented a removal, if any.
    ///
    /// The removal passes the locks that are not granted yet. Otherwise two rounds would wait for each other.
    fn expire_for_view(
        &mut self,
        own: AttemptId,
        range: &KeyRange,
        due_by: LogTime,
    ) -> Option<AttemptId> {
        let due_keys = |shard: &Self| shard.due_in(&[range].into_iter(), due_by);
        let due = due_keys(self);
        due.first()?;
        let views = self.views.keys().copied();
        let waiting: Vec<_> = views.filter(|id| self.is_waiting_view(*id)).collect();
        let waiting = waiting.into_iter().chain([own]);
        let passed: Vec<_> = waiting.map(|id| (id, self.locks.take_ranges(id))).collect();
        let holder = self.expire(&due);
        for (id, ranges) in passed {
            self.locks.acquire_ranges(id, ranges);
        }
        holder.or_else(|| (!due_keys(self).is_empty()).then_some(own))
    }

    /// Whether `id` is a view whose lock is not granted yet. Such a view has seen no key.
    pub(super) fn is_waiting_view(&self, id: AttemptId) -> bool {
        let state = self.views.get(&id).map(|view| view.state);
        matches!(state, Some(State::Locked { is_granted, .. }) if !is_granted)
    }

    fn open_view(&mut self, id: AttemptId, ttl: Ttl) {
        let (opened, budget) = (self.steady_time(), self.outcomes.budget() / BUDGET_DIVISOR);
        if let Some(view) = self.views.get_mut(&id) {
            view.state = State::Open {
                opened,
                ends: opened.after(ttl.into()),
            };
            self.entries
                .generations_mut()
                .begin(id, view.prefix.clone(), self.counter, budget);
        }
    }

    /// Releases the lock of a view, and keeps late copies of its `Lock` out (I5).
    fn end_lock_round(&mut self, view: AttemptId, expires: LogTime) -> Reply {
        // The id of a snapshot comes from a client, and may be that of a prepared attempt.
        if self.attempts.prepared(view).is_none() {
            self.locks.release(view);
            if !self.attempts.is_full() {
                self.attempts.finalize(view, expires, self.clock);
            }
        }
        Reply::Finalized
    }

    /// Drops a view or its lock, which has ended at the log time `ended`.
    pub(super) fn remove_view(&mut self, id: AttemptId, ended: LogTime) {
        match self.views.remove(&id).map(|view| view.state) {
            None => {}
            Some(State::Locked { .. }) => self.locks.release(id),
            Some(State::Open { .. }) => {
                self.entries.generations_mut().end(id);
                if let Some(log) = &mut self.change_log {
                    log.expires = log.expires.max(ended.after(SNAPSHOT_WATCH_GRACE));
                }
            }
        }
    }

    pub(super) fn remove_expired_views(&mut self) {
        if self.views.is_empty() {
            return;
        }
        let ends = self.views.iter().map(|(id, view)| match view.state {
            State::Locked { expires, .. } => (*id, expires),
            State::Open { ends, .. } => (*id, self.to_log_time(ends)),
        });
        for (id, ended) in ends
            .filter(|(_, end)| *end < self.clock)
            .collect::<Vec<_>>()
        {
            self.remove_view(id, ended);
        }
    }

    /// Ends all views, whose versions a new epoch has changed.
    pub(super) fn remove_all_views(&mut self) {
        while let Some((&id, _)) = self.views.first_key_value() {
            self.remove_view(id, self.clock);
        }
    }

    pub(super) fn read_view(&self, id: AttemptId, read: &ViewRead) -> Result<ViewReply, ViewError> {
        let Some(View {
            prefix,
            state: State::Open { opened, .. },
        }) = self.views.get(&id)
        else {
            return Err(ViewError::Ended);
        };
        let changes = |is_inside: bool| match self.entries.generations().since(id) {
            _ if !is_inside => Err(ViewError::Outside),
            changes => changes.ok_or(ViewError::Lost),
        };
        let changes_in = |range: &KeyRange| match changes(range.prefix.starts_with(prefix))? {
            changes if changes.lacks(|key| range.locate(key)) => Err(ViewError::Lost),
            changes => Ok(changes),
        };
        let entries = |range, reverse| {
            let present = self.visible_range(Some(id), move |key| KeyRange::locate(range, key));
            let changes = changes_in(range)?;
            Ok(changes
                .undo_range(range, reverse, present)
                .map(self.as_copy(changes, *opened)))
        };
        let row = |entry: Entry<'_>| ListedEntry {
            key: entry.to_key(),
            version: self.version(entry.counter),
            size: entry.value.len() as u64,
            ttl: entry.deadline.map(|deadline| opened.time_left(deadline)),
        };
        Ok(match read {
            ViewRead::Prefix => ViewReply::Prefix(prefix.clone()),
            ViewRead::Keys(keys) => {
                let changes = changes(keys.iter().all(|key| key.as_str().starts_with(prefix)))?;
                let is_lost = |key: &Key| changes.lacks(|lost| lost.cmp(key.as_bytes()));
                if keys.iter().any(is_lost) {
                    return Err(ViewError::Lost);
                }
                ViewReply::Keys(self.rows_in_view(changes, keys, *opened)?)
            }
            ViewRead::Page(page, shards) | ViewRead::Outline(page, shards) => {
                let entries = entries(&page.range, page.reverse)?;
                let room = Limit::ReadBytes.get() as u64;
                let shards = self.spread_of(&page.range, *shards);
                let share = page.limit.map(|limit| share_of_view_page(limit, shards));
                let mut withheld = matches!(read, ViewRead::Outline(..)).then(Withheld::default);
                let part = self.take_part(entries, share, *opened, room, withheld.as_mut());
                match withheld {
                    Some(withheld) => ViewReply::Outline(part, withheld),
                    None => ViewReply::Page(part),
                }
            }
            ViewRead::List(read) => {
                let limit = read.limit.unwrap_or(usize::MAX).min(LIST_LIMIT_MAX);
                ViewReply::List(
                    entries(&read.range, read.reverse)?
                        .take(limit)
                        .map(row)
                        .collect(),
                )
            }
            ViewRead::Folders(listing, folders) => {
                let range = RangeRead::from(listing).range;
                let changes = changes_in(&range)?;
                let mut seeker = Seeker::new(changes, &range, listing.reverse);
                let as_copy = self.as_copy(changes, *opened);
                ViewReply::List(folders.list(listing, |rest| {
                    let rest = RangeRead::from(rest).range;
                    let present = self.visible_range(Some(id), |key| rest.locate(key));
                    seeker.first(&rest, present).map(&as_copy).map(row)
                }))
            }
            ViewRead::Count(range) => {
                let mut count = self.count_for(Some(id), |key| range.locate(key)) as u64;
                for (key, image) in changes_in(range)?.images(range, false) {
                    count = count + u64::from(image.is_some())
                        - u64::from(self.entries.get(key).is_some());
                }
                ViewReply::Count(count)
            }
        })
    }

    /// Like [`count_part`](Self::count_part), in the view `id`. A part examines up to `entries_max` changed keys, and
    /// as many entries if some are leftovers.
    ///
    /// # Errors
    ///
    /// The view cannot be read.
    pub fn count_part_of_view(
        &self,
        id: AttemptId,
        range: &KeyRange,
        entries_max: usize,
    ) -> Result<(u64, Option<Key>), ViewError> {
        let changes = self.entries.generations().since(id);
        let changed = changes.and_then(|changes| changes.images(range, false).nth(entries_max));
        let filtered = self
            .visible_share(Some(id))
            .and_then(|_| self.entries.range(|key| range.locate(key)).nth(entries_max));
        let ends = [
            changed.map(|(key, _)| key.clone()),
            filtered.map(Entry::to_key),
        ];
        let (next, mut part) = (ends.into_iter().flatten().min(), range.clone());
        part.end = next.clone().or(part.end);
        match self.read_view(id, &ViewRead::Count(part))? {
            ViewReply::Count(count) => Ok((count, next)),
            _ => unreachable!("a count has no other reply"),
        }
    }

    /// Returns a function that caps the deadline of a view's entry by the session that the entry belonged to at
    /// `opened`.
    fn as_copy<'a>(
        &'a self,
        changes: Changes<'a>,
        opened: LogTime,
    ) -> impl Fn(Entry<'a>) -> Entry<'a> {
        let ttl_of_former_session = changes.session_ttls();
        move |entry| {
            let former = ttl_of_former_session(entry.counter).map(|ttl| opened.after(ttl.into()));
            let deadline = opened.earlier_deadline(entry.deadline, former);
            self.with_session_deadline(entry.with_deadline(deadline), opened)
        }
    }

    /// The rows of `keys`, or the size of their values if a transaction may not read that much.
    fn rows_in_view(
        &self,
        changes: Changes<'_>,
        keys: &[Key],
        opened: LogTime,
    ) -> Result<Vec<RangeRow>, ViewError> {
        let entries = keys
            .iter()
            .filter_map(|key| changes.undo_key(key, self.entries.get(key)));
        let entries: Vec<_> = entries.map(self.as_copy(changes, opened)).collect();
        let bytes = entries.iter().map(|entry| entry.value.len() as u64).sum();
        if Limit::ReadBytes.is_exceeded_by(bytes) {
            return Err(ViewError::TooMuchRead(bytes));
        }
        Ok(entries
            .into_iter()
            .map(|entry| self.row(entry, opened))
            .collect())
    }

    /// The row of an entry at the steady time `now`.
    pub(super) fn row(&self, entry: Entry<'_>, now: LogTime) -> RangeRow {
        RangeRow {
            key: entry.to_key(),
            found: self.versioned(entry),
            ttl: entry.deadline.map(|deadline| now.time_left(deadline)),
        }
    }
}
