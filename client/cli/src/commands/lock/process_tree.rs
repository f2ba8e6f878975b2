//! A child process with its descendants: their signals and their end.
//!
//! On Linux this process adopts orphans, so no descendant can leave the tree. On macOS an orphan is reached only
//! through a process group that the child leads.

use std::{
    collections::{HashMap, HashSet},
    io,
    os::unix::process::{CommandExt as _, ExitStatusExt as _},
    process::{Command, ExitStatus, Stdio},
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill, killpg},
    unistd::{Pid, getpgid, getsid},
};
use rustix::process::{WaitOptions, wait};
use sysinfo::{ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, System};
use tokio::{
    signal::unix::{self, SignalKind},
    time::{sleep, timeout},
};

use crate::commands::child::this_program;

/// The time between two searches for processes that have yet to end.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The longest wait for killed processes. A process of another user refuses the signal.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// A part of a tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// The child, and the descendants in its session. A daemon has left that session.
    Job,
    All,
}

/// The process group in which a child begins.
#[derive(Debug, Clone, Copy)]
pub(super) enum Group {
    Inherited,
    New,
}

pub(super) struct ProcessTree {
    child: Pid,
    /// The new group in which the child has begun, unless the child leads it.
    group: Option<Pid>,
    /// The session in which the child has begun.
    session: Pid,
    status: Option<ExitStatus>,
    exits: unix::Signal,
    /// The children that this process has inherited, as from `helper & exec trandb`.
    inherited: HashSet<Pid>,
}

impl ProcessTree {
    /// Starts the child. A process has at most one tree, since the tree reaps all of its children.
    pub(super) fn start(command: &mut Command, group: Group) -> io::Result<Self> {
        // Some emulators lack this call.
        #[cfg(target_os = "linux")]
        let _ = nix::sys::prctl::set_child_subreaper(true);
        let has_children = wait(WaitOptions::NOHANG).is_ok();
        let inherited = has_children.then(|| descendants(&HashSet::new()));
        let session = getsid(None)?;
        let exits = unix::signal(SignalKind::child())?;
        let group = match group {
            Group::Inherited => None,
            Group::New => move_to_new_group(command)?,
        };
        Ok(Self {
            child: Pid::from_raw(command.spawn()?.id().cast_signed()),
            group,
            session,
            status: None,
            exits,
            inherited: inherited.unwrap_or_default(),
        })
    }

    /// Waits for the end of the child. It is safe to cancel and to repeat.
    pub(super) async fn wait(&mut self) -> ExitStatus {
        loop {
            self.reap();
            if let Some(status) = self.status {
                return status;
            }
            self.exits.recv().await;
        }
    }

    pub(super) fn signal_child(&self, signal: Signal) {
        if self.status.is_none() {
            let _ = kill(self.child, signal);
        }
    }

    /// Sends `signal` once to each process of `scope`.
    pub(super) fn signal(&mut self, scope: Scope, signal: Signal) {
        let mut others = self.members(scope);
        let is_in = |pid: &Pid, group| getpgid(Some(*pid)) == Ok(group);
        // The id of an empty process group may have been reused by an unrelated process.
        let first = self
            .group
            .filter(|group| others.iter().any(|pid| is_in(pid, *group)));
        for group in first.into_iter().chain([self.child]) {
            others.retain(|pid| !is_in(pid, group));
            // The child may lead no group, and any process may have ended meanwhile.
            let _ = killpg(group, signal);
        }
        for pid in others {
            let _ = kill(pid, signal);
        }
    }

    /// Sends SIGTERM, and SIGKILL to the processes that are left after `grace`.
    pub(super) async fn end(&mut self, scope: Scope, grace: Duration) {
        self.signal(scope, Signal::SIGTERM);
        let ended = async {
            while !self.members(scope).is_empty() {
                sleep(POLL_INTERVAL).await;
            }
        };
        let _ = timeout(grace, ended).await;
        self.kill(scope).await;
    }

    /// Sends SIGKILL until no process is left, since a process may fork between the search and its signal.
    pub(super) async fn kill(&mut self, scope: Scope) {
        let killed = async {
            self.signal(scope, Signal::SIGKILL);
            while !self.members(scope).is_empty() {
                self.signal(scope, Signal::SIGKILL);
                sleep(POLL_INTERVAL).await;
            }
        };
        let _ = timeout(KILL_TIMEOUT, killed).await;
        self.wait().await;
    }

    /// Whether the child has ended and left descendants behind.
    pub(super) fn has_orphans(&self) -> bool {
        self.status.is_some() && wait(WaitOptions::NOHANG).is_ok()
    }

    fn members(&mut self, scope: Scope) -> HashSet<Pid> {
        self.reap();
        let mut members = descendants(&self.inherited);
        if scope == Scope::Job {
            let sessions = [Ok(self.session), Ok(self.child)];
            members.retain(|pid| sessions.contains(&getsid(Some(*pid))));
        }
        members.extend(self.status.is_none().then_some(self.child));
        members
    }

    fn reap(&mut self) {
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if pid.as_raw_pid() == self.child.as_raw() {
                self.status = Some(ExitStatus::from_raw(status.as_raw()));
            }
        }
    }
}

/// Lets `command` begin in a new process group. Returns its id if another process leads it.
///
/// A leader cannot begin a session, so Linux's `setsid` would run its program in the background. The leader is thus a
/// process that is killed at once. Its group lasts until it is reaped, and then for as long as it has members.
fn move_to_new_group(command: &mut Command) -> io::Result<Option<Pid>> {
    if !cfg!(target_os = "linux") {
        command.process_group(0);
        return Ok(None);
    }
    let mut leader = this_program()
        .arg("--version")
        .stdout(Stdio::null())
        .process_group(0)
        .spawn()?;
    leader.kill()?;
    let group = leader.id().cast_signed();
    command.process_group(group);
    Ok(Some(Pid::from_raw(group)))
}

/// Returns the living descendants of this process, without the subtrees of `excluded`.
fn descendants(excluded: &HashSet<Pid>) -> HashSet<Pid> {
    let convert = |pid: sysinfo::Pid| Pid::from_raw(pid.as_u32().cast_signed());
    let Ok(mut system) = System::new() else {
        return HashSet::new();
    };
    let details = ProcessRefreshKind::nothing().without_tasks();
    system.refresh_processes_specifics(ProcessesToUpdate::All, true, details);
    let mut children: HashMap<_, Vec<_>> = HashMap::new();
    for process in system.processes().values() {
        let parent = process.parent().map(convert);
        children.entry(parent).or_default().push(process);
    }
    let (mut found, mut parents) = (HashSet::new(), vec![Pid::this()]);
    while let Some(parent) = parents.pop() {
        for process in children.remove(&Some(parent)).unwrap_or_default() {
            let pid = convert(process.pid());
            if !excluded.contains(&pid) {
                parents.push(pid);
                found.extend((process.status() != ProcessStatus::Zombie).then_some(pid));
            }
        }
    }
    found
}
