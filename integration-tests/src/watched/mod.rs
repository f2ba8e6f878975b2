//! Clients that use expiry, updates and ranges, and watchers that follow them.
//!
//! They run beside the scripted clients of a [scenario], in every runner and under its faults. A watcher's events
//! claim a serial order, so no search is needed: `model` replays that order and compares every result.
//! `batches` checks listings, counts and deletions by prefix on keys of its own. [`ranges`], [`ranges::snapshots`]
//! and [`sessions`] are further workloads of this kind.

mod batches;
mod calls;
mod exchange;
mod full;
mod model;
pub mod ranges;
pub mod sessions;
mod transport;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use fastrand::Rng;
use futures_util::{
    StreamExt as _,
    future::{OptionFuture, join_all, join4},
};
use tokio::time::{Instant, sleep, timeout};
use trandb_client::{Change, Client, ClientBuilder, Error, WatchStream};

use self::{
    calls::{Caller, END_KEY, PREFIX},
    transport::LossyTransport,
};
use crate::{
    counts::Tally,
    faults::network::Backend,
    scenario::{Scenario, Setup},
    seed::Seed,
    workloads,
};

/// The name of the workload.
pub const NAME: &str = "watched";

const WRITERS: usize = 4;
const CALLS_PER_WRITER: usize = 25;

/// The share of requests, responses and chunks that each watcher loses, in percent.
const WATCHER_LOSS_PERCENT: [u8; 3] = [0, 5, 40];

/// The time after which a watcher without events has lost one.
const SILENCE_MAX: Duration = Duration::from_mins(5);

/// Draws a scenario that includes these clients.
pub fn scenario(seed: Seed) -> Scenario {
    let scenario = Scenario::for_workload(workloads::by_name("counted-together"), seed);
    Scenario {
        workload: NAME.to_owned(),
        setup: Setup::unlimited(scenario.setup.shards.min(8), scenario.setup.epoch),
        ..scenario
    }
}

/// A moment of a run. The tick orders moments of equal simulated time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Moment {
    tick: u64,
    time: Duration,
}

struct Timeline {
    started_at: Instant,
    ticks: AtomicU64,
}

impl Timeline {
    fn start() -> Self {
        Self {
            started_at: Instant::now(),
            ticks: AtomicU64::new(0),
        }
    }

    fn now(&self) -> Moment {
        Moment {
            tick: self.ticks.fetch_add(1, Ordering::Relaxed),
            time: self.started_at.elapsed(),
        }
    }
}

/// An event with the moment of its arrival.
type Event = (Moment, Vec<Change>);

/// Runs the clients, removes their keys, and judges the history.
///
/// # Errors
///
/// The first anomaly.
pub(crate) async fn run<D: Backend>(
    backend: Arc<D>,
    endpoints: &[String],
    seed: Seed,
    tally: &Tally,
) -> Result<(), String> {
    let client = |name: &str, loss_percent| {
        lossy_client(&backend, endpoints, seed.rng(name), loss_percent, tally)
    };
    let timeline = &Timeline::start();
    let watchers = WATCHER_LOSS_PERCENT.map(|loss| client(&format!("watcher {loss}"), loss));
    let streams = join_all(
        watchers
            .iter()
            .map(|watcher| persistently(|| watcher.watch(PREFIX).into_future())),
    )
    .await;
    let has_full_watch = seed.rng("full watch").bool();
    let full_watcher = client("full watcher", 10);
    let full_watch = OptionFuture::from(has_full_watch.then(|| full::begin(&full_watcher)));
    let full_watch = full_watch.await.flatten();
    let caller = |number| {
        Caller::new(
            client(&format!("writer {number}"), 3),
            seed.rng(&format!("calls {number}")),
            number,
            timeline,
        )
    };
    let write = async {
        let mut history = join_all((0..WRITERS).map(|number| caller(number).run(CALLS_PER_WRITER)))
            .await
            .concat();
        history.extend(caller(WRITERS).finish().await);
        history
    };
    let batch_clients = ["batch writer", "batch reader"].map(|name| client(name, 3));
    let (history, seen, arrivals, batches) = join4(
        write,
        join_all(streams.into_iter().map(|stream| follow(stream, timeline))),
        OptionFuture::from(full_watch.map(|watch| full::follow(watch, timeline))),
        batches::run(batch_clients, seed.rng("batches"), tally),
    )
    .await;
    persistently(|| watchers[0].list(PREFIX).delete_all()).await;
    persistently(|| watchers[0].delete(END_KEY).into_future()).await;
    batches?;
    let check = |events: &[Event]| model::check(&history, events, endpoints.len() > 1, tally);
    let seen = seen.into_iter().collect::<Result<Vec<_>, _>>()?;
    seen.iter().try_for_each(|events| check(events))?;
    arrivals.map_or(Ok(()), |arrivals| {
        tally.count("full watch");
        check(&full::to_events(arrivals?, &seen[0])?)
    })
}

/// Creates a client that loses `loss_percent` of its requests, responses and chunks.
fn lossy_client<D: Backend>(
    backend: &Arc<D>,
    endpoints: &[String],
    mut rng: Rng,
    loss_percent: u8,
    tally: &Tally,
) -> Client {
    let mut endpoints = endpoints.to_vec();
    rng.shuffle(&mut endpoints);
    let builder = endpoints
        .iter()
        .fold(Client::builder(), ClientBuilder::endpoint)
        .jitter_seed(rng.u64(..));
    let transport = LossyTransport::new(Arc::clone(backend), rng, loss_percent, tally.clone());
    builder
        .transport(transport)
        .build()
        .expect("legal settings")
}

/// Collects events up to the last transaction.
async fn follow(mut stream: WatchStream, timeline: &Timeline) -> Result<Vec<Event>, String> {
    let mut events: Vec<Event> = Vec::new();
    while !events
        .last()
        .is_some_and(|(_, changes)| changes.iter().any(|change| change.key.as_str() == END_KEY))
    {
        match timeout(SILENCE_MAX, stream.next()).await {
            Ok(Some(Ok(event))) => events.push((timeline.now(), event.changes)),
            Ok(Some(Err(error))) if error.is_retryable() => {}
            other => {
                return Err(format!(
                    "a watch ended after {} events: {other:?}",
                    events.len()
                ));
            }
        }
    }
    Ok(events)
}

/// Repeats a call until the faults let it succeed. The runner limits the time.
async fn persistently<T, F: Future<Output = Result<T, Error>>>(call: impl Fn() -> F) -> T {
    loop {
        match call().await {
            Ok(result) => return result,
            Err(_) => sleep(Duration::from_millis(100)).await,
        }
    }
}
