//! Ctrl-C during a long command: the first one ends it with a report, the second one at once.
//!
//! Short commands do not use this module: SIGINT ends them like any process.

use std::process;

use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
};

use crate::failure::{Exit, Failure};

/// Tells whether Ctrl-C was pressed.
pub(crate) struct Interrupt(watch::Receiver<bool>);

impl Interrupt {
    /// Starts to listen for SIGINT. Must be called within the runtime.
    pub(crate) fn listen() -> Result<Self, Failure> {
        let mut presses = signal(SignalKind::interrupt())
            .map_err(|error| Failure::local("cannot listen to Ctrl-C", &error))?;
        let (pressed, receiver) = watch::channel(false);
        tokio::spawn(async move {
            presses.recv().await;
            // The receiver is gone if the command has ended.
            let _ = pressed.send(true);
            presses.recv().await;
            Failure::new(Exit::Interrupted, "interrupted twice: ended at once").report(false);
            process::exit(Exit::Interrupted.code().into());
        });
        Ok(Self(receiver))
    }

    /// Waits until Ctrl-C is pressed.
    pub(crate) async fn pressed(&mut self) {
        if self.0.wait_for(|pressed| *pressed).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
