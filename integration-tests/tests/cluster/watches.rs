//! Watches and deadlines while nodes lose all their data.

use std::{future::ready, time::Duration};

use futures_util::StreamExt as _;
use tokio::time::timeout;
use trandb_client::{Client, ClientBuilder, Error, RetryPolicy};
use trandb_integration_tests::{
    TEST_TIMEOUT,
    cluster::{ProcessCluster, TestCluster as _},
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn watch_outlives_every_node() {
    let mut cluster = ProcessCluster::start(3).await;
    let builder = cluster
        .endpoints()
        .iter()
        .fold(Client::builder(), ClientBuilder::endpoint);
    let client = builder
        .timeout(TEST_TIMEOUT)
        .retries(RetryPolicy::default().max_retries(50))
        .build()
        .expect("legal");
    let live = client.watch("").await.expect("begun");
    let resume = client.watch("").after(live.cursor());
    let keys = ["a", "b", "c", "d", "e"];
    let add_to_all =
        || client.transaction(|tx| ready(keys.iter().try_for_each(|key| tx.add(*key, 1))));
    client
        .put("lease", "")
        .ttl(Duration::from_hours(1))
        .await
        .expect("written");
    let sums = |events: trandb_client::WatchStream| {
        let events = events.filter(|event| ready(!event.as_ref().is_err_and(Error::is_retryable)));
        let events = events
            .map(|event| event.expect("an event").changes)
            .filter(|changes| ready(changes[0].key.as_str() != "lease"));
        timeout(
            TEST_TIMEOUT,
            events
                .map(|changes| (changes.len(), changes[0].value().expect("small")))
                .take(6)
                .collect::<Vec<_>>(),
        )
    };
    let live = tokio::spawn(sums(live));
    for number in 0..3 {
        cluster.kill(number);
        add_to_all().await.expect("committed");
        cluster.ensure_ready().await;
        add_to_all().await.expect("committed");
    }
    let expected: Vec<_> = (1..=6)
        .map(|sum| (keys.len(), Some(sum.to_string().into())))
        .collect();
    assert_eq!(live.await.expect("no panic").expect("in time"), expected);
    assert_eq!(
        sums(resume.await.expect("resumed")).await.expect("in time"),
        expected
    );
    assert!(
        client.list("lease").page().await.expect("listed").keys[0]
            .ttl
            .is_some()
    );
}
