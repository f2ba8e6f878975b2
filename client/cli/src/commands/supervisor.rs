//! The child process of `lock` and `elect`: its start, its signals and its end.

use std::{
    ffi::OsString,
    io::{self, IsTerminal as _},
    os::unix::process::ExitStatusExt as _,
    process::ExitStatus,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill, killpg},
    unistd::Pid,
};
use tokio::{
    process::{Child, Command},
    signal::unix::{self, SignalKind},
    time::timeout,
};

use crate::failure::{Exit, Failure};

/// The signals that ask this process to end.
pub(crate) struct EndSignals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
    hangup: unix::Signal,
}

impl EndSignals {
    /// From now on these signals no longer end the process.
    pub(crate) fn listen() -> Result<Self, Failure> {
        let listen = |kind| {
            unix::signal(kind).map_err(|error| Failure::local("cannot listen to signals", &error))
        };
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            hangup: listen(SignalKind::hangup())?,
        })
    }

    pub(crate) async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.interrupt.recv() => Signal::SIGINT,
            _ = self.terminate.recv() => Signal::SIGTERM,
            _ = self.hangup.recv() => Signal::SIGHUP,
        }
    }
}

/// A running command.
pub(crate) struct Supervised {
    child: Child,
    pid: Pid,
    /// Whether it has a process group of its own, so that signals reach its children too.
    has_group: bool,
}

impl Supervised {
    pub(crate) fn start(
        program: &OsString,
        arguments: &[OsString],
        variables: &[(&str, String)],
    ) -> Result<Self, Failure> {
        let mut command = Command::new(program);
        command.args(arguments).envs(variables.iter().cloned());
        // Only the foreground group may read from a terminal.
        let has_group = !io::stdin().is_terminal();
        if has_group {
            command.process_group(0);
        }
        let started = command.spawn().and_then(|child| {
            let pid = child.id().and_then(|id| i32::try_from(id).ok());
            Ok(Self {
                pid: Pid::from_raw(pid.ok_or(io::ErrorKind::NotFound)?),
                child,
                has_group,
            })
        });
        started.map_err(|error| {
            Failure::local(format!("cannot run \"{}\"", program.display()), &error)
        })
    }

    /// Waits for the end of the command, and passes `signals` on to it.
    pub(crate) async fn wait(&mut self, signals: &mut EndSignals) -> Result<(), Failure> {
        loop {
            tokio::select! {
                status = self.child.wait() => return result_of(status),
                signal = signals.next() => {
                    // A terminal sends Ctrl-C to its whole foreground group.
                    if self.has_group || signal != Signal::SIGINT {
                        self.send(signal);
                    }
                }
            }
        }
    }

    /// Sends SIGTERM, and SIGKILL once the command has ended or `grace` has passed.
    pub(crate) async fn end(mut self, grace: Duration) {
        self.send(Signal::SIGTERM);
        let has_ended = timeout(grace, self.child.wait()).await.is_ok();
        // Its children may be left.
        if self.has_group || !has_ended {
            self.send(Signal::SIGKILL);
        }
        let _ = self.child.wait().await;
    }

    fn send(&self, signal: Signal) {
        // The command may have ended meanwhile.
        let _ = if self.has_group {
            killpg(self.pid, signal)
        } else {
            kill(self.pid, signal)
        };
    }
}

/// Makes the exit code of a command that of this process. A signal counts as 128 plus its number, as in a shell.
pub(crate) fn result_of(status: io::Result<ExitStatus>) -> Result<(), Failure> {
    let status = status.map_err(|error| Failure::local("cannot run the command", &error))?;
    if status.success() {
        return Ok(());
    }
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    let code = code
        .and_then(|code| u8::try_from(code).ok())
        .unwrap_or(u8::MAX);
    Err(Failure::new(Exit::OfCommand(code), status.to_string()))
}
