//! Sends the calls of a program to random nodes, and records their replies.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use fastrand::Rng;
use futures_util::{
    StreamExt as _,
    future::{join, join_all, join3},
    stream,
};
use http::Response;
use tokio::{
    sync::{mpsc, watch},
    time::{sleep, timeout},
};
use trandb_client::{Client, ClientBuilder, Endpoint};
use trandb_model::{
    api::{
        Call, ClaimAction, PREFIX, Page, Query, Range, Reply, Request, Row, Rows, Snapshot, Token,
        Transaction, WatchRequest, WatchStart, Write,
    },
    coverage,
    generator::{Choices, Feature, Generator, Move, Program},
    judge::{Copied, Environment, Event, FORGOTTEN_WITHIN, History, Record, judge_without_events},
    spec::{ADMIN, CLAIMED},
};

use super::{
    cbor,
    copies::Copies,
    timeline::Timeline,
    transport::LossyTransport,
    watchers::{END, Ending, Watcher},
};
use crate::{
    counts::Tally,
    faults::network::{Backend, Sender},
    seed::Seed,
};

/// The share of the calls' requests and responses that are lost, in percent.
const LOSS_PERCENT: u8 = 3;

/// The same for a watcher, whose chunks are also cut.
const WATCHER_LOSS_PERCENT: [u8; 4] = [0, 0, 5, 40];

/// A crashed coordinator never responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

/// The copies of a request with an id after which the client aborts it.
const TRIES_MAX: usize = 3;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Each refused attempt takes room for some seconds, so quick repeats would keep a small budget full.
const NO_ROOM_PAUSE: Duration = Duration::from_secs(2);

/// The longest time to live of a session in a program, in seconds.
const SESSION_TTL_MAX: u64 = 4;

/// The time in which the keys of all sessions must go after the last call.
const SESSION_END_MAX: Duration = Duration::from_mins(2);

/// The clients of one program.
pub(super) struct Driver<'a, D> {
    backend: Arc<D>,
    transport: LossyTransport<D>,
    endpoints: &'a [String],
    program: &'a Program,
    environment: Environment,
    has_copies: bool,
    tally: &'a Tally,
    timeline: Timeline,
    generator: Mutex<Generator>,
    records: Mutex<Vec<Record>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn received<T>(mut receiver: mpsc::UnboundedReceiver<T>) -> impl stream::Stream<Item = T> {
    stream::poll_fn(move |context| receiver.poll_recv(context))
}

fn all_keys(limit: usize) -> Page {
    Page {
        range: Range::prefix(PREFIX),
        limit: Some(limit),
        is_reverse: false,
    }
}

impl<'a, D: Backend> Driver<'a, D> {
    pub(super) fn new(
        backend: Arc<D>,
        endpoints: &'a [String],
        program: &'a Program,
        seed: Seed,
        environment: Environment,
        tally: &'a Tally,
    ) -> Self {
        let choices = match &program.decisions {
            Some(bytes) => Choices::Bytes(bytes.clone().into_iter()),
            None => Choices::Random(seed.rng("calls")),
        };
        Self {
            transport: LossyTransport::new(
                Arc::clone(&backend),
                seed.rng("losses"),
                LOSS_PERCENT,
                tally.clone(),
            ),
            backend,
            endpoints,
            program,
            environment,
            has_copies: false,
            tally,
            timeline: Timeline::start(),
            generator: Mutex::new(Generator::new(program.clone(), choices)),
            records: Mutex::default(),
        }
    }

    /// Lets a continuous backup and a mirror run beside the program.
    pub(super) fn with_copies(self, has_copies: bool) -> Self {
        Self { has_copies, ..self }
    }

    /// Removes the claims and keys of a program that was cut off, once its last requests have ended.
    pub(super) async fn clean_up(self) {
        sleep(Duration::from_millis(Transaction::TIMEOUT_MS)).await;
        if self.program.has(Feature::Claims) {
            self.end_claims().await;
        }
        // Only a write finds a due key, whose expiry the next program would see. The same holds for a claim that a node
        // with an old protocol has not listed.
        self.insist_despite_claims(Call::Commit(Transaction {
            writes: Generator::watched_keys().map(Write::Delete).collect(),
            ..Transaction::default()
        }))
        .await;
        self.delete_all_keys().await;
    }

