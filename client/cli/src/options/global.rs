//! The options of all commands.

use std::{net::IpAddr, time::Duration};

use clap::{Args, error::ErrorKind};
use trandb_client::{Client, Endpoint};

use super::{credentials::CredentialFlags, times::time_limit};

const ENDPOINT_DEFAULT: &str = "http://127.0.0.1:8080";

#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Options of all commands")]
pub(crate) struct Global {
    /// URL or HOST:PORT of the server. Separate several servers by commas: if one fails, the next is tried
    ///
    /// HOST:PORT means https with --ca-cert or --client-cert, and with a token for another machine. Otherwise it means
    /// http.
    #[arg(
        long = "endpoint",
        global = true,
        env = "TRANDB_ENDPOINT",
        hide_env_values = true,
        value_name = "URL",
        value_delimiter = ',',
        value_parser = trandb_settings::trimmed(),
        default_value = ENDPOINT_DEFAULT
    )]
    pub(crate) urls: Vec<String>,

    /// The parsed `urls`.
    #[arg(skip)]
    pub(crate) endpoint: Vec<Endpoint>,

    /// Id of the database that --endpoint must have, or `any` [default: the first database that answers]
    #[arg(
        long,
        global = true,
        env = "TRANDB_DATABASE",
        value_name = "ID",
        value_parser = database
    )]
    pub(crate) database: Option<String>,

    /// Time limit for each request, including its retries
    #[arg(
        long,
        global = true,
        value_name = "TIME",
        value_parser = time_limit,
        default_value = "10s"
    )]
    pub(crate) timeout: Duration,

    /// Maximum number of retries of a failed request. A request is retried only if that is safe
    #[arg(long, global = true, value_name = "COUNT", default_value = "5")]
    pub(crate) retries: u32,

    /// Print results and errors as JSON, one object per line. Errors go to standard error
    #[arg(long, global = true)]
    pub(crate) json: bool,

    /// Under `trandb lock` or `trandb elect`, write even if the lock is lost. On those two commands: do not guard the
    /// program's writes by this lock
    #[arg(long, global = true, hide_short_help = true)]
    pub(crate) unguarded: bool,

    #[command(flatten)]
    pub(crate) credentials: CredentialFlags,
}

impl Global {
    /// Returns the time for which an attempt may stand still: 40 % of a long `--timeout`. A short one keeps the
    /// client's default, so that a slow answer still arrives.
    pub(crate) fn try_timeout(&self) -> Option<Duration> {
        (self.timeout > Duration::from_secs(10)).then(|| self.timeout / 5 * 2)
    }

    /// Returns whether the endpoint is the server of this machine or container.
    pub(crate) fn has_default_endpoint(&self) -> bool {
        self.urls == [ENDPOINT_DEFAULT]
    }

    /// Returns the URL of each endpoint.
    pub(crate) fn endpoint_urls(&self) -> Vec<String> {
        self.endpoint.iter().map(Endpoint::to_string).collect()
    }

    /// Returns the endpoints as a value of `TRANDB_ENDPOINT`.
    pub(crate) fn endpoint_list(&self) -> String {
        self.endpoint_urls().join(",")
    }
}

fn database(text: &str) -> Result<String, trandb_client::Error> {
    let text = text.trim();
    Client::builder().database(text).build()?;
    Ok(text.to_owned())
}

/// Trims the items of a list, and drops the empty ones, as after a final comma. A list of only empty items stays as it
/// is, so that it is refused.
pub(crate) fn without_blanks(urls: &[String]) -> impl Iterator<Item = &str> {
    let urls = urls.iter().map(|url| url.trim());
    let is_blank = urls.clone().all(str::is_empty);
    urls.filter(move |url| is_blank || !url.is_empty())
}

/// Parses the values of `flag`. Each is a URL, or `host:port`. That uses TLS if the `credentials` have a certificate, or
/// a token that would leave this machine.
pub(crate) fn parse_endpoints(
    flag: &str,
    urls: &[String],
    credentials: &CredentialFlags,
) -> Result<Vec<Endpoint>, clap::Error> {
    let parse = |url: &str| {
        let scheme = match url.rsplit_once(':') {
            Some((host, port)) if !url.contains("://") && port.parse::<u16>().is_ok() => {
                if credentials.has_tls() || credentials.has_token() && !is_loopback(host) {
                    "https://"
                } else {
                    "http://"
                }
            }
            _ => "",
        };
        // The client requires a slash at the end of a path.
        let has_path = url
            .split_once("://")
            .is_some_and(|(_, rest)| rest.contains('/'));
        let slash = if has_path && !url.ends_with('/') {
            "/"
        } else {
            ""
        };
        format!("{scheme}{url}{slash}").parse().map_err(|error| {
            let message = format!("invalid value for '{flag} <URL>': {error}");
            clap::Error::raw(ErrorKind::ValueValidation, message)
        })
    };
    without_blanks(urls).map(parse).collect()
}

fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    let last_label = host.rsplit('.').next().unwrap_or_default();
    address.is_ok_and(|it| it.is_loopback()) || last_label.eq_ignore_ascii_case("localhost")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_leaves_this_machine_only_with_tls_or_on_request() {
        let with_token = CredentialFlags::of_files(Some("token".into()), None, None);
        let without = CredentialFlags::of_files(None, None, None);
        let is_https = |url: &str, credentials| {
            parse_endpoints("--to", &[url.to_owned()], credentials).expect("an endpoint")[0]
                .is_https()
        };
        for url in [
            "db:1",
            "10.0.0.1:1",
            "[fd00::1]:1",
            "localhost.example:1",
            "notlocalhost:1",
            "127.0.0.1.example:1",
        ] {
            assert!(
                is_https(url, &with_token) && !is_https(url, &without),
                "{url}"
            );
        }
        for url in [
            "http://db:1",
            "LocalHost:1",
            "db.localhost:1",
            "127.3.2.1:1",
            "[::1]:1",
        ] {
            assert!(!is_https(url, &with_token), "{url}");
        }
    }
}
