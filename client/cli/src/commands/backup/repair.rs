//! `restore --prefix`: repairs a part of a running database.
//!
//! The command compares the prefix with the backup before it writes. Each write checks the version that it has
//! compared, so the repair overwrites nothing that a client writes meanwhile. It skips such keys, and lists them.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    path::Path,
    time::Duration,
};

use serde::Serialize;
use serde_json::json;
use tokio::task::spawn_blocking;
use trandb_archive::{
    Archive, Error, MirrorState, Origin as _, RestoreError, STATE_KEY, Time, claims_of, groups,
    has_prefix, is_bookkeeping, patiently,
};
use trandb_backup::{RESTORE_KEY, memory_bytes};
use trandb_client::{
    Check, Client, Key, Mutation, TransactionOps, Ttl, Value, Version, claim::Claim,
    predicate::Predicates,
};
use trandb_common::limits::{LIST_LIMIT_MAX, RANGE_KEYS_MAX, TRANSACTION_OPERATIONS_MAX};

use super::{
    Restore,
    reading::Reading,
    rehearsal,
    summary::{Notes, Summary},
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Refusal},
    io::{escape, output::Output, print::as_json, progress::format_key_count},
};

/// The tolerance for a time to live. It covers rounding and the clock difference between two machines.
const TTL_ERROR: Duration = Duration::from_secs(5);

/// The data of a state may be this much older than `--at`, and still count as that of the named time.
const AGE_MAX: Duration = Duration::from_secs(5);

/// The keys of the backup, with their values and times to live.
type Saved = BTreeMap<Key, (Value, Option<Ttl>)>;

/// The keys that a repair compares.
struct Scope<'a> {
    prefix: &'a str,
    /// The parts of the prefix that the database mirrors from elsewhere.
    mirrored: Vec<String>,
    /// The id of the database.
    database: Option<String>,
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
    /// The missing keys whose saved time to live has run out.
    expired: u64,
    /// The memory of the present values that `changed` and `surplus` would free.
    freed_bytes: u64,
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
    expired: u64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    dry_run: bool,
}

pub(super) async fn repair(
    context: &Context,
    options: &Restore,
    prefix: &str,
    origin: &mut Reading,
    notes: &mut Notes,
) -> Result<(), Failure> {
    let client = &context.client.accepting_partial();
    let database = patiently(|| client.cluster_overview()).await?.database;
    // Another id is no error, because a restored database has a new one.
    if let Some(moment) = origin.place()
        && let Some(archived) = Archive::new(&options.file).database_of(&moment)?
        && let Some(present) = database.as_ref().filter(|it| **it != archived)
    {
        notes.warn(format!(
            "the archive is of the database {archived}, and this one is {present}"
        ));
    }
    let scope = Scope::of(client, prefix, database).await?;
    for prefix in &scope.mirrored {
        notes.warn(format!(
            "the keys of {prefix:?} are a mirror, and stay as they are"
        ));
    }
    let (saved, has_keys) = read(origin, &scope, options).await?;
    let Summary { time, taken_at, .. } = origin.summary();
    let mut found = compare(client, &scope, saved, Time::now().since(time)).await?;
    // The times to live in a mirror's backup have run until that backup, also if the mirror has lagged.
    found.age_by(Time::now().since(origin.time()));
    let kept = found.keep_newer(options, &taken_at)?;
    // A file or a moment without keys may be meant to undo their creation, if the user has named it.
    let is_named = notes.from.is_none() || options.at.is_some() && origin.place().is_some();
    if !has_keys && (found.surplus.is_empty() || !is_named) {
        return Err(refuse_empty_state(&options.file, prefix, &taken_at).await);
    }
    if let Some(at) = options
        .at
        .filter(|at| options.replace && at.since(time) > AGE_MAX)
    {
        let what = format!(
            "the last state before {at} has the data of {taken_at}, so --replace would also undo the writes between"
        );
        let state = match (origin.place(), &notes.from) {
            (None, Some(file)) => file.clone(),
            _ => format!("{} --at {time}", options.file.display()),
        };
        let hint =
            format!("--if-absent writes only missing keys; to go back that far, restore `{state}`");
        return Err(Failure::refused(Refusal::ChoiceNeeded, what).with_hint(hint));
    }
    let mut skipped = Vec::new();
    if options.dry_run {
        found.rehearse(context).await?;
    } else {
        if !found.surplus.is_empty() {
            let keys = format_key_count(count(&found.surplus));
            notes.tell(&format!("deleting {keys} that the backup lacks"));
        }
        for writes in [&mut found.surplus, &mut found.changed, &mut found.missing] {
            skipped.extend(write(client, writes).await?);
        }
    }
    let report = Report {
        taken_at,
        created: count(&found.missing),
        replaced: count(&found.changed),
        deleted: count(&found.surplus),
        unchanged: found.equal,
        kept,
        expired: found.expired,
        dry_run: options.dry_run,
    };
    if skipped.is_empty() {
        return notes.finish(time, &report.describe(), &report);
    }
    list("skipped", &skipped, context.json)?;
    let (keys, rest) = (format_key_count(skipped.len() as u64), report.describe());
    let what = format!(
        "clients have written {keys} during the repair, which it has skipped. Otherwise it has {rest}"
    );
    Err(Failure::new(Exit::Conflict, what)
        .with_hint("repeat the command to repair the listed keys too. If they keep changing, stop their writers"))
}

