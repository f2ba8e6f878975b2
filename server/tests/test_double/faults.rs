//! The effect of each fault on the database.

use std::time::Duration;

use futures_util::StreamExt as _;
use tokio::time::{Instant, sleep};
use trandb_client::{Client, Error, Outcome};
use trandb_server::TestServer;

use super::{client_without_retries, text};

async fn start() -> (TestServer, Client) {
    let server = TestServer::start_without_port().await;
    let client = client_without_retries(&server);
    (server, client)
}

#[tokio::test(start_paused = true)]
async fn committed_decides_an_unknown_write() {
    for failure in ["outcome=unknown", "cut", "timeout"] {
        for (committed, at_once, in_the_end) in [
            ("yes", true, true),
            ("no", false, false),
            // A timeout outlasts the delay.
            ("later", failure == "timeout", true),
        ] {
            let (server, client) = start().await;
            let fault = format!("{failure},committed={committed}");
            server.inject(&fault);
            let error = client.put("k", "v").without_id().await.expect_err(&fault);
            assert_eq!(error.outcome(), Outcome::Unknown, "{fault}");
            assert_eq!(error.is_timeout(), failure == "timeout", "{fault}");
            assert_eq!(text(&client, "k").await.is_some(), at_once, "{fault}");
            sleep(Duration::from_secs(1)).await;
            assert_eq!(text(&client, "k").await.is_some(), in_the_end, "{fault}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn unavailable_shard_changes_nothing() {
    let (server, client) = start().await;
    server.inject("503");
    let error = client
        .put("k", "v")
        .without_id()
        .await
        .expect_err("a fault");
    assert_eq!(
        (error.code(), error.outcome()),
        (Some("shard_unavailable"), Outcome::NotCommitted)
    );
    assert_eq!(text(&client, "k").await, None);
}

#[tokio::test(start_paused = true)]
async fn delayed_write_outlives_its_client() {
    let (server, client) = start().await;
    let began = Instant::now();
    server.inject("delay=30s");
    let error = client
        .put("k", "v")
        .without_id()
        .await
        .expect_err("a fault");
    assert!(error.is_timeout());
    assert_eq!(text(&client, "k").await, None);
    tokio::time::sleep_until(began + Duration::from_secs(31)).await;
    assert!(text(&client, "k").await.is_some());
}

#[tokio::test(start_paused = true)]
async fn conflict_changes_only_the_version() -> Result<(), Error> {
    let (server, client) = start().await;
    let old = client.put("k", "v").ttl(Duration::from_mins(1)).await?;
    server.inject("conflict");
    // The fault waits for a request that can have it.
    client.put("other", "").await?;
    let error = client
        .put("k", "w")
        .if_version(old)
        .await
        .expect_err("a rival");
    let (entry, ttl) = client.get_with_ttl("k").await?.expect("a value");
    assert_ne!(entry.version, old);
    assert_eq!(error.current_version(), Some(entry.version));
    assert_eq!((entry.value, ttl.is_some()), ("v".into(), true));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn conflict_spares_keys_only_checked() -> Result<(), Error> {
    let (server, client) = start().await;
    client.put("a-lock", "").await?;
    client.put("data", "old").await?;
    let tx = client.begin();
    tx.get_many(["a-lock", "absent", "data"]).await?;
    tx.put("absent", "new")?;
    tx.put("data", "new")?;
    server.inject("conflict");
    let error = tx.commit().await.expect_err("a rival");
    let failed = error.failed_checks().iter();
    assert!(
        failed.map(|check| check.key.as_str()).eq(["data"]),
        "{error}"
    );
    assert_eq!(text(&client, "absent").await, None);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn only_requested_conflicts_create_keys() -> Result<(), Error> {
    let (server, client) = start().await;
    server.set_faults("conflict=100%");
    client.put("spared", "v").if_absent().await?;
    server.inject("conflict");
    let error = client.put("k", "v").if_absent().await.expect_err("a rival");
    assert!(error.is_conflict());
    assert_eq!(text(&client, "k").await.as_deref(), Some("v"));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn watch_resumes_after_a_cut() -> Result<(), Error> {
    let (server, client) = start().await;
    server.inject("cut");
    let mut changes = server.client().watch("").await?;
    for key in ["a", "b"] {
        client.put(key, "").await?;
        let event = changes.next().await.expect("an event")?;
        assert!(
            event
                .changes
                .iter()
                .map(|change| change.key.as_str())
                .eq([key])
        );
    }
    assert_eq!(server.injected()["cut"], 1);
    Ok(())
}

/// The server forgets an acknowledged outcome, and would run the first copy again.
#[tokio::test(start_paused = true)]
async fn late_copy_of_commit_runs_once() -> Result<(), Error> {
    for retries in [true, false] {
        let (server, impatient) = start().await;
        let client = if retries { server.client() } else { impatient };
        let add = async || {
            let tx = client.begin();
            tx.add("sum", 1)?;
            tx.commit().await
        };
        server.inject("delay=50s");
        let first = u8::from(add().await.is_ok());
        assert_eq!(first == 1, retries);
        add().await?;
        sleep(Duration::from_mins(2)).await;
        assert_eq!(text(&client, "sum").await, Some((first + 1).to_string()));
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn faults_take_their_documented_time() {
    let (server, client) = start().await;
    server.inject("unknown,committed=later");
    client
        .put("k", "v")
        .without_id()
        .await
        .expect_err("a fault");
    for (pause_ms, has_happened) in [(249, false), (2, true)] {
        sleep(Duration::from_millis(pause_ms)).await;
        assert_eq!(text(&client, "k").await.is_some(), has_happened);
    }

    let patient = server.client_builder().timeout(Duration::from_hours(1));
    let patient = patient.build().expect("a client");
    for (fault, expected_ms) in [("timeout", 60_000), ("delay=300ms,cut", 300)] {
        server.inject(fault);
        let began = Instant::now();
        patient.put("k", "v").without_id().await.expect_err(fault);
        assert_eq!(began.elapsed(), Duration::from_millis(expected_ms));
    }
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_write_can_have_an_unknown_outcome() {
    let (server, client) = start().await;
    server.set_faults("unknown=100%");
    for error in [
        client.delete("k").without_id().await.expect_err("a fault"),
        client.add("k", 1).without_id().await.expect_err("a fault"),
        client
            .set_ttl("k", Duration::from_secs(1))
            .without_id()
            .await
            .expect_err("a fault"),
        client.persist("k").without_id().await.expect_err("a fault"),
        client.list("k").delete_page().await.expect_err("a fault"),
    ] {
        assert_eq!(error.code(), Some("outcome_unknown"));
    }
    client.list("k").await.expect("a read has no outcome");
}
