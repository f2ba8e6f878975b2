//! An address with a database behind it. The database can lose data and have a wrong clock, and the tools that use it
//! can die at any request.

use std::{
    future::pending,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::{HeaderMap, HeaderName, Request, Response, Uri};
use serde_json::{Value, json};
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
    time::Instant,
};
use trandb_client::{
    BodyStream, Client, ClientBuilder, Endpoint, RetryPolicy, TowerTransport, Transport,
    TransportError,
};
use trandb_common::wire::cluster::{GroupStatus, ReplicaRole};
use trandb_integration_tests::in_process::InProcessServer;

/// The true time at the beginning of a run, in 2030.
const BEGINNING_MS: u64 = 1_900_000_000_000;

/// The steady time of an event minus the log time of its server.
const STEADY_ORIGIN_MS: i64 = 1 << 40;

/// The true time of a run, on the paused clock.
#[derive(Clone, Copy)]
pub(super) struct TrueClock(Instant);

impl TrueClock {
    pub(super) fn start() -> Self {
        Self(Instant::now())
    }

    pub(super) fn now(self) -> u64 {
        BEGINNING_MS + u64::try_from(self.0.elapsed().as_millis()).expect("a short run")
    }
}

/// What a restart of a database loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Loss {
    /// Only its change logs.
    Changes,
    /// Its latest writes, by a crash. It keeps its id.
    Writes,
    /// A shard was recovered without its keys.
    Shard,
    /// All data, and so its id.
    All,
}

#[derive(Clone)]
pub(super) struct Site {
    pub(super) endpoint: String,
    clock: TrueClock,
    state: Arc<Mutex<State>>,
    /// Ends the streams at each restart.
    restarts: watch::Sender<()>,
}

struct State {
    server: InProcessServer,
    _maintenance: JoinSet<()>,
    id: u64,
    recoveries: u64,
    /// The present run, and those that have stopped cleanly.
    runs: Vec<String>,
    /// Whether the server tells its steady time, which it does not before its upgrade.
    is_upgraded: bool,
    /// Whether the server tells a protocol version with held keys, and lists claims.
    can_hold: bool,
    /// Whether the server tells that it is a cluster, which has no runs.
    is_cluster: bool,
    /// The error of the wall clock, in milliseconds.
    clock_error: i64,
    /// A path, and the time that its requests take to reach the server.
    delay: (&'static str, Duration),
}

/// Kills a tool after a number of its requests and responses.
#[derive(Default)]
pub(super) struct Fuse {
    /// 0 if the fuse is not armed.
    steps_left: AtomicU64,
    blown: Notify,
}

impl Fuse {
    pub(super) fn arm(&self, steps: u64) {
        self.steps_left.store(steps, Relaxed);
    }

    /// Returns `None` if the tool was killed.
    pub(super) async fn guard<T>(&self, tool: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.blown.notified() => None,
            result = tool => Some(result),
        }
    }

    async fn step(&self) {
        if self
            .steps_left
            .try_update(Relaxed, Relaxed, |left| left.checked_sub(1))
            == Ok(1)
        {
            self.blown.notify_waiters();
            pending::<()>().await;
        }
    }
}

fn start_server(clock: TrueClock, flags: &[&str]) -> (InProcessServer, JoinSet<()>) {
    let server = InProcessServer::starting_at(clock.now(), &[&["--shards=2"], flags].concat());
    let (app, mut maintenance) = (server.app.clone(), JoinSet::new());
    maintenance.spawn(async move { app.database().run_maintenance().await });
    (server, maintenance)
}

fn new_id() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Relaxed)
}

impl Site {
    pub(super) fn start(name: &str, clock: TrueClock) -> Self {
        Self::start_with(name, clock, &[])
    }

