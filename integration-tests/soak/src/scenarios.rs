//! Test layers that run scenarios in this process, on several threads. The workloads take turns,
//! each run with a fresh seed.
//!
//! Rust cannot kill a thread: a hanging run is reported, its thread is abandoned, and the layer
//! ends.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc::{RecvTimeoutError, SyncSender, sync_channel},
    },
    thread,
    time::{Duration, Instant},
};

use trandb_integration_tests::{
    campaign::shrink_failure,
    counts::Counts,
    report::{FailureReport, replay_command},
    runner::Run,
    scenario::Scenario,
    seed::Seed,
    validate::validate,
    workloads::{self, Workload},
};

use crate::{
    SoakRun,
    child_process::POLL_INTERVAL,
    report::{Finding, LayerResult},
};

/// Time limit for shrinking a failing run.
const SHRINK_TIME: Duration = Duration::from_mins(1);

/// Time after which a run counts as hung, shrinking included.
const RUN_TIMEOUT: Duration = Duration::from_mins(3);

/// Capacity of the channel from the workers to the collector.
const CHANNEL_CAPACITY: usize = 1_024;

/// How a layer draws, runs and replays scenarios.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ScenarioLayer {
    pub(crate) name: &'static str,
    pub(crate) workers: usize,
    pub(crate) draw: fn(&Workload, Seed) -> Scenario,
    pub(crate) run: fn(&Scenario) -> Run,
    /// Returns the name of the test that replays a seed.
    pub(crate) test: fn(&Workload, Seed) -> String,
    /// Whether a scenario always gives the same run, so that it can be shrunk.
    pub(crate) is_deterministic: bool,
}

enum Message {
    Started {
        worker: usize,
        test: String,
        seed: Seed,
    },
    Ended {
        worker: usize,
        counts: Counts,
        finding: Option<Box<Finding>>,
    },
}

/// The runs in progress, by worker.
struct ActiveRuns(Vec<Option<ActiveRun>>);

struct ActiveRun {
    began: Instant,
    test: String,
    seed: Seed,
}

impl ActiveRuns {
    fn new(workers: usize) -> Self {
        Self((0..workers).map(|_| None).collect())
    }

    fn update(&mut self, message: &Message) {
        match message {
            Message::Started { worker, test, seed } => {
                self.0[*worker] = Some(ActiveRun {
                    began: Instant::now(),
                    test: test.clone(),
                    seed: *seed,
                });
            }
            Message::Ended { worker, .. } => self.0[*worker] = None,
        }
    }

    /// Returns a run that has exceeded [`RUN_TIMEOUT`] at `now`.
    fn find_hung(&self, now: Instant) -> Option<&ActiveRun> {
        let mut active = self.0.iter().flatten();
        active.find(|run| now.saturating_duration_since(run.began) > RUN_TIMEOUT)
    }
}

