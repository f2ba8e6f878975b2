//! Locks and elections exclude each other across the clients of all languages.

use std::{cell::RefCell, time::Duration};

use futures_util::future::{join, join_all};
use nix::sys::signal::Signal;
use serde_json::{Value as Json, json};
use tokio::time::timeout;
use trandb_integration_tests::{TEST_TIMEOUT, eventually};
use trandb_server::TestServer;
use trandb_verify::Error;

use super::{
    driver::{Client, Driver, Reply},
    proof::seed,
    store::EntryFields,
};

/// Seconds that no test lasts. Load thus ends no lock and no wait.
const FOREVER: u64 = 3600;

/// The time to live of a holder that is killed, in seconds.
const SHORT_TTL: u64 = 3;

/// The acquisitions of each client in each way.
const TURNS: u64 = 15;

/// A call fails only if all six of its attempts do: one in twenty million.
const RATES: &str = "unknown=3%,cut=3%,delay=5%:20ms";

/// A way to hold a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Lock,
    Campaign,
}

const WAYS: [Way; 2] = [Way::Lock, Way::Campaign];

struct Contender {
    client: Client,
    driver: Driver,
}

impl Contender {
    fn start(client: Client, server: &TestServer) -> Self {
        let driver = Driver::start(client, &mut client.command(&[server.url()], TEST_TIMEOUT));
        Self { client, driver }
    }

    async fn try_call(&self, request: Json) -> Result<Reply, Error> {
        let response = timeout(2 * TEST_TIMEOUT, self.driver.channel.call(request.clone())).await;
        response.unwrap_or_else(|_| panic!("{} has no response to {request}", self.client))
    }

    async fn call(&self, request: Json) -> Reply {
        let result = self.try_call(request.clone()).await;
        result.unwrap_or_else(|error| panic!("{} has failed in {request}: {error}", self.client))
    }

    /// Returns the request for `key`. The value of a campaign is the name of the client.
    fn acquisition(&self, way: Way, key: &str, ttl: u64, wait: Duration) -> Json {
        let (value, wait) = (self.client.to_string(), wait.as_secs_f64());
        match way {
            Way::Lock => json!({"op": "lock", "key": key, "ttl": ttl, "wait": wait}),
            Way::Campaign => {
                json!({"op": "campaign", "key": key, "value": value, "ttl": ttl, "wait": wait})
            }
        }
    }

    async fn acquire(&self, way: Way, key: &str) -> Reply {
        let wait = Duration::from_secs(FOREVER);
        self.call(self.acquisition(way, key, FOREVER, wait)).await
    }

    async fn release(&self, held: &Reply) {
        let handle: u64 = held.field("handle");
        self.call(json!({"op": "release", "handle": handle})).await;
    }

    async fn leader(&self, key: &str) -> Option<String> {
        let reply = self.call(json!({"op": "leader", "key": key})).await;
        reply.field("value")
    }

    async fn read_counter(&self) -> u64 {
        let reply = self.call(json!({"op": "read", "keys": ["counter"]})).await;
        let [entry]: [Option<EntryFields>; 1] = reply.field("entries");
        entry.map_or(0, |entry| entry.value.parse().expect("a number"))
    }

    /// Increments the counter without a check. Only the lock keeps an increment from being lost.
    async fn increment_counter(&self) {
        let sum = self.read_counter().await + 1;
        let write = json!({"key": "counter", "value": sum.to_string()});
        let commit = json!({"op": "commit", "checks": [], "writes": [write]});
        self.call(commit).await;
    }
}

fn start_all(server: &TestServer) -> [Contender; 4] {
    Client::ALL.map(|client| Contender::start(client, server))
}

async fn finish_all(contenders: [Contender; 4]) {
    join_all(contenders.map(|contender| contender.driver.finish())).await;
}

/// Returns each contender in each way.
fn in_all_ways(contenders: &[Contender]) -> impl Iterator<Item = (&Contender, Way)> {
    (contenders.iter()).flat_map(|contender| WAYS.map(|way| (contender, way)))
}

/// The holders of one key, as the test sees them: from the response to an acquisition until the release is sent.
#[derive(Default)]
struct Holders {
    current: Option<(Client, Way)>,
    token: u128,
}

impl Holders {
    fn enter(&mut self, holder: (Client, Way), token: u128) {
        let previous = self.current.replace(holder);
        assert_eq!(previous, None, "{holder:?} is a second holder");
        assert!(token > self.token, "{holder:?}: {token} <= {}", self.token);
        self.token = token;
    }

    fn leave(&mut self) {
        self.current = None;
    }
}

