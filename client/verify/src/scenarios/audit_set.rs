//! The audit set: keys that are written once during the run, and all read at its end.
//!
//! The writes are spread evenly over the duration. If a fault extends the run, their interval grows
//! with its length.

use super::{
    Checked,
    requester::{READ_KEYS_MAX, Requester, narrow},
};
use crate::{Check, Entry, Error, Write, history::Record};

pub(super) const TASKS: usize = 2;

/// Operations of a task within the duration.
const OPERATIONS: u32 = 500;

/// The maximum number of keys of a task. Only a fault that lasts a hundred times the run's duration reaches this limit.
const KEYS_MAX: usize = 3000;

/// The legal results of a key's read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Written,
    Deleted,
    /// Its write has certainly failed.
    Refused,
    /// Its write or delete has an unknown outcome.
    Unknown,
}

/// A key, whose value is its index.
struct Key {
    name: String,
    state: State,
    /// Its write, and at most one delete.
    writes: Vec<Record>,
}

struct AuditSet<'a> {
    requester: Requester<'a>,
    task: usize,
    keys: Vec<Key>,
}

pub(super) async fn run(requester: Requester<'_>, task: usize) -> Checked {
    let context = requester.context;
    let mut set = AuditSet {
        requester,
        task,
        keys: Vec::new(),
    };
    loop {
        set.step().await?;
        let length = context.options.duration.max(context.clock.now().elapsed);
        set.requester.slow_down(length / OPERATIONS);
        if !set.requester.next_turn().await {
            break;
        }
    }
    set.requester.wait_for_end().await;
    for start in (0..set.keys.len()).step_by(READ_KEYS_MAX) {
        let names = set.names(start, READ_KEYS_MAX);
        let (read, entries) = set.requester.read_surely(&names).await;
        set.judge(start, &read, &entries)?;
    }
    Ok(())
}

impl AuditSet<'_> {
    async fn step(&mut self) -> Checked {
        if self.keys.is_empty() {
            self.create(None, 3).await;
            return Ok(());
        }
        let index = self.requester.rng.usize(..self.keys.len());
        let key = &self.keys[index];
        let is_untouched = key.state == State::Written && key.writes.len() == 1;
        match self.requester.rng.u8(..10) {
            0 | 1 if is_untouched => self.delete(index).await,
            2 if is_untouched => {
                let failing = Check::unchanged(key.name.clone(), None);
                self.create(Some(failing), 1).await;
            }
            3 => return self.sample(index).await,
            4 => self.create(None, 3).await,
            _ => self.create(None, 1).await,
        }
        Ok(())
    }

    /// Writes `count` new keys in one commit.
    async fn create(&mut self, check: Option<Check>, count: usize) {
        let indexes = self.keys.len()..self.keys.len() + count;
        if indexes.end > KEYS_MAX {
            return;
        }
        let puts = indexes.map(|index| Write::put(format!("{}/{index}", self.task), index));
        let puts: Vec<_> = puts.collect();
        let reply = self.requester.commit(check, &puts).await;
        let state = match reply.result {
            Ok(()) => State::Written,
            Err(Error::Unknown(_)) => State::Unknown,
            Err(Error::Conflict | Error::Failed(_) | Error::Refused(_)) => State::Refused,
        };
        self.keys.extend(puts.into_iter().map(|put| Key {
            name: put.key,
            state,
            writes: vec![reply.record.clone()],
        }));
    }

    async fn delete(&mut self, index: usize) {
        let key = &mut self.keys[index];
        let delete = Write::delete(key.name.clone());
        let reply = self.requester.commit(None, &[delete]).await;
        match reply.result {
            Ok(()) => key.state = State::Deleted,
            Err(Error::Unknown(_)) => key.state = State::Unknown,
            Err(Error::Conflict | Error::Failed(_) | Error::Refused(_)) => {}
        }
        key.writes.push(reply.record);
    }

    /// Reads a few keys, which finds a large loss long before the end.
    async fn sample(&mut self, start: usize) -> Checked {
        let names = self.names(start, READ_KEYS_MAX / 5);
        let reply = self.requester.read(&names).await;
        self.judge(start, &reply.record, &reply.result.unwrap_or_default())
    }

    fn names(&self, start: usize, count: usize) -> Vec<String> {
        let keys = self.keys[start..].iter().take(count);
        keys.map(|key| key.name.clone()).collect()
    }

    /// Judges the `entries` of the keys from `start` on.
    fn judge(&self, start: usize, read: &Record, entries: &[Option<Entry>]) -> Checked {
        for (index, entry) in (start..).zip(entries) {
            let key = &self.keys[index];
            let (name, event) = match (key.state, entry) {
                (State::Written, None) => ("lost-write", "was acknowledged, and is gone"),
                (State::Deleted, Some(_)) => ("lost-delete", "was deleted, and has returned"),
                (State::Refused, Some(_)) => ("failed-write", "exists, but its write has failed"),
                (_, Some(entry)) if entry.value != index.to_string() => {
                    ("garbage-read", "has a value that was never written")
                }
                (State::Written, Some(_)) => {
                    self.requester.mark_exercised();
                    continue;
                }
                _ => continue,
            };
            let read = narrow(read, &key.name, entry.as_ref());
            let steps: Vec<_> = key.writes.iter().chain([&read]).collect();
            let sentence = format!("the key {} {event}", key.name);
            return Err(self.requester.anomaly(name, sentence, &steps));
        }
        Ok(())
    }
}
