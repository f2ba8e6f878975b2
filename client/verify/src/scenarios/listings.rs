//! Listings: keys below a fresh prefix are committed, and at once listed, counted or deleted by
//! that prefix.
//!
//! A store may acknowledge a commit before all its shards have applied it, so no pause precedes
//! the next request. A write that is not acknowledged ends the trial.

use super::{
    Checked,
    requester::{Reply, Requester},
};
use crate::{Write, history::Record};

pub(super) const TASKS: usize = 2;

/// Keys in a trial: enough to span several shards.
const KEYS: usize = 8;

struct Trial<'s, 'a> {
    requester: &'s mut Requester<'a>,
    prefix: String,
    names: Vec<String>,
    /// The acknowledged writes so far.
    writes: Vec<Record>,
}

pub(super) async fn run(mut requester: Requester<'_>, task: usize) -> Checked {
    for number in 0_u64.. {
        let prefix = format!("{task}/{number}/");
        let mut trial = Trial {
            requester: &mut requester,
            names: (0..KEYS).map(|key| format!("{prefix}k{key}")).collect(),
            prefix,
            writes: Vec::new(),
        };
        if !trial.run().await? {
            let names = trial.names;
            requester.discard(&names).await;
        }
        if !requester.next_trial().await {
            break;
        }
    }
    Ok(())
}

impl Trial<'_, '_> {
    /// Returns whether all keys are deleted.
    async fn run(&mut self) -> Checked<bool> {
        let mut present = self.names.clone();
        let puts: Vec<_> = present
            .iter()
            .map(|name| Write::put(name.clone(), 1))
            .collect();
        let reply = self.requester.commit(None, &puts).await;
        if !self.acknowledge(reply) {
            return Ok(false);
        }
        if self.requester.rng.bool() {
            self.expect(&present).await?;
        }
        if self.requester.rng.u8(..3) == 0 {
            let deletes: Vec<_> = present.drain(..KEYS / 2).map(Write::delete).collect();
            let reply = self.requester.commit(None, &deletes).await;
            if !self.acknowledge(reply) {
                return Ok(false);
            }
            self.expect(&present).await?;
        }
        let reply = self.requester.delete_prefix(&self.prefix).await;
        if !self.acknowledge(reply) {
            return Ok(false);
        }
        if self.requester.rng.bool() {
            self.expect(&[]).await?;
        }
        self.expect_deleted().await.map(|()| true)
    }

    /// Returns whether the write was acknowledged.
    fn acknowledge(&mut self, reply: Reply<()>) -> bool {
        if reply.result.is_err() {
            return false;
        }
        self.writes.push(reply.record);
        if self.requester.rng.bool() {
            self.requester.keep_node();
        }
        true
    }

    /// Lists or counts the prefix.
    async fn expect(&mut self, present: &[String]) -> Checked {
        let (name, record, is_right) = if self.requester.rng.bool() {
            let Reply { record, result } = self.requester.list(&self.prefix).await;
            (
                "wrong-listing",
                record,
                result.map(|names| names == present),
            )
        } else {
            let Reply { record, result } = self.requester.count(&self.prefix).await;
            (
                "wrong-count",
                record,
                result.map(|count| count == present.len() as u64),
            )
        };
        if is_right == Ok(false) {
            let (prefix, count) = (&self.prefix, present.len());
            let sentence = format!("the acknowledged writes leave {count} keys below {prefix}");
            return self.fail(name, sentence, &record);
        }
        Ok(())
    }

    /// Reads the keys themselves, since a listing may share the mistake of the deletion.
    async fn expect_deleted(&mut self) -> Checked {
        let (read, entries) = self.requester.read_surely(&self.names).await;
        self.requester.mark_exercised();
        let left = entries.iter().flatten().count();
        if left > 0 {
            let sentence = format!("{left} keys have outlived the deletion of {}", self.prefix);
            return self.fail("missed-deletion", sentence, &read);
        }
        Ok(())
    }

    fn fail(&self, name: &str, sentence: String, read: &Record) -> Checked {
        let steps: Vec<_> = self.writes.iter().chain([read]).collect();
        Err(self.requester.anomaly(name, sentence, &steps))
    }
}
