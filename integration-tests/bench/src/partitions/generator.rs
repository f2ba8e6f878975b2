//! The clients of the tenants. All of them share the calling thread.
//!
//! They send the requests of the Python client. A request goes to the leader of its key or prefix. Requests about
//! snapshots go to the nodes in turn.

use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use fastrand::Rng;
use hdrhistogram::Histogram;
use serde_json::{Value as Json, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    runtime::{self, Runtime},
    task::JoinSet,
    time::timeout,
};

use crate::{
    load::{DRAIN_TIMEOUT, LoadResult, thread_cpu_time},
    protocol::{
        client::{Client, Commit, Library},
        parse_response,
    },
    routes::Routes,
};

/// Enough tenants to use nearly all of 64 shards.
const TENANTS: usize = 256;

/// The keys in each folder of a tenant. `account/` has the transfers, `plain/` the other writes, and `fixed/` none.
const FOLDER_KEYS: usize = 10;

/// Time limit for writing all keys, and for reading all accounts.
const SETUP_TIMEOUT: Duration = Duration::from_mins(1);

/// A measured request, or a sequence of them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Write,
    /// A read of two accounts, and a commit that checks their versions. It starts again after a conflict.
    Transfer,
    Prefix,
    RangeCheck,
    /// The opening and the end of a snapshot.
    Snapshot,
}

impl Operation {
    /// Snapshots come last, since they start the change logs.
    pub(super) const ALL: [Self; 5] = [
        Self::Write,
        Self::Transfer,
        Self::Prefix,
        Self::RangeCheck,
        Self::Snapshot,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Write => "a plain write",
            Self::Transfer => "a transfer",
            Self::Prefix => "a prefix of 10 keys",
            Self::RangeCheck => "a commit that checks a range",
            Self::Snapshot => "a snapshot",
        }
    }
}

/// The data of a tenant.
struct Tenant {
    prefix: String,
    /// The value of all keys but the accounts.
    text: String,
    /// The page of the folder `fixed/`.
    fixed: Json,
}

/// Operations of random tenants on one cluster.
pub(super) struct Generator {
    runtime: Runtime,
    /// The routes of the requests before and after the measurements.
    setup_routes: Routes,
    python: Arc<Client>,
    tenants: Arc<[Tenant]>,
    random: Rng,
}

impl Generator {
    /// Writes the keys of all tenants.
    pub(super) fn fill(addresses: &[SocketAddr], value_bytes: usize) -> anyhow::Result<Self> {
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let (setup_routes, python) = (
            Routes::any_node(addresses),
            Arc::new(Client::new(Library::Python)),
        );
        let tenants = block_on(&runtime, SETUP_TIMEOUT, async {
            let mut caller = Caller::connect(&setup_routes, &python).await?;
            let mut tenants = Vec::new();
            for number in 0..TENANTS {
                let (prefix, text) = (format!("tenant/{number}/"), "v".repeat(value_bytes));
                let mut commit = Commit::default();
                for (folder, text) in [("account", "0"), ("plain", &text), ("fixed", &text)] {
                    for key in 0..FOLDER_KEYS {
                        commit.put(&format!("{prefix}{folder}/{key}"), text.as_bytes());
                    }
                }
                python.commit(&commit, &mut caller.request);
                caller.call(None).await?;
                let fixed = caller.read_folder(&prefix, "fixed").await?;
                tenants.push(Tenant {
                    prefix,
                    text,
                    fixed,
                });
            }
            Ok(tenants)
        })?;
        Ok(Self {
            runtime,
            setup_routes,
            python,
            tenants: tenants.into(),
            random: Rng::with_seed(1),
        })
    }

