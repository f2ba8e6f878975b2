//! `restore --prefix`: repairs a part of a running database.
//!
//! The command compares the prefix with the backup before it writes. Each write checks the version that it has
//! compared, so the repair overwrites nothing that a client writes meanwhile. It skips such keys, and lists them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use futures_util::TryStreamExt as _;
use serde::Serialize;
use serde_json::json;
use trandb_archive::{
    MirrorState, Origin as _, RestoreError, STATE_KEY, Time, claims_of, groups, is_bookkeeping,
};
use trandb_backup::RESTORE_KEY;
use trandb_client::{
    Check, Client, Key, Mutation, TransactionOps, Ttl, Value, Version, predicate::Predicates,
};
use trandb_common::limits::{RANGE_KEYS_MAX, TRANSACTION_OPERATIONS_MAX};

use super::origin::{Opened, Origin};
use crate::{
    commands::export::with_session_ttls,
    context::Context,
    failure::{Exit, Failure, Refusal},
    io::{
        escape,
        output::Output,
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

/// A repair of one prefix.
pub(super) struct Repair<'a> {
    pub(super) prefix: &'a str,
    pub(super) newer: Newer,
    pub(super) is_dry_run: bool,
}

/// The keys that a repair compares.
struct Scope<'a> {
    prefix: &'a str,
    /// The parts of the prefix that the database mirrors from elsewhere.
    mirrored: Vec<String>,
}

/// A write, and the version that its key must still have.
type Write = (Mutation, Option<Version>);

/// The differences between the prefix and the backup.
#[derive(Default)]
struct Differences {
    missing: Vec<Write>,
    changed: Vec<Write>,
    surplus: Vec<Write>,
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
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    dry_run: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

impl Repair<'_> {
    pub(super) async fn run(&self, context: &Context, opened: &mut Opened) -> Result<(), Failure> {
        let (client, origin) = (&context.client, &mut opened.origin);
        let (scope, mut warnings) = (
            Scope::of(client, self.prefix).await?,
            opened.warnings.clone(),
        );
        for prefix in &scope.mirrored {
            let warning = format!("the keys of {prefix:?} are a mirror, and stay as they are");
            if !context.json {
                progress::say(format!("warning: {warning}\n").as_bytes());
            }
            warnings.push(warning);
        }
        let saved = read(client, origin, &scope, self.newer).await?;
        let (taken_at, age) = (origin.summary().taken_at, Time::now().since(origin.time()));
        let mut differences = compare(client, &scope, saved, age).await?;
        let kept = differences.keep_newer(self.newer, &taken_at)?;
        let Differences {
            mut missing,
            mut changed,
            mut surplus,
            equal,
        } = differences;
        let mut skipped = Vec::new();
        if self.is_dry_run {
            for (action, writes) in [
                ("delete", &surplus),
                ("replace", &changed),
                ("create", &missing),
            ] {
                list(action, writes.iter().map(|(it, _)| it.key()), context.json)?;
            }
        } else {
            if !surplus.is_empty() && !context.json {
                let keys = format_key_count(count(&surplus));
                progress::say(format!("deleting {keys} that the backup lacks\n").as_bytes());
            }
            for writes in [&mut surplus, &mut changed, &mut missing] {
                skipped.extend(write(client, writes).await?);
            }
        }
        let report = Report {
            taken_at,
            created: count(&missing),
            replaced: count(&changed),
            deleted: count(&surplus),
            unchanged: equal,
            kept,
            from: opened.from.clone(),
            dry_run: self.is_dry_run,
            warnings,
        };
        if skipped.is_empty() {
            return report.say(context.json);
        }
        list("skipped", &skipped, context.json)?;
        let what = format!(
            "clients have written {} during the repair, which it has skipped. Otherwise it has {report}",
            format_key_count(skipped.len() as u64)
        );
        Err(Failure::new(Exit::Conflict, what)
            .with_hint("repeat the command to repair the listed keys too. If they keep changing, stop their writers"))
    }
}

