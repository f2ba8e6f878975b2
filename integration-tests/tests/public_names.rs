//! Names that users' programs rely on: flags, variables, routes, JSON fields, error codes, metrics and exit
//! codes.
//!
//! `public_names.txt` is their snapshot, so that a review sees each change.

use std::{collections::BTreeSet, env, fs, path::Path, process::Command};

use serde_json::Value as Json;
use trandb_common::ErrorCode;
use trandb_integration_tests::{
    cluster::ProcessCluster,
    process::ServerProcess,
    raw_http::{Request, send_request},
};
use trandb_processes::profile_dir;

const LIST: &str = "tests/public_names.txt";

/// Subcommands are found in the help of their command.
const COMMANDS: &[&str] = &["trandb-server", "trandb", "trandb-check"];

/// The help of a command, and of all its subcommands.
fn add_command(names: &mut BTreeSet<String>, binary: &Path, command: &[&str]) {
    let output = Command::new(binary)
        .args(&command[1..])
        .arg("--help")
        .output();
    let help = String::from_utf8(output.expect("it runs").stdout).expect("UTF-8");
    let name = command.join(" ");
    let mut section = "";
    for line in help.lines() {
        if !line.starts_with(' ') {
            section = line;
            continue;
        }
        let mut words = line.split_whitespace();
        let first = words.next().unwrap_or_default();
        match section {
            "Exit codes:" if first.parse::<u8>().is_ok() => {
                names.insert(format!("exit code {name} {first}"));
            }
            // Descriptions of longer commands are indented further.
            _ if section.starts_with("Commands")
                && line.starts_with("  ")
                && !line.starts_with("   ")
                && first != "help" =>
            {
                names.insert(format!("command {name} {first}"));
                add_command(names, binary, &[command, &[first]].concat());
            }
            _ if first.starts_with('-') => {
                let flag = line.split_whitespace().find(|word| word.starts_with("--"));
                let flag = flag.unwrap_or(first).trim_end_matches(',');
                let flag = flag.split(['=', '[']).next().unwrap_or(flag);
                names.insert(format!("flag {name} {flag}"));
            }
            _ => {}
        }
    }
    let is_name = |c: char| c.is_ascii_uppercase() || c == '_';
    for variable in help.split(|c| !is_name(c)) {
        if variable.starts_with("TRANDB_") {
            names.insert(format!("variable {variable}"));
        }
    }
}

/// The properties of all objects that a JSON schema describes.
fn add_fields(names: &mut BTreeSet<String>, schema: &Json) {
    if let Some(properties) = schema.get("properties").and_then(Json::as_object) {
        names.extend(properties.keys().map(|field| format!("field {field}")));
    }
    match schema {
        Json::Object(map) => map.values().for_each(|part| add_fields(names, part)),
        Json::Array(parts) => parts.iter().for_each(|part| add_fields(names, part)),
        _ => {}
    }
}

async fn current_names() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for command in COMMANDS {
        add_command(&mut names, &profile_dir().join(command), &[command]);
    }
    names.extend(ErrorCode::ALL.map(|code| format!("error code {}", code.as_str())));
    let cluster = ProcessCluster::start(1).await;
    let openapi = send_request(cluster.address(0), &Request::get("/openapi.json")).await;
    let openapi: Json = serde_json::from_str(&openapi.text()).expect("JSON");
    for (path, methods) in openapi["paths"].as_object().expect("paths") {
        for method in methods.as_object().expect("methods").keys() {
            names.insert(format!("route {} {path}", method.to_uppercase()));
        }
    }
    add_fields(&mut names, &openapi["components"]);
    // The metric of waiting requests appears with the first such request.
    let write = send_request(cluster.address(0), &Request::delete("/keys/k")).await;
    write.assert_status(204);
    let folder = tempfile::tempdir().expect("a folder");
    let directory = folder.path().to_str().expect("UTF-8");
    let on_disk = ServerProcess::start(&["--data-dir", directory]);
    for address in [cluster.address(0), on_disk.address()] {
        let metrics = send_request(address, &Request::get("/metrics")).await;
        let metrics = metrics.text();
        let types = metrics
            .lines()
            .filter_map(|line| line.strip_prefix("# TYPE "));
        names.extend(types.map(|metric| format!("metric {metric}")));
    }
    names
}

#[tokio::test]
async fn public_names_match_their_snapshot() {
    let names = current_names().await;
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(LIST);
    if env::var_os("TRANDB_RECORD").is_some() {
        let lines: Vec<&str> = names.iter().map(String::as_str).collect();
        fs::write(&path, lines.join("\n") + "\n").expect("a writable list");
    }
    let list = fs::read_to_string(&path).expect("the list");
    let recorded: BTreeSet<String> = list.lines().map(str::to_owned).collect();
    let changed: Vec<_> = recorded.symmetric_difference(&names).collect();
    assert!(
        changed.is_empty(),
        "these names are new or gone; TRANDB_RECORD=1 updates {LIST}: {changed:#?}"
    );
}
