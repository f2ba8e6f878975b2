//! Completes the word before the cursor: a command, an option or a key.

use std::time::Duration;

use rustyline::{
    Helper,
    completion::{Completer, Pair},
    highlight::Highlighter,
    hint::Hinter,
    validate::Validator,
};
use tokio::{runtime::Handle, time::timeout};
use trandb_client::{Client, Error};
use trandb_common::limits::LIST_LIMIT_MAX;

use crate::{
    commands::folders::{self, DELIMITERS},
    io::escape,
};

/// The longest time for which Tab blocks the line.
const KEYS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(super) struct Completion {
    program: clap::Command,
    client: Client,
}

impl Completion {
    pub(super) fn new(mut program: clap::Command, client: Client) -> Self {
        program.build();
        Self { program, client }
    }

    /// The words that may follow `earlier`, and begin with `typed`.
    fn candidates(&self, earlier: &[String], typed: &str) -> Vec<String> {
        let command = earlier.iter().fold(&self.program, |command, word| {
            command.find_subcommand(word).unwrap_or(command)
        });
        let mut words: Vec<String> = if typed.starts_with('-') {
            let flags = command.get_arguments().filter_map(clap::Arg::get_long);
            flags.map(|flag| format!("--{flag}")).collect()
        } else if command.has_subcommands() {
            command
                .get_subcommands()
                .map(|it| it.get_name().to_owned())
                .collect()
        } else {
            let listing = async {
                timeout(KEYS_TIMEOUT, self.list_folder(typed))
                    .await
                    .ok()?
                    .ok()
            };
            Handle::current().block_on(listing).unwrap_or_default()
        };
        words.retain(|word| word.starts_with(typed) && word.chars().all(escape::is_visible));
        words
    }

    /// Returns the first keys and folders with `prefix`.
    async fn list_folder(&self, prefix: &str) -> Result<Vec<String>, Error> {
        let list = self
            .client
            .list(prefix)
            .consistent(false)
            .limit(LIST_LIMIT_MAX);
        let page = match timeout(KEYS_TIMEOUT / 2, list.folder_page(&DELIMITERS)).await {
            Ok(Ok(page)) => page,
            // An older server or cluster has no folders.
            _ => list.page().await?,
        };
        let rows = folders::rows(&page, false).into_iter();
        Ok(rows.map(|(name, _)| name.to_owned()).collect())
    }
}

impl Completer for Completion {
    type Candidate = Pair;

    fn complete(
        &self,
        line: &str,
        cursor: usize,
        _: &rustyline::Context<'_>,
    ) -> rustyline::Result<(usize, Vec<Pair>)> {
        let (earlier, start, typed) = split_at_last_word(&line[..cursor]);
        let is_folder = |word: &str| DELIMITERS.iter().any(|end| word.ends_with(end));
        let pair = |word: String| Pair {
            replacement: escape_word(&word) + if is_folder(&word) { "" } else { " " },
            display: word,
        };
        Ok((
            start,
            self.candidates(&earlier, &typed)
                .into_iter()
                .map(pair)
                .collect(),
        ))
    }
}

impl Hinter for Completion {
    type Hint = String;
}

impl Highlighter for Completion {}
impl Validator for Completion {}
impl Helper for Completion {}

/// Returns the complete words of `line`, the position of the word that is being typed, and its text.
fn split_at_last_word(line: &str) -> (Vec<String>, usize, String) {
    // A space inside quotes, or after a backslash, leaves an invalid line before it.
    let mut splits = line
        .rmatch_indices(' ')
        .filter_map(|(at, _)| Some((shlex::split(&line[..at])?, at + 1)));
    let (earlier, start) = splits.next().unwrap_or_default();
    let closed = |quote| shlex::split(&format!("{}{quote}", &line[start..]));
    let typed = ["", "'", "\""]
        .into_iter()
        .find_map(closed)
        .unwrap_or_default();
    (earlier, start, typed.concat())
}

/// Escapes with backslashes, which unlike quotes let the word go on.
fn escape_word(word: &str) -> String {
    let mut escaped = String::new();
    for c in word.chars() {
        escaped.extend(" '\"\\#".contains(c).then_some('\\'));
        escaped.push(c);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn last_word_may_have_an_open_quote() {
        for (line, words, start, typed) in [
            ("", 0, 0, ""),
            ("get ", 1, 4, ""),
            ("put 'a b' c", 2, 10, "c"),
            ("get 'a b", 1, 4, "a b"),
            ("get \"it's ", 1, 4, "it's "),
            ("get a\\ b", 1, 4, "a b"),
        ] {
            let (earlier, at, word) = split_at_last_word(line);
            assert_eq!(
                (earlier.len(), at, word.as_str()),
                (words, start, typed),
                "{line}"
            );
        }
    }

    proptest! {
        #[test]
        fn completed_key_is_read_back_unchanged(key in "[ -~äß日]{1,12}") {
            let line = format!("get {}", escape_word(&key));
            prop_assert_eq!(split_at_last_word(&line), (vec!["get".to_owned()], 4, key));
        }
    }
}
