//! Checks recorded histories with known verdicts.
//!
//! The histories are outside the repository: next to it, or where `TRANDB_HISTORIES`
//! points. Without them the tests pass with a message, except in CI or with that variable.

use std::{
    fs,
    path::{Path, PathBuf},
};

use trandb_checker::{
    decode,
    history::{Events, Format, Operations},
    linearizability::{Options, check_counted, models::Registers},
    serializability,
};

/// Returns the folder of the histories, or prints a message if there is none.
pub(crate) fn folder() -> Option<PathBuf> {
    let beside = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../shared/histories");
    let folder = std::env::var_os("TRANDB_HISTORIES").map_or_else(beside, PathBuf::from);
    if folder.join("verdicts.tsv").is_file() {
        return Some(folder);
    }
    let absent = format!(
        "no recorded histories in {} (TRANDB_HISTORIES points elsewhere)",
        folder.display()
    );
    let is_set = |name| std::env::var_os(name).is_some();
    assert!(!is_set("CI") && !is_set("TRANDB_HISTORIES"), "{absent}");
    eprintln!("ABSENT, nothing checked: {absent}");
    None
}

/// Translates a model from the table of verdicts into arguments.
fn arguments(model: &str, expected: &str) -> Vec<&'static str> {
    let first = model.split([' ', ';', ',', '(']).next().unwrap_or_default();
    let mut arguments = match first {
        "cas-register" => vec!["--model", "cas-register"],
        "kv-get-put-append" => vec!["--model", "kv"],
        "list-append" => vec!["--model", "list-append"],
        "rw-register" => vec!["--model", "rw-register"],
        "multi-register" => vec!["--model", "multi-register"],
        "mutex" => vec!["--model", "mutex"],
        "set" => vec!["--model", "set"],
        "set-full" => vec!["--model", "set-full"],
        "bank" => vec!["--model", "bank"],
        "counter" => vec!["--model", "counter"],
        "long-fork" => vec!["--model", "long-fork", "--group-size", "3"],
        _ => panic!("unknown model {model}"),
    };
    let is_serializable =
        model.contains("(serializable)") || matches!(expected, "serializable" | "not serializable");
    if is_serializable {
        arguments.extend(["--consistency", "serializable"]);
    }
    // All other registers are written before they are read.
    if model.contains("init {:x 0 :y 0}") {
        arguments.extend(["--initial", "0"]);
    }
    arguments
}

#[test]
fn recorded_verdicts_are_reproduced() {
    let Some(folder) = folder() else {
        return;
    };
    let table = fs::read_to_string(folder.join("verdicts.tsv")).expect("the table");
    let mut disagreements = Vec::new();
    let mut checked = 0;
    for line in table.lines().skip(1) {
        let [file, model, expected] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("not three columns: {line}");
        };
        let legal = matches!(expected, "linearizable" | "serializable" | "valid");
        let output = crate::trandb_check()
            .args(arguments(model, expected))
            .arg("--no-html")
            .arg(folder.join(file))
            .output()
            .expect("the command");
        // One history contains only nemesis events.
        let is_empty = String::from_utf8_lossy(&output.stdout).contains(", 0 operations)");
        let expected = if is_empty { 2 } else { i32::from(!legal) };
        if output.status.code() != Some(expected) {
            disagreements.push(format!("{line}: {output:?}"));
        }
        checked += 1;
    }
    assert!(checked > 100, "{checked} histories");
    assert!(disagreements.is_empty(), "{}", disagreements.join("\n"));
    eprintln!("{checked} recorded histories checked");
}

/// The number of steps is the same on every machine, so an increase means a worse search. Without
/// any one of its rules, the search needs at least 1.8 times as many.
#[test]
fn search_steps_stay_bounded() {
    const STEPS_MAX: u64 = 10_000;
    let Some(folder) = folder() else {
        return;
    };
    let mut steps = 0;
    for number in 0..60 {
        let log = folder.join(format!("porcupine/jepsen/etcd_{number:03}.log"));
        let file = fs::File::open(&log).unwrap_or_else(|e| panic!("{}: {e}", log.display()));
        let events = Events::new(file, Some(Format::Log)).expect("a log");
        let initial = decode::initial_of_registers(Format::Log);
        let decoder = decode::Register {
            initial: initial.clone(),
            cas: true,
            format: Format::Log,
        };
        let operations = decode::operations(&decoder, Operations::new(events)).expect("a history");
        let options = Options {
            explain: false,
            ..Options::default()
        };
        let (_, counts) = check_counted(&Registers { initial }, &operations, &options);
        steps += counts.steps;
    }
    eprintln!("{steps} steps");
    assert!(steps <= STEPS_MAX, "{steps} steps");
}

/// This history has 191 operations on one key, with deletes that have no version. A contradiction
/// between the order of deletes and a read must be found early. The limit is a thousand times the
/// usual duration.
#[test]
fn hot_key_deletes_are_ordered_in_time() {
    let check = |history: &str| {
        let completed = super::completed(history);
        let transactions = decode::transactions(&decode::RwRegister, completed).expect("usable");
        let options = serializability::Options {
            time_limit: Some(std::time::Duration::from_secs(20)),
            ..serializability::Options::default()
        };
        serializability::check_registers(&transactions, &options).expect("usable")
    };
    let history = include_str!("hot_key.jsonl");
    let verdict = check(history);
    assert!(verdict.is_ok(), "{verdict:?}");
    let stale = [
        r#"{"index":382,"time":382,"process":9,"type":"invoke","f":"txn","value":[["r","hot"]]}"#,
        r#"{"index":383,"time":383,"process":9,"type":"ok","f":"txn","value":[["r","hot","3.0:11",[1,918]]]}"#,
    ];
    let verdict = check(&format!(
        "{history}{}
",
        stale.join(
            "
"
        )
    ));
    assert!(verdict.is_illegal(), "{verdict:?}");
}
