//! The target of a mirror or a restore: a single server that restarts, and a foreign writer that tries to write a key.
//!
//! The copy must never overwrite or delete an acknowledged foreign write. Once it is whole, its keys must expire.

use std::{sync::Arc, time::Duration};

use fastrand::Rng;
use futures_util::future::join;
use http::HeaderValue;
use tokio::{sync::watch, time::sleep};
use trandb_client::Client;
use trandb_common::claim::PARTIAL_HEADER;
use trandb_model::{
    api::{Call, Key, PREFIX, Page, Query, Range, Reply, Request, Row, Transaction, Write},
    judge::Moment,
    spec::CLAIMED,
};

use super::{timeline::Timeline, transport::LossyTransport};
use crate::{
    counts::Tally,
    faults::{
        network::{Backend as _, Upload},
        restarts::Restarts,
        shards::ShardFaults,
    },
    runner::single_server::{Port, serve},
    scenario::{Scenario, Setup, SmallLimits},
    seed::Seed,
    workloads::Schedule,
};

/// The tally of a target that has restarted.
pub const TARGET_RESTARTED: &str = "target restarted";

/// The tally of a foreign write that a claim has refused.
pub const FOREIGN_WRITE_REFUSED: &str = "foreign write refused";

/// The most restarts of one target.
pub(super) const RESTARTS_MAX: usize = 2;

const ENDPOINT: &str = "http://target";

/// Two keys that a copy may overwrite, and one that it may delete.
const FOREIGN_KEYS: [&str; 3] = ["w/a/1", "w/n/1", "w/foreign"];

/// No program writes this value.
const FOREIGN_VALUE: &str = "foreign";

/// The pauses of the foreign writer, in milliseconds.
const PAUSES_MS: [u64; 4] = [1, 5, 20, 400];

/// The longest time to live whose end is awaited, in seconds.
const AWAITED_TTL_MAX: u64 = 4;

const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A target after its copy has ended.
pub(super) struct Outcome<T> {
    /// The result of the copy.
    pub(super) result: T,
    /// The keys of the program's prefix.
    pub(super) rows: Vec<Row>,
    /// The time at which they had been read.
    pub(super) read_at: Duration,
    /// A key that is still there after its time to live.
    pub(super) survivor: Option<Key>,
    /// The key that has the foreign value, and the end of the last request that may have written it.
    pub(super) foreign: Option<(Key, Moment)>,
    /// Whether a claim is left.
    pub(super) is_claimed: bool,
}

/// Runs `copy` with a client of an empty target.
///
/// # Errors
///
/// An acknowledged foreign write is lost.
pub(super) async fn run<T>(
    copy: impl AsyncFnOnce(Client) -> T,
    (timeline, tally): (&Timeline, &Tally),
    mut rng: Rng,
) -> Result<Outcome<T>, String> {
    let scenario = draw_scenario(&mut rng);
    let clients = async |port: Port| {
        let target = Target {
            port,
            timeline,
            tally,
        };
        let (client, (end, ends)) = (target.client(&mut rng), watch::channel(false));
        let key = FOREIGN_KEYS[rng.usize(..FOREIGN_KEYS.len())];
        let copying = async {
            let result = copy(client).await;
            end.send_replace(true);
            result
        };
        let (result, last) = join(copying, target.intrude(key, ends, rng)).await;
        target.inspect(result, key, last).await
    };
    let (outcome, has_restarted) = Box::pin(serve(&scenario, clients)).await;
    if has_restarted {
        tally.count(TARGET_RESTARTED);
    }
    outcome
}

/// Draws a server with a few restarts. Its shards pause, so that other requests fall between those of the copy.
fn draw_scenario(rng: &mut Rng) -> Scenario {
    let mut restarts = Restarts::draw(rng);
    restarts.times.truncate(rng.usize(..=RESTARTS_MAX));
    // A restore has few requests.
    for restart in &mut restarts.times {
        restart.requests = restart.requests.div_ceil(rng.u64(1..=5));
    }
    Scenario {
        seed: Seed(rng.u64(..)),
        workload: String::new(),
        schedule: Schedule {
            clients: Vec::new(),
        },
        shard_faults: ShardFaults {
            decline_percent: 50,
            pause_percent: 50,
            pause_ms_max: 5,
            ..ShardFaults::default()
        },
        lock_contention: Vec::new(),
        restarts: Some(restarts),
        setup: Setup::unlimited(rng.u16(1..=2), rng.u64(1..1 << 62)),
        cluster_plan: None,
        program: None,
        has_copies: false,
        limits: SmallLimits::default(),
    }
}

struct Target<'a> {
    port: Port,
    timeline: &'a Timeline,
    tally: &'a Tally,
}

/// The last request of the foreign writer.
#[derive(Default)]
struct Intrusion {
    is_acknowledged: bool,
    completed: Moment,
}

