//! The interactive shell. Each line runs as a process of this program, so Ctrl-C ends only that line.
//!
//! Tests: `integration-tests/tests/client/command/shell.rs`.

mod completion;

use std::{
    env, fs,
    io::{self, IsTerminal as _},
    path::PathBuf,
    process::{Command, Stdio},
};

use clap::Args;
use rustyline::{CompletionType, Config, Editor, error::ReadlineError, history::FileHistory};
use tokio::{
    signal::unix::{SignalKind, signal},
    task::block_in_place,
};

use self::completion::Completion;
use super::supervisor::result_of;
use crate::{
    context::Context,
    failure::{Exit, Failure},
    io::progress,
    options::global::Global,
};

pub(crate) const AFTER_HELP: &str = "\
A line is a command without the word `trandb`, with quotes as in a shell and without variables. The
options of `trandb shell` hold for all lines. Tab completes commands, options and keys. `help` lists
the commands, and `exit` or Ctrl-D ends the shell.

The history is kept in ~/.local/state/trandb/history, or below XDG_STATE_HOME. It leaves out lines
that begin with a space or contain --token.

Lines from a pipe or a file run until the first failure, which gives the exit code.";

const HISTORY_LINES: usize = 1_000;

#[derive(Debug, Args)]
#[group(skip)]
pub(crate) struct Options {
    /// Neither read nor write the file of the history
    #[arg(long)]
    no_history: bool,
}

/// Runs lines until the end of the input. `program` is the definition of the command line.
pub(crate) fn run(
    context: &Context,
    global: &Global,
    program: clap::Command,
    options: &Options,
) -> Result<(), Failure> {
    let shell = Shell { context, global };
    if !io::stdin().is_terminal() {
        return shell.run_script();
    }
    // While a line runs, Ctrl-C reaches this process too.
    let _interrupts = signal(SignalKind::interrupt())
        .map_err(|error| Failure::local("cannot listen to Ctrl-C", &error))?;
    let completion = Completion::new(program, context.client.clone());
    let history = history_file().filter(|_| !options.no_history);
    block_in_place(|| shell.interact(completion, history))
        .map_err(|error| Failure::local("cannot read from the terminal", &io::Error::other(error)))
}

struct Shell<'a> {
    context: &'a Context,
    global: &'a Global,
}

impl Shell<'_> {
    fn run_script(&self) -> Result<(), Failure> {
        for (number, line) in (1..).zip(io::stdin().lines()) {
            let line =
                line.map_err(|error| Failure::local("cannot read standard input", &error))?;
            let line = line.trim_start_matches('\u{feff}');
            if is_exit(line) {
                break;
            }
            self.run_line(line, Stdio::null())
                .map_err(|failure| failure.at_line(number))?;
        }
        Ok(())
    }

    fn interact(
        &self,
        completion: Completion,
        history: Option<PathBuf>,
    ) -> Result<(), ReadlineError> {
        let config = Config::builder()
            .completion_type(CompletionType::List)
            .max_history_size(HISTORY_LINES)?
            .history_ignore_space(true);
        let mut editor = Editor::<_, FileHistory>::with_config(config.build())?;
        editor.set_helper(Some(completion));
        // The shell works without its history, for example with a read-only home folder.
        let history = history.inspect(|file| drop(editor.load_history(file)));
        let endpoints = self.endpoints();
        progress::say(
            format!(
                "TranDB at {endpoints}. Tab completes, `help` lists the commands, Ctrl-D ends.\n"
            )
            .as_bytes(),
        );
        loop {
            let line = match editor.readline("trandb> ") {
                Ok(line) if !is_exit(&line) => line,
                Ok(_) | Err(ReadlineError::Eof) => return Ok(()),
                Err(ReadlineError::Interrupted) => continue,
                Err(error) => return Err(error),
            };
            if !line.contains("--token")
                && editor.add_history_entry(&line)?
                && let Some(file) = &history
            {
                let _ = editor.append_history(file);
            }
            if let Err(failure) = self.run_line(&line, Stdio::inherit()) {
                failure.report(self.global.json);
            }
        }
    }

    fn run_line(&self, line: &str, input: Stdio) -> Result<(), Failure> {
        let words = shlex::split(line)
            .ok_or_else(|| Failure::new(Exit::Refused, "a quote is not closed"))?;
        let words = words.strip_prefix(&["trandb".to_owned()]).unwrap_or(&words);
        if words.is_empty() {
            return Ok(());
        }
        result_of(env::current_exe().and_then(|program| {
            let mut process = Command::new(program);
            self.global
                .credentials
                .pass_on(&self.context.credentials, &mut process);
            process
                .env("TRANDB_ENDPOINT", self.endpoints())
                .arg(format!(
                    "--timeout={}",
                    humantime::format_duration(self.global.timeout)
                ))
                .arg(format!("--retries={}", self.global.retries))
                .args(self.global.json.then_some("--json"))
                .args(words)
                .stdin(input)
                .status()
        }))
    }

    fn endpoints(&self) -> String {
        let endpoints: Vec<_> = self
            .global
            .endpoint
            .iter()
            .map(ToString::to_string)
            .collect();
        endpoints.join(",")
    }
}

fn is_exit(line: &str) -> bool {
    matches!(line.trim(), "exit" | "quit")
}

/// Returns the file of the history, and creates its folder.
fn history_file() -> Option<PathBuf> {
    let state = env::var_os("XDG_STATE_HOME")
        .map(PathBuf::from)
        .filter(|folder| folder.is_absolute());
    let folder = state
        .or_else(|| Some(env::home_dir()?.join(".local/state")))?
        .join("trandb");
    fs::create_dir_all(&folder).ok()?;
    Some(folder.join("history"))
}
