//! The limits of watches, their beginning and their end.

use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _};
use tokio::time::{Instant, sleep, timeout};
use trandb_client::{Client, Key, Mutation, TransactionId, TransactionOps, Value, WatchStream};
use trandb_common::limits::{WATCH_HEARTBEAT, WATCH_RETENTION, WATCH_VALUE_BYTES_MAX};
use trandb_engine::{AttemptId, Command, LogTime, Prepare, ShardId};
use trandb_integration_tests::{TEST_TIMEOUT, eventually};
use trandb_server::Shards as _;

use super::single_keys::{in_process, over_http};

/// The change log has 512 KiB.
const SMALL_LOG: [&str; 2] = ["--shards=1", "--memory-limit=16MiB"];

async fn next_size(events: &mut WatchStream) -> Result<u64, String> {
    let event = timeout(TEST_TIMEOUT, events.next())
        .await
        .expect("in time")
        .expect("an event");
    let event = event.map_err(|error| error.code().unwrap_or_default().to_owned())?;
    Ok(event.changes[0].size.expect("a put"))
}

/// The sizes of values that together exceed a server's buffer of events.
const FLOOD: std::ops::Range<u64> = 60_000..60_110;

async fn flood(client: &Client, key: &str, pause: Duration) {
    for size in FLOOD {
        client
            .put(key, vec![0; usize::try_from(size).expect("small")])
            .await
            .expect("written");
        sleep(pause).await;
    }
}

#[tokio::test(start_paused = true)]
async fn slow_reader_catches_up_from_the_log() {
    let (_server, client) = in_process(&["--shards=1", "--memory-limit=1GiB"]);
    let mut events = client.watch("").await.expect("begun");
    flood(&client, "k", Duration::from_millis(1)).await;
    for size in FLOOD {
        assert_eq!(next_size(&mut events).await, Ok(size));
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_reader_alone_loses_its_place() {
    let (server, client) = in_process(&SMALL_LOG);
    let mut stalled = client.watch("k").await.expect("begun");
    let reader = client
        .watch("k")
        .await
        .expect("begun")
        .take(FLOOD.count())
        .try_collect::<Vec<_>>();
    let (read, ()) = tokio::join!(reader, flood(&client, "k", Duration::from_millis(1)));
    read.expect("all events");
    assert_eq!(server.app.in_flight().used(), 0);
    assert_eq!(next_size(&mut stalled).await, Err("cursor_expired".into()));
    assert!(stalled.next().await.is_none());
    let resumed = client.watch("k").after(stalled.cursor()).await;
    assert_eq!(resumed.expect_err("too old").code(), Some("cursor_expired"));
}

#[tokio::test(start_paused = true)]
async fn heartbeats_keep_a_quiet_cursor_valid() {
    let (server, client) = in_process(&SMALL_LOG);
    tokio::spawn(async move { server.app.database().run_maintenance().await });
    let mut events = client.watch("quiet").await.expect("begun");
    let (event, ()) = tokio::join!(
        timeout(2 * WATCH_RETENTION, events.next()),
        flood(&client, "busy", WATCH_HEARTBEAT / 10)
    );
    event.expect_err("no event");
    let resume = client.watch("quiet").after(events.cursor());
    drop(events);
    client.put("quiet", "1").await.expect("written");
    sleep(WATCH_RETENTION).await;
    assert_eq!(
        next_size(&mut resume.clone().await.expect("retained")).await,
        Ok(1)
    );
    sleep(2 * WATCH_RETENTION).await;
    assert_eq!(
        resume.await.expect_err("no log without watchers").code(),
        Some("cursor_expired")
    );
}

#[tokio::test(start_paused = true)]
async fn undecided_write_delays_no_watch() {
    let (server, client) = in_process(&["--shards=2"]);
    let execute = async |command| {
        server
            .shards
            .execute(ShardId(0), &command, Instant::now())
            .await
    };
    let (attempt, expires, now) = (AttemptId(1), LogTime(u64::MAX), LogTime(0));
    let writes = vec![Mutation::put(
        Key::new("k").expect("legal"),
        Value::default(),
        None,
    )];
    let part = TransactionOps {
        writes,
        ..TransactionOps::default()
    }
    .into();
    let prepare = Prepare {
        transaction: TransactionId(1),
        attempt,
        home: ShardId(1),
        expires,
        now,
        part,
    };
    let _ = execute(Command::Prepare(Box::new(prepare))).await;
    client.list("").count().await.expect_err("undecided");
    let start = Instant::now();
    let _events = client.watch("").await.expect("begun");
    assert_eq!(start.elapsed(), Duration::ZERO);
}

#[tokio::test]
async fn events_cross_a_socket_until_shutdown() {
    let (mut server, client) = over_http(&["--connections-max=16", "--drain-timeout=1h"]).await;
    let mut all = Vec::new();
    for _ in 0..14 {
        all.push(client.watch("").await.expect("begun"));
    }
    assert_eq!(
        client.watch("").await.expect_err("too many").code(),
        Some("overloaded")
    );
    for (value, is_included) in [
        ("a\n\nid: x\r\n".to_owned(), true),
        ("x".repeat(WATCH_VALUE_BYTES_MAX + 1), false),
    ] {
        client
            .put("k\n", value.as_str())
            .await
            .expect("a connection is left");
        for events in &mut all {
            let event = events.try_next().await.expect("open").expect("an event");
            assert_eq!(
                event.changes[0].value().ok(),
                is_included.then(|| Some(value.clone().into()))
            );
        }
    }
    server.start_draining();
    eventually("the watches end", async || {
        server.inner.app.database().watches().count() == 0
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn watch_of_a_key_omits_longer_keys() {
    let (_server, client) = in_process(&[]);
    let mut live = client.watch_key("config").await.expect("begun");
    let mut by_prefix = client.watch("config").await.expect("begun");
    let start = live.cursor().to_owned();
    for (key, value) in [("config2", "1"), ("conf", "22"), ("config", "333")] {
        client.put(key, value).await.expect("written");
    }
    assert_eq!(next_size(&mut by_prefix).await, Ok(1));
    assert_eq!(next_size(&mut by_prefix).await, Ok(3));
    assert_eq!(next_size(&mut live).await, Ok(3));
    // Without other watchers, the events come from the change log.
    drop((live, by_prefix));
    sleep(WATCH_HEARTBEAT).await;
    let mut resumed = client
        .watch_key("config")
        .after(start)
        .await
        .expect("begun");
    assert_eq!(next_size(&mut resumed).await, Ok(3));
}
