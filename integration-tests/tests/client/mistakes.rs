//! Mistakes that the client refuses, and the similar programs that it accepts.

use futures_util::TryStreamExt as _;
use trandb_client::{
    Client, Error, Key, Mutation, TransactionOps, Update,
    predicate::{KeyCondition, Predicates, ValueTest},
};

use super::{network::Network, ranges::contents, sessions::TTL};

async fn misuse(client: &Client, number: u8) -> Result<(), Error> {
    match number {
        0 => client.put("k", "").await.map(drop),
        1 => client.get("k").await.map(drop),
        2 => client.get_many(["j", "k"]).await.map(drop),
        3 => client.stat("k").await.map(drop),
        4 => client.list("").count().await.map(drop),
        5 => client.put_many([("k", "")]).await.map(drop),
        _ => {
            client
                .transaction(|tx| async move { tx.put("k", "") })
                .await
        }
    }
}

#[tokio::test(start_paused = true)]
async fn call_through_the_client_fails_its_transaction_even_if_it_is_ignored() {
    let client = &Network::start(&[]).client();
    for number in 0..7 {
        let transaction = client.transaction(|tx| async move {
            misuse(client, number).await.expect_err("refused");
            tx.put("j", "")
        });
        let error = transaction.await.expect_err("refused");
        assert!(
            error.to_string().contains("use the closure's `tx`"),
            "{error}"
        );
    }
    assert_eq!(contents(client, "").await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn deliberate_calls_beside_a_transaction_are_allowed() -> Result<(), Error> {
    let network = Network::start(&[]);
    let (client, second) = (&network.client(), &network.client());
    let snapshot = &client.snapshot("", TTL).await?;
    let transaction = client.transaction(|tx| async move {
        second.put("log", "").await?;
        client.stale().get("k").await?;
        snapshot.get("k").await?;
        snapshot.list("").stream().try_next().await?;
        client.lock("l", TTL).await?.release().await?;
        tx.get_many(["j", "k"]).await?;
        tx.put("k", "")
    });
    let (committed, beside) = tokio::join!(transaction.into_future(), client.get("k"));
    committed.and(beside.map(drop))
}

#[tokio::test(start_paused = true)]
async fn zero_bound_beside_a_subtraction_needs_a_stricter_check() -> Result<(), Error> {
    let (client, key) = (Network::start(&[]).client(), Key::new("k").expect("legal"));
    client.put("k", "10").await?;
    let mut operations = TransactionOps::default();
    operations.writes.push(Mutation::Update {
        key: key.clone(),
        update: Update::Add(-5),
        ttl: None,
    });
    let mut predicates = Predicates::default();
    for (at, least) in [0, 5].into_iter().enumerate() {
        let test = ValueTest::Between(least, i64::MAX);
        predicates
            .conditions
            .push(KeyCondition::new(at, key.clone(), test));
        let result = client.commit_under_new_id(&operations, &predicates).await;
        assert_eq!(result.is_ok(), least == 5, "{result:?}");
    }
    // In a transaction the order of the steps shows the intent.
    let tx = client.begin();
    tx.require_at_least("k", 0)?;
    tx.add("k", -6)?;
    assert_eq!(tx.commit().await?.integer(&key), Some(-1));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn large_value_in_a_watch_is_not_a_missing_one() -> Result<(), Error> {
    let client = Network::start(&[]).client();
    let (mut events, election) = (client.watch("").await?, client.election("k"));
    let mut leaders = election.observe();
    assert_eq!(leaders.try_next().await?, Some(None));
    let session = client.open_session(TTL).await?;
    let leadership = election.campaign(&session, vec![b'x'; 70_000]).await?;
    let leader = leaders.try_next().await?.flatten().expect("a leader");
    assert_eq!(leader.value.len(), 70_000);
    leadership.resign().await?;
    let mut next_value = async || events.try_next().await?.expect("an event").changes[0].value();
    let error = next_value().await.expect_err("too large");
    assert!(error.to_string().contains("read the key"), "{error}");
    assert_eq!(next_value().await?, None);
    Ok(())
}
