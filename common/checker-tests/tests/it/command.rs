//! The command `trandb-check`: exit codes, output and written files.

use std::{
    fs,
    io::Write as _,
    path::Path,
    process::{Output, Stdio},
};

use tempfile::TempDir;

const LEGAL: &str = "\
{:process 0 :type :invoke :f :write :value 1}
{:process 0 :type :ok :f :write :value 1}
{:process 1 :type :invoke :f :read}
{:process 1 :type :ok :f :read :value 1}
";
const ILLEGAL: &str = "\
{:process 0 :type :invoke :f :write :value 1}
{:process 0 :type :ok :f :write :value 1}
{:process 1 :type :invoke :f :read}
{:process 1 :type :ok :f :read :value 2}
";
const BANK: &str = "\
{:type :invoke :f :read} {:type :ok :f :read :value {0 10, 1 0}}
{:type :invoke :f :read} {:type :ok :f :read :value {0 10, 1 1}}
";

fn run(folder: &Path, arguments: &[&str], input: &str) -> Output {
    let mut child = crate::trandb_check()
        .args(arguments)
        .current_dir(folder)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the command");
    // The command may exit before it has read all input.
    let _ = child
        .stdin
        .take()
        .expect("a pipe")
        .write_all(input.as_bytes());
    child.wait_with_output().expect("an end")
}

/// Returns exit code, standard output and standard error for a snapshot.
fn transcript(folder: &Path, arguments: &[&str], input: &str) -> String {
    let output = run(folder, arguments, input);
    format!(
        "exit code {}\n--- stdout\n{}--- stderr\n{}",
        output.status.code().unwrap_or(-1),
        String::from_utf8(output.stdout).expect("UTF-8"),
        String::from_utf8(output.stderr).expect("UTF-8"),
    )
}

fn code(folder: &Path, arguments: &[&str], input: &str) -> Option<i32> {
    run(folder, arguments, input).status.code()
}

fn folder(files: &[(&str, &str)]) -> TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    for (name, text) in files {
        fs::write(folder.path().join(name), text).expect("a file");
    }
    folder
}

#[test]
fn a_legal_history() {
    let folder = folder(&[("a.edn", LEGAL)]);
    insta::assert_snapshot!(transcript(folder.path(), &["-m", "register", "a.edn"], ""));
    assert!(!folder.path().join("a.edn.html").exists());
}

#[test]
fn illegal_history_is_explained_and_drawn() {
    let folder = folder(&[("a.edn", BANK)]);
    insta::assert_snapshot!(transcript(folder.path(), &["-m", "bank", "a.edn"], ""));
    let html = fs::read_to_string(folder.path().join("a.edn.html")).expect("a picture");
    assert!(
        html.starts_with("<!doctype html>") && html.ends_with("</html>\n"),
        "{html}"
    );
}

#[test]
fn html_flags_choose_the_picture_file() {
    let folder = folder(&[("a.edn", ILLEGAL)]);
    assert_eq!(
        code(folder.path(), &["-m", "register", "a.edn", "--no-html"], ""),
        Some(1)
    );
    assert!(!folder.path().join("a.edn.html").exists());
    assert_eq!(
        code(
            folder.path(),
            &["-m", "register", "a.edn", "--html", "b"],
            ""
        ),
        Some(1)
    );
    assert!(folder.path().join("b").exists() && !folder.path().join("a.edn.html").exists());
}

#[test]
fn unwritable_picture_keeps_the_verdict() {
    let folder = folder(&[("a.edn", BANK)]);
    let arguments = ["-m", "bank", "a.edn", "--html", "no/such/folder.html"];
    let output = run(folder.path(), &arguments, "");
    assert_eq!(output.status.code(), Some(1));
    let error = String::from_utf8(output.stderr).expect("UTF-8");
    assert!(
        error.starts_with("trandb-check: no/such/folder.html: "),
        "{error}"
    );
}

#[test]
fn truncated_history_is_reported_with_its_line() {
    let folder = folder(&[("a.edn", "{:process 0 :type :invoke :f :read}\n{:process 0")]);
    insta::assert_snapshot!(transcript(folder.path(), &["-m", "register", "a.edn"], ""));
}

#[test]
fn json_of_each_verdict() {
    let folder = folder(&[("legal", LEGAL), ("illegal", BANK), ("cut", "{:process 0")]);
    let json = |model: &str, file: &str| {
        let arguments = ["--json", "--no-html", "--model", model, file];
        transcript(folder.path(), &arguments, "")
    };
    let all = [
        json("register", "legal"),
        json("bank", "illegal"),
        json("bank", "cut"),
    ];
    insta::assert_snapshot!(all.join("\n"));
}