#[tokio::test]
#[ignore = "needs Python and Node.js: just clients-proof"]
async fn holders_take_turns() {
    let server = TestServer::start();
    let contenders = start_all(&server);
    // All drivers run before the first one takes the key.
    join_all(contenders.iter().map(Contender::read_counter)).await;
    server.set_faults(&format!("{RATES},seed={}", seed()));
    let holders = RefCell::new(Holders::default());
    let turns = in_all_ways(&contenders).map(async |(contender, way)| {
        for observer in contenders.iter().cycle().zip(0..TURNS).map(|pair| pair.0) {
            let held = contender.acquire(way, "key").await;
            let holder = (contender.client, way);
            holders.borrow_mut().enter(holder, held.token());
            contender.increment_counter().await;
            if way == Way::Campaign {
                let leader = observer.leader("key").await;
                assert_eq!(leader, Some(contender.client.to_string()));
            }
            holders.borrow_mut().leave();
            contender.release(&held).await;
        }
    });
    let acquisitions = TURNS * join_all(turns).await.len() as u64;

    for contender in &contenders {
        assert_eq!(contender.read_counter().await, acquisitions);
        assert_eq!(contender.leader("key").await, None);
    }
    let faults = server.injected();
    assert_eq!(faults.len(), RATES.split(',').count(), "{faults:?}");
    finish_all(contenders).await;
    println!(
        "locks, seed {}: passed; {acquisitions} holders with rising tokens, no increment lost\n  faults: {faults:?}",
        seed()
    );
}

#[tokio::test]
#[ignore = "needs Python and Node.js: just clients-proof"]
async fn a_held_key_is_refused_to_all() {
    let server = TestServer::start();
    let contenders = start_all(&server);
    for (holder, way) in in_all_ways(&contenders) {
        // An acquisition that was given up may still be on its way, so no key is used twice.
        let key = format!("{}/{way:?}", holder.client);
        let held = holder.acquire(way, &key).await;
        let attempts = in_all_ways(&contenders).map(async |(rival, way)| {
            let request = rival.acquisition(way, &key, FOREVER, Duration::from_millis(200));
            let error = rival.try_call(request).await.err();
            let is_refused = matches!(error, Some(Error::Failed(_)));
            assert!(
                is_refused,
                "{} by {way:?} at {key}: {error:?}",
                rival.client
            );
        });
        join_all(attempts).await;
        holder.release(&held).await;
    }
    finish_all(contenders).await;
    println!("held keys: passed; each of 8 holders excludes 8 rivals");
}

#[tokio::test]
#[ignore = "needs Python and Node.js: just clients-proof"]
async fn a_killed_holder_is_succeeded() {
    let server = TestServer::start();
    let survivors = start_all(&server);
    let successions = start_all(&server).map(async |victim| {
        let mut keys = Vec::new();
        for way in WAYS {
            let key = format!("{}/{way:?}", victim.client);
            keys.push((acquire_briefly(&victim, way, &key).await, key));
        }
        let waits = keys.iter();
        let waits = waits.map(|(token, key)| succeed(&survivors, key, *token));
        // The waiters' requests are sent first.
        join(join_all(waits), async { drop(victim) }).await;
    });
    join_all(successions).await;
    finish_all(survivors).await;
    println!("killed holders: passed; each of 8 keys has gone to all 4 clients in turn");
}

#[tokio::test]
#[ignore = "needs Python and Node.js: just clients-proof"]
async fn a_paused_holder_overwrites_its_successor_only_without_the_guard() {
    let server = TestServer::start();
    let successor = Contender::start(Client::Rust, &server);
    let read = async |key: &str| {
        let reply = successor.call(json!({"op": "read", "keys": [key]})).await;
        let [entry]: [Option<EntryFields>; 1] = reply.field("entries");
        entry.map(|entry| entry.value)
    };
    for guard in [true, false] {
        let holders = start_all(&server);
        let runs = holders.iter().map(async |holder| {
            let (key, target) = (format!("lock/{}/{guard}", holder.client), format!("{}/{guard}", holder.client));
            let request = json!({"op": "overwrite", "key": key, "ttl": SHORT_TTL, "guard": guard, "target": target});
            let takeover = async {
                eventually("the holder writes", async || read(&target).await.is_some()).await;
                holder.driver.signal(Signal::SIGSTOP);
                successor.acquire(Way::Lock, &key).await;
                let write = json!({"key": target, "value": "next"});
                successor.call(json!({"op": "commit", "checks": [], "writes": [write]})).await;
                holder.driver.signal(Signal::SIGCONT);
            };
            let (result, ()) = join(holder.try_call(request), takeover).await;
            let is_refused = matches!(result, Err(Error::Conflict));
            let expected = if guard { "next" } else { "former" };
            assert_eq!((is_refused, read(&target).await.as_deref()), (guard, Some(expected)), "{target}: {:?}", result.err());
        });
        join_all(runs).await;
        finish_all(holders).await;
    }
}

/// Takes `key` for a short time to live, and returns the token. On a slow machine that time may end within the call.
async fn acquire_briefly(victim: &Contender, way: Way, key: &str) -> u128 {
    let mut token = None;
    eventually("the key is taken", async || {
        let held = victim.try_call(victim.acquisition(way, key, SHORT_TTL, TEST_TIMEOUT));
        token = held.await.ok().map(|held| held.token());
        token.is_some()
    })
    .await;
    token.expect("waited for")
}

/// Lets each survivor take `key` after the holder with `token`.
async fn succeed(survivors: &[Contender], key: &str, token: u128) {
    let current = None;
    let holders = RefCell::new(Holders { current, token });
    let ways = WAYS.into_iter().cycle();
    let turns = survivors.iter().zip(ways).map(async |(survivor, way)| {
        let held = survivor.acquire(way, key).await;
        let holder = (survivor.client, way);
        holders.borrow_mut().enter(holder, held.token());
        survivor.leader(key).await;
        holders.borrow_mut().leave();
        survivor.release(&held).await;
    });
    join_all(turns).await;
}
