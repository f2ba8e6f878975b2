//! The command line and the health check of the binary.
//!
//! The integration tests cover the service. They run this binary, which `cargo test` builds because
//! this crate has an integration test.

use std::{
    collections::BTreeSet,
    net::TcpListener,
    process::{Command, Output},
};

use clap::{CommandFactory as _, Parser as _};
use trandb_config::{CommandLine, MemberConfig};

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
    let expected = format!("trandb-server {}\n", env!("CARGO_PKG_VERSION"));
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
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
