//! Figures that have to be read from a file system.

use std::time::Duration;

use tokio::{sync::watch, task::spawn_blocking, time::sleep};

const MEASURE_INTERVAL: Duration = Duration::from_secs(2);

/// The latest result of a measurement that is repeated in the background. A stalled file system therefore
/// delays no request for metrics.
#[derive(Debug)]
pub(super) struct Measurement<T>(watch::Receiver<Option<T>>);

impl<T: Copy + Send + Sync + 'static> Measurement<T> {
    /// Measures once, and then regularly until the result is dropped.
    pub(super) fn start(measure: impl Fn() -> Option<T> + Clone + Send + 'static) -> Self {
        let (sender, receiver) = watch::channel(measure());
        tokio::spawn(async move {
            while !sender.is_closed() {
                sleep(MEASURE_INTERVAL).await;
                let measured = spawn_blocking(measure.clone()).await;
                sender.send_replace(measured.ok().flatten());
            }
        });
        Self(receiver)
    }

    pub(super) fn latest(&self) -> Option<T> {
        *self.0.borrow()
    }
}