#[test]
fn history_without_effects_is_not_legal() {
    let folder = folder(&[]);
    let models = [
        ("register", ":write"),
        ("cas-register", ":write"),
        ("kv", ":get"),
        ("multi-register", ":txn"),
        ("set", ":read"),
        ("mutex", ":acquire"),
        ("list-append", ":txn"),
        ("rw-register", ":txn"),
        ("range-register", ":txn"),
        ("bank", ":read"),
        ("counter", ":read"),
        ("set-full", ":read"),
        ("long-fork", ":txn"),
    ];
    for (model, f) in models {
        let call = format!("{{:process 0, :type :invoke, :f {f}, :key 1, :value [[:r 1 nil]]}}");
        let failed = format!("{call}{}", call.replace(":invoke", ":fail"));
        let histories = [
            "[]",
            "{:process :nemesis, :type :info, :f :start}",
            "INFO [12:00] main - jepsen.core up\n",
            ":nemesis\t:info\t:start\tnil\n",
            "{\"process\":\"disk\",\"type\":\"info\"}\n",
            &failed,
        ];
        for history in histories {
            let output = run(folder.path(), &["-m", model], history);
            assert_eq!(output.status.code(), Some(2), "{model}: {history}");
            let text = String::from_utf8_lossy(&output.stdout);
            assert!(text.starts_with("unknown: "), "{model}: {history}: {text}");
        }
    }
    for history in ["[]", "{:type :invoke, :f :write, :value 1}"] {
        let streamed = ["-m", "register", "--stream"];
        assert_eq!(code(folder.path(), &streamed, history), Some(2));
    }
}

#[test]
fn history_without_reads_is_noted() {
    let folder = folder(&[]);
    let writes = &LEGAL[..LEGAL.find("{:process 1").expect("a read")];
    let output = run(folder.path(), &["-m", "register"], writes);
    assert_eq!(output.status.code(), Some(0));
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("note: no read returned"), "{text}");
}

#[test]
fn text_and_logs_are_checked() {
    let folder = folder(&[]);
    for header in ["", "INFO [12:00:00,855] jepsen worker 0 - jepsen.util "] {
        for (found, expected) in [("1", 0), ("7", 1)] {
            let events = [
                "0\t:invoke\t:write\t1",
                "0\t:ok\t:write\t1",
                "1\t:invoke\t:read\tnil",
                &format!("1\t:ok\t:read\t{found}"),
            ];
            let history: String = events.map(|event| format!("{header}{event}\n")).concat();
            let exit_code = code(folder.path(), &["-m", "register"], &history);
            assert_eq!(exit_code, Some(expected), "{history}");
        }
    }
}

#[test]
fn independent_objects_are_checked_separately() {
    let folder = folder(&[]);
    // Each history has two objects. Only the second read of the second object can be illegal.
    let cases = [
        ("register", ":write", "4", ":read", "nil", "4", "5"),
        ("cas-register", ":cas", "[nil 4]", ":read", "nil", "4", "5"),
        ("set", ":add", "4", ":read", "nil", "[4]", "[4 5]"),
        ("set-full", ":add", "4", ":read", "nil", "[4]", "[]"),
        ("counter", ":add", "4", ":read", "nil", "4", "8"),
        ("bank", ":read", "nil", ":read", "nil", "{0 1}", "{0 2}"),
        (
            "list-append",
            ":txn",
            "[[:append 0 4]]",
            ":txn",
            "[[:r 0 nil]]",
            "[[:r 0 [4]]]",
            "[[:r 0 []]]",
        ),
    ];
    for (model, write, value, read, asked, legal, illegal) in cases {
        for (found, expected) in [(legal, 0), (illegal, 1)] {
            let written = if model == "bank" { "{0 1}" } else { value };
            let object = |key: usize| {
                let found = if key == 0 { legal } else { found };
                format!(
                    "{{:process 0, :type :invoke, :f {write}, :value [{key} {value}]}}
                     {{:process 0, :type :ok, :f {write}, :value [{key} {written}]}}
                     {{:process 0, :type :invoke, :f {read}, :value [{key} {asked}]}}
                     {{:process 0, :type :ok, :f {read}, :value [{key} {found}]}}\n"
                )
            };
            let history = [0, 1].map(object).concat();
            let exit_code = code(folder.path(), &["-m", model], &history);
            assert_eq!(exit_code, Some(expected), "{model}: {history}");
        }
    }
}

#[test]
fn stream_rejects_independent_sets() {
    let read = "{:process 0, :type :invoke, :f :read, :value [0 nil]}";
    let folder = folder(&[]);
    let output = run(folder.path(), &["-m", "set", "--stream"], read);
    assert_eq!(output.status.code(), Some(2));
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(
        text.contains("--stream checks a single one with this model"),
        "{text}"
    );
}

