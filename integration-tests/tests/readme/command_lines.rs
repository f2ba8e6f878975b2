//! The command lines of the manual, parsed but not run. This covers the examples for other hosts.

use std::ffi::OsString;

use clap::error::ErrorKind;
use trandb_config::CommandLine;

use super::{blocks, read_page, root};

/// Values for the shell variables of the pages.
const VARIABLES: [(&str, &str); 5] = [
    ("$name", "n1"),
    ("$n", "1"),
    ("$1", "n1"),
    ("$2", "127.0.0.1:8080"),
    ("$3", "127.0.0.1:8081"),
];

/// Returns the shell lines of a page. `console` blocks are left out, because they all run.
fn shell_lines(page: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for (language, code) in blocks(page) {
        let prompt = match language.as_str() {
            "" | "text" if code.starts_with("$ ") => "$ ",
            "" | "sh" => "",
            _ => continue,
        };
        let code = VARIABLES
            .iter()
            .fold(code, |code, (name, value)| code.replace(name, value));
        lines.extend(
            code.lines()
                .filter_map(|line| line.strip_prefix(prompt))
                .map(str::to_owned),
        );
    }
    lines
}

/// Parses one command. Returns `None` if it runs another program.
fn parse(words: &[&str]) -> Option<Result<(), clap::Error>> {
    let server =
        |words: &[&str]| CommandLine::try_from_args(words.iter().map(OsString::from)).map(drop);
    let from = |word: &str| Some(&words[words.iter().position(|other| *other == word)?..]);
    match words {
        ["trandb" | "/trandb", ..] => {
            Some(trandb_cli::command().try_get_matches_from(words).map(drop))
        }
        ["trandb-server", ..] => Some(server(words)),
        ["docker", "run", ..] => from("trandb").map(server),
        ["kubectl", "exec", ..] => parse(from("/trandb")?),
        ["sudo", rest @ ..] => parse(rest),
        _ => None,
    }
}

#[test]
fn programs_accept_the_command_lines() {
    let files =
        ignore::Walk::new(root().join("docs")).map(|entry| entry.expect("a file").into_path());
    let pages = files
        .filter(|path| path.extension().is_some_and(|extension| extension == "md"))
        .filter(|path| !path.starts_with(root().join("docs/internals")));
    let (mut parsed, mut errors) = (0, Vec::new());
    for page in pages.chain([root().join("README.md")]) {
        for line in shell_lines(&read_page(&page)) {
            let words = shlex::split(&line.replace("; ", " ; ")).expect(&line);
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let is_operator = |word: &&str| word.ends_with([';', '&', '|', '<', '>']);
            for result in words.split(is_operator).filter_map(parse) {
                match result {
                    Err(error) if error.kind() != ErrorKind::DisplayVersion => {
                        errors.push(format!("{}: {line}\n{error}", page.display()));
                    }
                    _ => parsed += 1,
                }
            }
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    assert!(parsed > 50, "only {parsed} command lines found");
}
