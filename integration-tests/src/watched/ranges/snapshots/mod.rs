//! Clients that open snapshots and read them, while the clients of [`ranges`](super) write.
//!
//! `reader` sends the requests, `follower` watches from the moment of each snapshot, and `model` compares both with
//! the events of a watcher that has seen the whole run. A watch with `initial=true` counts as a snapshot with one read.

mod follower;
mod model;
mod reader;

use std::sync::Arc;

use futures_util::future::join_all;
use serde_json::{Value as Json, json};
use tokio::{task::JoinHandle, time::timeout};
use trandb_client::Change;

use self::reader::Reader;
use super::{Record, record};
use crate::{
    counts::Tally,
    faults::network::Backend,
    scenario::Scenario,
    seed::Seed,
    watched::{SILENCE_MAX, Timeline, exchange::Exchange},
};

/// The name of the workload.
pub const NAME: &str = "snapshots";

const READERS: usize = 3;

/// Draws a scenario that includes these clients.
pub fn scenario(seed: Seed) -> Scenario {
    Scenario {
        workload: NAME.to_owned(),
        ..super::scenario(seed)
    }
}

/// A snapshot, and the responses to its reads.
struct Snapshot {
    prefix: &'static str,
    /// The request that has opened it.
    opening: Record,
    reads: Vec<Read>,
    /// The task that collects the events after its moment.
    follower: JoinHandle<Result<Vec<Vec<Change>>, String>>,
}

/// The ways to read a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Route {
    /// `GET /values` with a range.
    Page,
    /// `GET /keys`.
    Listing,
    /// `GET /count`.
    Count,
    /// `GET /values` with a key.
    Values,
    /// `GET /keys/{key}`.
    Key,
    /// The present keys of a watch.
    Present,
}

#[derive(Debug)]
struct Read {
    route: Route,
    /// The key or the range, as in the `reads` of a transaction.
    selection: Json,
    /// The body of the response. Those of `Key` and `Present` have the form of a page here.
    response: Json,
}

impl Snapshot {
    /// Its pages as requests that have lasted as long as the opening.
    fn pages(&self) -> impl Iterator<Item = Record> {
        let pages = self.reads.iter().filter(|read| read.route == Route::Page);
        pages.map(|read| Record {
            request: json!({"reads": [read.selection]}),
            commits: vec![json!({"reads": [read.response]})],
            ..self.opening.clone()
        })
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
    let (timeline, is_cluster) = (&Timeline::start(), endpoints.len() > 1);
    let readers = join_all((0..READERS).map(|number| {
        let mut rng = seed.rng(&format!("reader {number}"));
        let exchange = Arc::new(Exchange::new(&backend, endpoints, rng.fork(), tally));
        let reader = Reader {
            exchange,
            rng,
            timeline,
            is_cluster,
            tally,
        };
        reader.run()
    }));
    let (mut history, events, snapshots) =
        record(&backend, endpoints, seed, tally, timeline, readers).await?;
    let snapshots: Vec<_> = snapshots.into_iter().collect::<Result<_, _>>()?;
    let (run, mut pages) = (model::Run::new(&history, &events, is_cluster)?, Vec::new());
    for mut snapshot in snapshots.into_iter().flatten() {
        let later = timeout(SILENCE_MAX, &mut snapshot.follower).await;
        let later = later.map_err(|_| "the watch of a snapshot lacks the last event")?;
        let verdict = run.check(&snapshot, &later.expect("no panic")?, tally);
        let Record {
            invoked, completed, ..
        } = snapshot.opening;
        verdict.map_err(|anomaly| {
            let prefix = snapshot.prefix;
            format!("{anomaly}; snapshot of {prefix}, opened from {invoked:?} to {completed:?}")
        })?;
        pages.extend(snapshot.pages());
    }
    history.extend(pages);
    super::model::check(&history, &events, is_cluster, tally)
}
