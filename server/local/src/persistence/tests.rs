//! Shards on a simulated disk that crashes.

use std::{assert_matches, num::NonZeroU16, sync::Arc};

use fastrand::Rng;
use tokio::task::yield_now;
use tokio_test::{assert_pending, assert_ready, task::spawn};
use trandb_common::{Key, TransactionId, Ttl, Value, Version};
use trandb_database::{
    Database, Error, Shards as _,
    shards::ShardError,
    sync::Instant,
    transactions::{self, TransactionContext, TransactionSpec},
};
use trandb_engine::{
    AttemptId, Backup, BackupStep, Check, Command, Commit, Condition, Decision, Digest, Finalize,
    FinalizedPart, Forget, ListQuery, LogTime, Mutation, PartVersions, Prepare, Query, QueryReply,
    ReadReply, Reply, Resolve, ResolveScope, SessionCommand, SessionStep, Shard, ShardId,
    TimedWrite, TransactionOps, ValidTransaction, ViewCommand, ViewRead, ViewStep, route,
};
use trandb_storage::{
    DataDir, Fsync, Journal, JournalDriver, JournalOptions, Position, StreamId, disk::SimulatedDisk,
};

use self::commands::random_command;
use super::{OpenedShards, SnapshotTask, open_directory};
use crate::{LocalShards, MemoryBudget};

mod clock_steps;
mod commands;
mod limits;

const SHARDS: NonZeroU16 = NonZeroU16::new(2).expect("not 0");
const EPOCH: u64 = 1;
const OUTCOME_BYTES: u64 = 100_000;

/// A server on a simulated disk.
struct Server {
    shards: LocalShards,
    snapshots: SnapshotTask,
    journal: Arc<Journal>,
}

impl Server {
    fn open(disk: &SimulatedDisk, fsync: Fsync) -> anyhow::Result<Self> {
        Self::open_with_epoch(disk, fsync, EPOCH)
    }

    fn open_with_epoch(disk: &SimulatedDisk, fsync: Fsync, epoch: u64) -> anyhow::Result<Self> {
        open_shards(disk, fsync, epoch).map(Self::new)
    }

    fn new(opened: OpenedShards) -> Self {
        let journal = Arc::clone(opened.log().journal());
        let memory = Arc::new(MemoryBudget::new(1 << 30));
        let (shards, snapshots) = LocalShards::with_log(opened, memory);
        Self {
            shards,
            snapshots,
            journal,
        }
    }

    fn start(disk: &SimulatedDisk, fsync: Fsync) -> Self {
        Self::open(disk, fsync).expect("a working disk")
    }

    fn sync(&self) {
        self.journal.step().expect("a working disk");
    }

    /// Runs a command whose caller does not wait for the reply.
    fn send(&self, shard: ShardId, command: &Command) {
        let mut sent = spawn(self.shards.execute(shard, command, Instant::now()));
        drop(sent.poll());
    }

    fn shard(&self, number: usize) -> Shard {
        let state = self.snapshots.slots[number].state.try_read();
        state.expect("not locked").shard.clone()
    }

    fn database(self) -> Database<LocalShards> {
        Database::new(self.shards, TransactionContext::new(EPOCH, 1))
    }
}

fn options(fsync: Fsync) -> JournalOptions {
    JournalOptions {
        fsync,
        segment_bytes: 16 * 1024,
        log_bytes: 32 * 1024,
        driver: JournalDriver::Owner,
    }
}

fn open_shards(disk: &SimulatedDisk, fsync: Fsync, epoch: u64) -> anyhow::Result<OpenedShards> {
    let directory = DataDir::on_disk(Arc::new(disk.clone()))?;
    open_directory(&directory, options(fsync), SHARDS, epoch, |_| OUTCOME_BYTES)
}

fn key(name: &str) -> Key {
    Key::new(name).expect("legal")
}

