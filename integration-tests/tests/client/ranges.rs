//! Ranges and conditions of the Rust client, across many shards.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use trandb_client::{
    Client, Error, Key, KeyRange, List, RangeEntry, Transaction, TransactionOps,
    predicate::{Predicates, RangeRead},
};
use trandb_integration_tests::in_process::InProcessServer;

use super::single_keys::in_process;

/// Starts a server on which each of `keys` has the value `1`.
pub(crate) async fn with_keys(keys: &[&str]) -> (InProcessServer, Client) {
    let (server, client) = in_process(&["--shards=16"]);
    for key in keys {
        client.put(*key, "1").await.expect("written");
    }
    (server, client)
}

fn pair(key: &Key, value: &[u8]) -> String {
    format!("{key}={}", String::from_utf8_lossy(value))
}

pub(crate) async fn streamed(list: List) -> Vec<String> {
    let show = |entry: RangeEntry| pair(&entry.key, &entry.value());
    let values = list.stream_values().map_ok(show).try_collect();
    values.await.expect("all pages")
}

/// Returns `key=value` for each key with `prefix`.
pub(crate) async fn contents(client: &Client, prefix: &str) -> Vec<String> {
    streamed(client.list(prefix)).await
}

fn shown(read: Result<Vec<(Key, Bytes)>, Error>) -> String {
    let read = read.expect("a range");
    let pairs: Vec<_> = read.iter().map(|(key, value)| pair(key, value)).collect();
    pairs.join(" ")
}

fn range() -> KeyRange {
    KeyRange::prefix("p/")
}

#[tokio::test]
async fn values_have_their_bounds_order_and_pages() {
    let (_server, client) = with_keys(&["p", "p/1", "p/2", "p/3", "p/4", "q"]).await;
    let list = || client.list("p/").limit(2);
    for (list, expected) in [
        (list(), "p/1=1 p/2=1 p/3=1 p/4=1"),
        (list().reverse().end("p/4"), "p/3=1 p/2=1 p/1=1"),
        (list().start("p/3"), "p/3=1 p/4=1"),
        (list().after("p/3").limit(10_000), "p/4=1"),
        (client.list("").start("p/4"), "p/4=1 q=1"),
    ] {
        assert_eq!(streamed(list).await.join(" "), expected);
    }
    let page = list().values().await.expect("a page");
    assert_eq!(page.next.expect("more").as_str(), "p/2");
    let refused = list().limit(10_001).values().await.expect_err("too many");
    assert!(refused.to_string().contains("1 to 10000 keys"), "{refused}");
}

#[tokio::test]
async fn commit_checks_the_part_of_a_range_that_was_read() {
    for (read, changed, conflicts) in [
        ("whole", "p/9", true),
        ("whole", "p/2", true),
        ("whole", "q", false),
        ("first", "p/1", true),
        ("first", "p/2", true),
        ("first", "p/3", false),
        ("last", "p/9", true),
        ("last", "p/3", false),
        ("more than all", "p/9", true),
    ] {
        let (_server, client) = with_keys(&["p/2", "p/4"]).await;
        let tx = client.begin();
        match read {
            "whole" => tx.get_range(range()).await,
            "first" => tx.get_first(range(), 1).await,
            "last" => tx.get_last(range(), 1).await,
            _ => tx.get_first(range(), 3).await,
        }
        .expect("a range");
        client.put(changed, "2").await.expect("written");
        tx.put("result", "").expect("legal");
        let error = tx.commit().await.err();
        assert_eq!(error.is_some(), conflicts, "{read} {changed}: {error:?}");
        if let Some(error) = error {
            assert!(
                error.is_conflict() && !error.is_unmet_condition(),
                "{error}"
            );
            assert_eq!(error.check_failures()[0].prefix.as_deref(), Some("p/"));
            assert_eq!(error.failed_checks(), []);
        }
    }
}

#[tokio::test]
async fn transaction_without_writes_checks_a_range_and_another_read() {
    let (_server, client) = with_keys(&[]).await;
    let tx = client.begin();
    assert_eq!(shown(tx.get_range(range()).await), "");
    client.put("p/1", "1").await.expect("written");
    tx.get("other").await.expect("a response");
    assert!(tx.commit().await.expect_err("stale").is_conflict());
}

