//! Splits the calls of a history into steps, each of which happens at one moment within its call.
//!
//! Most calls are one step. A call with a weaker promise is several: a listing with `consistent=false` reads each key at
//! a moment of its own. The reads and watches of a snapshot become part of the step that opens it.

use std::{collections::BTreeSet, fmt::Display};

use super::{
    Event, History, Moment, Record, Watch,
    actions::{Action, Cut, Deletion, Fact, view_of},
    folders::Folders,
    loading::gated_reads,
    outcomes::{Attempt, Outcome, attempts},
    responses::{DELETION_LIMIT, refusal},
    snapshots,
    watches::{cause, cut},
};
use crate::{
    api::{
        Call, ChangeKind, Check, Claim, Id, Key, PREFIX, Page, Problem, Query, Range, Read, Reply,
        Rows, Transaction, WatchStart,
    },
    spec::{CLAIM_ENDED, CLAIMED, TtlShown, View},
};

/// An action with the interval in which it has happened.
pub(super) struct Step<'a> {
    pub(super) action: Action<'a>,
    pub(super) invoked: Moment,
    /// `None` if the action may happen at any later time, or never.
    pub(super) completed: Option<Moment>,
    /// The call that it belongs to.
    pub(super) origin: &'a dyn Display,
}

/// The steps of a history, in the order of their requests.
pub(super) fn of(history: &History) -> Result<Vec<Step<'_>>, String> {
    let mut splitter = Splitter {
        history,
        steps: Vec::new(),
    };
    for attempt in attempts(history)? {
        splitter.add_attempt(&attempt)?;
    }
    for record in history
        .records
        .iter()
        .filter(|record| refusal(record).is_none())
    {
        splitter.add_call(record)?;
    }
    for watch in &history.watches {
        splitter.add_watch(watch)?;
    }
    splitter.steps.sort_by_key(|step| step.invoked);
    Ok(splitter.steps)
}

struct Splitter<'a> {
    history: &'a History,
    steps: Vec<Step<'a>>,
}

impl<'a> Splitter<'a> {
    fn add(&mut self, record: &'a Record, action: Action<'a>) {
        let (invoked, completed) = (record.invoked, Some(record.completed));
        self.steps.push(Step {
            action,
            invoked,
            completed,
            origin: record,
        });
    }

    fn add_unknown(&mut self, record: &'a Record, action: Action<'a>) {
        self.steps.push(Step {
            action,
            invoked: record.invoked,
            completed: None,
            origin: record,
        });
    }

    fn add_attempt(&mut self, attempt: &Attempt<'a>) -> Result<(), String> {
        let Attempt {
            transaction, first, ..
        } = *attempt;
        let (actions, completed, origin) = match attempt.outcome {
            Outcome::Committed(known, response) => (
                vec![Action::Commit(transaction, response)],
                Some(known),
                first,
            ),
            Outcome::Unknown if !transaction.is_read_only() => {
                (vec![Action::Commit(transaction, None)], None, first)
            }
            Outcome::Refused(record, problem) => {
                let reasons = self
                    .reasons(attempt, record, problem)
                    .map_err(|anomaly| format!("{anomaly}: {record}"))?;
                (reasons, Some(record.completed), record)
            }
            Outcome::Unknown | Outcome::NotCommitted => return Ok(()),
        };
        let step = |action| Step {
            action,
            invoked: first.invoked,
            completed,
            origin,
        };
        self.steps.extend(actions.into_iter().map(step));
        Ok(())
    }

