//! Benchmarks of the number of shards, in process and over HTTP.
//!
//! Over HTTP the cost of sockets hides that of locks. So the sharded database is also compared with
//! a map behind a single `tokio::sync::RwLock` in this process. Two threads on two cores read and
//! write random keys, nine reads to one write, and check every value.

use std::{
    collections::HashMap,
    num::NonZeroU16,
    sync::{Arc, Barrier},
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use clap::Parser;
use tokio::sync::RwLock;
use trandb_common::{Key, Value};
use trandb_engine::Condition;
use trandb_server::{
    Database, LocalShards, config::CommandLine, local::new_epoch, memory::MemoryBudget,
    transactions::TransactionContext,
};

use crate::{
    compare::{Comparison, Ratio, Row, Settings, Side},
    process::{CLIENT_CORE, SERVER_CORE, pin},
    report::Report,
    servers::ServerLauncher,
    stats::{Goal, Quartiles},
    workload::{Mix, Operation, Requests, Values, key_text},
};

/// Measured numbers of shards.
const SHARD_COUNTS: [u16; 5] = [1, 4, 16, 64, 256];
const WRITES_PERCENT: u8 = 10;
const CORES: [usize; 2] = [SERVER_CORE, CLIENT_CORE];

/// Number of operations between checks of the elapsed time.
const BATCH: usize = 200;

/// A concurrent map under test.
trait Store: Send + Sync {
    fn get(&self, key: &Key) -> impl Future<Output = anyhow::Result<Option<Value>>>;
    fn put(&self, key: Key, value: Value) -> impl Future<Output = anyhow::Result<()>>;
}

impl Store for Database<LocalShards> {
    async fn get(&self, key: &Key) -> anyhow::Result<Option<Value>> {
        let found = Self::get(self, key)
            .await
            .map_err(|error| anyhow::anyhow!("{error:?}"))?;
        Ok(found.map(|found| found.value))
    }

    async fn put(&self, key: Key, value: Value) -> anyhow::Result<()> {
        let written = Self::put(self, key, value, Condition::default()).await;
        written
            .map(|_| ())
            .map_err(|error| anyhow::anyhow!("{error:?}"))
    }
}

/// A map behind a single lock.
type SingleLockMap = RwLock<HashMap<Key, Value>>;

impl Store for SingleLockMap {
    async fn get(&self, key: &Key) -> anyhow::Result<Option<Value>> {
        Ok(self.read().await.get(key).cloned())
    }

    async fn put(&self, key: Key, value: Value) -> anyhow::Result<()> {
        self.write().await.insert(key, value);
        Ok(())
    }
}

/// Returns the server's default number of shards.
pub fn default_shards() -> anyhow::Result<NonZeroU16> {
    let command_line = CommandLine::try_parse_from(["trandb-server"]);
    Ok(command_line
        .context("cannot parse the server's default configuration")?
        .config
        .shards())
}

/// Compares `count` shards with a single lock, both in this process. There is no goal, since the
/// cost of a contended lock varies tenfold between machines.
pub fn compare_in_process(
    count: NonZeroU16,
    settings: &Settings,
    report: &mut Report,
) -> anyhow::Result<()> {
    let name = format!("in process, {count} shards vs one RwLock<HashMap>");
    if settings.skips(&name) {
        return Ok(());
    }
    let memory = Arc::new(MemoryBudget::new(u64::MAX));
    let shards = Database::new(
        LocalShards::new(count, new_epoch(), memory),
        TransactionContext::new(new_epoch(), 0),
    );
    let single_lock = SingleLockMap::default();
    fill(&shards, settings)?;
    fill(&single_lock, settings)?;
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..settings.pairs.div_ceil(2) {
        ours.push(measure_throughput(&shards, settings)?);
        theirs.push(measure_throughput(&single_lock, settings)?);
        theirs.push(measure_throughput(&single_lock, settings)?);
        ours.push(measure_throughput(&shards, settings)?);
    }
    let ratios = ours.iter().zip(&theirs).map(|(ours, theirs)| ours / theirs);
    let figure = Quartiles::from_samples(ratios).context("no windows")?;
    let median =
        |rates: Vec<f64>| Quartiles::from_samples(rates).map_or(f64::NAN, |rates| rates.median);
    let (ours, theirs) = (median(ours) / 1e6, median(theirs) / 1e6);
    let note = format!("{ours:.2} / {theirs:.2} million operations/s");
    report.add(Row::new(&name, Goal::None, figure, Some(note)));
    Ok(())
}

/// Measures several numbers of shards: in process against a single lock, and over HTTP against the
/// default number.
pub fn measure(launcher: &ServerLauncher, settings: &Settings) -> anyhow::Result<Report> {
    let mut report = Report::new(settings.clone());
    for count in SHARD_COUNTS.into_iter().filter_map(NonZeroU16::new) {
        compare_in_process(count, settings, &mut report)?;
    }
    let default = launcher.trandb(&[])?;
    settings.fill(&default)?;
    let codec = default.protocol.codec(settings.value_size);
    let mix = Mix {
        writes_percent: WRITES_PERCENT,
        ..Mix::gets(settings.keys)
    };
    for count in SHARD_COUNTS {
        let name = format!("over HTTP, {count} shards vs {}", default_shards()?);
        if settings.skips(&name) {
            continue;
        }
        let other = launcher.trandb(&["--shards", &count.to_string()])?;
        settings.fill(&other)?;
        let side = |server| Side {
            server,
            codec: &*codec,
            load: settings.load(mix, 1),
            allows_unavailable: false,
        };
        let comparison = Comparison {
            name: &name,
            goal: Goal::None,
            ratio: Ratio::Throughput,
            ours: side(&other),
            peer: side(&default),
        };
        report.add(comparison.run(settings)?);
    }
    Ok(report)
}

fn fill(store: &impl Store, settings: &Settings) -> anyhow::Result<()> {
    let data = Dataset::new(settings)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()?;
    runtime.block_on(async {
        for request in Requests::new(Mix::fill(settings.keys), 1) {
            store
                .put(data.key(request.key)?.clone(), data.value(request.key)?)
                .await?;
        }
        Ok(())
    })
}

/// Returns the operations per second of both threads together, over one window.
fn measure_throughput(store: &impl Store, settings: &Settings) -> anyhow::Result<f64> {
    let start = &Barrier::new(CORES.len());
    let rates = std::thread::scope(|scope| {
        let threads =
            CORES.map(|core| scope.spawn(move || run_thread(store, settings, core, start)));
        threads.map(|thread| {
            thread
                .join()
                .map_err(|_| anyhow::anyhow!("a thread panicked"))?
        })
    });
    rates.into_iter().sum()
}

/// Returns the operations per second of one thread.
fn run_thread(
    store: &impl Store,
    settings: &Settings,
    core: usize,
    start: &Barrier,
) -> anyhow::Result<f64> {
    let data = Dataset::new(settings);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    let pinned = pin(&[core]);
    // Errors are returned only after the barrier. Otherwise the other thread would wait forever.
    start.wait();
    let (data, runtime, ()) = (data?, runtime?, pinned?);
    let mix = Mix {
        writes_percent: WRITES_PERCENT,
        ..Mix::gets(settings.keys)
    };
    let mut requests = Requests::new(mix, core as u64);
    let begin = Instant::now();
    let mut done = 0;
    while begin.elapsed() < settings.window {
        runtime.block_on(async {
            for request in requests.by_ref().take(BATCH) {
                execute(store, &data, request.operation, request.key).await?;
            }
            anyhow::Ok(())
        })?;
        done += BATCH;
    }
    Ok(done as f64 / begin.elapsed().max(Duration::from_nanos(1)).as_secs_f64())
}

async fn execute(
    store: &impl Store,
    data: &Dataset,
    operation: Operation,
    number: u64,
) -> anyhow::Result<()> {
    let key = data.key(number)?;
    match operation {
        Operation::Put => store.put(key.clone(), data.value(number)?).await,
        Operation::Get => {
            let value = store.get(key).await?;
            let is_correct = value.is_some_and(|value| data.values.matches(number, value.as_ref()));
            ensure!(is_correct, "wrong value of key {number}");
            Ok(())
        }
    }
}

/// Prepared keys and values. Creating the keys during the measurement would distort it.
struct Dataset {
    keys: Vec<Key>,
    values: Values,
}

impl Dataset {
    fn new(settings: &Settings) -> anyhow::Result<Self> {
        let keys = (0..settings.keys).map(|number| Ok(Key::try_from(&key_text(number)[..])?));
        let keys = keys.collect::<anyhow::Result<_>>()?;
        Ok(Self {
            keys,
            values: Values::new(settings.value_size),
        })
    }

    fn key(&self, number: u64) -> anyhow::Result<&Key> {
        self.keys
            .get(usize::try_from(number)?)
            .context("the key does not exist")
    }

    fn value(&self, number: u64) -> anyhow::Result<Value> {
        let mut bytes = Vec::with_capacity(self.values.size());
        self.values.write(number, &mut bytes);
        Ok(Value::try_from(&bytes[..])?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> Settings {
        Settings {
            pairs: 2,
            window: Duration::from_millis(5),
            connections: 1,
            keys: 50,
            value_size: 128,
            only: Vec::new(),
        }
    }

    #[test]
    fn stores_are_compared() {
        let mut report = Report::new(settings());
        let count = NonZeroU16::new(4).unwrap();
        compare_in_process(count, &settings(), &mut report).unwrap();
        assert_eq!(report.rows.len(), 1);
        assert!(report.rows[0].figure.median > 0.0, "{report:?}");
    }

    #[test]
    fn missing_keys_fail_the_measurement() {
        let error = measure_throughput(&SingleLockMap::default(), &settings()).unwrap_err();
        assert!(
            error.to_string().starts_with("wrong value of key"),
            "{error}"
        );
    }

    #[test]
    fn default_shards_come_from_server() {
        assert!(default_shards().is_ok());
    }
}