/// A key of the shard.
fn key_at(shard: u16, number: usize) -> Key {
    let mut keys = (0..).map(|n| key(&format!("k{n}")));
    let of_shard = |key: &Key| route(key, SHARDS) == ShardId(shard);
    keys.by_ref().filter(of_shard).nth(number).expect("endless")
}

fn value(text: &str) -> Value {
    Value::try_from(text).expect("legal")
}

fn put(key: &Key, text: &str) -> Command {
    Command::Put {
        key: key.clone(),
        value: value(text),
        condition: Condition::default(),
    }
}

/// Compares shards across restarts, which skip versions.
fn digest(mut shard: Shard) -> u64 {
    shard.skip_versions(u64::MAX);
    shard.digest()
}

/// The digests of each shard, with the positions of the log from which on they hold.
struct History {
    digests: Vec<Vec<(Position, u64)>>,
}

impl History {
    fn new(server: &Server, at: Position) -> Self {
        let digest = |number| vec![(at, digest(server.shard(number)))];
        Self {
            digests: (0..SHARDS.get().into()).map(digest).collect(),
        }
    }

    /// Returns the digests after all records up to `position`.
    fn at(&self, position: Position) -> Vec<u64> {
        let digests = self.digests.iter();
        let last = |digests: &Vec<(Position, u64)>| {
            let until = digests.partition_point(|(from, _)| *from <= position);
            digests[until - 1].1
        };
        digests.map(last).collect()
    }

    /// Asserts that the server has the state of one position, and not one before `durable`.
    fn assert_is_prefix(&self, server: &Server, durable: Position, about: &str) {
        let found = Self::new(server, durable).at(durable);
        let positions = self.digests.iter().flatten().map(|(position, _)| *position);
        let mut possible = positions.filter(|position| *position >= durable);
        let is_prefix =
            self.at(durable) == found || possible.any(|position| self.at(position) == found);
        assert!(
            is_prefix,
            "{about}: no prefix of the log, or a too short one"
        );
    }

    /// Records the state after a snapshot, which appends the shard's log time.
    fn add_clock(&mut self, server: &Server, shard: ShardId) {
        let number = usize::from(shard.0);
        let after = (server.journal.end(), digest(server.shard(number)));
        self.digests[number].push(after);
    }

    /// Runs a command, and records the state after each record that it appends.
    fn apply(&mut self, server: &Server, shard: ShardId, command: &Command) {
        let number = usize::from(shard.0);
        let (end, before) = (server.journal.end(), digest(server.shard(number)));
        server.send(shard, command);
        let after = server.journal.end();
        if after > end {
            let digests = &mut self.digests[number];
            // The log time alone, if it had a record of its own.
            digests.push((Position(after.0 - 1), before));
            digests.push((after, digest(server.shard(number))));
        }
    }
}

/// Any crash leaves all shards as they were after one command, and nothing durable is lost.
#[tokio::test]
async fn crash_leaves_one_moment_of_all_shards() {
    let (mut restarts, mut snapshots) = (0, 0);
    for seed in 0..40 {
        let mut rng = Rng::with_seed(seed);
        let disk = SimulatedDisk::new(seed);
        let mut now = LogTime(1);
        let mut last: Option<(History, Position)> = None;
        for life in 0..4 {
            let about = format!("seed {seed}, life {life}");
            disk.crash_at(disk.operations() + rng.u64(1..100));
            let Ok(server) = Server::open(&disk, Fsync::Always) else {
                disk.crash();
                continue;
            };
            restarts += 1;
            if let Some((history, durable)) = &last {
                history.assert_is_prefix(&server, *durable, &about);
            }
            let mut history = History::new(&server, Position::default());
            let mut durable = Position::default();
            for _ in 0..200 {
                now.0 += rng.u64(..5);
                let shard = ShardId(rng.u16(..SHARDS.get()));
                history.apply(&server, shard, &random_command(&mut rng, now));
                if rng.u8(..4) == 0 {
                    if server.journal.step().is_err() {
                        break;
                    }
                    durable = server.journal.durable();
                }
                if rng.u8(..50) == 0 {
                    let written = server.snapshots.write_snapshot(StreamId(shard.0.into()));
                    snapshots += u32::from(written.await.is_ok());
                    history.add_clock(&server, shard);
                }
            }
            last = Some((history, durable));
            drop(server);
            disk.crash();
        }
    }
    assert!(restarts > 80 && snapshots > 20, "{restarts} {snapshots}");
}