    /// Runs the program, and removes its keys. Returns `None` if the history lacks events for a good reason. Its
    /// replies are then judged by themselves.
    pub(super) async fn run(self) -> Result<Option<History>, String> {
        let all = WatchRequest {
            keys: Range::prefix(PREFIX),
            start: WatchStart::Now,
            is_full: false,
            token: self.program.has(Feature::Rights).then_some(&ADMIN),
        };
        let first = loop {
            match self.begin_watch(all.clone()).await? {
                Some(watcher) => break watcher,
                None => sleep(RETRY_PAUSE).await,
            }
        };
        let (begun, watchers) = mpsc::unbounded_channel();
        let follow = |watcher: Watcher| watcher.follow(&self.timeline);
        let (called, first, others) = join3(
            async {
                let (end, ends) = watch::channel(false);
                let calls = async {
                    let called = self.make_calls(begun).await;
                    end.send_replace(true);
                    called
                };
                let (called, copies) = join(calls, self.make_copies(ends)).await;
                called.and(self.finish().await).and(copies)
            },
            follow(first),
            received(watchers)
                .map(follow)
                .buffer_unordered(usize::MAX)
                .collect::<Vec<_>>(),
        )
        .await;
        let records = std::mem::take(&mut *lock(&self.records));
        self.delete_all_keys().await;
        let copies = called?;
        let Some((first, arrivals)) = self.unless_lost(first)? else {
            judge_without_events(&History {
                environment: self.environment,
                records,
                ..History::default()
            })?;
            return Ok(None);
        };
        let events = arrivals
            .into_iter()
            .zip(first.events)
            .map(|(arrived, changes)| Event { arrived, changes });
        let mut history = History {
            environment: self.environment,
            records,
            events: events.collect(),
            watches: Vec::new(),
            copies,
        };
        for other in others {
            history
                .watches
                .extend(self.unless_lost(other)?.map(|(watch, _)| watch));
        }
        Ok(Some(history))
    }

    /// Only a small change log may drop the changes that a watch needs.
    fn unless_lost<T>(&self, followed: Result<T, Ending>) -> Result<Option<T>, String> {
        match followed {
            Ok(followed) => Ok(Some(followed)),
            Err(Ending::Lost) if self.environment.may_drop_changes => Ok(None),
            Err(Ending::Lost) => Err("a watch has lost its changes".to_owned()),
            Err(Ending::Unavailable) => Ok(None),
            Err(Ending::Refused(status)) => Err(format!("a watch is refused with {status}")),
            Err(Ending::Failed(why)) => Err(why),
        }
    }

    async fn make_copies(&self, ends: watch::Receiver<bool>) -> Result<Vec<Copied>, String> {
        if !self.has_copies {
            return Ok(Vec::new());
        }
        let mut rng = self.transport.fork_rng();
        let is_calm = !self.environment.has_faults && !self.environment.may_drop_changes;
        let source = self.lossy_transport(rng.fork(), if is_calm { 0 } else { LOSS_PERCENT });
        let copies = Copies {
            source: self.client(source.with_short_pages(), None),
            timeline: &self.timeline,
            tally: self.tally,
            is_calm,
            ends,
        };
        copies.make(rng).await
    }

    /// Runs all clients, with their late requests and the beginnings of their watches.
    async fn make_calls(&self, begun: mpsc::UnboundedSender<Watcher>) -> Result<(), String> {
        let (detach, detached) = mpsc::unbounded_channel();
        let clients = join_all((0..self.program.clients).map(|_| self.run_client(detach.clone())));
        drop(detach);
        let begun = &begun;
        let beside = received(detached).map(|next| async move {
            match next {
                Move::SendLate(request, delay) => {
                    sleep(delay).await;
                    self.send(&request).await;
                }
                Move::Watch(request) => {
                    let watcher = self.begin_watch(request).await?;
                    if let Some(watcher) = watcher {
                        drop(begun.send(watcher));
                    }
                }
                Move::Send(_) | Move::Pause(_) | Move::AwaitRound => {
                    unreachable!("the client waits for it")
                }
            }
            Ok(())
        });
        let (_, results) = join(
            clients,
            beside.buffer_unordered(usize::MAX).collect::<Vec<_>>(),
        )
        .await;
        results.into_iter().collect()
    }