#[tokio::test]
async fn range_shows_own_writes() -> Result<(), Error> {
    let (_server, client) = with_keys(&["p/1", "p/2", "p/3", "p/5", "p/6"]).await;
    let tx = client.begin();
    tx.delete("p/1")?;
    tx.add("p/2", 4)?;
    tx.put("p/4", "new")?;
    tx.delete("p/6")?;
    tx.add("p/7", 7)?;
    tx.put("q", "outside")?;
    assert_eq!(shown(tx.get_first(range(), 1).await), "p/2=5");
    assert_eq!(shown(tx.get_last(range(), 3).await), "p/7=7 p/5=1 p/4=new");
    let expected = "p/2=5 p/3=1 p/4=new p/5=1 p/7=7";
    // Equal reads share one of the 16 ranges of a commit.
    for _ in 0..17 {
        assert_eq!(shown(tx.get_range(range()).await), expected);
    }
    tx.commit().await?;
    assert_eq!(contents(&client, "p/").await.join(" "), expected);
    Ok(())
}

#[tokio::test]
async fn reads_of_keys_and_ranges_are_repeatable() -> Result<(), Error> {
    let (_server, client) = with_keys(&["p/1", "p/2"]).await;
    let tx = client.begin();
    tx.get("p/1").await?;
    client.delete("p/1").await?;
    assert_eq!(shown(tx.get_range(range()).await), "p/1=1 p/2=1");
    client.delete("p/2").await?;
    client.put("p/3", "1").await?;
    assert_eq!(tx.get_many(["p/2", "p/3"]).await?, [Some("1".into()), None]);
    assert_eq!(shown(tx.get_range(range()).await), "p/1=1 p/2=1");
    assert!(tx.commit().await.expect_err("stale").is_conflict());
    Ok(())
}

/// No two of the values fit into one page.
#[tokio::test]
async fn short_pages_are_continued_and_all_checked() -> Result<(), Error> {
    let (_server, client) = with_keys(&[]).await;
    for key in ["p/1", "p/3", "p/5"] {
        client.put(key, vec![0; 2_200_000]).await?;
    }
    let (forward, backward) = (client.begin(), client.begin());
    let keys = |read: Vec<(Key, Bytes)>| {
        read.into_iter()
            .map(|(key, _)| key.to_string())
            .collect::<Vec<_>>()
    };
    assert_eq!(keys(forward.get_first(range(), 2).await?), ["p/1", "p/3"]);
    assert_eq!(keys(backward.get_last(range(), 2).await?), ["p/5", "p/3"]);
    client.put("p/2", "").await?;
    assert!(forward.commit().await.expect_err("stale").is_conflict());
    backward.commit().await.map(drop)
}

#[tokio::test]
async fn deletion_takes_earlier_writes_and_leaves_later_puts() -> Result<(), Error> {
    let (_server, client) = with_keys(&["a", "p/1", "p/2", "q"]).await;
    let tx = client.begin();
    tx.put("p/3", "earlier")?;
    tx.delete_range(range())?;
    tx.put("p/2", "later")?;
    tx.put("p/4", "later")?;
    tx.delete("p/4")?;
    assert_eq!(tx.get("p/1").await?, None);
    assert_eq!(
        shown(tx.get_first(KeyRange::prefix(""), 3).await),
        "a=1 p/2=later q=1"
    );
    assert_eq!(tx.commit().await?.deleted(), [2]);
    assert_eq!(contents(&client, "").await, ["a=1", "p/2=later", "q=1"]);

    let tx = client.begin();
    tx.delete_range(range())?;
    client.put("p/5", "concurrent").await?;
    assert_eq!(tx.commit().await?.deleted(), [2]);
    Ok(())
}

