//! A full watcher, as followers and mirrors have one.
//!
//! Its transactions must pass the same model as the events of other watchers. So each prefix of them, which is what a
//! restore writes, is a state of the serial order.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tokio::time::timeout;
use trandb_client::{
    Change, Client, FullChangeOp, FullTransaction, FullWatch, Key, Reason, Value, Version,
};

use super::{
    Event, Moment, SILENCE_MAX, Timeline,
    calls::{END_KEY, PREFIX},
    persistently,
};

/// A transaction with the moment of its arrival.
pub(super) type Arrival = (Moment, FullTransaction);

/// Begins a full watch. Returns `None` if the cluster has none yet.
pub(super) async fn begin(client: &Client) -> Option<FullWatch> {
    persistently(async || match client.watch_full(PREFIX, None).await {
        Err(error) if error.reason() == Some(Reason::ProtocolTooOld) => Ok(None),
        begun => begun.map(Some),
    })
    .await
}

/// Collects transactions up to the last one.
pub(super) async fn follow(
    mut watch: FullWatch,
    timeline: &Timeline,
) -> Result<Vec<Arrival>, String> {
    let mut arrivals = Vec::new();
    let is_last = |(_, last): &Arrival| {
        last.changes
            .iter()
            .any(|change| change.key.as_str() == END_KEY)
    };
    let followed = async {
        while !arrivals.last().is_some_and(is_last) {
            match watch.next().await {
                Ok(event) => {
                    for transaction in event.transactions {
                        if !arrivals.last().is_some_and(is_last) {
                            arrivals.push((timeline.now(), transaction));
                        }
                    }
                }
                Err(error) if error.is_retryable() => {}
                Err(error) => return Err(format!("a full watch has ended: {error}")),
            }
        }
        Ok(())
    };
    let followed = timeout(2 * SILENCE_MAX, followed).await;
    followed.map_err(|_| "a full watch lacks the last transaction".to_owned())??;
    Ok(arrivals)
}

/// Converts transactions to events, with the versions that another watcher has `seen`. A key may expire only if its
/// last change has given it a deadline.
pub(super) fn to_events(arrivals: Vec<Arrival>, seen: &[Event]) -> Result<Vec<Event>, String> {
    let mut versions = BTreeMap::<&Key, VecDeque<Version>>::new();
    for change in seen.iter().flat_map(|(_, changes)| changes) {
        versions
            .entry(&change.key)
            .or_default()
            .extend(change.version);
    }
    let (mut events, mut expiring) = (Vec::new(), BTreeSet::new());
    for (arrived, transaction) in arrivals {
        let mut changes = Vec::new();
        for change in transaction.changes {
            let key = change.key.clone();
            let had_deadline = expiring.remove(&key);
            expiring.extend(change.ttl_ms.map(|_| key.clone()));
            changes.push(match (change.op, change.value()) {
                (FullChangeOp::Put, Some(value)) => {
                    let version = versions.get_mut(&key).and_then(VecDeque::pop_front);
                    let version = version.ok_or_else(|| format!("a put is doubled: {change:?}"))?;
                    Change::put(
                        key,
                        version,
                        value.len() as u64,
                        Value::try_from(value).ok(),
                    )
                }
                (FullChangeOp::Delete, None) => Change::delete(key),
                (FullChangeOp::Expire, None) if had_deadline => Change::expire(key),
                (FullChangeOp::Ttl, None) => continue,
                _ => return Err(format!("a full watch has an impossible change: {change:?}")),
            });
        }
        if !changes.is_empty() {
            events.push((arrived, changes));
        }
    }
    Ok(events)
}
