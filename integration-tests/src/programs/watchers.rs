//! Follows the watches of a program with the client library, which resumes them after each cut.

use std::time::Duration;

use futures_util::StreamExt as _;
use tokio::time::timeout;
use trandb_client::{
    ChangeOp, Client, Error, FullChange, FullChangeOp, FullWatch, WatchEvent, WatchEventKind,
    WatchStream,
};
use trandb_model::{
    api::{Change, ChangeKind, Row, WatchRequest, WatchStart},
    judge::{Moment, Watch},
};

use super::timeline::Timeline;

/// The value of the last transaction of a program.
pub(super) const END: &str = "end";

/// The time within which a watch must deliver its next event. The last transaction is never later.
const SILENCE_MAX: Duration = Duration::from_mins(20);

/// Why a watch has not reached the last transaction.
pub(super) enum Ending {
    /// It could not begin because of faults.
    Unavailable,
    /// The server has dropped changes that it needs.
    Lost,
    /// Its token is refused with this status.
    Refused(u16),
    Failed(String),
}

impl From<Error> for Ending {
    fn from(error: Error) -> Self {
        match error.code() {
            Some("cursor_expired") => Self::Lost,
            Some("unauthorized") => Self::Refused(401),
            Some("forbidden") => Self::Refused(403),
            // A shard must log that it begins to record its changes.
            Some("disk_full") => Self::Unavailable,
            _ if error.is_retryable() => Self::Unavailable,
            _ => Self::Failed(format!("a watch has failed: {error}")),
        }
    }
}

enum Stream {
    Plain(WatchStream),
    Full(Box<FullWatch>),
}

/// A watch that has begun.
pub(super) struct Watcher {
    stream: Stream,
    watch: Watch,
}

impl Watcher {
    /// Begins a watch, and reads its present keys if it has them.
    pub(super) async fn begin(
        client: &Client,
        request: WatchRequest,
        timeline: &Timeline,
    ) -> Result<Self, Ending> {
        let (invoked, keys, mut present) = (timeline.now(), &request.keys, Vec::new());
        let plain = keys
            .last
            .as_ref()
            .map_or_else(|| client.watch(&keys.prefix), |key| client.watch_key(key));
        let stream = match &request.start {
            _ if request.is_full => {
                Stream::Full(Box::new(client.watch_full(&keys.prefix, None).await?))
            }
            WatchStart::Now => Stream::Plain(plain.await?),
            WatchStart::After(snapshot) => Stream::Plain(plain.after(&snapshot.cursor).await?),
            WatchStart::Initial => {
                let mut stream = plain.initial().await?;
                loop {
                    let event = next_event(&mut stream).await?;
                    match event.kind {
                        WatchEventKind::Reset => present.clear(),
                        WatchEventKind::Present => {
                            present.extend(event.changes.iter().map(|change| of_plain(change).row));
                        }
                        WatchEventKind::Synced => break Stream::Plain(stream),
                        _ => {
                            return Err(Ending::Failed(
                                "a watch has changes before its present keys".to_owned(),
                            ));
                        }
                    }
                }
            }
        };
        let watch = Watch {
            request,
            invoked,
            begun: timeline.now(),
            present,
            events: Vec::new(),
        };
        Ok(Self { stream, watch })
    }

    /// Collects the events before the last transaction. Also returns the moment at which each has arrived.
    pub(super) async fn follow(
        mut self,
        timeline: &Timeline,
    ) -> Result<(Watch, Vec<Moment>), Ending> {
        let mut arrivals = Vec::new();
        loop {
            let silent = |_| Ending::Failed("a watch lacks the last transaction".to_owned());
            for mut changes in timeout(SILENCE_MAX, self.stream.next())
                .await
                .map_err(silent)??
            {
                if changes
                    .iter()
                    .any(|change| change.row.value.as_ref().is_some_and(|value| value == END))
                {
                    return Ok((self.watch, arrivals));
                }
                if self.watch.request.is_full {
                    changes.sort_by(|one, other| one.row.key.cmp(&other.row.key));
                }
                arrivals.push(timeline.now());
                self.watch.events.push(changes);
            }
        }
    }
}

impl Stream {
    /// The changes of at least one transaction.
    async fn next(&mut self) -> Result<Vec<Vec<Change>>, Ending> {
        loop {
            let transactions = match self {
                Self::Plain(stream) => next_event(stream)
                    .await
                    .map(|event| vec![event.changes.iter().map(of_plain).collect()]),
                Self::Full(watch) => watch.next().await.map_err(Ending::from).map(|event| {
                    event
                        .transactions
                        .iter()
                        .map(|transaction| transaction.changes.iter().map(of_full).collect())
                        .collect()
                }),
            };
            match transactions {
                Err(Ending::Unavailable) => {}
                Ok(transactions) if transactions.is_empty() => {}
                other => return other,
            }
        }
    }
}

async fn next_event(stream: &mut WatchStream) -> Result<WatchEvent, Ending> {
    Ok(stream
        .next()
        .await
        .ok_or_else(|| Ending::Failed("a watch has ended".to_owned()))??)
}

fn of_plain(change: &trandb_client::Change) -> Change {
    let kind = match change.op {
        ChangeOp::Put => ChangeKind::Put,
        ChangeOp::Delete => ChangeKind::Delete,
        ChangeOp::Expire => ChangeKind::Expire,
    };
    let row = Row {
        key: change.key.to_string(),
        version: change.version.map(|version| version.to_string()),
        value: change.value().unwrap_or_default(),
        size: change.size.and_then(|size| size.try_into().ok()),
        ttl: None,
    };
    Change { kind, row }
}

fn of_full(change: &FullChange) -> Change {
    let kind = match change.op {
        FullChangeOp::Put => ChangeKind::Put,
        FullChangeOp::Delete => ChangeKind::Delete,
        FullChangeOp::Expire => ChangeKind::Expire,
        _ => ChangeKind::Ttl,
    };
    let value = change.value();
    let row = Row {
        key: change.key.to_string(),
        version: None,
        size: value.as_ref().map(bytes::Bytes::len),
        value,
        ttl: change.ttl_ms.map(|ttl| ttl.div_ceil(1_000)),
    };
    Change { kind, row }
}
