//! The snapshot that the server opens for a listing of several pages.

use std::time::Duration;

use tokio::time::timeout;
use trandb_common::ErrorCode;

use crate::{
    Client, Error, SnapshotId, effect::Effect, keeper::Keeper, lease::Lease, request::open_request,
    response,
};

/// The time for which the snapshot outlives its last renewal.
pub(crate) const HOLD_TIME: Duration = Duration::from_secs(30);

/// The longest wait of a finished listing for the end of its snapshot.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A snapshot that is renewed until it is closed or dropped.
#[derive(Debug)]
pub(crate) struct HeldSnapshot {
    client: Client,
    id: SnapshotId,
    keeper: Keeper,
}

impl HeldSnapshot {
    pub(crate) fn new(client: &Client, id: SnapshotId) -> Self {
        let (renewer, lease) = (client.clone(), Lease::new(HOLD_TIME));
        lease.extend(client.sender.clock.now());
        let renewals = async move { lease.renew_until_end(|| renew(&renewer, id, &lease)).await };
        let snapshot = client.snapshot_by_id(id);
        let close = async move { snapshot.close().await };
        Self {
            client: client.clone(),
            id,
            keeper: Keeper::spawn(&client.sender.cleanups, renewals, close),
        }
    }

    pub(crate) fn id(&self) -> SnapshotId {
        self.id
    }

    /// Closes the snapshot. A slow request is repeated in the background.
    pub(crate) async fn close(mut self) {
        let snapshot = self.client.snapshot_by_id(self.id);
        if timeout(CLOSE_TIMEOUT, snapshot.close()).await.is_ok() {
            self.keeper.skip_release();
        }
    }
}

/// Returns `false` if the snapshot has ended.
async fn renew(client: &Client, id: SnapshotId, lease: &Lease) -> Result<bool, Error> {
    let body = serde_json::json!({ "ttl": HOLD_TIME.as_secs() });
    let request = open_request(&format!("/snapshots/{id}/renew"), &body)?;
    let sent_at = client.sender.clock.now();
    match client
        .send(None, Effect::Read, request, response::parse_delete)
        .await
    {
        Ok(()) => lease.extend(sent_at),
        Err(error) if error.code() == Some(ErrorCode::CursorExpired.as_str()) => return Ok(false),
        Err(error) => return Err(error),
    }
    Ok(true)
}
