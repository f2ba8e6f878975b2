//! The data commands of `trandb` against the real server: expiry, updates, ranges, and their exit codes.

mod locks;
mod mirrors;
mod moments;
mod repairs;
mod shell;
mod terminal;

use std::{fs, io::Write as _, process::Stdio};

use tempfile::NamedTempFile;
use trandb_client::Key;
use trandb_engine::AttemptId;
use trandb_integration_tests::{
    eventually,
    in_process::LoopbackServer,
    process::{ProcessOutput, ServerProcess, run_cli},
    raw_http::{Request, send_request},
};
use trandb_server::TestServer;

const ID: &str = "0199c2f4-5d1e-7c3a-9a41-2f60c1f0a7d2";

fn file(text: &str) -> NamedTempFile {
    let mut file = NamedTempFile::new().expect("a file");
    file.write_all(text.as_bytes()).expect("written");
    file
}

/// Lines for an import, all with one value.
fn records(prefix: &str, numbers: std::ops::Range<u32>, text: &str) -> String {
    let record = |number| format!("{{\"key\":\"{prefix}{number}\",\"text\":\"{text}\"}}\n");
    numbers.map(record).collect::<Vec<_>>().concat()
}

#[track_caller]
fn json(text: &str) -> serde_json::Value {
    serde_json::from_str(text).expect(text)
}

/// The sum of the values of an export.
fn sum(export: &str) -> i64 {
    let value = |line| json(line)["text"].as_str()?.parse::<i64>().ok();
    export.lines().map(|line| value(line).expect(line)).sum()
}

/// A test double and the commands for it. Spaces separate their arguments.
struct Shell(TestServer);

impl Shell {
    /// Starts a server on which each of `keys` has the value `1`.
    fn with(keys: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let record = |key: &str| format!("{{\"key\":\"{key}\",\"text\":\"1\"}}\n");
        let records: String = keys.into_iter().map(|key| record(key.as_ref())).collect();
        let records = file(&records);
        let server = TestServer::builder().load(records.path()).start();
        Self(server.expect("a server"))
    }

    fn feed(&self, command: &str, input: &str) -> ProcessOutput {
        let arguments: Vec<_> = command.split(' ').collect();
        let input = file(input).reopen().expect("a file");
        run_cli(self.0.address(), &arguments, input)
    }

    /// Returns the output of a command that must succeed.
    #[track_caller]
    fn ok(&self, command: &str) -> String {
        let ran = self.feed(command, "");
        assert_eq!(ran.code, Some(0), "{command}: {ran:?}");
        ran.stdout.trim_end().to_owned()
    }

    fn code(&self, command: &str) -> Option<i32> {
        self.feed(command, "").code
    }

    /// Returns the time to live of `key`, rounded up to hours.
    fn hours_left(&self, key: &str) -> Option<u32> {
        let seconds: u32 = self.ok(&format!("ttl {key}")).parse().ok()?;
        Some(seconds.div_ceil(3_600))
    }
}

