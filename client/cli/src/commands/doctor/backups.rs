//! Checks of the copies of the data: the last backup, and the claims of mirrors and restores.

use std::time::Duration;

use indicatif::HumanDuration;
use trandb_archive::Time;
use trandb_backup::RESTORE_KEY;
use trandb_client::claim::{Claim, ClaimPurpose};

use super::{
    finding::{Check, Report},
    last_backup::LastBackup,
    survey::Survey,
};

// The status page and the alert rules have the same thresholds.
/// A backup is overdue after twice its interval and this time.
const OVERDUE_MARGIN: Duration = Duration::from_mins(10);
/// A time that lies further in the future comes from a wrong clock, and proves no backup.
const AHEAD_MAX: Duration = Duration::from_mins(1);

const RESTORE_CLAIMED: Check = Check::problem(
    "restore_unfinished",
    "Let `trandb restore` finish, or run it again. To give it up: `trandb claim end ID`.",
);
const RESTORE_KEY_LEFT: Check = Check::problem(
    "restore_unfinished",
    "Let `trandb restore` finish, or run it again. To accept the keys as they are: `trandb delete trandb/restore`.",
);
const RESTORE_MIRRORED: Check = Check::problem(
    "restore_unfinished",
    "This database is a mirror, and has the key from its source. Run `trandb doctor` there.",
);
const NO_BACKUP_DIR: Check = Check::warning(
    "no_backup",
    "Set --backup-dir. If you run `trandb backup` instead, check its files yourself: no server knows of them.",
);
const NO_BACKUP_YET: Check = Check::warning(
    "no_backup",
    "The first backup begins within a minute of the first key. If it fails, the node's log names the cause.",
);
const BACKUP_OVERDUE: Check = Check::warning(
    "backup_overdue",
    "The log of the node with --backup-dir names the cause.",
);

pub(super) fn check(survey: &Survey, report: &mut Report) {
    restores(survey, report);
    report.last_backup = last_backup(survey);
    let metrics = || survey.nodes.iter().map(|node| &node.metrics);
    let mut shards = metrics().flat_map(|metrics| metrics.samples("shard_keys"));
    if shards.all(|(_, keys)| keys == 0) {
        return;
    }
    let intervals = metrics().filter_map(|metrics| metrics.get("backup_interval_seconds"));
    let interval = intervals.filter(|seconds| *seconds > 0).min();
    let age = report.last_backup.as_ref().map(|last| last.age_seconds);
    let missing = "the database has keys, and no examined node knows of a backup";
    match (
        age.map(Duration::from_secs),
        interval.map(Duration::from_secs),
    ) {
        (None, None) => report.add(NO_BACKUP_DIR, missing),
        (None, Some(_)) => report.add(NO_BACKUP_YET, missing),
        (Some(age), Some(interval)) if age.saturating_sub(OVERDUE_MARGIN) / 2 > interval => {
            let (age, interval) = (HumanDuration(age), humantime::format_duration(interval));
            let detail = format!("the last backup is {age} old, and --backup-every is {interval}");
            report.add(BACKUP_OVERDUE, detail);
        }
        (Some(_), _) => {}
    }
}

/// Shows the claims, and reports each unfinished restore. A finding names no prefix, since the bundle has no keys.
fn restores(survey: &Survey, report: &mut Report) {
    const EFFECT: &str = "keys may be missing, and the servers write no regular backups";
    match &survey.claims {
        Ok(claims) => report.claims.clone_from(claims),
        Err(cause) => report.unchecked.push(format!("the claims: {cause}")),
    }
    let claims = survey.claims.as_deref().unwrap_or_default();
    let is_restore = |claim: &Claim| claim.purpose == ClaimPurpose::Restore;
    for Claim { id, .. } in claims.iter().filter(|claim| is_restore(claim)) {
        let detail = format!("the restore with the claim {id} is not finished: {EFFECT}");
        report.add(RESTORE_CLAIMED, detail);
    }
    match &survey.has_restore_key {
        Ok(true) if !claims.iter().any(is_restore) => {
            let is_mirrored = |claim: &Claim| RESTORE_KEY.starts_with(&claim.prefix);
            let check = if claims.iter().any(is_mirrored) {
                RESTORE_MIRRORED
            } else {
                RESTORE_KEY_LEFT
            };
            let detail = format!("the key {RESTORE_KEY} marks an unfinished restore: {EFFECT}");
            report.add(check, detail);
        }
        Ok(_) => {}
        Err(cause) => report
            .unchecked
            .push(format!("the key {RESTORE_KEY}: {cause}")),
    }
}

/// Returns the latest backup of all nodes. Each backup holds all shards.
fn last_backup(survey: &Survey) -> Option<LastBackup> {
    const METRICS: [(&str, &str); 2] = [
        ("regular", "backup_last_success_timestamp_seconds"),
        ("continuous", "backup_followed_timestamp_seconds"),
    ];
    let now = Time(survey.time_ms);
    let backups = survey.nodes.iter().flat_map(|node| {
        METRICS.into_iter().filter_map(move |(kind, metric)| {
            let seconds = node.metrics.get(metric).filter(|seconds| *seconds > 0)?;
            let time = Time(seconds.saturating_mul(1000));
            (time.since(now) <= AHEAD_MAX).then(|| LastBackup {
                time,
                age_seconds: now.since(time).as_secs(),
                kind,
                node: node.name.clone(),
            })
        })
    });
    backups.max_by_key(|backup| backup.time)
}
