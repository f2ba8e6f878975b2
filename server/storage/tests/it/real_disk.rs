//! The disk of the operating system, with the journal's own threads.

use std::{
    fs, io,
    os::unix::fs::{FileExt, MetadataExt},
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::time::timeout;
use trandb_storage::{
    DataDir, Fsync, Journal, JournalOptions, OpenError, Record, ReplayStep, SnapshotWriter,
    StreamId,
};

fn options(fsync: Fsync) -> JournalOptions {
    JournalOptions {
        fsync,
        segment_bytes: 64 << 10,
        ..JournalOptions::default()
    }
}

fn replace_by_copy(path: &Path) -> io::Result<()> {
    let copy = path.with_extension("copy");
    fs::copy(path, &copy)?;
    fs::rename(copy, path)
}

#[tokio::test]
async fn removed_or_replaced_files_fail_the_journal() {
    let changes: [fn(&Path) -> io::Result<()>; 10] = [
        |path| fs::remove_dir_all(path),
        |path| fs::remove_file(path.join("log/00000001.segment")),
        |path| fs::remove_file(path.join("snapshots/1-0.snapshot")),
        |path| fs::remove_dir_all(path.join("log")),
        |path| fs::remove_dir_all(path.join("snapshots")),
        |path| fs::remove_file(path.join("LOCK")),
        |path| fs::remove_file(path.join("FORMAT")),
        |path| replace_by_copy(&path.join("LOCK")),
        |path| replace_by_copy(&path.join("log/00000001.segment")),
        |path| replace_by_copy(&path.join("log/00000002.segment")),
    ];
    let journals = changes.map(|change| {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let directory = DataDir::open(folder.path()).expect("a new directory");
        let (journal, _) =
            Journal::open(&directory, options(Fsync::Always)).expect("a new journal");
        let snapshot = journal.begin_snapshot(StreamId(1), journal.end());
        snapshot.and_then(SnapshotWriter::finish).expect("space");
        // The allocator creates no file during the change.
        while journal.stats().log_bytes == journal.options().segment_bytes {
            std::thread::yield_now();
        }
        change(folder.path()).expect("own files");
        (journal, folder)
    });
    for (journal, _folder) in journals {
        let failure = timeout(Duration::from_mins(1), journal.failed()).await;
        assert!(failure.expect("the change is noticed").is_gone());
        let position = journal.append(StreamId(1), b"late");
        assert!(journal.wait_durable(position).await.is_err());
    }
}

#[tokio::test]
async fn concurrent_records_are_found_after_a_restart() {
    for fsync in [Fsync::Always, Fsync::EverySecond, Fsync::Never] {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("new/data");
        let directory = DataDir::open(&path).expect("a new directory");
        let (journal, _) = Journal::open(&directory, options(fsync)).expect("a new journal");
        let journal = Arc::new(journal);
        let tasks = (0..8u64).map(|stream| {
            let journal = Arc::clone(&journal);
            tokio::spawn(async move {
                for number in 0..50u64 {
                    // Four times as large as a segment, in all.
                    let record = [number.to_le_bytes(); 80].concat();
                    let position = journal.append(StreamId(stream), &record);
                    journal
                        .wait_durable(position)
                        .await
                        .expect("a working disk");
                }
            })
        });
        for task in tasks.collect::<Vec<_>>() {
            task.await.expect("no panic");
        }
        journal.close().await.expect("a working disk");
        drop((journal, directory));

        let directory = DataDir::open(&path).expect("an existing directory");
        let (_journal, mut replay) = Journal::open(&directory, options(fsync)).expect("no damage");
        let mut next = [0u64; 8];
        while let Some(ReplayStep::Record(Record { stream, bytes, .. })) =
            replay.next_step().expect("no damage")
        {
            let next = &mut next[usize::try_from(stream.0).expect("small")];
            assert_eq!(bytes, [next.to_le_bytes(); 80].concat());
            *next += 1;
        }
        assert_eq!(next, [50; 8], "{fsync:?}");
    }
}

#[tokio::test]
async fn reservation_waits_for_segments() {
    const BYTES: usize = 1 << 20;
    let folder = tempfile::tempdir().expect("a temporary folder");
    let directory = DataDir::open(folder.path()).expect("an empty folder");
    let (journal, _) = Journal::open(&directory, options(Fsync::Always)).expect("a new journal");
    assert!(journal.try_reserve(BYTES, 0).is_none());
    let space = journal.reserve(BYTES, 0).await.expect("space");
    assert!(journal.stats().log_bytes > BYTES as u64);
    drop(space);
    assert!(journal.try_reserve(BYTES, 0).is_some());
}

#[test]
fn unusable_directories_are_explained() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().display().to_string();
    let message = |path: &str| match DataDir::open(path) {
        Ok(_) => panic!("{path} was opened"),
        Err(error) => error.to_string(),
    };

    let held = DataDir::open(&path).expect("an empty folder");
    let process = std::process::id();
    assert_eq!(
        message(&path),
        format!(
            "{path} is in use by process {process}: stop that process, or choose another --data-dir"
        )
    );
    held.set_property("shards", "64").expect("a working disk");
    drop(held);
    let reopened = DataDir::open(&path).expect("it is free again");
    assert_eq!(reopened.property("shards").as_deref(), Some("64"));
    drop(reopened);

    let file = format!("{path}/FORMAT");
    assert_eq!(
        fs::read_to_string(&file).expect("text"),
        "trandb data 1\nchecksum=5a3a04928aec5bec\nshards 64\n"
    );
    fs::write(&file, "trandb data 2\n").expect("a working disk");
    assert!(matches!(
        DataDir::open(&path),
        Err(OpenError::NewerFormat {
            found: 2,
            known: 1,
            ..
        })
    ));
    assert_eq!(
        message(&file),
        format!("{file} is not a directory: choose an empty or new directory")
    );

    let foreign = folder.path().join("foreign");
    fs::create_dir(&foreign).expect("a working disk");
    fs::write(foreign.join("photo"), "").expect("a working disk");
    let foreign = foreign.display().to_string();
    assert_eq!(
        message(&foreign),
        format!(
            "{foreign} is not empty and holds no data of TranDB (it contains photo): choose an \
             empty or new directory"
        )
    );
}

