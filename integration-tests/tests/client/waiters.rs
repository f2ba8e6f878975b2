//! Waiters for a lock: many at once, and across an outage.

use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::time::sleep;
use trandb_client::{Client, Error, Lock};

use super::network::{A, B, Network};

#[tokio::test(start_paused = true)]
async fn each_of_many_waiters_takes_a_few_requests() -> Result<(), Error> {
    const WAITERS: usize = 40;
    for (clients, requests_max) in [(1, 9), (WAITERS as u64, 15)] {
        let network = Network::start(&["--shards=1"]).with_latency();
        let clients: Vec<_> = (0..clients)
            .map(|seed| network.seeded_client(seed))
            .collect();
        let take_turn = async |client: &Client| {
            let lock = client.lock("lock", Lock::DEFAULT_TTL).await?;
            sleep(Duration::from_millis(50)).await;
            lock.release().await
        };
        let released = try_join_all(clients.iter().cycle().take(WAITERS).map(take_turn)).await?;
        assert_eq!(released, [true; WAITERS]);
        let requests = network.count("");
        println!("{} clients have sent {requests} requests", clients.len());
        assert!(requests <= requests_max * WAITERS);
    }
    Ok(())
}

/// The second waiter is queued behind the first, and waits for longer than its session's time.
#[tokio::test(start_paused = true)]
async fn waiters_outlast_an_outage() -> Result<(), Error> {
    let (network, minute) = (Network::start(&["--shards=1"]), Duration::from_mins(1));
    let client = network.seeded_client(1);
    let held = client.lock("lock", 10 * minute).await?;
    let session = client.open_session(minute).await?;
    let outage = async {
        for down in [&[][..], &[A, B], &[]] {
            network.set_down(down);
            sleep(minute / 2).await;
        }
        held.release().await
    };
    let released = tokio::try_join!(
        Box::pin(async { client.lock("lock", minute).await?.release().await }),
        Box::pin(async { session.lock("lock").await?.release().await }),
        outage,
    )?;
    assert_eq!(released, (true, true, true));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn workers_that_lock_in_a_loop_share_the_turns() -> Result<(), Error> {
    for clients in [1, 3] {
        let network = Network::start(&["--shards=1"]).with_latency();
        let clients: Vec<_> = (0..clients)
            .map(|seed| network.seeded_client(seed))
            .collect();
        let end = tokio::time::Instant::now() + Duration::from_mins(1);
        let work = async |client: &Client| {
            let mut turns = 0;
            while tokio::time::Instant::now() < end {
                let lock = client.lock("lock", Lock::DEFAULT_TTL).await?;
                sleep(Duration::from_millis(200)).await;
                turns += u32::from(lock.release().await?);
            }
            Ok::<_, Error>(turns)
        };
        let turns = try_join_all(clients.iter().cycle().take(3).map(work)).await?;
        assert!(turns.iter().all(|turns| *turns >= 20), "{turns:?}");
    }
    Ok(())
}
