//! The settings of traces and the slow log.

use std::{sync::Arc, time::Duration};

use anyhow::Context as _;
use clap::Args;
use http::{HeaderName, HeaderValue};
use reqwest::Url;
use trandb_telemetry::traces::{Exporter, ExporterSettings, SlowLog, Telemetry};

use super::{Config, duration, headings};

/// The settings of traces and the slow log.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
#[command(next_help_heading = headings::LOGS)]
pub struct TelemetryFlags {
    /// Log requests that take at least this long, with the time of each stage; `trandb slow` shows the latest
    #[arg(long, env = "TRANDB_SLOW_LOG", value_name = "DURATION", value_parser = duration)]
    pub slow_log: Option<Duration>,

    /// Send traces to this collector by OTLP over HTTP, usually on port 4318. If the URL has no path, /v1/traces is
    /// used
    #[arg(long, env = "TRANDB_OTLP_ENDPOINT", value_name = "URL", value_parser = traces_url)]
    pub otlp_endpoint: Option<Url>,

    /// Headers for the collector, separated by commas; values are not percent-decoded
    #[arg(long, env = "TRANDB_OTLP_HEADERS", value_name = "NAME=VALUE", value_delimiter = ',',
        value_parser = header, hide_env_values = true, requires = "otlp_endpoint")]
    pub otlp_headers: Vec<(HeaderName, HeaderValue)>,

    /// How many requests without a traceparent header are traced per second. If a request has that header, the header
    /// decides whether it is traced
    #[arg(
        long,
        env = "TRANDB_OTLP_RATE",
        value_name = "NUMBER",
        default_value = "10"
    )]
    pub otlp_rate: u32,
}

fn traces_url(text: &str) -> Result<Url, &'static str> {
    let url = Url::parse(text)
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"));
    let mut url = url.ok_or("an endpoint looks like http://collector:4318")?;
    if url.path() == "/" {
        url.set_path("/v1/traces");
    }
    Ok(url)
}

fn header(text: &str) -> Result<(HeaderName, HeaderValue), &'static str> {
    let parse = || {
        let (name, value) = text.split_once('=')?;
        let mut value: HeaderValue = value.trim().parse().ok()?;
        value.set_sensitive(true);
        Some((name.trim().parse().ok()?, value))
    };
    parse().ok_or("a header looks like api-key=secret")
}

impl Config {
    /// Starts the consumers of spans.
    pub fn start_telemetry(&self) -> anyhow::Result<Telemetry> {
        let flags = self.telemetry.clone();
        let member = self.cluster.member_config(self.listen)?;
        let exporter = flags.otlp_endpoint.map(|url| {
            Exporter::start(ExporterSettings {
                url,
                headers: flags.otlp_headers.into_iter().collect(),
                rate: flags.otlp_rate,
                node: member
                    .map(|member| member.info.name)
                    .or_else(|| sysinfo::System::host_name().ok())
                    .unwrap_or_default(),
            })
        });
        Ok(Telemetry {
            slow_log: flags.slow_log.map(SlowLog::new).map(Arc::new),
            exporter: exporter.transpose().context("--otlp-endpoint")?,
        })
    }
}
