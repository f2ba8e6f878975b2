//! Times to live and outcomes across steps of the wall clock and restarts.

use std::{
    sync::atomic::{AtomicI64, Ordering},
    time::Duration,
};

use tokio::{
    task::JoinHandle,
    time::{advance, sleep},
};
use trandb_common::limits::OUTCOME_KEPT;

use super::*;
use crate::persistence::open_unconverted;

const HOUR_MS: i64 = 3_600_000;
const TTL_SECONDS: u64 = 600;

/// A disk and a wall clock, which outlive the server. The wall clock follows the runtime's paused time.
struct Machine {
    disk: SimulatedDisk,
    booted: Instant,
    wall_at_boot: Arc<AtomicI64>,
}

/// A server on a [`Machine`].
struct Process {
    server: Server,
    database: Database<LocalShards>,
    clock_task: JoinHandle<()>,
}

#[derive(Debug, Clone, Copy)]
enum End {
    Stop,
    Crash,
}

impl Machine {
    fn new() -> Self {
        Self {
            disk: SimulatedDisk::new(1),
            booted: Instant::now(),
            wall_at_boot: Arc::new(AtomicI64::new(1_000 * HOUR_MS)),
        }
    }

    fn step_clock(&self, milliseconds: i64) {
        self.wall_at_boot.fetch_add(milliseconds, Ordering::Relaxed);
    }

    fn wall_clock(&self) -> impl Fn() -> u64 + Send + Sync + use<> {
        let (booted, at_boot) = (self.booted, Arc::clone(&self.wall_at_boot));
        move || {
            let uptime = u64::try_from(booted.elapsed().as_millis()).expect("short");
            uptime.saturating_add_signed(at_boot.load(Ordering::Relaxed))
        }
    }

    fn start(&self) -> Process {
        let mut opened = open_shards(&self.disk, Fsync::Always, EPOCH).expect("a working disk");
        let clock = opened
            .resume_clock(self.wall_clock())
            .expect("a valid offset");
        let server = Server::new(opened);
        let context = TransactionContext::with_clock(self.disk.operations(), clock.log_clock());
        Process {
            database: Database::new(server.shards.clone(), context),
            server,
            clock_task: tokio::spawn(clock.run()),
        }
    }

    async fn restart(&self, process: Process, end: End, downtime: Duration) -> Process {
        self.stop(process, end, downtime).await;
        self.start()
    }

    async fn stop(&self, process: Process, end: End, downtime: Duration) {
        process.clock_task.abort();
        if let End::Stop = end {
            process.server.shards.close().await.expect("a working disk");
        }
        drop(process);
        self.disk.crash();
        advance(downtime).await;
    }
}

impl Process {
    /// Runs a request while the journal syncs. No time passes.
    async fn run<T>(&self, request: impl Future<Output = T>) -> T {
        let sync = async {
            loop {
                self.server.sync();
                yield_now().await;
            }
        };
        tokio::select! {
            biased;
            done = request => done,
            never = sync => never,
        }
    }

    async fn put_expiring(&self, name: &str) {
        let write = Mutation::PutExpiring {
            key: key(name),
            value: value(""),
            ttl: Ttl::rounded_up(Duration::from_secs(TTL_SECONDS)),
        };
        let written = self.run(self.database.write(write, Condition::default()));
        let _ = written.await.expect("a working disk");
    }

    async fn seconds_left(&self, name: &str) -> Option<u64> {
        let found = self.run(self.database.get_with_ttl(&key(name))).await;
        let (_, ttl) = found.expect("a working disk")?;
        ttl.map(|ttl| ttl.seconds().into())
    }

    async fn write_snapshots(&self) {
        for stream in (0..SHARDS.get().into()).map(StreamId) {
            let written = self.server.snapshots.write_snapshot(stream).await;
            written.expect("a working disk");
        }
    }

    /// Returns whether the outcome of [`transaction`] is known after a command has passed its home.
    async fn knows_outcome(&self, home: &str) -> bool {
        self.put_expiring(home).await;
        let status = self.database.transaction_status(TransactionId(7));
        self.run(status).await.expect("a working disk").is_some()
    }
}

fn steps_and_ends() -> impl Iterator<Item = (i64, End)> {
    [HOUR_MS, -HOUR_MS]
        .into_iter()
        .flat_map(|step| [(step, End::Stop), (step, End::Crash)])
}

