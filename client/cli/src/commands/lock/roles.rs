//! The three processes that run a command under a lock. Each is this program with the same arguments.
//!
//! | process | task | if it is killed |
//! |---|---|---|
//! | front | is started by the user, passes signals on, and returns the exit code | the keeper ends the command |
//! | keeper | is the front's child, and holds the lock | the front kills the command |
//! | launcher | is the keeper's child, and becomes the command | the keeper releases the lock |
//!
//! The keeper leaves the job before the command begins. So a job that is stopped keeps its lock, as under `flock`.

use std::{
    env,
    ffi::OsString,
    fs::File,
    io,
    os::unix::process::{CommandExt as _, ExitStatusExt as _},
    process::Command,
    time::Duration,
};

use nix::unistd::{Pid, getsid, setsid};
use tokio::time::sleep;

use super::{
    process_tree::{Group, ProcessTree, Scope},
    signals::{self, Signals},
};
use crate::{
    commands::child::{result_of, this_program},
    failure::{Exit, Failure},
};

/// The variables that give a child its role. Each has the id of the child's parent.
const FRONT_PID: &str = "TRANDB_INTERNAL_FRONT_PID";
const KEEPER_PID: &str = "TRANDB_INTERNAL_KEEPER_PID";

/// The time between two checks that the front lives. The lock is held meanwhile.
const FRONT_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The time between two checks that the keeper has left the job.
const KEEPER_POLL_INTERVAL: Duration = Duration::from_millis(1);

pub(super) enum Role {
    Front,
    Keeper { front: Pid },
    Launcher { keeper: Pid },
}

impl Role {
    pub(super) fn of_this_process() -> Self {
        let pid = |name| env::var(name).ok()?.parse().ok().map(Pid::from_raw);
        match (pid(FRONT_PID), pid(KEEPER_PID)) {
            (_, Some(keeper)) => Self::Launcher { keeper },
            (Some(front), None) => Self::Keeper { front },
            (None, None) => Self::Front,
        }
    }
}

/// Runs the keeper, and returns its result.
pub(super) async fn run_front() -> Result<(), Failure> {
    let mut signals = Signals::listen()?;
    let mut keeper = start(&mut child_with(FRONT_PID), Group::Inherited)?;
    let mut is_interrupted = false;
    let status = loop {
        tokio::select! {
            biased;
            received = signals.next() => if received.is_typed {
                is_interrupted = true;
                keeper.signal_child(signals::TYPED_NOTICE);
            } else {
                keeper.signal_child(received.signal);
            },
            status = keeper.wait() => break status,
        }
    };
    if status.signal().is_some() {
        keeper.kill(Scope::All).await;
        let message = format!("the process that renews the lock has died ({status})");
        return Err(Failure::new(Exit::LockLost, message).with_hint("the lock ends with its --ttl"));
    }
    if is_interrupted && status.code() == Some(Exit::Interrupted.code().into()) {
        signals::die_of_interrupt();
    }
    result_of(Ok(status))
}

/// Lets the keeper wait for the death of the front.
pub(super) async fn front_killed(front: Pid) -> Failure {
    while Pid::parent() == front {
        sleep(FRONT_POLL_INTERVAL).await;
    }
    Failure::new(Exit::Terminated, "trandb was killed, and gives up its lock")
}

/// Starts the launcher with `variables`, and takes the keeper out of the job.
pub(super) fn start_launcher(variables: Vec<(&str, String)>) -> Result<ProcessTree, Failure> {
    let mut launcher = child_with(KEEPER_PID);
    // Only the job's group may read from its terminal. Elsewhere a separate group keeps a signal to the job from
    // reaching the command twice.
    let group = File::open("/dev/tty").map_or(Group::New, |_| Group::Inherited);
    let tree = start(launcher.envs(variables), group)?;
    setsid().map_err(|error| Failure::local("cannot leave the job", &error.into()))?;
    Ok(tree)
}

/// Replaces the launcher by the command. Returns only after a failure.
pub(super) async fn launch(keeper: Pid, program: &OsString, arguments: &[OsString]) -> Failure {
    // `killall -9 trandb` leaves no process that could end the command.
    #[cfg(target_os = "linux")]
    let _ = nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL);
    // A command that reads from the terminal can stop its whole job.
    while Pid::parent() == keeper && getsid(Some(keeper)) == getsid(None) {
        sleep(KEEPER_POLL_INTERVAL).await;
    }
    if Pid::parent() != keeper {
        return Failure::new(Exit::LockLost, "the lock was lost before the command began");
    }
    let mut command = Command::new(program);
    command
        .args(arguments)
        .env_remove(FRONT_PID)
        .env_remove(KEEPER_PID);
    let error = signals::unblock().map_or_else(io::Error::from, |()| command.exec());
    let mut failure = Failure::local(format!("cannot run \"{}\"", program.display()), &error);
    if error.kind() == io::ErrorKind::NotFound {
        failure.exit = Exit::CommandNotFound;
    }
    failure
}

fn child_with(role_variable: &str) -> Command {
    let mut child = this_program();
    child
        .args(env::args_os().skip(1))
        .env(role_variable, Pid::this().to_string());
    child
}

fn start(child: &mut Command, group: Group) -> Result<ProcessTree, Failure> {
    ProcessTree::start(child, group)
        .map_err(|error| Failure::local("cannot start a process", &error))
}
