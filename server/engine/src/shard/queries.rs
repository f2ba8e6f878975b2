//! Answers listings and [queries](Query).

use trandb_common::Key;

use super::Shard;
use crate::{
    ChangePage, ChangeRecord, Decisions, Expiries, FolderQuery, InDoubtAttempt, Limit, ListQuery,
    ListedEntry, LogTime, Mutation, Query, QueryReply, Stamp, Unresolved, Withheld,
    changes::change_log::RecordKind, contention::locks::Lock, store::entry::Entry,
};

/// Up to this many due entries, a read scans them without checking the size of its range.
const FEW_DUE_ENTRIES: usize = 4;

impl Shard {
    /// The size of the value that `key` has now, whatever locks it, in bytes.
    pub fn value_bytes(&self, key: &Key) -> u64 {
        self.entries
            .get(key)
            .map_or(0, |entry| entry.value.len() as u64)
    }

    /// Lists keys, without the [writes that are only prepared](Query::PreparedWriters).
    pub fn list(&self, query: &ListQuery) -> Vec<ListedEntry> {
        let now = self.to_steady_time(query.now);
        let row = |entry: Entry<'_>| ListedEntry {
            key: entry.to_key(),
            version: self.version(entry.counter),
            size: entry.value.len() as u64,
            ttl: entry.deadline.map(|deadline| now.time_left(deadline)),
        };
        let rows = self
            .visible_range(None, |key| query.locate(key))
            .filter(|entry| !self.has_expired(*entry, now))
            .map(row);
        if query.reverse {
            rows.rev().take(query.limit).collect()
        } else {
            rows.take(query.limit).collect()
        }
    }

    fn count(&self, range: &ListQuery) -> u64 {
        let now = self.to_steady_time(range.now);
        let due = self
            .due_for(range)
            .filter(|entry| self.has_expired(*entry, now));
        (self.count_for(None, |key| range.locate(key)) - due.count()) as u64
    }

    /// Counts the keys among the first `entries_max` entries of `range`, of which some may be
    /// [leftovers](Self::has_leftovers). Also returns the key at which the rest of the range starts.
    pub fn count_part(&self, range: &ListQuery, entries_max: usize) -> (u64, Option<Key>) {
        let now = self.to_steady_time(range.now);
        let mut entries = self.entries.range(|key| range.locate(key));
        let visible = entries
            .by_ref()
            .take(entries_max)
            .filter(self.visible_to(None));
        let count = visible
            .filter(|entry| !self.has_expired(*entry, now))
            .count();
        let next = entries.next().map(Entry::to_key);
        (count as u64, next)
    }

    /// Like [`list`](Self::list), with one key for each folder.
    pub fn list_folders(&self, query: &FolderQuery) -> Vec<ListedEntry> {
        let list = if query.has_session_ttls {
            Self::list_copies
        } else {
            Self::list
        };
        query
            .folders
            .list(&query.listing, |rest| list(self, rest).pop())
    }

    /// Whether a key of `range` is due at the reader's time, but not yet at log time. A command with the reader's
    /// time decides whether it has expired.
    pub fn has_undecided_expiry(&self, range: &ListQuery) -> bool {
        range.now > self.clock
            && self
                .due_for(range)
                .any(|entry| !entry.is_due(self.steady_time()))
    }

    /// The entries of `range` that are due at its reader's time. Scans the range or the due entries, whichever are fewer.
    fn due_for<'a>(&'a self, range: &'a ListQuery) -> impl Iterator<Item = Entry<'a>> {
        let (now, locate) = (self.to_steady_time(range.now), |key: &[u8]| {
            range.locate(key)
        });
        let mut due = self.entries.due(now);
        let is_range_shorter =
            due.nth(FEW_DUE_ENTRIES).is_some() && due.nth(self.entries.count(locate)).is_some();
        let by_key = is_range_shorter.then(|| self.visible_range(None, locate));
        let by_deadline = (!is_range_shorter).then(|| self.due_entries(now));
        let candidates = by_key
            .into_iter()
            .flatten()
            .chain(by_deadline.into_iter().flatten());
        candidates.filter(move |entry| entry.is_due(now) && locate(entry.key).is_eq())
    }

    pub(super) fn expiries(&self, range: &ListQuery) -> Expiries {
        if self.has_undecided_expiry(range) {
            return Expiries::Undecided;
        }
        let is_backed_up = self.backup_lock().is_some();
        let is_kept =
            |entry: Entry<'_>| is_backed_up || self.locks.holder(&entry.to_key()).is_some();
        if (is_backed_up || !self.locks.is_empty()) && self.due_for(range).any(is_kept) {
            Expiries::Kept
        } else {
            Expiries::Certain
        }
    }

    /// Returns the transactions that are unfinished since log time `since` or earlier, at most `limit` of each kind.
    pub fn unresolved(&self, since: LogTime, limit: usize) -> Unresolved {
        Unresolved {
            in_doubt: self.in_doubt(since, limit),
            unfinalized: self.unfinalized(since, limit),
        }
    }

    /// Answers a query.
    pub fn query(&self, query: &Query) -> QueryReply {
        self.try_query(query).unwrap_or(QueryReply::CursorExpired)
    }

    fn try_query(&self, query: &Query) -> Option<QueryReply> {
        let log = self.change_log.as_ref();
        Some(match query {
            Query::Count(range) => QueryReply::Count(self.count(range)),
            Query::DueKeys { now, limit } => {
                QueryReply::DueKeys(self.unlocked_due_keys(*now, *limit))
            }
            Query::Observe { .. } | Query::Confirm { .. } => {
                self.query_after(query, &Decisions::default())
            }
            Query::Outdated { check, now } => {
                QueryReply::Outdated(self.is_outdated(check, *now, &Decisions::default()))
            }
            Query::List(range) => QueryReply::List(self.list(range)),
            Query::TransactionStatus(id) => {
                QueryReply::TransactionStatus(self.transaction_status(*id))
            }
            Query::Unresolved { since, limit } => {
                QueryReply::Unresolved(self.unresolved(*since, *limit))
            }
            Query::Mark(range) => QueryReply::Mark(self.mark(range)),
            Query::ConfirmMark { range, last, since } => {
                QueryReply::Confirm(self.confirm_mark(range, last.as_ref(), *since))
            }
            Query::Blocker(request) => QueryReply::Blocker(self.blocker(request, None)),
            Query::PredicateBlocker(request, predicates) => {
                QueryReply::Blocker(self.blocker(request, Some(predicates)))
            }
            Query::ObserveRanges { extension, now } => {
                QueryReply::ObserveRanges(self.observe_ranges(extension, *now, None))
            }
            Query::OutlineRanges { extension, now } => {
                let mut withheld = Withheld::default();
                let observed = self.observe_ranges(extension, *now, Some(&mut withheld));
                QueryReply::OutlineRanges(observed, withheld)
            }
            Query::Measure {
                keys,
                predicates,
                now,
            } => QueryReply::Measure(self.measure(keys, predicates, *now)),
            Query::Folders(query) => QueryReply::List(self.list_folders(query)),
            Query::Claims => QueryReply::Claims(self.claims.settled()),
            Query::UnsettledClaims => {
                QueryReply::UnsettledClaims(self.held_claims().to_vec(), self.claims.changing())
            }
            Query::Views => QueryReply::Views(self.describe_views()),
            Query::ConfirmRanges {
                covered,
                since,
                now,
            } => QueryReply::Confirm(self.confirm_ranges(covered, *since, *now)),
            Query::View(view, read) => QueryReply::View(self.read_view(*view, read)),
            Query::Sessions(query) => QueryReply::Sessions(self.query_sessions(query)),
            Query::Expiries(range) => QueryReply::Expiries(self.expiries(range)),
            Query::Leftovers => QueryReply::Leftovers(self.readers_of_leftovers()),
            Query::SkippedTime => QueryReply::SkippedTime(self.skipped_ms.unwrap_or(0)),
            Query::LogEnd => QueryReply::LogEnd(log?.end(), self.attempts.writers().collect()),
            Query::Changes { after, bytes } => QueryReply::Changes(ChangePage {
                records: fill_page(log?.after(*after)?.cloned(), *bytes, |record| {
                    record.bytes()
                }),
                end: log?.end(),
            }),
            Query::ChangesUnder {
                after,
                bytes,
                prefixes,
            } => QueryReply::Changes(ChangePage {
                records: fill_page_under(log?.after(*after)?, *bytes, prefixes),
                end: log?.end(),
            }),
            Query::OwnChanges {
                after,
                bytes,
                prefixes,
            } => QueryReply::Changes(self.own_changes(*after, *bytes, prefixes.as_deref())?),
            Query::Linked { after, attempts } => {
                let log = log.filter(|log| log.after(*after).is_some())?;
                let records = attempts.iter().map(|attempt| log.linked(*attempt).cloned());
                let bytes = |it: &Option<ChangeRecord>| it.as_ref().map_or(0, ChangeRecord::bytes);
                let page_bytes = Limit::ChangePageBytes.get() as u64;
                QueryReply::Linked(fill_page(records, page_bytes, bytes))
            }
            Query::Unchanged { after, range, last } => {
                let is_selected = |key: &Key| {
                    range.locate(key.as_bytes()).is_eq()
                        && last
                            .as_ref()
                            .is_none_or(|last| range.order(key, last).is_le())
                };
                QueryReply::Unchanged(!self.has_changed(*after, is_selected)?)
            }
            Query::PreparedWriters(range) => {
                QueryReply::PreparedWriters(self.prepared_writers(range))
            }
        })
    }

    fn prepared_writers(&self, range: &ListQuery) -> Vec<InDoubtAttempt> {
        let is_selected = |write: &Mutation| range.locate(write.key().as_bytes()).is_eq();
        let prepared = self.attempts.all_prepared();
        let writers = prepared.filter(|prepared| prepared.writes.iter().any(is_selected));
        writers.map(|writer| writer.in_doubt).collect()
    }

    fn own_changes(
        &self,
        after: Stamp,
        bytes: u64,
        prefixes: Option<&[Vec<u8>]>,
    ) -> Option<ChangePage> {
        let log = self.change_log.as_ref()?;
        let page = fill_page_under(log.after(after)?, bytes, prefixes.unwrap_or(&[Vec::new()]));
        let is_undecided = |attempt| self.attempts.prepared(attempt).is_some();
        Some(ChangePage {
            records: page
                .iter()
                .map(|record| log.unlink(record, is_undecided))
                .collect(),
            end: log.end(),
        })
    }

    fn unlocked_due_keys(&self, now: LogTime, limit: usize) -> Vec<Key> {
        let due = self
            .due_entries(self.to_steady_time(now))
            .map(Entry::to_key);
        due.filter(|key| self.write_blocker(key).is_none())
            .take(limit)
            .collect()
    }

    fn has_changed(&self, after: Stamp, is_selected: impl Fn(&Key) -> bool) -> Option<bool> {
        let log = self.change_log.as_ref()?;
        for record in log.after(after)? {
            let changed = match *record.kind() {
                RecordKind::Finalized(attempt, _) => log.linked(attempt)?,
                _ => record,
            };
            if changed.keys().any(&is_selected) {
                return Some(true);
            }
        }
        let mut locks = self.locks.by_key().iter();
        Some(locks.any(|(key, lock)| matches!(lock, Lock::Exclusive(_)) && is_selected(key)))
    }
}

/// Takes items until they have `bytes` or more.
fn fill_page<T>(items: impl Iterator<Item = T>, bytes: u64, size: impl Fn(&T) -> u64) -> Vec<T> {
    let mut taken = 0;
    let has_room = |item: &T| {
        let has_room = taken < bytes;
        if !has_room {
            Limit::ChangePageBytes.note_reached();
        }
        taken += size(item);
        has_room
    };
    items.take_while(has_room).collect()
}

/// The records of a page that [concern](ChangeRecord::concerns) `prefixes`, and its last record.
fn fill_page_under<'a>(
    records: impl Iterator<Item = &'a ChangeRecord>,
    bytes: u64,
    prefixes: &[Vec<u8>],
) -> Vec<ChangeRecord> {
    let mut page = fill_page(records, bytes, |record| record.bytes());
    let last = page.pop();
    page.retain(|record| record.concerns(prefixes));
    page.into_iter().chain(last).cloned().collect()
}
