//! Watchers: each follows the watched keys for the whole run, and resumes at the next node after a
//! failure.

use std::time::Duration;

use futures_util::{StreamExt as _, future::join_all};
use tokio::time::{sleep, timeout};

use crate::{
    Error, Node, Options, SetupError, Watch, Workload, context::Context, feeds::Feeds,
    keyspace::Keyspace,
};

/// At least two watchers must agree. More than eight would only add load.
const WATCHERS: std::ops::RangeInclusive<usize> = 2..=8;

/// The silence after which a watcher tries another node.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Begins the watches, if the run has that workload. A watcher whose node fails begins later.
pub(crate) async fn begin(
    nodes: &[Node],
    options: &Options,
    keyspace: &Keyspace,
    feeds: &Feeds,
) -> Result<Vec<Option<Watch>>, SetupError> {
    if !options.workloads.contains(&Workload::Watch) {
        return Ok(Vec::new());
    }
    let prefix = keyspace.of_workload(Workload::Watch);
    let count = nodes.len().clamp(*WATCHERS.start(), *WATCHERS.end());
    let requests = nodes
        .iter()
        .cycle()
        .take(count)
        .map(|node| node.watch(&prefix, None));
    let watches = join_all(requests).await;
    if let (Err(error), true) = (&watches[0], watches.iter().all(Result::is_err)) {
        return Err(SetupError::request(
            format!("watch {prefix:?}"),
            &nodes[0],
            error.clone(),
        ));
    }
    for watcher in (0..count).filter(|&watcher| watches[watcher].is_ok()) {
        feeds.activate(watcher);
    }
    Ok(watches.into_iter().map(Result::ok).collect())
}

/// Runs the watchers until the future is dropped.
pub(crate) async fn follow(context: &Context<'_>, watches: Vec<Option<Watch>>) {
    let watchers = watches.into_iter().enumerate();
    join_all(watchers.map(|(number, watch)| watcher(context, number, watch))).await;
}

async fn watcher(context: &Context<'_>, number: usize, first: Option<Watch>) {
    let prefix = context.keyspace.of_workload(Workload::Watch);
    let mut cursor = match first {
        Some(watch) => consume(context, number, watch).await,
        None => None,
    };
    for node in context.nodes.iter().cycle().skip(number + 1) {
        if cursor.is_none() {
            context.feeds.deactivate(number);
        }
        sleep(RETRY_DELAY).await;
        match node
            .within(IDLE_TIMEOUT)
            .watch(&prefix, cursor.as_deref())
            .await
        {
            Ok(watch) => {
                context.feeds.activate(number);
                cursor = consume(context, number, watch).await;
            }
            Err(Error::Refused(_)) => cursor = None,
            Err(_) => {}
        }
    }
}

/// Takes events until the watch fails. Returns the cursor to resume from, unless it has expired.
async fn consume(context: &Context<'_>, number: usize, mut watch: Watch) -> Option<String> {
    loop {
        match timeout(IDLE_TIMEOUT, watch.events.next()).await {
            Ok(Some(Ok(event))) => {
                context.feeds.push(number, context.keyspace, &event);
                watch.cursor = event.cursor;
            }
            Ok(Some(Err(Error::Refused(_)))) => return None,
            Ok(Some(Err(_)) | None) | Err(_) => return Some(watch.cursor),
        }
    }
}
