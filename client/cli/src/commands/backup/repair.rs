//! `restore --prefix`: repairs a part of a running database.
//!
//! The command compares the prefix with the backup before it writes. Each write checks the version that it has
//! compared, so the repair overwrites nothing that a client writes meanwhile.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::TryStreamExt as _;
use serde::Serialize;
use trandb_archive::{
    MirrorState, Origin as _, RestoreError, STATE_KEY, Time, groups, is_bookkeeping,
};
use trandb_backup::RESTORE_KEY;
use trandb_client::{
    Check, Client, Key, Mutation, TransactionOps, Ttl, Value, Version, predicate::Predicates,
};
use trandb_common::limits::{RANGE_KEYS_MAX, TRANSACTION_OPERATIONS_MAX};

use super::origin::Origin;
use crate::{
    commands::export::with_session_ttls,
    context::Context,
    failure::{Exit, Failure},
    io::{
        print::as_json,
        progress::{self, format_key_count},
    },
};

/// The tolerance for a time to live. It covers rounding and the clock difference between two machines.
const TTL_ERROR: Duration = Duration::from_secs(5);

/// The keys of the backup, with their values and times to live.
type Saved = BTreeMap<Key, (Value, Option<Ttl>)>;

/// The treatment of keys that differ from the backup, or are missing from it.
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
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

pub(super) async fn repair(
    context: &Context,
    mut origin: Origin,
    prefix: &str,
    newer: Newer,
    warnings: Vec<String>,
) -> Result<(), Failure> {
    let saved = read(&mut origin, prefix, newer).await?;
    let (taken_at, age) = (origin.summary().taken_at, Time::now().since(origin.time()));
    let Differences {
        missing,
        mut changed,
        mut surplus,
        equal,
    } = compare(&context.client, prefix, saved, age).await?;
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
        warnings,
    };
    if report.deleted > 0 && !context.json {
        let line = format!(
            "deleting {} that the backup lacks\n",
            format_key_count(report.deleted)
        );
        progress::say(line.as_bytes());
    }
    let written = write(&context.client, [surplus, changed, missing].concat()).await;
    written.map_err(|failure| failure.with_hint("the repair is incomplete: repeat the command"))?;
    report.say(context.json)
}

async fn read(origin: &mut Origin, prefix: &str, newer: Newer) -> Result<Saved, Failure> {
    let (mut saved, mut mirror, mut defect) = (Saved::new(), None, None);
    while let Some(block) = origin.next_block()? {
        for (key, value, ttl) in block {
            if key.as_str() == STATE_KEY {
                mirror = MirrorState::parse(value.as_bytes());
                let is_incomplete = mirror.as_ref().is_some_and(|state| !state.is_consistent());
                defect = defect.or(is_incomplete.then_some(RestoreError::IncompleteMirror));
            } else if key.as_str() == RESTORE_KEY {
                defect = Some(RestoreError::IncompleteRestore);
            }
            if key.as_str().starts_with(prefix) && !is_bookkeeping(&key) {
                saved.insert(key, (value, ttl));
            }
        }
        // A signal must not wait for the whole backup.
        tokio::task::yield_now().await;
    }
    if let Some(defect) = defect.filter(|_| newer == Newer::Replace) {
        let failure = Failure::new(Exit::Refused, defect.to_string());
        return Err(failure
            .with_hint("--replace would delete them; --if-absent writes what the backup has"));
    }
    if let Some(mirror) = mirror {
        let mirrored = mirror.prefix();
        if newer != Newer::Keep && !prefix.starts_with(mirrored) {
            let what = format!(
                "the backup is of a mirror of {mirrored:?}, so it lacks the other keys of {prefix:?}"
            );
            return Err(Failure::new(Exit::Refused, what)
                .with_hint("choose a --prefix within that of the mirror"));
        }
        for (key, (_, ttl)) in &mut saved {
            *ttl = ttl.map(|ttl| mirror.true_ttl(key, ttl));
        }
    }
    Ok(saved)
}

/// Whether `present` is the time to live `saved`, reduced by at most `age`. The reduction may be smaller, since keys do
/// not age while their cluster is down.
fn has_only_aged(saved: Option<Ttl>, present: Option<Ttl>, age: Duration) -> bool {
    let (Some(saved), Some(present)) = (saved.map(Duration::from), present.map(Duration::from))
    else {
        return saved == present;
    };
    (saved.saturating_sub(age + TTL_ERROR)..=saved + TTL_ERROR).contains(&present)
}

/// Returns those keys of `ttls` whose session ends before their own time to live.
async fn keys_of_sessions(
    client: &Client,
    prefix: &str,
    ttls: &BTreeMap<Key, Option<Ttl>>,
) -> Result<BTreeSet<Key>, Failure> {
    let (mut keys, mut listing) = (
        BTreeSet::new(),
        with_session_ttls(client.list(prefix))
            .await?
            .stream_with_ttl(),
    );
    while let Some(listed) = listing.try_next().await? {
        let is_shortened = |own: &Option<Ttl>| {
            let shown = listed.ttl.map(Duration::from);
            shown.is_some_and(|shown| own.is_none_or(|own| shown + TTL_ERROR < Duration::from(own)))
        };
        if ttls.get(&listed.key).is_some_and(is_shortened) {
            keys.insert(listed.key);
        }
    }
    Ok(keys)
}

/// A key counts as equal if it has the same value, and its time to live has only aged. `age` is the age of the backup.
async fn compare(
    client: &Client,
    prefix: &str,
    mut saved: Saved,
    age: Duration,
) -> Result<Differences, Failure> {
    let (mut differences, mut retimed) = (Differences::default(), Vec::new());
    let mut present = client.list(prefix).limit(RANGE_KEYS_MAX).stream_values();
    while let Some(entry) = present.try_next().await? {
        let version = Some(entry.version);
        match saved.remove(&entry.key) {
            Some((value, ttl)) if entry.value() != value.as_bytes() => {
                differences
                    .changed
                    .push((Mutation::put(entry.key, value, ttl), version));
            }
            Some((_, ttl)) if has_only_aged(ttl, entry.ttl, age) => differences.equal += 1,
            Some((_, ttl)) => retimed.push((entry.key, entry.ttl, ttl, version)),
            None if is_bookkeeping(&entry.key) => {}
            None => differences
                .surplus
                .push((Mutation::Delete { key: entry.key }, version)),
        }
    }
    // A backup stores a session's key with a time to live. In the database that key lives as long as its session, and
    // the repair must not change that.
    let with_saved_ttl = retimed.iter().filter(|(_, _, saved, _)| saved.is_some());
    let own_ttls: BTreeMap<_, _> = with_saved_ttl
        .map(|(key, own, ..)| (key.clone(), *own))
        .collect();
    let of_sessions = if own_ttls.is_empty() {
        BTreeSet::new()
    } else {
        keys_of_sessions(client, prefix, &own_ttls).await?
    };
    for (key, _, ttl, version) in retimed {
        if of_sessions.contains(&key) {
            differences.equal += 1;
        } else {
            differences
                .changed
                .push((Mutation::SetTtl { key, ttl }, version));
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
            ..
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
