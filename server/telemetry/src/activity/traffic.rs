//! Rates and percentiles of the requests for data, from two readings of their counters.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use prometheus_client::{encoding::prometheus_text::encode, registry::Registry};
use serde::Serialize;
use utoipa::ToSchema;

use crate::metrics::{Metrics, WAIT_BUCKETS_SECONDS};

/// The beginnings of the routes for data. Probes, scrapes and watches are no traffic.
const DATA_ROUTES: [&str; 4] = ["/keys", "/values", "/count", "/transactions"];

/// The requests for keys and transactions that a node has answered since the previous sample.
#[derive(Debug, Clone, PartialEq, Default, Serialize, ToSchema)]
#[non_exhaustive]
pub struct TrafficSample {
    /// The end of the sample, in milliseconds since 1970.
    pub time_ms: u64,
    /// Reads per second.
    pub reads: f64,
    /// Writes outside of transactions per second.
    pub writes: f64,
    /// Transactions per second.
    pub transactions: f64,
    /// Responses with a status of 500 or more per second. The other rates do not include them.
    pub failures: f64,
    /// The error codes of the failures.
    pub errors: Vec<String>,
    /// The median of the response times, estimated from a histogram; `null` without requests.
    #[schema(required)]
    pub median_seconds: Option<f64>,
    /// The 99th percentile of the response times; `null` without requests.
    #[schema(required)]
    pub p99_seconds: Option<f64>,
}

/// The counters of the routes for data, by name and labels.
#[derive(Debug)]
pub(super) struct Counters(BTreeMap<String, f64>);

impl Counters {
    /// Reads the counters from their text, which is the only access that their library offers.
    pub(super) fn read(metrics: &Metrics) -> Self {
        let (mut registry, mut text) = (Registry::default(), String::new());
        metrics.register(&mut registry);
        // Writing to a `String` cannot fail.
        let _ = encode(&mut text, &registry);
        let counters = text.lines().filter_map(|line| {
            let (series, value) = line.rsplit_once(' ')?;
            let route = label(series, "route")?;
            DATA_ROUTES.iter().find(|data| route.starts_with(**data))?;
            Some((series.to_owned(), value.parse().ok()?))
        });
        Self(counters.collect())
    }

    /// Returns the traffic since `earlier`, which was read `elapsed` ago.
    pub(super) fn since(&self, earlier: &Self, elapsed: Duration, time_ms: u64) -> TrafficSample {
        let mut sample = TrafficSample {
            time_ms,
            ..TrafficSample::default()
        };
        let (mut answered, mut errors) = (0.0, BTreeSet::new());
        for (series, count) in self.increases(earlier, "requests_total{") {
            let value_of = |name| label(series, name).unwrap_or_default();
            answered += count;
            let rate = match value_of("method") {
                _ if value_of("status").starts_with('5') => {
                    errors.insert(value_of("error").to_owned());
                    &mut sample.failures
                }
                "GET" | "HEAD" => &mut sample.reads,
                "POST" if value_of("route").starts_with("/transactions") => {
                    &mut sample.transactions
                }
                "PUT" | "DELETE" | "POST" => &mut sample.writes,
                _ => continue,
            };
            *rate += count / elapsed.as_secs_f64();
        }
        sample.errors = errors.into_iter().filter(|code| !code.is_empty()).collect();

        let timed = self.increases(earlier, "request_wait_seconds_count{");
        let timed: f64 = timed.map(|(_, count)| count).sum();
        let total = timed.max(answered);
        // Requests that did not wait are not timed. They belong into the first bucket.
        let mut buckets = [total - timed; WAIT_BUCKETS_SECONDS.len()];
        for (series, count) in self.increases(earlier, "request_wait_seconds_bucket{") {
            let bound = label(series, "le").and_then(|bound| bound.parse::<f64>().ok());
            let holds = |upper: &f64| bound.is_some_and(|bound| bound <= *upper);
            if let Some(index) = WAIT_BUCKETS_SECONDS.iter().position(holds) {
                buckets[index] += count;
            }
        }
        let percentile = |share: f64| (total > 0.0).then(|| value_at_rank(&buckets, total * share));
        sample.median_seconds = percentile(0.5);
        sample.p99_seconds = percentile(0.99);
        sample
    }

    /// Returns the counters that begin with `name` and have grown since `earlier`, each with its increase.
    fn increases<'a>(
        &'a self,
        earlier: &'a Self,
        name: &'a str,
    ) -> impl Iterator<Item = (&'a str, f64)> {
        self.0.iter().filter_map(move |(series, value)| {
            let increase = value - earlier.0.get(series).unwrap_or(&0.0);
            (series.starts_with(name) && increase > 0.0).then_some((series.as_str(), increase))
        })
    }
}

