//! The list of commands in `trandb --help`, grouped by task, and the hints for words that are no commands. clap has
//! headings only for options.
//!
//! Tests: `args.rs` and `tests/it/usage.rs`.

use std::fmt::Write as _;

use clap::{
    Command, Error,
    error::{ContextKind, ContextValue, ErrorKind},
};

/// The tasks, each with its commands.
const GROUPS: [(&str, &str); 7] = [
    ("to read", "get get-many list count watch snapshot"),
    ("to write", "put delete add append max ttl txn"),
    ("to coordinate", "lock elect session"),
    ("to copy data", "backup restore export import mirror claim"),
    (
        "to operate a database",
        "status doctor cluster slow limits token certs",
    ),
    ("to test a database", "bank verify"),
    ("for a terminal", "shell completions"),
];

/// Commands of Redis and etcd, in any case, each with the command line that takes their place.
pub(crate) const EQUIVALENTS: [(&str, &str); 13] = [
    ("get exists", "get KEY"),
    ("mget", "get-many KEY1 KEY2"),
    (
        "set setex setnx put",
        "put [--ttl 60s] [--if-absent] KEY VALUE",
    ),
    ("mset multi", "txn"),
    ("del unlink", "delete KEY"),
    ("expire pexpire", "ttl KEY 60s"),
    ("ttl pttl", "ttl KEY"),
    ("persist", "ttl KEY --remove"),
    ("incr incrby", "add KEY AMOUNT"),
    ("decr decrby", "add KEY -AMOUNT"),
    ("keys scan", "list PREFIX_WITHOUT_WILDCARDS"),
    ("dbsize", "count"),
    ("lease", "session open --ttl 60s"),
];

const AFTER_SHORT_HELP: &str = "\
`trandb help put` explains the command `put`. `trandb --help` describes all
commands, the options for tokens and TLS, and the exit codes.";

/// The widest line of a help, in columns.
pub(crate) const WIDTH_MAX: usize = 100;

/// Replaces the list of commands by the groups. `-h` only names the commands, so that it fits on one screen.
///
/// The commands are hidden, so the result is of no use for completions.
pub(crate) fn with_groups(program: Command) -> Command {
    let style = *program.get_styles().get_header();
    let (mut short, mut long) = (format!("{style}Commands:{style:#}"), Vec::new());
    for (task, names) in GROUPS {
        let _ = write!(short, "\n  {task:22} {}", names.replace(' ', ", "));
        let rows = list_commands(&program, names);
        long.push(format!(
            "{style}Commands {task}:{style:#}\n{}",
            rows.trim_end()
        ));
    }
    program
        .override_usage("trandb [OPTIONS] <COMMAND>\n       trandb help <COMMAND>")
        .help_template("{about}\n\n{usage-heading} {usage}\n\n{before-help}{all-args}{after-help}")
        .before_help(short)
        .before_long_help(long.join("\n\n"))
        .after_help(AFTER_SHORT_HELP)
        .mut_args(|option| {
            let is_credential = option.get_help_heading() == Some("Credentials");
            option.hide_short_help(is_credential)
        })
        .mut_subcommands(|command| command.hide(true))
}

/// Replaces clap's guess by the equivalent, if the unknown command in `error` is one of Redis or etcd.
pub(crate) fn with_equivalent(mut error: Error, program: Command) -> Error {
    // The error does not tell `trandb del` from `trandb session del`. Only the former passes this parser.
    if error.kind() == ErrorKind::InvalidSubcommand
        && let Ok(matches) = program.allow_external_subcommands(true).try_get_matches()
        && let Some(word) = matches.subcommand_name()
        && let Some((_, line)) = EQUIVALENTS
            .iter()
            .find(|(words, _)| words.split(' ').any(|it| it.eq_ignore_ascii_case(word)))
    {
        let tip = format!("use `trandb {line}`").into();
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip]));
    }
    error
}

/// Formats the commands with these `names` as clap does.
fn list_commands(program: &Command, names: &'static str) -> String {
    let rows = names.split(' ').filter_map(|name| {
        let about = program.find_subcommand(name)?.get_about()?;
        Some(Command::new(name).about(about.clone()))
    });
    let mut group = Command::new("")
        .subcommands(rows)
        .disable_help_subcommand(true)
        .max_term_width(WIDTH_MAX)
        .help_template("{subcommands}");
    group.render_help().ansi().to_string()
}
