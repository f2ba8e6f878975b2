//! The commands `mirror`, `backup --follow` and `restore`, with servers that have TLS and tokens.

use std::{net::SocketAddr, path::Path, process::Stdio};

use serde_json::{Value, json};
use trandb_archive::{Archive, Time};
use trandb_integration_tests::{
    TEST_TIMEOUT, eventually,
    process::{ProcessOutput, ServerProcess, cli_command, run_cli},
};
use trandb_processes::{ChildProcess, Signal, redirect_output};

use super::secrets::{Secrets, TLS, borrow, token};

/// A plain server, which is the default endpoint of all commands, and a secured one.
struct Servers {
    plain: ServerProcess,
    secured: ServerProcess,
    secrets: Secrets,
}

impl Servers {
    fn start() -> Self {
        Self::start_with(None)
    }

    /// `tokens` replaces the usual rights.
    fn start_with(tokens: Option<&Value>) -> Self {
        let secrets = Secrets::new();
        if let Some(tokens) = tokens {
            secrets.set_tokens(tokens);
        }
        secrets.write("admin", &token("admin"));
        Self {
            plain: ServerProcess::start(&[]),
            secured: secrets.start(&format!("{TLS} --tokens @tokens")),
            secrets,
        }
    }

    /// Adds the flags that send `command` to the secured server.
    fn at_secured(&self, command: &str) -> String {
        let address = self.secured.address();
        format!("{command} --endpoint https://{address} --ca-cert @ca.pem --token-file @admin")
    }

    fn run(&self, command: &str) -> ProcessOutput {
        let flags = self.secrets.flags(command);
        run_cli(self.plain.address(), &borrow(&flags), Stdio::null())
    }

    #[track_caller]
    fn ok(&self, command: &str) -> String {
        let ran = self.run(command);
        assert_eq!(ran.code, Some(0), "{command}: {ran:?}");
        ran.stdout.trim_end().to_owned()
    }

    /// Starts a command, and waits until it has printed `expected`.
    async fn spawn(&self, command: &str, expected: &str) -> ChildProcess {
        let mut process = cli_command(self.plain.address());
        process.args(self.secrets.flags(command));
        let log = self.secrets.flags("@log").remove(0);
        redirect_output(&mut process, Path::new(&log)).expect("a file");
        let child = ChildProcess::spawn(&mut process).expect("the command");
        eventually(expected, async || {
            self.secrets.read("log").contains(expected)
        })
        .await;
        child
    }
}

fn exit_code(mut process: ChildProcess) -> Option<i32> {
    let status = process.wait_timeout(TEST_TIMEOUT);
    status.expect("our own child").expect("in time").code()
}

fn mirror_to(target: SocketAddr, flags: &str) -> String {
    format!("mirror --to https://{target} {flags}")
}

#[tokio::test]
async fn mirror_names_the_flags_that_its_target_needs() {
    let servers = Servers::start();
    let target = servers.secured.address();
    // The target must not get the token of the source.
    let refused = servers.run(&mirror_to(
        target,
        "--to-ca-cert @ca.pem --token-file @admin",
    ));
    assert_eq!(refused.code, Some(4), "{refused:?}");
    assert!(
        refused.stderr.contains("hint: --to-token-file"),
        "{refused:?}"
    );

    let untrusted = mirror_to(target, "--to-ca-cert @peer-ca.pem --retries 0");
    servers.spawn(&untrusted, "hint: --to-ca-cert").await;
    let log = servers.secrets.read("log");
    assert!(log.contains("trying again"), "{log}");
}