/// Refuses a state that has no key of the prefix, and names one that has some.
async fn refuse_empty_state(path: &Path, prefix: &str, time: &str) -> Failure {
    let what =
        format!("the state of {time} has no key with the prefix {prefix:?}. Nothing is written");
    let (archive, prefix) = (Archive::new(path), prefix.to_owned());
    let hint = match spawn_blocking(move || archive.newest_with(&prefix)).await {
        Ok(Ok(Some(state))) => format!("a state that has such keys is `{state}`"),
        Ok(Ok(None)) => "no other state has such keys: check the prefix".to_owned(),
        _ => "name another backup, or a directory with backups".to_owned(),
    };
    Failure::refused(Refusal::NoBackup, what).with_hint(hint)
}

impl<'a> Scope<'a> {
    /// A claim on the whole prefix is left to the server, which refuses the writes and names the way out.
    async fn of(
        client: &Client,
        prefix: &'a str,
        database: Option<String>,
    ) -> Result<Self, Failure> {
        let claims = claims_of(client).await?.into_iter().flatten();
        let mut scope = Self {
            prefix,
            mirrored: claims.map(|it| it.prefix).collect(),
            database,
        };
        let entry = match patiently(|| client.get(STATE_KEY)).await {
            Err(Error::Database(error)) if error.code() == Some("forbidden") => None,
            entry => entry?,
        };
        // An earlier release writes a mirror without a claim. A restore may have brought the state of another database.
        if let Some(entry) = entry.filter(|it| scope.is_own_state(&it.value))
            && let Some(state) = MirrorState::parse(&entry.value).filter(|it| it.claim().is_none())
        {
            if prefix.starts_with(state.prefix()) {
                let what = format!("the keys of {prefix:?} are a mirror of another database");
                let hint = "repair that database, or switch over with `trandb mirror promote`";
                return Err(Failure::refused(Refusal::WrongFlag, what).with_hint(hint));
            }
            scope.mirrored.push(state.prefix().to_owned());
        }
        scope
            .mirrored
            .retain(|it| it != prefix && it.starts_with(prefix));
        Ok(scope)
    }

    /// Whether the `state` of a mirror names this database as its target. A backup with that state then has this
    /// database's own keys too.
    fn is_own_state(&self, state: &[u8]) -> bool {
        let state: serde_json::Value = serde_json::from_slice(state).unwrap_or_default();
        self.database
            .as_ref()
            .is_some_and(|own| state["target"]["id"] == *own)
    }

