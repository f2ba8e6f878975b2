//! Draws calls and watches.

use std::collections::BTreeSet;

use super::{
    Choices, Feature, Generator, Habit,
    probes::{MISTAKES, OPERATOR_REQUESTS},
};
use crate::api::{
    Call, PREFIX, Page, Query, Range, ReadCondition, Snapshot, Transaction, Update, WatchRequest,
    WatchStart, Write,
};

type Draw = fn(&mut Generator) -> Option<Call>;

/// Each kind of call with its weight, and the feature that it needs. A draw fails if its call needs an earlier one.
const KINDS: [(usize, Option<Feature>, Draw); 23] = [
    (8, None, |it| Some(Call::Write(it.single_write()))),
    (10, None, |it| Some(Call::Commit(it.transaction()))),
    (6, None, |it| Some(Call::Read(it.read_of_keys(), None))),
    (4, Some(Feature::Conditions), |it| {
        Some(Call::Commit(it.transfer()))
    }),
    (4, Some(Feature::Ranges), |it| {
        Some(Call::Read(Query::Page(it.page()), None))
    }),
    (4, Some(Feature::Listings), |it| {
        Some(Call::Read(it.listing(None), None))
    }),
    (1, Some(Feature::Listings), |it| Some(it.deletion())),
    (3, Some(Feature::Snapshots), |it| {
        Some(Call::OpenSnapshot(
            it.prefix().to_owned(),
            *it.choices.pick(&[60, 60, 1, 3]),
        ))
    }),
    (7, Some(Feature::Snapshots), Generator::read_of_snapshot),
    (1, Some(Feature::Snapshots), |it| {
        let snapshot = it.snapshot()?;
        Some(if it.calls.is_multiple_of(3) {
            Call::RenewSnapshot(snapshot, 3)
        } else {
            Call::EndSnapshot(snapshot)
        })
    }),
    (2, Some(Feature::Sessions), |it| {
        let partition = (!it.program.partitions.is_empty()).then(|| it.prefix());
        Some(Call::OpenSession(*it.choices.pick(&[4, 2, 1]), partition))
    }),
    (2, Some(Feature::Sessions), |it| {
        it.session().map(Call::RenewSession)
    }),
    (1, Some(Feature::Sessions), |it| {
        it.session().map(Call::CloseSession)
    }),
    (2, Some(Feature::Ids), |it| it.sent_id().map(Call::Status)),
    (1, Some(Feature::Ids), |it| it.sent_id().map(Call::Abort)),
    (1, Some(Feature::Ids), Generator::reuse_of_id),
    (3, Some(Feature::Operators), |it| {
        Some(Call::Probe(it.choices.pick(OPERATOR_REQUESTS)))
    }),
    (2, Some(Feature::Backups), |_| {
        Some(Call::Read(Query::Backup, None))
    }),
    (3, Some(Feature::Mistakes), |it| {
        Some(Call::Probe(it.choices.pick(MISTAKES)))
    }),
    (1, Some(Feature::ManyKeys), |it| {
        Some(Call::Commit(it.bulk_write()))
    }),
    (1, Some(Feature::ManyKeys), |it| {
        it.has(Feature::Listings)
            .then(|| Call::DeleteMany(whole("w/m/")))
    }),
    (3, Some(Feature::Claims), |it| {
        Some(Call::Commit(it.change_of_claim()))
    }),
    (3, Some(Feature::Claims), |_| Some(Call::ListClaims)),
];

/// A load prefers its favourites this many times more than another program with a style does.
const LOAD_FOCUS: usize = 40;

/// Draws the number of a kind of call that `features` allow, by the weights of the kinds.
pub(super) fn draw_kind(choices: &mut Choices, features: &BTreeSet<Feature>) -> usize {
    let kinds = KINDS.iter().enumerate();
    let allowed =
        kinds.filter(|(_, (_, needed, _))| needed.is_none_or(|it| features.contains(&it)));
    let lots = allowed.flat_map(|(kind, (weight, ..))| std::iter::repeat_n(kind, *weight));
    *choices.pick(&lots.collect::<Vec<_>>())
}

/// The delimiters of listings, which take turns.
const DELIMITERS: [&[&str]; 7] = [&[], &["/"], &[], &["a", "/1"], &[], &["é", "0", "n/"], &[]];

/// The greatest ages of stale reads, which take turns.
const AGES_MS: [Option<u64>; 4] = [None, Some(100), None, Some(2_000)];

fn may_be_stale(query: &Query) -> bool {
    match query {
        Query::Get(..) | Query::Head(..) | Query::Values(_) | Query::Page(_) => true,
        Query::List { consistent, .. } | Query::Count { consistent, .. } => {
            *consistent != Some(true)
        }
        Query::DryRun(_) | Query::Backup => false,
    }
}

