//! Logging to standard error, as text or JSON.
//!
//! Logging never fails and never blocks: see `writer.rs`.

mod filter;
mod recent;
mod writer;

use std::{
    io::{IsTerminal as _, stderr},
    sync::OnceLock,
    time::Duration,
};

use anyhow::Context as _;
use clap::ValueEnum;
use tracing::{Level, warn};
use tracing_subscriber::{
    EnvFilter, Layer as _, filter::Targets, layer::SubscriberExt as _, util::SubscriberInitExt as _,
};
use trandb_common::wire::diagnostics::LogLine;

use self::recent::RecentLines;
pub use self::writer::LineWriter;

static WRITER: OnceLock<LineWriter> = OnceLock::new();
static RECENT: RecentLines = RecentLines::new(500);
static CLUSTER_EVENTS: RecentLines = RecentLines::new(100);

/// The module that logs the differences between successive views of the cluster.
const CLUSTER_EVENTS_TARGET: &str = "trandb_cluster::node::event_log";

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Text on a terminal, JSON otherwise.
    Auto,
    /// One line of text per event.
    Text,
    /// One JSON object per event.
    Json,
}

/// Starts logging for the whole process.
///
/// # Errors
///
/// Fails if the filter is invalid, or if logging has already been started.
pub fn start(filter: &str, format: LogFormat) -> anyhow::Result<()> {
    let filter = EnvFilter::try_new(filter::complete(filter))
        .map_err(|error| anyhow::anyhow!("--log {filter:?} is not a valid filter: {error}"))?;
    let terminal = stderr().is_terminal();
    let writer = LineWriter::start(stderr(), |dropped| {
        warn!(
            dropped,
            "log lines were dropped since the start, because standard error was full or closed"
        );
    })
    .context("logging could not be started")?;
    let writer = WRITER.get_or_init(|| writer);
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(move || writer.clone())
        // They would be written to standard error directly, and panic if that fails.
        .log_internal_errors(false)
        .with_ansi(terminal);
    let json = match format {
        LogFormat::Auto => !terminal,
        LogFormat::Text => false,
        LogFormat::Json => true,
    };
    let lines = if json {
        lines.json().boxed()
    } else {
        lines.boxed()
    };
    // The events are kept whatever the filter of the log is.
    let events = Targets::new().with_target(CLUSTER_EVENTS_TARGET, Level::INFO);
    tracing_subscriber::registry()
        .with(lines.and_then(&RECENT).with_filter(filter))
        .with((&CLUSTER_EVENTS).with_filter(events))
        .try_init()
        .map_err(|error| anyhow::anyhow!("logging could not be started: {error}"))
}

/// Returns the recent log lines without the data of users, the oldest first.
pub fn recent_lines() -> Vec<LogLine> {
    RECENT.to_vec()
}

/// Returns the recent events of the cluster, the oldest first.
pub(crate) fn cluster_events() -> Vec<LogLine> {
    CLUSTER_EVENTS.to_vec()
}

/// Waits up to a second until all lines are written. Called before the process exits.
pub fn flush() {
    const TIME_MAX: Duration = Duration::from_secs(1);
    if let Some(writer) = WRITER.get() {
        writer.flush(TIME_MAX);
    }
}
