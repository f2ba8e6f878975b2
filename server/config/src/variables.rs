//! The variables that look like settings, but have no effect.

use std::{env, ffi::OsString};

use clap::{Command, CommandFactory as _, builder::Resettable};
use strsim::damerau_levenshtein;

use super::CommandLine;

/// The variables that the clients and their test doubles read, and that `trandb lock` sets.
const OF_CLIENTS: [&str; 10] = [
    "TRANDB_ENDPOINT",
    "TRANDB_DATABASE",
    "TRANDB_TOKEN",
    "TRANDB_TOKEN_FILE",
    "TRANDB_CA_CERT",
    "TRANDB_CLIENT_CERT",
    "TRANDB_CLIENT_KEY",
    "TRANDB_FENCING_TOKEN",
    "TRANDB_LOCK_VERSION",
    "TRANDB_SERVER",
];

/// A name with one of these parts asks for protection.
const PROTECTION_PARTS: [&str; 11] = [
    "TOKEN",
    "SECRET",
    "PASS",
    "AUTH",
    "CREDENTIAL",
    "TLS",
    "SSL",
    "CERT",
    "API_KEY",
    "ADMIN_KEY",
    "CLIENT_KEY",
];

/// So does a name with one of these words, with one typo.
const PROTECTION_WORDS: [&str; 4] = ["TOKEN", "TOKENS", "SECRET", "PASSWORD"];

/// A port of the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    Clients,
    Peers,
}

/// The reason why a variable has no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Defect {
    #[error("it is blank")]
    Blank,
    #[error("it is a setting of clients")]
    OfClients,
    #[error("it is no setting of the server")]
    Unknown,
}

/// The variables of an environment that look like settings, but have no effect.
#[derive(Debug, Default)]
pub struct Variables(Vec<(String, Defect)>);

impl FromIterator<(OsString, OsString)> for Variables {
    fn from_iter<I: IntoIterator<Item = (OsString, OsString)>>(environment: I) -> Self {
        let command = CommandLine::command();
        let known = command.get_arguments().filter_map(clap::Arg::get_env);
        let known: Vec<_> = known.collect();
        let diagnose = |(name, value): (OsString, OsString)| {
            let is_known = known.contains(&&*name);
            let name = name.into_string().ok().filter(|it| is_ours(it))?;
            let defect = match is_known {
                true if value.to_string_lossy().trim().is_empty() => Defect::Blank,
                true => return None,
                false if OF_CLIENTS.contains(&&*name) => Defect::OfClients,
                false => Defect::Unknown,
            };
            Some((name, defect))
        };
        Self(environment.into_iter().filter_map(diagnose).collect())
    }
}

impl Variables {
    /// Returns the names that are probably misspelt.
    pub fn unknown(&self) -> impl Iterator<Item = &str> {
        let unknown = self.0.iter().filter(|(_, it)| *it == Defect::Unknown);
        unknown.map(|(name, _)| name.as_str())
    }

    /// Returns a variable that seems to ask for the protection of `port`.
    pub(crate) fn futile_protection(&self, port: Port) -> Option<&(String, Defect)> {
        (self.0.iter()).find(|(name, _)| protected_port(name) == Some(port))
    }
}

/// Whether `name` begins with `TRANDB_`, in any case and with at most one typo. Kubernetes and Docker's links define
/// such variables for a service named `trandb`, and those do not count. Nor do the internal ones, with `_TRANDB_`.
fn is_ours(name: &str) -> bool {
    let name = name.to_uppercase();
    let of_a_service = ["_SERVICE_", "_PORT_", "_ENV_"];
    let is_injected =
        of_a_service.iter().any(|part| name.contains(part)) || name.ends_with("_PORT");
    let starts = (6..=8).filter_map(|length| name.get(..length));
    !(is_injected || name.starts_with("_TRANDB_"))
        && starts
            .map(|it| damerau_levenshtein(it, "TRANDB_"))
            .any(|typos| typos <= 1)
}

/// Returns the port that a variable of this name would protect, if any.
fn protected_port(name: &str) -> Option<Port> {
    let name = name.to_uppercase();
    let has_any = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
    let is_misspelt = |word| (PROTECTION_WORDS.iter()).any(|it| damerau_levenshtein(word, it) <= 1);
    let protects = has_any(&PROTECTION_PARTS) || name.split('_').any(is_misspelt);
    let port = if has_any(&["PEER", "CLUSTER"]) {
        Port::Peers
    } else {
        Port::Clients
    };
    (protects && name != "TRANDB_FENCING_TOKEN").then_some(port)
}

/// Ignores `TRANDB_NAME` if a link of Docker has set it, as in `/app/trandb`.
pub(crate) fn without_link_name(command: Command) -> Command {
    let begins = |name, start| env::var(name).is_ok_and(|value| value.starts_with(start));
    if !(begins("TRANDB_NAME", "/") && begins("TRANDB_PORT", "tcp://")) {
        return command;
    }
    command.mut_arg("name", |name| name.env(Resettable::Reset))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_misspelt_variables_are_reported() {
        let all = [
            "PATH",
            "TRANDB_NAME",
            "TRANDB_DEAD_AFTER",
            "TRANDB_JOIN",
            "TRANDB_PEER",
            "TRANDB_MEMORY_LIMT",
            "TRANDB_SERVICE_HOST",
            "TRANDB_PORT_8080_TCP",
            "TRANDB_CLIENT_PORT",
            "TRANDB_ENDPOINT",
            "_TRANDB_DEFAULT_DATA_DIR",
        ];
        let variables = Variables::from_iter(all.map(|name| (name.into(), "".into())));
        let unknown = Vec::from_iter(variables.unknown());
        assert_eq!(unknown, ["TRANDB_PEER", "TRANDB_MEMORY_LIMT"]);
    }
}