/// Lets each put keep the expiry, unless it holds its key or follows the deletion of a range.
fn keep_ttls(writes: &mut [Write]) {
    for write in writes
        .iter_mut()
        .take_while(|write| !matches!(write, Write::DeleteRange(_)))
    {
        if let Write::Put(key, value, ttl, session) = write.clone()
            && !ttl.is_some_and(|ttl| ttl.is_held)
        {
            *write = Write::PutKeepingTtl(key, value, ttl, session);
        }
    }
}

fn whole(prefix: &str) -> Page {
    Page {
        range: Range::prefix(prefix),
        limit: None,
        is_reverse: false,
    }
}

impl Generator {
    pub(super) fn call(&mut self) -> Call {
        if let Some(call) = self.chore() {
            return call;
        }
        let mut lots: Vec<Draw> = Vec::new();
        if self.program.style.is_some() {
            // Any favourite needs writes to race with.
            lots.resize(25, |it| Some(Call::Commit(it.transaction())));
        }
        let focus = self.program.load.as_ref().map_or(1, |_| LOAD_FOCUS);
        for (kind, (weight, feature, draw)) in KINDS.into_iter().enumerate() {
            if feature.is_none_or(|feature| self.has(feature)) {
                let bonus = self.program.style.as_ref().map_or(0, |it| it.bonus(kind));
                lots.extend(std::iter::repeat_n(draw, weight + focus * bonus));
            }
        }
        let draw = *self.choices.pick(&lots);
        let mut call = draw(self).unwrap_or_else(|| Call::Write(self.single_write()));
        if let Call::Write(transaction) | Call::Commit(transaction) = &mut call
            && self.has(Feature::Expiry)
            && self.calls.is_multiple_of(4)
        {
            keep_ttls(&mut transaction.writes);
        }
        if let Call::Commit(Transaction {
            claim: claim @ None,
            ..
        }) = &mut call
        {
            *claim = self.claim_of_transaction();
        }
        match call {
            Call::Read(query, None) if self.calls.is_multiple_of(3) && may_be_stale(&query) => {
                Call::StaleRead(query, AGES_MS[self.calls % AGES_MS.len()])
            }
            call => call,
        }
    }

    pub(super) fn watch(&mut self) -> WatchRequest {
        let is_full = self.uses(Feature::FullWatches, 3);
        let token = self.has(Feature::Rights).then(|| self.any_token());
        // A full watch cannot begin before the shards have recorded its changes.
        if let Some(snapshot) = self
            .snapshot()
            .filter(|snapshot| !is_full && !self.choices.one_in(3) && !snapshot.cursor.is_empty())
        {
            let keys = Range::prefix(self.prefix_within(&snapshot).as_str());
            return WatchRequest {
                keys,
                start: WatchStart::After(snapshot),
                is_full,
                token,
            };
        }
        let keys = if !is_full && self.choices.one_in(4) {
            Range::key(&self.key())
        } else {
            Range::prefix(self.prefix())
        };
        let is_initial = !is_full && self.uses(Feature::Snapshots, 2);
        WatchRequest {
            keys,
            start: if is_initial {
                WatchStart::Initial
            } else {
                WatchStart::Now
            },
            is_full,
            token,
        }
    }

    /// A query that may be stale, without a condition or delimiters.
    pub fn stale_query(&mut self) -> Query {
        match self.choices.below(7) {
            0 => Query::Get(self.key(), None),
            1 => Query::Head(self.key(), None),
            2 => Query::Values(self.distinct_keys(5)),
            3 => Query::Page(self.page()),
            4 => Query::List {
                page: self.page(),
                consistent: None,
                has_session_ttls: false,
                delimiters: &[],
            },
            _ => Query::Count {
                range: self.page().range,
                consistent: None,
            },
        }
    }

    /// Any page.
    pub fn page(&mut self) -> Page {
        let prefix = self.prefix();
        self.page_within(prefix)
    }

    fn page_within(&mut self, prefix: &str) -> Page {
        if self.follows(Habit::WholeRanges, 1) {
            return whole(prefix);
        }
        let mut range = self.range_within(prefix);
        if self.choices.one_in(4) {
            range.after.clone_from(&self.known.next);
        }
        let long = self.has(Feature::ManyKeys).then_some(250);
        let limit = *self
            .choices
            .pick(&[None, None, long, Some(1), Some(2), Some(3)]);
        Page {
            range,
            limit,
            is_reverse: self.choices.one_in(3),
        }
    }

    fn snapshot(&mut self) -> Option<Snapshot> {
        self.choices.pick_recent(&self.known.snapshots).cloned()
    }