    async fn run_client(&self, detach: mpsc::UnboundedSender<Move>) {
        loop {
            let next = lock(&self.generator).next_move();
            match next {
                None => return,
                Some(Move::Pause(time)) => sleep(time).await,
                Some(Move::AwaitRound) => self.timeline.await_whole_second().await,
                Some(Move::Send(request)) => self.send_until_decided(&request).await,
                Some(other) => drop(detach.send(other)),
            }
        }
    }

    /// Repeats a request with an id while its outcome is open, and finally aborts it.
    async fn send_until_decided(&self, request: &Request) {
        for _ in 0..TRIES_MAX {
            if !self.send(request).await.is_undecided() || request.call.id().is_none() {
                return;
            }
            sleep(RETRY_PAUSE).await;
        }
        let call = Call::Abort(request.call.id().cloned().unwrap_or_default());
        self.send(&Request {
            call,
            token: request.token,
        })
        .await;
    }

    /// Sends a request once, and records it.
    async fn send(&self, request: &Request) -> Reply {
        let record = self.exchange(request.clone()).await;
        lock(&self.generator).observe(request, &record.reply);
        let reply = record.reply.clone();
        lock(&self.records).push(record);
        reply
    }

    async fn exchange(&self, request: Request) -> Record {
        let mut rng = self.transport.fork_rng();
        sleep(Duration::from_millis(rng.u64(..3))).await;
        let endpoint: Endpoint = rng
            .choice(self.endpoints)
            .expect("an endpoint")
            .parse()
            .expect("a legal endpoint");
        let sender = Sender::ALL[rng.usize(..Sender::ALL.len())];
        let is_cbor = sender == Sender::Rust && matches!(request.call, Call::Commit(_));
        let mut message = request.to_http();
        if request
            .token
            .is_none_or(|token| token.refusal(&request.call).is_none())
        {
            self.tally.cover(coverage::of_request(&message));
        }
        if is_cbor {
            message = cbor::encode(message);
        }
        let invoked = self.timeline.now();
        let sending = self.transport.send_as(sender, &endpoint, message);
        let reply = match timeout(RESPONSE_TIMEOUT, sending).await {
            Ok(Ok(response)) if is_cbor => decode(&request.call, &cbor::decode(response)),
            Ok(Ok(response)) => decode(&request.call, &response),
            Ok(Err(_)) | Err(_) => Reply::Lost,
        };
        Record {
            request,
            reply,
            invoked,
            completed: self.timeline.now(),
        }
    }

    /// Repeats a call until the faults let it have a result, and ends the claims if a restore refuses it. The runner
    /// limits the time.
    async fn insist(&self, call: Call) -> Reply {
        let request = lock(&self.generator).as_admin(call);
        loop {
            match self.send(&request).await {
                reply if reply.reason() == Some("loading") => Box::pin(self.end_claims()).await,
                reply if reply.is_undecided() => sleep(pause_after(&reply)).await,
                reply => return reply,
            }
        }
    }

    /// Like [`insist`](Self::insist), and ends all claims if one refuses the call.
    async fn insist_despite_claims(&self, call: Call) -> Reply {
        loop {
            match self.insist(call.clone()).await {
                reply if reply.reason() == Some(CLAIMED) => self.end_claims().await,
                reply => return reply,
            }
        }
    }

