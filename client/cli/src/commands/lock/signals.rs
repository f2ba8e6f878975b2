//! The signals that are passed on to the command.
//!
//! They are blocked and read, and get no handler. A handler would undo `nohup`: a program inherits an ignored signal,
//! but a handled one returns to its default.

use std::{fs, future::pending, thread};

use nix::sys::signal::{SigSet, Signal, raise};
use tokio::sync::mpsc;

use crate::failure::Failure;

/// The signals that ask a whole job to end.
pub(super) const END_REQUESTS: [Signal; 4] = [
    Signal::SIGHUP,
    Signal::SIGINT,
    Signal::SIGQUIT,
    Signal::SIGTERM,
];

/// The signals whose meaning the command defines.
const MESSAGES: [Signal; 3] = [Signal::SIGUSR1, Signal::SIGUSR2, Signal::SIGALRM];

/// The signal by which the front tells the keeper that the user has typed a signal, such as Ctrl-C. The command has
/// already received the typed signal from the terminal.
pub(super) const TYPED_NOTICE: Signal = Signal::SIGVTALRM;

pub(super) struct Received {
    pub(super) signal: Signal,
    /// Whether a key such as Ctrl-C has caused the signal. The terminal has then sent it to the whole job.
    pub(super) is_typed: bool,
}

/// The blocked signals of this process, as they arrive.
pub(super) struct Signals(mpsc::Receiver<Received>);

impl Signals {
    /// Needs an earlier call of [`block`].
    pub(super) fn listen() -> Result<Self, Failure> {
        let (sender, receiver) = mpsc::channel(1);
        let signals = passed_on();
        let read = move || {
            while let Ok((signal, is_from_terminal)) = wait(&signals) {
                let is_typed =
                    is_from_terminal && matches!(signal, Signal::SIGINT | Signal::SIGQUIT);
                if sender.blocking_send(Received { signal, is_typed }).is_err() {
                    break;
                }
            }
        };
        thread::Builder::new()
            .spawn(read)
            .map_err(|error| Failure::local("cannot listen to signals", &error))?;
        Ok(Self(receiver))
    }

    pub(super) async fn next(&mut self) -> Received {
        match self.0.recv().await {
            Some(received) => received,
            None => pending().await,
        }
    }
}

/// Keeps the signals from ending this process. Must be called before any other thread starts.
pub(crate) fn block() -> Result<(), Failure> {
    passed_on()
        .thread_block()
        .map_err(|error| Failure::local("cannot listen to signals", &error.into()))
}

/// Lets the calling thread receive SIGCHLD, which the parent may have blocked. The main thread keeps its mask, which
/// the command inherits.
pub(crate) fn unblock_child_exits() {
    // The call fails only for an invalid argument.
    let _ = SigSet::from(Signal::SIGCHLD).thread_unblock();
}

/// Undoes [`block`] for the calling thread.
pub(super) fn unblock() -> nix::Result<()> {
    passed_on().thread_unblock()
}

/// Ends this process by SIGINT. A shell leaves its script or loop after Ctrl-C only if its child has ended that way.
pub(super) fn die_of_interrupt() {
    let _ = unblock().and_then(|()| raise(Signal::SIGINT));
}

/// Leaves out the ignored signals, which Linux would deliver once they are blocked. macOS discards them by itself.
fn passed_on() -> SigSet {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = mask
        .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .unwrap_or(0);
    let all = END_REQUESTS
        .into_iter()
        .chain(MESSAGES)
        .chain([TYPED_NOTICE]);
    all.filter(|signal| ignored & (1 << (*signal as i32 - 1)) == 0)
        .collect()
}

/// Returns the next signal, and whether the terminal has sent it.
#[cfg(target_os = "linux")]
fn wait(signals: &SigSet) -> nix::Result<(Signal, bool)> {
    use nix::{
        errno::Errno,
        libc::SI_KERNEL,
        sys::signalfd::{SfdFlags, SignalFd},
    };
    let source = SignalFd::with_flags(signals, SfdFlags::SFD_CLOEXEC)?;
    let info = source.read_signal()?.ok_or(Errno::EAGAIN)?;
    Ok((
        info.ssi_signo.cast_signed().try_into()?,
        info.ssi_code == SI_KERNEL,
    ))
}

/// Returns the next signal, and whether the terminal may have sent it. The sender is not known here.
#[cfg(not(target_os = "linux"))]
fn wait(signals: &SigSet) -> nix::Result<(Signal, bool)> {
    use nix::unistd::{getpgrp, tcgetpgrp};
    let signal = signals.wait()?;
    let is_foreground =
        fs::File::open("/dev/tty").is_ok_and(|terminal| tcgetpgrp(terminal) == Ok(getpgrp()));
    Ok((signal, is_foreground))
}
