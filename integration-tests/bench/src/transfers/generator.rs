//! The clients of transfers. All of them share the calling thread.
//!
//! A client has one transfer at a time, and repeats it at once after a conflict. No transfer begins
//! after the end of a run, but those in progress are completed. So the latencies include the slowest.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use hdrhistogram::Histogram;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    runtime::Runtime,
    task::JoinSet,
    time::timeout,
};

use crate::{
    load::{DRAIN_TIMEOUT, LoadResult, thread_cpu_time},
    protocol::client::{self, Library},
    protocol::transfers::{
        Account, EtcdTransferCodec, Outcome, TrandbTransferCodec, Transaction, TransferCodec,
        Update,
    },
    routes::Routes,
};

/// The first balance of every account. No run comes near to exhausting it.
const OPENING_BALANCE: i64 = 1_000_000;

/// Number of accounts in one read of the total. etcd allows 128 operations in a transaction.
const TOTAL_BATCH: usize = 100;

/// Time limit for opening all accounts, and for reading their total.
const SETUP_TIMEOUT: Duration = Duration::from_mins(1);

/// The requests of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    /// A read of both accounts, then a write that checks their versions.
    ReadThenWrite,
    /// A check of the balance and two additions.
    OneRequest,
}

/// The protocol of the clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Api {
    Trandb,
    Etcd,
}

/// Transfers between random accounts on one cluster.
pub(crate) struct Generator {
    runtime: Runtime,
    pub(super) routes: Routes,
    api: Api,
    /// The encoder of the requests to TranDB.
    python: Arc<client::Client>,
    keys: Arc<[String]>,
    /// The source of the seeds of clients.
    random: fastrand::Rng,
}

/// The result of a run.
pub(super) struct RunResult {
    /// All transfers, including those that were completed after the end.
    pub(super) transfers: LoadResult,
    /// Number of attempts of these transfers.
    pub(super) attempts: u64,
    /// Number of transfers that committed before the end.
    pub(super) commits_in_time: u64,
}

impl Generator {
    /// Opens an account for each of `keys`, whose number is even.
    pub(crate) fn open_accounts(
        routes: Routes,
        api: Api,
        keys: Arc<[String]>,
        seed: u64,
    ) -> anyhow::Result<Self> {
        let generator = Self {
            runtime: tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?,
            routes,
            api,
            python: Arc::new(client::Client::new(Library::Python)),
            keys,
            random: fastrand::Rng::with_seed(seed),
        };
        let mut connection = generator.connect(0)?;
        generator.block_on(SETUP_TIMEOUT, async {
            // In pairs: a burst of writes would slow down all later reads of etcd 3.4.
            for pair in generator.keys.as_chunks::<2>().0 {
                let updates = pair.each_ref().map(|key| Update {
                    key,
                    balance: OPENING_BALANCE,
                    version: None,
                });
                connection.commit(Transaction::Write(updates)).await?;
            }
            Ok(())
        })?;
        Ok(generator)
    }

    /// Runs `clients` clients for `duration`.
    ///
    /// A transfer goes to the leader of its first account. Without leaders, each client stays at one node. A single
    /// client then uses all nodes in turn, so that its result does not depend on the places of the leaders.
    pub(super) fn run(
        &mut self,
        method: Method,
        clients: usize,
        duration: Duration,
    ) -> anyhow::Result<RunResult> {
        let client = |number| {
            let connections = (0..self.routes.addresses.len()).map(|node| self.connect(node));
            Ok(Client {
                connections: connections.collect::<anyhow::Result<_>>()?,
                routes: self.routes.clone(),
                number: (clients > 1).then_some(number),
                keys: Arc::clone(&self.keys),
                random: self.random.fork(),
            })
        };
        let clients = (0..clients).map(client);
        let clients = clients.collect::<anyhow::Result<Vec<_>>>()?;
        let cpu_before = thread_cpu_time()?;
        let start = Instant::now();
        let end = start + duration;
        let transfers = self.block_on(duration + DRAIN_TIMEOUT, async {
            let runs = clients.into_iter().map(|client| client.run(method, end));
            let mut runs: JoinSet<_> = runs.collect();
            let mut transfers = Vec::new();
            while let Some(run) = runs.join_next().await {
                transfers.extend(run??);
            }
            Ok(transfers)
        })?;
        let elapsed = start.elapsed();
        let generator_cpu = thread_cpu_time()?.saturating_sub(cpu_before);
        let mut latency = Histogram::new(3)?;
        for transfer in &transfers {
            latency.record(u64::try_from((transfer.end - transfer.start).as_nanos())?)?;
        }
        Ok(RunResult {
            attempts: transfers.iter().map(|transfer| transfer.attempts).sum(),
            commits_in_time: transfers.iter().filter(|t| t.end <= end).count() as u64,
            transfers: LoadResult {
                succeeded: transfers.len() as u64,
                failed: 0,
                unavailable: 0,
                first_failure: None,
                unsent: 0,
                elapsed,
                latency,
                generator_cpu,
            },
        })
    }

