//! The part of the state that a read shows.

use super::{Entry, Now, Store};
use crate::api::{Range, Row};

/// The state of some keys, as a read has shown it.
#[derive(Debug, Clone)]
pub struct View<'a> {
    /// The keys that the read covers. No two of the ranges overlap.
    pub keys: Vec<Range>,
    /// The keys that it has found with a value, in any order.
    pub rows: &'a [Row],
    /// The times to live that its route shows.
    pub ttl: TtlShown,
    /// Whether it may leave out a key that has expired, but is still stored.
    pub hides_due_keys: bool,
}

/// The time to live that a route shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TtlShown {
    /// None.
    Never,
    /// The key's own time to live.
    Own,
    /// The time to live of the key or of its session, whichever is less.
    OfCopy,
    /// Either of the two above, since the server may have read from a snapshot.
    Either,
}

impl Store {
    /// Compares a view with this state. Returns the first difference.
    pub fn compare(&self, view: &View<'_>, now: Now) -> Result<(), String> {
        let mut rows: Vec<&Row> = view.rows.iter().collect();
        rows.sort_by_key(|row| &row.key);
        let mut matched = 0;
        for (key, entry) in view.keys.iter().flat_map(|range| self.range(range)) {
            let Ok(index) = rows.binary_search_by_key(&key, |row| &row.key) else {
                if view.hides_due_keys && entry.may_be_due(now) {
                    continue;
                }
                return Err(format!("a read lacks {key:?}"));
            };
            if let Some(field) = self.difference(entry, rows[index], view.ttl, now) {
                return Err(format!("a read has the wrong {field} of {key:?}"));
            }
            matched += 1;
        }
        if matched < rows.len() {
            return Err("a read has a key too many".to_owned());
        }
        Ok(())
    }

    fn difference(
        &self,
        entry: &Entry,
        row: &Row,
        shown: TtlShown,
        now: Now,
    ) -> Option<&'static str> {
        if shown == TtlShown::Either {
            let of_copy = self.difference(entry, row, TtlShown::OfCopy, now);
            return self.difference(entry, row, TtlShown::Own, now).and(of_copy);
        }
        let own = entry.expiry.map(|expiry| expiry.deadline.seconds_left(now));
        let of_session = entry.session.as_ref().map(|id| self.sessions.ttl(id));
        let bounds = match (shown, own, of_session) {
            (TtlShown::Never, ..) => None,
            (TtlShown::OfCopy, Some((least, most)), Some(ttl)) => {
                Some((least.min(ttl), most.min(ttl)))
            }
            (TtlShown::OfCopy, None, Some(ttl)) => Some((ttl, ttl)),
            (_, own, _) => own,
        };
        let is_ttl_right = match (bounds, row.ttl) {
            (Some((least, most)), Some(ttl)) => (least..=most).contains(&ttl),
            (bounds, ttl) => bounds.is_none() && ttl.is_none(),
        };
        if row
            .version
            .as_ref()
            .is_some_and(|version| *version != entry.version)
        {
            Some("version")
        } else if row
            .value
            .as_ref()
            .is_some_and(|value| *value != entry.value)
        {
            Some("value")
        } else if row.size.is_some_and(|size| size != entry.value.len()) {
            Some("size")
        } else if entry.is_due(now) || !is_ttl_right {
            Some("time to live")
        } else {
            None
        }
    }
}
