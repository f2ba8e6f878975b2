//! Elections, in simulated time.

use std::{future::pending, sync::Mutex, time::Duration};

use futures_util::StreamExt as _;
use tokio::time::{sleep, timeout};
use trandb_client::{Client, Error, Leadership};
use trandb_integration_tests::{in_process::InProcessServer, raw_http::Request};
use trandb_server::TestServer;

use super::{
    network::{A, B, Network},
    sessions::TTL,
    single_keys::in_process,
};

async fn write_as(client: &Client, leadership: &Leadership) -> Result<(), Error> {
    let tx = client.begin();
    tx.require_leadership(leadership)?;
    tx.put("decision", "")?;
    tx.commit().await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn successor_fences_a_leader_that_was_cut_off() -> Result<(), Error> {
    let network = Network::start(&[]);
    let (ada, bob) = (network.client(), network.direct_client());
    let (of_ada, of_bob) = (ada.open_session(TTL).await?, bob.open_session(TTL).await?);
    let election = bob.election("leader");
    assert_eq!(election.leader().await?, None);
    let former = ada.election("leader").campaign(&of_ada, "ada").await?;
    assert!(election.try_campaign(&of_bob, "bob").await?.is_none());
    assert!(former.renew().await?);
    write_as(&ada, &former).await?;

    network.set_down(&[A, B]);
    tokio::select! {
        biased;
        _ = election.campaign(&of_bob, "bob") => panic!("two leaders work"),
        held = former.hold(pending::<()>()) => assert_eq!(held, None),
    }
    let current = election.campaign(&of_bob, "bob").await?;
    network.set_down(&[]);
    assert!(current.fencing_token() > former.fencing_token());
    assert!(
        write_as(&ada, &former)
            .await
            .expect_err("fenced")
            .is_conflict()
    );
    assert!(!former.renew().await?);
    assert!(!former.resign().await?);

    let leader = election.leader().await?.expect("a leader");
    assert_eq!(
        (leader.fencing_token(), leader.value),
        (current.fencing_token(), "bob".into())
    );
    current
        .hold(write_as(&bob, &current))
        .await
        .expect("still leading")?;
    assert!(current.resign().await?);
    assert!(election.try_campaign(&of_bob, "bob").await?.is_some());
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn observer_sees_each_leader_once_across_an_outage() -> Result<(), Error> {
    let network = Network::start(&[]);
    let client = network.direct_client();
    let (session, election) = (
        client.open_session(100 * TTL).await?,
        client.election("leader"),
    );
    let mut leaders = network.client().election("leader").observe();
    // Shorter than the time between the reads of a waiter, which would hide a missed event.
    let mut next = async || {
        let leader = timeout(Duration::from_secs(1), leaders.next()).await.ok()?;
        Some(
            leader
                .expect("an item")
                .expect("no error")
                .map(|leader| leader.value),
        )
    };
    assert_eq!(next().await, Some(None));
    let first = election.campaign(&session, "ada").await?;
    assert_eq!(next().await, Some(Some("ada".into())));
    assert_eq!(next().await, None);
    first.resign().await?;
    let second = election.campaign(&session, "ada").await?;
    assert_eq!(next().await, Some(Some("ada".into())));
    assert_eq!(next().await, None);

    network.set_down(&[A, B]);
    second.resign().await?;
    let error = leaders.next().await.expect("an item").expect_err("down");
    assert!(error.is_retryable(), "{error}");
    network.set_down(&[]);
    assert_eq!(leaders.next().await.expect("an item")?, None);

    let mut invalid = client.election("").observe();
    assert_eq!(
        invalid
            .next()
            .await
            .expect("an item")
            .expect_err("no key")
            .code(),
        Some("invalid_key")
    );
    assert!(invalid.next().await.is_none());
    Ok(())
}

/// Returns the fencing token if the request has won.
async fn campaign_by_http(server: &InProcessServer, session: &str) -> Option<u128> {
    let request = Request::put("/keys/leader", "curl")
        .header("if-none-match", "*")
        .header("trandb-session", session);
    let response = server.send_request(&request).await;
    if response.status == 412 {
        return None;
    }
    let token = response.header("trandb-fencing-token");
    Some(token.expect("a token").parse().expect("a number"))
}

#[tokio::test(start_paused = true)]
async fn plain_http_joins_an_election() -> Result<(), Error> {
    let (server, client) = in_process(&[]);
    let (own, foreign) = (
        client.open_session(TTL).await?,
        client.open_session(TTL).await?,
    );
    let (election, id) = (client.election("leader"), foreign.id().to_string());
    let first = election.campaign(&own, "rust").await?;
    assert_eq!(campaign_by_http(&server, &id).await, None);
    let first_token = first.fencing_token();
    first.resign().await?;

    let token = campaign_by_http(&server, &id).await.expect("elected");
    let leader = election.leader().await?.expect("a leader");
    assert_eq!(
        (leader.fencing_token(), leader.value),
        (token, "curl".into())
    );
    let (third, closed) = tokio::join!(election.campaign(&own, "rust"), foreign.close());
    assert!(first_token < token && token < third?.fencing_token());
    closed
}

#[tokio::test(start_paused = true)]
async fn leaders_never_overlap_under_faults() -> Result<(), Error> {
    let server = TestServer::start_without_port().await;
    server.set_faults("unknown=5%,timeout=3%,cut=5%,503=5%,delay=10%:300ms,seed=7");
    let steps = Mutex::new(Vec::new());
    let candidate = async |seed| {
        let client = server.client_builder().jitter_seed(seed).build()?;
        let session = client.open_session(10 * TTL).await?;
        for _ in 0..10 {
            let leadership = client.election("leader").campaign(&session, "").await?;
            let record = || {
                steps
                    .lock()
                    .expect("not poisoned")
                    .push(leadership.fencing_token());
            };
            let work = async {
                record();
                sleep(Duration::from_secs(1)).await;
                record();
            };
            assert_eq!(leadership.hold(work).await, Some(()));
            assert!(leadership.resign().await?);
        }
        session.close().await
    };
    futures_util::future::try_join_all((1..=4).map(candidate)).await?;
    let steps = steps.lock().expect("not poisoned");
    assert!(steps.is_sorted(), "{steps:?}");
    assert_eq!(steps.chunk_by(|a, b| a == b).count(), 40);
    assert_eq!(server.injected().len(), 5, "each fault has occurred");
    Ok(())
}
