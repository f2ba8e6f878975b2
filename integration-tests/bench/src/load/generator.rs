//! The event loop that sends requests and receives responses.

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use mio::{Events, Poll, Token};
use nix::sys::{resource::getrusage, time::TimeValLike as _};

use super::{
    DRAIN_TIMEOUT, DURATION_MAX, Load, LoadResult, LoopMode, Targets, connection::Connection,
    result::Counters, schedule::Schedule,
};
use crate::{protocol::Codec, system::THREAD_USAGE, workload::Requests};

/// Time before the next request of an open loop during which the generator spins. Timers are not
/// precise enough.
const SPIN_TIME: Duration = Duration::from_millis(2);

/// Sends `load` to `targets` from the calling thread, and waits for every response.
///
/// # Errors
///
/// - A connection cannot be established, or the server closes one.
/// - A response violates the protocol, or is missing after [`DRAIN_TIMEOUT`].
/// - There is no address.
/// - `targets` are leaders, but `load` has an open loop or a number of requests. Such a load would
///   count requests that are skipped because they belong to another shard.
///
/// Failed requests are no errors, but part of the result.
pub fn run<'a>(
    targets: impl Into<Targets<'a>>,
    codec: &dyn Codec,
    load: &Load,
) -> anyhow::Result<LoadResult> {
    let targets = targets.into();
    let addresses = targets.addresses();
    if matches!(targets, Targets::Leaders(_)) {
        let is_endless = load.loop_mode == LoopMode::Closed && load.mix.request_limit.is_none();
        ensure!(
            is_endless,
            "a load on leaders must be a closed loop without a number of requests"
        );
    }
    if let Some(client) = codec.client() {
        client.forget_server();
    }
    let poll = Poll::new()?;
    let connections = addresses
        .iter()
        .cycle()
        .take(load.connections.max(1))
        .enumerate()
        .map(|(index, &address)| Connection::open(address, codec, poll.registry(), Token(index)))
        .collect::<anyhow::Result<Vec<_>>>()?;
    ensure!(!connections.is_empty(), "the load has no target address");
    let start = Instant::now();
    let end = start + load.duration.min(DURATION_MAX);
    let schedule = match load.loop_mode {
        LoopMode::Closed => None,
        LoopMode::Open(per_second) => Some(Schedule::new(start, end, per_second)),
    };
    let cpu_before = thread_cpu_time()?;
    let mut generator = Generator {
        poll,
        connections,
        codec,
        pipeline_depth: load.pipeline_depth.max(1),
        requests: Requests::new(load.mix, load.seed),
        targets,
        schedule,
        end,
        next_connection: 0,
        counters: Counters::new()?,
    };
    let unsent = generator
        .run()
        .with_context(|| format!("load on {addresses:?}"))?;
    let counters = generator.counters;
    Ok(LoadResult {
        succeeded: counters.succeeded,
        failed: counters.failed,
        unavailable: counters.unavailable,
        first_failure: counters.first_failure,
        unsent,
        elapsed: start.elapsed(),
        latency: counters.latency,
        generator_cpu: thread_cpu_time()?.saturating_sub(cpu_before),
    })
}

/// Returns the CPU time used by the calling thread.
pub(crate) fn thread_cpu_time() -> anyhow::Result<Duration> {
    let usage = getrusage(THREAD_USAGE)?;
    let microseconds = (usage.user_time() + usage.system_time()).num_microseconds();
    Ok(Duration::from_micros(u64::try_from(microseconds)?))
}

struct Generator<'a> {
    poll: Poll,
    connections: Vec<Connection>,
    codec: &'a dyn Codec,
    pipeline_depth: usize,
    requests: Requests,
    targets: Targets<'a>,
    /// `None` in a closed loop.
    schedule: Option<Schedule>,
    end: Instant,
    /// Open loop: start of the next search for a free connection.
    next_connection: usize,
    counters: Counters,
}