    /// Runs `clients` clients for `duration`.
    pub(super) fn run(
        &mut self,
        routes: &Routes,
        operation: Operation,
        clients: usize,
        duration: Duration,
    ) -> anyhow::Result<LoadResult> {
        let (start, cpu_before, mut latency) =
            (Instant::now(), thread_cpu_time()?, Histogram::new(3)?);
        block_on(&self.runtime, duration + DRAIN_TIMEOUT, async {
            let mut runs = JoinSet::new();
            for turn in 0..clients {
                let caller = Caller {
                    turn,
                    ..Caller::connect(routes, &self.python).await?
                };
                let (tenants, random) = (Arc::clone(&self.tenants), self.random.fork());
                runs.spawn(run_client(
                    operation,
                    caller,
                    tenants,
                    random,
                    start + duration,
                ));
            }
            while let Some(run) = runs.join_next().await {
                for time in run?? {
                    latency.record(u64::try_from(time.as_nanos())?)?;
                }
            }
            Ok(())
        })?;
        let result = LoadResult {
            succeeded: latency.len(),
            failed: 0,
            unavailable: 0,
            first_failure: None,
            unsent: 0,
            elapsed: start.elapsed(),
            latency,
            generator_cpu: thread_cpu_time()?.saturating_sub(cpu_before),
        };
        result.ensure_success()
    }

    /// Fails if transfers have changed the total of a tenant's accounts.
    pub(super) fn check_totals(&self) -> anyhow::Result<()> {
        block_on(&self.runtime, SETUP_TIMEOUT, async {
            let mut caller = Caller::connect(&self.setup_routes, &self.python).await?;
            for Tenant { prefix, .. } in &*self.tenants {
                let page = caller.read_folder(prefix, "account").await?;
                let balances = (0..FOLDER_KEYS).map(|key| balance(&page["values"][key]));
                let total = balances.sum::<anyhow::Result<i64>>()?;
                ensure!(total == 0, "the total of {prefix} is {total} instead of 0");
            }
            Ok(())
        })
    }
}

fn block_on<T>(
    runtime: &Runtime,
    limit: Duration,
    requests: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let result = runtime.block_on(async { timeout(limit, requests).await });
    result.with_context(|| format!("requests are still in progress after {limit:?}"))?
}

/// Begins operations until `end`, and returns their latencies.
async fn run_client(
    operation: Operation,
    mut caller: Caller,
    tenants: Arc<[Tenant]>,
    mut random: Rng,
    end: Instant,
) -> anyhow::Result<Vec<Duration>> {
    let mut latencies = Vec::new();
    while Instant::now() < end {
        let start = Instant::now();
        let tenant = &tenants[random.usize(..tenants.len())];
        caller.run(operation, tenant, &mut random).await?;
        latencies.push(start.elapsed());
    }
    Ok(latencies)
}

/// Parses a row of a page, which has text, or a read of a transaction, which has base64.
fn balance(row: &Json) -> anyhow::Result<i64> {
    let value = match row["value"].as_str() {
        Some(value) => BASE64.decode(value)?,
        None => row["text"].as_str().unwrap_or_default().into(),
    };
    trandb_common::mutation::parse_integer(&value).with_context(|| format!("{row} is no account"))
}

/// A client with one request at a time.
struct Caller {
    /// A connection to each node.
    streams: Vec<TcpStream>,
    routes: Routes,
    turn: usize,
    python: Arc<Client>,
    /// The next request.
    request: Vec<u8>,
}

impl Caller {
    async fn connect(routes: &Routes, python: &Arc<Client>) -> anyhow::Result<Self> {
        let mut streams = Vec::new();
        for address in &routes.addresses {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            streams.push(stream);
        }
        Ok(Self {
            streams,
            routes: routes.clone(),
            turn: 0,
            python: Arc::clone(python),
            request: Vec::new(),
        })
    }