#[tokio::test]
async fn unmet_condition_is_returned_without_a_retry() {
    type Require = fn(&Transaction) -> Result<(), Error>;
    let cases: [(Require, Require); 9] = [
        (
            |tx| tx.require_at_least("none", -1),
            |tx| tx.require_at_most("none", -1),
        ),
        (
            |tx| tx.require_at_most("debt", -2),
            |tx| tx.require_at_least("debt", -1),
        ),
        (
            |tx| tx.require_exists("p/1"),
            |tx| tx.require_exists("none"),
        ),
        (
            |tx| tx.require_absent("none"),
            |tx| tx.require_absent("p/1"),
        ),
        (
            |tx| tx.require_equals("p/1", "1"),
            |tx| tx.require_equals("p/1", "2"),
        ),
        (
            |tx| tx.require_at_least("p/1", 1),
            |tx| tx.require_at_least("p/1", 2),
        ),
        (
            |tx| tx.require_at_most("p/1", 1),
            |tx| tx.require_at_most("p/1", 0),
        ),
        (
            |tx| tx.require_empty(KeyRange::prefix("q")),
            |tx| tx.require_empty(range()),
        ),
        (
            |tx| tx.require_count_at_most(range(), 2),
            |tx| tx.require_count_at_most(range(), 1),
        ),
    ];
    let (_server, client) = with_keys(&["p/1", "p/2"]).await;
    client.put("debt", "-2").await.expect("written");
    for (case, (met, unmet)) in cases.into_iter().enumerate() {
        let committed = client.transaction(|tx| async move { met(&tx) }).await;
        committed.expect("the condition holds");
        let alone = client.transaction(|tx| async move { unmet(&tx) }).await;
        assert!(
            alone.expect_err("it is sent").is_unmet_condition(),
            "{case}"
        );
        let runs = &AtomicUsize::new(0);
        let refused = client.transaction(|tx| async move {
            runs.fetch_add(1, Ordering::Relaxed);
            tx.get("other").await?;
            tx.get_range(range()).await?;
            met(&tx)?;
            unmet(&tx)?;
            tx.put("written", "")
        });
        let error = refused.await.expect_err("the condition fails");
        assert!(
            error.is_conflict() && error.is_unmet_condition(),
            "{case}: {error}"
        );
        assert_eq!(runs.load(Ordering::Relaxed), 1, "{case}");
        let places: Vec<_> = error
            .check_failures()
            .iter()
            .map(|one| one.at.as_deref())
            .collect();
        assert_eq!(places, [Some("checks[3]")], "{case}");
    }
    assert_eq!(contents(&client, "written").await, [""; 0]);
}

/// The shard of the account refuses before the server has summed up the range.
#[tokio::test(start_paused = true)]
async fn condition_that_derives_from_a_stale_read_is_retried() {
    let (_server, client) = with_keys(&["account", "p/1", "p/2"]).await;
    let client = &client;
    let paid = client.transaction(|tx| async move {
        let price = tx.get_range(range()).await?.len();
        let rival = tokio::spawn(client.delete("p/2").into_future());
        rival.await.expect("no panic")?;
        tx.require_at_least("account", price.try_into().expect("small"))?;
        tx.put("order", price.to_string())
    });
    paid.await.expect("the second run commits");
    assert_eq!(contents(client, "order").await, ["order=1"]);
}