impl Target<'_> {
    fn client(&self, rng: &mut Rng) -> Client {
        let port = Arc::new(self.port.clone());
        let transport = LossyTransport::new(port, rng.fork(), 0, Tally::default());
        let builder = Client::builder()
            .endpoint(ENDPOINT)
            .jitter_seed(rng.u64(..));
        builder
            .transport(transport.with_short_pages())
            .build()
            .expect("legal settings")
    }

    /// Puts the foreign value until the put is acknowledged, or the copy has ended.
    ///
    /// Most writers wait until the target has a key, because a copy refuses a target that is not empty.
    async fn intrude(&self, key: &str, ends: watch::Receiver<bool>, mut rng: Rng) -> Intrusion {
        let put = Call::Write(Transaction {
            writes: vec![Write::Put(key.to_owned(), FOREIGN_VALUE.into(), None, None)],
            ..Transaction::default()
        });
        let count = Query::Count {
            range: Range::default(),
            consistent: Some(false),
        };
        let (mut last, mut waits) = (Intrusion::default(), rng.u8(..5) > 0);
        while !last.is_acknowledged && !*ends.borrow() {
            let pause = PAUSES_MS[rng.usize(..PAUSES_MS.len())];
            sleep(Duration::from_millis(pause)).await;
            if waits {
                let reply = self.send(Call::Read(count.clone(), None)).await;
                waits = !matches!(reply, Reply::Count(1..));
                continue;
            }
            let reply = self.send(put.clone()).await;
            if reply.reason() == Some(CLAIMED) {
                self.tally.count(FOREIGN_WRITE_REFUSED);
            }
            last = Intrusion {
                is_acknowledged: matches!(reply, Reply::Committed(_)),
                completed: self.timeline.now(),
            };
        }
        last
    }

    async fn inspect<T>(
        &self,
        result: T,
        key: &str,
        last: Intrusion,
    ) -> Result<Outcome<T>, String> {
        let rows = self.read_rows().await?;
        let read_at = self.timeline.now().time;
        let is_foreign = |row: &Row| {
            row.value
                .as_ref()
                .is_some_and(|value| value == FOREIGN_VALUE)
        };
        let is_kept = rows.iter().any(|row| is_foreign(row) && row.ttl.is_none());
        if last.is_acknowledged && !is_kept {
            let time = last.completed.time;
            return Err(format!(
                "a copy has replaced a foreign write: that of {key:?}, which was acknowledged at {time:?}"
            ));
        }
        Ok(Outcome {
            result,
            survivor: self.find_survivor(&rows).await?,
            rows,
            read_at,
            foreign: is_kept.then(|| (key.to_owned(), last.completed)),
            is_claimed: self.insist(Call::ListClaims).await != Reply::Claims(Vec::new()),
        })
    }

    /// Waits until the short times to live of `rows` have ended. Returns a key that has outlived its time.
    async fn find_survivor(&self, rows: &[Row]) -> Result<Option<Key>, String> {
        let is_short_lived = |row: &&Row| row.ttl.is_some_and(|ttl| ttl <= AWAITED_TTL_MAX);
        let short_lived: Vec<_> = rows.iter().filter(is_short_lived).collect();
        let Some(longest) = short_lived.iter().filter_map(|row| row.ttl).max() else {
            return Ok(None);
        };
        sleep(Duration::from_secs(longest) + RETRY_PAUSE).await;
        let mut keys = self.read_rows().await?.into_iter().map(|row| row.key);
        Ok(keys.find(|key| short_lived.iter().any(|row| row.key == *key)))
    }

    async fn read_rows(&self) -> Result<Vec<Row>, String> {
        let mut page = Page {
            range: Range::prefix(PREFIX),
            limit: Some(10_000),
            is_reverse: false,
        };
        let mut rows = Vec::new();
        loop {
            match self
                .insist(Call::Read(Query::Page(page.clone()), None))
                .await
            {
                Reply::Rows(found) => {
                    rows.extend(found.rows);
                    page.range.after = found.next;
                }
                other => return Err(format!("a target cannot be read: {other:?}")),
            }
            if page.range.after.is_none() {
                return Ok(rows);
            }
        }
    }

    /// Repeats a call until the server is back.
    async fn insist(&self, call: Call) -> Reply {
        loop {
            match self.send(call.clone()).await {
                reply if reply.is_undecided() => sleep(RETRY_PAUSE).await,
                reply => return reply,
            }
        }
    }

    /// Sends a call that also sees an unfinished copy.
    async fn send(&self, call: Call) -> Reply {
        let request = Request { call, token: None };
        let mut http = request.to_http();
        let accepts = HeaderValue::from_static("true");
        http.headers_mut().insert(PARTIAL_HEADER, accepts);
        let endpoint = ENDPOINT.parse().expect("a legal endpoint");
        let response = self.port.deliver(&endpoint, http, Upload::Whole).await;
        response.map_or(Reply::Lost, |response| request.call.decode(&response))
    }
}