impl Generator<'_> {
    /// Sends requests until the end and waits for all responses. Returns the number of unsent
    /// requests.
    fn run(&mut self) -> anyhow::Result<u64> {
        let mut events = Events::with_capacity(self.connections.len().min(1024));
        if self.schedule.is_none() {
            for index in 0..self.connections.len() {
                self.send_batch(index)?;
            }
        }
        loop {
            let now = Instant::now();
            let has_scheduled = self.send_due(now)?;
            let in_flight: usize = self.connections.iter().map(Connection::in_flight).sum();
            if in_flight == 0 && !has_scheduled {
                return Ok(self.count_unsent());
            }
            if now > self.end + DRAIN_TIMEOUT {
                bail!("{in_flight} responses are missing {DRAIN_TIMEOUT:?} after the end");
            }
            let timeout = self.poll_timeout(now);
            match self.poll.poll(&mut events, Some(timeout)) {
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => continue,
                polled => polled?,
            }
            for event in &events {
                let index = event.token().0;
                let connection = &mut self.connections[index];
                connection.flush()?;
                let is_closed = event.is_read_closed() || event.is_error();
                if event.is_readable() || is_closed {
                    connection.receive(is_closed, self.codec, &mut self.counters)?;
                    if self.schedule.is_none() && connection.in_flight() == 0 {
                        self.send_batch(index)?;
                    }
                }
            }
        }
    }

    /// Closed loop: sends the next `pipeline_depth` requests on an idle connection.
    fn send_batch(&mut self, index: usize) -> anyhow::Result<()> {
        let now = Instant::now();
        if now >= self.end {
            return Ok(());
        }
        let connection = &mut self.connections[index];
        let requests = self.requests.by_ref();
        let accepted =
            requests.filter(|request| self.targets.accepts(index, self.codec.first_key(*request)));
        for request in accepted.take(self.pipeline_depth) {
            connection.push(request, now, self.codec);
        }
        connection.flush()
    }

    /// Open loop: sends the requests that are due, as far as there are free connections. Returns
    /// whether more requests are scheduled.
    fn send_due(&mut self, now: Instant) -> anyhow::Result<bool> {
        if self.schedule.is_none() || now >= self.end {
            return Ok(false);
        }
        while let Some(index) = self.free_connection() {
            let Some(schedule) = &mut self.schedule else {
                return Ok(false);
            };
            let Some(scheduled) = schedule.take_due(now) else {
                break;
            };
            let Some(request) = self.requests.next() else {
                self.schedule = None;
                return Ok(false);
            };
            let connection = &mut self.connections[index];
            connection.push(request, scheduled, self.codec);
            connection.flush()?;
        }
        Ok(self
            .schedule
            .as_ref()
            .is_some_and(|schedule| schedule.next().is_some()))
    }

    fn free_connection(&mut self) -> Option<usize> {
        let count = self.connections.len();
        let index = (0..count)
            .map(|step| (self.next_connection + step) % count)
            .find(|&index| self.connections[index].in_flight() < self.pipeline_depth)?;
        self.next_connection = (index + 1) % count;
        Some(index)
    }

    /// Returns how long the loop may wait for events: until shortly before the next scheduled
    /// request, if a connection is free for it.
    fn poll_timeout(&mut self, now: Instant) -> Duration {
        let has_free = self.schedule.is_some() && self.free_connection().is_some();
        let next = self
            .schedule
            .as_ref()
            .and_then(Schedule::next)
            .filter(|_| has_free);
        match next {
            Some(next) => next
                .saturating_duration_since(now)
                .saturating_sub(SPIN_TIME),
            None => DRAIN_TIMEOUT,
        }
    }

    /// Records the latency of requests that were due but not sent, and returns their number.
    fn count_unsent(&mut self) -> u64 {
        let now = Instant::now();
        let mut unsent = 0;
        if let Some(schedule) = &mut self.schedule {
            while let Some(scheduled) = schedule.take_due(now) {
                unsent += 1;
                self.counters.record_latency(now - scheduled);
            }
        }
        unsent
    }
}
