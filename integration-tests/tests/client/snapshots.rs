//! Snapshots, and watches that begin with the present keys, in simulated time.

use std::{collections::BTreeMap, time::Duration};

use futures_util::TryStreamExt as _;
use tokio::time::sleep;
use trandb_client::{Client, Error, Reason, Snapshot, WatchEvent, WatchEventKind, WatchStream};
use trandb_server::TestServer;

use super::{
    network::{A, B, Network},
    ranges::{streamed, with_keys},
};

const TTL: Duration = Duration::from_mins(1);

/// Gives each of `keys` the value `1`, in one transaction.
pub(crate) async fn put_all(client: &Client, keys: impl IntoIterator<Item = String>) {
    let tx = client.begin();
    for key in keys {
        tx.put(key, "1").expect("legal");
    }
    tx.commit().await.expect("committed");
}

pub(crate) async fn next_event(events: &mut WatchStream) -> WatchEvent {
    let next = tokio::time::timeout(10 * TTL, events.try_next()).await;
    next.expect("in time").expect("no error").expect("an event")
}

/// Returns the changes of an event, such as `Put a, Delete b`.
pub(crate) fn shown(event: &WatchEvent) -> String {
    let changes = event
        .changes
        .iter()
        .map(|change| format!("{:?} {}", change.op, change.key));
    changes.collect::<Vec<_>>().join(", ")
}

/// Returns the error of each kind of read of `key`.
async fn failed_reads(snapshot: &Snapshot, key: &str) -> [Error; 5] {
    [
        snapshot.get(key).await.expect_err("get"),
        snapshot.get_many([key]).await.expect_err("get_many"),
        snapshot.list(key).await.expect_err("list"),
        snapshot.list(key).values().await.expect_err("values"),
        snapshot.count(key).await.expect_err("count"),
    ]
}

