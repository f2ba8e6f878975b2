//! `trandb lock` and `trandb elect`.

use std::{
    io::{BufRead as _, BufReader, Lines},
    process::{ChildStdout, Command, Stdio},
    thread,
    time::Duration,
};

use trandb_integration_tests::{
    TEST_TIMEOUT,
    process::{ProcessOutput, ServerProcess, cli_command, run_cli},
};
use trandb_processes::{ChildProcess, Signal, profile_dir};

use super::{
    Shell, json,
    terminal::{Terminal, in_new_session},
};

/// Works until it is ended, in a child of the shell. That child keeps the output open.
const ENDLESS: &str = "echo working; sleep 300 && echo late";

/// A command that runs beside the test.
struct Background {
    process: ChildProcess,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Background {
    fn start(shell: &Shell, arguments: &[&str]) -> Self {
        Self::of(cli_command(shell.0.address()).args(arguments))
    }

    /// Starts `script` under the lock `l`, and waits for its line `working`.
    fn holding(shell: &Shell, script: &str) -> Self {
        let lock = "lock l --ttl=1h --kill-after=100ms -- sh -c".split(' ');
        let mut holder = Self::start(shell, &lock.chain([script]).collect::<Vec<_>>());
        assert_eq!(holder.line().as_deref(), Some("working"));
        holder
    }

    fn of(command: &Command) -> Self {
        let mut command = in_new_session(command);
        command.stdout(Stdio::piped());
        let mut process = ChildProcess::spawn(&mut command).expect("the command");
        let lines = BufReader::new(process.take_pipes().0.expect("piped")).lines();
        Self { process, lines }
    }

    fn line(&mut self) -> Option<String> {
        self.lines.next().transpose().expect("text")
    }

    fn signal(&self, signal: Signal) {
        self.process.signal(signal).expect("our own child");
    }

    fn code(&mut self) -> Option<i32> {
        let status = self.process.wait_timeout(TEST_TIMEOUT);
        status.expect("our own child").expect("in time").code()
    }
}

/// Runs `script` under the lock `l`. Its `$0` is the command `trandb`.
fn locked(shell: &Shell, options: &[&str], script: &str) -> ProcessOutput {
    let program = profile_dir().join("trandb").display().to_string();
    let arguments = [
        &["lock", "l"],
        options,
        &["--", "sh", "-c", script, &program],
    ]
    .concat();
    run_cli(shell.0.address(), &arguments, Stdio::null())
}

#[test]
fn commands_under_a_lock_run_one_by_one() {
    let shell = Shell::with(["n"]);
    let script = r#"n=$("$0" get n) && sleep 0.1 && "$0" put -q n $((n + 1)) && echo $n $TRANDB_FENCING_TOKEN"#;
    let run = || {
        let ran = locked(&shell, &["--ttl=1m"], script);
        let (turn, token) = ran.stdout.trim().split_once(' ').expect(&ran.stderr);
        (
            turn.parse::<u8>().expect(turn),
            token.parse::<u128>().expect(token),
        )
    };
    let mut turns = thread::scope(|scope| {
        [(); 4]
            .map(|()| scope.spawn(run))
            .map(|it| it.join().expect("no panic"))
    });
    turns.sort_unstable();
    assert_eq!(turns.map(|(turn, _)| turn), [1, 2, 3, 4]);
    assert!(
        turns.is_sorted_by(|earlier, later| earlier.1 < later.1),
        "{turns:?}"
    );
    assert_eq!(shell.ok("list"), "n");
}

#[test]
fn lock_is_released_however_the_command_ends() {
    let shell = Shell::with(["a"]);
    for (script, code) in [("exit 42", 42), ("kill -9 $$", 137)] {
        let ran = locked(&shell, &["--no-wait"], script);
        assert_eq!((ran.code, ran.stderr.as_str()), (Some(code), ""));
    }
    assert_eq!(shell.code("lock l --no-wait -- no/such/program"), Some(127));
    assert_eq!(shell.code("get l"), Some(1));
}

#[test]
fn command_gets_the_endpoint_of_its_lock() {
    let shell = Shell::with(["a"]);
    let address = shell.0.address();
    let script = format!(
        r#"unset TRANDB_ENDPOINT; "$0" --endpoint {address} lock m -- printenv TRANDB_ENDPOINT"#
    );
    let ran = locked(&shell, &["--ttl=1m"], &script);
    assert_eq!(ran.stdout.trim(), format!("http://{address}"));
}

#[test]
fn version_of_the_lock_guards_a_transaction() {
    let shell = Shell::with(["a"]);
    let guarded = r#"printf 'check l %s\nput k 1' $TRANDB_LOCK_VERSION | "$0" txn"#;
    assert_eq!(locked(&shell, &["--ttl=1m"], guarded).code, Some(0));
    let late = format!(r#""$0" delete l; {guarded}"#);
    let late = locked(&shell, &["--ttl=1m"], &late);
    assert_eq!(late.code, Some(3));
    assert!(late.stderr.contains("has finished without it"), "{late:?}");
    let unguarded = locked(&shell, &["--ttl=1m"], r#""$0" delete l"#);
    assert_eq!(unguarded.code, Some(10));
}

#[test]
fn lost_lock_refuses_the_nested_writes_to_its_database() {
    let (shell, other) = (Shell::with(["a"]), Shell::with(["a"]));
    let alias = format!("--endpoint http://localhost:{}", shell.0.address().port());
    for (option, nested, code) in [
        ("--no-wait", "put -q k 1".to_owned(), "10"),
        ("--no-wait", r#"lock m -- "$0" put -q k 1"#.to_owned(), "10"),
        (
            "--no-wait",
            format!("put -q k 1 --no-id --database any {alias}"),
            "10",
        ),
        (
            "--no-wait",
            format!("put -q k 1 --endpoint {}", other.0.address()),
            "0",
        ),
        ("--no-wait", "put -q k 1 --unguarded".to_owned(), "0"),
        ("--unguarded", "put -q k 1".to_owned(), "0"),
    ] {
        let script = format!(r#""$0" {nested} && "$0" delete l && "$0" {nested}; echo $?"#);
        let ran = locked(&shell, &["--ttl=1m", option], &script);
        assert_eq!(ran.stdout.trim(), code, "{nested}: {ran:?}");
        assert!(
            ran.stderr.contains("has finished without it"),
            "{nested}: {ran:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn lock_of_the_library_excludes_the_command() {
    let shell = Shell::with(["a"]);
    let client = shell.0.client();
    let lock = client
        .lock("l", Duration::from_hours(1))
        .await
        .expect("free");
    for option in ["--no-wait", "--wait=200ms"] {
        let ran = locked(&shell, &[option], "echo ran");
        assert_eq!((ran.code, ran.stdout.as_str()), (Some(3), ""), "{ran:?}");
        assert_eq!(ran.stderr.starts_with("waiting: "), option != "--no-wait");
    }
    assert!(lock.release().await.expect("released"));
    assert_eq!(locked(&shell, &["--no-wait"], "echo ran").stdout, "ran\n");
}

#[test]
fn lost_lock_ends_the_command_and_its_children() {
    for traps in ["", "trap '' TERM;"] {
        let shell = Shell::with(["a"]);
        let script = format!("{traps} {ENDLESS}");
        let mut holder = Background::start(
            &shell,
            &[
                "lock",
                "l",
                "--ttl=6",
                "--kill-after=100ms",
                "--",
                "sh",
                "-c",
                &script,
            ],
        );
        assert_eq!(holder.line().as_deref(), Some("working"));
        shell.ok("put l thief");
        assert_eq!(holder.code(), Some(10));
        assert_eq!(holder.line(), None);
        assert_eq!(shell.ok("get l"), "thief");
    }
}

#[test]
fn signal_reaches_the_command() {
    let shell = Shell::with(["a"]);
    let mut holder = Background::start(
        &shell,
        &["lock", "l", "--ttl=1h", "--", "sh", "-c", ENDLESS],
    );
    assert_eq!(holder.line().as_deref(), Some("working"));
    holder.signal(Signal::SIGTERM);
    assert_eq!(holder.code(), Some(128 + 15));
    assert_eq!(shell.code("get l"), Some(1));
}

#[test]
fn signal_ends_a_step_that_has_its_own_process_group() {
    let shell = Shell::with(["a"]);
    let step = "sh -c 'echo working; sleep 20 && echo late'";
    let mut holder = Background::holding(
        &shell,
        &format!("perl -e 'setpgrp; exec @ARGV' {step}; true"),
    );
    holder.signal(Signal::SIGTERM);
    assert_eq!((holder.line(), holder.code()), (None, Some(128 + 15)));
}

#[test]
fn script_that_exits_in_its_trap_leaves_no_worker() {
    let shell = Shell::with(["a"]);
    let script = "trap 'exit 1' TERM; (trap '' TERM; echo working; sleep 20 && echo late) & wait";
    let mut holder = Background::holding(&shell, script);
    holder.signal(Signal::SIGTERM);
    assert_eq!((holder.line(), holder.code()), (None, Some(1)));
}

#[test]
fn next_candidate_follows_a_leader_that_resigns() {
    let shell = Shell::with(["a"]);
    assert_eq!(shell.code("elect e"), Some(1));
    let mut observer = Background::start(&shell, &["elect", "e", "--follow"]);
    assert_eq!(observer.line().as_deref(), Some(""));
    let mut first = Background::start(&shell, &["elect", "e", "one", "--ttl=1h"]);
    let token = first.line().expect("elected");
    assert_eq!(observer.line().as_deref(), Some("one"));
    let mut second = Background::start(&shell, &["elect", "e", "two", "--ttl=1h"]);
    let leader = json(&shell.ok("elect e --json"));
    assert_eq!(
        (&leader["text"], &leader["fencing_token"]),
        (&"one".into(), &token.as_str().into())
    );

    first.signal(Signal::SIGINT);
    assert_eq!(first.code(), Some(0));
    let number = |token: String| token.parse::<u128>().expect("a number");
    assert!(number(second.line().expect("elected")) > number(token));
    let next = observer
        .line()
        .filter(|line| !line.is_empty())
        .or_else(|| observer.line());
    assert_eq!(next.as_deref(), Some("two"));
}

#[test]
fn leader_excludes_rivals_until_its_key_is_deleted() {
    let shell = Shell::with(["a"]);
    let published = format!("elect e one -- {}/trandb elect e", profile_dir().display());
    assert_eq!(shell.ok(&published), "one");
    let mut leader = Background::start(&shell, &["elect", "e", "two", "--ttl=6"]);
    leader.line().expect("elected");
    assert_eq!(shell.code("elect e three --no-wait -- true"), Some(3));
    assert_eq!(shell.ok("elect e"), "two");
    shell.ok("delete e");
    assert_eq!(leader.code(), Some(10));
}

#[test]
fn command_can_handle_each_signal_and_the_loss_of_its_lock() {
    let script = "trap 'echo INT; exit 21' INT; trap 'echo HUP; exit 22' HUP; trap 'echo USR1; exit 23' USR1; \
                  trap 'sleep 0.1; echo TERM; exit 0' TERM; echo working; for _ in $(seq 600); do sleep 0.1; done";
    for (signal, name, code) in [
        (Some(Signal::SIGINT), "INT", 21),
        (Some(Signal::SIGHUP), "HUP", 22),
        (Some(Signal::SIGUSR1), "USR1", 23),
        (None, "TERM", 10),
    ] {
        let (shell, lock) = (
            Shell::with(["a"]),
            "lock l --ttl=6 --kill-after=5s --wait=1m -- sh -c",
        );
        let arguments: Vec<_> = lock.split(' ').chain([script]).collect();
        let mut holder = Background::start(&shell, &arguments);
        assert_eq!(holder.line().as_deref(), Some("working"));
        match signal {
            Some(signal) => holder.signal(signal),
            None => drop(shell.ok("delete l")),
        }
        assert_eq!(holder.code(), Some(code));
        assert_eq!(holder.line().as_deref(), Some(name));
        assert_eq!(shell.code("get l"), Some(1));
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux adopts orphans")]
fn no_descendant_outlives_a_killed_process() {
    let script = format!("trap '' TERM; (setsid sh -c '{ENDLESS}' &); sleep 300 && echo late");
    let shell = Shell::with(["a"]);
    let mut front = Background::holding(&shell, &script);
    front.signal(Signal::SIGKILL);
    assert_eq!(front.line(), None);
    assert_eq!(shell.code("get l"), Some(1));
    for (victim, code) in [("$$", 137), ("$PPID", 10)] {
        let ran = locked(
            &shell,
            &[],
            &format!("(sleep 30 && echo late) & kill -9 {victim}; wait"),
        );
        assert_eq!((ran.code, ran.stdout.as_str()), (Some(code), ""));
    }
}

#[test]
fn command_is_warned_and_killed_while_renewals_fail() {
    let server = ServerProcess::start(&[]);
    let script =
        "trap 'echo TERM' TERM; echo working; for _ in $(seq 30); do sleep 1; done; echo late";
    let lock = "lock l --ttl=6 --kill-after=1h -- sh -c".split(' ');
    let mut holder = Background::of(cli_command(server.address()).args(lock).arg(script));
    assert_eq!(holder.line().as_deref(), Some("working"));
    drop(server);
    assert_eq!(holder.line().as_deref(), Some("TERM"));
    assert_eq!((holder.line(), holder.code()), (None, Some(10)));
}

/// Opens an interactive bash that has the command `trandb` as `$T`.
fn bash(shell: &Shell) -> Terminal {
    let mut bash = Command::new("bash");
    bash.args(["--norc", "--noprofile", "-i"])
        .envs([("PS1", "trandb> "), ("TERM", "dumb"), ("HISTFILE", "")])
        .env("TRANDB_ENDPOINT", shell.0.address().to_string())
        .env("T", profile_dir().join("trandb"));
    Terminal::open(&bash)
}

#[test]
fn stopped_job_keeps_its_lock_and_its_terminal() {
    let shell = Shell::with(["a"]);
    let mut terminal = bash(&shell);
    let ask = "echo $((6 * 7))?; read answer </dev/tty; echo got $answer";
    terminal.press(&format!(": | $T lock l --ttl=6 -- sh -c '{ask}'\r"), "42?");
    terminal.press("\x1a", "trandb> ");
    assert_eq!(shell.code("lock l --wait=7s -- true"), Some(3));
    terminal.press("fg\r", "--ttl");
    terminal.enter("yes", "got yes");
    terminal.close();
}

#[test]
fn ctrl_c_ends_the_script_around_the_lock() {
    let shell = Shell::with(["a"]);
    let mut terminal = bash(&shell);
    terminal.press(
        "bash -c '$T lock l -- $T watch --initial; $T put late 1'\r",
        "synced",
    );
    terminal.press("\x03", "trandb> ");
    terminal.enter("echo code $?", "code 130");
    terminal.close();
    assert_eq!(shell.ok("list"), "a");
}

#[test]
fn waiter_under_nohup_outlasts_a_hangup_and_its_session() {
    let shell = Shell::with(["l"]);
    let mut terminal = bash(&shell);
    let waiter = "(trap '' HUP; exec $T lock l -- sh -c 'kill -HUP $$; exit 42') &\r";
    terminal.press(waiter, "waiting: ");
    terminal.enter("kill -HUP $!; echo sent $?", "sent 0");
    let listed = json(&shell.ok("session list --json"));
    shell.ok(&format!(
        "session close {}",
        listed["session"].as_str().expect("an id")
    ));
    shell.ok("delete l");
    terminal.enter("wait $!; echo code $?", "code 42");
    terminal.close();
}

#[test]
fn script_that_exits_after_ctrl_c_leaves_no_worker() {
    let shell = Shell::with(["a"]);
    let mut terminal = bash(&shell);
    let script = r#"trap "exit 1" INT; (echo $((6 * 7))?; sleep 10; $T put late 1) & wait"#;
    // The reader of the pipe lives for as long as the worker.
    let job = format!("$T lock l -- sh -c '{script}' | (trap '' INT; cat)\r");
    terminal.press(&job, "42?");
    terminal.press("\x03", "trandb> ");
    terminal.close();
    assert_eq!(shell.ok("list"), "a");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux has `setsid`")]
fn command_in_a_session_of_its_own_runs_under_the_lock() {
    let shell = Shell::with(["a"]);
    let script = "exec setsid sh -c 'echo working; sleep 20 && echo late'";
    let mut holder = Background::holding(&shell, script);
    assert_eq!(shell.code("lock l --wait=500ms -- true"), Some(3));
    holder.signal(Signal::SIGTERM);
    assert_eq!((holder.line(), holder.code()), (None, Some(128 + 15)));
}