/// Compares 64 concurrent writers with a loop of `fdatasync` on the same disk. Choose the disk with
/// `TMPDIR`.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "measures: cargo test --release -p trandb-storage --test it -- --ignored --nocapture"]
async fn measure_group_commit() {
    const DURATION: Duration = Duration::from_secs(3);
    let folder = tempfile::tempdir().expect("a temporary folder");

    let path = folder.path().join("alone");
    fs::write(&path, vec![0; 16 << 20]).expect("a working disk");
    let file = fs::File::options()
        .write(true)
        .open(&path)
        .expect("it exists");
    file.sync_all().expect("a working disk");
    let begin = Instant::now();
    let mut syncs = 0u32;
    while begin.elapsed() < DURATION {
        let offset = u64::from(syncs) * 128 % (16 << 20);
        file.write_all_at(&[1; 128], offset)
            .expect("a working disk");
        file.sync_data().expect("a working disk");
        syncs += 1;
    }
    println!(
        "fdatasync alone: {:.0}/s",
        f64::from(syncs) / begin.elapsed().as_secs_f64()
    );

    for fsync in [Fsync::Always, Fsync::EverySecond, Fsync::Never] {
        let directory = DataDir::open(folder.path().join(format!("{fsync:?}")));
        let directory = directory.expect("a new directory");
        let options = JournalOptions {
            fsync,
            ..JournalOptions::default()
        };
        let (journal, replay) = Journal::open(&directory, options).expect("a new journal");
        drop(replay);
        let journal = Arc::new(journal);
        let begin = Instant::now();
        let tasks = (0..64).map(|stream| {
            let journal = Arc::clone(&journal);
            tokio::spawn(async move {
                let mut records = 0u32;
                while begin.elapsed() < DURATION {
                    let position = {
                        let _space = journal.reserve(100, 0).await.expect("space");
                        journal.append(StreamId(stream), &[1; 100])
                    };
                    journal
                        .wait_durable(position)
                        .await
                        .expect("a working disk");
                    if records.is_multiple_of(64) {
                        journal.release(StreamId(stream), position);
                        tokio::task::yield_now().await;
                    }
                    records += 1;
                }
                records
            })
        });
        let mut records = 0;
        for task in tasks.collect::<Vec<_>>() {
            records += task.await.expect("no panic");
        }
        let seconds = begin.elapsed().as_secs_f64();
        let syncs = journal.stats().syncs;
        println!(
            "{fsync:?}: {:.0} records/s in {syncs} syncs",
            f64::from(records) / seconds
        );
        journal.close().await.expect("a working disk");
    }
}

#[test]
fn checkpoint_shares_a_snapshot_and_outlasts_it() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let directory = DataDir::open(folder.path()).expect("a new directory");
    let (journal, _) = Journal::open(&directory, options(Fsync::Always)).expect("a new journal");
    let take_snapshot = || {
        let snapshot = journal.begin_snapshot(StreamId(1), journal.end());
        snapshot.and_then(SnapshotWriter::finish).expect("space");
    };
    take_snapshot();
    let checkpoint = journal.begin_checkpoint().expect("no fault");
    let kept = Path::new(&checkpoint.write().expect("space")).join("snapshots/1-0.snapshot");
    let (content, names) = (fs::read(&kept).expect("kept"), || {
        fs::metadata(&kept).expect("kept").nlink()
    });
    assert_eq!(names(), 2);

    journal.append(StreamId(1), b"record");
    take_snapshot();
    assert_eq!((fs::read(&kept).expect("kept"), names()), (content, 1));
}