impl<'a> Scope<'a> {
    /// A claim on the whole prefix is left to the server, which refuses the writes and names the way out.
    async fn of(client: &Client, prefix: &'a str) -> Result<Self, Failure> {
        let claims = claims_of(client).await?.into_iter().flatten();
        let mut mirrored: Vec<_> = claims.map(|it| it.prefix).collect();
        if let Some(unclaimed) = prefix_of_unclaimed_mirror(client).await? {
            if prefix.starts_with(&unclaimed) {
                let what = format!("the keys of {prefix:?} are a mirror of another database");
                let hint = "repair that database, or switch over with `trandb mirror promote`";
                return Err(Failure::refused(Refusal::WrongFlag, what).with_hint(hint));
            }
            mirrored.push(unclaimed);
        }
        mirrored.retain(|it| it != prefix && it.starts_with(prefix));
        Ok(Self { prefix, mirrored })
    }

    /// Whether the scope has all keys that begin with `text`, apart from mirrored parts below it.
    fn covers(&self, text: &str) -> bool {
        text.starts_with(self.prefix) && !self.mirrored.iter().any(|it| text.starts_with(it))
    }

    fn contains(&self, key: &Key) -> bool {
        self.covers(key.as_str()) && !is_bookkeeping(key)
    }
}

/// The prefix of a mirror that an earlier release writes without a claim.
async fn prefix_of_unclaimed_mirror(client: &Client) -> Result<Option<String>, Failure> {
    let entry = match client.get(STATE_KEY).await {
        Err(error) if error.code() == Some("forbidden") => None,
        entry => entry?,
    };
    let Some(entry) = entry else { return Ok(None) };
    match MirrorState::parse(&entry.value) {
        // A restore or an import may have brought the state of another database.
        Some(state) if state.claim().is_none() && is_own_state(client, &entry.value).await? => {
            Ok(Some(state.prefix().to_owned()))
        }
        _ => Ok(None),
    }
}

impl Differences {
    /// Drops the writes that `newer` forbids, and returns their number.
    fn keep_newer(&mut self, newer: Newer, taken_at: &str) -> Result<u64, Failure> {
        let (changed, added) = (count(&self.changed), count(&self.surplus));
        match (newer, self.changed.first().or(self.surplus.first())) {
            (Newer::Refuse, Some((example, _))) => {
                let what = format!(
                    "since {taken_at} the prefix has {} changed and {} added, such as {:?}. Nothing is written",
                    format_key_count(changed),
                    format_key_count(added),
                    example.key()
                );
                Err(Failure::new(Exit::Conflict, what).with_hint(
                    "--if-absent keeps them and writes only the missing keys; --replace undoes them; either \
                     with --dry-run lists its writes",
                ))
            }
            (Newer::Keep, _) => {
                (self.changed, self.surplus) = Default::default();
                Ok(changed + added)
            }
            _ => Ok(0),
        }
    }
}

fn count(writes: &[Write]) -> u64 {
    writes.len() as u64
}

/// Prints one line for each key on standard output.
fn list<'a>(
    action: &str,
    keys: impl IntoIterator<Item = &'a Key>,
    json: bool,
) -> Result<(), Failure> {
    let mut output = Output::stdout();
    for key in keys {
        output.write(&if json {
            as_json(&json!({ "action": action, "key": key }))?
        } else {
            format!("{action}\t{}\n", escape::line(key.as_bytes())).into_bytes()
        })?;
    }
    output.finish()
}

/// Reads the keys of `scope`. Fails if the backup may lack keys that the repair would then treat as new.
async fn read(
    client: &Client,
    origin: &mut Origin,
    scope: &Scope<'_>,
    newer: Newer,
) -> Result<Saved, Failure> {
    let (mut saved, mut state, mut defect) = (Saved::new(), None, None);
    while let Some(block) = origin.next_block()? {
        for (key, value, ttl) in block {
            if key.as_str() == STATE_KEY {
                state = Some(value);
            } else if key.as_str() == RESTORE_KEY {
                defect = Some(RestoreError::IncompleteRestore);
            } else if scope.contains(&key) {
                saved.insert(key, (value, ttl));
            }
        }
        // A signal must not wait for the whole backup.
        tokio::task::yield_now().await;
    }
    if let Some(state) = state
        && let Some(mirror) = MirrorState::parse(state.as_bytes())
    {
        let (prefix, mirrored) = (scope.prefix, mirror.prefix());
        let is_within = prefix.starts_with(mirrored);
        if !mirror.is_consistent() && (is_within || scope.covers(mirrored)) {
            defect = Some(RestoreError::IncompleteMirror);
        }
        if newer != Newer::Keep && !is_within && !is_own_state(client, state.as_bytes()).await? {
            let what = format!(
                "the backup is of another database, a mirror of {mirrored:?}, so it may lack the other keys of {prefix:?}"
            );
            return Err(Failure::refused(Refusal::IncompleteBackup, what).with_hint(
                "choose a --prefix within that of the mirror; --if-absent writes what the backup has",
            ));
        }
        for (key, (_, ttl)) in &mut saved {
            *ttl = ttl.map(|ttl| mirror.true_ttl(key, ttl));
        }
    }
    if let Some(defect) = defect.filter(|_| newer == Newer::Replace) {
        return Err(
            Failure::refused(Refusal::IncompleteBackup, defect.to_string())
                .with_hint("--replace would delete them; --if-absent writes what the backup has"),
        );
    }
    Ok(saved)
}

