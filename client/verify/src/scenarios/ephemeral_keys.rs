//! Sessions: fresh keys and a lock are put under a session of the store, and read until they are
//! gone. One task closes its sessions, and the other lets them expire.
//!
//! A session is *seen to have ended* when its close is acknowledged, a request under it is a
//! conflict, or its keys are gone. Lateness counts only calm time, as in `expiry`.

use std::time::Duration;

use futures_util::future::join;
use tokio::time::sleep;

use super::{
    Checked, is_within_ttl,
    requester::{Reply, Requester},
    seconds_between,
};
use crate::{Condition, Entry, Error, Mutation, Transaction, Write, history::Record};

pub(super) const TASKS: usize = 2;

/// Keys that one transaction puts under a session: enough to span several shards.
const KEYS: usize = 6;

/// The time to live of a session that expires.
const SHORT_TTL: Duration = Duration::from_secs(1);

/// The time to live of a session that is closed.
const LONG_TTL: Duration = Duration::from_secs(10);

/// The calm time after the time to live for which the keys may stay.
const LATENESS_MAX: Duration = Duration::from_secs(20);

/// The longest read, with its retries, that counts as calm. One read vouches for at most this time.
const CALM_READ_MAX: Duration = Duration::from_secs(1);

const FINAL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The least time for an operation. Each trial needs two connections for its watch.
const PERIOD_MIN: Duration = Duration::from_millis(20);

struct Task<'a> {
    owner: Requester<'a>,
    /// The client that closes a session while its owner goes on.
    closer: Requester<'a>,
    ttl: Duration,
    /// The lock that all sessions of the task take.
    lock: String,
    /// The latest acquisition of the lock, and its fencing token.
    fence: Option<(Record, u128)>,
}

/// The life of one session.
struct Trial<'t, 'a> {
    task: &'t mut Task<'a>,
    id: String,
    prefix: String,
    /// The value of all its keys. The lock has other values under other sessions.
    value: String,
    /// The keys that were put under it, by acknowledged writes.
    names: Vec<String>,
    /// Its opening, or its latest acknowledged renewal.
    lease: Record,
    /// The first request to close it that may have happened.
    closing: Option<Record>,
    /// The first acknowledged request to close it.
    closed: Option<Record>,
    /// The first response that has shown its end.
    end: Option<Record>,
}

pub(super) async fn run(mut requester: Requester<'_>, number: usize) -> Checked {
    requester.slow_down(PERIOD_MIN);
    let mut task = Task {
        closer: requester.partner(),
        owner: requester,
        ttl: [LONG_TTL, SHORT_TTL][number],
        lock: format!("{number}/lock"),
        fence: None,
    };
    for count in 0_u64.. {
        if let Some((lease, id)) = task.owner.open_session(task.ttl).await.ok() {
            let mut trial = Trial {
                task: &mut task,
                id,
                prefix: format!("{number}/{count}/"),
                value: count.to_string(),
                names: Vec::new(),
                lease,
                closing: None,
                closed: None,
                end: None,
            };
            trial.run().await?;
        }
        if !task.owner.next_trial().await {
            break;
        }
    }
    Ok(())
}

impl Trial<'_, '_> {
    async fn run(&mut self) -> Checked {
        self.acquire().await?;
        let names: Vec<_> = (0..KEYS).map(|n| format!("{}k{n}", self.prefix)).collect();
        let puts = Transaction::new([], names.iter().map(|name| self.put(name)));
        let reply = self.task.owner.transact(puts).await;
        if !self.judge_use(reply)? {
            self.task.closer.close_session(&self.id).await;
            return Ok(());
        }
        self.names.extend(names);
        let cursor = self.task.owner.cursor(&self.prefix).await;
        if !self.follow().await? {
            return Ok(());
        }
        for attempt in 0..3 {
            self.use_session(attempt).await?;
        }
        self.task.owner.mark_exercised();
        match cursor.ok() {
            Some((begun, cursor)) => self.expect_one_event(&begun, &cursor).await,
            None => Ok(()),
        }
    }

