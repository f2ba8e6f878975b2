//! `trandb shell`, from a pipe and on a pseudo-terminal.

use std::{
    fs::{self, File},
    io::{Read as _, Write as _},
    iter,
    path::Path,
    process::Child,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
};

use nix::pty::openpty;
use trandb_integration_tests::{TEST_TIMEOUT, process::cli_command};

use super::Shell;

struct Terminal {
    /// After a failed test it ends with its terminal.
    process: Child,
    keyboard: File,
    output: mpsc::Receiver<Vec<u8>>,
    /// The output after the last expected text.
    unread: String,
}

impl Terminal {
    /// Starts a shell that keeps its history below `state`, and waits for its prompt.
    fn open(shell: &Shell, state: &Path) -> Self {
        let pty = openpty(None, None).expect("a terminal");
        let handle = || pty.slave.try_clone().expect("a handle");
        let mut command = cli_command(shell.0.address());
        command
            .arg("shell")
            .env("TERM", "xterm")
            .env("XDG_STATE_HOME", state);
        command.stdin(handle()).stdout(handle()).stderr(handle());
        let mut screen = File::from(pty.master);
        let keyboard = screen.try_clone().expect("a handle");
        let (sender, output) = mpsc::channel();
        thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(bytes @ 1..) = screen.read(&mut buffer) {
                let _ = sender.send(buffer[..bytes].to_vec());
            }
        });
        let mut terminal = Self {
            process: command.spawn().expect("the command"),
            keyboard,
            output,
            unread: String::new(),
        };
        terminal.press("", "trandb> ");
        terminal
    }

    /// Types `keys`, and waits for `expected`.
    #[track_caller]
    fn press(&mut self, keys: &str, expected: &str) {
        self.keyboard.write_all(keys.as_bytes()).expect("open");
        while !self.unread.contains(expected) {
            let Ok(bytes) = self.output.recv_timeout(TEST_TIMEOUT) else {
                panic!("no {expected:?} in {:?}", self.unread);
            };
            self.unread += &String::from_utf8_lossy(&bytes);
        }
        self.unread = self
            .unread
            .split_once(expected)
            .expect("found")
            .1
            .to_owned();
    }

    /// Runs a line that prints `expected`, and waits for the next prompt.
    #[track_caller]
    fn enter(&mut self, keys: &str, expected: &str) {
        self.press(&format!("{keys}\r"), expected);
        self.press("", "trandb> ");
    }

    fn close(mut self) {
        self.press("\x04", "");
        let end = iter::repeat_with(|| self.output.recv_timeout(TEST_TIMEOUT)).find(Result::is_err);
        assert_eq!(end, Some(Err(RecvTimeoutError::Disconnected)));
        assert!(self.process.wait().expect("our own child").success());
    }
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
    let ran = shell.feed("shell", "\nget 'a");
    assert_eq!(ran.stderr, "error: line 2: a quote is not closed\n");
}

#[test]
fn tab_completes_commands_options_and_keys_by_folder() {
    let many = (0..2_500).map(|number| format!("user/all/{number}"));
    let shell = Shell::with(many.chain(["user/with space".to_owned()]));
    let state = tempfile::tempdir().expect("a folder");
    let mut terminal = Terminal::open(&shell, state.path());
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
    let mut terminal = Terminal::open(&shell, state.path());
    terminal.enter("add a 40", "41");
    terminal.enter("get none --token secret", "has no value");
    terminal.enter(" get secret", "has no value");
    terminal.close();
    let history = fs::read_to_string(state.path().join("trandb/history")).expect("a history");
    assert!(!history.contains("secret"), "{history}");
    let mut terminal = Terminal::open(&shell, state.path());
    terminal.enter("\x1b[A", "81");
    terminal.close();
}
