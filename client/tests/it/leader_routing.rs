//! Routing of requests to the leaders of their shards.

use std::{num::NonZeroU16, time::Duration};

use serde_json::json;
use tokio::{task::yield_now, time::advance};
use trandb_client::{Client, Key, KeyRange, Outcome};
use trandb_common::ErrorCode;

use crate::scripted::{Script, Step, found, problem, respond, written};

/// Two shards: the node at `b` leads the first, the node at `c` the second.
fn two_leaders() -> Step {
    let member = |node: u64, address: &str| {
        json!({"name": address, "node": node, "address": address, "peer_address": "", "zone": "",
            "state": "up", "leads": 1})
    };
    let group = |shard: u16, leader: u64| {
        json!({"shard": shard, "epoch": 0, "role": "follower", "term": 1, "leader": leader,
            "voters": [1, 2], "changing": false, "lag": 0, "lagging": {}, "ready": true})
    };
    let status = json!({"clustered": true, "ready": true, "cluster": "x", "node": 1,
        "map_version": 1, "partitions": ["t/*/"], "members": [member(1, "b"), member(2, "c")],
        "groups": [group(0, 1), group(1, 2)]});
    respond(200, &["content-type: application/json"], status.to_string())
}

fn no_cluster() -> Step {
    let status = json!({"clustered": false, "ready": true, "cluster": null, "node": null,
        "map_version": 0, "members": [], "groups": []});
    respond(200, &["content-type: application/json"], status.to_string())
}

fn key_of(shard: u16) -> Key {
    let shards = NonZeroU16::new(2).expect("not 0");
    let keys = (0..).map(|number| Key::new(&format!("k{number}")).expect("legal"));
    keys.into_iter()
        .find(|key| key.shard(shards) == shard)
        .expect("there are many")
}

/// Returns a client that has fetched `told` from `a`. The following requests get `steps`.
async fn client(told: Step, steps: impl IntoIterator<Item = Step>) -> (Script, Client) {
    let script = Script::new([found(), told].into_iter().chain(steps));
    let client = script.configure(|builder| builder.endpoint("http://a").prefer_leaders());
    client.get("k").await.expect("at a, since nothing is known");
    yield_now().await;
    assert_eq!(script.sent()[1].request.uri(), "/cluster");
    (script, client)
}

#[tokio::test(start_paused = true)]
async fn key_requests_go_to_shard_leader() {
    let page = respond(
        200,
        &["content-type: application/json"],
        r#"{"keys":[],"next":null}"#,
    );
    let (script, client) = client(two_leaders(), [found(), found(), written(), page]).await;
    client.get(key_of(0)).await.expect("at b");
    client.get(key_of(1)).await.expect("at c");
    client.put(key_of(0), "v").await.expect("at b");
    client.list("").await.expect("at a: it concerns all shards");
    assert_eq!(script.order(), "aabcba");
}

#[tokio::test(start_paused = true)]
async fn requests_of_a_partition_go_to_its_leader() {
    let page = respond(
        200,
        &["content-type: application/json"],
        r#"{"keys":[],"next":null}"#,
    );
    let rest = [page, problem(ErrorCode::MalformedBody)];
    let (script, client) = client(two_leaders(), (0..8).map(|_| found()).chain(rest)).await;
    for number in 0..8 {
        client.get(format!("t/7/{number}")).await.expect("a value");
    }
    client.list("t/7/orders/").await.expect("a page");
    client
        .begin()
        .get_range(KeyRange::prefix("t/7/"))
        .await
        .expect_err("refused by the script");
    let shard = Key::new("t/7/")
        .expect("legal")
        .shard(NonZeroU16::new(2).expect("not 0"));
    assert_eq!(
        script.order()[2..],
        ["b", "c"][usize::from(shard)].repeat(10)
    );
}

#[tokio::test(start_paused = true)]
async fn single_server_receives_every_request() {
    let (script, client) = client(no_cluster(), [found(), found()]).await;
    client.get(key_of(0)).await.expect("at a");
    client.get(key_of(1)).await.expect("at a");
    assert_eq!(script.order(), "aaaa");
}

#[tokio::test(start_paused = true)]
async fn failed_leader_is_bypassed_and_looked_up() {
    for gone in [
        Step::NotSent,
        problem(ErrorCode::NotReady),
        problem(ErrorCode::ShardUnavailable),
    ] {
        let rest = [
            gone,
            written(),
            written(),
            found(),
            written(),
            two_leaders(),
            written(),
        ];
        let (script, client) = client(two_leaders(), rest).await;
        client.put(key_of(0), "v").await.expect("at a instead of b");
        assert_eq!(
            (script.order().as_str(), script.waits()[2]),
            ("aaba", Duration::ZERO)
        );
        client.put(key_of(0), "v").await.expect("at a");
        client
            .get(key_of(1))
            .await
            .expect("at c, which is not forgotten");
        assert_eq!(script.order(), "aabaac");
        advance(Duration::from_secs(1)).await;
        client.put(key_of(0), "v").await.expect("at a");
        yield_now().await;
        client.put(key_of(0), "v").await.expect("at b again");
        assert_eq!(script.order(), "aabaacaab");
    }
}

#[tokio::test(start_paused = true)]
async fn unanswered_leader_write_is_not_retried() {
    let (script, client) = client(two_leaders(), [Step::MaybeSent]).await;
    let error = client.put(key_of(0), "v").await.expect_err("no answer");
    assert_eq!(error.outcome(), Outcome::Unknown);
    assert_eq!(script.order(), "aab");
}

#[tokio::test(start_paused = true)]
async fn leaders_are_refreshed_periodically() {
    let (script, client) = client(two_leaders(), [found(), found(), no_cluster(), found()]).await;
    client.get(key_of(0)).await.expect("at b");
    advance(Duration::from_secs(6)).await;
    client.get(key_of(0)).await.expect("at b still");
    yield_now().await;
    client
        .get(key_of(0))
        .await
        .expect("at a: the cluster is gone");
    assert_eq!(script.order(), "aabbaa");
    assert_eq!(script.steps_left(), 0);
}

/// `/cluster` names addresses without a scheme. A token must not travel to a leader in plain text.
#[tokio::test(start_paused = true)]
async fn leader_is_reached_with_the_scheme_of_the_endpoint() {
    for scheme in ["http", "https"] {
        let script = Script::new([found(), two_leaders(), found()]);
        let endpoint = format!("{scheme}://a");
        let client = script.configure(|builder| builder.endpoint(&endpoint).prefer_leaders());
        client.get("k").await.expect("at a, since nothing is known");
        yield_now().await;
        client.get(key_of(0)).await.expect("at b");
        assert_eq!(script.sent()[2].endpoint, format!("{scheme}://b"));
    }
}
