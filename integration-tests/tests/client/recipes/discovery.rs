use std::time::Duration;

use futures_util::TryStreamExt;
use trandb_client::{Client, Error, RangeEntry};

/// Publishes `address` while `serve` runs. Returns `None` if the session may have expired first.
pub async fn register<T>(
    client: &Client,
    address: &str,
    serve: impl Future<Output = T>,
) -> Result<Option<T>, Error> {
    let session = client.open_session(Duration::from_secs(10)).await?;
    let put = client.put(format!("web/{}", session.id()), address);
    put.session(session.id()).await?;
    let served = session.hold(serve).await;
    session.close().await?;
    Ok(served)
}

/// Returns the instances. Their values are their addresses.
pub async fn instances(client: &Client) -> Result<Vec<RangeEntry>, Error> {
    client.list("web/").stream_values().try_collect().await
}
