//! A shell on a pseudo-terminal.

use std::{
    fs::File,
    io::{Read as _, Write as _},
    iter,
    process::{Child, Command},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
};

use nix::pty::openpty;
use trandb_integration_tests::TEST_TIMEOUT;

/// Returns `command` in a new session, with the default actions of signals, however the tests were started. A terminal
/// at its standard input becomes its controlling terminal. Rust would need `unsafe` for that.
pub(super) fn in_new_session(command: &Command) -> Command {
    let script = format!(
        "$SIG{{$_}} = 'DEFAULT' for qw(HUP INT QUIT TSTP TTIN TTOU); setsid; ioctl STDIN, {}, 0; exec @ARGV",
        nix::libc::TIOCSCTTY
    );
    let mut perl = Command::new("perl");
    perl.args(["-MPOSIX", "-e", &script])
        .env("PERL_BADLANG", "0");
    perl.arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => perl.env(name, value),
            None => perl.env_remove(name),
        };
    }
    perl
}

pub(super) struct Terminal {
    /// After a failed test it ends with its terminal.
    process: Child,
    keyboard: File,
    output: mpsc::Receiver<Vec<u8>>,
    /// The output after the last expected text.
    unread: String,
}

impl Terminal {
    /// Starts a shell, and waits for its prompt `trandb> `.
    pub(super) fn open(shell: &Command) -> Self {
        let pty = openpty(None, None).expect("a terminal");
        let handle = || pty.slave.try_clone().expect("a handle");
        let mut command = in_new_session(shell);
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
    pub(super) fn press(&mut self, keys: &str, expected: &str) {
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
    pub(super) fn enter(&mut self, keys: &str, expected: &str) {
        self.press(&format!("{keys}\r"), expected);
        self.press("", "trandb> ");
    }

    pub(super) fn close(mut self) {
        self.press("\x04", "");
        let end = iter::repeat_with(|| self.output.recv_timeout(TEST_TIMEOUT)).find(Result::is_err);
        assert_eq!(end, Some(Err(RecvTimeoutError::Disconnected)));
        assert!(self.process.wait().expect("our own child").success());
    }
}