#[test]
fn reads_standard_input() {
    let folder = folder(&[]);
    for arguments in [&["-m", "register"][..], &["-m", "register", "-"]] {
        assert_eq!(code(folder.path(), arguments, LEGAL), Some(0));
        assert_eq!(code(folder.path(), arguments, ILLEGAL), Some(1));
        assert_eq!(code(folder.path(), arguments, ""), Some(2));
    }
    assert_eq!(
        fs::read_dir(folder.path()).expect("a folder").count(),
        0,
        "nothing is written"
    );
    let drawn = ["-m", "register", "--html", "x.html"];
    assert_eq!(code(folder.path(), &drawn, ILLEGAL), Some(1));
    assert!(folder.path().join("x.html").exists());
}

#[test]
fn stream_checks_while_reading() {
    let folder = folder(&[]);
    let arguments = ["-m", "register", "--stream"];
    assert_eq!(code(folder.path(), &arguments, LEGAL), Some(0));
    assert_eq!(code(folder.path(), &arguments, ILLEGAL), Some(1));
    assert_eq!(
        code(folder.path(), &arguments, &LEGAL[..LEGAL.len() - 9]),
        Some(2)
    );
    // An operation that never returns does not affect the others.
    let open = "{:process 0 :type :invoke :f :write :value 2}\n".to_owned();
    let later = LEGAL.replace(":process 0", ":process 7");
    assert_eq!(code(folder.path(), &arguments, &(open + &later)), Some(0));
}

#[test]
fn invalid_arguments_exit_with_two() {
    let folder = folder(&[("a.edn", LEGAL)]);
    let cases: [&[&str]; 13] = [
        &["a.edn"],
        &["-m", "queue", "a.edn"],
        &["-m", "register", "a.edn", "--verbose"],
        &["-m", "register", "a.edn", "--format", "xml"],
        &["-m", "register", "a.edn", "--initial", "[1"],
        &["-m", "register", "a.edn", "--time-limit", "-1"],
        &["-m", "register", "a.edn", "--consistency", "serializable"],
        &["-m", "set", "a.edn", "--initial", "0"],
        &["-m", "bank", "a.edn", "--stream"],
        &[
            "-m",
            "register",
            "a.edn",
            "--stream",
            "--memory-limit",
            "1GiB",
        ],
        &["-m", "register", "a.edn", "--total", "5"],
        &["-m", "register", "a.edn", "--html", "x", "--no-html"],
        &["-m", "register", "no-such-file"],
    ];
    for arguments in cases {
        let output = run(folder.path(), arguments, "");
        assert_eq!(output.status.code(), Some(2), "{arguments:?}");
        assert!(output.stdout.is_empty(), "{arguments:?}");
        assert!(!output.stderr.is_empty(), "{arguments:?}");
    }
    assert_eq!(
        code(folder.path(), &["-m", "register", "."], ""),
        Some(2),
        "a folder"
    );
}

#[test]
fn initial_flag_sets_the_initial_value() {
    let folder = folder(&[]);
    let read = "{:type :invoke :f :read} {:type :ok :f :read :value 5}";
    for (initial, expected) in [("0", 1), ("5", 0), ("nil", 1)] {
        let arguments = ["-m", "register", "--initial", initial];
        assert_eq!(
            code(folder.path(), &arguments, read),
            Some(expected),
            "{initial}"
        );
    }
}

#[test]
fn verdict_suggests_another_initial_value() {
    let folder = folder(&[]);
    let cases = [
        ("cas-register", ":cas", "[0 3]", "[0 3]"),
        ("register", ":read", "nil", "0"),
        ("multi-register", ":txn", "[[:r 1 nil]]", "[[:r 1 0]]"),
    ];
    for (model, f, asked, answered) in cases {
        let history = format!(
            "{{:process 0, :type :invoke, :f {f}, :value {asked}}}
             {{:process 0, :type :ok, :f {f}, :value {answered}}}"
        );
        let text = |arguments: &[&str]| {
            let output = run(folder.path(), arguments, &history);
            let text = String::from_utf8(output.stdout).expect("UTF-8");
            (
                output.status.code(),
                text.contains("initial value of registers or keys is 0"),
            )
        };
        assert_eq!(text(&["-m", model]), (Some(1), true), "{model}");
        assert_eq!(text(&["-m", model, "--initial", "1"]), (Some(1), false));
        assert_eq!(text(&["-m", model, "--initial", "0"]), (Some(0), false));
    }
    let (code, text) = {
        let output = run(folder.path(), &["-m", "register"], ILLEGAL);
        (
            output.status.code(),
            String::from_utf8_lossy(&output.stdout).into_owned(),
        )
    };
    assert_eq!(code, Some(1));
    assert!(!text.contains("note: "), "{text}");
}

