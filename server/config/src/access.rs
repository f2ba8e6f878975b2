//! The settings of TLS, tokens, browsers and the audit log.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::{Args, builder::TypedValueParser as _};
use reqwest::Url;
use rustls::pki_types::DnsName;
use trandb_security::{
    AccessControl, AuditLog, OriginPolicy, Secret, Tokens,
    tls::{ClientTls, PeerTls, Tls},
};

use super::{Config, headings};

/// The settings of access control.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
#[command(
    next_help_heading = "Access (certificates and tokens are reloaded when their files change)"
)]
pub struct AccessFlags {
    /// Certificate chain for HTTPS, in PEM; `trandb certs` makes one for a trial
    #[arg(
        long,
        env = "TRANDB_TLS_CERT",
        value_name = "FILE",
        requires = "tls_key"
    )]
    pub tls_cert: Option<PathBuf>,

    /// Private key of --tls-cert, in PEM
    #[arg(
        long,
        env = "TRANDB_TLS_KEY",
        value_name = "FILE",
        requires = "tls_cert"
    )]
    pub tls_key: Option<PathBuf>,

    /// PEM file with certificate authorities. Each client must have a certificate that one of them has signed
    #[arg(
        long,
        env = "TRANDB_TLS_CLIENT_CA",
        value_name = "FILE",
        requires = "tls_cert"
    )]
    pub tls_client_ca: Option<PathBuf>,

    /// Certificate chain for mutual TLS between nodes, in PEM
    #[arg(long, env = "TRANDB_PEER_TLS_CERT", value_name = "FILE", requires_all = ["peer_tls_key", "peer_tls_ca"])]
    pub peer_tls_cert: Option<PathBuf>,

    /// Private key of --peer-tls-cert, in PEM
    #[arg(
        long,
        env = "TRANDB_PEER_TLS_KEY",
        value_name = "FILE",
        requires = "peer_tls_cert"
    )]
    pub peer_tls_key: Option<PathBuf>,

    /// PEM file with the certificate authorities of the nodes. Any certificate that they have signed gives full control
    /// of the cluster, unless --peer-tls-name is set
    #[arg(
        long,
        env = "TRANDB_PEER_TLS_CA",
        value_name = "FILE",
        requires = "peer_tls_cert"
    )]
    pub peer_tls_ca: Option<PathBuf>,

    /// Admit only nodes whose certificate is valid for this DNS name. Use this flag if the nodes' authority also signs
    /// certificates for other purposes
    #[arg(long, env = "TRANDB_PEER_TLS_NAME", value_name = "NAME", requires = "peer_tls_cert", value_parser = dns_name)]
    pub peer_tls_name: Option<DnsName<'static>>,

    /// A secret of at least 16 characters that all nodes share. They prove it without sending it, and encrypt their
    /// traffic with it. Prefer the variable or the file, since other users of the machine can see a flag
    #[arg(long, env = "TRANDB_PEER_SECRET", hide_env_values = true, value_name = "SECRET",
        value_parser = trandb_settings::trimmed().map(Secret::Text),
        conflicts_with_all = ["peer_secret_file", "peer_tls_cert"])]
    pub peer_secret: Option<Secret>,

    /// File with the --peer-secret. A node also accepts the secrets on further lines, so that you can replace one
    #[arg(
        long,
        env = "TRANDB_PEER_SECRET_FILE",
        value_name = "FILE",
        conflicts_with = "peer_tls_cert"
    )]
    pub peer_secret_file: Option<PathBuf>,

    /// Also talk to nodes without --peer-secret or peer TLS, while a running cluster adopts one of them. Anyone who
    /// reaches the peer port can act as a node meanwhile
    #[arg(long, env = "TRANDB_ALLOW_PLAIN_PEERS", value_parser = crate::words::switch)]
    pub allow_plain_peers: bool,

    /// Require a token, and give this one all rights. It has at least 16 characters. Prefer the variable or the file,
    /// since other users of the machine can see a flag
    #[arg(long, env = "TRANDB_ADMIN_TOKEN", hide_env_values = true, value_name = "TOKEN",
        value_parser = trandb_settings::trimmed().map(Secret::Text), conflicts_with = "admin_token_file")]
    #[arg(help_heading = headings::ESSENTIALS)]
    pub admin_token: Option<Secret>,

    /// File with the --admin-token
    #[arg(long, env = "TRANDB_ADMIN_TOKEN_FILE", value_name = "FILE")]
    pub admin_token_file: Option<PathBuf>,

    /// Require a token that is listed in this file. `trandb token new` creates tokens and their entries
    #[arg(long, env = "TRANDB_TOKENS", value_name = "FILE")]
    #[arg(help_heading = headings::ESSENTIALS)]
    pub tokens: Option<PathBuf>,

    /// Origins of web pages that may send requests, separated by commas; * allows any
    #[arg(long, env = "TRANDB_CORS_ORIGIN", value_name = "ORIGINS", value_delimiter = ',', value_parser = origin)]
    pub cors_origin: Vec<String>,

    /// Append refused requests and administrative actions to this file, as JSON lines. `-` means standard output
    #[arg(long, env = "TRANDB_AUDIT_LOG", value_name = "FILE")]
    pub audit_log: Option<PathBuf>,

    /// Start on an address other than loopback without credentials, so that anyone who reaches a port has all rights.
    /// Credentials that are set still apply
    #[arg(long, env = "TRANDB_INSECURE", value_parser = crate::words::switch)]
    pub insecure: bool,
}

