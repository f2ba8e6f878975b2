//! Clients that write keys under sessions, take them from each other, and close the sessions or let them expire.
//!
//! `calls` draws and records the requests, and `model` judges the records by a watcher's events.

mod calls;
mod model;

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::{join, join_all};
use http::StatusCode;
use serde_json::Value as Json;
use tokio::time::sleep;

use self::calls::Caller;
use super::{
    Moment, Timeline,
    calls::{END_KEY, PREFIX},
    exchange::{Exchange, rows, text},
    follow, lossy_client,
    model::CLUSTER_LATENESS,
    persistently,
};
use crate::{counts::Tally, faults::network::Backend, scenario::Scenario, seed::Seed};

/// The name of the workload.
pub const NAME: &str = "sessions";

const CALLERS: usize = 4;

/// The longest time to live of a session, in seconds.
const TTL_MAX: u64 = 2;

/// The time in which the locks of a crashed coordinator are released, and a due session ends.
const ENDING_TIME: Duration = Duration::from_secs(10);

/// Draws a scenario that includes these clients.
pub fn scenario(seed: Seed) -> Scenario {
    Scenario {
        workload: NAME.to_owned(),
        ..super::ranges::scenario(seed)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Open,
    Renew,
    Close,
    /// A transaction or a `PUT`.
    Write,
    /// A read of all keys at one moment.
    Read,
}

/// A request that was sent once.
#[derive(Debug, Clone)]
struct Record {
    action: Action,
    /// The `session` of the path, or the transaction. A `PUT` has the form of a transaction here.
    request: Json,
    invoked: Moment,
    returned: Moment,
    /// `None` without a response.
    status: Option<StatusCode>,
    response: Json,
}

impl Record {
    fn has_succeeded(&self) -> bool {
        self.status.is_some_and(|status| status.is_success())
    }

    /// The session of the request, if it has one.
    fn session(&self) -> Option<&str> {
        let rows = rows(&self.request["checks"])
            .iter()
            .chain(rows(&self.request["writes"]));
        let mut parts = rows.chain([&self.request, &self.response]);
        parts.find_map(|part| part["session"].as_str())
    }

    /// Whether the response says that the session has ended.
    fn shows_end(&self) -> bool {
        text(&self.response["reason"]) == "session_ended"
            || (self.action == Action::Close && self.has_succeeded())
    }
}

/// The key that transactions write if `session` is alive. It does not belong to the session.
fn guarded_key(session: &str) -> String {
    format!("{PREFIX}guarded/{session}")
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
    let (timeline, sessions) = (&Timeline::start(), &Mutex::default());
    let is_cluster = endpoints.len() > 1;
    let caller = |number| {
        let mut rng = seed.rng(&format!("calls {number}"));
        let exchange = Exchange::new(&backend, endpoints, rng.fork(), tally);
        Caller::new(exchange, rng, number, timeline, sessions)
    };
    let watcher = lossy_client(&backend, endpoints, seed.rng("watcher"), 4, tally);
    let stream = persistently(|| watcher.watch(PREFIX).into_future()).await;
    let call = async {
        let mut history = join_all((0..CALLERS).map(|number| caller(number).run()))
            .await
            .concat();
        let lateness = CLUSTER_LATENESS * u32::from(is_cluster);
        sleep(Duration::from_secs(TTL_MAX) + lateness + ENDING_TIME).await;
        history.extend(caller(CALLERS).finish().await);
        history
    };
    let (history, events) = join(call, follow(stream, timeline)).await;
    persistently(|| watcher.list(PREFIX).delete_all()).await;
    persistently(|| watcher.delete(END_KEY).into_future()).await;
    model::check(&history, &events?, is_cluster, tally)
}
