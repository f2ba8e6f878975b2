//! The settings of TLS, tokens, browsers and the audit log.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::Args;
use reqwest::Url;
use rustls::pki_types::DnsName;
use trandb_security::{
    AccessControl, AuditLog, OriginPolicy, Tokens,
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

    /// Do not warn about missing TLS or tokens
    #[arg(long, env = "TRANDB_INSECURE", value_parser = crate::words::switch)]
    pub insecure: bool,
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
                suspects_rebinding: self.allowed_hosts.is_empty()
                    && flags.tokens.is_none()
                    && tls.clients.is_none(),
            },
            tls,
            tokens: flags
                .tokens
                .map(Tokens::start)
                .transpose()
                .context("--tokens")?,
            audit: flags
                .audit_log
                .as_deref()
                .map(AuditLog::open)
                .transpose()
                .context("--audit-log")?,
        })
    }

    /// Returns a warning if other machines can reach a port that lacks protection.
    pub fn exposure_warning(&self) -> Option<String> {
        let flags = &self.access;
        let member = self.cluster.member_config(self.listen).ok().flatten();
        let clients_reach = !self.listen.ip().is_loopback();
        let peers_reach = member.is_some_and(|member| !member.peer_listen.ip().is_loopback());
        let gaps = [
            (
                clients_reach && flags.tokens.is_none() && flags.tls_client_ca.is_none(),
                "read and write all keys (no --tokens)",
            ),
            (
                clients_reach && flags.tls_cert.is_none(),
                "intercept requests (no --tls-cert)",
            ),
            (
                peers_reach && flags.peer_tls_cert.is_none(),
                "act as nodes (no --peer-tls-cert)",
            ),
        ];
        let gaps: Vec<_> = gaps
            .into_iter()
            .filter_map(|(is_open, gap)| is_open.then_some(gap))
            .collect();
        (!flags.insecure && !gaps.is_empty()).then(|| {
            format!(
                "other machines on the network can {}; --insecure silences this warning",
                gaps.join(" and ")
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::CommandLine;

    #[test]
    fn warning_names_each_missing_protection() {
        for (flags, expected) in [
            ("--listen 127.0.0.1:1", ""),
            ("--listen 0.0.0.0:1 --insecure", ""),
            ("--listen 0.0.0.0:1", "--tokens --tls-cert"),
            ("--listen 10.0.0.1:1 --tokens t", "--tls-cert"),
            (
                "--listen [::]:1 --tls-cert c --tls-key k --tls-client-ca a",
                "",
            ),
            (
                "--name n --peers n:2 --peer-listen 10.0.0.1:2",
                "--peer-tls-cert",
            ),
        ] {
            let line = CommandLine::parse_from(["server"].into_iter().chain(flags.split(' ')));
            let warning = line.config.exposure_warning().unwrap_or_default();
            let named: Vec<_> = warning
                .split(['(', ')'])
                .filter_map(|part| part.strip_prefix("no "))
                .collect();
            assert_eq!(named.join(" "), expected, "{flags}");
        }
    }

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
