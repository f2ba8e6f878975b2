//! The exit code of `trandb-check` for each model, outcome, format and option.

use std::{io::Write as _, process::Stdio};

use serde_json::{Value as Json, json};

const LEGAL: i32 = 0;
const ILLEGAL: i32 = 1;
const UNDECIDED: i32 = 2;

/// Returns the exit code for a history in `jsonl`. Spaces separate the arguments.
fn check(arguments: &str, events: &[Json]) -> i32 {
    let lines: Vec<_> = events.iter().map(Json::to_string).collect();
    check_text(arguments, &lines.join("\n"))
}

fn check_text(arguments: &str, history: &str) -> i32 {
    let (code, report) = run(arguments, history);
    let verdicts = [
        ("legal", LEGAL),
        ("illegal", ILLEGAL),
        ("unknown", UNDECIDED),
    ];
    let verdict = report["verdict"].as_str().expect("a verdict");
    assert!(
        verdicts.contains(&(verdict, code)),
        "{code}: {report}\n{history}"
    );
    code
}

/// Returns the exit code and the report.
fn run(arguments: &str, history: &str) -> (i32, Json) {
    let mut child = crate::trandb_check()
        .arg("--json")
        .arg("--model")
        .args(arguments.split(' '))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the command");
    let mut input = child.stdin.take().expect("a pipe");
    input
        .write_all(history.as_bytes())
        .expect("a short history");
    drop(input);
    let output = child.wait_with_output().expect("an end");
    let report: Json = serde_json::from_slice(&output.stdout).expect("JSON");
    let code = output.status.code().expect("no signal");
    (code, report)
}

/// Returns the call and the return of an operation.
fn operation(process: u8, f: &str, argument: &Json, outcome: &str, result: &Json) -> Vec<Json> {
    let event = |kind, value| json!({"process": process, "type": kind, "f": f, "value": value});
    vec![event("invoke", argument), event(outcome, result)]
}

fn write(process: u8, f: &str, argument: &Json) -> Vec<Json> {
    operation(process, f, argument, "ok", argument)
}

fn read(process: u8, f: &str, result: &Json) -> Vec<Json> {
    let argument = match result.as_array() {
        Some(reads) if f == "txn" => reads
            .iter()
            .map(|read| json!(["r", read[1], null]))
            .collect(),
        _ => Json::Null,
    };
    operation(process, f, &argument, "ok", result)
}

fn of_key(key: &str, mut events: Vec<Json>) -> Vec<Json> {
    for event in &mut events {
        event["key"] = key.into();
    }
    events
}