#[tokio::test]
async fn no_reply_shows_undurable_state() {
    let disk = SimulatedDisk::new(1);
    let server = Server::start(&disk, Fsync::Always);
    let (old, new, absent) = (key_at(0, 0), key_at(0, 1), key_at(0, 2));
    let shards = &server.shards;
    let deadline = Instant::now();
    let here = ShardId(0);
    server.send(here, &put(&old, "old"));
    server.sync();

    let written = put(&new, "new");
    assert_eq!(shards.try_execute(here, &written), None, "it has to wait");
    let mut write = spawn(shards.execute(here, &written, deadline));
    assert_pending!(write.poll());
    let create = Command::Put {
        key: new.clone(),
        value: value("other"),
        condition: Condition::absent(),
    };
    let mut refused = spawn(shards.execute(here, &create, deadline));
    assert_pending!(refused.poll());
    let mut read = spawn(shards.read(here, &new, deadline));
    assert_pending!(read.poll());
    assert_eq!(shards.try_read(here, &new), None);
    let mut read_absent = spawn(shards.read(here, &absent, deadline));
    assert_pending!(read_absent.poll());
    let query = ListQuery {
        prefix: String::new(),
        limit: 10,
        ..ListQuery::default()
    };
    let query = Query::List(query);
    let mut list = spawn(shards.query(here, &query, deadline));
    assert_pending!(list.poll());
    let found = shards.try_read(here, &old);
    assert_matches!(found, Some(ReadReply::Done(Some(_))));

    server.sync();
    yield_now().await;
    let written = assert_ready!(write.poll());
    let Ok(Reply::Written(version)) = written else {
        panic!("{written:?}");
    };
    let refused = assert_ready!(refused.poll());
    assert_eq!(refused, Ok(Reply::ConditionFailed(Some(version))));
    let read = assert_ready!(read.poll());
    assert_matches!(read, Ok(ReadReply::Done(Some(_))));
    let read = assert_ready!(read_absent.poll());
    assert_eq!(read, Ok(ReadReply::Done(None)));
    let listed = assert_ready!(list.poll());
    assert_matches!(&listed, Ok(QueryReply::List(keys)) if keys.len() == 2);
}

/// A read that waited for every write of its shard would wait all the time under load.
#[tokio::test]
async fn failed_condition_shows_no_undurable_delete() {
    let disk = SimulatedDisk::new(1);
    let server = Server::start(&disk, Fsync::Always);
    let (key, here) = (key_at(0, 0), ShardId(0));
    server.send(here, &put(&key, "old"));
    server.sync();
    let delete = Command::Delete {
        key: key.clone(),
        condition: Condition::default(),
    };
    server.send(here, &delete);

    let replace = Command::Put {
        key,
        value: value("new"),
        condition: Condition::version(Version {
            epoch: EPOCH,
            counter: 1,
        }),
    };
    let mut refused = spawn(server.shards.execute(here, &replace, Instant::now()));
    assert_pending!(refused.poll());
    server.sync();
    yield_now().await;
    let refused = assert_ready!(refused.poll());
    assert_eq!(refused, Ok(Reply::ConditionFailed(None)));
}

#[tokio::test]
async fn reads_of_durable_values_never_wait() {
    let disk = SimulatedDisk::new(1);
    let server = Server::start(&disk, Fsync::Always);
    let here = ShardId(0);
    for number in 0..20 {
        server.send(here, &put(&key_at(0, number), "value"));
        server.send(here, &put(&key_at(0, 30), "hot"));
        if let Some(older) = number.checked_sub(2) {
            let read = server.shards.try_read(here, &key_at(0, older));
            assert!(read.is_some(), "{number}");
        }
        server.sync();
        server.send(here, &put(&key_at(0, 30), "hot"));
    }
}

