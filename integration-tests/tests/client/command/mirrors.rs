//! `trandb mirror`, its status and its promotion.

use std::fs;

use serde_json::json;
use trandb_integration_tests::{TEST_TIMEOUT, eventually, process::cli_command};
use trandb_processes::{ChildProcess, Signal, redirect_output};
use trandb_server::TestServer;

use super::{
    Shell, file, json, records,
    repairs::{backup_of, restore},
};
use crate::client::copies::standby::{put, tamper};

/// Runs a mirror until it is refused, or until it holds a moment and then gets SIGTERM. Returns what it has printed.
async fn mirror(source: &Shell, target: &Shell, options: &str, code: i32) -> String {
    let (log, mut command) = (file(""), cli_command(source.0.address()));
    command.args(format!("mirror --to {} {options}", target.0.address()).split_whitespace());
    redirect_output(&mut command, log.path()).expect("a file");
    let mut process = ChildProcess::spawn(&mut command).expect("the command");
    let printed = || fs::read_to_string(log.path()).expect("text");
    if code != 4 {
        eventually("a moment", async || printed().contains("holds the source")).await;
        process.signal(Signal::SIGTERM).expect("our own child");
    }
    let ended = process.wait_timeout(TEST_TIMEOUT).expect("our own child");
    assert_eq!(ended.and_then(|it| it.code()), Some(code), "{}", printed());
    printed()
}

#[tokio::test]
async fn lag_fails_only_the_promotion_and_a_difference_also_the_status() {
    let (source, target) = (Shell::with(["p/a", "p/b", "q"]), Shell::with(["own"]));
    let compared = |verb| format!("mirror {verb} --json --source {}", source.0.address());
    let metrics = file("");
    let options = format!("--prefix p/ --metrics-file {}", metrics.path().display());
    mirror(&source, &target, &options, 143).await;
    let metric = fs::read_to_string(metrics.path()).expect("text");
    let seconds = metric.split_once("\ntrandb_mirror_timestamp_seconds ");
    assert_ne!(seconds.expect(&metric).1, "0\n");
    source.feed("txn", "put p/a 2\nput q 2");
    let status = json(&target.ok(&compared("status")));
    assert_eq!([&status["equal"], &status["lagging"]], [1, 1]);
    assert_eq!(target.code(&compared("promote")), Some(3));
    assert_eq!(target.code(&(compared("promote") + " --yes")), Some(2));

    let ran = target.feed("put p/c 1", "");
    let claim = status["claim"].as_str().expect("an id");
    assert!(ran.code == Some(4) && ran.stderr.contains(claim), "{ran:?}");
    target.ok("put own 2");
    tamper(&target.0.client(), put("p/c", "1")).await;
    let ran = target.feed(&compared("status"), "");
    assert!(ran.code == Some(3) && ran.stderr.contains("p/c"), "{ran:?}");
    for other in ["", "--prefix p/a", "--prefix p --start-over"] {
        mirror(&source, &target, other, 4).await;
    }
    let dry_run = format!(
        "mirror --json --to {} --prefix p/ --dry-run",
        target.0.address()
    );
    let survey = json(&source.ok(&dry_run));
    let counts = ["added", "overwritten", "deleted"].map(|name| &survey[name]);
    assert_eq!(counts, [0, 2, 1]);
    let refusal = mirror(&source, &target, "--prefix p/ --start-over", 4).await;
    let (_, code) = refusal.split_once("--confirm ").expect(&refusal);
    let confirmed = format!("--prefix p/ --start-over --confirm {}", &code[..8]);
    let printed = mirror(&source, &target, &confirmed, 143).await;
    let counts = "overwrites 2 keys, and deletes 1 key ";
    assert!(printed.contains(counts), "{printed}");
    target.ok(&compared("promote"));
    assert_eq!(target.code("mirror status"), Some(4));
    assert_eq!(target.ok("list"), "own\np/a\np/b\ntrandb/mirror");
    assert_eq!(target.ok("get p/a"), "2");

    mirror(&source, &target, "--prefix q", 143).await;
    let claim = json(&target.ok("claim list --json"))["id"].clone();
    target.ok(&format!(
        "claim end {} --yes",
        claim.as_str().expect("an id")
    ));
    let verbs = ["status", "promote", "promote --yes", "promote --yes"];
    let codes = verbs.map(|verb| target.code(&format!("mirror {verb}")));
    assert_eq!(codes, [4, 4, 0, 4].map(Some));
}

