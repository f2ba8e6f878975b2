//! Rival transactions with ranges while a node dies.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicUsize, Ordering},
};

use futures_util::future::{join, join_all};
use serde_json::{Value as Json, json};
use trandb_integration_tests::{
    cluster::ProcessCluster,
    eventually,
    raw_http::{Request, send_request},
};

const DAYS: usize = 20;
const CLIENTS: usize = 6;
const BOOKINGS_MAX: usize = 3;

/// Returns the bookings of a day, or `None` while a shard is unavailable or locked.
async fn read_day(node: SocketAddr, day: usize) -> Option<(usize, Json)> {
    let response = send_request(node, &Request::get(format!("/values?prefix=day/{day}/"))).await;
    assert!(matches!(response.status, 200 | 503), "{}", response.text());
    let mut page: Json = serde_json::from_slice(&response.body).expect("JSON");
    Some((page["values"].as_array()?.len(), page["range"].take()))
}

/// Books until the day is full. Even clients check the version of the range, odd ones its count.
async fn book(node: SocketAddr, client: usize, day: usize) {
    for number in 0..1000 {
        let Some((count, range)) = read_day(node, day).await else {
            continue;
        };
        if count >= BOOKINGS_MAX {
            return;
        }
        let prefix = format!("day/{day}/");
        let by_count = json!({"prefix": prefix, "count_at_most": BOOKINGS_MAX - 1});
        let body = json!({
            "checks": [if client.is_multiple_of(2) { range } else { by_count }],
            "writes": [{"op": "put", "key": format!("{prefix}{client}-{number}"), "text": ""}],
        });
        let request = Request::post("/transactions", body.to_string());
        let response =
            send_request(node, &request.header("content-type", "application/json")).await;
        assert!(
            matches!(response.status, 200 | 409 | 503 | 504),
            "{}",
            response.text()
        );
    }
    panic!("client {client} starves on day {day}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_day_is_overbooked_while_a_node_dies() {
    let mut cluster = ProcessCluster::start(3).await;
    let nodes = [cluster.address(0), cluster.address(1)];
    let finished = AtomicUsize::new(0);
    let clients = async {
        for day in 0..DAYS {
            join_all((0..CLIENTS).map(|client| book(nodes[client / 3], client, day))).await;
            finished.store(day + 1, Ordering::Relaxed);
        }
    };
    let death = async {
        eventually("some days are booked", async || {
            finished.load(Ordering::Relaxed) >= 3
        })
        .await;
        cluster.kill(2);
    };
    join(clients, death).await;
    for day in 0..DAYS {
        eventually("the day is readable", async || {
            let count = read_day(nodes[0], day).await.map(|(count, _)| count);
            assert!(
                count.is_none_or(|count| count == BOOKINGS_MAX),
                "day {day}: {count:?}"
            );
            count.is_some()
        })
        .await;
    }
}