/// The vote of a transaction assigns its versions, so they can be older than durable ones.
#[tokio::test]
async fn reads_wait_for_finalized_writes() {
    let disk = SimulatedDisk::new(1);
    let server = Server::start(&disk, Fsync::Always);
    let here = ShardId(0);
    let (attempt, expires, now) = (AttemptId(1), LogTime(100), LogTime(1));
    let writes = vec![Mutation::Put {
        key: key_at(0, 0),
        value: value("of a transaction"),
    }];
    let prepare = Command::Prepare(Box::new(Prepare {
        transaction: TransactionId(1),
        attempt,
        home: ShardId(1),
        expires,
        now,
        part: Arc::new(TransactionOps {
            writes,
            ..TransactionOps::default()
        }),
    }));
    server.send(here, &prepare);
    for number in 1..4 {
        server.send(here, &put(&key_at(0, number), "value"));
        server.sync();
    }
    let finalize = Command::Finalize(Finalize {
        attempt,
        decision: Decision::Commit,
        expires,
        now,
    });
    server.send(here, &finalize);
    assert_eq!(server.shards.try_read(here, &key_at(0, 0)), None);
    server.sync();
    assert!(server.shards.try_read(here, &key_at(0, 0)).is_some());
}

fn transaction(keys: &[Key]) -> TransactionSpec {
    let write = |key: &Key| Mutation::Put {
        key: key.clone(),
        value: value("of a transaction"),
    };
    let operations = TransactionOps {
        writes: keys.iter().map(write).collect(),
        ..TransactionOps::default()
    };
    spec(Some(TransactionId(7)), operations)
}

fn spec(id: Option<TransactionId>, operations: TransactionOps) -> TransactionSpec {
    TransactionSpec {
        id,
        body: ValidTransaction::new(operations).expect("legal"),
        timeout: std::time::Duration::from_secs(5),
    }
}

/// All steps of a transaction share one sync.
#[tokio::test]
async fn transaction_over_shards_waits_once() {
    let disk = SimulatedDisk::new(1);
    let server = Server::start(&disk, Fsync::Always);
    let journal = Arc::clone(&server.journal);
    let database = server.database();
    let spec = transaction(&[key_at(0, 0), key_at(1, 0)]);
    let mut committed = spawn(database.transact(spec));
    assert_pending!(committed.poll());
    let mut status = spawn(database.transaction_status(TransactionId(7)));
    assert_pending!(status.poll());
    journal.step().expect("a working disk");
    yield_now().await;
    assert!(assert_ready!(committed.poll()).is_ok());
    assert!(assert_ready!(status.poll()).is_ok());
}

#[tokio::test]
async fn read_of_a_snapshot_shows_no_undurable_end() {
    let disk = SimulatedDisk::new(1);
    let server = Server::start(&disk, Fsync::Always);
    let (view, now, expires) = (AttemptId(1), LogTime(1), LogTime(1_000));
    let lock = ViewStep::LockWithAge {
        prefix: String::new(),
        since: now,
    };
    let ttl = Ttl::try_from(60_u64).expect("legal");
    let send = |step| {
        let command = ViewCommand {
            view,
            step,
            expires,
            now,
        };
        server.send(ShardId(0), &Command::View(Box::new(command)));
    };
    let query = Query::View(view, Box::new(ViewRead::Prefix));
    let read = || spawn(server.shards.query(ShardId(0), &query, Instant::now()));
    send(lock);
    send(ViewStep::Open(ttl));
    let open = assert_ready!(read().poll());
    assert_matches!(open, Ok(QueryReply::View(Ok(_))));

    send(ViewStep::End);
    let mut ended = read();
    assert_pending!(ended.poll());
    server.sync();
    yield_now().await;
    let ended = assert_ready!(ended.poll());
    assert_matches!(ended, Ok(QueryReply::View(Err(_))));
}