    /// Fails if the total of all accounts has changed since they were opened.
    pub(super) fn check_total(&self) -> anyhow::Result<()> {
        let mut connection = self.connect(0)?;
        let keys: Vec<&str> = self.keys.iter().map(String::as_str).collect();
        let total = self.block_on(SETUP_TIMEOUT, async {
            let mut total = 0;
            for batch in keys.chunks(TOTAL_BATCH) {
                let accounts = connection.commit(Transaction::Read(batch)).await?;
                total += accounts.iter().map(|account| account.balance).sum::<i64>();
            }
            Ok(total)
        })?;
        let expected = OPENING_BALANCE * i64::try_from(keys.len())?;
        ensure!(
            total == expected,
            "the total of the accounts is {total} instead of {expected}"
        );
        Ok(())
    }

    /// Makes `count` transfers from the first account to the second.
    #[cfg(test)]
    pub(crate) fn repeat_transfer(&self, method: Method, count: usize) -> anyhow::Result<()> {
        let mut connection = self.connect(0)?;
        for _ in 0..count {
            self.block_on(
                SETUP_TIMEOUT,
                connection.transfer(method, &self.keys[0], &self.keys[1]),
            )?;
        }
        Ok(())
    }

    fn connect(&self, node: usize) -> anyhow::Result<Connection> {
        let address = self.routes.addresses[node];
        let stream = self.runtime.block_on(TcpStream::connect(address));
        let stream = stream.with_context(|| format!("cannot connect to {address}"))?;
        stream.set_nodelay(true)?;
        Ok(Connection {
            stream,
            codec: match self.api {
                Api::Trandb => Box::new(TrandbTransferCodec(Arc::clone(&self.python))),
                Api::Etcd => Box::new(EtcdTransferCodec::new()),
            },
            outbound: Vec::new(),
            inbound: Vec::with_capacity(16 * 1024),
        })
    }

    fn block_on<T>(
        &self,
        limit: Duration,
        requests: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let result = self
            .runtime
            .block_on(async { timeout(limit, requests).await });
        result.with_context(|| format!("requests are still in progress after {limit:?}"))?
    }
}

/// A transfer that has committed.
struct Transfer {
    start: Instant,
    end: Instant,
    attempts: u64,
}

struct Client {
    /// A connection to each node.
    connections: Vec<Connection>,
    routes: Routes,
    /// `None` for the only client.
    number: Option<usize>,
    keys: Arc<[String]>,
    random: fastrand::Rng,
}

impl Client {
    /// Begins transfers until `end`.
    async fn run(mut self, method: Method, end: Instant) -> anyhow::Result<Vec<Transfer>> {
        let mut transfers = Vec::new();
        let mut start = Instant::now();
        while start < end {
            let [from, to] = pick_pair(self.keys.len(), &mut self.random).map(|n| &*self.keys[n]);
            let turn = self.number.unwrap_or(transfers.len()) % self.connections.len();
            let connection = &mut self.connections[self.routes.leader(from).unwrap_or(turn)];
            let attempts = connection.transfer(method, from, to).await?;
            let end = Instant::now();
            transfers.push(Transfer {
                start,
                end,
                attempts,
            });
            start = end;
        }
        Ok(transfers)
    }
}

/// Picks two different numbers below `count`.
fn pick_pair(count: usize, random: &mut fastrand::Rng) -> [usize; 2] {
    let first = random.usize(..count);
    [first, (first + random.usize(1..count)) % count]
}

