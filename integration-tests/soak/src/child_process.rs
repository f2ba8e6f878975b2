//! Runs a command until it exits, hangs or is interrupted. Its process group is killed as a whole.

use std::{
    io,
    path::Path,
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use trandb_processes::{ChildProcess, read_log, redirect_output};

/// Interval at which the run checks for progress.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Time between SIGTERM and SIGKILL. Processes may need it to remove their containers.
const TERMINATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Result of a child process.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ChildExit {
    Passed,
    /// Exit status.
    Failed(String),
    /// Killed at its time limit.
    Hung,
    /// Killed because the run was interrupted.
    Stopped,
}

/// Runs a command to its end, with stdout and stderr in `log`. Returns its result and output. Calls
/// `waiting` on every poll.
pub(crate) fn run(
    command: &mut Command,
    log: &Path,
    limit: Duration,
    stop: &AtomicBool,
    waiting: &dyn Fn(),
) -> io::Result<(ChildExit, String)> {
    redirect_output(command, log)?;
    let mut group = ChildProcess::spawn_group(command, TERMINATION_TIMEOUT)?;
    let began = Instant::now();
    let end = loop {
        if let Some(status) = group.wait_timeout(POLL_INTERVAL)? {
            break if status.success() {
                ChildExit::Passed
            } else {
                ChildExit::Failed(status.to_string())
            };
        }
        waiting();
        if stop.load(Ordering::Relaxed) {
            break ChildExit::Stopped;
        }
        if began.elapsed() > limit {
            break ChildExit::Hung;
        }
    };
    drop(group);
    Ok((end, read_log(log)?))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn shell(script: &str, limit: Duration) -> (ChildExit, String) {
        let folder = tempfile::tempdir().expect("a folder");
        let log = folder.path().join("log.txt");
        let mut command = Command::new("sh");
        let command = command.args(["-c", script]);
        let ran = run(command, &log, limit, &AtomicBool::new(false), &|| {});
        ran.expect("there is a shell")
    }

    const LONG: Duration = Duration::from_mins(1);

    #[test]
    fn child_exit_is_classified() {
        assert_eq!(shell("echo yes", LONG), (ChildExit::Passed, "yes\n".into()));
        let (end, output) = shell("echo no >&2; exit 3", LONG);
        assert!(matches!(&end, ChildExit::Failed(status) if status.contains('3')));
        assert_eq!(output, "no\n");
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "reads Linux's /proc")]
    fn timeout_kills_the_process_group() {
        let script = "sleep 1000 & echo $!; wait";
        let (end, output) = shell(script, Duration::from_secs(2));
        assert_eq!(end, ChildExit::Hung);
        let started: i32 = output.trim().parse().expect("the number of a process");
        // A zombie counts as exited.
        let status = fs::read_to_string(format!("/proc/{started}/stat")).unwrap_or_default();
        assert!(status.is_empty() || status.contains(") Z "), "{status}");
    }
}