#[tokio::test]
async fn reads_cost_no_sync() {
    let disk = SimulatedDisk::new(1);
    let server = Server::start(&disk, Fsync::Always);
    let journal = Arc::clone(&server.journal);
    let database = server.database();
    let end = journal.end();
    let read = TransactionOps {
        reads: vec![key("a")],
        ..TransactionOps::default()
    };
    let read = assert_ready!(spawn(database.transact(spec(None, read))).poll());
    assert!(read.is_ok(), "{read:?}");
    assert_ready!(spawn(database.run_resolver_once()).poll());
    let mut absent = spawn(database.delete(key("a"), Condition::default()));
    assert_eq!(assert_ready!(absent.poll()), Ok(()));
    assert_eq!(journal.end(), end);
}

#[tokio::test]
async fn lost_versions_are_not_reused() {
    let disk = SimulatedDisk::new(1);
    let server = Server::start(&disk, Fsync::EverySecond);
    let shards = &server.shards;
    let name = key_at(0, 0);
    let lost = shards.try_execute(ShardId(0), &put(&name, "lost"));
    drop(server);
    disk.crash();
    let server = Server::start(&disk, Fsync::EverySecond);
    let shards = &server.shards;
    assert_eq!(
        shards.try_read(ShardId(0), &name),
        Some(ReadReply::Done(None))
    );
    let other = shards.try_execute(ShardId(0), &put(&name, "other"));
    assert_matches!(other, Some(Ok(Reply::Written(_))));
    assert_ne!(lost, other);
}

#[tokio::test]
async fn full_disk_refuses_writes_until_space_is_free() {
    let disk = SimulatedDisk::new(1);
    let server = Server::start(&disk, Fsync::Never);
    disk.set_free_bytes(0);
    let here = ShardId(0);
    let run = |command: &Command| {
        let mut reply = spawn(server.shards.execute(here, command, Instant::now()));
        assert_ready!(reply.poll())
    };
    let write = |number| run(&put(&key_at(0, number), ""));
    let mut written = 0;
    while write(written % 20).is_ok() {
        written += 1;
        assert!(written < 100_000, "the disk is full");
    }
    assert!(written > 20, "{written}");
    assert_eq!(write(0), Err(ShardError::DiskFull));
    server.sync();
    let end = server.journal.end();
    server.journal.sync_first_records().expect("reserved space");
    assert_eq!(server.journal.durable(), end);
    for number in 0..20 {
        let name = key_at(0, number);
        assert!(server.shards.try_read(here, &name).is_some());
        let delete = Command::Delete {
            key: name,
            condition: Condition::default(),
        };
        assert_eq!(run(&delete), Ok(Reply::Deleted));
    }
    let read = prepare(1, read_of(key_at(0, 0)));
    assert!(matches!(run(&read), Ok(Reply::VoteYes { .. })));
    disk.set_free_bytes(1 << 30);
    server.sync();
    assert!(matches!(write(1), Ok(Reply::Written(_))));
}

fn read_of(key: Key) -> TransactionOps {
    TransactionOps {
        reads: vec![key],
        ..TransactionOps::default()
    }
}

fn prepare(id: u128, part: TransactionOps) -> Command {
    Command::Prepare(Box::new(Prepare {
        transaction: TransactionId(id),
        attempt: AttemptId(id),
        home: ShardId(1),
        expires: LogTime(100),
        now: LogTime(1),
        part: Arc::new(part),
    }))
}

