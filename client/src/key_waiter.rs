//! Waiting for changes of one key: by a watch where that is possible, and else by polling.

use std::time::Duration;

use futures_util::{StreamExt as _, future::BoxFuture};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::{Change, Client, Error, Key, RetryPolicy, WatchStream, retry::Delays};

/// Longest delay between two polls, before jitter.
const POLL_DELAY_MAX: Duration = Duration::from_millis(100);

/// Longest wait for an event. It bounds the delay that a stalled watch causes.
const WATCH_WAIT_MAX: Duration = Duration::from_secs(5);

/// The time of polling after a failed watch, until the next watch.
const WATCH_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Tells its caller when to read a key again. No change after the caller's last read is missed.
pub(crate) struct KeyWaiter {
    client: Client,
    key: Key,
    is_awaited: fn(&Change) -> bool,
    delays: Delays,
    mode: Mode,
}

enum Mode {
    /// Polls until that moment.
    Polling(Instant),
    /// Polls while a watch begins, which takes until its timeout behind a proxy that buffers.
    Beginning(BoxFuture<'static, Result<WatchStream, Error>>),
    Watching(WatchStream),
}

impl KeyWaiter {
    /// Creates a waiter for the changes that are `is_awaited`. It sends nothing before its first wait.
    pub(crate) fn new(client: &Client, key: &Key, is_awaited: fn(&Change) -> bool) -> Self {
        let policy = RetryPolicy::default()
            .max_retries(u32::MAX)
            .min_delay(POLL_DELAY_MAX / 16)
            .max_delay(POLL_DELAY_MAX);
        Self {
            client: client.clone(),
            key: key.clone(),
            is_awaited,
            delays: policy.delays(client.sender.jitter_seeds.next()),
            mode: Mode::Polling(Instant::now()),
        }
    }

    /// Returns when the key may have changed. Dropping the future loses nothing.
    pub(crate) async fn wait(&mut self) {
        if matches!(self.mode, Mode::Polling(until) if Instant::now() >= until) {
            self.mode = Mode::Beginning(self.client.watch_key(self.key.as_str()).into_future());
        }
        let delay = self.delays.next(None).unwrap_or(POLL_DELAY_MAX);
        let has_failed = match &mut self.mode {
            Mode::Polling(_) => {
                sleep(delay).await;
                false
            }
            Mode::Beginning(watch) => match timeout(delay, watch).await {
                // The watch lacks the changes between the caller's last read and now, so the caller reads again.
                Ok(Ok(events)) => {
                    self.mode = Mode::Watching(events);
                    false
                }
                Ok(Err(_)) => true,
                Err(_) => false,
            },
            Mode::Watching(events) => !wait_for_event(events, self.is_awaited).await,
        };
        if has_failed {
            self.mode = Mode::Polling(Instant::now() + WATCH_RETRY_DELAY);
            sleep(delay).await;
        }
    }
}

/// Waits for an awaited change, up to [`WATCH_WAIT_MAX`]. Returns `false` if the watch has failed.
async fn wait_for_event(events: &mut WatchStream, is_awaited: fn(&Change) -> bool) -> bool {
    let deadline = Instant::now() + WATCH_WAIT_MAX;
    loop {
        match timeout_at(deadline, events.next()).await {
            Ok(Some(Ok(event))) if !event.changes.iter().any(is_awaited) => {}
            Ok(Some(Ok(_))) | Err(_) => return true,
            Ok(Some(Err(_)) | None) => return false,
        }
    }
}