struct Connection {
    stream: TcpStream,
    codec: Box<dyn TransferCodec>,
    outbound: Vec<u8>,
    inbound: Vec<u8>,
}

impl Connection {
    /// Moves 1 between two accounts. Returns the number of attempts.
    async fn transfer(&mut self, method: Method, from: &str, to: &str) -> anyhow::Result<u64> {
        let mut attempts = 1;
        match method {
            Method::OneRequest => {
                self.commit(Transaction::Move { from, to }).await?;
            }
            Method::ReadThenWrite => {
                while self.read_then_write(from, to).await? == Outcome::Conflict {
                    attempts += 1;
                }
            }
        }
        Ok(attempts)
    }

    /// Makes one attempt to move 1 between two accounts.
    async fn read_then_write(&mut self, from: &str, to: &str) -> anyhow::Result<Outcome> {
        let accounts = self.commit(Transaction::Read(&[from, to])).await?;
        let updates = [(from, &accounts[0], -1), (to, &accounts[1], 1)];
        let updates = updates.map(|(key, account, amount)| Update {
            key,
            balance: account.balance + amount,
            version: Some(&account.version),
        });
        self.send(Transaction::Write(updates)).await
    }

    /// Sends a transaction that must not conflict. Returns the accounts that it read.
    async fn commit(&mut self, transaction: Transaction<'_>) -> anyhow::Result<Vec<Account>> {
        match self.send(transaction).await? {
            Outcome::Committed(accounts) => Ok(accounts),
            Outcome::Conflict => bail!("unexpected conflict of {transaction:?}"),
        }
    }

    async fn send(&mut self, transaction: Transaction<'_>) -> anyhow::Result<Outcome> {
        self.codec.encode(transaction, &mut self.outbound)?;
        let outcome = self.exchange(transaction).await?;
        if self.codec.acknowledge(&mut self.outbound) {
            self.exchange(Transaction::Read(&[])).await?;
        }
        Ok(outcome)
    }

    /// Sends the encoded request, and waits for its response.
    async fn exchange(&mut self, transaction: Transaction<'_>) -> anyhow::Result<Outcome> {
        self.stream.write_all(&self.outbound).await?;
        self.outbound.clear();
        loop {
            let bytes = self.stream.read_buf(&mut self.inbound).await?;
            ensure!(bytes > 0, "the server closed a connection");
            if let Some((length, outcome)) = self.codec.decode(transaction, &self.inbound)? {
                self.inbound.drain(..length);
                return Ok(outcome);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use axum::{Json, Router, routing::post};
    use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
    use serde_json::{Value, json};

    use super::*;

    /// Checks the total of two accounts on a server that reports `balance` for each of them.
    fn check_total(balance: i64) -> anyhow::Result<()> {
        let respond = move |Json(request): Json<Value>| async move {
            let value = BASE64.encode(balance.to_string());
            let reads = request["reads"].as_array().into_iter().flatten();
            let reads =
                reads.map(|read| json!({"key": read["key"], "version": "e1-1", "value": value}));
            Json(json!({"outcome": "committed", "reads": reads.collect::<Value>()}))
        };
        let runtime = Runtime::new()?;
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))?;
        let address = listener.local_addr()?;
        let router = Router::new().route("/transactions", post(respond));
        runtime.spawn(axum::serve(listener, router).into_future());
        let keys = ["a", "b"].map(String::from).into();
        Generator::open_accounts(Routes::any_node(&[address]), Api::Trandb, keys, 1)?.check_total()
    }

    #[test]
    fn changed_total_is_an_error() {
        check_total(OPENING_BALANCE).unwrap();
        let error = check_total(OPENING_BALANCE + 1).unwrap_err().to_string();
        assert!(error.contains("2000002 instead of 2000000"), "{error}");
    }

    #[test]
    fn all_pairs_of_different_accounts_are_picked() {
        let mut random = fastrand::Rng::with_seed(1);
        let pairs: BTreeSet<_> = (0..100).map(|_| pick_pair(3, &mut random)).collect();
        let expected = [[0, 1], [0, 2], [1, 0], [1, 2], [2, 0], [2, 1]];
        assert_eq!(pairs, expected.into());
    }
}
