//! The token and the certificates of all commands.

use std::{
    env,
    path::{Path, PathBuf},
};

use clap::Args;
use reqwest::header::{AUTHORIZATION, HeaderValue};
use trandb_access::text_file;
use trandb_client::{Client, ClientBuilder};

use super::files::is_standard_stream;
use crate::failure::{Exit, Failure};

const STDIN: &str = "/dev/stdin";

#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Credentials")]
pub(crate) struct CredentialFlags {
    /// Token for the server; prefer the variable, since other users can see arguments
    ///
    /// Without a token and without another --endpoint, `TRANDB_ADMIN_TOKEN` or `TRANDB_ADMIN_TOKEN_FILE` counts. So the
    /// command works in the server's container.
    #[arg(long, global = true, env = "TRANDB_TOKEN", hide_env_values = true, value_parser = trandb_settings::trimmed())]
    token: Option<String>,

    /// Read the token from this file, and again when the server refuses the token. The file takes precedence over a
    /// token in the environment
    #[arg(long, global = true, env = "TRANDB_TOKEN_FILE", value_name = "FILE")]
    token_file: Option<PathBuf>,

    /// PEM file with the certificate authorities or self-signed certificates to trust. They replace the system's
    /// authorities
    #[arg(long, global = true, env = "TRANDB_CA_CERT", value_name = "FILE")]
    ca_cert: Option<PathBuf>,

    /// Certificate for a server with --tls-client-ca, in PEM
    #[arg(long, global = true, env = "TRANDB_CLIENT_CERT", value_name = "FILE")]
    client_cert: Option<PathBuf>,

    /// PEM file with the private key of --client-cert, if the certificate's file does not contain the key
    #[arg(long, global = true, env = "TRANDB_CLIENT_KEY", value_name = "FILE")]
    client_key: Option<PathBuf>,
}

/// The contents of the flags' files.
pub(crate) struct Credentials {
    token: Option<String>,
    /// The file of `token`, if the client library can read a renewed token from it.
    renewable_file: Option<PathBuf>,
    authorities: Option<String>,
    /// A chain and its key.
    identity: Option<(String, String)>,
}

impl CredentialFlags {
    /// Creates the credentials for another database.
    pub(crate) fn of_files(
        token_file: Option<PathBuf>,
        ca_cert: Option<PathBuf>,
        client_cert: Option<PathBuf>,
    ) -> Self {
        Self {
            token: None,
            token_file,
            ca_cert,
            client_cert,
            client_key: None,
        }
    }

    pub(crate) fn load(&self) -> Result<Credentials, Failure> {
        let key = read(self.client_key.as_deref())?.unwrap_or_default();
        let token = self.load_token()?;
        // The library refuses an empty file, which a server without tokens accepts.
        let has_token = token.as_ref().is_some_and(|it| !it.trim().is_empty());
        let file = self
            .effective_token_file()
            .filter(|file| has_token && is_rereadable(file));
        Ok(Credentials {
            renewable_file: file.map(Path::to_owned),
            token,
            authorities: read(self.ca_cert.as_deref())?,
            identity: read(self.client_cert.as_deref())?.map(|chain| (chain, key)),
        })
    }

    /// Whether the flags name a token.
    pub(crate) fn has_token(&self) -> bool {
        self.token.is_some() || self.token_file.is_some()
    }

    /// Takes the token from the server's own variables, unless the flags name one.
    pub(crate) fn default_to_admin_token(&mut self) {
        let variable = |name| env::var(name).ok().filter(|it| !it.trim().is_empty());
        if !self.has_token() {
            self.token_file = variable("TRANDB_ADMIN_TOKEN_FILE").map(PathBuf::from);
            self.token = variable("TRANDB_ADMIN_TOKEN");
        }
    }

    /// Whether the flags name a certificate.
    pub(crate) fn has_tls(&self) -> bool {
        self.ca_cert.is_some() || self.client_cert.is_some()
    }

    /// Gives another process of this program the same credentials. It gets the `loaded` token in place of a
    /// file that cannot be read again.
    pub(crate) fn pass_on(&self, loaded: &Credentials, process: &mut std::process::Command) {
        let files = [
            ("TRANDB_CA_CERT", &self.ca_cert),
            ("TRANDB_CLIENT_CERT", &self.client_cert),
            ("TRANDB_CLIENT_KEY", &self.client_key),
        ];
        process.envs(
            files
                .into_iter()
                .filter_map(|(name, file)| Some((name, file.as_ref()?))),
        );
        if let Some(file) = &loaded.renewable_file {
            process.env("TRANDB_TOKEN_FILE", file);
        } else {
            process.envs(loaded.token.iter().map(|token| ("TRANDB_TOKEN", token)));
            process.env_remove("TRANDB_TOKEN_FILE");
        }
    }

    /// Returns the file of the token. The flag `--token` comes first, then the file, then the variable.
    fn effective_token_file(&self) -> Option<&Path> {
        let variable = env::var("TRANDB_TOKEN").unwrap_or_default();
        let is_flag = self.token.as_ref().is_some_and(|it| it != variable.trim());
        self.token_file.as_deref().filter(|_| !is_flag)
    }

    fn load_token(&self) -> Result<Option<String>, Failure> {
        match read(self.effective_token_file())? {
            Some(text) if text.contains("\"hash\"") => Err(Failure::new(
                Exit::Refused,
                "--token-file needs the token itself, not the server's file of hashes",
            )),
            of_file => Ok(of_file.or_else(|| self.token.clone())),
        }
    }
}

/// Whether this process and its children can read `file` again.
fn is_rereadable(file: &Path) -> bool {
    let is_descriptor = file.starts_with("/dev/fd") || file == Path::new(STDIN);
    !is_standard_stream(file) && !is_descriptor && file.is_file()
}

fn read(path: Option<&Path>) -> Result<Option<String>, Failure> {
    let path = match path {
        Some(path) if is_standard_stream(path) => Some(Path::new(STDIN)),
        path => path,
    };
    path.map(text_file::read)
        .transpose()
        .map_err(|error| Failure::new(Exit::Local, error.to_string()))
}

impl Credentials {
    /// Configures the client library.
    pub(crate) fn apply(&self, mut builder: ClientBuilder) -> ClientBuilder {
        if let Some(file) = &self.renewable_file {
            builder = builder.token_file(file);
        } else if let Some(token) = &self.token {
            builder = builder.token(token);
        }
        if let Some(pem) = &self.authorities {
            builder = builder.ca_certificates(pem.as_str());
        }
        if let Some((chain, key)) = &self.identity {
            builder = builder.client_certificate(chain, key);
        }
        builder
    }

    /// Drops the token, which is a secret of TranDB, for requests to another system.
    pub(crate) fn without_token(self) -> Self {
        Self {
            token: None,
            renewable_file: None,
            ..self
        }
    }

    /// Configures an HTTP client for requests that bypass the library. The library has checked the credentials.
    pub(crate) fn http_client(&self, uses_tls: bool) -> reqwest::ClientBuilder {
        let header = self
            .token
            .iter()
            .flat_map(|token| HeaderValue::try_from(format!("Bearer {}", token.trim())));
        let builder = reqwest::Client::builder()
            .default_headers(header.map(|value| (AUTHORIZATION, value)).collect())
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none());
        match self.apply(Client::builder()).tls_config(uses_tls) {
            Ok(config) => builder.tls_backend_preconfigured(config),
            // Only the system's authorities can have changed since the check. No server is trusted then.
            Err(_) => builder.tls_certs_only([]),
        }
    }
}