/// Returns the value of a label in text such as `requests_total{method="GET",route="/keys"}`.
fn label<'a>(series: &'a str, name: &str) -> Option<&'a str> {
    let (_, labels) = series.split_once('{')?;
    let value = |label: &'a str| label.strip_prefix(name)?.strip_prefix("=\"");
    labels.split(',').find_map(value)?.split('"').next()
}

/// Interpolates within the cumulative counts of [`WAIT_BUCKETS_SECONDS`]. Beyond them it returns the last bound.
fn value_at_rank(buckets: &[f64], rank: f64) -> f64 {
    let (mut lower, mut below) = (0.0, 0.0);
    for (&upper, &count) in WAIT_BUCKETS_SECONDS.iter().zip(buckets) {
        if count >= rank {
            return lower + (upper - lower) * (rank - below) / (count - below);
        }
        (lower, below) = (upper, count);
    }
    lower
}

#[cfg(test)]
mod tests {
    use http::{Method, Response};

    use super::*;
    use crate::metrics::{ErrorCodeLabel, RequestLabels};

    /// Returns the sample of two seconds in which `requests` ran. They have run once before, too.
    fn sample_of(requests: impl Fn(&Metrics)) -> TrafficSample {
        let metrics = Metrics::default();
        requests(&metrics);
        let earlier = Counters::read(&metrics);
        requests(&metrics);
        Counters::read(&metrics).since(&earlier, Duration::from_secs(2), 0)
    }

    fn answer(metrics: &Metrics, method: &Method, route: &'static str, status: u16) {
        let code = ErrorCodeLabel(format!("code_{status}").into());
        let response = Response::builder().status(status).extension(code).body(());
        let labels = RequestLabels::new(method, route);
        metrics.record_response(labels, &response.expect("a response"));
    }

    #[test]
    fn request_counts_in_one_rate() {
        for (method, route, status, expected) in [
            (Method::GET, "/keys/{key}", 404, [0.5, 0.0, 0.0, 0.0]),
            (Method::GET, "/values", 200, [0.5, 0.0, 0.0, 0.0]),
            (Method::DELETE, "/keys", 200, [0.0, 0.5, 0.0, 0.0]),
            (Method::POST, "/keys/{key}/add", 200, [0.0, 0.5, 0.0, 0.0]),
            (Method::POST, "/transactions", 409, [0.0, 0.0, 0.5, 0.0]),
            (Method::PUT, "/keys/{key}", 503, [0.0, 0.0, 0.0, 0.5]),
            (Method::GET, "/metrics", 200, [0.0; 4]),
            (Method::GET, "/readyz", 503, [0.0; 4]),
        ] {
            let it = sample_of(|metrics| answer(metrics, &method, route, status));
            let rates = vec![it.reads, it.writes, it.transactions, it.failures];
            assert_eq!(rates, expected, "{method} {route} {status}");
        }
    }

    #[test]
    fn failures_name_each_code_once() {
        let sample = sample_of(|metrics| {
            for (route, status) in [("/keys", 503), ("/count", 503), ("/keys", 400)] {
                answer(metrics, &Method::GET, route, status);
            }
        });
        assert_eq!(sample.errors, ["code_503"]);
    }

    /// Returns the median and the 99th percentile in microseconds, of 98 untimed requests and 2 that took `wait`.
    fn percentiles(wait: Duration) -> [Option<f64>; 2] {
        let sample = sample_of(|metrics| {
            (0..100).for_each(|_| metrics.record_success(RequestLabels::GET_KEY));
            metrics.record_wait(RequestLabels::GET_KEY, wait);
            metrics.record_wait(RequestLabels::PUT_KEY, wait);
        });
        [sample.median_seconds, sample.p99_seconds].map(|it| it.map(|it| (it * 1e6).round()))
    }

    #[test]
    fn percentiles_include_untimed_requests() {
        let within = percentiles(Duration::from_millis(200));
        assert_eq!(within, [Some(255.0), Some(175_000.0)]);
        let beyond = percentiles(Duration::from_secs(100));
        assert_eq!(beyond, [Some(255.0), Some(60_000_000.0)]);
    }

    #[test]
    fn idle_node_has_no_percentiles() {
        assert_eq!(sample_of(|_| ()), TrafficSample::default());
    }
}