async fn assert_gone(snapshot: &Snapshot, key: &str, reason: Reason) {
    for error in failed_reads(snapshot, key).await {
        assert_eq!(
            (error.code(), error.reason()),
            (Some("cursor_expired"), Some(reason)),
            "{error}"
        );
        assert_eq!((error.tries(), error.is_retryable()), (1, false), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn every_read_sees_the_moment_and_the_watch_continues_it() -> Result<(), Error> {
    let (_server, client) = with_keys(&["p/a", "p/b", "p/c", "q"]).await;
    let old = client.get("p/a").await?;
    let opened = client.snapshot("p/", TTL).await?;
    client.put("p/a", "2").await?;
    client.put("q", "2").await?;
    client.delete("p/b").await?;
    client.put("p/d", "2").await?;
    client.put("p/e", "2").await?;

    for snapshot in [&opened, &client.snapshot_by_id(opened.id())] {
        assert_eq!(snapshot.get("p/a").await?, old);
        assert_eq!(snapshot.get("p/d").await?, None);
        assert_eq!(
            snapshot.get_many(["p/d", "p/a"]).await?,
            [None, old.clone()]
        );
        assert_eq!(snapshot.count("").await?.count, 3);
        let keys = snapshot
            .list("")
            .limit(1)
            .stream()
            .map_ok(|row| row.key.to_string());
        assert_eq!(keys.try_collect::<Vec<_>>().await?, ["p/a", "p/b", "p/c"]);
        assert_eq!(
            streamed(snapshot.list("").limit(2)).await,
            ["p/a=1", "p/b=1", "p/c=1"]
        );
        assert_eq!(
            streamed(snapshot.list("p/").end("p/c").reverse()).await,
            ["p/b=1", "p/a=1"]
        );
    }
    let mut events = opened.watch().await?;
    for expected in ["Put p/a", "Delete p/b", "Put p/d"] {
        assert_eq!(shown(&next_event(&mut events).await), expected);
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn misuse_is_refused() -> Result<(), Error> {
    let (_server, client) = with_keys(&["p/a", "q"]).await;
    let snapshot = client.snapshot("p/", TTL).await?;
    for error in failed_reads(&snapshot, "q").await {
        assert_eq!(error.reason(), Some(Reason::OutsideSnapshot), "{error}");
    }
    let by_id = client.snapshot_by_id(snapshot.id());
    assert_eq!((snapshot.cursor().is_some(), by_id.cursor()), (true, None));
    assert_eq!(by_id.watch().await.expect_err("no moment").tries(), 0);
    assert_eq!(
        snapshot
            .list("p/")
            .delete_all()
            .await
            .expect_err("read-only")
            .tries(),
        0
    );
    let too_long = client.snapshot("p/", Duration::from_hours(25)).await;
    assert_eq!(
        too_long.expect_err("a day at most").code(),
        Some("malformed_body")
    );
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn long_list_of_keys_is_read_in_several_requests() -> Result<(), Error> {
    let network = Network::start(&[]);
    let client = network.client();
    // The last key is the longest in a query.
    let mut keys: Vec<_> = (0..1_500).map(|number| number.to_string()).collect();
    keys.push("/".repeat(1_024));
    put_all(&client, keys.iter().step_by(3).cloned()).await;
    let snapshot = client.snapshot("", TTL).await?;
    client.list("").delete_all().await?;
    let found = snapshot.get_many(keys.iter().map(String::as_str)).await?;
    assert!(
        found
            .iter()
            .map(Option::is_some)
            .eq((0..keys.len()).map(|at| at % 3 == 0))
    );
    assert_eq!(network.count("GET /values"), 3);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn ended_snapshot_gets_410() -> Result<(), Error> {
    let client = Network::start(&[]).client();
    let (closed, expired) = (
        client.snapshot("", TTL).await?,
        client.snapshot("", TTL).await?,
    );
    closed.close().await?;
    closed.close().await?;
    assert_gone(&closed, "k", Reason::SnapshotEnded).await;
    assert_eq!(expired.get("k").await?, None);
    sleep(2 * TTL).await;
    assert_gone(&expired, "k", Reason::SnapshotEnded).await;
    expired.close().await
}

/// The shard retains 1 MiB of old values.
#[tokio::test(start_paused = true)]
async fn snapshot_beyond_the_budget_is_lost() -> Result<(), Error> {
    let client = Network::start(&["--shards=1", "--memory-limit=16MiB"]).client();
    client.put("k", vec![0; 2 << 20]).await?;
    let snapshot = client.snapshot("", TTL).await?;
    client.put("k", "small").await?;
    assert_gone(&snapshot, "k", Reason::SnapshotLost).await;
    snapshot.close().await
}

#[tokio::test(start_paused = true)]
async fn lost_responses_are_retried() -> Result<(), Error> {
    let server = TestServer::start_without_port().await;
    let client = server.client();
    for fault in ["cut", "timeout", "503"] {
        client.put("k", fault).await?;
        server.inject(fault);
        let snapshot = client.snapshot("", TTL).await?;
        client.delete("k").await?;
        server.inject(fault);
        assert_eq!(snapshot.get("k").await?.expect("a value").value, fault);
        server.inject(fault);
        snapshot.close().await?;
        assert_gone(&snapshot, "k", Reason::SnapshotEnded).await;
    }
    assert_eq!(server.injected().values().sum::<u64>(), 9);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn initial_watch_begins_again_after_a_cut_and_resumes_once_synced() -> Result<(), Error> {
    use WatchEventKind::{Changes, Present, Reset, Synced};

    let network = Network::start(&[]);
    let (client, writer) = (network.client(), network.direct_client());
    put_all(&writer, (0..600).map(|number| format!("p/{number:03}"))).await;
    let mut events = client.watch("p/").initial().await?;
    assert_eq!(next_event(&mut events).await.kind, Reset);
    let first = next_event(&mut events).await;
    assert_eq!(
        (first.kind, first.changes[0].key.as_str()),
        (Present, "p/000")
    );
    assert_eq!(events.cursor(), "");
    writer.delete("p/000").await?;
    network.set_down(&[A]);

    assert_eq!(next_event(&mut events).await.kind, Reset);
    writer.delete("p/599").await?;
    let mut present = BTreeMap::new();
    let synced = loop {
        let event = next_event(&mut events).await;
        if event.kind != Present {
            break event;
        }
        present.extend(
            event
                .changes
                .iter()
                .map(|change| (change.key.to_string(), change.value().expect("small"))),
        );
    };
    assert!(
        present
            .into_iter()
            .eq((1..600).map(|number| (format!("p/{number:03}"), Some("1".into()))))
    );
    assert_eq!(
        (synced.kind, synced.cursor.as_str()),
        (Synced, events.cursor())
    );

    network.set_down(&[B]);
    let resumed = client.watch("p/").initial().after(synced.cursor).await?;
    for mut events in [events, resumed] {
        let event = next_event(&mut events).await;
        assert_eq!(
            (event.kind, shown(&event).as_str()),
            (Changes, "Delete p/599")
        );
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn initial_watch_of_a_key_has_only_that_key() -> Result<(), Error> {
    let (_server, client) = with_keys(&["k", "k2", "none2"]).await;
    for (key, expected) in [
        ("k", &["Reset ", "Present Put k", "Synced "][..]),
        ("none", &["Reset ", "Synced "]),
    ] {
        let mut events = client.watch_key(key).initial().after("").await?;
        for expected in expected {
            let event = next_event(&mut events).await;
            assert_eq!(format!("{:?} {}", event.kind, shown(&event)), *expected);
        }
    }
    Ok(())
}

/// These pages end by their size, long before their limit.
#[tokio::test(start_paused = true)]
async fn every_reader_goes_on_after_a_short_page() -> Result<(), Error> {
    let (_server, client) = with_keys(&[]).await;
    let names: Vec<_> = (0..100).map(|number| format!("p/{number:02}")).collect();
    for (index, name) in names.iter().enumerate() {
        // After small values an initial watch asks for many keys at once.
        let bytes = if index < 8 { 1 } else { 60_000 };
        client.put(name, vec![0; bytes]).await?;
    }
    let backward: Vec<_> = names.iter().rev().cloned().collect();
    let snapshot = client.snapshot("p/", TTL).await?;
    for (list, expected) in [
        (client.list("p/"), &names),
        (client.list("p/").reverse(), &backward),
        (snapshot.list("p/"), &names),
        (snapshot.list("p/").reverse(), &backward),
    ] {
        let keys = list.stream_values().map_ok(|entry| entry.key.to_string());
        assert_eq!(keys.try_collect::<Vec<_>>().await?, *expected);
    }

    let (mut events, mut present) = (client.watch("p/").initial().await?, Vec::new());
    while let event = next_event(&mut events).await
        && event.kind != WatchEventKind::Synced
    {
        present.extend(event.changes.iter().map(|change| change.key.to_string()));
    }
    assert_eq!(present, names);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn snapshot_beyond_1024_waits_for_the_end_of_another() -> Result<(), Error> {
    let client = Network::start(&["--shards=1"]).client();
    let first = client.snapshot("", 10 * TTL).await?;
    for _ in 1..1_024 {
        drop(client.snapshot("", 10 * TTL).await?);
    }
    let error = client.snapshot("", TTL).await.expect_err("too many");
    assert_eq!(error.reason(), Some(Reason::TooManySnapshots), "{error}");
    assert_eq!(first.get("k").await?, None);
    first.close().await?;
    client.snapshot("", TTL).await.map(drop)
}
