//! Histories and verdicts that other projects published.

use std::io::Read;

use flate2::read::GzDecoder;
use serde_json::Value as Json;
use trandb_checker::Verdict;
use trandb_checker::history::{OperationId, Outcome, Value};
use trandb_checker::serializability::{
    Consistency, Options, RegisterOp, Transaction, check_registers,
};

/// Reads committed transactions without times. Returns `None` without recorded histories.
fn sessions(file: &str) -> Option<Vec<Transaction<RegisterOp>>> {
    let path = crate::recorded::folder()?.join(file);
    let compressed =
        std::fs::File::open(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    let mut text = String::new();
    GzDecoder::new(compressed)
        .read_to_string(&mut text)
        .expect("gzipped text");
    Some(text.lines().enumerate().map(transaction).collect())
}

fn transaction((place, line): (usize, &str)) -> Transaction<RegisterOp> {
    let line: Json = serde_json::from_str(line).expect("a JSON object a line");
    let number = |json: &Json| json.as_i64().expect("a number");
    let ops = line["ops"].as_array().expect("operations").iter();
    let ops = ops.map(|op| {
        let key = Value::Int(number(&op[1]));
        let value = op[2].as_i64().map_or(Value::Nil, Value::Int);
        match op[0].as_str() {
            Some("w") => RegisterOp::Write {
                key,
                value,
                version: None,
            },
            _ => RegisterOp::Read {
                key,
                value: Some(value),
                version: None,
            },
        }
    });
    Transaction {
        id: OperationId(place),
        process: number(&line["session"]),
        interval: None,
        outcome: Outcome::Ok,
        ops: ops.collect(),
    }
}

/// Returns the anomalies under a consistency level.
fn anomalies(history: &[Transaction<RegisterOp>], consistency: Consistency) -> Vec<String> {
    let verdict = check_registers(history, &Options::new(consistency)).expect("usable");
    match verdict {
        Verdict::Ok => Vec::new(),
        Verdict::Illegal(evidence) => {
            for one in &evidence {
                println!("{one}");
            }
            evidence.into_iter().map(|one| one.anomaly).collect()
        }
        Verdict::Unknown(reason) => panic!("not decided: {reason}"),
    }
}

fn verdicts(file: &str) -> Option<[Vec<String>; 2]> {
    let history = sessions(file)?;
    Some(
        [
            Consistency::Serializable,
            Consistency::StrongSessionSerializable,
        ]
        .map(|consistency| {
            let found = anomalies(&history, consistency);
            println!("{file} {consistency:?}: {found:?}");
            found
        }),
    )
}

#[test]
fn yugabyte_g2_is_not_serializable() {
    if let Some([serializable, session]) = verdicts("cobra/yuga-G2-a.jsonl.gz") {
        assert!(!serializable.is_empty() && !session.is_empty());
    }
}

#[test]
fn cockroach_read_an_unwritten_value() {
    if let Some([serializable, session]) = verdicts("cobra/cock-blog.jsonl.gz") {
        assert_eq!(serializable[0], "garbage-read");
        assert_eq!(session[0], "garbage-read");
    }
}

#[test]
fn read_modify_writes_are_serializable() {
    if let Some([serializable, _]) = verdicts("cobra/chengRM-10000.jsonl.gz") {
        assert!(serializable.is_empty());
    }
}

#[test]
fn twitter_is_serializable() {
    if let Some([serializable, _]) = verdicts("cobra/twitter-10000.jsonl.gz") {
        assert!(serializable.is_empty());
    }
}

#[test]
fn galera_lost_an_update() {
    if let Some([serializable, session]) = verdicts("polysi/galera.jsonl.gz") {
        assert_eq!(serializable, ["lost-update"]);
        assert_eq!(session, ["lost-update"]);
    }
}

#[test]
fn snapshot_isolated_history_is_not_serializable() {
    let file = "polysi/20_100_15_1000_0.5_uniform.jsonl.gz";
    if let Some([serializable, session]) = verdicts(file) {
        assert!(!serializable.is_empty() && !session.is_empty());
    }
}
