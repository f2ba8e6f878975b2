//! The command line itself.

use crate::{
    fake::{Fake, no_server},
    run::{Ran, command, trandb, trandb_at, trandb_fed},
};

#[test]
fn help_lists_every_exit_code() {
    let help = trandb(&["--help"]).ok();
    for code in [0, 1, 2, 3, 4, 5, 6, 7, 10, 127, 130, 141] {
        let row = format!("\n{code:>5}  ");
        assert!(help.contains(&row), "{code} is missing in:\n{help}");
    }
}

#[test]
fn help_lists_every_command_in_one_group() {
    let help = trandb(&["--help"]).ok();
    assert!(help.contains("\nCommands to read:\n  get "), "{help}");
    let (groups, _) = help.split_once("\nOptions").expect("options");
    for command in trandb_cli::command().get_subcommands() {
        let row = format!("\n  {} ", command.get_name());
        assert_eq!(groups.matches(&row).count(), 1, "{row} in:\n{help}");
    }
}

#[test]
fn short_help_names_every_command_on_one_screen() {
    let output = command(&["-h"]).env("COLUMNS", "80").output();
    let help = Ran::from(output.expect("it runs")).ok();
    assert!(help.lines().count() < 50, "{help}");
    assert!(help.lines().all(|line| line.len() <= 80), "{help}");
    let (groups, _) = help.split_once("\nOptions").expect("options");
    let words: Vec<_> = groups.split([' ', ',', '\n']).collect();
    for command in trandb_cli::command().get_subcommands() {
        assert!(words.contains(&command.get_name()), "{help}");
    }
}

#[test]
fn commands_of_redis_and_etcd_get_their_equivalent() {
    let url = no_server();
    for (line, tip) in [
        (
            "set a 1",
            "use `trandb put [--ttl 60s] [--if-absent] KEY VALUE`",
        ),
        ("del a", "use `trandb delete KEY`"),
        ("expire a 10", "use `trandb ttl KEY 60s`"),
        ("TTL a", "use `trandb ttl KEY`"),
        ("incr a", "use `trandb add KEY AMOUNT`"),
        ("keys a*", "use `trandb list PREFIX_WITHOUT_WILDCARDS`"),
        ("delte a", "'delete'"),
    ] {
        let words: Vec<_> = line.split(' ').collect();
        let in_shell = trandb_fed(&url, &["shell"], line.as_bytes());
        for ran in [trandb_at(&url, &words), in_shell] {
            let stderr = ran.fails_with(2);
            let tips: Vec<_> = stderr.lines().filter(|it| it.contains("tip:")).collect();
            assert!(matches!(tips[..], [only] if only.contains(tip)), "{stderr}");
        }
    }
    // A session is not deleted like a key.
    let stderr = trandb(&["session", "del"]).fails_with(2);
    assert!(!stderr.contains("delete"), "{stderr}");
}

#[test]
fn illegal_arguments_send_nothing() {
    let fake = Fake::start();
    let long_key = "k".repeat(1025);
    let cases: &[(&[&str], &str)] = &[
        (&["get", ""], "a key has at least 1 byte"),
        (&["get", ".."], "are not keys"),
        (&["get", &long_key], "at most 1024 bytes"),
        (&["put", "a"], "required"),
        (&["put", "a", "v", "--file", "f"], "cannot be used"),
        (&["put", "a", "-v"], "unexpected argument"),
        (&["put", "a", "v", "--if-version", "7"], "not a version"),
        (
            &["put", "a", "v", "--if-absent", "--if-version", "e1-1"],
            "cannot be used",
        ),
        (&["get", "a", "--raw", "--json"], "cannot be used"),
        (&["list", "--limit", "0"], "0 is not in 1.."),
        (&["import", "--concurrency", "0"], "not in"),
        (&["import", "--concurrency", "65"], "not in"),
        (&["import", "--from-line", "0"], "not in"),
        (&["status", "--timeout", "10"], "looks like 500ms"),
        (&["status", "--timeout", "0s"], "must not be zero"),
        (&["status", "--retries", "-1"], "unexpected argument"),
        (&["lock", "a"], "required"),
        (&["elect", "a", "--", "true"], "required"),
        (&["elect", "a", "v", "--follow"], "cannot be used"),
        (&["elect", "a", "--ttl=5"], "required"),
        (&["elect", "a", "--follow", "--wait=1s"], "cannot be used"),
        (&["elect", "a", "v", "--kill-after=1s"], "required"),
        (&["lock", "a", "--ttl=1.5s", "--", "true"], "looks like 30"),
        (&["--json", "list", "--raw"], "no effect with '--json'"),
        (&["get", "a", "--client-key=k"], "without '--client-cert'"),
        (&["mirror", "--prefix=p", "promote"], "before 'promote'"),
        (&["backup", "--keep=1h", "verify", "f"], "before 'verify'"),
        (&["serve"], "unrecognized subcommand"),
        (&[], "Usage"),
    ];
    for (arguments, why) in cases {
        let stderr = trandb_at(&fake.url(), arguments).fails_with(2);
        assert!(stderr.contains(why), "{arguments:?}: {stderr}");
    }
    let stderr = trandb_at("localhost", &["status"]).fails_with(2);
    assert!(stderr.contains("neither http://"), "{stderr}");
    assert_eq!(fake.requests(), [""; 0]);
}

