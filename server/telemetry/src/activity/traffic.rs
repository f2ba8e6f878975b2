//! Rates and percentiles of the requests for data, from two readings of their counters.

use std::{collections::BTreeMap, time::Duration};

use prometheus_client::{encoding::prometheus_text::encode, registry::Registry};
use serde::Serialize;
use trandb_database::traffic::{TrafficInterval, TrafficReport};

use crate::metrics::{Metrics, WAIT_BUCKETS_SECONDS};

/// The beginnings of the routes for data. Probes, scrapes and watches are no traffic.
const DATA_ROUTES: [&str; 4] = ["/keys", "/values", "/count", "/transactions"];

/// The requests for keys and transactions that were answered since the previous sample.
#[derive(Debug, Clone, PartialEq, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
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
    #[cfg_attr(feature = "openapi", schema(required))]
    pub median_seconds: Option<f64>,
    /// The 99th percentile of the response times; `null` without requests.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub p99_seconds: Option<f64>,
}

impl TrafficSample {
    pub(super) fn new(interval: TrafficInterval) -> Self {
        let seconds = seconds(interval.end_ms - interval.start_ms);
        let [reads, writes, transactions, failures] = interval.requests.map(|it| it / seconds);
        let [buckets @ .., total] = interval.buckets;
        let percentile = |share: f64| (total > 0.0).then(|| value_at_rank(&buckets, total * share));
        Self {
            time_ms: interval.end_ms,
            reads,
            writes,
            transactions,
            failures,
            errors: interval.errors.into_iter().collect(),
            median_seconds: percentile(0.5),
            p99_seconds: percentile(0.99),
        }
    }
}

/// Spreads the counts of `peer` over the intervals of `own` that have the same age, in proportion to their overlap.
pub(super) fn add_overlaps(own: &mut TrafficReport, peer: &TrafficReport) {
    let on_own_clock = |time_ms| {
        own.time_ms
            .saturating_sub(peer.time_ms.saturating_sub(time_ms))
    };
    for part in &peer.intervals {
        let (start_ms, end_ms) = (on_own_clock(part.start_ms), on_own_clock(part.end_ms));
        let first = own.intervals.partition_point(|it| it.end_ms <= start_ms);
        let later = own.intervals[first..].iter_mut();
        for sum in later.take_while(|it| it.start_ms < end_ms && start_ms < end_ms) {
            let overlap_ms = sum.end_ms.min(end_ms) - sum.start_ms.max(start_ms);
            let share = seconds(overlap_ms) / seconds(end_ms - start_ms);
            let totals = sum.requests.iter_mut().chain(&mut sum.buckets);
            for (total, count) in totals.zip(part.requests.iter().chain(&part.buckets)) {
                *total += count * share;
            }
            sum.errors.extend(part.errors.iter().cloned());
        }
    }
}

fn seconds(millis: u64) -> f64 {
    Duration::from_millis(millis).as_secs_f64()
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

    /// Returns the traffic since `earlier`, without its times.
    pub(super) fn since(&self, earlier: &Self) -> TrafficInterval {
        let (mut interval, mut answered) = (TrafficInterval::default(), 0.0);
        let [reads, writes, transactions, failures] = &mut interval.requests;
        for (series, count) in self.increases(earlier, "requests_total{") {
            let value_of = |name| label(series, name).unwrap_or_default();
            answered += count;
            match value_of("method") {
                _ if value_of("status").starts_with('5') => {
                    interval.errors.insert(value_of("error").to_owned());
                    *failures += count;
                }
                "GET" | "HEAD" => *reads += count,
                "POST" if value_of("route").starts_with("/transactions") => *transactions += count,
                "PUT" | "DELETE" | "POST" => *writes += count,
                _ => {}
            }
        }
        interval.errors.remove("");

        let timed = self.increases(earlier, "request_wait_seconds_count{");
        let timed: f64 = timed.map(|(_, count)| count).sum();
        // Requests that did not wait are not timed. They belong into the first bucket.
        interval.buckets = [(answered - timed).max(0.0); WAIT_BUCKETS_SECONDS.len() + 1];
        for (series, count) in self.increases(earlier, "request_wait_seconds_bucket{") {
            if let Some(bound) = label(series, "le").and_then(|bound| bound.parse::<f64>().ok()) {
                interval.buckets[WAIT_BUCKETS_SECONDS.partition_point(|it| *it < bound)] += count;
            }
        }
        interval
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

    /// Returns an interval of two seconds in which `requests` ran. They have run once before, too.
    fn interval_of(requests: impl Fn(&Metrics)) -> TrafficInterval {
        let metrics = Metrics::default();
        requests(&metrics);
        let earlier = Counters::read(&metrics);
        requests(&metrics);
        let mut interval = Counters::read(&metrics).since(&earlier);
        interval.end_ms = 2000;
        interval
    }

    fn sample_of(requests: impl Fn(&Metrics)) -> TrafficSample {
        TrafficSample::new(interval_of(requests))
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
    fn cluster_has_the_percentiles_and_errors_of_all_its_requests() {
        let report_of = |interval| {
            let mut report = TrafficReport::default();
            (report.time_ms, report.intervals) = (2000, vec![interval]);
            report
        };
        let fast =
            |metrics: &Metrics| (0..98).for_each(|_| answer(metrics, &Method::GET, "/keys", 200));
        let slow = |metrics: &Metrics| {
            for _ in 0..2 {
                answer(metrics, &Method::GET, "/keys", 503);
                metrics.record_wait(RequestLabels::GET_KEY, Duration::from_millis(200));
            }
        };
        let mut cluster = report_of(interval_of(fast));
        add_overlaps(&mut cluster, &report_of(interval_of(slow)));
        let one_node = sample_of(|metrics| {
            fast(metrics);
            slow(metrics);
        });
        assert_eq!(TrafficSample::new(cluster.intervals.remove(0)), one_node);
    }

    #[test]
    fn idle_node_has_no_percentiles() {
        let idle = TrafficSample {
            time_ms: 2000,
            ..TrafficSample::default()
        };
        assert_eq!(sample_of(|_| ()), idle);
    }
}
