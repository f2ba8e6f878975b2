//! The commands of the README and of the manual, run as written against fresh servers.

mod command_lines;
mod scripts;
mod snippets;

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use trandb_integration_tests::process::ServerProcess;
use trandb_processes::{command_without_trandb_variables, free_address, free_port, profile_dir};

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
    let (middle, last) = rest.rsplit_once('…').unwrap_or(("", rest));
    let start = output.strip_prefix(first.trim_end());
    let skip = |output| {
        let mut parts = middle.split('…').map(str::trim);
        parts.try_fold(output, |rest: &str, part| Some(rest.split_once(part)?.1))
    };
    let end = start.and_then(skip);
    end.is_some_and(|end| end.ends_with(last.trim_start()))
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read_page(name: impl AsRef<Path>) -> String {
    fs::read_to_string(root().join(name)).expect("a page")
}

/// Returns the language and the code of each block, with continued lines joined. An indented block
/// has an empty language.
fn blocks(markdown: &str) -> Vec<(String, String)> {
    let mut blocks = Vec::new();
    for (index, part) in markdown.replace("\\\n", "").split("```").enumerate() {
        if index % 2 == 1 {
            let (language, code) = part.split_once('\n').expect("a fenced block");
            blocks.push((language.to_owned(), code.to_owned()));
            continue;
        }
        for code in part.split("\n\n").filter(|text| text.starts_with("    ")) {
            let lines: Vec<_> = code.lines().map(str::trim_start).collect();
            blocks.push((String::new(), lines.join("\n")));
        }
    }
    blocks
}

/// The examples of the README with a single server, and those with a cluster.
fn readme_parts() -> [String; 2] {
    let page = read_page("README.md");
    let (single, cluster) = page.split_once("## Kill the leader").expect("a heading");
    [single, cluster].map(str::to_owned)
}

#[test]
fn readme_commands_print_what_it_says() {
    let [single, _] = readme_parts();
    let first_read = single
        .lines()
        .position(|line| line.starts_with("$ curl http"));
    assert!(first_read.is_some_and(|index| index < 29));
    let examples = examples(&single);
    assert!(examples.len() > 4, "{examples:?}");
    let (server, folder) = (
        ServerProcess::start(&[]),
        tempfile::tempdir().expect("a folder"),
    );
    check(&examples, &server.address().to_string(), folder.path());
}

#[test]
#[ignore = "slow: just check"]
fn readme_cluster_loses_its_leader_and_passes() {
    let [_, cluster] = readme_parts();
    let mut examples = examples(&with_free_node_ports(&cluster));
    let verify = examples
        .iter_mut()
        .find(|it| it.command.contains("trandb verify"));
    let verify = verify.expect("an example");
    // The counts are those of one run. A loaded machine needs a lower rate to reach a verdict.
    let texts: Vec<&str> = verify.output.split(|c: char| c.is_ascii_digit()).collect();
    verify.output = texts.join("…").replace("…,…", "…");
    verify.command += " --rate 200 && trandb cluster status | grep -c SILENT";
    verify.output += "\n1";
    let folder = tempfile::tempdir().expect("a folder");
    check(&examples, "127.0.0.1:1", folder.path());
}

/// Gives other hundreds to the ports of three nodes, which the pages compute: 8110 and 8111 up to 8130 and 8131.
fn with_free_node_ports(page: &str) -> String {
    let mut free = BTreeSet::new();
    let hundreds = loop {
        let port = free_port();
        free.insert(port);
        let is_free = |rest| free.contains(&(port / 100 * 100 + rest));
        if [10, 11, 20, 21, 30, 31].into_iter().all(is_free) {
            break port / 100;
        }
    };
    page.replace("127.0.0.1:81", &format!("127.0.0.1:{hundreds}"))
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

/// Returns a shell in which the programs use `address` by default.
fn bash(script: &str, address: &str, folder: &Path) -> Command {
    let path = format!(
        "{}:{}",
        profile_dir().display(),
        env::var("PATH").unwrap_or_default()
    );
    let mut command = command_without_trandb_variables(Path::new("bash"));
    command
        .args(["-c", script])
        .env("PATH", path)
        .env("TRANDB_ENDPOINT", format!("http://{address}"))
        .env("TRANDB_LISTEN", address)
        .current_dir(folder);
    command
}

/// Runs the examples in one shell, and compares their outputs.
fn check(examples: &[Example], address: &str, folder: &Path) {
    let commands: Vec<&str> = examples.iter().map(|one| one.command.as_str()).collect();
    let script = commands.join(&format!("\necho; echo '{SEPARATOR}'\n"));
    let run = bash(&script.replace(ADDRESS, address), address, folder)
        // A watch in the background would keep a pipe open.
        .stderr(std::process::Stdio::null())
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
        let examples = examples(&read_page(format!("docs/building/{page}.md")));
        assert!(examples.len() > 2, "{examples:?}");
        let server = ServerProcess::start(&[]);
        let folder = tempfile::tempdir().expect("a folder");
        check(&examples, &server.address().to_string(), folder.path());
    }
}

/// Only the first line is compared: on a loaded machine, a short run may reach no verdict.
#[test]
#[ignore = "slow: just check"]
fn verify_command_announces_what_it_says() {
    let mut examples = examples(&read_page("docs/operating/verify.md"));
    let first = examples.first_mut().expect("an example");
    first.command += " 2>&1";
    first.output = format!("{}…", first.output.lines().next().expect("a line"));
    let server = ServerProcess::start(&[]);
    let folder = tempfile::tempdir().expect("a folder");
    check(&examples, &server.address().to_string(), folder.path());
}

/// The tutorial starts and ends its own servers.
#[test]
#[ignore = "slow: just check"]
fn tutorial_commands_print_what_it_says() {
    let page = with_free_node_ports(&read_page("docs/start/tutorial.md"));
    let examples = examples(&page);
    assert!(examples.len() > 25, "{examples:?}");
    let folder = tempfile::tempdir().expect("a folder");
    check(&examples, &free_address().to_string(), folder.path());
}
