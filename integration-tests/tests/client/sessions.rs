//! Sessions and their locks, in simulated time.

use std::{future::pending, time::Duration};

use futures_util::TryStreamExt as _;
use tokio::time::{Instant, sleep};
use trandb_client::{Error, KeyRange, Outcome, Reason};
use trandb_server::TestServer;

use super::{
    network::{A, B, Network},
    ranges::contents,
    snapshots::{next_event, shown},
};

pub(crate) const TTL: Duration = Duration::from_secs(9);

#[track_caller]
pub(crate) fn assert_ended(error: &Error) {
    assert_eq!(error.reason(), Some(Reason::SessionEnded), "{error}");
    assert_eq!(error.outcome(), Outcome::NotCommitted, "{error}");
    assert!(error.is_conflict() && !error.is_retryable(), "{error}");
}

#[tokio::test(start_paused = true)]
async fn keys_go_in_one_event_at_the_close_or_the_expiry() -> Result<(), Error> {
    for closes in [true, false] {
        let client = Network::start(&["--shards=16"]).client();
        let session = client.open_session(TTL).await?;
        let id = session.id();
        assert_eq!(session.ttl(), TTL);
        client.put("a", "").session(id).await?;
        client.add("b", 1).session(id).await?;
        let tx = client.begin();
        tx.delete_range(KeyRange::prefix("c"))?;
        tx.put_in_session("c", "", id)?;
        tx.put("d-enters", "")?;
        tx.put_in_session("d-enters", "", id)?;
        tx.put_in_session("e-leaves", "", id)?;
        tx.put("e-leaves", "")?;
        tx.commit().await?;

        let mut events = client.watch("").await?;
        if closes {
            session.close().await?;
            assert_eq!(contents(&client, "").await, ["e-leaves="]);
        } else {
            session.detach();
        }
        let event = next_event(&mut events).await;
        assert_eq!(
            shown(&event),
            "Delete a, Delete b, Delete c, Delete d-enters"
        );
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn ended_session_refuses_everything_without_retries() -> Result<(), Error> {
    let network = Network::start(&[]);
    let client = network.client();
    let session = client.open_session(TTL).await?;
    let id = session.id();
    let commit = |writes_under_it| {
        client.transaction(move |tx| async move {
            tx.get("read").await?;
            if writes_under_it {
                tx.put_in_session("k", "", id)
            } else {
                tx.require_session(id)
            }
        })
    };
    commit(false).await?;
    assert!(session.renew().await?);
    client.session_by_id(id).close().await?;

    for writes_under_it in [true, false] {
        let error = commit(writes_under_it).await.expect_err("ended");
        assert_ended(&error);
        assert!(
            error.is_unmet_condition() && error.failed_checks().is_empty(),
            "{error}"
        );
        assert_eq!(error.check_failures()[0].session, Some(id));
    }
    assert_ended(&client.put("k", "").session(id).await.expect_err("ended"));
    assert_ended(
        &client
            .append("k", "x")
            .session(id)
            .await
            .expect_err("ended"),
    );
    assert_ended(&session.try_lock("k").await.expect_err("ended"));
    assert!(!session.renew().await?);
    assert_eq!(session.hold(async {}).await, None);
    assert_eq!(client.session_by_id(id).hold(async {}).await, None);
    assert_eq!(client.get("k").await?, None);
    session.close().await
}

#[tokio::test(start_paused = true)]
async fn full_session_refuses_a_further_key() -> Result<(), Error> {
    let client = Network::start(&["--shards=1"]).client();
    let session = client.open_session(TTL).await?;
    for batch in 0..4 {
        let tx = client.begin();
        for number in 0..1_024 {
            tx.put_in_session(format!("{batch}/{number}"), "", session.id())?;
        }
        tx.commit().await?;
    }
    let error = session.lock("lock").await.expect_err("full");
    assert_eq!(error.reason(), Some(Reason::SessionFull), "{error}");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn hold_outlasts_a_failover_and_ends_before_the_keys_do() -> Result<(), Error> {
    let network = Network::start(&[]);
    let (client, reader) = (network.client(), network.direct_client());
    let id = client.open_session(TTL).await?.detach();
    client.put("k", "").session(id).await?;
    let session = client.session_by_id(id);
    let work = async {
        sleep(2 * TTL).await;
        network.set_down(&[A]);
        sleep(2 * TTL).await;
    };
    assert_eq!(session.hold(work).await, Some(()));

    network.set_down(&[A, B]);
    let held = tokio::spawn(async move { session.hold(pending::<()>()).await });
    assert_eq!(held.await.expect("no panic"), None);
    assert!(reader.get("k").await?.is_some());
    sleep(TTL / 10).await;
    assert_eq!(reader.get("k").await?, None);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn lost_responses_are_retried() -> Result<(), Error> {
    let server = TestServer::start_without_port().await;
    let client = server.client();
    for fault in ["cut", "cut,committed=no", "timeout", "503"] {
        server.inject(fault);
        let session = client.open_session(10 * TTL).await?;
        server.inject(fault);
        assert!(session.renew().await?);
        server.inject(fault);
        client.put("k", "").session(session.id()).await?;
        // Only the write of the lock can have this fault.
        server.inject("outcome=unknown");
        let _lock = session
            .try_lock("lock")
            .await?
            .expect("its own write is no rival");
        server.inject(fault);
        session.close().await?;
        assert_eq!(client.list("").count().await?.count, 0, "{fault}");
    }
    assert_eq!(server.injected().values().sum::<u64>(), 20);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn waiter_is_woken_by_its_watch_also_after_a_failover() -> Result<(), Error> {
    for down in [&[][..], &[A]] {
        let network = Network::start(&[]);
        let held = network.direct_client().lock("lock", 10 * TTL).await?;
        let client = network.client();
        let waiter = tokio::spawn(async move { client.lock("lock", TTL).await });
        sleep(Duration::from_secs(1)).await;
        network.set_down(down);
        let released_at = Instant::now();
        assert!(held.release().await?);
        let _lock = waiter.await.expect("no panic")?;
        assert!(released_at.elapsed() < Duration::from_secs(1));
        // One read before the watch, one after its beginning, and one after the event.
        assert_eq!(network.count("HEAD"), 3);
        assert_eq!(network.count("GET /watch?key=lock"), 1 + down.len());
        assert_eq!(network.count("GET /watch?key=lock&initial"), 0);
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn waiter_keeps_its_session_and_follows_a_dead_holder() -> Result<(), Error> {
    let network = Network::start(&[]);
    let (dead, client) = (network.client(), network.direct_client());
    let mut former = dead.open_session(5 * TTL).await?.lock("lock").await?;
    network.set_down(&[A, B]);
    // Shorter than the time between the reads of a waiter.
    let session = client.open_session(Duration::from_secs(2)).await?;
    let mut lock = session.lock("lock").await?;
    network.set_down(&[]);
    assert!(lock.fencing_token() > former.fencing_token());
    assert_eq!(lock.hold(sleep(TTL)).await, Some(()));
    assert_eq!(former.hold(async {}).await, None);
    assert!(!former.renew().await?);
    assert!(!former.release().await?);
    assert!(lock.release().await?);
    assert!(session.renew().await?);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn waiter_fails_when_its_session_ends() -> Result<(), Error> {
    let client = Network::start(&[]).client();
    client.put("lock", "").await?;
    let session = client.open_session(TTL).await?;
    let close = async {
        sleep(TTL).await;
        client.session_by_id(session.id()).close().await
    };
    let (lock, closed) = tokio::join!(session.lock("lock"), close);
    assert_ended(&lock.expect_err("ended"));
    closed
}

#[tokio::test(start_paused = true)]
async fn work_under_a_lock_ends_with_its_key_or_its_session() -> Result<(), Error> {
    let client = Network::start(&[]).client();
    let session = client.open_session(TTL).await?;
    let (mut broken, mut other) = (session.lock("broken").await?, session.lock("other").await?);
    client.put("broken", "").await?;
    assert_eq!(broken.hold(sleep(TTL)).await, None);
    assert_eq!(broken.hold(async {}).await, None);
    assert_eq!(other.hold(sleep(TTL)).await, Some(()));

    let (held, closed) = tokio::join!(other.hold(sleep(Duration::from_millis(1))), session.close());
    assert_eq!(held, None);
    closed
}

#[tokio::test(start_paused = true)]
async fn taking_a_lock_does_not_lengthen_the_work_under_its_session() -> Result<(), Error> {
    let network = Network::start(&[]);
    let session = network.client().open_session(TTL).await?;
    sleep(TTL / 4).await;
    let mut lock = session.lock("lock").await?;
    network.set_down(&[A, B]);
    assert_eq!(lock.hold(pending::<()>()).await, None);
    assert!(network.direct_client().get("lock").await?.is_some());
    Ok(())
}

/// Each lock ends long before the next read of a waiter.
#[tokio::test(start_paused = true)]
async fn waiter_is_woken_by_every_end_of_a_lock() -> Result<(), Error> {
    let second = Duration::from_secs(1);
    for end in ["expiry", "session", "range"] {
        let network = Network::start(&[]);
        let (dead, client) = (network.client(), network.direct_client());
        let session = dead.open_session(second).await?;
        let _held = match end {
            "expiry" => dead.lock("lock", second).await?,
            "session" => session.lock("lock").await?,
            _ => dead.lock("lock", TTL).await?,
        };
        network.set_down(&[A, B]);
        let prefix = if end == "range" { "lo" } else { "other" };
        let delete = async {
            sleep(second).await;
            client.list(prefix).delete_all().await
        };
        let began = Instant::now();
        let _taken = tokio::try_join!(client.lock("lock", TTL), delete)?;
        assert_eq!(began.elapsed().as_secs(), 1, "{end}");
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn every_page_shows_the_time_of_a_session_only_on_request() -> Result<(), Error> {
    let client = Network::start(&[]).client();
    let session = client.open_session(Duration::from_millis(8_001)).await?;
    assert_eq!(session.ttl(), TTL);
    let tx = client.begin();
    for key in ["a", "b"] {
        tx.put_in_session(key, "1", session.id())?;
        tx.persist(key)?;
    }
    tx.commit().await?;
    let (list, snapshot) = (client.list("").limit(1), client.snapshot("", TTL).await?);
    for (list, expected) in [
        (list.clone().consistent(false), None),
        (list.clone().consistent(false).session_ttl(), Some(TTL)),
        (list.session_ttl().reverse(), Some(TTL)),
        (snapshot.list("").limit(1), Some(TTL)),
    ] {
        let times = list
            .stream_with_ttl()
            .map_ok(|key| key.ttl.map(Duration::from));
        assert_eq!(times.try_collect::<Vec<_>>().await?, [expected; 2]);
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn idle_lock_learns_that_its_key_is_gone() -> Result<(), Error> {
    let client = Network::start(&[]).client();
    let session = client.open_session(TTL).await?;
    let mut lock = session.lock("l").await?;
    client.delete("l").await?;
    sleep(TTL / 2).await;
    assert_eq!(lock.hold(async {}).await, None);
    assert!(session.is_held() && !lock.is_held());
    Ok(())
}
