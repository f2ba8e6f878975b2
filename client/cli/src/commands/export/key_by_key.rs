//! Lists keys and reads each value with a request of its own.
//!
//! A key written meanwhile is exported with its old or its new value. A key deleted meanwhile is skipped and counted.
//!
//! Only the listing tells the time to live that a key has by its session.
//!
//! The listing is at most one page ahead. At most `--concurrency` values, and roughly [`BYTES_AHEAD_MAX`] of them,
//! are in memory.

use std::collections::VecDeque;

use futures_util::StreamExt;
use tokio::{
    sync::mpsc,
    task::{JoinError, JoinHandle},
};
use trandb_client::{Client, Entry, Error, KeyInfo, List, Reason, Ttl};
use trandb_common::limits::LIST_LIMIT_MAX;

use super::lines::Lines;
use crate::{failure::Failure, options::concurrency::Concurrency};

/// The largest total size of values requested ahead of the next line, by the sizes in the listing.
/// A larger value is requested alone.
const BYTES_AHEAD_MAX: u64 = 64 * 1024 * 1024;

type Found = Result<Option<(Entry, Option<Ttl>)>, Error>;

/// Requested values, in the order of the listing.
type Ahead = VecDeque<(KeyInfo, JoinHandle<Found>)>;

/// Writes all lines. Returns the number of listed keys that had no value any more.
pub(super) async fn export(
    client: &Client,
    prefix: &str,
    concurrency: Concurrency,
    lines: &mut Lines,
) -> Result<u64, Failure> {
    let list = with_session_ttls(client.list(prefix)).await?;
    let (mut listing, mut listed_all) = (listing(list.clone()), false);
    let (mut ahead, mut bytes_ahead, mut vanished) = (Ahead::new(), 0, 0);
    while !(listed_all && ahead.is_empty()) {
        let has_room =
            ahead.len() < usize::from(concurrency.requests) && bytes_ahead < BYTES_AHEAD_MAX;
        tokio::select! {
            biased;
            Some((listed, found)) = take_first(&mut ahead) => {
                bytes_ahead -= listed.size;
                match found.map_err(|error| Failure::internal(&error))?? {
                    Some((entry, ttl)) => lines.write(listed.key, &entry.value, ttl)?,
                    None => vanished += 1,
                }
            }
            listed = listing.recv(), if !listed_all && has_room => match listed.transpose()? {
                Some(listed) => {
                    bytes_ahead += listed.size;
                    let found = tokio::spawn(read(client.clone(), list.clone(), listed.clone()));
                    ahead.push_back((listed, found));
                }
                None => listed_all = true,
            },
        }
    }
    Ok(vanished)
}

/// Adds [`List::session_ttl`], unless the server is of a release without it.
pub(crate) async fn with_session_ttls(list: List) -> Result<List, Error> {
    match list.clone().session_ttl().limit(1).await {
        Ok(_) => Ok(list.session_ttl()),
        Err(error)
            if error.code() == Some("invalid_query")
                || error.reason() == Some(Reason::ProtocolTooOld) =>
        {
            Ok(list)
        }
        Err(error) => Err(error),
    }
}

/// Reads the value of a key that `list` has listed.
async fn read(client: Client, list: List, mut listed: KeyInfo) -> Found {
    let Some((entry, ttl)) = client.get_with_ttl(&listed.key).await? else {
        return Ok(None);
    };
    if entry.version != listed.version {
        // The key may have joined or left a session.
        let mut again = list.start(&listed.key).limit(1).page().await?.keys;
        match again.pop().filter(|again| again.key == listed.key) {
            Some(again) => listed = again,
            None => return Ok(None),
        }
    }
    Ok(Some((entry, ttl.into_iter().chain(listed.ttl).min())))
}

/// Lists keys in a task of its own, so that the next page is read while values are.
fn listing(list: List) -> mpsc::Receiver<Result<KeyInfo, Error>> {
    let (sender, receiver) = mpsc::channel(LIST_LIMIT_MAX);
    let mut keys = list.stream_with_ttl();
    tokio::spawn(async move {
        while let Some(listed) = keys.next().await {
            if sender.send(listed).await.is_err() {
                return;
            }
        }
    });
    receiver
}

/// Waits for the first value, and only then removes it. Returns `None` if `ahead` is empty.
async fn take_first(ahead: &mut Ahead) -> Option<(KeyInfo, Result<Found, JoinError>)> {
    let found = (&mut ahead.front_mut()?.1).await;
    Some((ahead.pop_front()?.0, found))
}
