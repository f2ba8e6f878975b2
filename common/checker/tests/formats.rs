//! The formats that people bring, each with its fixture in `tests/formats`.
//!
//! Each fixture is legal. With one result replaced it must be illegal, so its events were really read.

use std::{fs, path::Path, process::Command};

use serde_json::Value as Json;

/// File, model, detected format, number of operations, a result, and its illegal replacement.
#[rustfmt::skip]
const FIXTURES: [(&str, &str, &str, u64, &str, &str); 18] = [
    ("jepsen-history.edn", "cas-register", "edn", 4, "value 4", "value 3"),
    ("jepsen-history.txt", "cas-register", "text", 4, "read\t4", "read\t3"),
    ("jepsen.log", "cas-register", "text", 4, "read\t4", "read\t3"),
    ("maelstrom-lin-kv.edn", "cas-register", "edn", 6, "[0 4]", "[0 9]"),
    ("maelstrom-console.log", "cas-register", "text", 6, "[0 4]", "[0 9]"),
    ("maelstrom-broadcast.edn", "set-full", "edn", 4, "[1 0]", "[0]"),
    ("maelstrom-txn-list-append.edn", "list-append", "edn", 3, "[1]", "[1 2]"),
    ("porcupine-kv.txt", "kv", "porcupine", 4, "xy", "x"),
    ("porcupine-etcd.log", "cas-register", "log", 4, "read\t3", "read\tnil"),
    ("elle-cli.json", "rw-register", "json", 3, "2]]", "1]]"),
    ("independent.edn", "register", "edn", 3, "[:a 1]", "[:a 2]"),
    ("key-field.edn", "register", "edn", 3, "value 1", "value 2"),
    ("large-numbers.edn", "register", "edn", 2, "211457", "211456"),
    ("large-numbers.jsonl", "register", "jsonl", 2, "211457", "211456"),
    ("comments.edn", "register", "edn", 2, "value 1", "value 7"),
    ("comments.json", "register", "json", 2, ":1}", ":7}"),
    ("comments.jsonl", "register", "jsonl", 2, ":1}", ":7}"),
    ("comments.txt", "register", "text", 2, "read 1", "read 7"),
];

/// Returns the exit code and the report.
fn check(history: &str, model: &str) -> (Option<i32>, Json) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, history).expect("a file");
    let output = Command::new(env!("CARGO_BIN_EXE_trandb-check"))
        .args(["--json", "--no-html", "--model", model])
        .arg(file.path())
        .output()
        .expect("the command");
    let report = serde_json::from_slice(&output.stdout).expect("JSON");
    (output.status.code(), report)
}

#[test]
fn each_fixture_gets_both_verdicts() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/formats");
    assert_eq!(folder.read_dir().expect("a folder").count(), FIXTURES.len());
    for (name, model, format, operations, result, wrong) in FIXTURES {
        let history = fs::read_to_string(folder.join(name)).expect(name);
        let (code, report) = check(&history, model);
        assert_eq!(code, Some(0), "{name}: {report}");
        assert_eq!(report["format"], format, "{name}");
        assert_eq!(report["operations"], operations, "{name}");

        let (before, after) = history.rsplit_once(result).expect(name);
        let (code, report) = check(&[before, wrong, after].concat(), model);
        assert_eq!(code, Some(1), "{name}: {report}");
    }
}
