//! Comparisons of two servers in alternating time windows.
//!
//! The speed of a machine drifts within seconds, so each window is compared only with its
//! neighbour. The order A B B A gives two ratios and cancels linear drift. Both servers run all the
//! time on the same core; an idle server uses almost no CPU time.

use std::time::{Duration, Instant};

use serde::Serialize;
use trandb_processes::usage::machine_cpu_time;

use crate::{
    load::{self, Load, LoadResult, LoopMode},
    protocol::Codec,
    servers::Server,
    stats::{Goal, Quartiles, Verdict},
    workload::Mix,
};

/// Time limit for writing all keys.
const FILL_TIMEOUT: Duration = Duration::from_mins(5);

/// Share of a core above which a process counts as saturated.
const SATURATED_SHARE: f64 = 0.95;

/// Settings of all comparisons in a run.
#[derive(Clone, Debug, Serialize)]
pub struct Settings {
    /// Number of pairs of windows, rounded up to an even number.
    pub pairs: usize,
    /// Duration of a window.
    #[serde(skip)]
    pub window: Duration,
    /// Number of keep-alive connections.
    pub connections: usize,
    /// Number of keys.
    pub keys: u64,
    /// Size of a value in bytes.
    pub value_size: usize,
    /// Texts in the names of the measurements to run. An empty list selects all.
    pub only: Vec<String>,
}

impl Settings {
    /// Returns whether `only` excludes the measurement `name`.
    pub fn skips(&self, name: &str) -> bool {
        !self.only.is_empty() && !self.only.iter().any(|only| name.contains(only))
    }

    /// Creates a closed loop that lasts one window.
    pub fn load(&self, mix: Mix, pipeline_depth: usize) -> Load {
        Load {
            connections: self.connections,
            pipeline_depth,
            loop_mode: LoopMode::Closed,
            duration: self.window,
            mix,
            seed: 1,
        }
    }

    /// Writes every key once.
    pub fn fill(&self, server: &Server) -> anyhow::Result<()> {
        let mut load = self.load(Mix::fill(self.keys), 1);
        load.duration = FILL_TIMEOUT;
        let codec = server.protocol.without_ids().codec(self.value_size);
        load::run(server.addresses(), &*codec, &load)?.ensure_success()?;
        Ok(())
    }
}

/// Measurements of one window, or their medians over several windows.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Window {
    /// Successful requests per second.
    pub per_second: f64,
    /// CPU time of the server per successful request, in microseconds.
    pub cpu_us: f64,
    /// Share of one core that the server used.
    pub server_share: f64,
    /// Share of one core that the generator used.
    pub generator_share: f64,
    /// Number of cores that other processes used.
    #[serde(rename = "others")]
    pub other_cores: f64,
    /// Median latency in microseconds.
    pub p50_us: f64,
    /// 99th percentile of the latency in microseconds.
    pub p99_us: f64,
    /// 99.9th percentile of the latency in microseconds.
    pub p999_us: f64,
    /// Share of the requests with status 503.
    #[serde(rename = "put_off")]
    pub unavailable_share: f64,
    /// Attempts per successful request, if the load repeats requests after conflicts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempts: Option<f64>,
}

/// Measures one window.
pub(crate) fn measure_window(side: &Side<'_>) -> anyhow::Result<Window> {
    let meter = WindowMeter::start(side.server)?;
    let result = load::run(side.server.targets(), side.codec, &side.load)?;
    let result = if side.allows_unavailable {
        result.ensure_success_or_unavailable()?
    } else {
        result.ensure_success()?
    };
    meter.finish(&result)
}

/// Measures the CPU time of a server and of the machine during a window.
pub(crate) struct WindowMeter<'a> {
    server: &'a Server,
    machine_before: Duration,
    server_before: Duration,
    start: Instant,
}

impl<'a> WindowMeter<'a> {
    /// Starts a window.
    pub(crate) fn start(server: &'a Server) -> anyhow::Result<Self> {
        Ok(Self {
            server,
            machine_before: machine_cpu_time()?,
            server_before: server.cpu_time()?,
            start: Instant::now(),
        })
    }