#[test]
fn export_and_import_keep_the_remaining_time() {
    let source = Shell::with(["p/stays", "q"]);
    source.ok("put p/expires 1 --ttl 2h");
    let exported = source.ok("export p/");
    for import in ["import", "import --if-absent"] {
        let target = Shell::with(["a"]);
        assert_eq!(target.feed(import, &exported).code, Some(0));
        assert_eq!(target.ok("list"), "a\np/expires\np/stays");
        assert_eq!(target.hours_left("p/expires"), Some(2), "{import}");
        assert_eq!(target.hours_left("p/stays"), None, "{import}");
        // A single line needs no transaction.
        target.feed(import, r#"{"key":"alone","text":"1","ttl":3600}"#);
        assert_eq!(target.hours_left("alone"), Some(1), "{import}");
    }
}

#[test]
fn put_can_keep_the_expiry() {
    let shell = Shell::with(["k"]);
    shell.ok("put k 2 --keep-ttl --ttl 2h");
    shell.ok("put k 3 --keep-ttl");
    assert_eq!(shell.feed("txn", "put-keep-ttl k 4 ttl 5h").code, Some(0));
    assert_eq!(
        (shell.ok("get k"), shell.hours_left("k")),
        ("4".into(), Some(2))
    );
}

#[test]
fn delete_can_tell_of_a_missing_value() {
    let shell = Shell::with(["k"]);
    shell.ok("delete k --must-exist");
    assert_eq!(shell.code("delete k --must-exist"), Some(1));
}

#[test]
fn list_shows_folders_among_the_keys() {
    let shell = Shell::with(["a/1", "a/2", "b", "c:d:1", "c:d:2"]);
    assert_eq!(shell.ok("list --folders"), "a/\nb\nc:");
    assert_eq!(shell.ok("list --folders --reverse -n 2"), "c:\nb");
    assert_eq!(shell.ok("list --folders --long a"), "-\t-\ta/");
    assert_eq!(shell.ok("list --folders --json c:"), r#"{"folder":"c:d:"}"#);
    let tuples = Shell::with(["t#a#1#", "t#a#2#", "t#b#1#"]);
    assert_eq!(tuples.ok("list --folders t#"), "t#a#\nt#b#");
}

#[test]
fn import_if_absent_keeps_the_keys_of_every_shard() {
    let shell = Shell::with((0..1_200).step_by(3).map(|number| format!("k{number}")));
    let ran = shell.feed("import --if-absent --json", &records("k", 0..1_200, "2"));
    let summary = json(&ran.stderr);
    assert_eq!(
        (&summary["imported"], &summary["kept"]),
        (&800.into(), &400.into())
    );
    assert_eq!(sum(&shell.ok("export")), 400 + 2 * 800);
}

#[test]
fn import_resolves_a_lost_response() {
    let shell = Shell::with(["a"]);
    shell.0.inject("cut");
    let ran = shell.feed("import --if-absent", &records("k", 0..10, "1"));
    assert!(ran.stderr.starts_with("imported 10 keys: "), "{ran:?}");
    shell.0.inject("cut");
    let ran = shell.feed("import --if-absent", &records("alone", 0..1, "1"));
    assert!(ran.stderr.starts_with("imported 1 key: "), "{ran:?}");
}

#[test]
fn token_of_some_prefixes_imports_and_exports_them() {
    let folder = tempfile::tempdir().expect("a folder");
    let tokens = folder.path().join("tokens").display().to_string();
    let run = |address, command: &str, input: &str| {
        let arguments: Vec<_> = command.split(' ').collect();
        run_cli(address, &arguments, file(input).reopen().expect("a file"))
    };
    let new = format!("token new --read a/ --read b/ --write a/ --write b/ --append {tokens}");
    let token = run(trandb_processes::free_address(), &new, "").stdout;
    let server = ServerProcess::start(&["--tokens", &tokens]);
    let run = |command: &str, input: &str| {
        run(
            server.address(),
            &format!("{command} --token {}", token.trim()),
            input,
        )
    };

    let parts = [("a/", 0..40), ("b/", 0..30), ("c/", 0..1), ("a/", 40..50)];
    let ran = run(
        "import",
        &parts
            .map(|(prefix, numbers)| records(prefix, numbers, "1"))
            .concat(),
    );
    assert_eq!(ran.code, Some(4), "{ran:?}");
    for part in ["imported 70 keys: ", "line 71: 403", "--from-line 71 "] {
        assert!(ran.stderr.contains(part), "{part}: {ran:?}");
    }
    for (export, keys) in [("export --json", 70), ("export --json a/", 40)] {
        let ran = run(export, "");
        assert_eq!(sum(&ran.stdout), keys, "{ran:?}");
        assert_eq!(json(&ran.stderr)["consistent"], true, "{export}");
    }
    assert_eq!(run("export c/", "").code, Some(4));
    assert_eq!(run("delete --all", "").code, Some(4));
    assert_eq!(run("delete --prefix b/", "").stdout, "deleted 30 keys\n");
}

#[test]
fn failure_of_a_later_request_fails_the_command() {
    let shell = Shell::with((0..1_100).map(|number| format!("k{number:04}")));
    let fail_second = |fault| ["none", fault].map(|fault| shell.0.inject(fault));
    fail_second("503");
    assert_eq!(shell.code("list --retries=0"), Some(5));

    fail_second("503");
    // Two objects of one key need two requests.
    let records = "{\"key\":\"a\",\"text\":\"\"}\n{\"key\":\"a\",\"text\":\"\"}\n";
    assert_eq!(
        shell.feed("import --if-absent --retries=0", records).code,
        Some(5)
    );

    // A count precedes the first step.
    shell.0.inject("none");
    fail_second("unknown,committed=no");
    let ran = shell.feed("delete --prefix k --no-id", "");
    assert_eq!((ran.code, ran.stdout.as_str()), (Some(6), ""));
    assert!(ran.stderr.contains("have deleted 1,000 keys"), "{ran:?}");
}

#[test]
fn export_without_its_page_keeps_the_old_file() {
    let (shell, old) = (Shell::with(["a"]), file("old"));
    shell.0.inject("none");
    shell.0.inject("503");
    let export = format!("export --retries=0 --output={}", old.path().display());
    assert_eq!(shell.code(&export), Some(5));
    assert_eq!(fs::read_to_string(old.path()).expect("a file"), "old");
}

#[test]
fn deletion_takes_all_pages_of_its_prefix_and_no_other_key() {
    let keys = (0..2_100).map(|number| format!("p/{number}"));
    let shell = Shell::with(keys.chain(["p", "p0"].map(str::to_owned)));
    for refused in ["delete", "delete --prefix=", "delete --dry-run p"] {
        assert_eq!(shell.code(refused), Some(2), "{refused}");
    }
    assert_eq!(
        shell.ok("delete --all --dry-run"),
        "would delete 2,102 keys"
    );
    assert_eq!(
        shell.ok("delete --prefix p/ --dry-run"),
        "would delete 2,100 keys"
    );
    // The response to the first deletion is lost.
    shell.0.inject("none");
    shell.0.inject("cut");
    assert_eq!(shell.ok("delete --prefix p/"), "deleted 2,100 keys");
    assert_eq!(shell.ok("list"), "p\np0");
    assert_eq!(shell.ok("delete --all"), "deleted 2 keys");
}

#[test]
fn ranges_have_their_prefix_and_both_bounds() {
    let shell = Shell::with(["a", "b1", "b2", "b3", "c"]);
    for (command, expected) in [
        ("list b --start b2", "b2\nb3"),
        ("list b --end b2", "b1"),
        ("list --start b1 --end c --reverse --limit 2", "b3\nb2"),
        ("count b --start b2 --end b3", "1"),
        ("count b --consistent", "3"),
        ("get-many c none a", "c\t1\nnone\na\t1"),
    ] {
        assert_eq!(shell.ok(command), expected, "{command}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn count_that_is_not_of_one_moment_exits_with_5() {
    let server = LoopbackServer::start(&["--shards=1"]).await;
    let (database, key) = (server.inner.app.database(), Key::new("k").expect("legal"));
    let (shard, keys) = (database.shard_of(&key), [key]);
    let locked = server
        .inner
        .shards
        .lock_keys(shard, AttemptId(1), &[], &keys);
    locked.await.expect("free");
    let ran = run_cli(server.address, &["count", "--consistent"], Stdio::null());
    assert_eq!((ran.code, ran.stdout.as_str()), (Some(5), ""), "{ran:?}");
}

#[test]
fn expiry_is_set_kept_and_removed() {
    let shell = Shell::with(["k"]);
    for (command, hours) in [
        ("add k --ttl 1h", Some(1)),
        ("max k 5 --ttl 9h", Some(1)),
        ("ttl k 2h", Some(2)),
        ("ttl k --remove", None),
        ("append k 0 --ttl 10800 --quiet", Some(3)),
        ("put k 1", None),
    ] {
        shell.ok(command);
        assert_eq!(shell.hours_left("k"), hours, "{command}");
    }
    let version = shell.ok("put new 1 --if-absent --ttl 4h");
    assert_eq!(shell.hours_left("new"), Some(4));
    shell.ok(&format!("put new 2 --if-version {version} --ttl 5h"));
    assert_eq!(shell.hours_left("new"), Some(5));
    for command in ["ttl none", "ttl none 5", "ttl none --remove"] {
        assert_eq!(shell.code(command), Some(1), "{command}");
    }
    for command in ["ttl k 0", "ttl k 1500ms", "ttl k 4294967296"] {
        assert_eq!(shell.code(command), Some(2), "{command}");
    }
}

#[test]
fn updates_happen_once_after_a_lost_response() {
    let shell = Shell::with(["n"]);
    for (command, expected) in [("add n", "2"), ("add n -5", "-3"), ("max n -1", "-1")] {
        shell.0.inject("cut");
        assert_eq!(shell.ok(command), expected, "{command}");
    }
    shell.0.inject("cut");
    assert_eq!(shell.ok("append n x"), "-1x");
    assert_eq!(shell.ok("append n y"), "-1xy");
    assert_eq!(shell.code("add n"), Some(4));
    for (command, hours) in [("ttl n 1h", Some(1)), ("ttl n --remove", None)] {
        shell.0.inject("cut");
        shell.ok(command);
        assert_eq!(shell.hours_left("n"), hours);
    }
    shell.0.inject("cut");
    let ran = shell.feed("append n --json --file -", &"z".repeat(70_000));
    assert_eq!(json(&ran.stdout)["results_omitted"], true);
    assert_eq!(shell.ok("get n").len(), 70_004);
}

#[test]
fn put_and_delete_happen_once_after_a_lost_response() {
    let shell = Shell::with(["a"]);
    shell.0.inject("cut");
    let version = shell.ok("put k 1 --if-absent");
    shell.0.inject("outcome=unknown");
    shell.ok(&format!("delete k --if-version {version}"));
    assert_eq!(shell.code("get k"), Some(1));
    shell.0.inject("cut");
    assert_eq!(shell.code("put k 1 --no-id"), Some(6));
}

#[tokio::test]
async fn finished_commands_leave_no_outcomes() {
    let server = ServerProcess::start(&[]);
    for (command, code) in [
        ("put k 1", 0),
        ("put k 1 --if-absent", 3),
        ("add k", 0),
        ("append k 1", 0),
        ("delete k", 0),
    ] {
        let arguments: Vec<_> = command.split(' ').collect();
        assert_eq!(
            run_cli(server.address(), &arguments, Stdio::null()).code,
            Some(code)
        );
    }
    eventually("the outcomes are dropped", async || {
        let metrics = send_request(server.address(), &Request::get("/metrics")).await;
        metrics.text().contains("\ntrandb_stored_bytes 0\n")
    })
    .await;
}

#[test]
fn keys_are_deleted_from_a_full_memory() {
    frees_a_full_memory("delete k0");
    frees_a_full_memory("delete --prefix k");
}

fn frees_a_full_memory(deletion: &str) {
    let server = TestServer::builder().memory_limit(5 << 20).start();
    let shell = Shell(server.expect("a server"));
    let put = |number: usize, bytes| {
        shell
            .feed(&format!("put k{number} --file -"), &"v".repeat(bytes))
            .code
    };
    let mut keys = 0;
    for bytes in [1_000_000, 100_000, 10_000, 1_000, 0] {
        keys += (keys..keys + 30)
            .take_while(|number| put(*number, bytes) == Some(0))
            .count();
    }
    assert_eq!(put(keys, 0), Some(4));
    shell.ok("ttl k0 1h");
    shell.ok(deletion);
    assert_eq!(put(keys, 1_000), Some(0));
}

#[test]
fn script_runs_every_operation_once_under_its_id() {
    let shell = Shell::with(["add", "max", "append", "ttl"]);
    shell.ok("put persist 1 --ttl 9h");
    let script = "put put 7 ttl 1h\nadd add 5 ttl 2h\nmax max 5 ttl 3h\nappend append 5 ttl 4h\n\
                  ttl ttl 5h\npersist persist";
    for _ in 0..2 {
        assert_eq!(shell.feed(&format!("txn --id {ID}"), script).code, Some(0));
    }
    for (key, value, hours) in [
        ("put", "7", Some(1)),
        ("add", "6", Some(2)),
        ("max", "5", Some(3)),
        ("append", "15", Some(4)),
        ("ttl", "1", Some(5)),
        ("persist", "1", None),
    ] {
        assert_eq!(shell.ok(&format!("get {key}")), value, "{key}");
        assert_eq!(shell.hours_left(key), hours, "{key}");
    }
}

#[test]
fn watch_selects_its_keys_and_reports_a_gap() {
    let shell = Shell::with(["a"]);
    let id = shell.ok("watch --print-id");
    for command in ["put ab 1", "delete a", "put ab 2"] {
        shell.ok(command);
    }
    let watch = |options| shell.ok(&format!("watch {options} --after {id}"));
    assert_eq!(watch("--key a --limit 1"), "delete\ta");
    assert_eq!(watch("a --limit 2"), "put\tab\t1\ndelete\ta");
    assert_eq!(shell.ok("watch --key a --initial --limit 0"), "synced");
    assert_eq!(shell.code("watch --after AQEBAA"), Some(4));
}

#[test]
fn prefix_is_printed_with_its_values() {
    let shell = Shell::with(["p", "p/1", "q"]);
    shell.ok("put p/2 two --ttl 1h");
    assert_eq!(shell.ok("get --prefix p/"), "p/1\t1\np/2\ttwo");
    let json = shell.ok("get --prefix p/2 --json");
    assert!(
        json.contains(r#""ttl":"#) && json.contains(r#""text":"two""#),
        "{json}"
    );
    for refused in ["get", "get p --prefix p", "get --prefix p --raw"] {
        assert_eq!(shell.code(refused), Some(2), "{refused}");
    }
}

#[test]
fn script_checks_conditions_and_deletes_a_prefix() {
    let shell = Shell::with(["n", "p/1", "p/2"]);
    for (line, code, message) in [
        (
            "check none exists",
            3,
            "checks[0] fails for \"none\", which is absent",
        ),
        ("check n equals 2", 3, "checks[0] fails for \"n\""),
        ("check n at-least 2", 3, "checks[0] fails for \"n\""),
        ("check n at-most 0", 3, "checks[0] fails for \"n\""),
        ("check-prefix p/ empty", 3, "\"p/\", which has 2 keys"),
        ("check-prefix p/ at-most 1", 3, "\"p/\", which has 2 keys"),
        ("check n at-least", 4, "check KEY at-least NUMBER"),
        ("check-prefix p/ at-most -1", 4, "not a number of keys"),
        ("delete-prefix \"\"", 4, "must not be empty"),
        ("put p/1 2", 4, "line 1: "),
    ] {
        let ran = shell.feed("txn", &format!("{line}\ndelete-prefix p/"));
        assert_eq!(ran.code, Some(code), "{line}: {ran:?}");
        assert!(ran.stderr.contains(message), "{line}: {ran:?}");
    }
    let ran = shell.feed(
        "txn --json",
        r#"{"checks":[{"prefix":"p/","version":null}]}"#,
    );
    let error: serde_json::Value = serde_json::from_str(&ran.stderr).expect("JSON");
    assert_eq!(error["failed"][0]["count"], 2, "{error}");

    let script = "check n exists\ncheck n equals 1\ncheck n at-least 1\ncheck n at-most 1\n\
                  check-prefix q empty\ncheck-prefix p/ at-most 2\nget-prefix p/\n\
                  delete-prefix p/\nput p/3 3";
    let ran = shell.feed("txn", script);
    for part in ["p/1  1\n", "p/2  1\n", "p/  (prefix, 2 keys)\n"] {
        assert!(ran.stdout.contains(part), "{part}: {ran:?}");
    }
    assert_eq!(shell.ok("list"), "n\np/3");
}

#[test]
fn later_pages_keep_the_options_of_the_first() {
    let shell = Shell::with((0..2_100).map(|number| format!("k{number:04}")));
    let snapshot = format!("--snapshot {}", shell.ok("snapshot open --ttl 1h"));
    shell.feed("txn", "delete k0000\nput k2099 2\nput l 1");
    for (command, count, last) in [
        ("list --limit 1001", 1_001, "k1001"),
        ("list --start k0500 --end k1600", 1_100, "k1599"),
        ("list k --reverse --start k0500", 1_600, "k0500"),
        (&format!("list --reverse {snapshot}"), 2_100, "k0000"),
        ("get --prefix k", 2_099, "k2099\t2"),
        (&format!("get --prefix k {snapshot}"), 2_100, "k2099\t1"),
    ] {
        let printed = shell.ok(command);
        let found = (printed.lines().count(), printed.lines().last());
        assert_eq!(found, (count, Some(last)), "{command}");
    }
}

#[test]
fn write_without_an_id_keeps_its_other_options() {
    let shell = Shell::with(["a"]);
    let (old, session) = (shell.ok("put a 1"), shell.ok("session open --ttl 1h"));
    for (command, code) in [
        (format!("put a 2 --if-version {old} --session {session}"), 0),
        (format!("put a 3 --if-version {old}"), 3),
        (format!("delete a --if-version {old}"), 3),
        ("put a 3 --if-absent".to_owned(), 3),
        ("put b 1 --if-absent --ttl 2h".to_owned(), 0),
    ] {
        let found = shell.code(&format!("{command} --no-id"));
        assert_eq!(found, Some(code), "{command}");
    }
    shell.ok(&format!("session close {session}"));
    assert_eq!(shell.ok("list"), "b");
    assert_eq!(shell.hours_left("b"), Some(2));
}

#[test]
fn copy_without_lasting_keys_replaces_only_a_file_without_them() {
    let (shell, folder) = (Shell::with(["a"]), tempfile::tempdir().expect("a folder"));
    shell.ok("put lock held --ttl 1h");
    for name in ["plain", "packed.gz"] {
        let path = folder.path().join(name);
        let export = |prefix| format!("export {prefix} -o {} --json", path.display());
        for prefix in ["b", "b", "lock", "lock", "a"] {
            shell.ok(&export(prefix));
        }
        let good = fs::read(&path).expect("a file");
        for prefix in ["b", "lock"] {
            assert_eq!(
                json(&shell.feed(&export(prefix), "").stderr)["reason"],
                "last_copy"
            );
        }
        assert_eq!(fs::read(&path).expect("a file"), good);
    }
    let backup = |name| format!("backup {} --json", folder.path().join(name).display());
    shell.ok(&backup("good"));
    shell.ok("delete a");
    assert_eq!(
        json(&shell.feed(&backup("good"), "").stderr)["reason"],
        "last_copy"
    );
    for _ in 0..2 {
        shell.ok(&backup("cache"));
    }
}
