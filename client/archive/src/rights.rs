//! Checks that a token may read a whole prefix. A listing silently omits the keys that its token may not read.

use trandb_client::{Client, Reason};

use crate::error::Error;

/// Fails with `forbidden` unless the client's token may read every key of `prefix`.
pub(crate) async fn check_may_read(
    client: &Client,
    prefix: &str,
) -> Result<(), trandb_client::Error> {
    match client.list(prefix).limit(1).values().await {
        // A server checks the rights first.
        Err(error) if error.reason() == Some(Reason::ProtocolTooOld) => Ok(()),
        page => page.map(drop),
    }
}

/// Whether the token lacks a right. The refusals of claims have the same code, but also a reason.
pub(crate) fn lacks_right(error: &Error) -> bool {
    matches!(error, Error::Database(error) if error.code() == Some("forbidden") && error.reason().is_none())
}