    /// The reasons that a refusal names. The shards find each at a moment of its own.
    fn reasons(
        &self,
        attempt: &Attempt<'a>,
        refused: &Record,
        problem: &'a Problem,
    ) -> Result<Vec<Action<'a>>, &'static str> {
        let (transaction, environment) = (attempt.transaction, &self.history.environment);
        let observe = |fact| Action::Observe(vec![fact]);
        if [CLAIMED, CLAIM_ENDED].contains(&&*problem.reason) {
            return Ok(vec![observe(Fact::IsExcluded(
                transaction,
                &problem.reason,
            ))]);
        }
        if problem.reason == "session_ended" {
            let is_own = |id: &Id| transaction.sessions().any(|session| session.id == *id);
            if !problem.sessions.iter().all(is_own) {
                return Err("a refusal names a foreign session");
            }
            let mut ended: BTreeSet<_> = problem.sessions.iter().collect();
            // Of several sessions, all but one may merely be full.
            if ended.len() > 1 && environment.limits.session_keys.is_some() {
                return Ok(Vec::new());
            }
            if ended.is_empty() {
                ended.insert(
                    &transaction
                        .sessions()
                        .next()
                        .ok_or("a refusal names no session")?
                        .id,
                );
            }
            return Ok(ended.into_iter().map(Action::SeeEnded).collect());
        }
        if problem.reason == "session_full" {
            // A fault can leave a transaction prepared after its reply.
            let may_be_prepared = |other: &&Record| {
                other.invoked < refused.completed
                    && (attempt.first.invoked <= other.completed || environment.has_faults)
            };
            let others = self.history.records.iter().filter(may_be_prepared);
            let prepared = others.filter_map(|other| other.request.call.transaction());
            return Ok(vec![observe(Fact::Overfills(
                transaction,
                prepared.collect(),
            ))]);
        }
        if problem.code == "transaction_too_large" {
            let all = [Range::prefix(PREFIX)];
            let restless = &self.restless(attempt.first, &all) | &self.restless(refused, &all);
            return Ok(vec![observe(Fact::IsTooLarge(transaction, restless.len()))]);
        }
        let lacks_session = problem.reason == "session_required";
        if matches!(problem.status, 404 | 413 | 422) || lacks_session {
            let error = if lacks_session {
                &problem.reason
            } else {
                &problem.code
            };
            let write = transaction
                .writes
                .get(problem.write)
                .ok_or("a refusal names no write")?;
            return Ok(vec![observe(Fact::DoesNotApply(write, error))]);
        }
        // An aborted write gets 412 whatever its condition is.
        if problem.status == 412 && problem.names_earlier_request && attempt.has_abort {
            return Ok(Vec::new());
        }
        let mut reasons = Vec::new();
        for (index, actual) in &problem.failed {
            let check = transaction
                .checks
                .get(*index)
                .ok_or("a refusal names no check")?;
            let mut facts = vec![Fact::Fails(check)];
            // A node of a cluster may name the version that its own replica has.
            if let Check::Version(key, _)
            | Check::Exists(key, _)
            | Check::Value(key, _)
            | Check::Bounds(key, ..) = check
                && !environment.is_cluster
            {
                facts.push(Fact::HasVersion(key, actual.as_ref()));
            }
            reasons.push(Action::Observe(facts));
        }
        let is_explained = !reasons.is_empty() || !attempt.is_alone || environment.has_faults || {
            let checked: Vec<_> = transaction.checks.iter().filter_map(Check::keys).collect();
            !self.restless(attempt.first, &checked).is_empty()
        };
        is_explained
            .then_some(reasons)
            .ok_or("a conflict has no cause")
    }