    async fn acquire(&mut self) -> Checked {
        let Task {
            owner, lock, fence, ..
        } = &mut *self.task;
        // A conflict proves nothing: an earlier session may still have the lock.
        let Some((record, token)) = owner.acquire(&self.id, lock, &self.value).await.ok() else {
            return Ok(());
        };
        if let Some((earlier, greatest)) = fence.as_ref().filter(|(_, before)| *before >= token) {
            let sentence = format!("the fencing token of {lock} went from {greatest} to {token}");
            return Err(owner.anomaly("falling-token", sentence, &[earlier, &record]));
        }
        *fence = Some((record, token));
        self.names.push(lock.clone());
        Ok(())
    }

    /// Reads the keys until they are gone. Returns `false` if the run has ended before.
    async fn follow(&mut self) -> Checked<bool> {
        let context = self.task.owner.context;
        let (mut calm, mut previous) = (Duration::ZERO, context.clock.now().elapsed);
        let mut uses = self.task.owner.rng.u8(..=3);
        loop {
            if !self.task.owner.next_turn().await {
                if self.task.owner.is_exercised() {
                    return Ok(false);
                }
                self.task.owner.wait_for_end().await;
                sleep(FINAL_POLL_INTERVAL).await;
            }
            if uses > 0 {
                uses -= 1;
                self.use_session(uses).await?;
            } else if self.task.ttl == LONG_TTL && self.closed.is_none() {
                self.close().await?;
            }
            let start = context.clock.now().elapsed;
            let (read, present) = self.read().await;
            if self.judge_read(&read, present)? {
                return Ok(true);
            }
            if context.is_disturbed() || read.ret.elapsed > start + CALM_READ_MAX {
                calm = Duration::ZERO;
            } else {
                calm += start.saturating_sub(previous).min(CALM_READ_MAX);
            }
            previous = start;
            if calm > self.task.ttl + LATENESS_MAX {
                let sentence = self.sentence("still had its keys", &read);
                return self.fail("no-end", sentence, &[&self.lease, &read]);
            }
        }
    }

    /// Closes the session, while its owner reads the keys or adds one.
    async fn close(&mut self) -> Checked {
        let late = format!("{}late", self.prefix);
        let put = Transaction::new([], [self.put(&late)]);
        let Task { owner, closer, .. } = &mut *self.task;
        let close = closer.close_session(&self.id);
        if owner.rng.bool() {
            let (closing, reply) = join(close, owner.transact(put)).await;
            self.note_close(closing);
            if self.judge_use(reply)? && !self.names.contains(&late) {
                self.names.push(late);
            }
        } else {
            let (closing, (read, entries)) = join(close, owner.read_surely(&self.names)).await;
            self.note_close(closing);
            self.judge_read(&read, self.count_own(&entries))?;
        }
        Ok(())
    }

    fn note_close(&mut self, reply: Reply<()>) {
        if reply.result.is_ok() {
            self.closed = Some(reply.record.clone());
            self.end.get_or_insert(reply.record.clone());
        }
        // Even a failed close may have ended the session, without the deletion of its keys.
        self.closing.get_or_insert(reply.record);
    }

    /// Sends one of three requests that need a live session.
    async fn use_session(&mut self, which: u8) -> Checked {
        let transaction = match which {
            0 => {
                let reply = self.task.owner.renew_session(&self.id).await;
                let renewal = reply.record.clone();
                if self.judge_use(reply)? {
                    self.lease = renewal;
                }
                return Ok(());
            }
            1 => Transaction::new([], [self.put(&format!("{}k0", self.prefix))]),
            _ => {
                let is_alive = Condition::SessionAlive(self.id.clone());
                // The key lies outside of the watched prefix.
                let absent = format!("{}/absent", self.task.lock);
                Transaction::new([is_alive], [Mutation::Delete(absent)])
            }
        };
        let reply = self.task.owner.transact(transaction).await;
        self.judge_use(reply).map(drop)
    }

