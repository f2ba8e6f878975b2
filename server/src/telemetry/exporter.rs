//! Samples requests, and sends their traces to a collector by OTLP over HTTP.
//!
//! The collector never delays a request. Traces that it does not take are dropped and counted.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, ensure};
use http::{HeaderMap, header::CONTENT_TYPE};
use prometheus_client::metrics::counter::Counter;
use reqwest::{Client, Url, redirect::Policy};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::{info, warn};

use super::{FinishedRequest, TraceContext, otlp};

const EXPORT_INTERVAL: Duration = Duration::from_secs(1);
const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The spans that may wait for the next export. Encoded, they stay below the usual limit of collectors, 4 MiB.
const QUEUED_SPANS_MAX: usize = 16 * 1024;

/// The settings of an [`Exporter`].
#[derive(Debug)]
pub struct ExporterSettings {
    /// The URL that takes traces.
    pub url: Url,
    /// Additional headers, such as the collector's credentials.
    pub headers: HeaderMap,
    /// The traces per second that this node starts, for requests without `traceparent`.
    pub rate: u32,
    /// The name of this node.
    pub node: String,
}

/// Sends traces to a collector.
#[derive(Debug)]
pub struct Exporter {
    settings: ExporterSettings,
    client: Client,
    /// The traces that this node may still start before the next export.
    credit: AtomicU32,
    queue: Mutex<Queue>,
    is_failing: AtomicBool,
    pub(crate) dropped: Counter,
}

#[derive(Debug, Default)]
struct Queue {
    traces: Vec<(TraceContext, FinishedRequest)>,
    spans: usize,
}

impl Exporter {
    /// Creates an exporter with its task.
    pub fn start(settings: ExporterSettings) -> anyhow::Result<Arc<Self>> {
        crate::tls::install_crypto_provider();
        let mut client = Client::builder()
            .timeout(EXPORT_TIMEOUT)
            .no_proxy()
            .redirect(Policy::none());
        if settings.url.scheme() == "http" {
            // The image has no system certificates to load.
            client = client.tls_certs_only([]);
        }
        let exporter = Arc::new(Self {
            client: client
                .build()
                .context("set SSL_CERT_FILE to the collector's certificate authority")?,
            credit: AtomicU32::new(settings.rate),
            settings,
            queue: Mutex::default(),
            is_failing: AtomicBool::new(false),
            dropped: Counter::default(),
        });
        tokio::spawn(Arc::clone(&exporter).run());
        Ok(exporter)
    }

    /// Sends the queued traces, for up to a second. Called before the process exits.
    pub async fn flush(&self) {
        let _ = timeout(EXPORT_INTERVAL, self.send_queued()).await;
    }

    pub(super) fn has_credit(&self) -> bool {
        self.credit.load(Ordering::Relaxed) > 0
    }

    /// Returns the context of a request that is to be exported. The caller's decision takes precedence.
    pub(super) fn sample(&self, headers: &HeaderMap) -> Option<TraceContext> {
        if let Some(context) = TraceContext::extract(headers) {
            return context.is_sampled.then_some(context);
        }
        let spent = self
            .credit
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |credit| {
                credit.checked_sub(1)
            });
        spent.is_ok().then(TraceContext::root)
    }

    pub(super) fn export(&self, context: TraceContext, request: FinishedRequest) {
        let mut queue = self.queue();
        if queue.spans < QUEUED_SPANS_MAX {
            queue.spans += request.spans.len();
            queue.traces.push((context, request));
        } else {
            self.dropped.inc();
        }
    }

    async fn run(self: Arc<Self>) {
        let mut ticks = interval(EXPORT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.credit.store(self.settings.rate, Ordering::Relaxed);
            self.send_queued().await;
        }
    }

    async fn send_queued(&self) {
        let Queue { traces, .. } = std::mem::take(&mut *self.queue());
        if traces.is_empty() {
            return;
        }
        let count = traces.len() as u64;
        let sent = self.send(traces).await;
        if sent.is_err() {
            self.dropped.inc_by(count);
        }
        match (self.is_failing.swap(sent.is_err(), Ordering::Relaxed), sent) {
            (false, Err(error)) => warn!(
                error = format!("{error:#}"),
                "traces are dropped: --otlp-endpoint must take OTLP over HTTP, usually on port 4318"
            ),
            (true, Ok(())) => info!("traces are exported again"),
            _ => {}
        }
    }

    async fn send(&self, traces: Vec<(TraceContext, FinishedRequest)>) -> anyhow::Result<()> {
        let ExporterSettings {
            url, headers, node, ..
        } = &self.settings;
        let node = node.clone();
        let body = tokio::task::spawn_blocking(move || otlp::encode(&node, &traces)).await?;
        let request = self
            .client
            .post(url.clone())
            .headers(headers.clone())
            .header(CONTENT_TYPE, "application/x-protobuf");
        // The URL may contain a secret.
        let status = request
            .body(body)
            .send()
            .await
            .map_err(reqwest::Error::without_url)?
            .status();
        ensure!(status.is_success(), "the collector has returned {status}");
        Ok(())
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
