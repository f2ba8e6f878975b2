//! Clients that use conditions and ranges in transactions, and repeat transactions under their ids.
//!
//! `calls` draws the requests as JSON, `connection` sends and records them, and `model` judges the records in the
//! order of a watcher's events. None of them uses TranDB's types of ranges and conditions.

mod calls;
mod connection;
mod model;
pub mod snapshots;
mod state;

use std::{sync::Arc, time::Duration};

use futures_util::future::{join, join_all};
use serde_json::Value as Json;
use tokio::time::sleep;

use self::{calls::Caller, connection::Connection};
use super::{
    Event, Moment, Timeline,
    calls::{END_KEY, PREFIX},
    exchange::{rows, text},
    follow, lossy_client, persistently,
    transport::LossyTransport,
};
use crate::{counts::Tally, faults::network::Backend, scenario::Scenario, seed::Seed};

/// The name of the workload.
pub const NAME: &str = "ranges";

const CALLERS: usize = 4;
const CALLS_PER_CALLER: usize = 15;

/// The share of requests and responses that are lost, in percent.
const LOSS_PERCENT: u8 = 4;

/// The prefix of the accounts, and the sum of their balances.
const ACCOUNTS: &str = "w/account/";
const BALANCES_SUM: i64 = 90;

/// The prefixes of the bookings of each day, and the most bookings of a day.
const DAYS: [&str; 2] = ["w/day/0/", "w/day/1/"];
const BOOKINGS_MAX: usize = 3;

/// The prefix of values that are together too large to be retained as results.
const LARGE: &str = "w/large/";

/// The timeout of a transaction at the server.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(3);

/// Draws a scenario that includes these clients.
pub fn scenario(seed: Seed) -> Scenario {
    let mut scenario = super::scenario(seed);
    NAME.clone_into(&mut scenario.workload);
    // A transaction with a range sends commands to every shard. At a higher rate hardly any would commit.
    let crash_percent = &mut scenario.shard_faults.coordinator_crash_percent;
    *crash_percent = (*crash_percent).min(1);
    scenario
}

/// A request with all its copies. Plain writes and `GET /values` have the form of a transaction here.
#[derive(Debug, Clone)]
struct Record {
    request: Json,
    invoked: Moment,
    /// The moment at which the outcome became known.
    completed: Option<Moment>,
    /// The bodies of the responses that report a commit.
    commits: Vec<Json>,
    /// The bodies of the responses that report a conflict.
    conflicts: Vec<Json>,
    /// A response that no fault explains.
    unexpected: Option<Json>,
}

impl Record {
    fn new(request: Json, invoked: Moment) -> Self {
        Self {
            request,
            invoked,
            completed: None,
            commits: Vec::new(),
            conflicts: Vec::new(),
            unexpected: None,
        }
    }

    /// The first response that reports a commit with its results.
    fn results(&self) -> Option<&Json> {
        let mut commits = self.commits.iter();
        commits.find(|response| response["results_omitted"] != true)
    }

    fn precedes(&self, other: &Self) -> bool {
        self.completed.is_some_and(|at| at < other.invoked)
    }
}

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
    let timeline = &Timeline::start();
    let (history, events, ()) =
        record(&backend, endpoints, seed, tally, timeline, async {}).await?;
    model::check(&history, &events, endpoints.len() > 1, tally)
}

/// Runs the clients, and removes their keys. `beside` runs between the first transaction and the last.
async fn record<D: Backend, T>(
    backend: &Arc<D>,
    endpoints: &[String],
    seed: Seed,
    tally: &Tally,
    timeline: &Timeline,
    beside: impl Future<Output = T>,
) -> Result<(Vec<Record>, Vec<Event>, T), String> {
    let client = |name: &str| lossy_client(backend, endpoints, seed.rng(name), LOSS_PERCENT, tally);
    let caller = |number| {
        let mut rng = seed.rng(&format!("calls {number}"));
        let connection = Connection {
            client: client(&format!("caller {number}")),
            transport: LossyTransport::new(
                Arc::clone(backend),
                rng.fork(),
                LOSS_PERCENT,
                tally.clone(),
            ),
            endpoints,
            rng: rng.fork(),
            timeline,
            history: Vec::new(),
        };
        Caller::new(connection, rng, number)
    };
    let watcher = client("watcher");
    let stream = persistently(|| watcher.watch(PREFIX).into_future()).await;
    let call = async {
        let mut owner = caller(CALLERS);
        owner.create_keys().await;
        let callers = (0..CALLERS).map(|number| caller(number).run(CALLS_PER_CALLER));
        let (history, result) = join(join_all(callers), beside).await;
        let mut history = history.concat();
        // A write with an unknown outcome must not outlive the run.
        sleep(TRANSACTION_TIMEOUT).await;
        history.extend(owner.finish().await);
        (history, result)
    };
    let ((history, result), events) = join(call, follow(stream, timeline)).await;
    persistently(|| watcher.delete(END_KEY).into_future()).await;
    Ok((history, events?, result))
}
