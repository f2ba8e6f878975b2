//! The refusal to open a port by mistake.
//!
//! A port is *open* if it admits anyone who reaches it. An open port on an address other than loopback needs
//! `--insecure`. No port is open while a variable seems to ask for its protection.

use std::net::SocketAddr;

use anyhow::{bail, ensure};

use super::{Config, Variables, variables::Port};

impl Config {
    /// Fails if a port would be open by mistake. The message has the ways out.
    pub fn check_protection(&self, variables: &Variables) -> anyhow::Result<()> {
        let is_allowed = |address: SocketAddr| {
            is_loopback(address) || self.access.insecure || self.testing.testing
        };
        if !self.has_credentials() {
            check_variables(
                variables,
                Port::Clients,
                "TRANDB_ADMIN_TOKEN or TRANDB_TOKENS",
            )?;
            ensure!(is_allowed(self.listen), "{}", open_to_clients(self.listen));
        }
        if let Some(member) = self.cluster.member_config(self.listen)?
            && !self.has_peer_credentials()
        {
            check_variables(variables, Port::Peers, "TRANDB_PEER_SECRET")?;
            let address = member.peer_listen;
            ensure!(is_allowed(address), "{}", open_to_peers(address));
        }
        Ok(())
    }

    /// Returns a warning if other machines can get past the credentials.
    pub fn exposure_warning(&self) -> Option<String> {
        let flags = &self.access;
        let sends_plain_tokens =
            self.has_credentials() && flags.tls_cert.is_none() && !is_loopback(self.listen);
        let gaps = [
            (
                sends_plain_tokens && !flags.insecure,
                "intercept requests and their tokens (no --tls-cert)",
            ),
            (
                flags.allow_plain_peers,
                "act as nodes (--allow-plain-peers: remove it once all nodes have the secret or certificates)",
            ),
        ];
        let gaps = gaps.into_iter().filter(|(exists, _)| *exists);
        let gaps: Vec<_> = gaps.map(|(_, gap)| gap).collect();
        (!gaps.is_empty()).then(|| format!("other machines can {}", gaps.join(" and ")))
    }

    /// Returns the names that the server accepts in `Host`, beside addresses and names without a dot.
    pub(crate) fn host_names(&self) -> Vec<String> {
        if self.allowed_hosts.is_empty() && self.has_credentials() {
            return vec!["*".to_owned()];
        }
        let advertised = self.cluster.advertise.as_ref();
        let own = advertised.and_then(|address| Some(address.rsplit_once(':')?.0.to_owned()));
        self.allowed_hosts.iter().cloned().chain(own).collect()
    }

    fn has_credentials(&self) -> bool {
        let flags = &self.access;
        flags.admin_token().is_some() || flags.tokens.is_some() || flags.tls_client_ca.is_some()
    }

    fn has_peer_credentials(&self) -> bool {
        self.access.peer_secret().is_some() || self.access.peer_tls_cert.is_some()
    }
}