/// Under contention the log would hold the body of each attempt.
#[tokio::test]
async fn refused_transactions_are_not_logged() {
    let disk = SimulatedDisk::new(1);
    let server = Server::start(&disk, Fsync::Always);
    let here = ShardId(0);
    let write = |text: &str| TransactionOps {
        writes: vec![Mutation::Put {
            key: key_at(0, 0),
            value: value(text),
        }],
        ..TransactionOps::default()
    };
    server.send(here, &prepare(1, write("first")));
    server.sync();
    let end = server.journal.end();
    let reply = server
        .shards
        .try_execute(here, &prepare(2, write("second")));
    assert_matches!(reply, Some(Ok(Reply::Busy { .. })));
    let failing = TransactionOps {
        checks: vec![Check {
            key: key_at(0, 1),
            version: Some(Version {
                epoch: EPOCH,
                counter: 1,
            }),
        }],
        ..TransactionOps::default()
    };
    let reply = server
        .shards
        .try_execute(here, &prepare(3, failing.clone()));
    assert_matches!(reply, Some(Ok(Reply::VoteNo { .. })));
    assert_eq!(server.journal.end(), end);

    let journal = Arc::clone(&server.journal);
    let database = server.database();
    let failing = TransactionOps {
        writes: vec![Mutation::Delete { key: key_at(0, 1) }],
        ..failing
    };
    let failed = assert_ready!(spawn(database.transact(spec(None, failing))).poll());
    assert!(failed.is_err(), "{failed:?}");
    assert_eq!(journal.end(), end);
}

/// A restart within minutes of the one before must not put the versions ahead of the time.
#[tokio::test]
async fn restored_copy_uses_new_versions() {
    let disk = SimulatedDisk::new(1);
    let start = |disk: &SimulatedDisk, minute: u64| {
        // As `new_epoch` combines them.
        let epoch = ((1 << 40) + minute * 60_000) << 22;
        Server::open_with_epoch(disk, Fsync::Always, epoch).expect("a working disk")
    };
    for minute in 0..3 {
        drop(start(&disk, minute));
    }
    let mut written = Vec::new();
    for minute in [5, 10] {
        let copy = disk.duplicate();
        copy.restart_process();
        let server = start(&copy, minute);
        let command = put(&key_at(0, 0), "value");
        let mut reply = spawn(server.shards.execute(ShardId(0), &command, Instant::now()));
        assert_pending!(reply.poll());
        server.sync();
        yield_now().await;
        written.push(assert_ready!(reply.poll()).expect("a working disk"));
    }
    assert_ne!(written[0], written[1]);
}

/// A request may outlive the drain timeout.
#[tokio::test(start_paused = true)]
async fn nothing_commits_after_the_end() {
    let disk = SimulatedDisk::new(1);
    let server = Server::start(&disk, Fsync::Always);
    let shards = server.shards.clone();
    let database = server.database();
    shards.close().await.expect("a working disk");
    let late = database.transact(transaction(&[key_at(0, 0)])).await;
    assert_eq!(late, Err(transactions::Error::LockTimeout));
}

/// Otherwise all connections would wait for it, and none would be left for reads that need no disk.
#[tokio::test(start_paused = true)]
async fn waits_for_a_stalled_disk_end() {
    let disk = SimulatedDisk::new(1);
    let server = Server::start(&disk, Fsync::Always);
    let name = key_at(0, 0);
    let (here, deadline) = (ShardId(0), Instant::now());
    let write = server
        .shards
        .execute(here, &put(&name, "1"), deadline)
        .await;
    assert_eq!(write, Err(ShardError::Unknown));
    let read = server.shards.read(here, &name, deadline).await;
    assert_eq!(read, Err(ShardError::Unavailable));
    assert!(server.shards.wait_durable().await.is_err());
}

/// The answer must not say that the write did not happen.
#[tokio::test]
async fn failed_sync_leaves_the_outcome_unknown() {
    let disk = SimulatedDisk::new(1);
    let server = Server::start(&disk, Fsync::Always);
    let journal = Arc::clone(&server.journal);
    let database = server.database();
    disk.fail_sync_after(0);
    let mut write = spawn(database.put(key("a"), value("1"), Condition::default()));
    assert_pending!(write.poll());
    assert!(journal.step().is_err());
    yield_now().await;
    assert_eq!(assert_ready!(write.poll()), Err(Error::Unknown));
    assert!(spawn(journal.failed()).poll().is_ready());
}
