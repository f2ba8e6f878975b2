//! Certificates and tokens in a temporary folder.

use std::{fs, net::SocketAddr, time::Duration};

use serde_json::{Value, json};
use tempfile::TempDir;
use trandb_access::{TokenHash, trial};
use trandb_client::{Client, ClientBuilder, RetryPolicy};
use trandb_integration_tests::process::ServerProcess;

pub(crate) const TLS: &str = "--tls-cert @server.pem --tls-key @server.key";
pub(crate) const PEER_TLS: &str =
    "--peer-tls-cert @peer.pem --peer-tls-key @peer.key --peer-tls-ca @peer-ca.pem";

pub(crate) struct Secrets(TempDir);

impl Secrets {
    pub(crate) fn new() -> Self {
        let secrets = Self(tempfile::tempdir().expect("a folder"));
        trial::write_certificates(secrets.0.path(), &[], Duration::from_hours(48))
            .expect("written");
        secrets.set_tokens(&json!({
            "admin": { "admin": true },
            "app": { "read": ["users/", "config/"], "write": ["users/me/", "inbox/"], "expires": "2999-01-01" },
            "monitor": {},
            "expired": { "admin": true, "expires": "2001-01-01" },
            "metered": { "admin": true, "rate": 1 },
        }));
        secrets
    }

    /// Writes the file `tokens`, from names and their rights.
    pub(crate) fn set_tokens(&self, tokens: &Value) {
        let line = |(name, rights): (&String, &Value)| {
            let mut entry = rights.clone();
            (entry["name"], entry["hash"]) = (json!(name), json!(TokenHash::of(token(name))));
            entry.to_string() + "\n"
        };
        self.write(
            "tokens",
            &tokens
                .as_object()
                .expect("names")
                .iter()
                .map(line)
                .collect::<String>(),
        );
    }

    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).expect("readable")
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).expect("writable");
    }

    /// Splits flags at spaces. `@name` is a file of this folder.
    pub(crate) fn flags(&self, flags: &str) -> Vec<String> {
        let folder = format!("{}/", self.0.path().display());
        flags
            .split(' ')
            .map(|flag| flag.replace('@', &folder))
            .collect()
    }

    pub(crate) fn start(&self, flags: &str) -> ServerProcess {
        ServerProcess::start(&borrow(&self.flags(flags)))
    }

    /// A client that trusts this folder's authority, and never retries.
    pub(crate) fn https(&self, address: SocketAddr) -> ClientBuilder {
        Client::builder()
            .endpoint(format!("https://{address}"))
            .ca_certificates(self.read("ca.pem"))
            .timeout(Duration::from_mins(1))
            .try_timeout(Duration::from_mins(1))
            .retries(RetryPolicy::default().max_retries(0))
    }
}

pub(crate) fn token(name: &str) -> String {
    format!("secret-{name}")
}

pub(crate) fn borrow(flags: &[String]) -> Vec<&str> {
    flags.iter().map(String::as_str).collect()
}
