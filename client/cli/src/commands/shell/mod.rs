//! The interactive shell. Each line runs as a process of this program, so Ctrl-C ends only that line.
//!
//! Tests: `integration-tests/tests/client/command/shell.rs`.

mod completion;
mod history;
mod syntax;

use std::{
    io::{self, BufRead as _, IsTerminal as _, Read as _},
    mem,
    process::Stdio,
};

use clap::Args;
use rustyline::{CompletionType, Config, Editor, error::ReadlineError, history::FileHistory};
use tokio::{signal::unix::SignalKind, task::block_in_place};

use self::{
    completion::Completion,
    history::HistoryFile,
    syntax::{Line, split_lines},
};
use super::child::{result_of, this_program};
use crate::{
    context::Context,
    failure::{Exit, Failure},
    io::progress,
};

/// The longest line of a script, in bytes. A system passes little more to a process.
const LINE_BYTES_MAX: usize = 1 << 20;

pub(crate) const AFTER_HELP: &str = "\
A line is a command without the word `trandb`, with quotes as in a shell and without variables. A
JSON object or array needs no quotes around it. The options of `trandb shell` hold for all lines. Tab
completes commands, options and keys. `help` lists the commands, and `exit` or Ctrl-D ends the shell.

The history is kept in ~/.local/state/trandb/history, or below XDG_STATE_HOME. It leaves out lines
that begin with a space, are not understood, or contain a token or a URL with a password.

Lines from a pipe or a file run until the first failure, which gives the exit code.";

const HISTORY_LINES: usize = 1_000;

/// The exit of a line that clap has refused.
const NOT_UNDERSTOOD: Exit = Exit::OfCommand(2);
const INTERRUPTED: Exit = Exit::OfCommand(Exit::Interrupted.code());

type LineEditor = Editor<Completion, FileHistory>;

/// The next step after some input.
enum Next {
    Read,
    /// Ctrl-C also cancels the rest of a paste.
    DiscardInput,
    Exit,
}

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
    program: clap::Command,
    options: &Options,
) -> Result<(), Failure> {
    if !io::stdin().is_terminal() {
        return run_script(context);
    }
    // While a line runs, Ctrl-C reaches this process too.
    let _interrupts = crate::io::interrupt::handle(SignalKind::interrupt())?;
    let completion = Completion::new(program, context.client.clone());
    block_in_place(|| interact(context, &completion, options))
        .map_err(|error| Failure::local("cannot read from the terminal", &io::Error::other(error)))
}

fn run_script(context: &Context) -> Result<(), Failure> {
    for number in 1.. {
        let (mut line, locate) = (String::new(), |failure: Failure| failure.at_line(number));
        let read = io::stdin()
            .lock()
            .take(LINE_BYTES_MAX as u64 + 1)
            .read_line(&mut line);
        match read.map_err(|error| Failure::local("cannot read standard input", &error))? {
            0 => break,
            1..=LINE_BYTES_MAX => {}
            _ => {
                let message = format!("a line has at most {LINE_BYTES_MAX} bytes");
                return Err(locate(Failure::new(Exit::Refused, message)));
            }
        }
        let line = line.lines().next().unwrap_or_default();
        for line in split_lines(line.trim_start_matches('\u{feff}')).map_err(locate)? {
            if is_exit(&line) {
                return Ok(());
            }
            run_line(context, &line, Stdio::null()).map_err(locate)?;
        }
    }
    Ok(())
}

fn interact(
    context: &Context,
    completion: &Completion,
    options: &Options,
) -> Result<(), ReadlineError> {
    let config = Config::builder()
        .completion_type(CompletionType::List)
        .max_history_size(HISTORY_LINES)?
        .history_ignore_space(true)
        .build();
    let file = (!options.no_history)
        .then(|| HistoryFile::locate(config.clone()))
        .flatten();
    let mut history = file
        .as_ref()
        .map_or_else(|| FileHistory::with_config(&config), HistoryFile::load);
    let endpoints = context.global.endpoint_list();
    progress::tell(&format!(
        "TranDB at {endpoints}. Tab completes, `help` lists the commands, Ctrl-D ends."
    ));
    loop {
        // Only a new editor forgets the input that was read ahead.
        let mut editor = LineEditor::with_history(config.clone(), history)?;
        editor.set_helper(Some(completion.clone()));
        history = loop {
            match run_input(context, &mut editor, file.as_ref())? {
                Next::Read => {}
                Next::DiscardInput => break mem::take(editor.history_mut()),
                Next::Exit => return Ok(()),
            }
        };
    }
}

/// Reads and runs one line, or all lines of a bracketed paste.
fn run_input(
    context: &Context,
    editor: &mut LineEditor,
    file: Option<&HistoryFile>,
) -> Result<Next, ReadlineError> {
    let input = match editor.readline("trandb> ") {
        Err(ReadlineError::Eof) => return Ok(Next::Exit),
        Err(ReadlineError::Interrupted) => return Ok(Next::DiscardInput),
        input => input?,
    };
    editor.add_history_entry(input.trim_end_matches('\n'))?;
    let report = |failure: &Failure| failure.report(context.json);
    for line in split_lines(&input).inspect_err(report).unwrap_or_default() {
        if is_exit(&line) {
            return Ok(Next::Exit);
        }
        let result = run_line(context, &line, Stdio::inherit()).inspect_err(report);
        let exit = result.err().map(|failure| failure.exit);
        // A refused line may be a password, or an attempt to log in.
        if let Some(file) = file.filter(|_| exit != Some(NOT_UNDERSTOOD)) {
            file.append(line.text);
        }
        if exit == Some(INTERRUPTED) {
            return Ok(Next::DiscardInput);
        }
    }
    Ok(Next::Read)
}

fn run_line(context: &Context, Line { words, .. }: &Line<'_>, input: Stdio) -> Result<(), Failure> {
    let words = words.strip_prefix(&["trandb".to_owned()]).unwrap_or(words);
    if words.is_empty() {
        return Ok(());
    }
    let (global, mut process) = (&context.global, this_program());
    global
        .credentials
        .pass_on(&context.credentials, &mut process);
    let timeout = humantime::format_duration(global.timeout);
    process
        .env("TRANDB_ENDPOINT", global.endpoint_list())
        .envs(global.database.iter().map(|id| ("TRANDB_DATABASE", id)))
        .arg(format!("--timeout={timeout}"))
        .arg(format!("--retries={}", global.retries))
        .args(global.json.then_some("--json"))
        .args(global.unguarded.then_some("--unguarded"))
        .args(words)
        .stdin(input);
    result_of(process.status())
}

fn is_exit(line: &Line<'_>) -> bool {
    line.words == ["exit"] || line.words == ["quit"]
}