impl AccessFlags {
    /// Returns the admin token, from either of its flags.
    pub(crate) fn admin_token(&self) -> Option<Secret> {
        let file = self.admin_token_file.clone().map(Secret::File);
        self.admin_token.clone().or(file)
    }

    /// Returns the secret of the nodes, from either of its flags.
    pub(crate) fn peer_secret(&self) -> Option<Secret> {
        let file = self.peer_secret_file.clone().map(Secret::File);
        self.peer_secret.clone().or(file)
    }
}

fn dns_name(text: &str) -> Result<DnsName<'static>, &'static str> {
    // Certificates have no final dot.
    DnsName::try_from(text.trim_end_matches('.').to_owned())
        .map_err(|_| "a name looks like nodes.db.example: no address, port or wildcard")
}

/// Normalizes an origin to the form that browsers send.
fn origin(text: &str) -> Result<String, &'static str> {
    match Url::parse(text) {
        _ if text == "*" => Ok(text.to_owned()),
        Ok(url) if url.origin().is_tuple() && url.path() == "/" && !text.contains('*') => {
            Ok(url.origin().ascii_serialization())
        }
        _ => Err("an origin looks like https://app.example or http://localhost:3000"),
    }
}

impl Config {
    /// Loads the files of access control, and starts the tasks that follow them.
    pub fn start_access_control(&self) -> anyhow::Result<AccessControl> {
        let flags = self.access.clone();
        let (admin_token, peer_secret) = (flags.admin_token(), flags.peer_secret());
        let clients = flags
            .tls_cert
            .zip(flags.tls_key)
            .map(|(certificate, key)| ClientTls::start(certificate, key, flags.tls_client_ca));
        let peers = flags
            .peer_tls_cert
            .zip(flags.peer_tls_key)
            .zip(flags.peer_tls_ca)
            .map(|((certificate, key), ca)| {
                PeerTls::start(certificate, key, ca, flags.peer_tls_name)
            });
        let peers = peers.or_else(|| peer_secret.map(PeerTls::start_with_secret));
        let tokens = (flags.tokens.is_some() || admin_token.is_some())
            .then(|| Tokens::start(flags.tokens, admin_token));
        let tls = Tls {
            clients: clients.transpose().context("TLS for clients")?,
            peers: peers.transpose().context("TLS between nodes")?,
        };
        ensure!(
            !tls.shares_an_authority(),
            "--tls-client-ca and --peer-tls-ca share an authority, so every client could act as a node: give \
             the nodes an authority of their own, or a name of their own with --peer-tls-name"
        );
        Ok(AccessControl {
            origins: OriginPolicy {
                allowed: flags.cors_origin,
            },
            tls,
            tokens: tokens.transpose().context("tokens")?,
            audit: flags
                .audit_log
                .as_deref()
                .map(AuditLog::open)
                .transpose()
                .context("--audit-log")?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_normalized() {
        assert_eq!(
            origin("HTTPS://App.example:443/").unwrap(),
            "https://app.example"
        );
        for text in [
            "app.example",
            "localhost:3000",
            "https://app.example/path",
            "https://*.example",
            "null",
        ] {
            assert!(origin(text).is_err(), "{text}");
        }
    }
}
