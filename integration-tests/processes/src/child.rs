//! A running child: start, signals, waiting and termination.

use std::{
    env,
    fs::File,
    io::{self, Write as _},
    os::unix::process::CommandExt as _,
    process::{Child, ChildStderr, ChildStdout, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, kill, killpg},
    unistd::Pid,
};

/// Waits poll, because a handler of SIGCHLD would interrupt the system calls of other threads.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A child with an empty standard input. It is killed on drop.
#[derive(Debug)]
pub struct ChildProcess {
    child: Child,
    /// Time between SIGTERM and SIGKILL, if the child has a process group that is not killed yet.
    group_grace: Option<Duration>,
}

impl ChildProcess {
    /// Starts a child.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        note_starter()?;
        Ok(Self {
            child: command.stdin(Stdio::null()).spawn()?,
            group_grace: None,
        })
    }

    /// Starts a child in a process group of its own, so that its descendants are killed with it.
    /// The group gets SIGTERM first and SIGKILL after `grace`, or only SIGKILL if `grace` is zero.
    pub fn spawn_group(command: &mut Command, grace: Duration) -> io::Result<Self> {
        let mut process = Self::spawn(command.process_group(0))?;
        process.group_grace = Some(grace);
        Ok(process)
    }

    /// Returns the id of the process.
    pub fn pid(&self) -> Pid {
        Pid::from_raw(self.child.id().cast_signed())
    }

    /// Takes standard output and standard error, if they are pipes.
    pub fn take_pipes(&mut self) -> (Option<ChildStdout>, Option<ChildStderr>) {
        (self.child.stdout.take(), self.child.stderr.take())
    }

    /// Sends a signal to the child alone.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        Ok(kill(self.pid(), signal)?)
    }

    /// Returns the exit status, or `None` while the child runs.
    pub fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        self.child.try_wait()
    }

    /// Blocks until the child exits. Returns `None` if it still runs after `timeout`.
    pub fn wait_timeout(&mut self, timeout: Duration) -> io::Result<Option<ExitStatus>> {
        let began = Instant::now();
        while self.try_wait()?.is_none() && began.elapsed() < timeout {
            sleep(POLL_INTERVAL);
        }
        self.try_wait()
    }

    /// Kills the child, with its process group if it has one, and waits for its exit.
    pub fn kill(&mut self) {
        // These calls fail only if the processes have already exited.
        if let Some(grace) = self.group_grace.take() {
            let began = Instant::now();
            while began.elapsed() < grace && killpg(self.pid(), Signal::SIGTERM).is_ok() {
                sleep(10 * POLL_INTERVAL);
                // A zombie would keep the group alive.
                let _ = self.try_wait();
            }
            let _ = killpg(self.pid(), Signal::SIGKILL);
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Appends the name of the running test to the file that `PROCESS_STARTERS` names. `just check` counts those tests.
fn note_starter() -> io::Result<()> {
    let Some(path) = env::var_os("PROCESS_STARTERS") else {
        return Ok(());
    };
    // One write, so that the lines of several tests do not mix.
    let line = format!("{}\n", std::thread::current().name().unwrap_or_default());
    File::options()
        .append(true)
        .open(path)?
        .write_all(line.as_bytes())
}

#[expect(clippy::disallowed_methods, reason = "the waits are meant to block")]
fn sleep(duration: Duration) {
    std::thread::sleep(duration);
}
