//! The clients of a simulated cluster's [ledger](trandb_simulation::ledger). They send its calls in HTTP.

use std::time::Duration;

use fastrand::Rng;
use futures_util::{
    TryStreamExt as _,
    future::{try_join, try_join_all},
    stream,
};
use tokio::{
    sync::{mpsc, watch},
    time::{sleep, timeout},
};
use trandb_model::api::{
    self, Check, Page, Query, Range, Request, Transaction, Ttl, Update, Write,
};
use trandb_simulation::{
    HonestStatus,
    ledger::{Action, Call, Ledger, Reply, parse_counter},
    now,
};

use super::Stage;
use crate::{
    counts::Tally,
    faults::network::{Backend, Upload},
};

/// Enough counters for some in each shard.
pub(crate) const COUNTERS: usize = 12;

/// The longest pause between two writes of one counter, in milliseconds.
const PAUSE_MS_MAX: u64 = 1_500;

/// The time after which a response counts as lost.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The tally of a write at a new leader that all nodes were asked for.
pub const NEW_LEADER_CHALLENGED: &str = "new leader challenged";

/// A host that has just won an election, and a counter of its shard.
pub(crate) type Challenge = (usize, usize);

/// One client for each counter, and one for the locks and outcomes.
pub(crate) struct LedgerClients<'a, D> {
    pub(crate) ledger: Ledger,
    pub(crate) backend: &'a D,
    /// The endpoints, from that of host 1 on.
    pub(crate) endpoints: &'a [String],
    pub(crate) stage: &'a watch::Receiver<Stage>,
    /// Whether a host runs a node that calls itself well.
    pub(crate) is_well: &'a (dyn Fn(usize) -> bool + Sync),
}

impl<D: Backend> LedgerClients<'_, D> {
    /// Runs until each counter has been raised after the last operation.
    pub(crate) async fn run(&self, mut rng: Rng) -> Result<(), String> {
        let timed = self.send_timed_calls(rng.fork());
        let counters = (0..COUNTERS).map(|counter| self.raise_and_read(counter, rng.fork()));
        try_join(timed, try_join_all(counters)).await.map(drop)
    }

    /// Writes at each new leader, and then reads at all nodes. A deposed leader may not know of its successor yet.
    pub(crate) async fn challenge(
        &self,
        mut challenges: mpsc::UnboundedReceiver<Challenge>,
        tally: &Tally,
    ) -> Result<(), String> {
        let challenges =
            stream::poll_fn(|context| challenges.poll_recv(context).map(|it| it.map(Ok)));
        let challenge = async |(leader, counter): Challenge| {
            if self.send(leader, self.ledger.raise(counter, now())).await? {
                tally.count(NEW_LEADER_CHALLENGED);
                let read = |host| self.send(host, self.ledger.read(counter, now()));
                try_join_all((1..=self.endpoints.len()).map(read)).await?;
            }
            Ok(())
        };
        challenges.try_for_each_concurrent(None, challenge).await
    }

    async fn send_timed_calls(&self, mut rng: Rng) -> Result<(), String> {
        while *self.stage.borrow() != Stage::Finished {
            let call = self.ledger.draw_timed_call(&mut rng, now());
            self.send(self.draw_host(&mut rng), call).await?;
            sleep(Duration::from_millis(rng.u64(..PAUSE_MS_MAX / 2))).await;
        }
        Ok(())
    }

    async fn raise_and_read(&self, counter: usize, mut rng: Rng) -> Result<(), String> {
        let (mut status, mut host) = (HonestStatus::default(), 1);
        loop {
            sleep(Duration::from_millis(rng.u64(..PAUSE_MS_MAX))).await;
            if !status.needs_retry() {
                host = self.draw_host(&mut rng);
            }
            let (is_last, sent_at) = (*self.stage.borrow() == Stage::Finished, now());
            let is_written = self.send(host, self.ledger.raise(counter, sent_at)).await?;
            status
                .check(!is_written && (self.is_well)(host), now())
                .map_err(|anomaly| format!("host {host}, counter {counter}: {anomaly}"))?;
            if !is_written {
                continue;
            }
            // A stale read is most likely right after a write.
            let read = match rng.u8(..10) {
                0 => self.ledger.list(counter, now()),
                _ => self.ledger.read(counter, now()),
            };
            self.send(self.draw_host(&mut rng), read).await?;
            if is_last {
                return Ok(());
            }
        }
    }

    fn draw_host(&self, rng: &mut Rng) -> usize {
        rng.usize(1..=self.endpoints.len())
    }

    /// Sends a call, and judges its reply. Returns whether the reply has a version.
    async fn send(&self, host: usize, call: Call) -> Result<bool, String> {
        let request = Request {
            call: encode(&call),
            token: None,
        };
        let endpoint = self.endpoints[host - 1].parse().expect("a legal endpoint");
        let response = self
            .backend
            .deliver(&endpoint, request.to_http(), Upload::Whole);
        let reply = match timeout(RESPONSE_TIMEOUT, response).await {
            Ok(Ok(response)) => decode(&request.call.decode(&response))
                .ok_or_else(|| format!("host {host} has answered {call:?} with {response:?}"))?,
            _ => Reply::Unknown,
        };
        let verdict = self.ledger.judge(&call, reply, now());
        verdict.map_err(|anomaly| format!("host {host}: {anomaly}"))?;
        Ok(matches!(reply, Reply::Found(..)))
    }
}

fn encode(call: &Call) -> api::Call {
    let (key, mut transaction) = (call.key.to_string(), Transaction::default());
    let write = match call.action {
        Action::Read => return api::Call::Read(Query::Get(key, None), None),
        Action::List => {
            let listing = Query::List {
                page: Page {
                    range: Range::prefix(&key),
                    limit: None,
                    is_reverse: false,
                },
                consistent: Some(false),
                has_session_ttls: false,
                delimiters: &[],
            };
            return api::Call::Read(listing, None);
        }
        Action::Add(amount) => Write::Update(key, Update::Add(amount.cast_signed()), None, None),
        Action::Lock(ttl) => {
            transaction.checks.push(Check::Version(key.clone(), None));
            let ttl = Ttl {
                seconds: ttl.as_secs(),
                is_held: false,
            };
            Write::Put(key, "held".into(), Some(ttl), None)
        }
        Action::Commit(id) => {
            transaction.id = Some(format!("00000000-0001-4000-8000-{id:012x}"));
            Write::Put(key, "held".into(), None, None)
        }
    };
    transaction.writes.push(write);
    api::Call::Write(transaction)
}

/// Returns `None` for a malformed reply.
fn decode(reply: &api::Reply) -> Option<Reply> {
    let (version, value) = match reply {
        api::Reply::Committed(it) => (it.versions.values().next(), it.results.first()),
        api::Reply::Rows(found) => match found.rows.first() {
            Some(row) => (row.version.as_ref(), row.value.as_ref()),
            None => return Some(Reply::Absent),
        },
        _ if reply.is_unknown() => return Some(Reply::Unknown),
        _ if reply.code()? == "key_not_found" => return Some(Reply::Absent),
        _ => return Some(Reply::Refused),
    };
    let value = value.map(|value| parse_counter(value));
    Some(Reply::Found(version?.parse().ok()?, value))
}