    /// Ends the window. `result` is that of its load.
    pub(crate) fn finish(self, result: &LoadResult) -> anyhow::Result<Window> {
        let elapsed = self.start.elapsed().as_secs_f64();
        let server_cpu = self.server.cpu_time()?.saturating_sub(self.server_before);
        let server_cpu = server_cpu.as_secs_f64();
        let machine = machine_cpu_time()?.saturating_sub(self.machine_before);
        let other_cpu = machine.as_secs_f64() - server_cpu - result.generator_cpu.as_secs_f64();
        let latency_us = |quantile| result.latency.value_at_quantile(quantile) as f64 / 1e3;
        Ok(Window {
            per_second: result.per_second(),
            cpu_us: server_cpu * 1e6 / result.succeeded as f64,
            server_share: server_cpu / elapsed,
            generator_share: result.generator_share(),
            other_cores: other_cpu.max(0.0) / elapsed,
            p50_us: latency_us(0.5),
            p99_us: latency_us(0.99),
            p999_us: latency_us(0.999),
            unavailable_share: result.unavailable as f64
                / (result.succeeded + result.unavailable) as f64,
            attempts: None,
        })
    }
}

impl Window {
    /// Computes the median of each measurement separately. Returns `None` without windows.
    pub fn medians(windows: &[Self]) -> Option<Self> {
        let median = |field: fn(&Self) -> f64| {
            let quartiles = Quartiles::from_samples(windows.iter().map(field));
            quartiles.map(|quartiles| quartiles.median)
        };
        Some(Self {
            per_second: median(|w| w.per_second)?,
            cpu_us: median(|w| w.cpu_us)?,
            server_share: median(|w| w.server_share)?,
            generator_share: median(|w| w.generator_share)?,
            other_cores: median(|w| w.other_cores)?,
            p50_us: median(|w| w.p50_us)?,
            p99_us: median(|w| w.p99_us)?,
            p999_us: median(|w| w.p999_us)?,
            unavailable_share: median(|w| w.unavailable_share)?,
            attempts: Quartiles::from_samples(windows.iter().filter_map(|w| w.attempts))
                .map(|quartiles| quartiles.median),
        })
    }

    /// Returns whether the generator was the bottleneck, not the server.
    fn is_generator_bound(&self) -> bool {
        self.generator_share > SATURATED_SHARE && self.server_share < SATURATED_SHARE
    }
}

/// One side of a comparison: a server and its load.
#[derive(Clone, Copy)]
pub struct Side<'a> {
    /// The server.
    pub server: &'a Server,
    /// The codec of the requests.
    pub codec: &'a dyn Codec,
    /// The load.
    pub load: Load,
    /// Whether requests with status 503 are tolerated. They never count as successful.
    pub allows_unavailable: bool,
}

impl Side<'_> {
    /// Tolerates requests with status 503.
    #[must_use]
    pub fn allow_unavailable(self) -> Self {
        Self {
            allows_unavailable: true,
            ..self
        }
    }
}

/// The measurement whose ratio is computed: ours divided by the peer's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ratio {
    /// Successful requests per second.
    Throughput,
    /// CPU time of the server per successful request.
    Cpu,
}

impl Ratio {
    fn compute(self, ours: &Window, peer: &Window) -> f64 {
        match self {
            Self::Throughput => ours.per_second / peer.per_second,
            Self::Cpu => ours.cpu_us / peer.cpu_us,
        }
    }
}

/// A comparison of two servers.
pub struct Comparison<'a> {
    /// The name in the report.
    pub name: &'a str,
    /// The goal for the ratio.
    pub goal: Goal,
    /// The compared measurement.
    pub ratio: Ratio,
    /// The server under test.
    pub ours: Side<'a>,
    /// The server that it is compared with.
    pub peer: Side<'a>,
}

/// A row of the report.
#[derive(Debug, Serialize)]
pub struct Row {
    /// The name of the measurement.
    pub name: String,
    /// The goal.
    pub goal: Goal,
    /// The measured ratio or value.
    pub figure: Quartiles,
    /// The result of comparing `figure` with `goal`.
    pub verdict: Verdict,
    /// Medians of our windows, if any.
    pub ours: Option<Window>,
    /// Medians of the peer's windows, if any.
    pub peer: Option<Window>,
    /// A remark for the reader.
    pub note: Option<String>,
}

impl Row {
    /// Creates a row for a value that was not measured in windows.
    pub fn new(name: &str, goal: Goal, figure: Quartiles, note: Option<String>) -> Self {
        let verdict = goal.evaluate(&figure);
        Self {
            name: name.to_owned(),
            goal,
            figure,
            verdict,
            ours: None,
            peer: None,
            note,
        }
    }
}

