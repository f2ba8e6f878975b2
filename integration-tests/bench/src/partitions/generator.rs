//! The clients of the tenants. All of them share the calling thread.

use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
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
    protocol::parse_response,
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
    addresses: Vec<SocketAddr>,
    tenants: Arc<[Tenant]>,
    random: Rng,
}

impl Generator {
    /// Writes the keys of all tenants.
    pub(super) fn fill(addresses: &[SocketAddr], value_bytes: usize) -> anyhow::Result<Self> {
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let tenants = block_on(&runtime, SETUP_TIMEOUT, async {
            let (mut connection, mut tenants) = (Connection::open(addresses[0]).await?, Vec::new());
            for number in 0..TENANTS {
                let (prefix, text) = (format!("tenant/{number}/"), "v".repeat(value_bytes));
                let mut writes = Vec::new();
                for (folder, text) in [("account", "0"), ("plain", &text), ("fixed", &text)] {
                    writes.extend(
                        (0..FOLDER_KEYS).map(|key| put(&format!("{prefix}{folder}/{key}"), text)),
                    );
                }
                connection
                    .post("/transactions", &json!({"writes": writes}))
                    .await?;
                let fixed = connection.read_folder(&prefix, "fixed").await?;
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
            addresses: addresses.to_vec(),
            tenants: tenants.into(),
            random: Rng::with_seed(1),
        })
    }

    /// Runs `clients` clients for `duration`. They are assigned to the nodes in turn. A single client uses all nodes.
    pub(super) fn run(
        &mut self,
        operation: Operation,
        clients: usize,
        duration: Duration,
    ) -> anyhow::Result<LoadResult> {
        let nodes_per_client = if clients == 1 {
            self.addresses.len()
        } else {
            1
        };
        let (start, cpu_before, mut latency) =
            (Instant::now(), thread_cpu_time()?, Histogram::new(3)?);
        block_on(&self.runtime, duration + DRAIN_TIMEOUT, async {
            let mut runs = JoinSet::new();
            for client in 0..clients {
                let mut connections = Vec::new();
                for address in self
                    .addresses
                    .iter()
                    .cycle()
                    .skip(client)
                    .take(nodes_per_client)
                {
                    connections.push(Connection::open(*address).await?);
                }
                let (tenants, random) = (Arc::clone(&self.tenants), self.random.fork());
                runs.spawn(run_client(
                    operation,
                    connections,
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
            let mut connection = Connection::open(self.addresses[0]).await?;
            for Tenant { prefix, .. } in &*self.tenants {
                let page = connection.read_folder(prefix, "account").await?;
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
    mut connections: Vec<Connection>,
    tenants: Arc<[Tenant]>,
    mut random: Rng,
    end: Instant,
) -> anyhow::Result<Vec<Duration>> {
    let mut latencies = Vec::new();
    while Instant::now() < end {
        let (start, turn) = (Instant::now(), latencies.len() % connections.len());
        let tenant = &tenants[random.usize(..tenants.len())];
        connections[turn]
            .run(operation, tenant, &mut random)
            .await?;
        latencies.push(start.elapsed());
    }
    Ok(latencies)
}

fn put(key: &str, text: &str) -> Json {
    json!({"op": "put", "key": key, "text": text})
}

fn balance(row: &Json) -> anyhow::Result<i64> {
    let balance = row["text"].as_str().and_then(|text| text.parse().ok());
    balance.with_context(|| format!("{row} is no account"))
}

struct Connection(TcpStream);

impl Connection {
    async fn open(address: SocketAddr) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self(stream))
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
                let key = format!("{prefix}plain/{key}").replace('/', "%2F");
                self.call("PUT", &format!("/keys/{key}"), text).await?;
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
                let write = put(&format!("{prefix}plain/{key}"), text);
                let body = json!({"checks": [fixed["range"]], "writes": [write]});
                self.post("/transactions", &body).await?;
            }
            Operation::Snapshot => {
                let opened = self.post("/snapshots", &json!({"prefix": prefix})).await?;
                let id = opened["snapshot"]
                    .as_str()
                    .context("a snapshot has no id")?;
                self.call("DELETE", &format!("/snapshots/{id}"), "").await?;
            }
        }
        Ok(())
    }

    /// Moves 1 between two accounts. Returns `false` after a conflict.
    async fn try_transfer(&mut self, from: &str, to: &str) -> anyhow::Result<bool> {
        let read = self.get(&format!("/values?key={from}&key={to}")).await?;
        let (mut checks, mut writes) = (Vec::new(), Vec::new());
        for (key, row, amount) in [(from, &read["values"][0], -1), (to, &read["values"][1], 1)] {
            ensure!(row["key"] == key, "{row} is not {key}");
            checks.push(json!({"key": key, "version": row["version"]}));
            writes.push(put(key, &(balance(row)? + amount).to_string()));
        }
        let body = json!({"checks": checks, "writes": writes}).to_string();
        let (status, body) = self.send("POST", "/transactions", &body).await?;
        ensure!(matches!(status, 200 | 409), "a transfer: {status} {body}");
        Ok(status == 200)
    }

    async fn read_folder(&mut self, tenant: &str, folder: &str) -> anyhow::Result<Json> {
        let page = self
            .get(&format!("/values?prefix={tenant}{folder}/"))
            .await?;
        let keys = page["values"].as_array().map(Vec::len);
        ensure!(keys == Some(FOLDER_KEYS), "{page} is not a whole folder");
        Ok(page)
    }

    async fn get(&mut self, path: &str) -> anyhow::Result<Json> {
        Ok(self.call("GET", path, "").await?.parse()?)
    }

    async fn post(&mut self, path: &str, body: &Json) -> anyhow::Result<Json> {
        Ok(self.call("POST", path, &body.to_string()).await?.parse()?)
    }

    /// Sends a request that must succeed. Returns the body of its response.
    async fn call(&mut self, method: &str, path: &str, body: &str) -> anyhow::Result<String> {
        let (status, body) = self.send(method, path, body).await?;
        ensure!(status < 300, "{method} {path}: {status} {body}");
        Ok(body)
    }

    async fn send(
        &mut self,
        method: &str,
        path: &str,
        body: &str,
    ) -> anyhow::Result<(u16, String)> {
        let length = body.len();
        let headers = match method {
            "POST" => format!("content-type: application/json\r\ncontent-length: {length}\r\n"),
            "PUT" => format!("content-length: {length}\r\n"),
            _ => String::new(),
        };
        let request = format!("{method} {path} HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n{body}");
        self.0.write_all(request.as_bytes()).await?;
        let mut inbound = Vec::with_capacity(4096);
        loop {
            let bytes = self.0.read_buf(&mut inbound).await?;
            ensure!(bytes > 0, "the server closed a connection");
            if let Some(response) = parse_response(&inbound)? {
                return Ok((response.status, str::from_utf8(response.body)?.to_owned()));
            }
        }
    }
}