#[tokio::test]
async fn code_confirms_one_copy_over_the_present_keys() {
    let (source, target) = (Shell::with(["a"]), Shell::with(["a", "own", "z"]));
    let confirmation = async |options: &str| {
        let refusal = mirror(&source, &target, options, 4).await;
        let (_, rest) = refusal.split_once("--confirm ").expect(&refusal);
        format!("--start-over --confirm {}", &rest[..8])
    };
    mirror(&source, &target, "", 4).await;
    let mut options = confirmation("--start-over").await;
    target.ok("put z 1 --ttl 1h");
    let refusal = mirror(&source, &target, &options, 4).await;
    assert!(refusal.contains("keep expiring"), "{refusal}");
    for write in ["put z 2", "delete own"] {
        target.ok(write);
        options = confirmation(&options).await;
    }
    let dry_run = source.ok(&format!("mirror --to {} --dry-run", target.0.address()));
    assert!(dry_run.ends_with(&options), "{dry_run}");
    assert_eq!(target.ok("get --prefix="), "a\t1\nz\t2");
    mirror(&source, &target, &options, 143).await;
    assert_eq!(target.ok("list"), "a\ntrandb/mirror");

    let stranger = Shell::with(["a"]);
    let promote = format!("mirror promote --source {}", stranger.0.address());
    assert_eq!(target.code(&promote), Some(4));
    target.ok("mirror promote");
    confirmation(&options).await;

    let full = TestServer::builder().memory_limit(5 << 20).start();
    let large = records("large/", 0..6, &"v".repeat(1 << 20));
    assert_eq!(source.feed("import", &large).code, Some(0));
    let refusal = mirror(&source, &Shell(full.expect("a server")), "", 4).await;
    assert!(
        refusal.contains("--memory-limit") && !refusal.contains("Delete"),
        "{refusal}"
    );
}

#[test]
fn mirror_without_a_moment_is_accepted_only_on_demand() {
    let foreign = json!({ "id": "0000000000000001", "recoveries": 0 });
    for (field, value, status) in [
        ("cursor", json!(null), 5),
        ("partial_until", json!(1), 5),
        ("is_source_incomplete", json!(true), 5),
        ("is_source_being_restored", json!(true), 5),
        ("target", foreign, 4),
        ("claim", json!("0000000000000001"), 4),
    ] {
        let (target, spare) = (Shell::with(["a"]), Shell::with([""; 0]));
        let mut state = json!({ "key_prefix": "", "cursor": "any", "time": 0 });
        state[field] = value;
        target.ok(&format!("put trandb/mirror {state}"));
        if status == 5 {
            let backup = backup_of(&target);
            let options = [" --prefix= --replace", "", " --prefix= --if-absent"];
            let codes = options.map(|options| spare.code(&restore(&backup, options)));
            assert_eq!(codes, [4, 3, 0].map(Some), "{field}");
        }
        let verbs = [
            "status",
            "promote",
            "promote --without-state",
            "promote --yes",
            "promote --yes",
        ];
        let codes = verbs.map(|verb| target.code(&format!("mirror {verb}")));
        // The promotion without a state passes the refusal of the status on.
        assert_eq!(codes, [status, 4, status, 0, 4].map(Some), "{field}");
        assert_eq!(target.ok("list"), "a", "{field}");
    }

    let target = Shell::with(["a"]);
    target.ok(r#"put trandb/mirror {"prefix":"","cursor":"any","time":0,"promoted_through":"a"}"#);
    let ran = target.feed("mirror status", "");
    assert!(
        ran.code == Some(4) && ran.stderr.contains("unfinished"),
        "{ran:?}"
    );
    target.ok("mirror promote");
}

#[test]
fn promotion_shortens_times_only_if_a_state_says_that_they_are_postponed() {
    let (target, year) = (Shell::with(["stays"]), 365 * 24);
    target.ok(&format!("put long 1 --ttl {}h", 44 * year));
    target.ok(&format!("put postponed 1 --ttl {}h", 50 * year + 2));
    assert_eq!(target.code("mirror promote --yes"), Some(4));
    let hours = || ["long", "postponed", "stays"].map(|key| target.hours_left(key));
    target.ok("mirror promote --without-state");
    assert_eq!(hours(), [Some(44 * year), Some(50 * year + 2), None]);

    // The manual gives this state for a mirror of an earlier release.
    target.ok(r#"put trandb/mirror {"prefix":"","time":0}"#);
    target.ok("mirror promote --yes");
    assert_eq!(hours(), [Some(44 * year), Some(2), None]);
    assert_eq!(target.ok("count"), "3");
}
