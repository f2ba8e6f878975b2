//! Certificates and tokens of a secure deployment.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    time::Duration,
};

use serde_json::json;
use tempfile::TempDir;
use trandb_access::{TokenHash, new_token, trial};
use trandb_client::ClientBuilder;

use crate::docker::SECRETS;

/// Flags of a server, each with its file.
const SERVER_FILES: [(&str, &str); 3] = [
    ("tls-cert", "server.pem"),
    ("tls-key", "server.key"),
    ("tokens", "tokens.jsonl"),
];

const PEER_FILES: [(&str, &str); 3] = [
    ("peer-tls-cert", "peer.pem"),
    ("peer-tls-key", "peer.key"),
    ("peer-tls-ca", "peer-ca.pem"),
];

const OPERATOR_FILES: [(&str, &str); 2] = [("ca-cert", "ca.pem"), ("token-file", "operator.token")];

/// The prefixes of all workloads. Their token permits no others.
const PREFIXES: [&str; 3] = ["verify/", "ledger/", "ballast/"];

/// The secrets of one run.
pub(crate) struct Credentials {
    folder: TempDir,
    authority: Vec<u8>,
    workload_token: String,
}

impl Credentials {
    pub(crate) fn generate() -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        let path = folder.path();
        trial::write_certificates(path, &[], Duration::from_hours(24))?;
        let token = || new_token().map_err(|error| anyhow::anyhow!("no randomness: {error}"));
        let (operator_token, workload_token) = (token()?, token()?);
        let hash = |token| String::from(TokenHash::of(token));
        let operator = json!({ "name": "operator", "hash": hash(&operator_token), "admin": true });
        let workloads = json!({
            "name": "workloads", "hash": hash(&workload_token), "read": PREFIXES, "write": PREFIXES
        });
        fs::write(
            path.join("tokens.jsonl"),
            format!("{operator}\n{workloads}\n"),
        )?;
        fs::write(path.join("operator.token"), operator_token)?;
        // The image runs as another user.
        fs::set_permissions(path, Permissions::from_mode(0o755))?;
        for entry in fs::read_dir(path)? {
            fs::set_permissions(entry?.path(), Permissions::from_mode(0o644))?;
        }
        Ok(Self {
            authority: fs::read(path.join("ca.pem"))?,
            folder,
            workload_token,
        })
    }

    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn server_flags(is_cluster: bool) -> Vec<String> {
        let peer_files = PEER_FILES.into_iter().filter(|_| is_cluster);
        SERVER_FILES
            .into_iter()
            .chain(peer_files)
            .map(flag)
            .collect()
    }

    /// Returns the flags of `trandb` for the operator.
    pub(crate) fn command_flags() -> [String; 2] {
        OPERATOR_FILES.map(flag)
    }

    pub(crate) fn apply(&self, client: ClientBuilder) -> ClientBuilder {
        let client = client.ca_certificates(self.authority.clone());
        client.token(&self.workload_token)
    }
}

fn flag((name, file): (&str, &str)) -> String {
    format!("--{name}={SECRETS}/{file}")
}
