//! Refuses options that would have no effect, where the rules of clap cannot say so.
//!
//! Tests: `tests/it/usage.rs`.

use clap::{Arg, ArgMatches, Command, Error, error::ErrorKind, parser::ValueSource};

/// Checks the `matches` of `command` and of its subcommands. Variables are not checked: they serve many commands.
pub(crate) fn refuse(command: &Command, matches: &ArgMatches) -> Result<(), Error> {
    let is_given = |argument: &&Arg| {
        matches.value_source(argument.get_id().as_str()) == Some(ValueSource::CommandLine)
    };
    for argument in command.get_arguments().filter(is_given) {
        if let Some(circumstance) = why_ineffective(argument, matches) {
            let name = argument.get_long().map_or_else(
                || argument.get_id().as_str().to_uppercase(),
                |long| format!("--{long}"),
            );
            let message = format!("'{name}' has no effect {circumstance}");
            return Err(Error::raw(ErrorKind::ArgumentConflict, message));
        }
    }
    let inner = matches
        .subcommand()
        .and_then(|(name, matches)| Some((command.find_subcommand(name)?, matches)));
    inner.map_or(Ok(()), |(command, matches)| refuse(command, matches))
}

/// clap compares a global option only with the options on its own side of a subcommand.
fn why_ineffective(argument: &Arg, matches: &ArgMatches) -> Option<String> {
    match (argument.get_id().as_str(), matches.subcommand_name()) {
        ("raw", _) if matches.get_flag("json") => Some("with '--json'".to_owned()),
        ("client_key", _) if !matches.contains_id("client_cert") => {
            Some("without '--client-cert'".to_owned())
        }
        (_, Some(subcommand)) if !argument.is_global_set() => {
            Some(format!("before '{subcommand}'"))
        }
        _ => None,
    }
}
