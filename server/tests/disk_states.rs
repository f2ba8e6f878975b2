//! A single server whose disk is full or stalled.
#![cfg(not(shuttle))]

use std::{num::NonZeroU16, sync::Arc, time::Duration};

use axum::body::{Body, to_bytes};
use futures_util::FutureExt as _;
use http::{Request, StatusCode};
use tokio::time::{Instant, advance, sleep};
use trandb_common::wire::Limits;
use trandb_database::{Database, Shards as _, transactions::TransactionContext};
use trandb_engine::{Command, LogTime, ShardId};
use trandb_local::{
    LocalShards, MemoryBudget,
    persistence::{SnapshotTask, open_directory},
};
use trandb_server::{App, http::Settings};
use trandb_storage::{DataDir, Fsync, Journal, JournalDriver, JournalOptions, disk::SimulatedDisk};

const SHARDS: NonZeroU16 = NonZeroU16::new(2).expect("not 0");
const EPOCH: u64 = 1;
const OUTCOME_BYTES: u64 = 100_000;

/// A server with its routes. The test drives its journal and its snapshots.
struct Service {
    disk: SimulatedDisk,
    journal: Arc<Journal>,
    snapshots: SnapshotTask,
    app: App<LocalShards>,
}

impl Service {
    fn start(disk: &SimulatedDisk) -> Self {
        let options = JournalOptions {
            fsync: Fsync::Never,
            segment_bytes: 16 * 1024,
            log_bytes: 32 * 1024,
            driver: JournalDriver::Owner,
        };
        let directory = DataDir::on_disk(Arc::new(disk.clone())).expect("empty");
        let opened = open_directory(&directory, options, SHARDS, EPOCH, |_| OUTCOME_BYTES);
        let opened = opened.expect("a working disk");
        let journal = Arc::clone(opened.log().journal());
        journal.step().expect("a working disk");
        let memory = Arc::new(MemoryBudget::new(1 << 30));
        let (shards, snapshots) = LocalShards::with_log(opened, memory);
        let database = Database::new(shards, TransactionContext::new(EPOCH, 1));
        let settings = Settings {
            limits: Limits::new(1 << 30, 1 << 24, 1),
            body_timeout: Duration::from_secs(1),
        };
        Self {
            disk: disk.clone(),
            journal,
            snapshots,
            app: App::new(database, settings),
        }
    }

    fn sync(&self) {
        self.journal.step().expect("a working disk");
    }

    /// Returns a server whose disk is full, and the number of its small keys.
    async fn filled() -> (Self, usize) {
        let disk = SimulatedDisk::new(1);
        disk.set_free_bytes(400 << 10);
        let service = Self::start(&disk);
        let mut keys = 0;
        while service.put(&long_path(keys)).await == StatusCode::OK {
            keys += 1;
            service.compact().await;
        }
        (service, keys)
    }

    async fn send(&self, method: &str, path: &str, body: &str) -> (StatusCode, String) {
        let request = Request::builder().method(method).uri(path);
        let request = request.body(Body::from(body.to_owned())).expect("legal");
        let (head, body) = self.app.handle(request).await.into_parts();
        let body = to_bytes(Body::new(body), usize::MAX)
            .await
            .expect("complete");
        self.sync();
        (head.status, String::from_utf8_lossy(&body).into_owned())
    }

    async fn get(&self, path: &str) -> (StatusCode, String) {
        self.send("GET", path, "").await
    }

    async fn put(&self, path: &str) -> StatusCode {
        self.send("PUT", path, "v").await.0
    }

    /// Lets a key expire in a second. Returns `false` if that is refused.
    async fn let_expire(&self, path: &str) -> bool {
        let request = Request::post(format!("{path}/ttl")).header("ttl", "1");
        let response = self.app.handle(request.body(Body::empty()).expect("legal"));
        let status = response.await.status();
        self.sync();
        status == StatusCode::NO_CONTENT
    }

    async fn has_metric(&self, sample: &str) -> bool {
        self.get("/metrics")
            .await
            .1
            .lines()
            .any(|line| line == sample)
    }

