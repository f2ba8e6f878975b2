//! The check for misspelt variables.

use std::ffi::OsString;

use clap::CommandFactory as _;

use super::CommandLine;

/// Returns those of `variables` that look like settings but are unknown, most likely because of a
/// typo.
pub fn unknown_variables(variables: impl Iterator<Item = OsString>) -> Vec<String> {
    const OF_CLIENTS: [&str; 9] = [
        "TRANDB_ENDPOINT",
        "TRANDB_TOKEN",
        "TRANDB_TOKEN_FILE",
        "TRANDB_CA_CERT",
        "TRANDB_CLIENT_CERT",
        "TRANDB_CLIENT_KEY",
        "TRANDB_FENCING_TOKEN",
        "TRANDB_LOCK_VERSION",
        "TRANDB_SERVER",
    ];
    // Kubernetes defines such variables for services whose names start with "trandb".
    let is_of_others = |name: &str| {
        let of_a_service = ["_SERVICE_", "_PORT_"];
        let is_of_a_service = of_a_service.iter().any(|part| name.contains(part));
        is_of_a_service || name.ends_with("_PORT") || OF_CLIENTS.contains(&name)
    };
    let command = CommandLine::command();
    let is_known = |name: &str| {
        let mut known = command.get_arguments().filter_map(clap::Arg::get_env);
        known.any(|known| known == name)
    };
    variables
        .filter_map(|name| name.into_string().ok())
        .filter(|name| name.starts_with("TRANDB_") && !is_of_others(name) && !is_known(name))
        .collect()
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
        ];
        let unknown = unknown_variables(all.into_iter().map(OsString::from));
        assert_eq!(unknown, ["TRANDB_PEER", "TRANDB_MEMORY_LIMT"]);
    }
}