#[tokio::test]
async fn repeated_commit_returns_its_pages_or_says_that_it_does_not() -> Result<(), Error> {
    let (_server, client) = with_keys(&[]).await;
    let operations = TransactionOps {
        writes: vec![trandb_client::Mutation::Delete {
            key: Key::new("p/1").expect("legal"),
        }],
        ..TransactionOps::default()
    };
    let mut predicates = Predicates::default();
    predicates
        .range_reads
        .push(RangeRead::new(0, range(), None, false));
    for (size, is_omitted) in [(10, false), (70_000, true)] {
        client.put("p/1", vec![0; size]).await?;
        let id = client.new_id();
        let first = client.commit_with(id, &operations, &predicates).await?;
        assert_eq!(first.pages()[0].values[0].value().len(), size);
        let again = client.commit_with(id, &operations, &predicates).await?;
        assert_eq!(again.results_omitted(), is_omitted);
        assert_eq!(again.pages(), if is_omitted { &[] } else { first.pages() });
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn bounded_reads_follow_any_sequence_of_own_writes() -> Result<(), Error> {
    const KEYS: [&str; 7] = ["a", "p/1", "p/2", "p/3", "p/4", "p/5", "q"];
    let (_server, client) = with_keys(&[]).await;
    let (mut rng, mut model) = (fastrand::Rng::with_seed(1), BTreeMap::new());
    for round in 0..300 {
        let tx = client.begin();
        for step in 0..7 {
            let mut range = KeyRange::prefix(["", "p/"][rng.usize(..2)]);
            [range.start, range.after, range.end, range.last] =
                [(); 4].map(|()| Key::new(KEYS.get(rng.usize(..28))?).ok());
            let key = Key::new(KEYS[rng.usize(..7)]).expect("legal");
            let (count, value) = (rng.usize(..4), Bytes::from(format!("{round}.{step}")));
            let within = model
                .clone()
                .into_iter()
                .filter(|(key, _)| range.contains(key));
            let (found, expected): (_, Vec<_>) = match rng.u8(..12) {
                0..5 => {
                    tx.put(&key, value.clone())?;
                    model.insert(key, value);
                    continue;
                }
                5 => {
                    tx.delete(&key)?;
                    model.remove(&key);
                    continue;
                }
                6 if range != KeyRange::default() => {
                    model.retain(|key, _| !range.contains(key));
                    tx.delete_range(range)?;
                    continue;
                }
                7 => {
                    assert_eq!(tx.get(&key).await?.as_ref(), model.get(&key));
                    continue;
                }
                8 => (tx.get_range(range.clone()).await?, within.collect()),
                9 => (
                    tx.get_first(range.clone(), count).await?,
                    within.take(count).collect(),
                ),
                _ => (
                    tx.get_last(range.clone(), count).await?,
                    within.rev().take(count).collect(),
                ),
            };
            assert_eq!(found, expected, "{round}.{step}: {range:?}");
        }
        tx.commit().await?;
        let expected: Vec<_> = model.iter().map(|(key, value)| pair(key, value)).collect();
        assert_eq!(contents(&client, "").await, expected, "round {round}");
    }
    Ok(())
}

/// A page for each deleted key would exceed the 16 ranges of a commit.
#[tokio::test(start_paused = true)]
async fn first_key_behind_many_own_deletions_takes_one_range() -> Result<(), Error> {
    for deletes_range in [false, true] {
        let keys: Vec<_> = (10..30).map(|number| format!("p/0/{number}")).collect();
        let (_server, client) = with_keys(&["p/1"]).await;
        super::snapshots::put_all(&client, keys.clone()).await;
        let tx = client.begin();
        if deletes_range {
            tx.delete_range(KeyRange::prefix("p/0/"))?;
        } else {
            keys.into_iter().try_for_each(|key| tx.delete(key))?;
        }
        assert_eq!(shown(tx.get_first(range(), 1).await), "p/1=1");
        tx.commit().await?;
    }
    Ok(())
}

/// The keys lie in different shards, of which any may refuse first.
#[tokio::test(start_paused = true)]
async fn condition_is_not_unmet_beside_a_stale_key() -> Result<(), Error> {
    let (_server, client) = with_keys(&[]).await;
    for key in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        let tx = client.begin();
        tx.get(key).await?;
        client.put(key, "").await?;
        tx.require_exists(format!("no {key}"))?;
        let error = tx.commit().await.expect_err("stale");
        assert!(error.is_conflict() && !error.is_unmet_condition(), "{key}");
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn large_range_is_deleted_in_pages_within_its_bounds() -> Result<(), Error> {
    let (_server, client) = in_process(&["--shards=1"]);
    let keys: Vec<_> = (0..10_004).map(|number| format!("p/{number:05}")).collect();
    for keys in keys.chunks(1_000) {
        client.put_many(keys.iter().map(|key| (key, ""))).await?;
    }
    let mut range = range();
    (range.after, range.last) = (Key::new("p/00000").ok(), Key::new("p/10002").ok());
    assert_eq!(client.delete_range(range).await?, 10_002);
    assert_eq!(contents(&client, "").await, ["p/00000=", "p/10003="]);
    Ok(())
}