    async fn compact(&self) {
        while let Some(stream) = self.journal.wait_snapshot_due().now_or_never() {
            let written = self.snapshots.write_snapshot(stream).await;
            written.expect("the reserve has room");
            self.sync();
        }
    }
}

fn long_path(number: usize) -> String {
    format!("/keys/{number:040}")
}

#[tokio::test(start_paused = true)]
async fn small_keys_can_be_deleted_until_writes_go_on() {
    let (service, keys) = Service::filled().await;
    assert!(keys > 500, "{keys} deletes fit into the allocated segments");
    for number in 0..keys {
        let (status, body) = service.send("DELETE", &long_path(number), "").await;
        assert!(status.is_success(), "key {number} of {keys}: {body}");
        service.compact().await;
    }
    assert_eq!(service.put("/keys/new").await, StatusCode::OK);
}

#[tokio::test(start_paused = true)]
async fn reads_that_are_logged_go_on_for_many_segments() {
    let (service, _) = Service::filled().await;
    let until = service.journal.end().0 + (100 << 10);
    while service.journal.end().0 < until {
        service.disk.set_free_bytes(0);
        for path in ["/backup", "/count?prefix=none&consistent=true"] {
            let (status, body) = service.get(path).await;
            assert_eq!(status, StatusCode::OK, "{path}: {body}");
        }
        service.compact().await;
        sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn requests_leave_room_for_backups_and_expiry() {
    let (service, keys) = Service::filled().await;
    let last = long_path(keys - 1);
    service.disk.set_free_bytes(0);
    while service.let_expire(&last).await {}
    advance(Duration::from_secs(2)).await;
    assert_eq!(service.get(&last).await.0, StatusCode::NOT_FOUND);
    assert_eq!(service.get("/backup").await.0, StatusCode::OK);
    service.compact().await;
    let (status, body) = service.send("DELETE", &long_path(keys - 2), "").await;
    assert!(status.is_success(), "{body}");
}

/// The clock of the next process may be behind, and would show the value again.
#[tokio::test(start_paused = true)]
async fn expiry_is_not_shown_before_it_is_logged() {
    let (service, _) = Service::filled().await;
    let path = long_path(0);
    assert!(service.let_expire(&path).await);
    service.disk.set_free_bytes(0);
    for expires in (1..).map(LogTime) {
        let now = LogTime::default();
        let log_changes = Command::LogChanges { expires, now };
        let shards = service.app.database().shards();
        if shards
            .execute(ShardId(0), &log_changes, Instant::now())
            .await
            .is_err()
        {
            break;
        }
        service.sync();
    }
    advance(Duration::from_secs(2)).await;
    assert_eq!(service.get(&path).await.0, StatusCode::SERVICE_UNAVAILABLE);
    service.compact().await;
    assert_eq!(service.get(&path).await.0, StatusCode::NOT_FOUND);
}

#[tokio::test(start_paused = true)]
async fn full_disk_is_named_and_stays_reachable() {
    let disk = SimulatedDisk::new(1);
    let service = Service::start(&disk);
    disk.set_free_bytes(0);
    let mut keys = 0;
    while service.put(&long_path(keys)).await == StatusCode::OK {
        keys += 1;
    }
    let (status, body) = service.get("/readyz").await;
    assert_eq!(status, StatusCode::OK);
    assert_eq!(body, "degraded: disk_full\n");
    assert!(service.has_metric("trandb_disk_full 1").await);

    disk.set_free_bytes(1 << 20);
    service.sync();
    assert_eq!(service.get("/readyz").await.1, "ok\n");
    assert!(service.has_metric("trandb_disk_full 0").await);
    assert_eq!(service.put("/keys/new").await, StatusCode::OK);
}

#[tokio::test(start_paused = true)]
async fn stalled_disk_makes_the_server_unready() {
    let disk = SimulatedDisk::new(1);
    let service = Service::start(&disk);
    disk.set_stalled(true);
    service.put("/keys/a").await;
    advance(Duration::from_secs(2)).await;
    service.sync();
    let (status, body) = service.get("/readyz").await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(body.contains("disk"), "{body}");
    assert!(service.has_metric("trandb_disk_stalled 1").await);

    disk.set_stalled(false);
    service.sync();
    assert_eq!(service.get("/readyz").await.1, "ok\n");
}