    /// Ends all claims as an operator would. Gives up at a node whose protocol has none.
    async fn end_claims(&self) {
        let list = lock(&self.generator).as_admin(Call::ListClaims);
        loop {
            match self.send(&list).await {
                Reply::Claims(claims) if claims.is_empty() => return,
                Reply::Claims(claims) => {
                    for claim in claims {
                        self.insist(Call::Commit(Transaction {
                            claim: Some((claim, ClaimAction::End)),
                            ..Transaction::default()
                        }))
                        .await;
                    }
                }
                _ => sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Returns `None` if faults, limits or rights prevent the watch.
    async fn begin_watch(&self, request: WatchRequest) -> Result<Option<Watcher>, String> {
        let mut rng = self.transport.fork_rng();
        let is_lossy = !(self.environment.has_small_budgets || self.environment.has_large_results);
        let loss_percent = rng
            .choice(WATCHER_LOSS_PERCENT)
            .filter(|_| is_lossy)
            .unwrap_or(0);
        let (client, refusal) = (
            self.client(self.lossy_transport(rng, loss_percent), request.token),
            request.refusal(),
        );
        match (
            Watcher::begin(&client, request, &self.timeline).await,
            refusal,
        ) {
            (Err(Ending::Refused(status)), Some(expected)) if status == expected => Ok(None),
            (Ok(_) | Err(Ending::Lost), Some(_)) => {
                Err("a watch that must be refused has begun".to_owned())
            }
            (begun, _) => self.unless_lost(begun),
        }
    }

    fn lossy_transport(&self, rng: Rng, loss_percent: u8) -> LossyTransport<D> {
        let backend = Arc::clone(&self.backend);
        LossyTransport::new(backend, rng, loss_percent, self.tally.clone())
    }

    fn client(&self, transport: LossyTransport<D>, token: Option<&Token>) -> Client {
        let (mut endpoints, mut rng) = (self.endpoints.to_vec(), transport.fork_rng());
        rng.shuffle(&mut endpoints);
        let builder = endpoints
            .iter()
            .fold(Client::builder(), ClientBuilder::endpoint)
            .jitter_seed(rng.u64(..));
        token
            .iter()
            .map(|token| token.name)
            .fold(builder, ClientBuilder::token)
            .transport(transport)
            .build()
            .expect("legal settings")
    }

    /// Reads the final state, ends the snapshots and claims, and then writes the transaction at which all watches end.
    async fn finish(&self) -> Result<(), String> {
        let repeats = lock(&self.generator).final_repeats();
        let repeating =
            stream::iter(&repeats).for_each_concurrent(self.program.clients, |request| async {
                self.send(request).await;
            });
        repeating.await;
        if lock(&self.records)
            .iter()
            .any(|record| record.reply.is_unknown())
        {
            sleep(Duration::from_millis(Transaction::TIMEOUT_MS)).await;
        }
        let sessions = timeout(SESSION_END_MAX, self.wait_for_end_of_sessions()).await;
        let has_ranges = self
            .program
            .features
            .iter()
            .any(|feature| [Feature::Ranges, Feature::ManyKeys].contains(feature));
        let last_read = if has_ranges {
            Query::Page(all_keys(10_000))
        } else {
            Query::Values(Generator::watched_keys().collect())
        };
        self.insist(Call::Read(last_read, None)).await;
        self.ask_for_acknowledged_outcomes().await;
        let snapshots = lock(&self.generator).snapshots();
        for snapshot in snapshots {
            self.end_snapshot(snapshot).await;
        }
        if self.program.has(Feature::Claims) {
            self.end_claims().await;
        }
        if self.environment.has_small_budgets {
            self.delete_all_keys().await;
        }
        // Deleting the range makes this transaction conflict with every write. So its event comes last, even in a
        // cluster. Where ranges are limited, the puts reach all keys.
        let limits = self.environment.limits;
        let may_delete = has_ranges && limits.range_keys.or(limits.read_bytes).is_none();
        let mut writes =
            Vec::from_iter(may_delete.then(|| Write::DeleteRange(Range::prefix(PREFIX))));
        writes.extend(Generator::watched_keys().map(|key| Write::Put(key, END.into(), None, None)));
        let end = lock(&self.generator).as_admin(Call::Commit(Transaction {
            writes,
            ..Transaction::default()
        }));
        let mut is_unknown = false;
        while let reply = self.exchange(end.clone()).await.reply
            && !matches!(reply, Reply::Committed(_))
        {
            is_unknown |= reply.is_unknown();
            if reply.reason() == Some(CLAIMED) {
                self.end_claims().await;
            }
            sleep(pause_after(&reply)).await;
        }
        if is_unknown {
            sleep(Duration::from_millis(Transaction::TIMEOUT_MS)).await;
        }
        sessions.map_err(|_| "a key has outlived its session".to_owned())
    }

    async fn ask_for_acknowledged_outcomes(&self) {
        let ids = lock(&self.generator).acknowledged();
        if self.environment.delivers_acknowledgements() && !ids.is_empty() {
            sleep(FORGOTTEN_WITHIN).await;
            for id in ids {
                self.insist(Call::Status(id)).await;
            }
        }
    }

    /// Ends a snapshot. If that takes several tries, each shard is asked whether it still serves the snapshot.
    async fn end_snapshot(&self, snapshot: Snapshot) {
        let end = lock(&self.generator).as_admin(Call::EndSnapshot(snapshot.clone()));
        if self.send(&end).await.is_undecided() {
            self.insist(end.call).await;
            for key in Generator::watched_keys().filter(|key| key.starts_with(&snapshot.prefix)) {
                self.insist(Call::Read(Query::Get(key, None), Some(snapshot.clone())))
                    .await;
            }
        }
    }

    /// Waits until all sessions are over, and no key has a time to live by its session alone.
    async fn wait_for_end_of_sessions(&self) {
        if self.program.has(Feature::Sessions) {
            sleep(Duration::from_secs(SESSION_TTL_MAX + 1)).await;
        }
        let short_lived = async |has_session_ttls| {
            let listing = Query::List {
                page: all_keys(1_000),
                consistent: Some(false),
                has_session_ttls,
                delimiters: &[],
            };
            match self.insist(Call::Read(listing, None)).await {
                Reply::Rows(found) => found
                    .rows
                    .iter()
                    .filter(|row| row.ttl.is_some_and(|ttl| ttl <= SESSION_TTL_MAX))
                    .count(),
                _ => 0,
            }
        };
        while self.program.has(Feature::Sessions)
            && short_lived(true).await > short_lived(false).await
        {
            sleep(Duration::from_secs(1)).await;
        }
    }

    async fn delete_all_keys(&self) {
        while matches!(
            self.insist_despite_claims(Call::DeleteMany(all_keys(1_000)))
                .await,
            Reply::Deleted(_, 1.., _)
        ) {}
    }
}

/// The pause before a refused call is repeated.
fn pause_after(reply: &Reply) -> Duration {
    match reply {
        Reply::Failed(it) if it.status == 507 || it.reason == "outcomes_full" => NO_ROOM_PAUSE,
        _ => RETRY_PAUSE,
    }
}

fn decode(call: &Call, response: &Response<Bytes>) -> Reply {
    match (call, call.decode(response)) {
        (Call::Read(Query::Backup, _), Reply::Done) => read_backup(response.body()).map_or_else(
            || Reply::Malformed("a damaged backup".to_owned()),
            Reply::Rows,
        ),
        (_, reply) => reply,
    }
}

/// The keys of a program in the file of a backup, or `None` if the file is damaged.
fn read_backup(file: &[u8]) -> Option<Rows> {
    let (mut decoder, mut rows) = (trandb_backup::Decoder::default(), Vec::new());
    decoder.push(file);
    while let Some(block) = decoder.next_block().ok()? {
        rows.extend(block.into_iter().map(|(key, value, ttl)| Row {
            key: key.to_string(),
            value: Some(value.into_bytes()),
            ttl: ttl.map(|ttl| Duration::from(ttl).as_secs()),
            ..Row::default()
        }));
    }
    decoder.finish().ok()?;
    rows.retain(|row| row.key.starts_with(PREFIX));
    Some(Rows {
        rows,
        ..Rows::default()
    })
}
