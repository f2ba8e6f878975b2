//! The background task that renews a lock, a session or a snapshot, and releases it after a drop.

use std::future::pending;

use futures_util::FutureExt as _;
use tokio::sync::{oneshot, watch};

/// A count of operations in flight.
#[derive(Debug, Clone, Default)]
pub(crate) struct InFlight(watch::Sender<()>);

/// One operation of an [`InFlight`]. It ends when it is dropped.
pub(crate) type Operation = watch::Receiver<()>;

impl InFlight {
    pub(crate) fn begin(&self) -> Operation {
        self.0.subscribe()
    }

    pub(crate) async fn wait_for_all(&self) {
        self.0.closed().await;
    }
}

/// The handle of such a task. A drop only wakes the task, so it needs no runtime.
#[derive(Debug)]
pub(crate) struct Keeper {
    dropped: Option<oneshot::Sender<(Operation, bool)>>,
    needs_release: bool,
    cleanups: InFlight,
}

impl Keeper {
    /// Runs `renewals` until the handle is dropped, and then `release` as one of the `cleanups`.
    pub(crate) fn spawn(
        cleanups: &InFlight,
        renewals: impl Future + Send + 'static,
        release: impl Future + Send + 'static,
    ) -> Self {
        let (dropped, on_drop) = oneshot::channel();
        tokio::spawn(async move {
            let cleanup = tokio::select! {
                biased;
                cleanup = on_drop => cleanup,
                never = renewals.map(drop).then(|()| pending()) => never,
            };
            // Dropping `release` may wake another keeper, so that happens within the cleanup too.
            match &cleanup {
                Ok((_, true)) => drop(release.await),
                _ => drop(release),
            }
        });
        Self {
            dropped: Some(dropped),
            needs_release: true,
            cleanups: cleanups.clone(),
        }
    }

    /// Lets the task end without a release.
    pub(crate) fn skip_release(&mut self) {
        self.needs_release = false;
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        if let Some(dropped) = self.dropped.take() {
            // The task has ended if its runtime has.
            drop(dropped.send((self.cleanups.begin(), self.needs_release)));
        }
    }
}
