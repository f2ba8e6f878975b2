//! The invariant of durability: counters that are raised throughout a deployment, also during its recoveries.
//!
//! Each response must lie above the counter's last acknowledged value, and must not exceed the number of requests that
//! may have been carried out. Only [`Ledger::forgive`] lowers a counter.

use std::{collections::BTreeMap, time::Duration};

use fastrand::Rng;
use futures_util::future::try_join_all;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use trandb_model::api::{Call, Reply, Request, Transaction, Update, Write};
use trandb_simulation::SharedState;

use super::Stage;
use crate::faults::network::{Backend, Upload};

/// Enough counters for some in each shard.
const COUNTERS: usize = 12;

/// The longest pause between two writes of one counter, in milliseconds.
const PAUSE_MS_MAX: u64 = 1_500;

/// The time after which a response counts as lost.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The counters of a run.
#[derive(Clone, Default)]
pub(crate) struct Ledger(SharedState<[Counter; COUNTERS]>);

#[derive(Debug, Clone, Copy, Default)]
struct Counter {
    least: u64,
    most: u64,
}

fn key(number: usize) -> String {
    format!("ledger-{number}")
}

impl Ledger {
    /// The last acknowledged value of each key.
    pub(crate) fn acknowledged(&self) -> BTreeMap<String, u64> {
        let values = self.0.lock().map(|counter| counter.least);
        (0..).map(key).zip(values).collect()
    }

    /// Accepts a loss. `kept` returns the value of a key that must survive it.
    pub(crate) fn forgive(&self, kept: impl Fn(&str) -> u64) {
        for (number, counter) in self.0.lock().iter_mut().enumerate() {
            counter.least = counter.least.min(kept(&key(number)));
        }
    }

    /// Raises the counters, each until it has been checked after the last operation.
    pub(crate) async fn run<D: Backend>(
        &self,
        backend: &D,
        endpoints: &[String],
        stage: &watch::Receiver<Stage>,
        mut rng: Rng,
    ) -> Result<(), String> {
        let counters = (0..COUNTERS).map(|number| {
            let mut rng = rng.fork();
            async move {
                loop {
                    sleep(Duration::from_millis(rng.u64(..PAUSE_MS_MAX))).await;
                    let is_last = *stage.borrow() == Stage::Finished;
                    let endpoint = &endpoints[rng.usize(..endpoints.len())];
                    if self.raise(number, backend, endpoint).await? && is_last {
                        return Ok::<_, String>(());
                    }
                }
            }
        });
        try_join_all(counters).await.map(drop)
    }

    /// Returns whether the write was acknowledged.
    async fn raise<D: Backend>(
        &self,
        number: usize,
        backend: &D,
        endpoint: &str,
    ) -> Result<bool, String> {
        let call = Call::Write(Transaction {
            writes: vec![Write::Update(key(number), Update::Add(1), None, None)],
            ..Transaction::default()
        });
        let request = Request { call, token: None };
        let endpoint = endpoint.parse().expect("a legal endpoint");
        let response = backend.deliver(&endpoint, request.to_http(), Upload::Whole);
        let response = timeout(RESPONSE_TIMEOUT, response)
            .await
            .ok()
            .and_then(Result::ok);
        let reply = response.map_or(Reply::Lost, |response| request.call.decode(&response));
        let counter = &mut self.0.lock()[number];
        let Reply::Committed(committed) = &reply else {
            counter.most += u64::from(reply.is_unknown());
            return Ok(false);
        };
        counter.most += 1;
        let value = committed
            .results
            .first()
            .and_then(|it| str::from_utf8(it).ok()?.parse().ok());
        let (Counter { least, most }, key) = (*counter, key(number));
        match value {
            Some(value) if value <= least => Err(format!(
                "an acknowledged write is lost: {key} was {least}, and is {value} after one more write at {endpoint}"
            )),
            Some(value) if value > most => Err(format!(
                "a write has counted twice, or despite its refusal: {key} is {value} after {most} writes"
            )),
            value => {
                counter.least = value.unwrap_or(least + 1);
                Ok(true)
            }
        }
    }
}
