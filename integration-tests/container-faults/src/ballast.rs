//! Large values that fill the memory or a volume.

use std::time::Duration;

use tokio::time::sleep;

use crate::{deployment::Deployment, retry::retry, tally::Tally};

const PREFIX: &str = "ballast/";

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Smaller values take the room that a refused large one has left.
const VALUE_BYTES: [usize; 3] = [256 << 10, 8 << 10, 256];

/// The large values together are more than a small memory, and less than a third of a volume.
const WRITES_MAX: usize = 96;

/// Writes values of each size until they are refused, or for [`WRITES_MAX`] attempts.
pub(crate) async fn write(deployment: &Deployment<'_>, tally: &Tally) {
    let mut turn = 0;
    for bytes in VALUE_BYTES {
        for number in 0..WRITES_MAX {
            let client = deployment.client(deployment.member_in_turn(turn));
            let put = client
                .put(format!("{PREFIX}{bytes}/{number}"), vec![b'b'; bytes])
                .without_id();
            let Err(error) = put.await else {
                continue;
            };
            if let Some(code @ ("memory_full" | "disk_full")) = error.code() {
                tally.count_failures(code, 1);
                break;
            }
            turn += 1;
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Deletes all ballast, which must work however full the deployment is.
pub(crate) async fn delete(deployment: &Deployment<'_>) -> anyhow::Result<()> {
    let mut turns = 0..;
    retry("the ballast is deleted", async || {
        let host = deployment.member_in_turn(turns.next().unwrap_or_default());
        deployment
            .client(host)
            .list(PREFIX)
            .without_id()
            .delete_all()
            .await?;
        Ok(())
    })
    .await
}

/// Writes 5.5 MB in small values, which a restore needs several transactions for.
pub(crate) async fn write_small_values(deployment: &Deployment<'_>) -> anyhow::Result<()> {
    for part in 0..55 {
        retry("small values are written", async || {
            let transaction = deployment.client(deployment.member_in_turn(part)).begin();
            for number in 0..100 {
                transaction.put(format!("{PREFIX}small/{part}/{number}"), vec![b's'; 1_000])?;
            }
            transaction.commit().await?;
            Ok(())
        })
        .await?;
    }
    Ok(())
}
