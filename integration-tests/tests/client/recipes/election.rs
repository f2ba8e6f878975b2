use std::time::Duration;

use trandb_client::{Client, Error, Leadership};

/// Waits for the leadership, and counts rounds for as long as this process leads.
pub async fn run(client: &Client, name: &str) -> Result<(), Error> {
    let session = client.open_session(Duration::from_secs(10)).await?;
    let leadership = client.election("leader").campaign(&session, name).await?;
    let led = leadership.hold(lead(client, &leadership)).await;
    session.close().await?;
    led.unwrap_or(Ok(()))
}

async fn lead(client: &Client, leadership: &Leadership) -> Result<(), Error> {
    loop {
        let tx = client.begin();
        tx.require_leadership(leadership)?;
        tx.add("rounds", 1)?;
        tx.commit().await?;
        tokio::time::sleep(Duration::from_mins(1)).await;
    }
}