    fn add_call(&mut self, record: &'a Record) -> Result<(), String> {
        let is_undecided = record.reply.is_undecided();
        match (&record.request.call, &record.reply) {
            (call, reply) if reply.reason() == Some("loading") => {
                let fact = Fact::IsLoading(gated_reads(call));
                self.add(record, Action::Observe(vec![fact]));
            }
            (_, reply) if let Some(id) = reply.snapshot() => self.add_snapshot(record, id)?,
            (Call::Read(query, None), _) => self.add_read(record, query),
            (Call::Write(transaction) | Call::Commit(transaction), reply)
                if reply.code() == Some("memory_full") =>
            {
                self.add_lack_of_memory(record, transaction);
            }
            (Call::DeleteMany(page), _) => self.add_deletion(record, page)?,
            (Call::ListClaims, Reply::Claims(listed)) => self.add_claims(record, listed),
            (Call::OpenSession(ttl, _), Reply::Session(id, _)) => {
                self.add(record, Action::OpenSession(id, *ttl));
            }
            (Call::RenewSession(session), _) if is_undecided => {
                self.add_unknown(record, Action::RenewSession(&session.id));
            }
            (Call::RenewSession(session), Reply::Session(..)) => {
                self.add(record, Action::RenewSession(&session.id));
            }
            (Call::RenewSession(session), _) => self.add(record, Action::SeeEnded(&session.id)),
            (Call::CloseSession(_), reply) if is_undecided && !reply.is_unknown() => {}
            (Call::CloseSession(session), _) => {
                self.add(record, Action::BeginClosing(&session.id));
                if !is_undecided {
                    self.add(record, Action::SeeClosed(&session.id));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// A full memory refuses only the writes that add data.
    fn add_lack_of_memory(&mut self, record: &'a Record, transaction: &'a Transaction) {
        let Some(lag) = self.history.environment.memory_lag else {
            return;
        };
        self.steps.push(Step {
            action: Action::Observe(vec![Fact::AddsData(transaction)]),
            invoked: Moment {
                time: record.invoked.time.saturating_sub(lag),
                tick: 0,
            },
            completed: Some(record.completed),
            origin: record,
        });
    }

    fn add_read(&mut self, record: &'a Record, query: &'a Query) {
        let mut facts = facts_of(record, query, false);
        match (facts.last(), query) {
            (
                Some(Fact::Shows(view)),
                Query::List {
                    consistent: Some(false),
                    ..
                },
            ) => {
                let of_keys = self.key_by_key(view);
                facts.pop();
                for fact in facts.into_iter().chain(of_keys) {
                    self.add(record, Action::Observe(vec![fact]));
                }
            }
            (
                Some(Fact::HasCount(ranges, count)),
                Query::Count {
                    consistent: Some(false),
                    ..
                },
            ) => {
                let fact = Fact::HasAbout(ranges.clone(), *count, self.restless(record, ranges));
                self.add(record, Action::Observe(vec![fact]));
            }
            (Some(_), _) => self.add(record, Action::Observe(facts)),
            (None, _) => {}
        }
    }

    /// A list sees each claim at a moment of its own.
    fn add_claims(&mut self, record: &'a Record, listed: &'a [Claim]) {
        let records = self.history.records.iter();
        let named =
            records.filter_map(|it| Some(&it.request.call.transaction()?.claim.as_ref()?.0));
        let token = record.request.token;
        let readable = named.filter(|claim| token.is_none_or(|token| token.reads(&claim.prefix)));
        for claim in readable.chain(listed).collect::<BTreeSet<_>>() {
            let fact = Fact::HasClaim(claim, listed.contains(claim));
            self.add(record, Action::Observe(vec![fact]));
        }
    }

    /// Splits a view into a view of each key.
    fn key_by_key(&self, view: &View<'a>) -> Vec<Fact<'a>> {
        let covered = self
            .history
            .keys()
            .filter(|key| view.keys.iter().any(|range| range.includes(key)));
        let mut unlisted: BTreeSet<_> = covered.collect();
        let of_key = |key: &str, rows| {
            Fact::Shows(View {
                keys: vec![Range::key(key)],
                rows,
                ..*view
            })
        };
        let mut facts = Vec::new();
        for row in view.rows {
            let is_covered = unlisted.remove(&row.key);
            let rows = std::slice::from_ref(row);
            facts.push(if is_covered {
                of_key(&row.key, rows)
            } else {
                Fact::Shows(View {
                    keys: Vec::new(),
                    rows,
                    ..*view
                })
            });
        }
        facts.extend(unlisted.into_iter().map(|key| of_key(key, &[])));
        facts
    }

    fn add_snapshot(&mut self, opening: &'a Record, id: &Id) -> Result<(), String> {
        let mut facts = match &opening.request.call {
            Call::Read(query, _) => facts_of(opening, query, true),
            _ => Vec::new(),
        };
        for read in snapshots::reads(id, self.history).filter(|read| refusal(read).is_none()) {
            if let Call::Read(query, _) = &read.request.call {
                facts.extend(
                    facts_of(read, query, true)
                        .into_iter()
                        .map(|fact| Fact::ShownBy(read, Box::new(fact))),
                );
            }
        }
        for watch in &self.history.watches {
            if matches!(&watch.request.start, WatchStart::After(snapshot) if snapshot.id == *id) {
                facts.push(Fact::IsAt(cut(watch, self.history)?));
            }
        }
        self.add(opening, Action::Observe(facts));
        Ok(())
    }

    fn add_deletion(&mut self, record: &'a Record, page: &Page) -> Result<(), String> {
        match &record.reply {
            Reply::Deleted(deleted, remaining, next) => {
                let covered = page.covered(next.as_ref());
                let events = self.history.events.iter();
                let later = events.filter(|event| record.invoked < event.arrived);
                let removed: BTreeSet<_> = later
                    .flat_map(|event| &event.changes)
                    .filter(|change| {
                        change.kind != ChangeKind::Put && covered.includes(&change.row.key)
                    })
                    .map(|change| &change.row.key)
                    .collect();
                if removed.len() < *deleted {
                    return Err(format!("a deletion counts keys that stay: {record}"));
                }
                let ranges = vec![page.range.clone()];
                let restless = self.restless(record, &ranges);
                self.add(
                    record,
                    Action::Observe(vec![Fact::HasAbout(
                        ranges,
                        deleted + remaining,
                        restless.clone(),
                    )]),
                );
                let deletion = Deletion {
                    range: covered,
                    limit: *deleted,
                    // The last step leaves no key.
                    restless: Some(if *remaining > 0 {
                        restless
                    } else {
                        BTreeSet::new()
                    }),
                };
                self.add(record, Action::DeleteListed(deletion));
            }
            // A listed key may have gone before the claim came.
            reply if reply.reason() == Some(CLAIMED) => {
                let keys = self.history.keys().filter(|key| page.range.includes(key));
                self.add(
                    record,
                    Action::Observe(vec![Fact::CoversAny(keys.collect())]),
                );
            }
            reply if reply.is_unknown() => {
                let deletion = Deletion {
                    range: page.range.clone(),
                    limit: page.limit.unwrap_or(DELETION_LIMIT),
                    restless: None,
                };
                self.add_unknown(record, Action::DeleteListed(deletion));
            }
            _ => {}
        }
        Ok(())
    }

    fn add_watch(&mut self, watch: &'a Watch) -> Result<(), String> {
        let facts = match watch.request.start {
            WatchStart::After(_) => return Ok(()),
            // Such a watch may also have some changes from before its request.
            WatchStart::Now => vec![Fact::IsAt(Cut {
                after: Vec::new(),
                ..cut(watch, self.history)?
            })],
            WatchStart::Initial => {
                let keys = vec![watch.request.keys.clone()];
                let view = View {
                    keys,
                    rows: &watch.present,
                    ttl: TtlShown::Never,
                    hides_due_keys: false,
                };
                vec![Fact::Shows(view), Fact::IsAt(cut(watch, self.history)?)]
            }
        };
        self.steps.push(Step {
            action: Action::Observe(facts),
            invoked: watch.invoked,
            completed: Some(watch.begun),
            origin: watch,
        });
        Ok(())
    }

    /// The keys of some ranges that another call may have changed during `record`.
    fn restless(&self, record: &Record, ranges: &[Range]) -> BTreeSet<&'a Key> {
        let overlaps = |other: &&Record| {
            !std::ptr::eq(*other, record)
                && refusal(other).is_none()
                && other.invoked < record.completed
                && (record.invoked < other.completed || other.reply.is_unknown())
        };
        let others = self.history.records.iter().filter(overlaps);
        let written: Vec<_> = others
            .flat_map(|other| other.request.call.written())
            .collect();
        // The response with an event's versions tells when it has happened. A copy may have been sent earlier.
        let may_coincide = |event: &&Event| {
            cause(event, self.history).is_none_or(|(cause, transaction)| {
                let records = self.history.records.iter();
                let mut copies =
                    records.filter(|it| it.request.call.transaction() == Some(transaction));
                record.invoked < cause.completed
                    && copies.any(|copy| copy.invoked < record.completed)
            })
        };
        let events = self.history.events.iter();
        let later = events.filter(|event| record.invoked < event.arrived);
        let is_within =
            |ranges: &[Range], key: &Key| ranges.iter().any(|range| range.includes(key));
        later
            .filter(|event| event.keys().any(|key| is_within(&written, key)))
            .filter(may_coincide)
            .flat_map(Event::keys)
            .filter(|key| is_within(ranges, key) && is_within(&written, key))
            .collect()
    }
}

/// What a read says about the state, if all of it is of one moment. The facts of its folders come first.
fn facts_of<'a>(record: &'a Record, query: &'a Query, is_of_snapshot: bool) -> Vec<Fact<'a>> {
    match (fact_of(record, query, is_of_snapshot), query, &record.reply) {
        (
            Some(Fact::Shows(view)),
            Query::List {
                page, delimiters, ..
            },
            Reply::Rows(found),
        ) => {
            let (keys, within) = Folders { page, delimiters }.split(view.keys, &found.folders);
            let of_keys = Fact::Shows(View { keys, ..view });
            within
                .into_iter()
                .map(Fact::HasKey)
                .chain([of_keys])
                .collect()
        }
        (fact, ..) => Vec::from_iter(fact),
    }
}

/// Like [`facts_of`], without regard to folders.
fn fact_of<'a>(record: &'a Record, query: &'a Query, is_of_snapshot: bool) -> Option<Fact<'a>> {
    let ttl = if is_of_snapshot {
        TtlShown::OfCopy
    } else {
        TtlShown::Own
    };
    let readable = |range: Range| {
        record
            .request
            .token
            .map_or_else(|| vec![range.clone()], |token| token.readable(&range))
    };
    let view = |keys, found: &'a Rows, ttl| View {
        keys,
        rows: &found.rows,
        ttl,
        hides_due_keys: false,
    };
    Some(match (query, &record.reply) {
        (Query::Get(key, _) | Query::Head(key, _), Reply::NotModified(version)) => {
            Fact::HasVersion(key, Some(version))
        }
        (Query::Get(key, _) | Query::Head(key, _), Reply::Failed(problem)) => {
            match problem.status {
                404 => Fact::HasVersion(key, None),
                412 => Fact::HasVersion(key, problem.failed[0].1.as_ref()),
                _ => return None,
            }
        }
        (Query::Get(..) | Query::Head(..), Reply::Rows(found)) => {
            Fact::Shows(view(query.keys(), found, ttl))
        }
        (Query::Values(_), Reply::Rows(found)) => {
            Fact::Shows(view(query.keys(), found, TtlShown::Never))
        }
        (Query::Backup, Reply::Rows(found)) => {
            Fact::Shows(view(query.keys(), found, TtlShown::OfCopy))
        }
        (Query::Page(page), Reply::Rows(found)) => {
            // The page may have been longer before its snapshot was opened.
            let may_be_held = record.request.call.hold().is_some() && !is_of_snapshot;
            let ttl = if may_be_held { TtlShown::Either } else { ttl };
            Fact::Shows(view_of(&Read::Page(page.clone()), found, ttl))
        }
        (
            Query::List {
                page,
                has_session_ttls,
                consistent,
                ..
            },
            Reply::Rows(found),
        ) => {
            let ttl = if *has_session_ttls {
                TtlShown::OfCopy
            } else if *consistent != Some(false) && !is_of_snapshot {
                TtlShown::Either
            } else {
                ttl
            };
            let keys = readable(page.covered(found.next.as_ref()));
            Fact::Shows(View {
                hides_due_keys: !is_of_snapshot,
                ..view(keys, found, ttl)
            })
        }
        (Query::Count { range, .. } | Query::DryRun(range), Reply::Count(count)) => {
            Fact::HasCount(readable(range.clone()), *count)
        }
        _ => return None,
    })
}