impl Comparison<'_> {
    /// Measures all pairs of windows, after one warm-up window of each side.
    pub fn run(&self, settings: &Settings) -> anyhow::Result<Row> {
        let (mut ours, mut peer) = (Vec::new(), Vec::new());
        measure_window(&self.ours)?;
        measure_window(&self.peer)?;
        for _ in 0..settings.pairs.div_ceil(2) {
            ours.push(measure_window(&self.ours)?);
            peer.push(measure_window(&self.peer)?);
            peer.push(measure_window(&self.peer)?);
            ours.push(measure_window(&self.ours)?);
        }
        Ok(evaluate(self.name, self.goal, self.ratio, &ours, &peer))
    }
}

/// Creates the row of a comparison. Windows with the same index are neighbours in time.
pub(crate) fn evaluate(
    name: &str,
    goal: Goal,
    ratio: Ratio,
    ours: &[Window],
    peer: &[Window],
) -> Row {
    let ratios = ours.iter().zip(peer).map(|(a, b)| ratio.compute(a, b));
    let figure = Quartiles::from_samples(ratios).unwrap_or(Quartiles::exact(f64::NAN));
    let mut row = Row::new(name, goal, figure, None);
    (row.ours, row.peer) = (Window::medians(ours), Window::medians(peer));
    let is_generator_bound = [&row.ours, &row.peer]
        .into_iter()
        .flatten()
        .any(Window::is_generator_bound);
    // The CPU time per request is valid even if the generator was the bottleneck.
    if is_generator_bound && ratio == Ratio::Throughput {
        if goal != Goal::None && !goal.is_clearly_missed(&figure) {
            row.verdict = Verdict::Inconclusive;
        }
        row.note = Some("the generator was the bottleneck".to_owned());
    }
    let unavailable_percent =
        |window: &Option<Window>| window.map_or(0.0, |window| window.unavailable_share * 100.0);
    let (ours, peer) = (
        unavailable_percent(&row.ours),
        unavailable_percent(&row.peer),
    );
    if ours + peer > 0.0 {
        let unavailable = format!("{ours:.1} % / {peer:.1} % of the requests had status 503");
        row.note = Some(match row.note {
            Some(note) => format!("{note}; {unavailable}"),
            None => unavailable,
        });
    }
    row
}

#[cfg(test)]
mod tests {
    use super::*;

    fn windows(per_second: &[f64], server_share: f64, generator_share: f64) -> Vec<Window> {
        let window = |&per_second| Window {
            per_second,
            cpu_us: 10.0,
            server_share,
            generator_share,
            other_cores: 0.0,
            p50_us: 1.0,
            p99_us: 1.0,
            p999_us: 1.0,
            unavailable_share: 0.0,
            attempts: None,
        };
        per_second.iter().map(window).collect()
    }

    #[test]
    fn windows_are_compared_with_their_neighbours() {
        // The machine slows down to half its speed.
        let ours = windows(&[90.0, 91.0, 44.0, 45.0], 1.0, 0.7);
        let peer = windows(&[100.0, 100.0, 50.0, 50.0], 1.0, 0.7);
        let row = evaluate("x", Goal::AtLeast(0.89), Ratio::Throughput, &ours, &peer);
        assert!((row.figure.median - 0.90).abs() < 1e-9, "{:?}", row.figure);
        assert!(row.figure.spread() < 0.03);
        assert_eq!(row.verdict, Verdict::Pass);
        assert!((row.peer.unwrap().per_second - 75.0).abs() < 1e-9);
    }

    #[test]
    fn saturated_generator_makes_throughput_inconclusive() {
        let ours = windows(&[100.0; 4], 1.0, 0.7);
        let peer = windows(&[100.0; 4], 0.6, 0.99);
        let compare = |ratio| evaluate("x", Goal::AtLeast(0.9), ratio, &ours, &peer);
        let throughput = compare(Ratio::Throughput);
        assert_eq!(throughput.verdict, Verdict::Inconclusive);
        assert!(throughput.note.unwrap().contains("generator"));
        assert_eq!(compare(Ratio::Cpu).verdict, Verdict::Pass);
        let missed = evaluate("x", Goal::AtLeast(1.1), Ratio::Throughput, &ours, &peer);
        assert_eq!(missed.verdict, Verdict::Fail);
    }

    #[test]
    fn cpu_ratio_ignores_throughput() {
        let mut ours = windows(&[100.0; 4], 1.0, 0.7);
        let peer = windows(&[300.0; 4], 1.0, 0.7);
        for window in &mut ours {
            window.cpu_us = 15.0;
        }
        let row = evaluate("x", Goal::AtMost(1.6), Ratio::Cpu, &ours, &peer);
        assert!((row.figure.median - 1.5).abs() < 1e-9, "{:?}", row.figure);
    }
}
