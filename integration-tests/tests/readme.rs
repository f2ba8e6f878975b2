//! The commands of the README and of the manual, run as written against fresh servers.

use std::{env, fs, path::Path, process::Command};

use trandb_integration_tests::process::ServerProcess;
use trandb_processes::{free_address, profile_dir};

/// The server's address in the pages.
const ADDRESS: &str = "127.0.0.1:8080";

/// Printed between the outputs of two commands.
const SEPARATOR: &str = "-- next command --";

/// A command and its output.
#[derive(Debug, Default)]
struct Example {
    command: String,
    output: String,
}

/// The commands of all `console` blocks. A line that begins with `> ` continues its command.
fn examples(markdown: &str) -> Vec<Example> {
    let mut examples: Vec<Example> = Vec::new();
    let blocks = markdown.split("```console\n").skip(1);
    for line in blocks.flat_map(|block| block.lines().take_while(|line| *line != "```")) {
        if let Some(command) = line.strip_prefix("$ ") {
            examples.push(Example {
                command: command.to_owned(),
                ..Example::default()
            });
            continue;
        }
        let example = examples.last_mut().expect("a block begins with a command");
        let text = match line.strip_prefix("> ") {
            Some(continued) if example.output.is_empty() => {
                example.command += "\n";
                example.command += continued;
                continue;
            }
            _ => line,
        };
        example.output += text;
        example.output += "\n";
    }
    examples
}

/// Replaces versions and transaction ids, which differ in each run.
fn without_ids(text: &str) -> String {
    let is_id_char = |c: char| c.is_ascii_hexdigit() || c == '-';
    let mut result = String::new();
    let mut rest = text;
    while let Some(start) = rest.find(is_id_char) {
        let (before, word) = rest.split_at(start);
        let end = word.find(|c| !is_id_char(c)).unwrap_or(word.len());
        let is_id = end >= 12 && word[..end].contains(|c: char| c.is_ascii_digit());
        result += before;
        result += if is_id { "ID" } else { &word[..end] };
        rest = &word[end..];
    }
    (result + rest).trim().to_owned()
}

/// Compares two texts. A `…` in `expected` stands for any text, and takes the white space around it.
fn matches(output: &str, expected: &str) -> bool {
    let Some((first, rest)) = expected.split_once('…') else {
        return output == expected;
    };
    output.strip_prefix(first.trim_end()).is_some_and(|output| {
        let mut starts = (0..=output.len()).filter_map(|start| output.get(start..));
        starts.any(|output| matches(output, rest.trim_start()))
    })
}

fn read_page(name: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name)).expect("a page")
}

#[test]
fn readme_commands_print_what_it_says() {
    let examples = examples(&read_page("README.md"));
    assert!(examples.len() > 8, "{examples:?}");
    let (server, folder) = (
        ServerProcess::start(&[]),
        tempfile::tempdir().expect("a folder"),
    );
    check(&examples, &server.address().to_string(), folder.path());
}

#[test]
fn security_commands_print_what_it_says() {
    let page = read_page("docs/operating/security.md");
    let (setup, rest) = page.split_once("\n    trandb-server ").expect("a server");
    let (flags, requests) = rest.split_once('\n').expect("requests");
    let folder = tempfile::tempdir().expect("a folder");
    let run = |markdown: String, address: &str| check(&examples(&markdown), address, folder.path());
    run(
        format!("{setup}```console\n$ declare -p token > variables"),
        "127.0.0.1:1",
    );
    let words: Vec<_> = flags.split(' ').collect();
    let flags: Vec<_> = words
        .chunks(2)
        .map(|pair| format!("{}={}", pair[0], folder.path().join(pair[1]).display()))
        .collect();
    let server = ServerProcess::start(&flags.iter().map(String::as_str).collect::<Vec<_>>());
    run(
        format!("```console\n$ . ./variables\n```\n{requests}"),
        &server.address().to_string(),
    );
}

/// Runs the examples in one shell, and compares their outputs.
fn check(examples: &[Example], address: &str, folder: &Path) {
    let endpoint = format!("http://{address}");
    let commands: Vec<&str> = examples.iter().map(|one| one.command.as_str()).collect();
    let script = commands.join(&format!("\necho; echo '{SEPARATOR}'\n"));
    let path = format!(
        "{}:{}",
        profile_dir().display(),
        env::var("PATH").unwrap_or_default()
    );
    let run = Command::new("bash")
        .args(["-c", &script.replace(ADDRESS, address)])
        .env("PATH", path)
        .env("TRANDB_ENDPOINT", &endpoint)
        .env("TRANDB_LISTEN", address)
        // A watch in the background would keep a pipe open.
        .stderr(std::process::Stdio::null())
        .current_dir(folder)
        .output()
        .expect("bash");
    let printed = String::from_utf8(run.stdout).expect("UTF-8");
    let outputs: Vec<&str> = printed.split(SEPARATOR).collect();
    assert_eq!(outputs.len(), examples.len(), "{printed}");
    for (example, output) in examples.iter().zip(outputs) {
        let command = &example.command;
        let (output, expected) = (without_ids(output), without_ids(&example.output));
        assert!(
            matches(&output, &expected),
            "$ {command}\n{output}\n-- expected --\n{expected}"
        );
    }
}

#[test]
fn newcomer_commands_print_what_it_says() {
    let examples = examples(&read_page("docs/start/coming-from.md"));
    assert!(examples.len() > 20, "{examples:?}");
    let (server, folder) = (
        ServerProcess::start(&[]),
        tempfile::tempdir().expect("a folder"),
    );
    check(&examples, &server.address().to_string(), folder.path());
}

#[test]
fn test_double_commands_print_what_it_says() {
    let examples = examples(&read_page("docs/building/test-double.md"));
    assert!(examples.len() > 3, "{examples:?}");
    let server = ServerProcess::start(&["--testing"]);
    let folder = tempfile::tempdir().expect("a folder");
    check(&examples, &server.address().to_string(), folder.path());
}

#[test]
fn unknown_outcome_commands_print_what_it_says() {
    let examples = examples(&read_page("docs/concepts/unknown-outcomes.md"));
    assert!(examples.len() > 3, "{examples:?}");
    let server = ServerProcess::start(&[]);
    let folder = tempfile::tempdir().expect("a folder");
    check(&examples, &server.address().to_string(), folder.path());
}

#[test]
fn building_commands_print_what_they_say() {
    for page in [
        "keys",
        "ranges",
        "snapshots",
        "sessions",
        "command",
        "modelling",
        "stale-reads",
    ] {
        let examples = examples(&read_page(&format!("docs/building/{page}.md")));
        assert!(examples.len() > 2, "{examples:?}");
        let server = ServerProcess::start(&[]);
        let folder = tempfile::tempdir().expect("a folder");
        check(&examples, &server.address().to_string(), folder.path());
    }
}

/// The tutorial starts and ends its own servers.
#[test]
fn tutorial_commands_print_what_it_says() {
    let ports = [8080, 8081, 8090, 8091, 8100, 8101].map(|port| (port, free_address().to_string()));
    let page = ports
        .iter()
        .fold(read_page("docs/start/tutorial.md"), |page, (port, free)| {
            page.replace(&format!("127.0.0.1:{port}"), free)
        });
    let examples = examples(&page);
    assert!(examples.len() > 30, "{examples:?}");
    let folder = tempfile::tempdir().expect("a folder");
    check(&examples, &ports[0].1, folder.path());
}