    /// Whether the scope has all keys that begin with `text`, apart from mirrored parts below it.
    fn covers(&self, text: &str) -> bool {
        text.starts_with(self.prefix) && !self.mirrored.iter().any(|it| text.starts_with(it))
    }

    fn contains(&self, key: &Key) -> bool {
        self.covers(key.as_str()) && !is_bookkeeping(key)
    }
}

impl Differences {
    /// Counts `age` against each saved time to live. A key that has expired by then is one that the backup lacks.
    fn age_by(&mut self, age: Duration) {
        for writes in [&mut self.missing, &mut self.changed] {
            for (write, version) in mem::take(writes) {
                let key = write.key().clone();
                match aged(&write, age) {
                    Some(write) => writes.push((write, version)),
                    None if version.is_none() => self.expired += 1,
                    None => self.surplus.push((Mutation::Delete { key }, version)),
                }
            }
        }
    }

    /// Drops the writes to changed and added keys, unless the `options` allow them. Returns their number.
    fn keep_newer(&mut self, options: &Restore, taken_at: &str) -> Result<u64, Failure> {
        let (changed, added) = (count(&self.changed), count(&self.surplus));
        if options.if_absent {
            (self.changed, self.surplus, self.freed_bytes) = Default::default();
            return Ok(changed + added);
        }
        let newer = self.changed.first().or(self.surplus.first());
        let Some((example, _)) = newer.filter(|_| !options.replace) else {
            return Ok(0);
        };
        let ([changed, added], key) = ([changed, added].map(format_key_count), example.key());
        let what = format!(
            "since {taken_at} the prefix has {changed} changed and {added} added, such as {key:?}. Nothing is written"
        );
        Err(Failure::new(Exit::Conflict, what).with_hint(
            "--if-absent keeps them and writes only the missing keys; --replace undoes them; either with --dry-run \
             lists its writes",
        ))
    }

