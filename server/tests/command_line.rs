//! The command line and the health check of the binary.
//!
//! The integration tests cover the service. They run this binary, which `cargo test` builds because
//! this crate has an integration test.

use std::{
    collections::BTreeSet,
    net::TcpListener,
    process::{Command, Output},
    time::Duration,
};

use clap::{CommandFactory as _, Parser as _};
use trandb_config::{CommandLine, Config, MemberConfig};
use trandb_http::connection;
use trandb_storage::Fsync;

fn run(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_trandb-server"))
        .args(arguments)
        .output()
        .expect("the binary runs")
}

#[test]
fn help_names_every_flag_and_its_variable() {
    let output = run(&["--help"]);
    assert!(output.status.success());
    let help = String::from_utf8(output.stdout).expect("text");
    for name in [
        "listen",
        "shards",
        "memory-limit",
        "in-flight-limit",
        "connections-max",
        "header-timeout",
        "body-timeout",
        "write-timeout",
        "drain-delay",
        "drain-timeout",
        "log",
        "log-format",
    ] {
        assert!(help.contains(&format!("--{name} ")), "--{name}: {help}");
        let variable = format!("TRANDB_{}", name.to_uppercase().replace('-', "_"));
        assert!(help.contains(&variable), "{variable}: {help}");
    }
    assert!(help.contains("curl"), "an example to try: {help}");
}

#[test]
fn version_is_that_of_the_crate() {
    let output = run(&["--version"]);
    let line = String::from_utf8_lossy(&output.stdout);
    let build = line
        .strip_prefix(concat!("trandb-server ", env!("CARGO_PKG_VERSION"), " ("))
        .and_then(|rest| rest.strip_suffix(")\n"))
        .expect("the version and the build");
    let is_commit = build.len() == 7 && u32::from_str_radix(build, 16).is_ok();
    assert!(is_commit || ["debug build", "unknown commit"].contains(&build));
}

#[test]
fn health_check_fails_without_a_server() {
    // No server uses this port.
    let address = "127.0.0.1:1";
    let output = run(&["healthcheck", "--listen", address]);
    assert_eq!(output.status.code(), Some(1));
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains(address), "{said}");
}

/// Compose files and shells leave empty variables behind: `TRANDB_PEERS=${PEERS:-}`.
#[test]
fn empty_variables_count_as_not_set() {
    let free = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
    let address = free.expect("a free port").to_string();
    let command_line = CommandLine::command();
    let variables: Vec<_> = command_line
        .get_arguments()
        .filter_map(clap::Arg::get_env)
        .collect();
    assert!(variables.len() > 20, "{variables:?}");
    let output = Command::new(env!("CARGO_BIN_EXE_trandb-server"))
        .args(["healthcheck", "--listen", &address])
        .envs(variables.into_iter().map(|name| (name, "")))
        .output()
        .expect("the binary runs");
    let said = String::from_utf8_lossy(&output.stderr);
    // The variables were accepted, and the check ran.
    assert!(said.contains("no response from"), "{said}");
}

/// Returns the configuration of a node with these variables, each given as the flag of the same
/// name.
fn membership<'a>(variables: impl Iterator<Item = (&'a str, &'a str)>) -> MemberConfig {
    let flags = variables.flat_map(|(name, value)| {
        let flag = name.to_lowercase().replace('_', "-");
        [format!("--{flag}"), value.trim_matches('"').to_owned()]
    });
    let line = std::iter::once("trandb-server".to_owned()).chain(flags);
    let line = CommandLine::try_parse_from(line).expect("settings of the server");
    let config = line.config;
    let membership = config.cluster.member_config(config.listen);
    membership.expect("legal").expect("a node of a cluster")
}

