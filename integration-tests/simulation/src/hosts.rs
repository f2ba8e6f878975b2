//! The hosts of a simulation: their processes start, crash and restart, their links fail, and their clocks drift.

use std::time::Duration;

use tokio::sync::watch;
use turmoil::Sim;

use super::{
    ClockRate, Fault, LATENCY_MAX, ProcessFault, TICK, clock::with_clock_rate, host_name, network,
};

/// The hosts of a simulated network, numbered from 1. Each runs one process at a time.
pub struct Hosts<'a> {
    sim: Sim<'a>,
    /// Faults of links apply to the hosts up to this number.
    count: usize,
    /// The rate of the clock of each of these hosts.
    clock_rates: Vec<watch::Sender<ClockRate>>,
    /// Times and hosts of pending starts.
    pending_starts: Vec<(Duration, usize)>,
}

impl<'a> Hosts<'a> {
    /// Builds the network of `seed` and starts `count` hosts. Each start of a host calls `process`
    /// with its number.
    pub fn new<F>(seed: u64, count: usize, process: impl Fn(usize) -> F + Clone + 'a) -> Self
    where
        F: Future<Output = turmoil::Result> + 'static,
    {
        let mut sim = network(seed).build();
        let mut clock_rates = Vec::new();
        for host in 1..=count {
            let (process, rate) = (process.clone(), watch::Sender::new(ClockRate::EXACT));
            clock_rates.push(rate.clone());
            sim.host(host_name(host), move || {
                with_clock_rate(rate.clone(), process(host))
            });
        }
        Self {
            sim,
            count,
            clock_rates,
            pending_starts: Vec::new(),
        }
    }

    /// Returns the simulator, to add clients or hosts whose links are never cut.
    pub fn simulator(&mut self) -> &mut Sim<'a> {
        &mut self.sim
    }

    /// Returns the simulated time since the start.
    pub fn now(&self) -> Duration {
        self.sim.elapsed()
    }

    /// Makes the starts that are due, then runs all processes for one [`TICK`].
    ///
    /// # Errors
    ///
    /// A process has returned an error.
    pub fn step(&mut self) -> Result<(), String> {
        let now = self.now();
        for (_, host) in self.pending_starts.extract_if(.., |(at, _)| *at <= now) {
            self.sim.bounce(host_name(host));
        }
        match self.sim.step() {
            Ok(_) => Ok(()),
            Err(error) => Err(format!("a process failed: {error}")),
        }
    }

    /// Kills the process of a host.
    pub fn crash(&mut self, host: usize) {
        self.sim.crash(host_name(host));
    }

    /// Starts a new process on a host. A running process is killed first.
    pub fn start(&mut self, host: usize) {
        self.sim.bounce(host_name(host));
    }

    /// Schedules a [`start`](Self::start).
    pub fn start_after(&mut self, host: usize, delay_ms: u64) {
        let at = self.now() + Duration::from_millis(delay_ms);
        self.pending_starts.push((at, host));
    }

    /// Returns whether a start of the host is scheduled.
    pub fn has_pending_start(&self, host: usize) -> bool {
        self.pending_starts.iter().any(|(_, down)| *down == host)
    }

    /// Applies a fault to the links and clocks, and returns the part that concerns processes. `led` are the
    /// hosts with a replica of the chosen group, the leader's first. Without a leader it is empty,
    /// and faults of the leader or its followers do nothing.
    pub fn inject(&mut self, fault: Fault, led: &[usize]) -> Option<ProcessFault> {
        for (host, rate) in fault.clock_rates(led) {
            if let Some(clock) = self.clock_rates.get(host - 1) {
                clock.send_replace(rate);
            }
        }
        fault.apply_to_links(&mut self.sim, self.count, led)
    }

    /// Ends all faults of links.
    pub fn heal_all(&mut self) {
        let max_ms = u64::try_from(LATENCY_MAX.as_millis()).unwrap_or(u64::MAX);
        for end in [Fault::Heal, Fault::Latency { max_ms }] {
            self.inject(end, &[]);
        }
    }
}

/// `just check` adds up these lines, and holds the sum against its ceiling.
impl Drop for Hosts<'_> {
    fn drop(&mut self) {
        let ticks = self.now().as_millis() / TICK.as_millis();
        println!("simulated {ticks} ticks");
    }
}
