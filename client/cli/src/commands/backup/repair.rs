//! `restore --prefix`: repairs a part of a running database.
//!
//! The command compares the prefix with the backup before it writes. Each write checks the version that it has
//! compared, so the repair overwrites nothing that a client writes meanwhile.

use std::collections::BTreeMap;

use futures_util::TryStreamExt as _;
use serde::Serialize;
use trandb_archive::groups;
use trandb_client::{
    Check, Client, Key, Mutation, TransactionOps, Ttl, Value, Version, predicate::Predicates,
};
use trandb_common::limits::{RANGE_KEYS_MAX, TRANSACTION_OPERATIONS_MAX};

use super::origin::Origin;
use crate::{
    context::Context,
    failure::{Exit, Failure},
    io::{
        print::as_json,
        progress::{self, format_key_count},
    },
};

/// The treatment of keys that differ from the backup, or that it lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Newer {
    Refuse,
    Keep,
    Replace,
}

/// A write, and the version that its key must still have.
type Repair = (Mutation, Option<Version>);

/// The differences between the prefix and the backup.
#[derive(Default)]
struct Differences {
    missing: Vec<Repair>,
    changed: Vec<Repair>,
    surplus: Vec<Repair>,
    equal: u64,
}

#[derive(Serialize)]
struct Report {
    taken_at: String,
    created: u64,
    replaced: u64,
    deleted: u64,
    unchanged: u64,
    /// The keys that differ from the backup, and stay.
    kept: u64,
}

pub(super) async fn repair(
    context: &Context,
    mut origin: Origin,
    prefix: &str,
    newer: Newer,
) -> Result<(), Failure> {
    let mut saved = BTreeMap::new();
    while let Some(block) = origin.next_block()? {
        let selected = block
            .into_iter()
            .filter(|(key, ..)| key.as_str().starts_with(prefix));
        saved.extend(selected.map(|(key, value, ttl)| (key, (value, ttl))));
    }
    let taken_at = origin.finish()?.taken_at;
    let Differences {
        missing,
        mut changed,
        mut surplus,
        equal,
    } = compare(&context.client, prefix, saved).await?;
    let count = |repairs: &[Repair]| repairs.len() as u64;
    let mut kept = 0;
    match (newer, changed.first().or(surplus.first())) {
        (Newer::Refuse, Some((example, _))) => {
            let what = format!(
                "since {taken_at} the prefix has {} changed and {} added, such as {:?}. Nothing is written",
                format_key_count(count(&changed)),
                format_key_count(count(&surplus)),
                example.key()
            );
            return Err(Failure::new(Exit::Conflict, what).with_hint(
                "--if-absent keeps them and writes only the missing keys; --replace undoes them",
            ));
        }
        (Newer::Keep, _) => {
            kept = count(&changed) + count(&surplus);
            (changed, surplus) = Default::default();
        }
        _ => {}
    }
    let report = Report {
        taken_at,
        created: count(&missing),
        replaced: count(&changed),
        deleted: count(&surplus),
        unchanged: equal,
        kept,
    };
    let written = write(&context.client, [surplus, changed, missing].concat()).await;
    written.map_err(|failure| failure.with_hint("the repair is incomplete: repeat the command"))?;
    report.say(context.json)
}

/// A key counts as equal if it has the same value, and expires in both places or in neither.
async fn compare(
    client: &Client,
    prefix: &str,
    mut saved: BTreeMap<Key, (Value, Option<Ttl>)>,
) -> Result<Differences, Failure> {
    let mut differences = Differences::default();
    let mut present = client.list(prefix).limit(RANGE_KEYS_MAX).stream_values();
    while let Some(entry) = present.try_next().await? {
        let version = Some(entry.version);
        match saved.remove(&entry.key) {
            Some((value, ttl))
                if entry.value() == value.as_bytes() && ttl.is_some() == entry.ttl.is_some() =>
            {
                differences.equal += 1;
            }
            Some((value, ttl)) => differences
                .changed
                .push((Mutation::put(entry.key, value, ttl), version)),
            None => differences
                .surplus
                .push((Mutation::Delete { key: entry.key }, version)),
        }
    }
    let missing = saved
        .into_iter()
        .map(|(key, (value, ttl))| (Mutation::put(key, value, ttl), None));
    differences.missing = missing.collect();
    Ok(differences)
}

async fn write(client: &Client, repairs: Vec<Repair>) -> Result<(), Failure> {
    let bytes = |(write, _): &Repair| {
        2 * write.key().as_bytes().len() + write.value().map_or(0, Value::len)
    };
    for group in groups(repairs, bytes) {
        // Each write has a check.
        for part in group.chunks(TRANSACTION_OPERATIONS_MAX / 2) {
            let mut operations = TransactionOps::default();
            for (write, version) in part {
                let (key, version) = (write.key().clone(), *version);
                operations.checks.push(Check { key, version });
                operations.writes.push(write.clone());
            }
            client
                .commit_under_new_id(&operations, &Predicates::default())
                .await?;
        }
    }
    Ok(())
}

impl Report {
    fn say(&self, json: bool) -> Result<(), Failure> {
        let Self {
            taken_at,
            created,
            replaced,
            deleted,
            unchanged,
            kept,
        } = self;
        let line = if json {
            as_json(self)?
        } else {
            let kept = if *kept > 0 {
                format!(", {kept} newer ones kept")
            } else {
                String::new()
            };
            format!(
                "restored the prefix as of {taken_at}: {} created, {replaced} replaced, {deleted} deleted, \
                 {unchanged} unchanged{kept}\n",
                format_key_count(*created)
            )
            .into_bytes()
        };
        progress::say(&line);
        Ok(())
    }
}