/// The default agrees with Knossos. `--initial nil` makes nil a value.
#[test]
fn nil_reads_in_maps_are_unknown() {
    let folder = folder(&[]);
    let history = LEGAL.replace(":read :value 1", ":read :value nil");
    let default = ["-m", "register"];
    let expect_nil = ["-m", "register", "--initial", "nil"];
    let read = "{:process 1 :type :invoke :f :read} {:process 1 :type :ok :f :read :value 1}";
    assert_eq!(
        code(folder.path(), &default, &(history.clone() + read)),
        Some(0)
    );
    assert_eq!(code(folder.path(), &expect_nil, &history), Some(1));
}

#[test]
fn output_has_no_control_characters() {
    let folder = folder(&[]);
    let hostile = BANK.replace("{0 10, 1 1}", "{\"\\u001b[2J\\u202e\\u009b\" 10}");
    for arguments in [&["-m", "bank"][..], &["-m", "bank", "--json"]] {
        let output = run(folder.path(), arguments, &hostile);
        assert_eq!(output.status.code(), Some(1));
        let text = String::from_utf8(output.stdout).expect("UTF-8");
        assert!(text.contains("[2J"), "{text}");
        let acts = |c: char| (c.is_control() && c != '\n') || c == '\u{202e}';
        assert!(!text.contains(acts), "{text:?}");
    }
    let unknown = "{:type :invoke :f \"\\u001b[2J\"}";
    let output = run(folder.path(), &["-m", "bank"], unknown);
    assert_eq!(output.status.code(), Some(2));
    assert!(!output.stderr.contains(&0x1b), "{output:?}");
}

#[test]
fn picture_never_overwrites_the_history() {
    let folder = folder(&[("a.edn", BANK)]);
    let output = run(
        folder.path(),
        &["-m", "bank", "a.edn", "--html", "./a.edn"],
        "",
    );
    assert_eq!(output.status.code(), Some(2));
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(
        text.contains("--html would overwrite the history"),
        "{text}"
    );
    let kept = fs::read_to_string(folder.path().join("a.edn")).expect("the history");
    assert_eq!(kept, BANK);
}

#[cfg(target_os = "linux")]
#[test]
fn named_pipe_is_read_once() {
    let folder = folder(&[]);
    let output = run(folder.path(), &["-m", "bank", "/dev/stdin"], BANK);
    assert_eq!(output.status.code(), Some(1));
    assert!(output.stderr.is_empty(), "{output:?}");
    let drawn = ["-m", "bank", "/dev/stdin", "--html", "a.html"];
    assert_eq!(code(folder.path(), &drawn, BANK), Some(1));
    assert!(folder.path().join("a.html").exists());
}

#[test]
fn stream_evidence_omits_absent_operations() {
    let folder = folder(&[("a.edn", ILLEGAL)]);
    let arguments = ["-m", "register", "--stream", "--no-html", "a.edn"];
    let output = run(folder.path(), &arguments, "");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        text.contains("operations that returned before it.\n"),
        "{text}"
    );
}

/// TranDB's format requires a new process number after an `info`, but other formats do not.
#[test]
fn only_foreign_formats_reuse_processes() {
    let folder = TempDir::new().expect("a folder");
    let others = "\
{:process 0 :type :invoke :f :write :value 1}
{:process 0 :type :info :f :write :value 1}
{:process 0 :type :invoke :f :read}
{:process 0 :type :ok :f :read :value VALUE}
";
    for (value, expected) in [("1", 0), ("2", 1)] {
        let history = others.replace("VALUE", value);
        for flags in [
            &["--model", "register"][..],
            &["--model", "register", "--stream"][..],
        ] {
            assert_eq!(
                code(folder.path(), flags, &history),
                Some(expected),
                "{value} {flags:?}"
            );
        }
    }
    let ours = "\
{\"process\":0,\"type\":\"invoke\",\"f\":\"write\",\"value\":1}
{\"process\":0,\"type\":\"info\",\"f\":\"write\"}
{\"process\":0,\"type\":\"invoke\",\"f\":\"read\"}
{\"process\":0,\"type\":\"ok\",\"f\":\"read\",\"value\":1}
";
    assert_eq!(code(folder.path(), &["--model", "register"], ours), Some(2));
}

#[test]
fn a_phantom_is_named_and_explained() {
    let history = r#"{"process":0,"type":"invoke","f":"txn","value":[["scan","day/",null],["w","day/ann",1]]}
{"process":1,"type":"invoke","f":"txn","value":[["scan","day/",null],["w","day/bob",2]]}
{"process":0,"type":"ok","f":"txn","value":[["scan","day/",{}],["w","day/ann",1]]}
{"process":1,"type":"ok","f":"txn","value":[["scan","day/",{}],["w","day/bob",2]]}
"#;
    let folder = folder(&[]);
    let arguments = ["-m", "range-register", "--consistency", "serializable"];
    insta::assert_snapshot!(transcript(folder.path(), &arguments, history));
}
