//! Counts the responses of a run, and waits until an amount of work is done.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use tokio::time::{Instant, sleep};
use trandb_integration_tests::TEST_TIMEOUT;
use trandb_verify::{Error, WorkloadKind};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A class of responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Response {
    /// The index of the driver.
    pub(crate) driver: usize,
    pub(crate) op: &'static str,
    /// `None` if the request has no key of a workload.
    pub(crate) workload: Option<WorkloadKind>,
    pub(crate) outcome: Outcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outcome {
    Ok,
    Conflict,
    Failed,
    Unknown,
}

impl Outcome {
    pub(crate) fn of<T>(result: &Result<T, Error>) -> Self {
        match result {
            Ok(_) => Self::Ok,
            Err(Error::Conflict) => Self::Conflict,
            Err(Error::Failed(_) | Error::Refused(_)) => Self::Failed,
            Err(Error::Unknown(_)) => Self::Unknown,
        }
    }
}

/// The numbers of the responses that have reached a workload. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Tally(Arc<Mutex<BTreeMap<Response, u64>>>);

impl Tally {
    pub(crate) fn add(&self, response: Response) {
        *self.counts().entry(response).or_default() += 1;
    }

    pub(crate) fn count(&self, is_counted: impl Fn(&Response) -> bool) -> u64 {
        let counts = self.counts();
        let counted = counts.iter().filter(|(response, _)| is_counted(response));
        counted.map(|(_, count)| count).sum()
    }

    /// Returns the goal of `amount` further successes among the selected responses.
    pub(crate) fn successes<'a>(
        &'a self,
        name: impl Into<String>,
        amount: u64,
        is_selected: impl Fn(&Response) -> bool + 'a,
    ) -> Goal<'a> {
        Goal::new(name, amount, move || {
            self.count(|response| response.outcome == Outcome::Ok && is_selected(response))
        })
    }

    /// Returns the goals of `amount` further successes in each workload.
    pub(crate) fn successes_of_each(&self, kinds: &[WorkloadKind], amount: u64) -> Vec<Goal<'_>> {
        let goal = |&kind: &WorkloadKind| {
            let name = format!("successes of the workload {kind}");
            self.successes(name, amount, move |one| one.workload == Some(kind))
        };
        kinds.iter().map(goal).collect()
    }

    /// Returns the goals of `amount` further successes of each operation.
    pub(crate) fn successes_of_ops(&self, ops: &[&'static str], amount: u64) -> Vec<Goal<'_>> {
        let goal = |&op: &&'static str| {
            self.successes(format!("successes of {op}"), amount, move |one| {
                one.op == op
            })
        };
        ops.iter().map(goal).collect()
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<Response, u64>> {
        self.0.lock().expect("no panic under the lock")
    }
}

/// An amount by which a counter has to rise.
pub(crate) struct Goal<'a> {
    name: String,
    target: u64,
    counter: Box<dyn Fn() -> u64 + 'a>,
}

impl<'a> Goal<'a> {
    /// Creates a goal that counts from now on.
    pub(crate) fn new(
        name: impl Into<String>,
        amount: u64,
        counter: impl Fn() -> u64 + 'a,
    ) -> Self {
        Self {
            name: name.into(),
            target: counter() + amount,
            counter: Box::new(counter),
        }
    }

    fn remainder(&self) -> u64 {
        self.target.saturating_sub((self.counter)())
    }
}

/// Waits for all goals, for any time while they come nearer. Fails after [`TEST_TIMEOUT`] without progress.
pub(crate) async fn reach(goals: Vec<Goal<'_>>) -> Result<(), String> {
    let (mut least, mut progress) = (u64::MAX, Instant::now());
    loop {
        let remainder = goals.iter().map(Goal::remainder).sum();
        if remainder == 0 {
            return Ok(());
        } else if remainder < least {
            (least, progress) = (remainder, Instant::now());
        } else if progress.elapsed() > TEST_TIMEOUT {
            let open = goals.iter().filter(|goal| goal.remainder() > 0);
            let open = open.map(|goal| format!("{} {}", goal.remainder(), goal.name));
            let open = open.collect::<Vec<_>>().join(", ");
            return Err(format!("the run still lacks {open}"));
        }
        sleep(POLL_INTERVAL).await;
    }
}
