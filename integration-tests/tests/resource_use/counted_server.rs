//! A server and one follower under the counting allocator. They run on the test's thread, with a paused clock.

use std::{
    convert::Infallible,
    num::NonZeroU16,
    sync::{Arc, Mutex},
    time::Duration,
};

use allocation_counter::measure;
use bytes::Bytes;
use fastrand::Rng;
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use tokio::{
    runtime::Runtime,
    time::{sleep, timeout},
};
use trandb_common::{Key, Mutation, TransactionOps, Value, wire::Limits};
use trandb_database::{
    Database, Shards,
    ceiling::{COPIES_PER_REQUEST, Ceiling},
    hook::{Hook, Hooked},
    memory::MemoryBudget,
    shards::ShardError,
    sync::Instant,
    transactions::TransactionContext,
};
use trandb_engine::{
    Annotation, Command, NodeRoom, Reply, RetainedRoom, Shard, ShardId, ShortLivedRoom,
    ValidTransaction,
};
use trandb_http::{ResponseFuture, commit_request::without_id};
use trandb_local::LocalShards;
use trandb_model::{api::Ttl, generator::Load};
use trandb_server::{
    App,
    http::{ServerShards, Settings},
};

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;

/// The smallest container.
const TOTAL_BYTES: u64 = 128 * MIB;

/// The constant of a request while it runs. It fits a small response, and the growth of a table.
const CALL_BYTES: u64 = 512 * KIB;

/// The constant of a request that waits for its turn. Thousands can wait together.
const WAITING_BYTES: u64 = 24 * KIB;

/// The constant of a log entry. It fits the places of a range's keys. A thread applies one entry at a time.
const ENTRY_BYTES: u64 = 2 * MIB;

/// The bound of one entry's work and of the server's own work: half the margin of the smallest container.
const STEP_BYTES: u64 = 10 * MIB;

const CHUNK_BYTES: usize = 64 << 10;
const EPOCH: u64 = 1;

/// Notes the commands that the shards have applied.
#[derive(Debug, Clone, Default)]
struct Log(Arc<Mutex<Vec<(ShardId, Command)>>>);

impl Log {
    fn note(&self, shard: ShardId, command: &Command, reply: &Result<Reply, ShardError>) {
        let mut entries = self.0.lock().expect("no panic");
        entries.extend(reply.is_ok().then(|| (shard, command.clone())));
    }
}

impl Hook<LocalShards> for Log {
    async fn execute(
        &self,
        inner: &Arc<LocalShards>,
        shard: ShardId,
        command: &Command,
        deadline: Instant,
    ) -> Result<Reply, ShardError> {
        let reply = inner.execute(shard, command, deadline).await;
        self.note(shard, command, &reply);
        reply
    }
}

pub(crate) struct CountedServer {
    app: App<ServerShards>,
    runtime: Runtime,
    ceiling: Arc<Ceiling>,
    log: Log,
    follower: Vec<Shard>,
    excesses: Vec<String>,
}

impl CountedServer {
    pub(crate) fn new(rng: &mut Rng) -> Self {
        let count = rng.choice([1, 2, 16]).and_then(NonZeroU16::new);
        let count = count.expect("a number of shards");
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime");
        let (ceiling, limit) = (Arc::new(Ceiling::within(TOTAL_BYTES)), TOTAL_BYTES / 4 * 3);
        let memory = Arc::new(MemoryBudget::under(Arc::clone(&ceiling), limit));
        let log = Log::default();
        let app = runtime.block_on(async {
            let shards = Hooked::new(LocalShards::new(count, EPOCH, memory), log.clone());
            let context = TransactionContext::new(EPOCH, 0);
            let settings = Settings {
                limits: Limits::new(limit, 16 * MIB, 1_024),
                body_timeout: Duration::from_secs(20),
            };
            App::new(
                Database::new(ServerShards::boxed(shards), context),
                settings,
            )
        });
        Self {
            app,
            runtime,
            ceiling,
            log,
            follower: vec![Shard::with_outcome_budget(EPOCH, MIB); count.get().into()],
            excesses: Vec::new(),
        }
    }

