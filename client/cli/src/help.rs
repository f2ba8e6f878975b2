//! The list of commands in `trandb --help`, grouped by task. clap has headings only for options.

use std::fmt::Write as _;

use clap::Command;

/// The headings, each with its commands.
const GROUPS: [(&str, &str); 7] = [
    ("Commands to read", "get get-many list count watch snapshot"),
    ("Commands to write", "put delete add append max ttl txn"),
    ("Commands to coordinate", "lock elect session"),
    (
        "Commands to copy data",
        "backup restore export import mirror claim",
    ),
    (
        "Commands to operate a database",
        "status doctor cluster slow limits token certs",
    ),
    ("Commands to test a database", "bank verify"),
    ("Commands for a terminal", "shell completions"),
];

/// The widest line of a help, in columns.
pub(crate) const WIDTH_MAX: usize = 100;

/// Replaces the list of commands by the groups. It hides the commands, so the result is of no use for completions.
pub(crate) fn with_groups(program: Command) -> Command {
    let style = *program.get_styles().get_header();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        let rows = list_commands(&program, names);
        let _ = write!(template, "\n{style}{heading}:{style:#}\n{rows}");
    }
    program
        .override_usage("trandb [OPTIONS] <COMMAND>\n       trandb help <COMMAND>")
        .help_template(template + "\n{all-args}{after-help}")
        .mut_subcommands(|command| command.hide(true))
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