#[tokio::test]
async fn mirror_runs_until_its_target_is_promoted() {
    let servers = Servers::start();
    servers.ok("put copied 1");
    let flags = "--to-ca-cert @ca.pem --to-token-file @admin";
    let command = mirror_to(servers.secured.address(), flags);
    let mirror = servers.spawn(&command, "holds the source").await;
    servers.ok("put followed 2");
    eventually("the write is mirrored", async || {
        servers.run(&servers.at_secured("get followed")).code == Some(0)
    })
    .await;
    servers.ok(&servers.at_secured("mirror status"));

    servers.ok(&servers.at_secured("mirror promote"));
    assert_eq!(exit_code(mirror), Some(4));
    assert_eq!(servers.ok(&servers.at_secured("list")), "copied\nfollowed");
}

#[tokio::test]
async fn follower_continues_after_its_death() {
    let servers = Servers::start();
    servers.ok(&servers.at_secured("put copied 1"));
    let follow = servers.at_secured("backup --follow @backups");
    let first = format!("{follow} --keep 72h");
    servers.spawn(&first, "saved all changes").await.kill();
    servers.ok(&servers.at_secured("put missed 2"));
    let written = Time(Time::now().0 + 250);

    let follower = servers.spawn(&follow, "continuing with").await;
    let archive = Archive::new(Path::new(&servers.secrets.flags("@backups")[0]));
    eventually("the write is saved", async || {
        archive.moment(Some(written)).is_ok()
    })
    .await;
    follower.signal(Signal::SIGINT).expect("our own child");
    assert_eq!(exit_code(follower), Some(130));
    let kept = archive.retention().expect("readable");
    assert_eq!(kept, Some(std::time::Duration::from_hours(72)));
    servers.ok("restore @backups");
    assert_eq!(servers.ok("list"), "copied\nmissed");
}

#[tokio::test]
async fn token_for_the_keys_of_a_backup_can_restore_it() {
    let servers = Servers::start_with(Some(
        &json!({ "admin": { "read": ["app/"], "write": ["app/"] } }),
    ));
    servers.ok("put app/1 one");
    servers.ok("put app/2 two --ttl 1h");
    servers.ok("backup @backup");
    for command in ["restore @backup", "restore @backup --resume"] {
        let ran = servers.run(&servers.at_secured(command));
        assert!(
            ran.code == Some(0) && ran.stderr.contains("no claim"),
            "{ran:?}"
        );
    }
    assert_eq!(servers.ok(&servers.at_secured("list")), "app/1\napp/2");

    // The token may not open a snapshot of all keys, but a listing does.
    let run = |command: &str| servers.ok(&servers.at_secured(command));
    run("delete app/2");
    run(&format!(
        "put app/2 two --session {}",
        run("session open --ttl 1h")
    ));
    assert_eq!(run("export"), run("export app/"));
    assert!(run("export").ends_with(r#""text":"two","ttl":3600}"#));
}

#[tokio::test]
async fn repair_waits_out_a_rate() {
    let servers = Servers::start_with(Some(&json!({ "admin": { "admin": true, "rate": 1 } })));
    servers.ok("put app/1 one");
    servers.ok("backup @backup");
    servers.ok(&servers.at_secured("restore @backup --prefix app/ --retries 0"));
}

#[tokio::test]
async fn token_that_cannot_see_the_keys_passes_no_guard() {
    let blind = json!({ "admin": { "read": ["trandb/"], "write": [""] } });
    let servers = Servers::start_with(Some(&blind));
    servers.ok("put app/1 new");
    servers.ok("backup @backup");
    let mirror = mirror_to(
        servers.secured.address(),
        "--to-ca-cert @ca.pem --to-token-file @admin",
    );
    let assert_is_refused = |command: &str| {
        let refused = servers.run(command);
        assert!(
            refused.code == Some(4) && refused.stderr.contains("forbidden"),
            "{command}: {refused:?}"
        );
    };
    assert_is_refused(&mirror);
    assert_is_refused(&servers.at_secured("restore @backup"));
    assert_eq!(servers.ok(&servers.at_secured("list")), "");
    servers.ok(&servers.at_secured(r#"put trandb/mirror {"prefix":"","cursor":"any","time":0}"#));
    assert_is_refused(&servers.at_secured("mirror promote"));
}