    /// The steps that have taken too much.
    pub(crate) fn into_excesses(self) -> Vec<String> {
        self.excesses
    }

    fn check(&mut self, taken: u64, allowed: u64, step: impl FnOnce() -> String) -> bool {
        let (taken, allowed) = (taken / KIB, allowed / KIB);
        let excess = || format!("{taken} KiB instead of {allowed} KiB for {:.200}", step());
        self.excesses.extend((taken > allowed).then(excess));
        taken <= allowed
    }

    pub(crate) fn stock(&mut self, load: &Load, ttl: Option<Ttl>) {
        let value = Value::copy_from(&load.value()).expect("legal");
        let ttl = ttl.map(|it| it.seconds.try_into().expect("legal"));
        let step = ((1 << 20) / load.value_bytes).clamp(1, 1_000);
        for first in (0..load.keys).step_by(step) {
            let key = |number| Key::new(&load.key(number)).expect("legal");
            let keys = (first..load.keys.min(first + step)).map(key);
            let operations = TransactionOps {
                writes: keys
                    .map(|key| Mutation::put(key, value.clone(), ttl))
                    .collect(),
                ..TransactionOps::default()
            };
            let body = ValidTransaction::new(operations).expect("legal");
            let committed = self.app.database().transact(without_id(body));
            self.runtime.block_on(committed).expect("enough room");
            self.replicate();
        }
    }

    /// Begins a request as a connection does: with its own head, and with its body in chunks.
    fn begin(&self, request: &Request<Bytes>) -> ResponseFuture {
        let mut head = Request::builder().method(request.method());
        for (name, value) in request.headers() {
            head = head.header(name, value.as_bytes());
        }
        let body = request.body().clone();
        let chunks = (0..body.len()).step_by(CHUNK_BYTES).map(move |at| {
            let chunk = body.slice(at..body.len().min(at + CHUNK_BYTES));
            Ok::<_, Infallible>(Frame::data(chunk))
        });
        let body = StreamBody::new(futures_util::stream::iter(chunks));
        let request = head.uri(request.uri().to_string()).body(body);
        let _runtime = self.runtime.enter();
        self.app.handle(request.expect("legal"))
    }

    /// Reads a response until it ends or pauses, and lets the work after it finish. Keeps only the beginning of its body.
    fn finish(&self, response: ResponseFuture, mut kept: Vec<u8>) -> Response<Bytes> {
        self.runtime.block_on(async {
            let (head, mut body) = response.await.into_parts();
            while let Ok(Some(Ok(frame))) = timeout(Duration::from_millis(300), body.frame()).await
            {
                let data = frame.into_data().unwrap_or_default();
                kept.extend(&data[..data.len().min(CHUNK_BYTES - kept.len())]);
            }
            drop(body);
            sleep(Duration::from_millis(300)).await;
            Response::from_parts(head, kept.into())
        })
    }

    /// Sends a request that has all the room.
    pub(crate) fn send(&mut self, request: &Request<Bytes>) -> Response<Bytes> {
        let response = self.finish(self.begin(request), Vec::new());
        self.replicate();
        response
    }

    /// Keeps a watch open, and reads its events.
    pub(crate) fn follow(&mut self, request: &Request<Bytes>) {
        let mut body = self.runtime.block_on(self.begin(request)).into_body();
        let read = async move { while body.frame().await.is_some() {} };
        self.runtime.spawn(read);
        self.replicate();
    }

    /// Begins a backup, and reads none of it.
    pub(crate) fn stall_backup(&mut self) -> impl Sized + use<> {
        let request = Request::get("/backup").body(Bytes::new()).expect("legal");
        let response = self.runtime.block_on(self.begin(&request));
        assert_eq!(response.status(), 200);
        self.replicate();
        response
    }

