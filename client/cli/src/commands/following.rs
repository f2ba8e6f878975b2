//! The code shared by `backup --follow` and `mirror`. Both run until a signal, survive outages, and report their lag.

use std::{
    fs, mem,
    path::PathBuf,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use clap::Args;
use serde_json::json;
use tokio::time::{Instant, timeout};
use trandb_archive::{Error, Time};

use crate::{
    failure::{Failure, reconnect_hint},
    io::{escape, interrupt::Interrupt, progress},
    options::{files::no_stream, times::time_limit},
};

/// The time until the next attempt. It doubles with each failure in a row.
const RETRY_DELAY: Duration = Duration::from_millis(500);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

/// The time between two writes of the file of metrics.
const METRICS_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct Following {
    /// How often to print how far the copy is behind the database
    #[arg(long, value_name = "TIME", value_parser = time_limit, default_value = "1m")]
    report_every: Duration,

    /// Write a metric to this file: the time up to which all changes are copied. The file is for the textfile collector
    /// of Prometheus's node exporter
    #[arg(long, value_name = "FILE", value_parser = no_stream())]
    metrics_file: Option<PathBuf>,
}

/// Reports the progress of a command that follows a database.
pub(crate) struct Lag<'a> {
    options: &'a Following,
    metric: &'static str,
    /// The words before the time that is reached.
    phrase: &'static str,
    json: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Whether the present attempt has reached a time.
    has_advanced: bool,
    /// Whether that time was in the future.
    is_in_future: bool,
    said_at: Option<Instant>,
    written_at: Option<Instant>,
}

/// Returns whether `interval` has passed since `last`. If so, sets `last` to now.
fn is_due(last: &mut Option<Instant>, interval: Duration) -> bool {
    let is_due = last.is_none_or(|last| last.elapsed() >= interval);
    if is_due {
        *last = Some(Instant::now());
    }
    is_due
}

/// The seconds by which `time` lies before this machine's time; negative if it lies in the future.
pub(crate) fn lag_seconds(time: Time) -> f64 {
    let now = Time::now();
    now.since(time).as_secs_f64() - time.since(now).as_secs_f64()
}

/// A text such as `2030-01-31T12:00:00.000Z, 0.2 s ago`.
pub(crate) fn with_lag(time: Time) -> String {
    match lag_seconds(time) {
        lag if lag <= -0.05 => format!("{time}, {:.1} s ahead of this machine's clock", -lag),
        lag => format!("{time}, {:.1} s ago", lag.abs()),
    }
}

/// Returns a warning if `time` lies further in the future than clock skew can explain.
pub(crate) fn future_warning(time: Time) -> Option<String> {
    time.is_ahead_of(Time::now()).then(|| {
        format!(
            "{time} lies {:.0} s in the future: the clock of the database or of this machine is wrong, or was",
            -lag_seconds(time)
        )
    })
}

fn retry_message(error: &Error, delay: Duration) -> String {
    let first: &dyn std::error::Error = error;
    let causes = std::iter::successors(Some(first), |error| error.source());
    let causes: Vec<_> = causes.map(ToString::to_string).collect();
    let message = format!("{}; trying again in {delay:?}", causes.join(": "));
    match reconnect_hint(error) {
        Some(hint) => format!("{message} (hint: {hint})"),
        None => message,
    }
}

impl<'a> Lag<'a> {
    pub(crate) fn new(
        options: &'a Following,
        metric: &'static str,
        phrase: &'static str,
        json: bool,
    ) -> Self {
        Self {
            options,
            metric,
            phrase,
            json,
            state: Mutex::default(),
        }
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Prints one line on standard error.
    pub(crate) fn say(&self, event: &str, message: &str) {
        let line = if self.json {
            json!({ "event": event, "message": message }).to_string()
        } else {
            escape::message(message)
        };
        progress::say(format!("{line}\n").as_bytes());
    }

    /// Records that all changes up to `time` are copied. If `time` lies in the future, the lag is unknown. That is
    /// reported as an error, and the metric is left unchanged so that its alert fires.
    pub(crate) fn reached(&self, time: Time) {
        let (mut state, warning) = (self.state(), future_warning(time));
        if state.is_in_future != warning.is_some() {
            (state.is_in_future, state.said_at) = (warning.is_some(), None);
        }
        state.has_advanced = true;
        if is_due(&mut state.said_at, self.options.report_every) {
            match &warning {
                Some(warning) => self.say(
                    "future_time",
                    &format!("CLOCK: the lag is unknown, since {warning}"),
                ),
                None if self.json => {
                    let line = json!({ "event": "reached", "time": time.to_string(), "lag_seconds": lag_seconds(time) });
                    progress::say(format!("{line}\n").as_bytes());
                }
                None => self.say("reached", &format!("{} {}", self.phrase, with_lag(time))),
            }
        }
        if warning.is_none() && is_due(&mut state.written_at, METRICS_INTERVAL) {
            // The stale metric raises its alert.
            let _ = self.write_metric(time);
        }
    }

    /// Records that the copy does not match any moment of its source.
    pub(crate) fn reset(&self) {
        let mut state = self.state();
        (state.said_at, state.written_at) = (None, None);
        let _ = self.write_metric(Time::default());
    }

    /// Replaces the file in one step, so that a scrape never sees a part of it.
    fn write_metric(&self, time: Time) -> Result<(), Failure> {
        let Some(path) = &self.options.metrics_file else {
            return Ok(());
        };
        let (name, seconds) = (self.metric, Duration::from_millis(time.0).as_secs_f64());
        let temporary = path.with_added_extension("new");
        fs::write(
            &temporary,
            format!("# TYPE {name} gauge\n{name} {seconds}\n"),
        )
        .and_then(|()| fs::rename(&temporary, path))
        .map_err(|error| Failure::local(format!("cannot write to {}", path.display()), &error))
    }

    /// Runs `attempt` again after each transient failure. `attempt` must return `Ok` soon after it is interrupted.
    pub(crate) async fn repeat(
        &self,
        attempt: impl AsyncFn(Interrupt) -> Result<(), Error>,
    ) -> Result<(), Failure> {
        self.write_metric(Time::default())?;
        let (mut interrupt, mut delay) = (Interrupt::listen_with_sigterm()?, RETRY_DELAY);
        while let Err(error) = attempt(interrupt.clone()).await {
            if !error.is_transient() {
                return Err(error.into());
            }
            delay = if mem::take(&mut self.state().has_advanced) {
                RETRY_DELAY
            } else {
                RETRY_DELAY_MAX.min(2 * delay)
            };
            self.say("retry", &retry_message(&error, delay));
            self.state().said_at = None;
            if timeout(delay, interrupt.pressed()).await.is_ok() {
                break;
            }
        }
        Err(interrupt
            .failure()
            .with_hint("the same command continues here"))
    }
}
