//! A single server whose disk is full or stalled, or loses its power.

use std::{num::NonZeroU16, pin::pin, sync::Arc, time::Duration};

use axum::body::{Body, to_bytes};
use futures_util::FutureExt as _;
use http::{Request, StatusCode};
use http_body_util::BodyExt as _;
use tokio::{
    task::yield_now,
    time::{Instant, advance, sleep, timeout},
};
use trandb_common::wire::Limits;
use trandb_database::{Database, Shards as _, transactions::TransactionContext};
use trandb_engine::{Command, ListQuery, LogTime, Query, ShardId};
use trandb_local::{
    LocalShards, MemoryBudget,
    persistence::{SnapshotTask, open_directory},
};
use trandb_server::{
    App,
    http::{ServerShards, Settings},
};
use trandb_storage::{
    DataDir, Fsync, Journal, JournalDriver, JournalOptions, StreamId, disk::SimulatedDisk,
};

const SHARDS: NonZeroU16 = NonZeroU16::new(2).expect("not 0");
const EPOCH: u64 = 1;
const OUTCOME_BYTES: u64 = 100_000;

/// A server with its routes. The test drives its journal and its snapshots.
struct Service {
    disk: SimulatedDisk,
    journal: Arc<Journal>,
    snapshots: SnapshotTask,
    app: App<ServerShards>,
    shards: LocalShards,
}

impl Service {
    fn start(disk: &SimulatedDisk) -> Self {
        Self::start_with(disk, Fsync::Never)
    }

    fn start_with(disk: &SimulatedDisk, fsync: Fsync) -> Self {
        let options = JournalOptions {
            fsync,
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
        let database = Database::new(
            ServerShards::Plain(shards.clone()),
            TransactionContext::new(EPOCH, 1),
        );
        let settings = Settings {
            limits: Limits::new(1 << 30, 1 << 24, 1),
            body_timeout: Duration::from_secs(1),
        };
        Self {
            disk: disk.clone(),
            journal,
            snapshots,
            app: App::new(database, settings),
            shards,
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
        let shards = &service.shards;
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

/// A time in which a request ends unless it waits for the disk.
const MOMENT: Duration = Duration::from_millis(20);

/// Requests that write a value. A request is its method, path, and body or header.
const VALUE_WRITES: [&str; 8] = [
    "PUT /keys/ka 7",
    "PUT /keys/new 7",
    "PUT /keys/ka ttl:550",
    "POST /keys/ka/add 2",
    "POST /keys/ka/append x",
    "POST /keys/kb/max 9",
    r#"POST /transactions {"writes":[{"op":"put","key":"ka","text":"7"}]}"#,
    r#"POST /transactions {"id":"0199c2f4-5d1e-7c3a-9a41-2f60c1f0a7d2","writes":[{"op":"put","key":"ka","text":"7"},
    {"op":"put","key":"kb","text":"7"},{"op":"put","key":"kc","text":"7"},{"op":"put","key":"kd","text":"7"}]}"#,
];

/// Requests that change the data, and write no value.
const OTHER_WRITES: [&str; 6] = [
    "POST /keys/ka/ttl ttl:550",
    "DELETE /keys/kb/ttl",
    "DELETE /keys/ka",
    r#"POST /transactions {"writes":[{"op":"delete","key":"kb"},{"op":"delete","key":"kc"}]}"#,
    r#"POST /transactions {"writes":[{"op":"delete","key":"kd"}]}"#,
    "DELETE /keys?prefix=k",
];

/// Requests whose responses together show all the data.
const READS: [&str; 7] = [
    "GET /keys/ka",
    "HEAD /keys/kb",
    "GET /keys/new",
    "GET /keys?prefix=k",
    "GET /count?prefix=k",
    "GET /values?key=ka&key=kb&key=kc&key=kd",
    "GET /transactions/0199c2f4-5d1e-7c3a-9a41-2f60c1f0a7d2",
];

/// Other requests whose responses depend on the data.
const PROBES: [&str; 10] = [
    "GET /values?key=ka",
    "GET /backup",
    "PUT /keys/ka if-none-match:*",
    "PUT /keys/ka if-match:*",
    "DELETE /keys/ka",
    "POST /keys/ka/add 1",
    "POST /keys/ka/max 0",
    "POST /keys/ka/ttl ttl:950",
    r#"POST /transactions {"reads":[{"key":"ka"}]}"#,
    r#"POST /transactions {"checks":[{"key":"ka","version":null}],"writes":[{"op":"delete","key":"ka"}]}"#,
];

/// Removes the ids of transactions, and rounds times to live to hundreds of seconds.
fn remove_varying_fields(json: &mut serde_json::Value) {
    if let Some(items) = json.as_array_mut() {
        items.iter_mut().for_each(remove_varying_fields);
    }
    if let Some(fields) = json.as_object_mut() {
        fields.remove("id");
        if let Some(ttl) = fields.get_mut("ttl") {
            *ttl = ttl.as_u64().map(|seconds| seconds / 100).into();
        }
        fields.values_mut().for_each(remove_varying_fields);
    }
}

impl Service {
    /// Returns a server with four durable keys, of which `kb` expires.
    async fn with_keys(disk: &SimulatedDisk, fsync: Fsync) -> Self {
        let service = Self::start_with(disk, fsync);
        for key in ["ka", "kb", "kc", "kd"] {
            service.ask(&format!("PUT /keys/{key} 1")).await;
        }
        service.ask("POST /keys/kb/ttl ttl:950").await;
        service
    }

    /// Like [`Service::with_keys`], on a disk that is full then.
    async fn on_full_disk(fsync: Fsync) -> Self {
        let service = Self::with_keys(&SimulatedDisk::new(1), fsync).await;
        service.disk.set_free_bytes(0);
        for _ in 0..100 {
            service.ask(&format!("PUT /keys/filler {:0500}", 0)).await;
            service.sync();
        }
        assert!(service.journal.is_disk_full());
        service
    }

    /// Sends a request, and returns what its response shows of the data. Never syncs.
    fn request(&self, line: &str) -> impl Future<Output = String> + Send + use<> {
        let mut parts = line.splitn(3, ' ');
        let [method, path, rest] = [(); 3].map(|()| parts.next().unwrap_or_default());
        let request = Request::builder().method(method).uri(path);
        let (request, body) = match rest.split_once(':') {
            _ if rest.starts_with('{') => {
                (request.header("content-type", "application/json"), rest)
            }
            Some((name, value)) => (request.header(name, value), ""),
            None => (request, rest),
        };
        let request = request.body(Body::from(body.to_owned())).expect("legal");
        let response = self.app.handle(request);
        async move {
            let (head, body) = response.await.into_parts();
            let body = to_bytes(Body::new(body), usize::MAX).await.expect("whole");
            let mut body = serde_json::from_slice(&body)
                .unwrap_or_else(|_| serde_json::Value::from(String::from_utf8_lossy(&body)));
            remove_varying_fields(&mut body);
            // Time passes meanwhile, so only the first digit of a time to live counts.
            let ttl = head.headers.get("ttl").map(|ttl| ttl.as_bytes()[0]);
            let (status, etag) = (head.status.as_u16(), head.headers.get("etag"));
            format!("{status} {etag:?} {ttl:?} {body}")
        }
    }

    /// Runs `work`, and syncs only while it waits.
    async fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            match timeout(Duration::from_millis(1), &mut work).await {
                Ok(done) => return done,
                Err(_) => self.sync(),
            }
        }
    }

