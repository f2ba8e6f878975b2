//! Expiry, locks and updates in transactions, in simulated time.

use std::{future::pending, time::Duration};

use tokio::time::sleep;
use trandb_client::{Error, Key, Reason, Ttl};
use trandb_server::http::Phase;

use super::single_keys::in_process;

const TTL: Duration = Duration::from_secs(3);

#[tokio::test(start_paused = true)]
async fn expired_keys_free_their_memory_unread() {
    let (server, client) = in_process(&["--shards=2"]);
    client.put("stays", "").without_id().await.expect("written");
    let before = server.memory.used();
    for number in 0..1_000 {
        client
            .put(format!("k{number}"), "")
            .without_id()
            .ttl(TTL)
            .await
            .expect("written");
    }
    tokio::spawn(async move { server.app.database().run_maintenance().await });
    sleep(TTL / 2).await;
    let (_, ttl) = client
        .get_with_ttl("k0")
        .await
        .expect("read")
        .expect("a value");
    assert_eq!(ttl.map(Ttl::seconds), Some(2));
    sleep(TTL / 2 + Duration::from_millis(101)).await;
    assert_eq!(server.memory.used(), before);
}

#[tokio::test(start_paused = true)]
async fn former_lock_holder_is_fenced() {
    let (_server, client) = in_process(&[]);
    let client = client.unguarded();
    let mut former = client.lock("lock", TTL).await.expect("free");
    assert!(
        client
            .try_lock("lock", TTL)
            .await
            .expect("answered")
            .is_none()
    );
    client.delete("lock").await.expect("deleted");
    let current = client.lock("lock", TTL).await.expect("free");
    assert!(current.fencing_token() > former.fencing_token());
    for (lock, is_held) in [(&former, false), (&current, true)] {
        let tx = client.begin();
        tx.require(lock).expect("open");
        assert_eq!(tx.commit().await.is_ok(), is_held);
    }
    assert!(!former.renew().await.expect("answered"));
    assert_eq!(former.hold(async {}).await, None);
    assert!(!former.release().await.expect("answered"));
    assert!(current.release().await.expect("answered"));
}

#[tokio::test(start_paused = true)]
async fn work_ends_before_its_ttl() {
    let (server, client) = in_process(&[]);
    let mut lock = client.lock("lock", TTL).await.expect("free");
    assert_eq!(lock.hold(sleep(10 * TTL)).await, Some(()));
    server.app.enter(Phase::Draining);
    assert_eq!(lock.hold(pending::<()>()).await, None);
    let key = Key::new("lock").expect("legal");
    assert!(
        server
            .app
            .database()
            .get(&key)
            .await
            .expect("read")
            .is_some()
    );
}

#[tokio::test]
async fn transaction_reads_its_own_additions() {
    let (_server, client) = in_process(&[]);
    let key = Key::new("n").expect("legal");
    client.put(&key, "10").await.expect("written");
    let tx = client.begin();
    tx.add(&key, 1)
        .and_then(|()| tx.add(&key, 2))
        .expect("they add up");
    tx.append(&key, "0").expect("it follows them");
    assert_eq!(tx.get(&key).await.expect("read"), Some("130".into()));
    assert_eq!(
        tx.commit().await.expect("committed").integer(&key),
        Some(130)
    );
}

/// A read of the lock's key finds the version of the current holder, which must not replace the required one.
#[tokio::test(start_paused = true)]
async fn read_of_the_lock_does_not_lift_the_fence() {
    let (_server, client) = in_process(&[]);
    let client = client.unguarded();
    let former = client.lock("lock", TTL).await.expect("free");
    client.delete("lock").await.expect("deleted");
    let _current = client.lock("lock", TTL).await.expect("free");
    for reads_first in [true, false] {
        let tx = client.begin();
        if reads_first {
            tx.get("lock").await.expect("read");
        }
        tx.require(&former).expect("open");
        tx.get_many(["lock", "report"]).await.expect("read");
        tx.put("report", "stale").expect("legal");
        assert!(tx.commit().await.expect_err("fenced").is_conflict());
    }
}

#[tokio::test(start_paused = true)]
async fn put_that_keeps_the_expiry_needs_the_session_of_its_key() -> Result<(), Error> {
    let (_server, client) = in_process(&[]);
    let session = client.open_session(TTL).await?;
    client.put("k", "1").session(session.id()).await?;
    let tx = client.begin();
    tx.put_in_session("j", "1", session.id())?;
    tx.put_keeping_ttl("j", "2")?;
    for refused in [
        client.put("k", "2").keep_ttl().await.err(),
        client
            .put_many([("a", ""), ("k", "2")])
            .keep_ttl()
            .await
            .err(),
        tx.commit().await.err(),
    ] {
        let error = refused.expect("a refusal");
        assert_eq!(error.reason(), Some(Reason::SessionRequired));
        assert!(!error.is_conflict());
    }
    let tx = client.begin();
    tx.put_in_session_keeping_ttl("k", "3", session.id())?;
    tx.commit().await?;
    session.close().await?;
    assert_eq!(client.list("").count().await?.count, 0);
    Ok(())
}