/// Whether the `state` of a mirror names this database as its target. A backup with that state then has this
/// database's own keys too.
async fn is_own_state(client: &Client, state: &[u8]) -> Result<bool, Failure> {
    let state: serde_json::Value = serde_json::from_slice(state).unwrap_or_default();
    let own = client.cluster_overview().await?.database;
    Ok(own.is_some_and(|own| state["target"]["id"] == own))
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
    scope: &Scope<'_>,
    mut saved: Saved,
    age: Duration,
) -> Result<Differences, Failure> {
    let (mut differences, mut retimed) = (Differences::default(), Vec::new());
    let mut present = client
        .list(scope.prefix)
        .limit(RANGE_KEYS_MAX)
        .stream_values();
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
            None if !scope.contains(&entry.key) => {}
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
        keys_of_sessions(client, scope.prefix, &own_ttls).await?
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

/// Commits `writes`. Removes those whose keys have changed since the comparison, and returns these keys.
async fn write(client: &Client, writes: &mut Vec<Write>) -> Result<BTreeSet<Key>, Failure> {
    let bytes = |(write, _): &&Write| {
        2 * write.key().as_bytes().len() + write.value().map_or(0, Value::len)
    };
    let mut skipped = BTreeSet::new();
    for group in groups(writes.iter(), bytes) {
        // Each write has a check.
        for part in group.chunks(TRANSACTION_OPERATIONS_MAX / 2) {
            write_part(client, part, &mut skipped).await?;
        }
    }
    writes.retain(|(write, _)| !skipped.contains(write.key()));
    Ok(skipped)
}

/// Commits `part` in one transaction. Each conflict adds keys to `skipped`, and the next attempt leaves them out.
async fn write_part(
    client: &Client,
    part: &[&Write],
    skipped: &mut BTreeSet<Key>,
) -> Result<(), Failure> {
    loop {
        let mut operations = TransactionOps::default();
        for (write, version) in part.iter().filter(|(it, _)| !skipped.contains(it.key())) {
            let (key, version) = (write.key().clone(), *version);
            operations.checks.push(Check { key, version });
            operations.writes.push(write.clone());
        }
        if operations.writes.is_empty() {
            return Ok(());
        }
        let Err(error) = client
            .commit_under_new_id(&operations, &Predicates::default())
            .await
        else {
            return Ok(());
        };
        let before = skipped.len();
        skipped.extend(error.failed_checks().iter().map(|it| it.key.clone()));
        if skipped.len() == before {
            return Err(error.into());
        }
    }
}

impl Report {
    fn say(&self, json: bool) -> Result<(), Failure> {
        progress::say(&if json {
            as_json(self)?
        } else {
            format!("{self}\n").into_bytes()
        });
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            taken_at,
            replaced,
            deleted,
            unchanged,
            kept,
            ..
        } = self;
        let verb = if self.dry_run {
            "dry run: would restore"
        } else {
            "restored"
        };
        write!(
            f,
            "{verb} the prefix as of {taken_at}: {} created, {replaced} replaced, {deleted} deleted, {unchanged} unchanged",
            format_key_count(self.created)
        )?;
        if *kept > 0 {
            write!(f, ", {kept} newer ones kept")?;
        }
        Ok(())
    }
}
