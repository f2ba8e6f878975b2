//! Certificates and tokens of a secure deployment.

use std::{fs, time::Duration};

use serde_json::json;
use trandb_access::{TokenHash, new_token, trial};
use trandb_client::ClientBuilder;

use crate::docker::File;

const SERVER_FLAGS: [&str; 6] = [
    "--tls-cert=/server.pem",
    "--tls-key=/server.key",
    "--tokens=/tokens.jsonl",
    "--peer-tls-cert=/peer.pem",
    "--peer-tls-key=/peer.key",
    "--peer-tls-ca=/peer-ca.pem",
];

/// The prefixes of all workloads. Their token permits no others.
const PREFIXES: [&str; 3] = ["verify/", "ledger/", "ballast/"];

/// The secrets of one run.
pub(crate) struct Credentials {
    /// The files of every container.
    pub(crate) files: Vec<File>,
    authority: Vec<u8>,
    workload_token: String,
}

impl Credentials {
    pub(crate) fn generate() -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        let read = |name: &str| fs::read(folder.path().join(name));
        let mut files = Vec::new();
        for name in trial::write_certificates(folder.path(), &[], Duration::from_hours(24))? {
            files.push((format!("/{name}"), read(&name)?));
        }
        let token = || new_token().map_err(|error| anyhow::anyhow!("no randomness: {error}"));
        let (operator_token, workload_token) = (token()?, token()?);
        let hash = |token| String::from(TokenHash::of(token));
        let operator = json!({ "name": "operator", "hash": hash(&operator_token), "admin": true });
        let workloads = json!({
            "name": "workloads", "hash": hash(&workload_token), "read": PREFIXES, "write": PREFIXES
        });
        let tokens = format!("{operator}\n{workloads}\n");
        files.push(("/tokens.jsonl".to_owned(), tokens.into()));
        files.push(("/operator.token".to_owned(), operator_token.into()));
        Ok(Self {
            files,
            authority: read("ca.pem")?,
            workload_token,
        })
    }

    /// The flags of `trandb` for the operator.
    pub(crate) const COMMAND_FLAGS: [&str; 2] =
        ["--ca-cert=/ca.pem", "--token-file=/operator.token"];

    pub(crate) fn server_flags(is_cluster: bool) -> impl Iterator<Item = String> {
        let flags = SERVER_FLAGS.into_iter().map(str::to_owned);
        flags.filter(move |flag| is_cluster || !flag.starts_with("--peer"))
    }

    pub(crate) fn apply(&self, client: ClientBuilder) -> ClientBuilder {
        let client = client.ca_certificates(self.authority.clone());
        client.token(&self.workload_token)
    }
}
