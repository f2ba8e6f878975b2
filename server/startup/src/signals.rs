//! Signal handling.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::info;

/// The signals that shut the server down.
pub struct TerminationSignals {
    terminate: Signal,
    interrupt: Signal,
    quit: Signal,
}

impl TerminationSignals {
    /// Starts to listen. Must be called within the runtime.
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            quit: signal(SignalKind::quit())?,
        })
    }

    /// Waits for the next signal and returns its name.
    pub async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
            _ = self.quit.recv() => "SIGQUIT",
        }
    }
}

/// Keeps the server running after signals that would end it by default.
///
/// Terminals, log rotation and scripts send these to daemons. The standard library already ignores
/// SIGPIPE.
pub fn ignore_other_signals() -> io::Result<()> {
    // Sent when a log file reaches the process's size limit. A handler alone suffices, and logging
    // the signal would trigger the next one.
    let _ = signal(SignalKind::from_raw(libc::SIGXFSZ))?;
    for (name, kind) in [
        ("SIGHUP", SignalKind::hangup()),
        ("SIGUSR1", SignalKind::user_defined1()),
        ("SIGUSR2", SignalKind::user_defined2()),
    ] {
        let mut received = signal(kind)?;
        tokio::spawn(async move {
            while received.recv().await.is_some() {
                info!(signal = name, "signal ignored: there is nothing to reload");
            }
        });
    }
    Ok(())
}
