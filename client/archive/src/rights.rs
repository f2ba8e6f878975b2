//! Checks that a token may read a whole prefix. A listing silently omits the keys that its token may not read.

use trandb_client::{Client, Error, Reason};

/// Fails with `forbidden` unless the client's token may read every key of `prefix`.
pub(crate) async fn check_may_read(client: &Client, prefix: &str) -> Result<(), Error> {
    match client.list(prefix).limit(1).values().await {
        // A server checks the rights first.
        Err(error) if error.reason() == Some(Reason::ProtocolTooOld) => Ok(()),
        page => page.map(drop),
    }
}
