//! The schedule of regular backups, in paused time. The names of the files follow the real wall clock.

use std::{
    fs,
    num::NonZeroUsize,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use tempfile::TempDir;
use tokio::{task::JoinHandle, time::sleep};
use trandb_common::Key;
use trandb_database::regular_backups::{BackupDirectory, BackupSchedule, BackupTask};
use trandb_engine::ShardId;

use super::harness::{Harness, keys};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const EVERY: Duration = Duration::from_hours(1);
/// No shard has this number.
const NO_SHARD: ShardId = ShardId(u16::MAX);

/// A database with a backup directory.
struct Fixture {
    harness: Harness,
    folder: TempDir,
}

impl Fixture {
    /// The directory has `old` backups of the year 2001.
    fn empty(old: u8) -> Self {
        let fixture = Self {
            harness: Harness::new(),
            folder: tempfile::tempdir().expect("a folder"),
        };
        fs::create_dir(fixture.path()).expect("own files");
        for day in 1..=old {
            let name = format!("trandb-2001-01-{day:02}T00.00.00Z.backup");
            fs::write(fixture.path().join(name), "").expect("own files");
        }
        fixture
    }

    async fn filled(old: u8) -> Self {
        let fixture = Self::empty(old);
        for key in keys() {
            fixture.harness.put(&key, "value").await;
        }
        fixture
    }

    fn path(&self) -> PathBuf {
        self.folder.path().join("backups")
    }

    fn backups(&self) -> Vec<SystemTime> {
        BackupDirectory::new(&self.path()).list().expect("readable")
    }

    fn prepare(&self, directory: &Path, keep: usize) -> anyhow::Result<BackupTask> {
        let schedule = BackupSchedule {
            directory: directory.to_owned(),
            every: EVERY,
            keep: NonZeroUsize::new(keep).expect("not 0"),
        };
        BackupTask::prepare(schedule, &self.harness.0)
    }

    /// Starts the schedule, and lets it look at the directory.
    async fn start(&self, keep: usize) -> JoinHandle<()> {
        let task = self.prepare(&self.path(), keep).expect("a free directory");
        let database = Arc::clone(&self.harness.0);
        let running = tokio::spawn(async move { task.run(&database).await });
        sleep(SECOND).await;
        running
    }
}

#[tokio::test(start_paused = true)]
async fn backups_follow_the_interval_across_restarts() {
    let fixture = Fixture::filled(0).await;
    let first = fixture.start(9).await;
    first.abort();
    first.await.expect_err("cancelled");
    fixture.start(9).await;
    // The margin allows for the real time that the test takes.
    sleep(EVERY * 3 / 4).await;
    for expected in 1..=3 {
        assert_eq!(fixture.backups().len(), expected);
        sleep(EVERY / 3).await;
        assert_eq!(fixture.backups().len(), expected + 1);
        sleep(EVERY * 2 / 3).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_oldest_backups_are_deleted() {
    for keep in 1..=6 {
        let fixture = Fixture::filled(4).await;
        let old = fixture.backups();
        fixture.start(keep).await;
        let found = fixture.backups();
        let (new, kept) = found.split_last().expect("a backup");
        assert!(*new > old[3]);
        assert_eq!(kept, &old[5_usize.saturating_sub(keep)..], "{keep}");
    }
}

/// Each process writes one backup, and keeps only the latest one otherwise.
#[tokio::test(start_paused = true)]
async fn last_backup_before_each_possible_loss_stays() {
    let (mut fixture, mut kept) = (Fixture::empty(0), 0);
    // The id of the database, its runs, the source of its mirror, and whether data may be lost since the last process.
    let story = [
        (1, vec![10], "", true),
        (1, vec![11, 10], "", false),
        (1, vec![12, 10], "", true),
        (2, vec![13], "", true),
        (2, vec![14, 13], "a", true),
        (2, vec![15, 14, 13], "a", false),
        (2, vec![16, 15, 14, 13], "b", true),
    ];
    for (day, (id, runs, source, may_have_lost)) in (1..).zip(story) {
        fixture.harness = Harness::new().with_identity(id, runs);
        fixture.harness.put(&keys()[0], "value").await;
        if !source.is_empty() {
            let state = format!(r#"{{"key_prefix":"","cursor":"any","source":"{source}"}}"#);
            let key = Key::new("trandb/mirror").expect("legal");
            fixture.harness.put(&key, &state).await;
        }
        let running = fixture.start(1).await;
        running.abort();
        running.await.expect_err("cancelled");
        kept += usize::from(may_have_lost);
        assert_eq!(fixture.backups().len(), kept, "process {day}");
        // An old name makes the next backup due.
        let files = fs::read_dir(fixture.path()).expect("a folder").flatten();
        let newest = files.map(|it| it.path()).max().expect("a backup");
        let old = format!("trandb-2001-01-{day:02}T00.00.00Z.backup");
        fs::rename(newest, fixture.path().join(old)).expect("own files");
    }
}

#[tokio::test(start_paused = true)]
async fn empty_database_displaces_no_backup_and_gets_one_within_a_minute_of_its_first_key() {
    let fixture = Fixture::empty(3);
    let old = fixture.backups();
    fixture.start(1).await;
    sleep(5 * MINUTE).await;
    assert_eq!(fixture.backups(), old);
    fixture.harness.put(&keys()[2], "").await;
    sleep(MINUTE).await;
    assert!(matches!(fixture.backups()[..], [new] if new > old[2]));
}

#[tokio::test(start_paused = true)]
async fn unfinished_copy_displaces_no_backup() {
    let mirror = |fields| ("trandb/mirror", format!(r#"{{"key_prefix":"",{fields}}}"#));
    for ((key, record), is_whole) in [
        (("trandb/restore", "{}".to_owned()), false),
        (
            ("trandb/mirror", r#"{"promoted_prefix":""}"#.to_owned()),
            true,
        ),
        (mirror(r#""cursor":"any""#), true),
        (mirror(r#""cursor":null"#), false),
        (mirror(r#""cursor":"any","partial_until":1"#), false),
        (
            mirror(r#""cursor":"any","is_source_incomplete":true"#),
            false,
        ),
        (
            mirror(r#""cursor":"any","is_source_being_restored":true"#),
            false,
        ),
    ] {
        let (fixture, key) = (Fixture::filled(1).await, Key::new(key).expect("legal"));
        let old = fixture.backups();
        fixture.harness.put(&key, &record).await;
        fixture.start(1).await;
        assert_eq!(fixture.backups() != old, is_whole, "{key} {record}");
    }
}

#[tokio::test(start_paused = true)]
async fn failed_backup_changes_nothing_and_is_repeated_within_a_minute() {
    let fixture = Fixture::filled(3).await;
    let old = fixture.backups();
    fixture.harness.faults().make_unavailable(ShardId(2));
    fixture.start(1).await;
    sleep(5 * MINUTE).await;
    assert_eq!(fixture.backups(), old);
    assert!(!fixture.path().join(".trandb-backup.partial").exists());

    fixture.harness.faults().make_unavailable(NO_SHARD);
    sleep(MINUTE).await;
    assert!(matches!(fixture.backups()[..], [new] if new > old[2]));
}

#[tokio::test(start_paused = true)]
async fn removed_directory_gets_a_backup_within_a_minute() {
    let fixture = Fixture::filled(0).await;
    fixture.start(1).await;
    fs::remove_dir_all(fixture.path()).expect("own files");
    sleep(MINUTE).await;
    assert_eq!(fixture.backups().len(), 1);
    let stranger = Fixture::empty(0).prepare(&fixture.path(), 1);
    assert!(stranger.is_err(), "the new directory is claimed too");
}

#[tokio::test(start_paused = true)]
async fn directory_that_another_server_has_taken_is_left_alone() {
    let fixture = Fixture::filled(0).await;
    let task = fixture.prepare(&fixture.path(), 1).expect("free");
    let (status, database) = (task.status(), Arc::clone(&fixture.harness.0));
    tokio::spawn(async move { task.run(&database).await });
    sleep(MINUTE / 2).await;
    assert!(status.latest_timestamp() > 0);
    fs::remove_dir_all(fixture.path()).expect("own files");
    let stranger = Fixture::filled(0).await;
    let theirs = stranger.prepare(&fixture.path(), 1).expect("free");
    // The stranger ends between two of its looks at the directory.
    let _ = tokio::time::timeout(MINUTE * 5 / 4, theirs.run(&stranger.harness.0)).await;
    assert_eq!(status.latest_timestamp(), 0, "the backup is not ours");
    fs::remove_dir_all(fixture.path()).expect("own files");
    sleep(2 * MINUTE).await;
    assert_eq!(fixture.backups(), []);
}

#[tokio::test(start_paused = true)]
async fn leftover_of_a_crash_is_no_part_of_the_next_backup() {
    let fixture = Fixture::filled(0).await;
    let task = fixture.prepare(&fixture.path(), 1).expect("free");
    fs::write(fixture.path().join(".trandb-backup.partial"), [7; 9_000]).expect("own files");
    let _ = tokio::time::timeout(SECOND, task.run(&fixture.harness.0)).await;
    assert_eq!(fixture.backups().len(), 1);
    for file in fs::read_dir(fixture.path()).expect("a folder") {
        let metadata = file.and_then(|file| file.metadata()).expect("a file");
        assert!(metadata.len() < 1_000);
    }
}

#[test]
fn only_a_missing_directory_counts_as_empty() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("backups");
    let directory = BackupDirectory::new(&path);
    assert_eq!(directory.list().expect("no error"), []);
    fs::write(&path, "").expect("own files");
    directory.list().expect_err("not a directory");
}
