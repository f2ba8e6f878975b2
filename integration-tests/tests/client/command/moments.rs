//! Snapshots, exports of one moment, sessions, and watches that begin with the present keys.

use std::{
    io::{BufRead as _, BufReader, Read as _},
    os::unix::process::ExitStatusExt as _,
    process::{Child, ChildStdout, Stdio},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use trandb_integration_tests::{
    eventually,
    process::cli_command,
    raw_http::{Request, send_request},
};

use super::{Shell, json, sum};

/// Enough accounts for three pages of an export. Its first page is larger than a pipe.
const ACCOUNTS: u32 = 20_100;

fn accounts(count: u32) -> Shell {
    Shell::with((0..count).map(|number| format!("acct/{number:05}")))
}

/// Starts a command, and waits for its first line. It stalls as soon as the pipe is full.
fn start(shell: &Shell, command: &str) -> (Child, BufReader<ChildStdout>, String) {
    let mut child = cli_command(shell.0.address())
        .args(command.split(' '))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    let mut stdout = BufReader::new(child.stdout.take().expect("piped"));
    let mut first = String::new();
    stdout.read_line(&mut first).expect("a line");
    (child, stdout, first)
}

/// Returns the number of open snapshots, by the metrics.
async fn open_snapshots(shell: &Shell) -> u64 {
    let metrics = send_request(shell.0.address(), &Request::get("/metrics"))
        .await
        .text();
    let shards = metrics
        .lines()
        .filter(|line| line.starts_with("trandb_shard_open_snapshots{"));
    let counts = shards.filter_map(|line| line.rsplit(' ').next()?.parse().ok());
    counts.max().expect(&metrics)
}

#[tokio::test]
async fn export_has_an_exact_sum_under_transfers() {
    let shell = accounts(ACCOUNTS);
    let (export, mut stdout, mut lines) = start(&shell, "export acct/ --json");
    // The first account is exported, and the last page is not requested yet.
    for last in ACCOUNTS - 3..ACCOUNTS {
        let transfer = format!("add acct/00000 -5\nadd acct/{last:05} 5");
        assert_eq!(shell.feed("txn", &transfer).code, Some(0));
    }
    shell.ok("put acct/new 100");
    shell.ok("delete acct/20050");
    assert_eq!(open_snapshots(&shell).await, 1);
    stdout.read_to_string(&mut lines).expect("the rest");
    let ended = export.wait_with_output().expect("it ends");
    assert_eq!(
        (ended.status.code(), sum(&lines)),
        (Some(0), ACCOUNTS.into())
    );
    let summary = json(&String::from_utf8_lossy(&ended.stderr));
    assert_eq!(
        (&summary["exported"], &summary["consistent"]),
        (&ACCOUNTS.into(), &true.into())
    );
    assert_eq!(open_snapshots(&shell).await, 0);
}

#[tokio::test]
async fn export_that_ends_early_closes_only_its_own_snapshot() {
    let shell = accounts(10_100);
    let endings = [
        (Some(Signal::SIGINT), 130),
        (Some(Signal::SIGTERM), 143),
        (None, 141),
    ];
    let cases = [false, true].map(|is_given| endings.map(|ending| (is_given, ending)));
    for (is_given, (signal, code)) in cases.concat() {
        let given =
            is_given.then(|| json(&shell.ok("snapshot open --ttl 1h --json"))["snapshot"].take());
        let given = given.as_ref().and_then(|id| id.as_str());
        // The second page never arrives, so the export cannot end by itself.
        let timeouts = || {
            shell
                .0
                .injected()
                .get("timeout")
                .copied()
                .unwrap_or_default()
        };
        let before = timeouts();
        for fault in &["none", "none", "timeout"][usize::from(is_given)..] {
            shell.0.inject(fault);
        }
        let (mut export, mut stdout, _) = start(
            &shell,
            &given.map_or("export".to_owned(), |id| format!("export --snapshot {id}")),
        );
        eventually("the second page is requested", async || timeouts() > before).await;
        assert_eq!(open_snapshots(&shell).await, 1);
        let pid = Pid::from_raw(export.id().try_into().expect("a process id"));
        kill(pid, signal).expect("it runs");
        match signal {
            None => drop(stdout),
            Some(Signal::SIGINT) => drop(stdout.read_to_end(&mut Vec::new())),
            Some(_) => {}
        }
        let ended = export.wait().expect("it ends");
        assert_eq!(
            ended.code().or(ended.signal().map(|number| 128 + number)),
            Some(code)
        );
        if let Some(id) = given {
            assert_eq!(
                shell.ok(&format!("count --snapshot {id}")),
                "10100",
                "{signal:?}"
            );
            shell.ok(&format!("snapshot close {id}"));
        }
        assert_eq!(open_snapshots(&shell).await, 0, "{signal:?}");
    }
}

/// The rival of `conflict` writes a key that the repair has compared.
#[test]
fn repair_overwrites_no_write_that_comes_while_it_runs() {
    for damage in ["delete p/a", "put p/a 2", "put p/b 2", "ttl p/a 1h"] {
        let (shell, folder) = (Shell::with(["p/a"]), tempfile::tempdir().expect("a folder"));
        let backup = folder.path().join("backup").display().to_string();
        shell.ok(&format!("backup {backup}"));
        shell.ok(damage);
        shell.0.inject("conflict");
        let repair = format!("restore {backup} --prefix p/ --replace");
        assert_eq!(shell.code(&repair), Some(3), "{damage}");
        shell.ok(&repair);
        assert_eq!(
            shell.ok("export"),
            r#"{"key":"p/a","text":"1"}"#,
            "{damage}"
        );
    }
}

#[test]
fn every_read_of_a_snapshot_sees_its_moment() {
    let shell = Shell::with(["p/a", "q"]);
    shell.ok("put p/b 2 --ttl 1h");
    let opened = json(&shell.ok("snapshot open p/ --ttl 10m --json"));
    let [id, watch] = ["snapshot", "watch"].map(|field| opened[field].as_str().expect("text"));
    assert_eq!(opened["ttl"], 600);
    shell.feed("txn", "put p/a 7\ndelete p/b\nput p/c 3\nput p/d 4");
    let read = |command: &str| shell.feed(&format!("{command} --snapshot {id}"), "");
    for (command, expected) in [
        ("get p/a", "1"),
        ("get --prefix p/", "p/a\t1\np/b\t2\n"),
        ("get-many p/b p/c", "p/b\t2\np/c\n"),
        ("list", "p/a\np/b\n"),
        ("list p/ --reverse --limit 1", "p/b\n"),
        ("count", "2\n"),
        ("export p/a", "{\"key\":\"p/a\",\"text\":\"1\"}\n"),
    ] {
        assert_eq!(read(command).stdout, expected, "{command}");
    }
    assert!(json(&read("get p/b --json").stdout)["ttl"].is_u64());
    assert_eq!(read("get p/c").code, Some(1));
    assert!(
        shell
            .ok(&format!("watch p/ --after {watch} -n 1"))
            .contains("delete\tp/b")
    );

    let refusal = |command| {
        let ran = read(command);
        assert_eq!(ran.code, Some(4), "{ran:?}");
        let error = json(&ran.stderr);
        assert!(error["hint"].is_string(), "{error}");
        error["reason"].clone()
    };
    assert_eq!(refusal("get q --json"), "outside_snapshot");
    assert_eq!(shell.ok(&format!("snapshot close {id}")), "");
    assert_eq!(
        json(&shell.ok(&format!("snapshot close {id} --json")))["closed"],
        true
    );
    assert_eq!(refusal("count --json"), "snapshot_ended");
}

#[test]
fn exported_key_of_a_session_has_the_shorter_time_to_live() {
    let shell = Shell::with([""; 0]);
    shell.ok(&format!(
        "put a 1 --session {}",
        shell.ok("session open --ttl 1h")
    ));
    for (ttl, minutes) in [("--remove", 60), ("5h", 60), ("10m", 10)] {
        shell.ok(&format!("ttl a {ttl}"));
        let seconds = json(&shell.ok("export"))["ttl"].as_u64().expect("a time");
        assert!(
            ((minutes - 5) * 60..=minutes * 60).contains(&seconds),
            "{ttl}: {seconds}"
        );
    }
}

#[tokio::test]
async fn pages_of_a_command_are_of_one_moment() {
    let shell = accounts(ACCOUNTS);
    for (command, snapshots) in [
        ("list", 1),
        ("get --prefix acct/", 1),
        ("list --consistent=false", 0),
    ] {
        let (mut child, mut stdout, mut lines) = start(&shell, command);
        shell.ok("put acct/new 1");
        assert_eq!(open_snapshots(&shell).await, snapshots, "{command}");
        stdout.read_to_string(&mut lines).expect("the rest");
        assert!(child.wait().expect("it ends").success());
        assert_eq!(lines.contains("acct/new"), snapshots == 0, "{command}");
        shell.ok("delete acct/new");

        // As after `| head`.
        let (mut child, stdout, _) = start(&shell, command);
        drop(stdout);
        assert_eq!(child.wait().expect("it ends").code(), Some(141));
        assert_eq!(open_snapshots(&shell).await, 0, "{command}");
    }
}

#[test]
fn watch_prints_a_large_value_or_says_that_it_is_omitted() {
    let (shell, large) = (Shell::with(["a"]), "x".repeat(70_000));
    let after = shell.ok("watch --print-id");
    for _ in 0..2 {
        assert_eq!(shell.feed("put k --file -", &large).code, Some(0));
    }
    let watch = format!("watch --after {after} -n 2");
    assert_eq!(
        shell.ok(&watch),
        format!("omitted\tk\t70000 bytes\nput\tk\t{large}")
    );
    let lines = shell.ok(&format!("{watch} --json"));
    let changes: Vec<_> = lines
        .lines()
        .map(|line| json(line)["changes"][0].take())
        .collect();
    assert_eq!(
        (&changes[0]["value_omitted"], &changes[1]["text"]),
        (&true.into(), &large.into())
    );
}

#[test]
fn end_of_a_session_deletes_its_keys_and_fails_its_writes() {
    let shell = Shell::with(["stays"]);
    let id = shell.ok("session open --ttl 1h");
    shell.ok(&format!("put a 1 --if-absent --session {id}"));
    let script = format!(
        "put b 2 session {id}\ncheck stays exists\nadd c 3 session {id}\nput d session\ncheck-session {id}"
    );
    let ran = shell.feed("txn", &script);
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert_eq!(
        json(&shell.ok(&format!("session renew {id} --json")))["ttl"],
        3_600
    );
    assert_eq!(shell.ok("list"), "a\nb\nc\nd\nstays");
    for _ in 0..2 {
        assert_eq!(shell.ok(&format!("session close {id}")), "");
    }
    for (command, script) in [
        (format!("session renew {id}"), String::new()),
        (format!("put e 1 --session {id}"), String::new()),
        ("txn".to_owned(), format!("put e 1 session {id}")),
        ("txn".to_owned(), format!("check-session {id}\nput e 1")),
    ] {
        let ran = shell.feed(&format!("{command} --json"), &script);
        assert_eq!(ran.code, Some(3), "{command} {script}: {ran:?}");
        assert_eq!(json(&ran.stderr)["reason"], "session_ended", "{ran:?}");
        assert!(ran.stderr.contains("trandb session open"), "{ran:?}");
    }
    assert_eq!(shell.ok("list"), "d\nstays");
}

#[test]
fn invalid_uses_of_snapshots_and_sessions_are_refused() {
    let (shell, id) = (Shell::with(["a"]), "1".repeat(32));
    for command in [
        "get a --snapshot 7",
        "session renew 7",
        "watch --initial --print-id",
        &format!("put a 1 --ttl 5 --session {id}"),
        &format!("count --consistent --snapshot {id}"),
    ] {
        assert_eq!(shell.code(command), Some(2), "{command}");
    }
    for command in ["snapshot open --ttl 2d", "session open --ttl 2d"] {
        assert_eq!(shell.code(command), Some(4), "{command}");
    }
    for (line, message) in [
        ("check-session", "check-session ID"),
        ("put a 1 session 7", "not the id of a session"),
        (&format!("put a 1 ttl 5 session {id}"), "not both"),
        (&format!("delete a session {id}"), "delete KEY"),
    ] {
        let ran = shell.feed("txn", line);
        assert_eq!(ran.code, Some(4), "{ran:?}");
        assert!(ran.stderr.contains(message), "{ran:?}");
    }
}

#[test]
fn initial_watch_prints_the_present_keys_and_then_the_changes() {
    let shell = Shell::with(["p/a", "p/b", "q"]);
    let (mut watch, mut stdout, mut lines) = start(&shell, "watch p/ --initial --limit 1");
    shell.ok("delete p/a");
    stdout.read_to_string(&mut lines).expect("the rest");
    assert_eq!(lines, "put\tp/a\t1\nput\tp/b\t1\nsynced\ndelete\tp/a\n");
    assert!(watch.wait().expect("it ends").success());

    let lines = shell.ok("watch p/ --initial --limit 0 --json");
    let events: Vec<_> = lines.lines().map(json).collect();
    let shapes: Vec<_> = events
        .iter()
        .map(|event| (event["kind"].as_str(), event["id"].is_string()))
        .collect();
    assert_eq!(shapes, [(Some("present"), false), (Some("synced"), true)]);
}