/// Runs scenarios for `seconds`. A workload is dropped after its first failure.
pub(crate) fn run_scenarios(soak: &SoakRun, layer: ScenarioLayer, seconds: u64) -> LayerResult {
    let base = soak.layer_seed(layer.name);
    let deadline = Instant::now() + Duration::from_secs(seconds);
    let next = Arc::new(AtomicU64::new(0));
    let failed: Arc<Vec<AtomicBool>> =
        Arc::new(workloads::ALL.iter().map(|_| false.into()).collect());
    let (sender, messages) = sync_channel(CHANNEL_CAPACITY);
    for worker in 0..layer.workers {
        let (next, failed, sender) = (next.clone(), failed.clone(), sender.clone());
        let (stop, folder) = (soak.stop.clone(), soak.folder.clone());
        thread::spawn(move || {
            while Instant::now() < deadline && !stop.load(Ordering::Relaxed) {
                let number = next.fetch_add(1, Ordering::Relaxed);
                let place = usize::try_from(number).unwrap_or(0) % workloads::ALL.len();
                if failed.iter().all(|failed| failed.load(Ordering::Relaxed)) {
                    return;
                }
                if failed[place].load(Ordering::Relaxed) {
                    continue;
                }
                let job = ScenarioJob {
                    layer,
                    workload: workloads::ALL[place],
                    seed: base.nth(number),
                    number,
                };
                let message = job.run(worker, &sender, &folder);
                if matches!(
                    message,
                    Message::Ended {
                        finding: Some(_),
                        ..
                    }
                ) {
                    failed[place].store(true, Ordering::Relaxed);
                }
                if sender.send(message).is_err() {
                    return;
                }
            }
        });
    }
    drop(sender);
    let mut outcome = LayerResult::default();
    let mut active = ActiveRuns::new(layer.workers);
    loop {
        match messages.recv_timeout(POLL_INTERVAL) {
            Ok(message) => {
                active.update(&message);
                if let Message::Ended {
                    counts, finding, ..
                } = message
                {
                    outcome.counts.merge(&counts);
                    if let Some(finding) = finding {
                        soak.progress.event(&format!("FOUND: {}", finding.what));
                        outcome.findings.push(*finding);
                    }
                }
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => break,
        }
        if let Some(ActiveRun { test, seed, .. }) = active.find_hung(Instant::now()) {
            outcome.findings.push(Finding {
                what: "hang".to_owned(),
                reason: format!("{test}, seed {seed}: did not finish within {RUN_TIMEOUT:?}"),
                replay: replay_command(test, *seed),
                saved: "nothing: the run did not finish".to_owned(),
            });
            break;
        }
        soak.progress
            .tick(|| format!("{}: {} runs", layer.name, outcome.counts.runs));
    }
    outcome.seeds = format!("{}, starting at {base}", outcome.counts.runs);
    outcome.histories_checked = Some(outcome.counts.runs);
    outcome
}

/// One scenario to run.
struct ScenarioJob {
    layer: ScenarioLayer,
    workload: &'static Workload,
    seed: Seed,
    number: u64,
}

impl ScenarioJob {
    fn run(
        &self,
        worker: usize,
        sender: &SyncSender<Message>,
        folder: &std::path::Path,
    ) -> Message {
        let Self { layer, seed, .. } = *self;
        let test = (layer.test)(self.workload, seed);
        let begins = Message::Started {
            worker,
            test: test.clone(),
            seed,
        };
        // The collector may have given up on a hung run.
        let _ = sender.send(begins);
        let scenario = (layer.draw)(self.workload, seed);
        let result = catch_unwind(AssertUnwindSafe(|| {
            let run = (layer.run)(&scenario);
            let failure = validate(&run).err();
            (run.counts, failure)
        }));
        let (counts, finding) = match result {
            Ok((counts, None)) => (counts, None),
            Ok((counts, Some(failure))) => {
                let until = Instant::now() + SHRINK_TIME;
                let smallest = layer
                    .is_deterministic
                    .then(|| shrink_failure(&failure, &layer.run, || Instant::now() < until));
                let smallest = smallest.flatten().map(|smallest| *smallest);
                let seeds_tried = self.number + 1;
                let found = FailureReport::new(&test, seeds_tried, *failure, smallest);
                let finding = Finding::from_failure(&found.save_below(folder));
                (counts, Some(Box::new(finding)))
            }
            Err(panic) => {
                let message = panic.downcast_ref::<String>().cloned();
                let message =
                    message.or_else(|| panic.downcast_ref::<&str>().map(|s| (*s).to_owned()));
                let finding = Finding {
                    what: "panic".to_owned(),
                    reason: format!("{test}: {}", message.unwrap_or_default()),
                    replay: replay_command(&test, seed),
                    saved: "nothing: the run did not finish".to_owned(),
                };
                (Counts::default(), Some(Box::new(finding)))
            }
        };
        Message::Ended {
            worker,
            counts,
            finding,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unfinished_runs_count_as_hung() {
        let mut active = ActiveRuns::new(2);
        for (worker, test) in ["finished", "hung"].into_iter().enumerate() {
            active.update(&Message::Started {
                worker,
                test: test.to_owned(),
                seed: Seed(1),
            });
        }
        active.update(&Message::Ended {
            worker: 0,
            counts: Counts::default(),
            finding: None,
        });
        assert!(active.find_hung(Instant::now()).is_none());
        let later = Instant::now() + 2 * RUN_TIMEOUT;
        let hung = active.find_hung(later).map(|run| &run.test[..]);
        assert_eq!(hung, Some("hung"));
    }
}