fn is_loopback(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

fn check_variables(variables: &Variables, port: Port, remedy: &str) -> anyhow::Result<()> {
    if let Some((name, defect)) = variables.futile_protection(port) {
        bail!(
            "{name} seems to ask for protection, but {defect}, so the server would admit everybody. To protect it, \
             set {remedy}. To start it open, unset {name}"
        );
    }
    Ok(())
}

fn open_to_clients(address: SocketAddr) -> String {
    format!(
        "other machines can reach {address}, and no credentials are set. Choose one way:

  Require a token, which your clients get as TRANDB_TOKEN:
    export TRANDB_ADMIN_TOKEN=$(openssl rand -hex 24)
    trandb-server --listen {address}               # or: docker run -e TRANDB_ADMIN_TOKEN ...

  Give all rights to anyone who reaches the port:
    trandb-server --listen {address} --insecure    # or: docker run -e TRANDB_INSECURE=true ..."
    )
}

fn open_to_peers(address: SocketAddr) -> String {
    format!(
        "other machines can reach the peer port {address}, and could join the cluster. Choose one way:

  Give all nodes the same secret, or --peer-tls-cert:
    export TRANDB_PEER_SECRET=$(openssl rand -hex 24)    # create it once, and copy it to each node
  If other nodes already run without it, add --allow-plain-peers until all of them have it.

  Give all rights to anyone who reaches the port:
    export TRANDB_INSECURE=true"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(flags: &str) -> Config {
        crate::tests::parse(&flags.split_whitespace().collect::<Vec<_>>()).expect(flags)
    }

    /// Returns the refusal of a server with these flags and `NAME=value` variables, or the empty text.
    fn refusal(flags: &str, variables: &str) -> String {
        let variables = variables.split_whitespace().map(|variable| {
            let (name, value) = variable.split_once('=').expect("a value");
            (name.into(), value.into())
        });
        let checked = config(flags).check_protection(&variables.collect());
        checked.err().map_or_default(|error| error.to_string())
    }

    const NODE: &str = "--name n --peers n:2 --peer-advertise n:1";

    #[test]
    fn open_port_needs_loopback_or_consent() {
        let clients = ["--admin-token t", "--admin-token-file f", "--tokens f"];
        let clients = clients
            .into_iter()
            .chain(["--tls-cert c --tls-key k --tls-client-ca a"]);
        let peers = [
            "--peer-secret s",
            "--peer-secret-file f",
            "--peer-tls-cert c --peer-tls-key k --peer-tls-ca a",
        ];
        let (clients, consents) = (Vec::from_iter(clients), ["--insecure", "--testing"]);
        let useless = ["", "--tls-cert c --tls-key k", "--allow-plain-peers"];
        for (port, credentials, remedy) in [
            (
                "--advertise n:3 --listen",
                &clients[..],
                "TRANDB_ADMIN_TOKEN",
            ),
            ("--peer-listen", &peers[..], "TRANDB_PEER_SECRET"),
        ] {
            for flag in [&clients[..], &peers, &consents, &useless].concat() {
                for (address, is_local) in [
                    ("127.0.0.2:1", true),
                    ("[::1]:1", true),
                    ("0.0.0.0:1", false),
                    ("[::]:1", false),
                    ("10.0.0.1:1", false),
                ] {
                    let flags = format!("{NODE} {port} {address} {flag}");
                    let starts =
                        is_local || consents.contains(&flag) || credentials.contains(&flag);
                    let refusal = refusal(&flags, "");
                    assert_eq!(refusal.is_empty(), starts, "{flags}");
                    assert_eq!(refusal.contains(remedy), !starts, "{refusal}");
                }
            }
        }
    }

    #[test]
    fn futile_request_for_protection_never_starts_an_open_port() {
        let of_clients = "TRANDB_TOKENS= TRANDB_ADMIN_TOKEN= TRANDB_ADMIN_TOKEN_FILE= TRANDB_TLS_CLIENT_CA= \
            TRANDB_TOKEN=t TRANDB_TOKEN_FILE=f TRANDB_CLIENT_CERT=f TRANDB_TOKENS_FILE=f TRANDB_TOKNES=f \
            TRANDB_ADMIN_TOKN=t TRANDB_ADMINTOKEN=t TRANSDB_ADMIN_TOKEN=t trandb_tokens=f TRANDB_PASSWORD=p \
            TRANDB_REQUIREPASS=p TRANDB_API_KEY=k TRANDB_SSL=on TRANDB_AUTH=on TRAN_DB_ADMIN_TOKEN=t \
            TRANDBADMIN_TOKEN=t TRANDB-ADMIN-TOKEN=t TRANDB_ADMIN_KEY=t";
        let of_peers = "TRANDB_PEER_SECRET= TRANDB_PEER_SECRETS=s TRANDB_PEER_SECERT=s TRANDB_PEER_TLS_CERT= \
            TRANDB_CLUSTER_SECRET=s";
        for (variables, own, other) in [
            (of_clients, "--tokens f", "--peer-secret s"),
            (of_peers, "--peer-secret s", "--tokens f"),
        ] {
            for variable in variables.split_whitespace() {
                let name = variable.split('=').next().expect("a name");
                for flag in ["", "--insecure", "--testing", other] {
                    let refusal = refusal(&format!("{NODE} {flag}"), variable);
                    assert!(refusal.starts_with(name), "{variable} {flag}: {refusal}");
                }
                assert_eq!(refusal(&format!("{NODE} {own}"), variable), "");
            }
        }
    }

    #[test]
    fn variables_of_others_do_no_harm() {
        let variables = "TRANDB_PORT=tcp://10.0.0.1:8080 TRANDB_SERVICE_PORT_PEER_TLS=1 TRANDB_TOKENS_SERVICE_HOST=h \
            TRANDB_ENV_TRANDB_ADMIN_TOKEN=t TRANDB_FENCING_TOKEN=1 TRANDB_ENDPOINT=h:1 TRANDB_PEERS= TRANDB_SEED=1 \
            TRANDB_KEY_PREFIX=a TRANDB_CACHE=1 GITHUB_TOKEN=t TRANDB_TLS_CERT=c";
        assert_eq!(refusal(NODE, variables), "");
    }

    #[test]
    fn only_credentials_allow_foreign_names_by_default() {
        for (flags, expected) in [
            ("--listen 0.0.0.0:1 --insecure", ""),
            ("--tls-cert c --tls-key k", ""),
            ("--advertise n1.example:80", "n1.example"),
            ("--admin-token t", "*"),
            ("--tokens f --allowed-hosts db.example", "db.example"),
        ] {
            assert_eq!(config(flags).host_names().join(" "), expected, "{flags}");
        }
    }

    #[test]
    fn warning_names_each_way_past_the_credentials() {
        for (flags, expected) in [
            ("--tokens f", None),
            ("--listen 0.0.0.0:1 --tokens f", Some("--tls-cert")),
            (
                "--listen 0.0.0.0:1 --tokens f --tls-cert c --tls-key k",
                None,
            ),
            ("--peer-secret s --allow-plain-peers", Some("as nodes")),
        ] {
            let warning = config(flags).exposure_warning();
            let names = warning.map(|it| expected.is_some_and(|gap| it.contains(gap)));
            assert_eq!(names, expected.map(|_| true), "{flags}");
        }
    }
}