#[test]
fn the_endpoint_may_come_from_the_environment() {
    let fake = Fake::with([("a", &b"1"[..])]);
    let output = command(&["get", "a"])
        .env("TRANDB_ENDPOINT", fake.url())
        .output();
    assert_eq!(output.expect("it runs").stdout, b"1");
    for argument in ["--help", "count"] {
        let output = command(&[argument])
            .env("TRANDB_ENDPOINT", "http://u:sesame@127.0.0.1:1")
            .output();
        let output = output.expect("it runs");
        let said = [output.stdout, output.stderr].concat();
        assert!(!String::from_utf8_lossy(&said).contains("sesame"));
    }
}

#[test]
fn empty_environment_variables_are_not_set() {
    // The command fails before it connects to the default endpoint.
    let mut command = command(&["import", "--input", "no/such/file"]);
    let output = command.env("TRANDB_ENDPOINT", "").output();
    Ran::from(output.expect("it runs")).fails_with(7);
}

#[test]
fn the_next_endpoint_is_asked_when_one_fails() {
    let fake = Fake::with([("a", &b"1"[..])]);
    let both = format!("{},{}", no_server(), fake.url());
    assert_eq!(trandb_at(&both, &["get", "a"]).ok(), "1");
}

#[test]
fn values_may_begin_with_a_dash() {
    let fake = Fake::start();
    trandb_at(&fake.url(), &["put", "negative", "-5"]).ok();
    trandb_at(&fake.url(), &["put", "--", "-key", "-value"]).ok();
    assert_eq!(fake.value("negative").as_deref(), Some(&b"-5"[..]));
    assert_eq!(fake.value("-key").as_deref(), Some(&b"-value"[..]));
}

#[test]
fn host_and_port_mean_http_unless_a_certificate_is_named() {
    let fake = Fake::with([("a", &b"1"[..])]);
    let address = fake.url().replace("http://", "");
    assert_eq!(trandb_at(&address, &["get", "a"]).ok(), "1");

    let folder = tempfile::tempdir().expect("a folder");
    let folder = folder.path().display().to_string();
    trandb(&["certs", &folder]).ok();
    let authority = format!("--ca-cert={folder}/ca.pem");
    let stderr = trandb_at(&address, &["get", "a", "--retries=0", &authority]).fails_with(5);
    assert!(stderr.contains("does not speak TLS"), "{stderr}");
    assert_eq!(fake.requests().len(), 1);
}

#[test]
fn bash_completes_commands_and_flags() {
    let script = trandb(&["completions", "bash"]).ok();
    let complete = |words: &str| {
        let call = format!(
            "{script}\nCOMP_WORDS=({words}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
            _trandb trandb \"${{COMP_WORDS[COMP_CWORD]}}\" \"${{COMP_WORDS[COMP_CWORD - 1]}}\"; echo \"${{COMPREPLY[*]}}\""
        );
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, call).expect("written");
        let output = std::process::Command::new("bash").arg(file.path()).output();
        Ran::from(output.expect("bash")).ok()
    };
    assert_eq!(complete("trandb ele"), "elect\n");
    assert_eq!(complete("trandb put --if-a"), "--if-absent\n");
}

#[test]
fn path_of_an_endpoint_needs_no_last_slash() {
    let url = format!("{}/db", no_server());
    let ran = trandb_at(&url, &["get", "a", "--retries=0"]);
    assert!(ran.stderr.contains(&format!("{url}/: ")), "{ran:?}");
}
