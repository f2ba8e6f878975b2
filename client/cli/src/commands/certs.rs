//! `trandb certs`: certificates for a trial.

use std::{net::IpAddr, path::PathBuf, time::Duration};

use clap::Args;
use serde_json::json;
use trandb_access::trial;

use crate::{
    failure::Failure,
    io::{escape, print::print_text_or_json},
    options::files::no_stream,
};

const USAGE: &str = "
server   --tls-cert server.pem --tls-key server.key  [--tls-client-ca ca.pem]
nodes    --peer-tls-cert peer.pem --peer-tls-key peer.key --peer-tls-ca peer-ca.pem
trandb   --ca-cert ca.pem  [--client-cert client.pem --client-key client.key]
curl     --cacert ca.pem  [--cert client.pem --key client.key]
";

#[derive(Debug, Args)]
pub(crate) struct Certs {
    /// Directory for the files; it is created, and no file in it is replaced
    #[arg(value_parser = no_stream())]
    directory: PathBuf,

    /// Names and addresses at which clients reach the servers, besides localhost, separated by commas
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = host)]
    host: Vec<String>,

    /// Days until the certificates expire
    #[arg(long, default_value = "365", value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: u32,
}

fn host(text: &str) -> Result<String, &'static str> {
    let is_label = |label: &str| {
        !label.is_empty()
            && label
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    };
    if text.parse::<IpAddr>().is_ok()
        || text
            .strip_prefix("*.")
            .unwrap_or(text)
            .split('.')
            .all(is_label)
    {
        Ok(text.to_owned())
    } else {
        Err("a host has no scheme and no port, such as db.example, *.db.example or 10.0.0.1")
    }
}

pub(crate) fn run(options: &Certs, json: bool) -> Result<(), Failure> {
    let Certs {
        directory,
        host,
        days,
    } = options;
    let files = trial::write_certificates(directory, host, *days * Duration::from_hours(24))
        .map_err(|error| {
            Failure::local(
                format!("cannot write certificates to {}", directory.display()),
                &error,
            )
        })?;
    let hosts = [&trial::LOOPBACK_HOSTS.map(str::to_owned), &host[..]].concat();
    let directory = escape::line(directory.as_os_str().as_encoded_bytes());
    let text = format!(
        "{directory} has certificates for {}, valid for {days} days. In that directory:\n{USAGE}",
        hosts.join(", ")
    );
    let fields = json!({ "files": files, "hosts": hosts, "days": days });
    print_text_or_json(json, &text, &fields)
}