    async fn ask(&self, line: &str) -> String {
        self.run(self.request(line)).await
    }

    async fn read_all(&self) -> Vec<String> {
        let mut shown = Vec::new();
        for read in READS {
            shown.push(self.ask(read).await);
        }
        shown
    }

    /// Returns the server that would start after a power cut at this moment.
    async fn after_power_cut(&self) -> Self {
        let disk = self.disk.duplicate();
        disk.crash();
        let next = Self::start_with(&disk, self.journal.options().fsync);
        next.run(next.app.database().resolve_all()).await;
        next
    }
}

#[tokio::test(start_paused = true)]
async fn every_answered_write_survives_a_power_cut() {
    for (seed, write) in (0..).zip(VALUE_WRITES.into_iter().chain(OTHER_WRITES)) {
        let service = Service::with_keys(&SimulatedDisk::new(seed), Fsync::Always).await;
        let before = service.read_all().await;
        let response = service.ask(write).await;
        let next = service.after_power_cut().await;
        let expected = service.read_all().await;
        assert_ne!(before, expected, "{write}: {response}");
        assert_eq!(next.read_all().await, expected, "{write}");

        for stream in [0, 1].map(StreamId) {
            next.snapshots.write_snapshot(stream).await.expect("space");
        }
        let last = next.after_power_cut().await;
        assert_eq!(last.read_all().await, expected, "{write}, from snapshots");
    }
}

/// A response that leaves before the sync of a write must be the one that leaves without that write.
#[tokio::test(start_paused = true)]
async fn no_response_shows_a_write_before_its_sync() {
    let respond = async |writes: &[&str], probe| {
        let service = Service::with_keys(&SimulatedDisk::new(1), Fsync::Always).await;
        for write in writes {
            let sent = tokio::spawn(service.request(write));
            sleep(MOMENT).await;
            assert!(!sent.is_finished(), "{write} is answered before its sync");
        }
        timeout(MOMENT, service.request(probe)).await.ok()
    };
    // Later writes to both shards must not hide an earlier one from the read of its key.
    let later = ["w", "x", "y", "z"].map(|key| format!("PUT /keys/{key}"));
    for probe in READS.into_iter().chain(PROBES) {
        let expected = respond(&[], probe).await;
        for write in VALUE_WRITES.into_iter().chain(OTHER_WRITES) {
            let writes: Vec<_> = [write]
                .into_iter()
                .chain(later.iter().map(|w| &**w))
                .collect();
            let variants = [&writes[..1], &writes];
            for writes in &variants[..if probe == READS[0] { 2 } else { 1 }] {
                let response = respond(writes, probe).await;
                assert!(
                    response.is_none() || response == expected,
                    "{probe} after {writes:?}: {response:?}, not {expected:?}"
                );
            }
        }
    }
}

