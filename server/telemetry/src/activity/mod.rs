//! The recent past of a node, for `GET /activity`: its traffic, and the events of its cluster.

mod traffic;

use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use serde::Serialize;
use tokio::time::{Instant, sleep_until};
use trandb_common::wire::diagnostics::LogLine;
use trandb_database::clock::wall_clock;
use utoipa::ToSchema;

use self::traffic::Counters;
pub use self::traffic::TrafficSample;
use crate::{logging, metrics::Metrics};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The samples of ten minutes.
const SAMPLES_MAX: usize = 600;

/// The recent traffic of a node, and the recent events of its cluster.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Activity {
    /// The present time on the clock of the samples, in milliseconds since 1970. That clock ignores steps of the
    /// machine's clock.
    pub time_ms: u64,
    /// Up to 600 samples, a second apart, the oldest first.
    pub traffic: Vec<TrafficSample>,
    /// Up to 100 events of the cluster as this node has seen them, the oldest first. Their texts may change
    /// between releases.
    pub events: Vec<LogLine>,
}

/// A ring buffer of samples of the traffic.
///
/// It reads the counters that requests update anyway. It has no timer and reads no clock until it is used.
#[derive(Debug, Default)]
pub struct ActivityRecorder(Mutex<Option<Recording>>);

impl ActivityRecorder {
    /// Takes a sample every second. Never returns.
    pub async fn run(&self, metrics: &Metrics) {
        loop {
            let due = self.with_recording(metrics, Recording::next_sample_at);
            sleep_until(due).await;
        }
    }

    /// Returns the samples that are later than `after_ms`, and all events.
    ///
    /// Takes a sample if one is due, so a server that does not [`run`](Self::run) this has samples while it is asked.
    pub fn report(&self, metrics: &Metrics, after_ms: u64) -> Activity {
        self.with_recording(metrics, |recording| {
            let samples = recording.samples.iter();
            let later = samples.filter(|sample| sample.time_ms > after_ms);
            Activity {
                time_ms: recording.time_ms(Instant::now()),
                traffic: later.cloned().collect(),
                events: logging::cluster_events(),
            }
        })
    }

    /// Brings the recording up to date, and reads it.
    fn with_recording<T>(&self, metrics: &Metrics, read: impl FnOnce(&Recording) -> T) -> T {
        let mut guard = self.lock();
        let recording = guard.get_or_insert_with(|| Recording::start(metrics));
        recording.sample_if_due(metrics);
        read(recording)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Recording>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
struct Recording {
    started_at: Instant,
    /// The machine's clock at `started_at`.
    start_time_ms: u64,
    sampled_at: Instant,
    /// The counters at `sampled_at`.
    counters: Counters,
    samples: VecDeque<TrafficSample>,
}

impl Recording {
    fn start(metrics: &Metrics) -> Self {
        let now = Instant::now();
        Self {
            started_at: now,
            start_time_ms: wall_clock(),
            sampled_at: now,
            counters: Counters::read(metrics),
            samples: VecDeque::new(),
        }
    }

    fn next_sample_at(&self) -> Instant {
        self.sampled_at + SAMPLE_INTERVAL
    }

    fn time_ms(&self, at: Instant) -> u64 {
        let elapsed = u64::try_from((at - self.started_at).as_millis());
        self.start_time_ms
            .saturating_add(elapsed.unwrap_or(u64::MAX))
    }

    fn sample_if_due(&mut self, metrics: &Metrics) {
        let now = Instant::now();
        if now < self.next_sample_at() {
            return;
        }
        let counters = Counters::read(metrics);
        let sample = counters.since(&self.counters, now - self.sampled_at, self.time_ms(now));
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
        (self.sampled_at, self.counters) = (now, counters);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::metrics::RequestLabels;

    fn reads(activity: &Activity) -> Vec<f64> {
        activity.traffic.iter().map(|sample| sample.reads).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn samples_of_ten_minutes_are_kept() {
        let (recorder, metrics) = (ActivityRecorder::default(), Metrics::default());
        let run = |millis| timeout(Duration::from_millis(millis), recorder.run(&metrics));
        run(700_500).await.expect_err("it never returns");
        metrics.record_success(RequestLabels::GET_KEY);
        run(2_000).await.expect_err("it never returns");

        let all = recorder.report(&metrics, 0);
        assert_eq!(all.traffic.len(), SAMPLES_MAX);
        assert_eq!(all.time_ms - all.traffic[0].time_ms, 599_500);
        let after_ms = all.traffic[SAMPLES_MAX - 4].time_ms;
        assert_eq!(reads(&recorder.report(&metrics, after_ms)), [0.0, 1.0, 0.0]);
    }

    #[tokio::test(start_paused = true)]
    async fn report_samples_at_most_once_a_second() {
        let (recorder, metrics) = (ActivityRecorder::default(), Metrics::default());
        metrics.record_success(RequestLabels::GET_KEY);
        assert!(recorder.report(&metrics, 0).traffic.is_empty());
        metrics.record_success(RequestLabels::GET_KEY);
        sleep(Duration::from_secs(2)).await;
        assert_eq!(reads(&recorder.report(&metrics, 0)), [0.5]);
        sleep(Duration::from_millis(900)).await;
        assert_eq!(reads(&recorder.report(&metrics, 0)), [0.5]);
    }
}
