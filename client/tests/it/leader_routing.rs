//! Routing of requests to the leaders of their shards.

use std::{convert::identity, iter::repeat_with, num::NonZeroU16, time::Duration};

use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use trandb_client::{Client, ClientBuilder, Key, Outcome, RetryPolicy};
use trandb_common::{ErrorCode, Partitioning};

use crate::scripted::{Script, Step, found, problem, respond, written};

/// The report of `node` in `cluster`. The nodes 1 to 3 advertise the addresses `x`, `y` and `z`.
fn report(cluster: &str, node: u64, leaders: &[u64]) -> Step {
    report_of_groups(cluster, true, node, leaders)
}

fn report_of_groups(cluster: &str, are_ready: bool, node: u64, leaders: &[u64]) -> Step {
    let members = [(1, "x"), (2, "y"), (3, "z")].map(|(node, address)| {
        json!({"name": address, "node": node, "address": address, "peer_address": "", "zone": "",
            "state": "up", "leads": 1})
    });
    let group = |shard: Option<usize>, leader: u64| {
        json!({"shard": shard, "epoch": 0, "role": "follower", "term": 1, "leader": leader,
            "voters": [1, 2, 3], "changing": false, "lag": 0, "lagging": {}, "ready": are_ready})
    };
    let mut groups = vec![group(None, 1)];
    groups.extend((0..leaders.len()).map(|shard| group(Some(shard), leaders[shard])));
    let status = json!({"clustered": true, "ready": true, "cluster": cluster, "node": node,
        "map_version": 1, "partitions": ["t/*/"], "members": members, "groups": groups});
    respond(200, &["content-type: application/json"], status.to_string())
}

fn reports(leaders: &[u64]) -> [Step; 3] {
    [1, 2, 3].map(|node| report("main", node, leaders))
}

fn key_of(shard: u16) -> Key {
    let shards = NonZeroU16::new(2).expect("not 0");
    let keys = (0..).map(|number| Key::new(&format!("k{number}")).expect("legal"));
    keys.into_iter()
        .find(|key| key.shard(shards) == shard)
        .expect("there are many")
}

/// A client and its script.
struct Fixture {
    script: Script,
    client: Client,
}

impl Fixture {
    fn new(endpoints: &[&str], settings: fn(ClientBuilder) -> ClientBuilder) -> Self {
        let script = Script::new([]);
        let client = script.configure(|builder| {
            let endpoints = endpoints.iter();
            endpoints.fold(settings(builder), ClientBuilder::endpoint)
        });
        Self { script, client }
    }

    /// Returns a client of `a`, `b` and `c` without retries, after its first lookup.
    async fn after_lookup(reports: [Step; 3]) -> Self {
        let fixture = Self::new(&ABC, |builder| builder.retries(RetryPolicy::none()));
        assert_eq!(fixture.read(8, reports.into()).await, "aaaaaaaaabc");
        fixture
    }

    /// Reads a key of shard 0 `count` times, and lets a lookup get `reports`. Returns the endpoints of all requests.
    async fn read(&self, count: usize, reports: Vec<Step>) -> String {
        let before = self.script.sent().len();
        self.script
            .extend(repeat_with(found).take(count).chain(reports));
        for _ in 0..count {
            self.client.get(key_of(0)).await.expect("a value");
        }
        sleep(Duration::from_millis(1)).await;
        self.script.order().split_off(before)
    }

    /// Sends a write with an id to `shard`, and returns the endpoints of its attempts.
    async fn write(&self, shard: u16, steps: Vec<Step>) -> String {
        let before = self.script.sent().len();
        self.script.extend(steps);
        let _ = self.client.put(key_of(shard), "v").await;
        self.script.order().split_off(before)
    }
}

const ABC: [&str; 3] = ["http://a", "http://b", "http://c"];

#[tokio::test(start_paused = true)]
async fn requests_go_to_the_endpoint_that_leads_their_shard() {
    let it = Fixture::after_lookup(reports(&[2, 3])).await;
    assert_eq!(it.read(1, vec![]).await, "b");
    assert_eq!(it.write(1, vec![written()]).await, "c");
    it.script.extend([found()]);
    it.client.stale().get(key_of(0)).await.expect("a value");
    assert!(it.script.order().ends_with('a'), "a stale read stays near");
}

#[tokio::test(start_paused = true)]
async fn requests_of_a_partition_go_to_its_leader() {
    let Fixture { script, client } = Fixture::after_lookup(reports(&[2, 3])).await;
    script.extend(repeat_with(found).take(8));
    for number in 0..8 {
        client.get(format!("t/7/{number}")).await.expect("a value");
    }
    script.extend([problem(ErrorCode::InvalidQuery)]);
    client.list("t/7/orders/").await.expect_err("scripted");
    let shard = Partitioning::NONE.shard(b"t/7/", NonZeroU16::new(2).expect("not 0"));
    assert_eq!(
        script.order()[11..],
        ["b", "c"][usize::from(shard)].repeat(9)
    );
}

#[tokio::test(start_paused = true)]
async fn only_a_leader_that_reports_itself_in_the_current_cluster_is_used() {
    for of_leader in [
        Step::NoResponse,
        respond(403, &[], ""),
        report("main", 3, &[2]),
        report("standby", 2, &[2]),
        report_of_groups("main", false, 2, &[2]),
    ] {
        let [a, _, c] = reports(&[2]);
        let it = Fixture::after_lookup([a, of_leader, c]).await;
        assert_eq!(it.read(1, vec![]).await, "a");
    }
}