    /// Lists the writes, unless the database would refuse them.
    async fn rehearse(&self, context: &Context) -> Result<(), Failure> {
        let actions = [
            ("delete", &self.surplus),
            ("replace", &self.changed),
            ("create", &self.missing),
        ];
        let writes = || actions.iter().flat_map(|(_, all)| *all).map(|(it, _)| it);
        let refuses = |claim: &Claim| writes().any(|it| claim.covers(it.key()));
        let added = writes().filter_map(|it| Some(memory_bytes(it.key(), it.value()?.len())));
        let growth = added.sum::<u64>().saturating_sub(self.freed_bytes);
        rehearsal::check(&context.client, refuses, growth).await?;
        for (action, writes) in actions {
            list(action, writes.iter().map(|(it, _)| it.key()), context.json)?;
        }
        Ok(())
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

/// Reads the keys of `scope`, and tells whether the backup has any key of its prefix.
/// Fails if the backup may lack keys that the repair would then treat as new.
async fn read(
    origin: &mut Reading,
    scope: &Scope<'_>,
    options: &Restore,
) -> Result<(Saved, bool), Failure> {
    let (mut saved, mut state, mut defect, mut has_keys) = (Saved::new(), None, None, false);
    while let Some(block) = origin.next_block()? {
        has_keys |= has_prefix(&block, scope.prefix);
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
        if !options.if_absent && !is_within && !scope.is_own_state(state.as_bytes()) {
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
    if let Some(defect) = defect.filter(|_| options.replace) {
        return Err(
            Failure::refused(Refusal::IncompleteBackup, defect.to_string())
                .with_hint("--replace would delete them; --if-absent writes what the backup has"),
        );
    }
    Ok((saved, has_keys))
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
    let (mut keys, mut rest) = (BTreeSet::new(), None);
    if !ttls.is_empty() {
        let list = client.list(prefix).consistent(false);
        rest = Some(list.session_ttl().limit(LIST_LIMIT_MAX));
    }
    while let Some(list) = rest {
        let page = patiently(|| list.page()).await?;
        for listed in page.keys {
            let is_shortened = |own: &Option<Ttl>| {
                let shown = listed.ttl.map(Duration::from);
                shown.is_some_and(|shown| {
                    own.is_none_or(|own| shown + TTL_ERROR < Duration::from(own))
                })
            };
            if ttls.get(&listed.key).is_some_and(is_shortened) {
                keys.insert(listed.key);
            }
        }
        rest = page.next.map(|next| list.after(next));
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
    let (mut found, mut retimed) = (Differences::default(), Vec::new());
    let mut rest = Some(client.list(scope.prefix).limit(RANGE_KEYS_MAX));
    while let Some(list) = rest {
        let page = patiently(|| list.values()).await?;
        for entry in page.values.into_iter().filter(|it| scope.contains(&it.key)) {
            let (key, present, version) = (entry.key.clone(), entry.value(), Some(entry.version));
            let bytes = memory_bytes(&key, present.len());
            match saved.remove(&key) {
                Some((value, ttl)) if present != value.as_bytes() => {
                    found
                        .changed
                        .push((Mutation::put(key, value, ttl), version));
                    found.freed_bytes += bytes;
                }
                Some((_, ttl)) if has_only_aged(ttl, entry.ttl, age) => found.equal += 1,
                Some((_, ttl)) => retimed.push((key, entry.ttl, ttl, version)),
                None => {
                    found.surplus.push((Mutation::Delete { key }, version));
                    found.freed_bytes += bytes;
                }
            }
        }
        rest = page.next.map(|next| list.after(next));
    }
    // A backup stores a session's key with a time to live. In the database that key lives as long as its session, and
    // the repair must not change that.
    let with_saved_ttl = retimed.iter().filter(|(_, _, saved, _)| saved.is_some());
    let own_ttls: BTreeMap<_, _> = with_saved_ttl
        .map(|(key, own, ..)| (key.clone(), *own))
        .collect();
    let of_sessions = keys_of_sessions(client, scope.prefix, &own_ttls).await?;
    for (key, _, ttl, version) in retimed {
        if of_sessions.contains(&key) {
            found.equal += 1;
        } else {
            found.changed.push((Mutation::SetTtl { key, ttl }, version));
        }
    }
    let missing = saved
        .into_iter()
        .map(|(key, (value, ttl))| (Mutation::put(key, value, ttl), None));
    found.missing = missing.collect();
    Ok(found)
}

/// Shortens the time to live of `write` by `age`. Returns `None` if that time has run out.
fn aged(write: &Mutation, age: Duration) -> Option<Mutation> {
    let Some(saved) = write.ttl() else {
        return Some(write.clone());
    };
    let (key, ttl) = (write.key().clone(), Some(saved.left_after(age)?));
    Some(match write.value() {
        Some(value) => Mutation::put(key, value.clone(), ttl),
        None => Mutation::SetTtl { key, ttl },
    })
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
        let predicates = Predicates::default();
        let error = match patiently(|| client.commit_under_new_id(&operations, &predicates)).await {
            Err(Error::Database(error)) => error,
            committed => return Ok(committed.map(drop)?),
        };
        let before = skipped.len();
        skipped.extend(error.failed_checks().iter().map(|it| it.key.clone()));
        if skipped.len() == before {
            return Err(error.into());
        }
    }
}

impl Report {
    fn describe(&self) -> String {
        let verb = if self.dry_run {
            "dry run: would restore"
        } else {
            "restored"
        };
        let kept = (self.kept > 0).then(|| format!(", {} newer ones kept", self.kept));
        let expired = (self.expired > 0).then(|| format!(", {} expired since", self.expired));
        let (created, expired) = (format_key_count(self.created), expired.unwrap_or_default());
        let kept = kept.unwrap_or_default();
        format!(
            "{verb} the prefix as of {}: {created} created, {} replaced, {} deleted, {} unchanged{kept}{expired}",
            self.taken_at, self.replaced, self.deleted, self.unchanged
        )
    }
}
