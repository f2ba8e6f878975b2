//! Streams read one moment, and deletions end at an empty range. Time is simulated.

use std::time::Duration;

use futures_util::TryStreamExt as _;
use tokio::time::sleep;
use trandb_client::{Client, Error};

use super::network::Network;

async fn fill(client: &Client, count: u32) -> Result<(), Error> {
    let keys: Vec<_> = (0..count).map(|number| format!("k/{number:05}")).collect();
    for keys in keys.chunks(1_000) {
        client
            .put_many(keys.iter().map(|key| (key.as_str(), "1")))
            .await?;
    }
    Ok(())
}

async fn open_snapshots(client: &Client) -> Result<usize, Error> {
    Ok(client.list_snapshots().await?.snapshots.len())
}

#[tokio::test(start_paused = true)]
async fn slow_stream_reads_one_moment_and_closes_its_snapshot() -> Result<(), Error> {
    for (is_consistent, count) in [(true, 5), (false, 4)] {
        let client = Network::start(&["--shards=4"]).client();
        fill(&client, 5).await?;
        let list = client.list("k/").consistent(is_consistent).limit(2);
        let (mut keys, mut values) = (list.clone().stream(), list.stream_values());
        keys.try_next().await?;
        values.try_next().await?;
        client.delete("k/00004").await?;
        sleep(Duration::from_mins(5)).await;
        assert_eq!(
            open_snapshots(&client).await?,
            2 * usize::from(is_consistent)
        );
        assert_eq!(1 + (&mut keys).try_collect::<Vec<_>>().await?.len(), count);
        assert_eq!(
            1 + (&mut values).try_collect::<Vec<_>>().await?.len(),
            count
        );
        assert_eq!(open_snapshots(&client).await?, 0);
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn only_a_living_stream_of_several_pages_has_a_snapshot() -> Result<(), Error> {
    let network = Network::start(&[]);
    let client = network.client();
    fill(&client, 5).await?;
    client.list("k/").limit(2).await?;
    let mut one_page = client.list("k/").stream();
    one_page.try_next().await?;
    assert_eq!(open_snapshots(&client).await?, 0);
    assert_eq!(network.count("DELETE /snapshots"), 0);

    client.list("k/").limit(2).stream().try_next().await?;
    client.flush().await?;
    assert_eq!(open_snapshots(&client).await?, 0);
    assert_eq!(network.count("DELETE /snapshots"), 1);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn lost_moment_ends_the_stream_with_an_error() -> Result<(), Error> {
    let client = Network::start(&[]).client();
    fill(&client, 5).await?;
    let mut values = client.list("k/").limit(1).stream_values();
    values.try_next().await?;
    let id = client.list_snapshots().await?.snapshots[0].snapshot;
    client.snapshot_by_id(id).close().await?;
    let error = values.try_next().await.expect_err("lost");
    assert!(
        error.is_moment_lost() && error.to_string().contains("begin it again"),
        "{error}"
    );
    assert_eq!(values.try_next().await?, None);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn deletion_finds_a_key_that_is_renamed_behind_it() -> Result<(), Error> {
    for has_ids in [true, false] {
        let network = Network::start(&[]).with_latency();
        let (client, rival) = (network.client(), network.direct_client());
        fill(&rival, 10_500).await?;
        let list = client.list("k/");
        let deletion = if has_ids { list } else { list.without_id() }.delete_all();
        let rename = async {
            while rival.get("k/00000").await?.is_some() {
                sleep(Duration::from_millis(1)).await;
            }
            let tx = rival.begin();
            tx.require_exists("k/10499")?;
            tx.delete("k/10499")?;
            tx.put("k/", "1")?;
            tx.commit().await
        };
        assert_eq!(tokio::try_join!(deletion, rename)?.0, 10_500);
        assert_eq!(client.list("k/").count().await?.count, 0);
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn deletion_fails_if_writers_outrun_it() -> Result<(), Error> {
    let network = Network::start(&[]).with_latency();
    let rival = network.direct_client();
    fill(&rival, 5).await?;
    let refill = async {
        for _ in 0..1_000 {
            fill(&rival, 5).await?;
            sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    };
    let deletion = network
        .client()
        .list("k/")
        .limit(1)
        .without_id()
        .delete_all();
    let error = tokio::try_join!(deletion, refill).expect_err("outrun");
    assert!(error.to_string().contains("not empty yet"), "{error}");
    Ok(())
}
