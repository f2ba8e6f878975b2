//! Locks guard the writes in their scope, and last as long as their objects. Time is simulated.

use std::{
    sync::atomic::{AtomicU32, Ordering},
    thread,
    time::Duration,
};

use tokio::time::sleep;
use trandb_client::{Client, Error, KeyRange, Lock, Outcome};

use super::{
    network::{A, B, Network},
    ranges::contents,
    sessions::TTL,
};

/// Takes the lock `key`, and lets another holder replace it.
async fn lost_lock(client: &Client, key: &str) -> Result<Lock, Error> {
    let lock = client.lock(key, TTL).await?;
    client.unguarded().put(key, "").await?;
    Ok(lock)
}

#[track_caller]
fn assert_refused<T>(result: Result<T, Error>) {
    let error = result.err().expect("a refusal");
    assert!(error.is_lock_lost(), "{error}");
    assert_eq!(error.outcome(), Outcome::NotCommitted);
    assert!(!error.is_conflict() && !error.is_retryable(), "{error}");
}

async fn put_in_new_task(client: &Client) -> Result<(), Error> {
    let put = tokio::spawn(client.put("other", "").into_future());
    put.await.expect("no panic").map(drop)
}

#[tokio::test(start_paused = true)]
async fn lost_lock_refuses_every_write_until_its_release() -> Result<(), Error> {
    let client = Network::start(&["--shards=4"]).client();
    client.put("k", "1").await?;
    let (outer, inner) = (
        lost_lock(&client, "l, =ä").await?,
        client.lock("m", TTL).await?,
    );
    assert_refused(client.clone().put("k", "2").await);
    assert!(!outer.is_held() && inner.is_held());

    assert_refused(client.put("k", "2").without_id().await);
    assert_refused(client.delete("k").await);
    assert_refused(client.add("k", 1).await);
    assert_refused(client.set_ttl("k", TTL).await);
    assert_refused(client.put_many([("k", "2")]).await);
    assert_refused(client.delete_if_exists("k").await);
    assert_refused(client.delete_if_exists_as(client.new_id(), "k").await);
    assert_refused(client.delete_range(KeyRange::prefix("k")).await);
    assert_refused(client.list("k").without_id().delete_all().await);
    let runs = &AtomicU32::new(0);
    let transaction = client.transaction(|tx| async move {
        runs.fetch_add(1, Ordering::Relaxed);
        tx.get("k").await?;
        tx.put("k", "2")
    });
    assert_refused(transaction.await);
    assert_eq!(runs.load(Ordering::Relaxed), 1);
    assert_eq!(contents(&client, "k").await, ["k=1"]);

    put_in_new_task(&client).await?;
    assert!(!outer.release().await?);
    client.put("k", "2").await?;
    assert!(inner.release().await?);
    client.put("k", "3").await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn guard_moves_to_the_task_that_holds_the_lock() -> Result<(), Error> {
    let client = Network::start(&[]).client();
    let (mut lock, clone) = (lost_lock(&client, "l").await?, client.clone());
    let moved = tokio::spawn(async move {
        let mut result = None;
        lock.hold(async { result = Some(clone.put("k", "").await) })
            .await;
        assert_refused(result.expect("the loss was unknown"));
        assert_refused(clone.put("k", "").await);
        lock
    });
    let _lock = moved.await.expect("no panic");
    client.put("k", "").await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn with_lock_guards_only_its_work() -> Result<(), Error> {
    let client = Network::start(&[]).client();
    let work = async |_: &Lock| {
        sleep(TTL / 9).await;
        client.put("k", "inside").await
    };
    let beside = async {
        sleep(TTL / 18).await;
        client.delete("l").await?;
        client.put("k", "beside").await
    };
    let (inside, beside) = tokio::join!(client.with_lock("l", TTL, work), beside);
    assert!(inside.is_err_and(|error| error.is_lock_lost()));
    assert_eq!(contents(&client, "k").await, ["k=beside"]);
    beside.map(drop)
}

#[tokio::test(start_paused = true)]
async fn release_waits_for_the_writes_of_its_scope() -> Result<(), Error> {
    let network = Network::start(&[]);
    let client = network.client();
    let lock = client.lock("l", TTL).await?;
    network.set_down(&[A, B]);
    let release = async {
        network.set_down(&[]);
        lock.release().await
    };
    let (put, released) = tokio::join!(biased; client.put("k", "").into_future(), release);
    assert!(released?);
    put.map(drop)
}

#[tokio::test(start_paused = true)]
async fn leadership_guards_until_its_own_task_closes_the_session() -> Result<(), Error> {
    let client = Network::start(&[]).client();
    for is_closed_here in [true, false] {
        let session = client.open_session(TTL).await?;
        let _leadership = client.election("leader").campaign(&session, "").await?;
        if is_closed_here {
            session.close().await?;
            client.put("k", "").await?;
        } else {
            tokio::spawn(session.close()).await.expect("no panic")?;
            assert_refused(client.put("k", "").await);
        }
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn lock_of_an_unguarded_client_guards_nothing() -> Result<(), Error> {
    let client = Network::start(&[]).client();
    let _lock = lost_lock(&client.unguarded(), "l").await?;
    client.put("k", "").await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn objects_renew_themselves_until_they_are_dropped() -> Result<(), Error> {
    let client = Network::start(&[]).client();
    let (lock, session) = (
        client.lock("a", TTL).await?,
        client.open_session(TTL).await?,
    );
    let leadership = client.election("b").campaign(&session, "").await?;
    let of_session = session.lock("c").await?;
    client.put("d", "").session(session.id()).await?;
    sleep(10 * TTL).await;
    assert!(lock.is_held() && leadership.is_held() && session.is_held());

    // The last lock keeps its session. The thread has no runtime.
    thread::spawn(|| drop((lock, leadership, session)))
        .join()
        .expect("no panic");
    client.flush().await?;
    sleep(2 * TTL).await;
    assert_eq!(contents(&client, "").await, ["c=", "d="]);
    drop(of_session);
    client.flush().await?;
    assert_eq!(contents(&client, "").await, [""; 0]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn failed_release_is_repeated_in_the_background() -> Result<(), Error> {
    let network = Network::start(&[]);
    let client = network.client();
    let session = client.open_session(100 * TTL).await?;
    let lock = session.lock("l").await?;
    network.set_down(&[A, B]);
    lock.release().await.expect_err("down");
    sleep(TTL).await;
    network.set_down(&[]);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(client.get("l").await?, None);
    Ok(())
}