/// Some variables are shared by all nodes, others belong to one.
#[test]
fn compose_file_describes_one_cluster() {
    let file = include_str!("../../docker/compose.yaml");
    let (shared, services) = file.split_once("\nservices:\n").expect("services");
    let variables = |text: &'static str| {
        let lines = text.lines().map(str::trim);
        lines.filter_map(|line| line.strip_prefix("TRANDB_")?.split_once(": "))
    };
    let services = services.split("<<: *node").skip(1);
    let nodes: Vec<MemberConfig> = services
        .map(|service| membership(variables(shared).chain(variables(service))))
        .collect();
    assert_eq!(nodes.len(), 3);
    let distinct =
        |text: fn(&MemberConfig) -> &String| nodes.iter().map(text).collect::<BTreeSet<_>>();
    assert_eq!(distinct(|node| &node.info.name).len(), 3);
    assert_eq!(distinct(|node| &node.info.client_addr).len(), 3);
    for node in &nodes {
        assert_eq!(node.bootstrap_expect, Some(3));
        let peers: BTreeSet<&String> = node.peers.iter().collect();
        assert_eq!(peers, distinct(|node| &node.info.peer_addr));
    }
}

fn config(flags: &str) -> Config {
    let line = ["trandb-server"]
        .into_iter()
        .chain(flags.split_whitespace());
    CommandLine::try_parse_from(line).expect("legal").config
}

#[test]
fn each_fsync_policy_is_passed_on() {
    for (flag, expected) in [
        ("", Fsync::Always),
        ("--fsync always", Fsync::Always),
        ("--fsync everysec", Fsync::EverySecond),
        ("--fsync never", Fsync::Never),
    ] {
        let config = config(&format!("--data-dir data {flag}"));
        let (_, fsync) = config.data.directory().expect("legal").expect("set");
        assert_eq!(fsync, expected, "{flag}");
    }
}

#[test]
fn backup_flags_make_the_schedule() {
    assert_eq!(config("").backup.schedule(), None);
    for (flags, expected) in [
        ("", (3_600, 24)),
        ("--backup-every 7d", (7 * 86_400, 24)),
        ("--backup-every 1s --backup-keep 100", (1, 100)),
    ] {
        let schedule = config(&format!("--backup-dir own {flags}"))
            .backup
            .schedule();
        let schedule = schedule.expect("a directory");
        assert_eq!((schedule.every.as_secs(), schedule.keep.get()), expected);
    }
}

/// A flag that is ignored for lack of another one would leave the server without a backup or a protection.
#[test]
fn incomplete_groups_of_flags_are_refused() {
    for flags in [
        "--backup-every 1h",
        "--backup-keep 3",
        "--backup-dir own --backup-keep 0",
        "--backup-dir own --backup-every 999ms",
        "--tls-cert file",
        "--tls-key file",
        "--tls-client-ca file",
        "--peer-tls-cert file --peer-tls-key file",
        "--peer-tls-cert file --peer-tls-ca file",
        "--peer-tls-key file",
        "--peer-tls-ca file",
        "--peer-tls-name nodes.example",
    ] {
        let line = ["trandb-server"].into_iter().chain(flags.split(' '));
        assert!(CommandLine::try_parse_from(line).is_err(), "{flags}");
    }
}

#[test]
fn each_limit_of_connections_has_its_flag() {
    let settings = connection::Settings::from(&config(
        "--header-timeout 1s --write-timeout 2s --drain-delay 3s --drain-timeout 4s --body-timeout 5s \
         --connections-max 6 --allowed-hosts a.example,b.example",
    ));
    let times = [
        settings.header_timeout,
        settings.write_timeout,
        settings.drain_delay,
        settings.drain_timeout,
    ];
    assert_eq!(times, [1, 2, 3, 4].map(Duration::from_secs));
    assert_eq!(settings.connections_max, 6);
    assert_eq!(settings.allowed_hosts, ["a.example", "b.example"]);
}

#[test]
fn defaults_expose_nothing_and_outlast_idle_clients() {
    let config = config("");
    assert_eq!(config.listen.to_string(), "127.0.0.1:8080");
    assert!(config.header_timeout > Duration::from_mins(1));
}