#[tokio::test(start_paused = true)]
async fn step_without_later_writes_changes_no_time_to_live() {
    for (step, end) in steps_and_ends() {
        for has_snapshots in [false, true] {
            let machine = Machine::new();
            let mut process = machine.start();
            process.put_expiring("before").await;
            machine.step_clock(step);
            sleep(Duration::from_secs(10)).await;
            if has_snapshots {
                process.write_snapshots().await;
            }
            for passed in [110, 210] {
                let downtime = Duration::from_secs(100);
                process = machine.restart(process, end, downtime).await;
                let left = process.seconds_left("before").await;
                assert_eq!(left, Some(TTL_SECONDS - passed), "{step} {end:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn write_is_answered_after_the_step_is_stored() {
    for (step, end) in steps_and_ends() {
        let machine = Machine::new();
        let process = machine.start();
        process.clock_task.abort();
        process.put_expiring("before").await;
        machine.step_clock(step);
        process.put_expiring("after").await;
        let downtime = Duration::from_secs(100);
        let process = machine.restart(process, end, downtime).await;
        for name in ["before", "after"] {
            let left = process.seconds_left(name).await;
            assert_eq!(left, Some(TTL_SECONDS - 100), "{name} {step} {end:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn conversion_after_a_step_changes_no_time_to_live() {
    for (step, end) in steps_and_ends() {
        let machine = Machine::new();
        let process = machine.start();
        process.put_expiring("before").await;
        machine.step_clock(step);
        sleep(Duration::from_secs(10)).await;
        machine.stop(process, end, Duration::from_secs(100)).await;

        let directory = DataDir::on_disk(Arc::new(machine.disk.clone())).expect("a directory");
        let (options, now) = (options(Fsync::Always), machine.wall_clock()());
        let opened = open_unconverted(&directory, options, SHARDS, (EPOCH, OUTCOME_BYTES), now);
        let (_, shards) = opened.expect("a working disk");
        let shard = &shards[usize::from(route(&key("before"), SHARDS).0)];
        let listed = shard.list(&ListQuery {
            now: shard.clock(),
            ..ListQuery::new("", 1)
        });
        let left = listed.first().and_then(|row| row.ttl);
        assert_eq!(
            left,
            Ttl::try_from(TTL_SECONDS - 110).ok(),
            "{step} {end:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn stop_stores_the_last_step() {
    let machine = Machine::new();
    let process = machine.start();
    process.put_expiring("before").await;
    machine.step_clock(HOUR_MS);
    let process = machine.restart(process, End::Stop, Duration::ZERO).await;
    assert_eq!(process.seconds_left("before").await, Some(TTL_SECONDS));
}

#[tokio::test(start_paused = true)]
async fn step_changes_no_retention_of_an_outcome() {
    const MARGIN: Duration = Duration::from_secs(30);
    for (step, end) in steps_and_ends() {
        let machine = Machine::new();
        let process = machine.start();
        let commit = process.database.transact(transaction(&[key("home")]));
        process.run(commit).await.expect("a working disk");
        machine.step_clock(step);
        sleep(MARGIN).await;
        let downtime = OUTCOME_KEPT.saturating_sub(2 * MARGIN);
        let process = machine.restart(process, end, downtime).await;
        assert!(process.knows_outcome("home").await, "{step} {end:?}");
        advance(2 * MARGIN).await;
        assert!(!process.knows_outcome("home").await, "{step} {end:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn downtime_counts_again_after_a_start_with_an_earlier_clock() {
    let machine = Machine::new();
    let process = machine.start();
    process.put_expiring("before").await;
    machine.step_clock(-HOUR_MS);
    let process = machine.restart(process, End::Crash, Duration::ZERO).await;
    assert_eq!(process.seconds_left("before").await, Some(TTL_SECONDS));
    let downtime = Duration::from_secs(100);
    let process = machine.restart(process, End::Stop, downtime).await;
    let left = process.seconds_left("before").await;
    assert_eq!(left, Some(TTL_SECONDS - 100));
}

#[tokio::test(start_paused = true)]
async fn steady_clock_writes_nothing() {
    let machine = Machine::new();
    let _process = machine.start();
    let operations = machine.disk.operations();
    sleep(Duration::from_secs(10)).await;
    assert_eq!(machine.disk.operations(), operations);
}

#[tokio::test(start_paused = true)]
async fn every_step_is_stored_within_a_tenth_of_a_second() {
    let machine = Machine::new();
    let process = machine.start();
    let mut offset = 0;
    // Steps below the tolerance add up.
    for steps in [&[150][..], &[-400], &[60, 60], &[130]] {
        for step in steps {
            machine.step_clock(*step);
            offset -= step;
            sleep(Duration::from_millis(101)).await;
        }
        let stored = process.server.journal.directory().property("clock-offset");
        assert_eq!(stored, Some(offset.to_string()), "{steps:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn step_is_stored_after_a_failed_attempt() {
    let machine = Machine::new();
    let process = machine.start();
    machine.disk.fail_sync_after(0);
    machine.step_clock(HOUR_MS);
    sleep(Duration::from_secs(1)).await;
    let stored = process.server.journal.directory().property("clock-offset");
    assert_eq!(stored, Some((-HOUR_MS).to_string()));
}
