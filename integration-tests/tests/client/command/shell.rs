//! `trandb shell`, from a pipe and on a pseudo-terminal.

use std::{fs, path::Path, process::Command};

use trandb_integration_tests::process::cli_command;
use trandb_processes::profile_dir;

use super::{Shell, terminal::Terminal};

/// Starts a shell that keeps its history below `state`.
fn open(shell: &Shell, state: &Path) -> Terminal {
    let mut command = cli_command(shell.0.address());
    command.env("TERM", "xterm").env("XDG_STATE_HOME", state);
    Terminal::open(command.arg("shell"))
}

#[test]
fn lines_from_a_pipe_run_until_the_first_failure() {
    let shell = Shell::with(["a"]);
    let lines = "\u{feff}# a comment\r\n\r\nput -q 'b c' \"it's\"\r\ntrandb list\nget none\nput -q late 1\n";
    let ran = shell.feed("shell", lines);
    assert_eq!(
        (ran.code, ran.stdout.as_str()),
        (Some(1), "a\nb c\n"),
        "{ran:?}"
    );
    assert_eq!(shell.ok("get --prefix b"), "b c\tit's");
    assert_eq!(shell.code("get late"), Some(1));
    assert_eq!(
        shell.feed("shell --json", "count\nexit\ncount").stdout,
        "{\"count\":2}\n"
    );
    let ran = shell.feed("shell", &"x".repeat((1 << 20) + 1));
    assert!(ran.stderr.contains("a line has at most"));
    let ran = shell.feed("shell", "\nget 'a");
    assert_eq!(ran.stderr, "error: line 2: a quote is not closed\n");
}

#[test]
fn tab_completes_commands_options_and_keys_by_folder() {
    let many = (0..2_500).map(|number| format!("user/all:{number}"));
    let shell = Shell::with(many.chain(["user/with space".to_owned()]));
    let state = tempfile::tempdir().expect("a folder");
    let mut terminal = open(&shell, state.path());
    terminal.press("get u\t", "user/");
    terminal.press("\t\t", "user/with space");
    terminal.enter("w\t--js\t", r#"{"key":"user/with space","#);
    terminal.enter("cou\tu\ta\t", "2500");
    terminal.close();
}

#[test]
fn history_outlasts_the_shell_and_has_no_secrets() {
    let shell = Shell::with(["a"]);
    let state = tempfile::tempdir().expect("a folder");
    let mut terminal = open(&shell, state.path());
    terminal.enter("add a 40", "41");
    terminal.enter("get none --token secret", "has no value");
    terminal.enter("AUTH secret", "unrecognized");
    terminal.enter("get 'secret", "not closed");
    terminal.enter("get redis://ada:secret@host", "has no value");
    terminal.enter(&format!("get trandb_{:x<32}", "secret"), "has no value");
    terminal.enter(" get secret", "has no value");
    terminal.close();
    let history = fs::read_to_string(state.path().join("trandb/history")).expect("a history");
    assert!(!history.contains("secret"), "{history}");
    let mut terminal = open(&shell, state.path());
    terminal.enter("\x1b[A", "81");
    terminal.close();
}

#[test]
fn pasted_lines_run_until_ctrl_c() {
    for (begin, end) in [("", ""), ("\x1b[200~", "\x1b[201~")] {
        let (shell, state) = (Shell::with(["a"]), tempfile::tempdir().expect("a folder"));
        let mut terminal = open(&shell, state.path());
        let lines = "add a\rput j {\"a\": 1}\rwatch --initial\rdelete a";
        terminal.press(&format!("{begin}{lines}{end}\r"), "synced");
        terminal.press("\x03", "trandb> ");
        terminal.close();
        assert_eq!(shell.ok("get a"), "2");
        assert_eq!(shell.ok("get j"), r#"{"a": 1}"#);
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn shell_outlasts_its_program_file() {
    let (shell, folder) = (
        Shell::with(["a"]),
        tempfile::tempdir_in(profile_dir()).expect("a folder"),
    );
    let program = folder.path().join("trandb");
    fs::hard_link(profile_dir().join("trandb"), &program).expect("a link");
    let mut command = Command::new(&program);
    command.arg(format!("--endpoint={}", shell.0.address()));
    let mut terminal = Terminal::open(command.args(["shell", "--no-history"]).env("TERM", "xterm"));
    fs::remove_file(&program).expect("removed");
    terminal.enter("add a 40", "41");
    terminal.close();
}