    fn prefix_within(&mut self, snapshot: &Snapshot) -> String {
        let prefix = self.prefix();
        if prefix.starts_with(&snapshot.prefix) {
            prefix
        } else {
            &snapshot.prefix
        }
        .to_owned()
    }

    fn read_of_keys(&mut self) -> Query {
        if self.follows(Habit::WideReads, 1) {
            return Query::Values(self.keys_of_read(8));
        }
        let key = self.key();
        let version = self.known.versions.get(&key).cloned();
        let condition = match self.choices.below(6) {
            4 => version.map(ReadCondition::Is),
            5 => version.map(ReadCondition::IsNot),
            _ => None,
        };
        match self.choices.below(5) {
            0..=2 => Query::Get(key, condition),
            3 => Query::Head(key, condition),
            _ => Query::Values(self.keys_of_read(5)),
        }
    }

    fn listing(&mut self, snapshot: Option<&Snapshot>) -> Query {
        let prefix = snapshot.map_or(PREFIX.to_owned(), |snapshot| snapshot.prefix.clone());
        let prefix = Some(self.prefix())
            .filter(|drawn| drawn.starts_with(&prefix))
            .unwrap_or(&prefix);
        let is_asked = snapshot.is_none() && self.uses(Feature::Snapshots, 2);
        let consistent = (is_asked || self.calls.is_multiple_of(4)).then_some(is_asked);
        if self.choices.one_in(3) {
            return Query::Count {
                range: self.range_within(prefix),
                consistent,
            };
        }
        Query::List {
            page: self.page_within(prefix),
            consistent,
            has_session_ttls: self.uses(Feature::Sessions, 3),
            delimiters: DELIMITERS[self.calls % DELIMITERS.len()],
        }
    }

    fn deletion(&mut self) -> Call {
        let page = Page {
            is_reverse: false,
            ..self.page()
        };
        if self.choices.one_in(4) {
            Call::Read(Query::DryRun(page.range), None)
        } else {
            Call::DeleteMany(page)
        }
    }

    fn read_of_snapshot(&mut self) -> Option<Call> {
        let snapshot = self.snapshot()?;
        let query = match self.choices.below(5) {
            // These keys may lie outside the snapshot.
            0 => self.read_of_keys(),
            1 | 2 => self.listing(Some(&snapshot)),
            3 => Query::Page(whole(&snapshot.prefix)),
            _ => {
                let prefix = self.prefix_within(&snapshot);
                Query::Page(self.page_within(&prefix))
            }
        };
        Some(Call::Read(query, Some(snapshot)))
    }

    fn sent_id(&mut self) -> Option<String> {
        if self.choices.one_in(8) {
            return Some(self.new_id());
        }
        self.choices
            .pick_recent(&self.known.sent)?
            .request
            .call
            .id()
            .cloned()
    }

    /// A committed transaction again under its id, with one difference.
    fn reuse_of_id(&mut self) -> Option<Call> {
        let sent = self
            .choices
            .pick_recent(&self.known.sent)
            .filter(|sent| sent.is_committed)?;
        let first = sent.request.call.transaction()?.clone();
        // The outcome is kept at the shard of the first write.
        let impostor = Write::Put(
            first.writes.first()?.key()?.clone(),
            "impostor".into(),
            None,
            None,
        );
        let mut other = Transaction {
            acknowledged: Vec::new(),
            receipts: Vec::new(),
            ..first.clone()
        };
        if first.claim.is_some() && self.choices.one_in(2) {
            other.claim = None;
            return Some(Call::ReuseId(other));
        }
        let index = self.choices.below(other.writes.len());
        match (self.choices.below(6), &mut other.writes[index]) {
            (0, _) => drop(other.checks.pop()),
            (1, _) => drop(other.reads.pop()),
            (2 | 3, Write::Put(_, _, Some(ttl), None) | Write::SetTtl(_, Some(ttl)))
                if self.has(Feature::Holds) =>
            {
                ttl.is_held = !ttl.is_held;
            }
            (
                2..=4,
                Write::Put(_, _, Some(ttl), _)
                | Write::Update(_, _, Some(ttl), _)
                | Write::SetTtl(_, Some(ttl)),
            ) => {
                ttl.seconds += 1;
            }
            (2, Write::Put(.., session) | Write::Update(.., session)) => *session = None,
            (_, Write::Update(_, Update::Add(number) | Update::Max(number), ..)) => *number ^= 1,
            (_, Write::Put(_, value, ..) | Write::Update(_, Update::Append(value), ..)) => {
                *value = "impostor".into();
            }
            _ => {}
        }
        if (&other.checks, &other.reads, &other.writes)
            == (&first.checks, &first.reads, &first.writes)
        {
            other.writes = vec![impostor];
        }
        Some(Call::ReuseId(other))
    }
}
