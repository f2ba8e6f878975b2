//! Nodes with real shares and controllers, whose requests all wait in one queue at the first node.

use std::sync::{
    Mutex,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use fastrand::Rng;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};

use super::super::{weights::REQUEST_WORK, *};

/// The small writes that take one millisecond. Most simulated requests have this size, which keeps their number low.
pub(super) const BATCH: u64 = 16;

/// The size of a value of 4 MiB.
pub(super) const UPLOAD: u64 = 32 * BATCH;

/// The length of the queue from which uploads are refused, because the memory for bodies in flight is full.
const FULL_QUEUE: Duration = time_of(16 * UPLOAD);

/// The time until the client of a refused upload sends its next upload.
const REFUSAL_TIME: Duration = Duration::from_millis(200);

/// The time after a change of load that is not judged, and the time that is.
const SETTLING_INTERVALS: u32 = 40;
const JUDGED_INTERVALS: u32 = 100;

/// The time that the server needs for requests of this total size.
const fn time_of(size: u64) -> Duration {
    Duration::from_nanos(size * 1_000_000 / BATCH)
}

/// The view that one node has of the reports of all nodes.
pub(super) struct Exchange<'a>(pub(super) usize, pub(super) &'a Mutex<[UsageReport; 3]>);

impl UsageExchange for Exchange<'_> {
    fn publish_usage(&self, report: UsageReport) {
        self.1.lock().unwrap()[self.0] = report;
    }

    fn poll_peer_usage(&self) -> Vec<UsageReport> {
        let mut reports = self.1.lock().unwrap().to_vec();
        reports.remove(self.0);
        reports
    }
}

/// The cause of the queue.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Bottleneck {
    Cpu,
    /// Requests wait for the CPU in their sockets, and never count as unfinished, as on a single server in memory.
    UnseenQueue,
    /// Other processes keep the cores saturated, whatever the server does.
    SharedCpu,
    /// The CPU is never saturated.
    Disk,
}

/// The clients of one token.
#[derive(Debug, Clone)]
pub(super) struct Load {
    /// The number of connections to each node.
    pub(super) connections: [u32; 3],
    /// The true work of one request, in small writes.
    pub(super) size: u64,
    /// The part of the capacity that the clients would use if they never had to wait.
    pub(super) demand: f64,
    /// The estimated work of a request, as a multiple of its true work.
    pub(super) overestimate: u64,
    /// The clients alternate between requests and silence, each for this many milliseconds. 0 for no silence.
    pub(super) pause_millis: u32,
}

async fn run_connection(
    bottleneck: Bottleneck,
    share: Arc<Share>,
    load: Load,
    mut rng: Rng,
    free_at: Arc<Mutex<Instant>>,
    served: Arc<AtomicU64>,
) {
    let (time, bytes) = (
        time_of(load.size),
        (load.overestimate * load.size - 1) * REQUEST_WORK,
    );
    let period = (time * load.connections.iter().sum()).div_f64(load.demand);
    let start = Instant::now();
    let mut next = start + period.mul_f64(rng.f64());
    loop {
        sleep_until(next).await;
        let elapsed = u32::try_from(start.elapsed().as_millis()).unwrap();
        if let Some(turn) = elapsed.checked_div(load.pause_millis)
            && turn % 2 == 1
        {
            let end = (turn + 1) * load.pause_millis;
            sleep_until(start + Duration::from_millis(end.into())).await;
        }
        if let Some(turn) = share.take_turn(Some(bytes)) {
            turn.wait().await;
        }
        let (is_upload, is_seen) = (load.size == UPLOAD, bottleneck != Bottleneck::UnseenQueue);
        if is_upload && is_seen && *free_at.lock().unwrap() > Instant::now() + FULL_QUEUE {
            share.refund_body(bytes);
            sleep(REFUSAL_TIME.mul_f64(0.5 + rng.f64())).await;
            continue;
        }
        let _unfinished = is_seen.then(|| share.begin(if is_upload { bytes } else { 0 }));
        let done = {
            let mut free_at = free_at.lock().unwrap();
            *free_at = Instant::now().max(*free_at) + time;
            *free_at
        };
        sleep_until(done).await;
        served.fetch_add(load.size, Relaxed);
        next = (next + period.mul_f64(0.75 + rng.f64() / 2.0)).max(done - INTERVAL);
    }
}

/// Runs one phase after another, each with a load for each token. Returns the parts of the capacity that they get.
#[tokio::main(flavor = "current_thread", start_paused = true)]
pub(super) async fn simulate(bottleneck: Bottleneck, phases: &[Vec<Load>]) -> Vec<Vec<f64>> {
    let reports = Mutex::default();
    let exchanges = [0, 1, 2].map(|node| Exchange(node, &reports));
    let mut nodes = exchanges.each_ref().map(|exchange| {
        let shares = (0..phases[0].len()).map(|token| Arc::new(Share::new(&token.to_string())));
        Controller::new(shares.collect(), Some(exchange), false)
    });
    let (free_at, mut results) = (Arc::new(Mutex::new(Instant::now())), Vec::new());
    for loads in phases {
        let (mut clients, mut served) = (JoinSet::new(), Vec::new());
        for (token, load) in loads.iter().enumerate() {
            served.push(Arc::new(AtomicU64::new(0)));
            let shares: Vec<_> = (nodes.iter().zip(load.connections))
                .flat_map(|(node, count)| (0..count).map(|_| Arc::clone(&node.shares[token])))
                .collect();
            for (share, number) in shares.into_iter().zip(0..) {
                clients.spawn(run_connection(
                    bottleneck,
                    share,
                    load.clone(),
                    Rng::with_seed(number),
                    Arc::clone(&free_at),
                    Arc::clone(&served[token]),
                ));
            }
        }
        let mut times = vec![Duration::ZERO; loads.len()];
        for interval in 0..SETTLING_INTERVALS + JUDGED_INTERVALS {
            sleep(INTERVAL).await;
            let latest: Vec<_> = served
                .iter()
                .map(|it| time_of(it.swap(0, Relaxed)))
                .collect();
            let is_full = latest.iter().sum::<Duration>() >= INTERVAL.mul_f64(0.85);
            let first = match bottleneck {
                Bottleneck::SharedCpu => CpuLoad::Saturated,
                Bottleneck::Cpu | Bottleneck::UnseenQueue if is_full => CpuLoad::Saturated,
                _ => CpuLoad::Busy,
            };
            for (node, load) in nodes.iter_mut().zip([first, CpuLoad::Idle, CpuLoad::Idle]) {
                node.step(INTERVAL, load);
            }
            if interval >= SETTLING_INTERVALS {
                times
                    .iter_mut()
                    .zip(latest)
                    .for_each(|(time, more)| *time += more);
            }
        }
        results.push(
            times
                .iter()
                .map(|time| time.div_duration_f64(INTERVAL * JUDGED_INTERVALS))
                .collect(),
        );
    }
    results
}