    /// Judges a request that needs a live session. Returns whether it succeeded.
    fn judge_use<T>(&mut self, reply: Reply<T>) -> Checked<bool> {
        let Reply { record, result } = reply;
        match (result, &self.end) {
            (Ok(_), Some(end)) if end.ret.tick < record.call.tick => {
                let sentence = "a request has succeeded under a session that had ended".to_owned();
                self.fail("use-after-end", sentence, &[end, &record])
            }
            (Ok(_), _) => Ok(true),
            (Err(Error::Conflict), _) => self.note_end(record).map(|()| false),
            (Err(_), _) => Ok(false),
        }
    }

    /// Returns the read, and the number of the session's keys that it has found.
    async fn read(&mut self) -> (Record, usize) {
        let (read, entries) = self.task.owner.read_surely(&self.names).await;
        (read, self.count_own(&entries))
    }

    fn count_own(&self, entries: &[Option<Entry>]) -> usize {
        let found = entries.iter().flatten();
        found.filter(|entry| entry.value == self.value).count()
    }

    /// Returns whether the keys are gone.
    fn judge_read(&mut self, read: &Record, present: usize) -> Checked<bool> {
        let all = self.names.len();
        if present == 0 {
            return self.note_end(read.clone()).map(|()| true);
        }
        if let Some(closed) = self
            .closed
            .as_ref()
            .filter(|it| it.ret.tick < read.call.tick)
        {
            let sentence = format!("{present} keys have outlived the close of their session");
            return self.fail("outlived-session", sentence, &[closed, read]);
        }
        if present < all {
            let sentence = format!("only {present} of the {all} keys of a session are there");
            return self.fail("partial-end", sentence, &[&self.lease, read]);
        }
        Ok(false)
    }

    fn note_end(&mut self, shown: Record) -> Checked {
        let closing = self.closing.as_ref();
        let may_be_closed = closing.is_some_and(|closing| closing.call.tick < shown.ret.tick);
        if !may_be_closed && is_within_ttl(&self.lease, self.task.ttl, &shown) {
            let sentence = self.sentence("had ended", &shown);
            return self.fail("early-end", sentence, &[&self.lease, &shown]);
        }
        self.end.get_or_insert(shown);
        Ok(())
    }

    /// A read rarely hits the gap between two deletions, but a watch always shows it.
    async fn expect_one_event(&mut self, begun: &Record, cursor: &str) -> Checked {
        // The session may have expired before the watch began.
        if !is_within_ttl(&self.lease, self.task.ttl, begun) {
            return Ok(());
        }
        let deletes = |changes: &[Write]| changes.iter().any(|change| change.value.is_none());
        let watch = self.task.owner.events(&self.prefix, cursor, deletes).await;
        let Some((watch, events)) = watch.ok() else {
            return Ok(());
        };
        let last = events.last().map_or(&[][..], Vec::as_slice);
        let mut watched = self.names.iter().filter(|name| **name != self.task.lock);
        if let Some(name) = watched.find(|&name| !last.contains(&Write::delete(name.clone()))) {
            let sentence = format!("the event of a session's end lacks its key {name}");
            return self.fail("partial-end", sentence, &[&self.lease, &watch]);
        }
        Ok(())
    }

    fn put(&self, name: &str) -> Mutation {
        Mutation::PutInSession {
            key: name.to_owned(),
            value: self.value.clone(),
            session: self.id.clone(),
        }
    }

    fn sentence(&self, event: &str, later: &Record) -> String {
        let (ttl, seconds) = (self.task.ttl.as_secs(), seconds_between(&self.lease, later));
        format!("a session with a time to live of {ttl} s {event} after {seconds:.1} s")
    }

    fn fail<T>(&self, name: &str, sentence: String, steps: &[&Record]) -> Checked<T> {
        Err(self.task.owner.anomaly(name, sentence, steps))
    }
}