    /// The server's `flags` last until its first restart.
    pub(super) fn start_with(name: &str, clock: TrueClock, flags: &[&str]) -> Self {
        let (server, maintenance) = start_server(clock, flags);
        let state = State {
            server,
            _maintenance: maintenance,
            id: new_id(),
            recoveries: 0,
            runs: vec![new_id().to_string()],
            is_upgraded: true,
            can_hold: true,
            is_cluster: false,
            clock_error: 0,
            delay: ("", Duration::ZERO),
        };
        Self {
            endpoint: format!("http://{name}"),
            clock,
            state: Arc::new(Mutex::new(state)),
            restarts: watch::Sender::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("not poisoned")
    }

    /// The time of the database's wall clock.
    pub(super) fn wall_clock(&self) -> u64 {
        self.clock
            .now()
            .saturating_add_signed(self.state().clock_error)
    }

    pub(super) fn step_clock(&self, milliseconds: i64) {
        self.state().clock_error += milliseconds;
    }

    pub(super) fn delay(&self, path: &'static str, time: Duration) {
        self.state().delay = (path, time);
    }

    pub(super) fn set_upgraded(&self, is_upgraded: bool) {
        self.state().is_upgraded = is_upgraded;
    }

    pub(super) fn set_can_hold(&self, can_hold: bool) {
        self.state().can_hold = can_hold;
    }

    pub(super) fn pose_as_cluster(&self) {
        self.state().is_cluster = true;
    }

    /// Replaces the server by one that `fill` has given its keys.
    pub(super) async fn restart(&self, loss: Loss, fill: impl AsyncFnOnce(&Client)) {
        let (server, maintenance) = start_server(self.clock, &[]);
        let client = Client::builder().transport(TowerTransport::new(server.app.clone()));
        fill(&client.build().expect("legal")).await;
        let mut state = self.state();
        *state = State {
            server,
            _maintenance: maintenance,
            id: if loss == Loss::All {
                new_id()
            } else {
                state.id
            },
            recoveries: state.recoveries + u64::from(loss == Loss::Shard),
            runs: [
                &[new_id().to_string()],
                &state.runs[usize::from(loss != Loss::Changes)..],
            ]
            .concat(),
            is_upgraded: state.is_upgraded,
            can_hold: state.can_hold,
            is_cluster: state.is_cluster,
            clock_error: state.clock_error,
            delay: state.delay,
        };
        self.restarts.send_replace(());
    }

    pub(super) fn client(&self) -> Client {
        self.client_with(&Arc::default())
    }

    pub(super) fn client_with(&self, fuse: &Arc<Fuse>) -> Client {
        self.builder(fuse).build().expect("legal")
    }

    pub(super) fn client_without_retries(&self) -> Client {
        let builder = self.builder(&Arc::default()).retries(RetryPolicy::none());
        builder.build().expect("legal")
    }

    fn builder(&self, fuse: &Arc<Fuse>) -> ClientBuilder {
        let builder = Client::builder().endpoint(&self.endpoint);
        builder.transport(Link(self.clone(), Arc::clone(fuse)))
    }

    /// Adapts `request` to the server, whose own id is new after each restart. A request that names the site's id
    /// passes without it. Returns the headers for a request that asks for the id.
    fn translate_id(&self, request: &mut Request<Bytes>) -> HeaderMap {
        const NAME: HeaderName = HeaderName::from_static("trandb-database");
        let id = format!("{:016x}", self.state().id);
        let (headers, mut told) = (request.headers_mut(), HeaderMap::new());
        match headers.remove(NAME) {
            Some(asks) if asks == "?" => told.insert(NAME, id.parse().expect("a value")),
            Some(other) if other != id => headers.insert(NAME, other),
            _ => None,
        };
        told
    }

    fn describe(&self, overview: &Bytes) -> Bytes {
        let (mut overview, state): (Value, _) = (
            serde_json::from_slice(overview).expect("JSON"),
            self.state(),
        );
        overview["database"] = json!(format!("{:016x}", state.id));
        overview["runs"] = json!(state.runs);
        if state.is_cluster {
            overview["clustered"] = json!(true);
            overview["runs"] = json!([]);
        }
        if !state.can_hold {
            overview["protocol_version"] = json!(11);
        }
        overview["groups"] = json!([GroupStatus {
            shard: Some(0),
            epoch: 1 + state.recoveries,
            role: ReplicaRole::None,
            term: 0,
            leader: None,
            voters: Vec::new(),
            changing: false,
            lag: 0,
            lagging: std::collections::BTreeMap::new(),
            ready: true,
        }]);
        overview.to_string().into()
    }

    /// Gives the events of a full watch the times of this site's wall clock. The log time is the true time.
    fn redate(&self, events: &Bytes) -> Bytes {
        let state = self.state();
        let redate = |line: &str| {
            let Some(data) = line.strip_prefix("data: ") else {
                return line.to_owned();
            };
            let mut event: Value = serde_json::from_str(data).expect("JSON");
            let number = |value: &Value| value.as_i64().unwrap_or(0);
            let shift = number(&event["steady_time"]) - STEADY_ORIGIN_MS + state.clock_error
                - number(&event["time"]);
            event["time"] = json!((number(&event["time"]) + shift).max(0));
            for transaction in event["transactions"].as_array_mut().into_iter().flatten() {
                transaction["time"] = json!(number(&transaction["time"]) + shift);
            }
            if !state.is_upgraded {
                event["steady_time"] = Value::Null;
            }
            format!("data: {event}\n")
        };
        let lines = str::from_utf8(events).expect("text").split_inclusive('\n');
        lines.map(redate).collect::<String>().into()
    }
}

/// The way of one tool to a site.
struct Link(Site, Arc<Fuse>);

impl Transport for Link {
    async fn send(
        &self,
        endpoint: &Endpoint,
        mut request: Request<Bytes>,
    ) -> Result<Response<Bytes>, TransportError> {
        let (Self(site, fuse), is_overview) = (self, request.uri().path() == "/cluster");
        fuse.step().await;
        if request.uri().path() == "/claims" && !site.state().can_hold {
            *request.uri_mut() = Uri::from_static("/unknown");
        }
        let (path, delay) = site.state().delay;
        if request.uri().path() == path && !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        let server = TowerTransport::new(site.state().server.app.clone());
        let told = site.translate_id(&mut request);
        let mut response = server.send(endpoint, request).await?;
        response.headers_mut().extend(told);
        fuse.step().await;
        Ok(response.map(|body| {
            if is_overview {
                site.describe(&body)
            } else {
                body
            }
        }))
    }

    async fn open(
        &self,
        endpoint: &Endpoint,
        mut request: Request<Bytes>,
    ) -> Result<Response<BodyStream>, TransportError> {
        self.1.step().await;
        let (site, mut restarts) = (self.0.clone(), self.0.restarts.subscribe());
        let server = TowerTransport::new(site.state().server.app.clone());
        let told = site.translate_id(&mut request);
        let mut response = server.open(endpoint, request).await?;
        response.headers_mut().extend(told);
        let restarted = async move { drop(restarts.changed().await) };
        Ok(response.map(|body| {
            body.take_until(restarted)
                .map_ok(move |events| site.redate(&events))
                .boxed()
        }))
    }
}