#[tokio::test(start_paused = true)]
async fn some_clients_need_no_lookup() {
    for it in [
        Fixture::new(&["http://a"], identity),
        Fixture::new(&ABC, ClientBuilder::ignore_leaders),
        Fixture::new(&ABC, ClientBuilder::spread_requests),
    ] {
        assert_eq!(it.read(20, vec![]).await.len(), 20);
    }
}

#[tokio::test(start_paused = true)]
async fn next_lookup_follows_a_new_leader() {
    let it = Fixture::after_lookup(reports(&[3])).await;
    assert_eq!(it.read(20, vec![]).await, "c".repeat(20));
    sleep(Duration::from_secs(5)).await;
    let [a, b, _] = reports(&[2]);
    assert_eq!(it.read(1, vec![a, b, report("main", 3, &[])]).await, "cabc");
    assert_eq!(it.read(1, vec![]).await, "b");
}

#[tokio::test(start_paused = true)]
async fn failed_leader_is_forgotten_until_it_reports_its_shards() {
    for failure in [
        Step::NotSent,
        Step::NoResponse,
        problem(ErrorCode::NotReady),
        problem(ErrorCode::ShardUnavailable),
    ] {
        let it = Fixture::after_lookup(reports(&[2, 3])).await;
        assert_eq!(it.write(0, vec![failure, written()]).await, "ba");
        assert_eq!(it.write(1, vec![written()]).await, "c");
        sleep(Duration::from_secs(5)).await;
        assert_eq!(it.read(8, reports(&[2, 3]).into()).await, "aaaaaaaaabc");
        assert_eq!(it.read(1, vec![]).await, "b");
    }
}

#[tokio::test(start_paused = true)]
async fn leader_without_room_or_without_an_outcome_is_forgotten() {
    for code in [ErrorCode::Overloaded, ErrorCode::OutcomeUnknown] {
        let it = Fixture::after_lookup(reports(&[2])).await;
        assert_eq!(it.write(0, vec![problem(code), written()]).await, "ba");
        assert_eq!(it.read(1, vec![]).await, "a");
    }
}

#[tokio::test(start_paused = true)]
async fn silent_leader_gets_no_further_call_even_without_a_hedge() {
    let it = Fixture::after_lookup(reports(&[2])).await;
    it.script.extend([Step::NoResponse]);
    let write = it.client.put(key_of(0), "v").without_id().into_future();
    timeout(Duration::from_millis(1100), write)
        .await
        .expect_err("silent");
    assert!(it.script.order().ends_with('b'));
    assert_eq!(it.read(1, vec![]).await, "a");
}

#[tokio::test(start_paused = true)]
async fn unreachable_leader_outside_the_endpoints_is_ignored_for_a_while() {
    let it = Fixture::new(&["http://a"], ClientBuilder::prefer_leaders);
    it.read(8, vec![report("main", 1, &[2])]).await;
    assert_eq!(it.write(0, vec![Step::NotSent, written()]).await, "ya");
    for (pause, endpoint) in [(5, "a"), (30, "y")] {
        sleep(Duration::from_secs(pause)).await;
        it.read(7, vec![report("main", 1, &[2])]).await;
        assert_eq!(it.read(1, vec![]).await, endpoint);
    }
}

#[tokio::test(start_paused = true)]
async fn each_endpoint_gets_one_attempt_before_a_retry() {
    for (leader, order) in [(1, "abc"), (2, "bac"), (3, "cab")] {
        let it = Fixture::after_lookup(reports(&[leader])).await;
        let steps = order.chars().map(|_| Step::NotSent).collect();
        assert_eq!(it.write(0, steps).await, order);
        assert!(it.script.waits()[11..].iter().all(Duration::is_zero));
    }
}

#[tokio::test(start_paused = true)]
async fn unanswered_leader_write_is_not_retried() {
    for failure in [Step::MaybeSent, problem(ErrorCode::OutcomeUnknown)] {
        let Fixture { script, client } = Fixture::after_lookup(reports(&[2])).await;
        script.extend([failure]);
        let error = client
            .put("k", "v")
            .without_id()
            .await
            .expect_err("no answer");
        assert_eq!(error.outcome(), Outcome::Unknown);
        assert_eq!(&script.order()[11..], "b");
    }
}

/// `/cluster` names addresses without a scheme. A token must not travel to a leader in plain text.
#[tokio::test(start_paused = true)]
async fn leader_is_reached_with_the_scheme_of_the_endpoint() {
    for scheme in ["http", "https"] {
        let it = Fixture::new(&[&format!("{scheme}://a")], ClientBuilder::prefer_leaders);
        it.read(8, vec![report("main", 1, &[2])]).await;
        assert_eq!(it.write(0, vec![Step::NotSent, written()]).await, "ya");
        assert_eq!(it.script.sent()[9].endpoint, format!("{scheme}://y"));
    }
}

/// The other clients have their own code for the hash and the patterns.
#[test]
fn shared_cases_have_the_shards_of_the_server() {
    let cases: Value = serde_json::from_str(include_str!("../../cases/shards.json")).expect("JSON");
    for case in cases.as_array().expect("a list") {
        let patterns = case["partitions"].as_array().expect("a list").iter();
        let partitioning = Partitioning::new(patterns.filter_map(Value::as_str)).expect("legal");
        let key = case["key"].as_str().expect("a key");
        assert_eq!(
            case["shard"],
            partitioning.shard(key.as_bytes(), NonZeroU16::MAX),
            "{key}"
        );
    }
}
