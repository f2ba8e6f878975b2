//! Sends `AppendEntries` requests to another replica, one after another.
//!
//! openraft announces each new commit index at once, in a request without entries. With a few
//! clients that write one after another, that doubles the number of requests. An empty request
//! therefore waits briefly for one with entries, which carries the same commit index. The delay
//! costs no latency: the commit index only makes followers apply what the leader has applied
//! already.
//!
//! A follower *trails* if a majority has committed its entries without it. Its next request waits, and so
//! carries several batches. A follower that a commit has needed never waits.
//!
//! After each acknowledgement a pin protects the later entries from being purged, up to a size
//! limit. openraft postpones the purge of entries that are in flight. So if such a purge is due, the
//! stream ends with an error: openraft then purges the entries and sends a snapshot.
//!
//! Tested with whole groups in `simulation/tests`.

use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use openraft::{
    LogIdOptionExt as _,
    base::BoxStream,
    entry::RaftEntry,
    errors::{NetworkError, RPCError},
    raft::{AppendEntriesRequest, AppendEntriesResponse, StreamAppendResult},
};
use tokio::time::{Instant, sleep, timeout_at};

use crate::{group::StateMachine, transport::Transport};

use super::{
    log::needs_sync,
    replica_client::ReplicaClient,
    types::{TypeConfig, position},
};

/// Delay of a request without entries, in case one with entries follows: much less than a
/// heartbeat.
const EMPTY_APPEND_DELAY: Duration = Duration::from_millis(2);

/// Delay of the next request to a trailing follower. Writes wait this long once if the follower becomes
/// needed.
const TRAILING_DELAY: Duration = Duration::from_millis(4);

type AppendRequest<S> = AppendEntriesRequest<TypeConfig<S>>;
type AppendResult<S> = Result<StreamAppendResult<TypeConfig<S>>, RPCError<TypeConfig<S>>>;

/// Sends each of `requests` once the previous one is answered, until one fails or they end.
pub(super) fn send_appends<'s, S: StateMachine, T: Transport>(
    peer: &'s ReplicaClient<S, T>,
    requests: impl Stream<Item = AppendRequest<S>> + Send + Unpin + 's,
) -> BoxStream<'s, AppendResult<S>> {
    let requests = Some(requests.fuse());
    Box::pin(stream::unfold(
        (requests, None, false),
        async move |state| {
            let (requests, _pin, trails) = state;
            let mut requests = requests?;
            let request = next_request(&mut requests, trails).await?;
            let before = request.prev_log_id;
            let first = request.entries.first();
            // No purge affects a request without entries.
            let first = first.map_or(u64::MAX, |entry| entry.log_id().index());
            let last = request.entries.last().map(RaftEntry::log_id).or(before);
            let log = &peer.local.log;
            // A follower that is catching up must not be slowed down. Nor must one that learns of locks: the
            // requests at its node wait until it has applied their release.
            let may_trail = !request.entries.iter().any(needs_sync::<S>)
                && !request.entries.is_empty()
                && log.last_position() == last.as_ref().map(position);
            let response = tokio::select! {
                biased;
                response = peer.append(request) => response,
                () = log.wait_purge_past(first) => {
                    Err(NetworkError::from_string("the replica lags too far behind the log").into())
                }
            };
            let response = match response {
                Ok(response) => response,
                Err(error) => return Some((Err(error), (None, None, false))),
            };
            let took_all = match &response {
                AppendEntriesResponse::PartialSuccess(upto) => *upto == last,
                response => response.is_success(),
            };
            let result = response.into_stream_result(before, last);
            let pin = took_all.then(|| log.pin(last.next_index())).flatten();
            // openraft has given up a stream whose next entries are purged, and would feed it empty requests.
            let goes_on = took_all && !log.is_purged(last.next_index());
            let trails = may_trail && log.has_committed(last);
            Some((Ok(result), (goes_on.then_some(requests), pin, trails)))
        },
    ))
}

/// The next request to send. Skips an empty request if another one follows soon.
async fn next_request<S: StateMachine>(
    requests: &mut (impl Stream<Item = AppendRequest<S>> + Unpin),
    trails: bool,
) -> Option<AppendRequest<S>> {
    if trails {
        sleep(TRAILING_DELAY).await;
    }
    let mut request = requests.next().await?;
    let until = Instant::now() + EMPTY_APPEND_DELAY;
    while request.entries.is_empty() {
        match timeout_at(until, requests.next()).await {
            Ok(Some(later)) => request = later,
            Ok(None) | Err(_) => break,
        }
    }
    Some(request)
}
