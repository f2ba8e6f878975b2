//! Child processes of `lock`, `elect` and `shell`.

use std::{
    env, io,
    os::unix::process::{CommandExt as _, ExitStatusExt as _},
    path::PathBuf,
    process::{Command, ExitStatus},
};

use crate::failure::{Exit, Failure};

/// Returns a command that runs this program, also after an upgrade has replaced its file.
pub(super) fn this_program() -> Command {
    let name = env::args_os().next().unwrap_or_default();
    let paths = [
        env::current_exe().ok(),
        Some(PathBuf::from("/proc/self/exe")),
    ];
    let path = paths.into_iter().flatten().find(|path| path.exists());
    let mut command = Command::new(path.unwrap_or_else(|| PathBuf::from(&name)));
    command.arg0(name);
    command
}

/// Makes the exit code of a command that of this process. A signal counts as 128 plus its number, as in a shell.
pub(super) fn result_of(status: io::Result<ExitStatus>) -> Result<(), Failure> {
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