/// A model; a write that has happened; a second write; the function of a read, and its results with and without
/// the second write.
type Case = (
    &'static str,
    (&'static str, Json),
    (&'static str, Json),
    &'static str,
    [Json; 2],
);

#[rustfmt::skip]
fn cases() -> Vec<Case> {
    let set = |value| ("txn", json!([["w", "x", value]]));
    let append = |element| ("txn", json!([["append", "x", element]]));
    let found = |value| json!([["r", "x", value]]);
    vec![
        ("register", ("write", json!(1)), ("write", json!(2)), "read", [json!(2), json!(1)]),
        ("cas-register", ("write", json!(1)), ("cas", json!([1, 2])), "read", [json!(2), json!(1)]),
        ("kv", ("put", json!("a")), ("put", json!("b")), "get", [json!("b"), json!("a")]),
        ("kv", ("put", json!("a")), ("append", json!("b")), "get", [json!("ab"), json!("a")]),
        ("kv", ("put", json!("a")), ("delete", Json::Null), "get", [Json::Null, json!("a")]),
        ("multi-register", set(1), set(2), "txn", [found(json!(2)), found(json!(1))]),
        ("set", ("add", json!(1)), ("add", json!(2)), "read", [json!([1, 2]), json!([1])]),
        ("set", ("add", json!(1)), ("remove", json!(1)), "read", [json!([]), json!([1])]),
        ("list-append", append(1), append(2), "txn", [found(json!([1, 2])), found(json!([1]))]),
        ("rw-register", set(1), set(2), "txn", [found(json!(2)), found(json!(1))]),
        ("counter", ("add", json!(1)), ("add", json!(2)), "read", [json!(3), json!(1)]),
        ("counter", ("add", json!(1)), ("add", json!(-2)), "read", [json!(-1), json!(1)]),
        ("set-full", ("add", json!(1)), ("add", json!(2)), "read", [json!([1, 2]), json!([1])]),
        ("set-full", ("add", json!(1)), ("broadcast", json!(2)), "read", [json!([1, 2]), json!([1])]),
    ]
}

/// A write has happened after `ok`, and has not after `fail`. After `info`, or without a return, both are legal.
#[test]
fn outcome_of_a_write_decides_the_legal_reads() {
    for (model, first, second, reading, results) in cases() {
        let mut forms = vec![model.to_owned()];
        if !["list-append", "rw-register", "counter", "set-full"].contains(&model) {
            forms.push(format!("{model} --stream"));
        }
        for (outcome, events, verdicts) in [
            ("ok", 2, [LEGAL, ILLEGAL]),
            ("fail", 2, [ILLEGAL, LEGAL]),
            ("info", 2, [LEGAL, LEGAL]),
            ("none", 1, [LEGAL, LEGAL]),
        ] {
            for (result, expected) in results.iter().zip(verdicts) {
                let mut history = write(0, first.0, &first.1);
                history.extend_from_slice(
                    &operation(1, second.0, &second.1, outcome, &second.1)[..events],
                );
                history.extend(read(2, reading, result));
                if model == "kv" {
                    history = of_key("k", history);
                }
                for form in &forms {
                    assert_eq!(check(form, &history), expected, "{form}: {history:?}");
                }
            }
        }
    }
}

/// An unknown write may take effect long after its `info`, but is never undone.
#[test]
fn unknown_write_happens_at_any_later_time() {
    let unknown = operation(1, "write", &json!(2), "info", &json!(2));
    for (found, expected) in [([1, 2], LEGAL), ([2, 1], ILLEGAL)] {
        let [early, late] = found.map(|value| read(2, "read", &json!(value)));
        let history = [write(0, "write", &json!(1)), unknown.clone(), early, late].concat();
        assert_eq!(check("register", &history), expected);
        assert_eq!(check("register --stream", &history), expected);
    }
}

#[test]
fn one_illegal_object_decides_and_one_undecided_is_not_legal() {
    let total = |amount| read(0, "read", &json!({ "ada": amount }));
    let objects = [
        (LEGAL, [total(1), total(1)].concat()),
        (UNDECIDED, write(0, "transfer", &json!({"amount": 1}))),
        (ILLEGAL, [total(2), total(1), total(2)].concat()),
    ];
    for (rank, (first, one)) in objects.iter().enumerate() {
        for (other_rank, (second, other)) in objects.iter().enumerate() {
            let history = [of_key("a", one.clone()), of_key("b", other.clone())].concat();
            let expected = if rank > other_rank { first } else { second };
            assert_eq!(check("bank", &history), *expected, "{first} and {second}");
        }
    }
}

/// Concurrent appends, and a read that no order explains. The search takes many steps.
fn hard_key(key: &str) -> Vec<Json> {
    let appends: Vec<_> = (0..12)
        .map(|process| write(process, "append", &json!(process.to_string())))
        .collect();
    let events = [0, 1]
        .into_iter()
        .flat_map(|index| appends.iter().map(move |append| append[index].clone()));
    of_key(key, events.chain(read(0, "get", &json!("none"))).collect())
}

#[test]
fn limit_at_one_key_is_not_legal() {
    let easy_key = |found| {
        of_key(
            "b",
            [write(0, "put", &json!(1)), read(0, "get", &json!(found))].concat(),
        )
    };
    for limit in ["kv --time-limit 0", "kv --memory-limit 100KB"] {
        for hard in ["a", "c"] {
            assert_eq!(
                check(limit, &[hard_key(hard), easy_key(1)].concat()),
                UNDECIDED,
                "{limit}"
            );
            assert_eq!(
                check(limit, &[hard_key(hard), easy_key(2)].concat()),
                ILLEGAL,
                "{limit}"
            );
        }
    }
    assert_eq!(check("kv --stream --time-limit 0", &easy_key(2)), UNDECIDED);
}

#[test]
fn limit_in_the_search_for_an_order_of_writes_is_not_legal() {
    let set = |process| {
        write(
            process,
            "txn",
            &json!([["w", "x", process], ["w", "y", process]]),
        )
    };
    let torn = read(3, "txn", &json!([["r", "x", 1], ["r", "y", 2]]));
    let history = [set(1), set(2), torn].concat();
    let arguments = "rw-register --consistency serializable";
    assert_eq!(check(arguments, &history), ILLEGAL);
    assert_eq!(
        check(&format!("{arguments} --memory-limit 1"), &history),
        UNDECIDED
    );
}

#[test]
fn consistency_decides_which_stale_reads_are_legal() {
    for (model, written) in [("list-append", "append"), ("rw-register", "w")] {
        for (option, verdicts) in [
            ("", [ILLEGAL, ILLEGAL]),
            (" --consistency strict-serializable", [ILLEGAL, ILLEGAL]),
            (
                " --consistency strong-session-serializable",
                [ILLEGAL, LEGAL],
            ),
            (" --consistency serializable", [LEGAL, LEGAL]),
        ] {
            for (reader, expected) in (0..).zip(verdicts) {
                let stale = read(reader, "txn", &json!([["r", "x", null]]));
                let history = [write(0, "txn", &json!([[written, "x", 1]])), stale].concat();
                assert_eq!(
                    check(&format!("{model}{option}"), &history),
                    expected,
                    "{model}{option}"
                );
            }
        }
    }
}

#[test]
fn options_of_the_bank_apply() {
    let history = read(0, "read", &json!({"ada": 11, "bob": -1}));
    for (arguments, expected) in [
        ("bank", ILLEGAL),
        ("bank --total 10", ILLEGAL),
        ("bank --allow-negative-balances", LEGAL),
        ("bank --allow-negative-balances --total 10", LEGAL),
        ("bank --allow-negative-balances --total 11", ILLEGAL),
        ("bank --allow-negative-balances --total 9", ILLEGAL),
    ] {
        assert_eq!(check(arguments, &history), expected, "{arguments}");
    }
}

#[test]
fn fork_in_any_group_is_found() {
    let found = |[x, y]: [&str; 2], values: [Option<u8>; 2]| {
        read(0, "txn", &json!([["r", x, values[0]], ["r", y, values[1]]]))
    };
    let groups = [["a", "b"], ["c", "d"]];
    for forked in [None, Some(groups[0]), Some(groups[1])] {
        let reads = groups.into_iter().flat_map(|[x, y]| {
            let other = if forked == Some([x, y]) {
                None
            } else {
                Some(1)
            };
            [
                found([x, y], [Some(1), None]),
                found([y, x], [Some(1), other]),
            ]
            .concat()
        });
        let expected = forked.map_or(LEGAL, |_| ILLEGAL);
        assert_eq!(
            check("long-fork --group-size 2", &reads.collect::<Vec<_>>()),
            expected
        );
    }
}

#[test]
fn loss_in_any_set_is_found() {
    for (kept, expected) in [
        ([true, true], LEGAL),
        ([false, true], ILLEGAL),
        ([true, false], ILLEGAL),
    ] {
        let events = (0..).zip(kept).flat_map(|(key, is_kept): (u8, bool)| {
            let found = json!([key, Vec::from_iter(is_kept.then_some(7))]);
            [
                write(0, "add", &json!([key, 7])),
                operation(0, "read", &json!([key, null]), "ok", &found),
            ]
            .concat()
        });
        assert_eq!(check("set-full", &events.collect::<Vec<_>>()), expected);
    }
}

/// Only a later read that lacks an element shows its loss, whichever of two reads returns first.
#[test]
fn last_read_is_the_one_called_last() {
    let (slow, later) = (read(1, "read", &json!([])), read(2, "read", &json!([1])));
    let history = |slow: &[Json], later: &[Json]| {
        [&slow[..1], &write(0, "add", &json!(1)), later, &slow[1..]].concat()
    };
    assert_eq!(check("set-full", &history(&slow, &later)), LEGAL);
    assert_eq!(check("set-full", &history(&later, &slow)), ILLEGAL);
}

#[test]
fn format_decides_about_nil_reads_failed_cas_and_versions() {
    let as_array = |arguments, history: &[Json]| check_text(arguments, &json!(history).to_string());
    let register = [write(0, "write", &json!(1)), read(0, "read", &Json::Null)].concat();
    let set = write(0, "txn", &json!([["w", "x", 1]]));
    let registers = [set, read(0, "txn", &json!([["r", "x", null]]))].concat();
    for (model, history) in [("register", register), ("multi-register", registers)] {
        let [nil, zero] = ["nil", "0"].map(|initial| format!("{model} --initial {initial}"));
        assert_eq!(
            [check(model, &history), check(&zero, &history)],
            [ILLEGAL, LEGAL]
        );
        let array = json!(history).to_string();
        assert_eq!(
            [check_text(model, &array), check_text(&nil, &array)],
            [LEGAL, ILLEGAL]
        );
    }

    let failed = operation(0, "cas", &json!([1, 2]), "fail", &json!([1, 2]));
    let history = [write(0, "write", &json!(1)), failed].concat();
    assert_eq!(
        [
            check("cas-register", &history),
            as_array("cas-register", &history)
        ],
        [LEGAL; 2]
    );
    let log = [
        ":invoke :write 1",
        ":ok :write 1",
        ":invoke :cas [1 2]",
        ":fail :cas [1 2]",
    ];
    let log = log
        .map(|event| format!("INFO  jepsen.util - 0 {event}\n"))
        .concat();
    assert_eq!(check_text("cas-register", &log), ILLEGAL);

    for (second, expected) in [
        ([1, 6], LEGAL),
        ([2, 1], LEGAL),
        ([1, 5], ILLEGAL),
        ([0, 9], ILLEGAL),
    ] {
        let mut history = of_key(
            "k",
            [write(0, "put", &json!(1)), write(0, "put", &json!(2))].concat(),
        );
        (history[1]["version"], history[3]["version"]) = (json!([1, 5]), json!(second));
        assert_eq!(check("kv", &history), expected, "{second:?}");
    }
}

#[test]
fn initial_value_applies_to_keys() {
    let history = of_key("k", read(0, "get", &json!(0)));
    assert_eq!(
        [check("kv", &history), check("kv --initial 0", &history)],
        [ILLEGAL, LEGAL]
    );
}

#[test]
fn unusable_history_has_no_verdict_even_after_an_anomaly() {
    let stale = [write(0, "write", &json!(1)), read(0, "read", &json!(2))].concat();
    let twice = write(0, "txn", &json!([["append", "x", 1]]));
    let unknown_function = write(0, "pop", &json!(1));
    for (arguments, history) in [
        ("register", [&stale[..], &unknown_function].concat()),
        (
            "register --stream",
            [&stale[..], &unknown_function].concat(),
        ),
        ("register --format edn", stale),
        ("list-append", [&twice[..], &twice].concat()),
        (
            "long-fork --group-size 2",
            read(0, "txn", &json!([["r", "x", 1]])),
        ),
    ] {
        let lines: Vec<_> = history.iter().map(Json::to_string).collect();
        let (code, report) = run(arguments, &lines.join("\n"));
        assert_eq!(
            (code, report["verdict"].as_str()),
            (UNDECIDED, Some("unusable")),
            "{arguments}"
        );
    }
}

#[test]
fn versions_order_the_writes_of_registers() {
    for (second, expected) in [(json!([2, 1]), LEGAL), (json!([1, 4]), ILLEGAL)] {
        let set = |value, version| {
            let [call, ret] = [
                json!([["w", "x", value]]),
                json!([["w", "x", value, version]]),
            ];
            operation(0, "txn", &call, "ok", &ret)
        };
        assert_eq!(
            check(
                "rw-register",
                &[set(1, json!([1, 5])), set(2, second)].concat()
            ),
            expected
        );
    }
}