/// `/count` also waits before it counts, which covers no write that comes in between.
#[tokio::test(start_paused = true)]
async fn shard_counts_no_key_before_its_sync() {
    let service = Service::with_keys(&SimulatedDisk::new(1), Fsync::Always).await;
    let (shards, count) = (&service.shards, Query::Count(ListQuery::new("new", 1)));
    tokio::spawn(service.request("PUT /keys/new value"));
    sleep(MOMENT).await;
    let mut waiting = 0;
    for shard in [0, 1].map(ShardId) {
        let counted = shards.query(shard, &count, Instant::now() + 10 * MOMENT);
        waiting += usize::from(timeout(MOMENT, counted).await.is_err());
    }
    assert_eq!(waiting, 1, "the shard of the key");
}

#[tokio::test(start_paused = true)]
async fn watch_shows_no_write_before_its_sync() {
    let service = Service::with_keys(&SimulatedDisk::new(1), Fsync::Always).await;
    let watch = Request::get("/watch?prefix=k").body(Body::empty());
    let response = service.run(service.app.handle(watch.expect("legal"))).await;
    let mut events = Body::new(response.into_body());
    let mut next_change = async || loop {
        let frame = events.frame().await.expect("open").expect("sent");
        if String::from_utf8_lossy(&frame.into_data().expect("data")).contains("news") {
            break;
        }
    };
    tokio::spawn(service.request("PUT /keys/ka news"));
    assert!(timeout(50 * MOMENT, next_change()).await.is_err());
    let shown = timeout(500 * MOMENT, service.run(next_change())).await;
    shown.expect("an event after the sync");
}

#[tokio::test(start_paused = true)]
async fn writes_during_a_snapshot_are_applied_once() {
    let service = Service::with_keys(&SimulatedDisk::new(1), Fsync::Never).await;
    for stream in [0, 1].map(StreamId) {
        let add = async {
            for key in ["ka", "kb", "kc", "kd"].repeat(3) {
                service.request(&format!("POST /keys/{key}/add 1")).await;
            }
            yield_now().await;
        };
        let (written, ()) = tokio::join!(biased; service.snapshots.write_snapshot(stream), add);
        written.expect("space");
    }
    service.journal.sync_first_records().expect("space");
    let next = service.after_power_cut().await;
    assert_eq!(next.read_all().await, service.read_all().await);
    let stored = |service: &Service| service.app.database().shards().stored_bytes();
    assert_eq!(stored(&next), stored(&service));
}

#[tokio::test(start_paused = true)]
async fn failed_snapshot_is_repeated() {
    let service = Service::start(&SimulatedDisk::new(1));
    while service.journal.wait_snapshot_due().now_or_never().is_none() {
        service.send("PUT", "/keys/k", &"v".repeat(1_000)).await;
    }
    service.sync();
    service.disk.fail_sync_after(0);
    let _ = timeout(Duration::from_mins(1), service.snapshots.run()).await;
    assert!(service.journal.stats().snapshot_bytes > 1_000);
    assert_eq!(service.journal.wait_snapshot_due().now_or_never(), None);
}

#[tokio::test(start_paused = true)]
async fn full_disk_refuses_exactly_the_writes_of_values() {
    let first = Service::on_full_disk(Fsync::Always).await;
    let before = first.read_all().await;
    let restarted = first.after_power_cut().await;
    restarted.sync();
    for service in [first, restarted] {
        for write in VALUE_WRITES {
            let response = service.ask(write).await;
            let is_refused = response.starts_with("507") && response.contains("disk_full");
            assert!(is_refused, "{write}: {response}");
        }
        assert_eq!(service.read_all().await[..6], before[..6]);
        for write in OTHER_WRITES {
            let response = service.ask(write).await;
            assert!(response.starts_with("20"), "{write}: {response}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn full_disk_fails_the_strict_check_and_is_measured() {
    let service = Service::on_full_disk(Fsync::Always).await;
    for path in ["/readyz?strict", "/readyz?verbose&strict=1"] {
        let (status, body) = service.get(path).await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
        assert!(body.contains("disk_full"), "{body}");
    }
    let stats = service.journal.stats();
    for (name, value) in [
        ("log_bytes", stats.log_bytes),
        ("snapshot_bytes", stats.snapshot_bytes),
        ("disk_reserve_bytes", stats.reserve_bytes),
        ("log_syncs_total", stats.syncs),
        ("disk_stalled", 0),
    ] {
        let sample = format!("trandb_{name} {value}");
        assert!(service.has_metric(&sample).await, "{sample}");
    }
}

#[tokio::test(start_paused = true)]
async fn stall_of_a_full_disk_makes_the_server_unready() {
    let service = Service::on_full_disk(Fsync::Never).await;
    service.disk.set_stalled(true);
    service.send("DELETE", "/keys/ka", "").await;
    advance(Duration::from_secs(2)).await;
    service.sync();
    assert_eq!(
        service.get("/readyz").await.0,
        StatusCode::SERVICE_UNAVAILABLE
    );
    assert_eq!(service.get("/livez").await.0, StatusCode::OK);
}