    async fn run(
        &mut self,
        operation: Operation,
        tenant: &Tenant,
        random: &mut Rng,
    ) -> anyhow::Result<()> {
        let Tenant {
            prefix,
            text,
            fixed,
        } = tenant;
        let key = random.usize(..FOLDER_KEYS);
        match operation {
            Operation::Write => {
                let key = format!("{prefix}plain/{key}");
                self.python.put(&key, text.as_bytes(), &mut self.request);
                self.call(Some(&key)).await?;
            }
            Operation::Transfer => {
                let other = (key + random.usize(1..FOLDER_KEYS)) % FOLDER_KEYS;
                let [from, to] = [key, other].map(|key| format!("{prefix}account/{key}"));
                while !self.try_transfer(&from, &to).await? {}
            }
            Operation::Prefix => {
                let page = self.read_folder(prefix, "fixed").await?;
                ensure!(page == *fixed, "a page has changed to {page}");
            }
            Operation::RangeCheck => {
                let (key, mut commit) = (format!("{prefix}plain/{key}"), Commit::default());
                commit.check(&fixed["range"].to_string());
                commit.put(&key, text.as_bytes());
                self.python.commit(&commit, &mut self.request);
                self.call(Some(&key)).await?;
            }
            Operation::Snapshot => {
                let body = json!({"prefix": prefix, "ttl": 60}).to_string();
                self.python.post("/snapshots", &body, &mut self.request);
                let opened: Json = self.call(None).await?.parse()?;
                let id = opened["snapshot"]
                    .as_str()
                    .context("a snapshot has no id")?;
                self.python
                    .delete(&format!("/snapshots/{id}"), &mut self.request);
                self.call(None).await?;
            }
        }
        Ok(())
    }

    /// Moves 1 between two accounts. Returns `false` after a conflict.
    async fn try_transfer(&mut self, from: &str, to: &str) -> anyhow::Result<bool> {
        self.python.get_many(&[from, to], &mut self.request);
        let read: Json = self.call(Some(from)).await?.parse()?;
        let mut commit = Commit::default();
        for (key, row, amount) in [(from, &read["reads"][0], -1), (to, &read["reads"][1], 1)] {
            ensure!(row["key"] == key, "{row} is not {key}");
            commit.check_version(key, row["version"].as_str().context("no version")?);
            commit.put(key, (balance(row)? + amount).to_string().as_bytes());
        }
        self.python.commit(&commit, &mut self.request);
        let (status, body) = self.send(Some(from)).await?;
        ensure!(matches!(status, 200 | 409), "a transfer: {status} {body}");
        Ok(status == 200)
    }

    async fn read_folder(&mut self, tenant: &str, folder: &str) -> anyhow::Result<Json> {
        let prefix = format!("{tenant}{folder}/");
        self.python.page(&prefix, &mut self.request);
        let page: Json = self.call(Some(&prefix)).await?.parse()?;
        let keys = page["values"].as_array().map(Vec::len);
        ensure!(keys == Some(FOLDER_KEYS), "{page} is not a whole folder");
        Ok(page)
    }

    /// Sends the request, which must succeed. Returns the body of its response.
    async fn call(&mut self, key: Option<&str>) -> anyhow::Result<String> {
        let (status, body) = self.send(key).await?;
        ensure!(status < 300, "unexpected response: {status} {body}");
        Ok(body)
    }

    /// Sends the request to the leader of `key`, and then the receipts that are due.
    async fn send(&mut self, key: Option<&str>) -> anyhow::Result<(u16, String)> {
        self.turn = (self.turn + 1) % self.streams.len();
        let node = key
            .and_then(|key| self.routes.leader(key))
            .unwrap_or(self.turn);
        let response = self.exchange(node).await?;
        if self.python.acknowledge(&mut self.request) {
            let (status, body) = self.exchange(node).await?;
            ensure!(status == 200, "receipts were refused: {body}");
        }
        Ok(response)
    }

    async fn exchange(&mut self, node: usize) -> anyhow::Result<(u16, String)> {
        let stream = &mut self.streams[node];
        stream.write_all(&self.request).await?;
        self.request.clear();
        let mut inbound = Vec::with_capacity(4096);
        loop {
            let bytes = stream.read_buf(&mut inbound).await?;
            ensure!(bytes > 0, "the server closed a connection");
            if let Some(response) = parse_response(&inbound)? {
                self.python.note_response(&response);
                return Ok((response.status, str::from_utf8(response.body)?.to_owned()));
            }
        }
    }
}