    pub(crate) fn end(&self, response: impl Sized) {
        let _runtime = self.runtime.enter();
        drop(response);
    }

    /// Offers a request more and more room, until the server accepts it. No try may take more than its room. Returns the
    /// response, if that is small.
    pub(crate) fn call(
        &mut self,
        request: &Request<Bytes>,
        rng: &mut Rng,
    ) -> Option<Response<Bytes>> {
        let describe = || {
            let (method, target, body) =
                (request.method(), request.uri().to_string(), request.body());
            let beginning = String::from_utf8_lossy(&body[..body.len().min(100)]);
            let sizes = (target.len(), body.len());
            format!("{method} {target:.40} with {sizes:?} bytes: {beginning}")
        };
        let (mut room, all) = (0, self.ceiling.room());
        while room < all {
            let others = self.ceiling.book(all - room).expect("no other booking");
            let (kept, mut response, mut waiting) = (Vec::with_capacity(CHUNK_BYTES), None, 0);
            let heap = measure(|| {
                let mut begun = None;
                waiting = measure(|| begun = Some(self.begin(request))).bytes_current;
                response = begun.map(|begun| self.finish(begun, kept));
            });
            drop(others);
            let growth = self.replicate();
            let is_within = self.check(heap.bytes_max, room + growth + CALL_BYTES, describe)
                && self.check(waiting.unsigned_abs(), room + WAITING_BYTES, describe);
            let response = response?;
            let is_cut = response.body().len() == CHUNK_BYTES;
            if !is_within || !matches!(response.status().as_u16(), 503 | 507) {
                return (!is_cut).then_some(response);
            }
            room = (room + room / 2).max(rng.u64(128 * KIB..192 * KIB));
        }
        None
    }

    /// Lets the server do its own work for some time.
    pub(crate) fn pass(&mut self, time: Duration) {
        let app = self.app.clone();
        self.runtime
            .spawn(async move { app.database().run_maintenance().await });
        let heap = measure(|| self.runtime.block_on(async { sleep(time).await }));
        // The log of this test keeps all commands.
        let mut entries = Vec::new();
        let noted = measure(|| entries.clone_from(&self.log.0.lock().expect("no panic")));
        let taken = heap.bytes_max.saturating_sub(noted.bytes_max);
        self.check(taken, STEP_BYTES, || "the server's own work".to_owned());
        self.replicate();
    }

    /// Applies the new entries at the follower. Its leader books the copies of each entry, and its work. Returns the growth of
    /// the data, which the server has checked against its headroom instead of booking it.
    fn replicate(&mut self) -> u64 {
        let mut growth = 0;
        let entries = std::mem::take(&mut *self.log.0.lock().expect("no panic"));
        let room = Annotation::Room(NodeRoom {
            retained: RetainedRoom::Results,
            short_lived: ShortLivedRoom::All,
            aborts: true,
            large_changes: false,
        });
        for (shard, command) in entries {
            let shard = &mut self.follower[usize::from(shard.0)];
            growth += shard.growth(&command);
            let work = match command {
                // Nobody may refuse it, so it is a step like the server's own work.
                Command::Finalize(_) => STEP_BYTES - ENTRY_BYTES,
                _ => {
                    COPIES_PER_REQUEST * shard.copied_bytes(&command)
                        + shard.deletion_work(&command).min(STEP_BYTES)
                }
            };
            let command = command.annotated([room, Annotation::BoundedDeletion]);
            let entry = postcard::to_vec(&command).expect("encoded");
            let heap = measure(|| {
                let command = postcard::from_bytes(&entry).expect("decoded");
                let _ = shard.unobserved(|shard| shard.apply(&command));
            });
            let booked = COPIES_PER_REQUEST * entry.len() as u64 + work;
            let describe = || {
                format!(
                    "an entry of {} bytes: {:.150}",
                    entry.len(),
                    format!("{:?}", command.unstamped())
                )
            };
            self.check(heap.bytes_max, booked + ENTRY_BYTES, describe);
        }
        growth
    }
}
