//! [`check`]: computes the verdict on a history.
//!
//! The history is split into independent parts, which several threads search. All parts are
//! searched in rounds with growing budgets, because one part can take exponential time while
//! another is quickly found illegal.

use std::{
    collections::BTreeMap,
    num::NonZeroUsize,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use bytesize::ByteSize;

use super::{
    any_search::{AnySearch, new_search},
    evidence::{self, Violation},
    model::{Decision, Model, Operation},
    schedule::Schedule,
    search::Progress,
};
use crate::{evidence::Verdict, history::Interval};

/// Transitions per part in the first round.
const FIRST_BUDGET_STEPS: u64 = 2_000;

/// Growth of the budget from round to round.
const BUDGET_GROWTH: u64 = 16;

/// Transitions between two checks of the deadline, about a tenth of a second.
const STEPS_PER_DEADLINE_CHECK: u64 = 1 << 20;

/// Limits and options of [`check`].
#[derive(Debug, Clone, Copy)]
pub struct Options<'a> {
    /// Time limit from the start of the check. `None` for no limit.
    pub time_limit: Option<Duration>,
    /// Approximate memory limit of the search in bytes.
    pub memory_bytes_max: usize,
    /// Number of parts that are searched in parallel.
    pub threads: NonZeroUsize,
    /// Whether to reduce the evidence to as few operations as possible. This takes much longer than
    /// the verdict. Otherwise the evidence is the one operation without a legal place.
    pub explain: bool,
    /// Counts the operations of decided parts, for progress reports from another thread.
    pub decided: Option<&'a AtomicUsize>,
}

impl Default for Options<'_> {
    /// No time limit, 4 GiB, one thread per core, with minimal evidence.
    fn default() -> Self {
        Self {
            time_limit: None,
            memory_bytes_max: 4 << 30,
            threads: thread::available_parallelism().unwrap_or(NonZeroUsize::MIN),
            explain: true,
            decided: None,
        }
    }
}

/// The work done by a check.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Number of model transitions requested. Independent of the machine.
    pub steps: u64,
    /// Number of independent parts.
    pub parts: usize,
}

/// Checks whether every part of a history has a legal sequential order.
///
/// `operations` are all that took effect or may have, in any order. Ticks of calls and returns must
/// be unique, and each operation must return after its call.
pub fn check<M: Model>(
    model: &M,
    operations: &[Operation<M::Op>],
    options: &Options<'_>,
) -> Verdict {
    check_counted(model, operations, options).0
}

/// Runs [`check`] and returns the work done as well.
pub fn check_counted<M: Model>(
    model: &M,
    operations: &[Operation<M::Op>],
    options: &Options<'_>,
) -> (Verdict, Counts) {
    if let Err(reason) = validate(operations) {
        return (Verdict::Unknown(reason), Counts::default());
    }
    let mut parts = BTreeMap::<_, Vec<_>>::new();
    for operation in operations {
        parts
            .entry(model.part(&operation.op))
            .or_default()
            .push(operation);
    }
    let jobs = parts.into_values().map(|part| {
        Mutex::new(Job {
            part,
            stage: Stage::New,
        })
    });
    let bench = Checker {
        model,
        jobs: jobs.collect(),
        options,
        deadline: options.time_limit.map(|limit| Instant::now() + limit),
        bytes_in_use: AtomicUsize::new(0),
        steps: AtomicU64::new(0),
        first_illegal: AtomicUsize::new(usize::MAX),
    };
    bench.run()
}

/// Checks the ticks of the operations.
fn validate<O>(operations: &[Operation<O>]) -> Result<(), String> {
    let mut ticks = Vec::with_capacity(2 * operations.len());
    for Operation {
        id,
        interval,
        unknown,
        ..
    } in operations
    {
        if interval.ret <= interval.call {
            return Err(format!("{id} does not return after its call"));
        }
        ticks.push(interval.call);
        if !unknown {
            if interval.ret == Interval::NEVER {
                return Err(format!("{id} took effect but never returned"));
            }
            ticks.push(interval.ret);
        }
    }
    ticks.sort_unstable();
    match ticks.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(format!(
            "two calls or returns have the same tick {}",
            pair[0]
        )),
        None => Ok(()),
    }
}

/// A part of the history and the state of its check.
struct Job<'m, M: Model> {
    part: Vec<&'m Operation<M::Op>>,
    stage: Stage<'m>,
}

enum Stage<'m> {
    New,
    Searching(Box<dyn AnySearch + Send + 'm>),
    Legal,
    Illegal(Violation),
    Unknown(String),
}

/// A check in progress. Threads take jobs from it.
struct Checker<'m, M: Model> {
    model: &'m M,
    jobs: Vec<Mutex<Job<'m, M>>>,
    options: &'m Options<'m>,
    deadline: Option<Instant>,
    /// Memory of all undecided searches in bytes.
    bytes_in_use: AtomicUsize,
    steps: AtomicU64,
    /// The first illegal job so far. Later jobs are skipped.
    first_illegal: AtomicUsize,
}

impl<'m, M: Model> Checker<'m, M> {
    fn run(self) -> (Verdict, Counts) {
        let mut undecided: Vec<usize> = (0..self.jobs.len()).collect();
        let mut turn = FIRST_BUDGET_STEPS;
        while !undecided.is_empty() && self.first_illegal.load(Ordering::Relaxed) == usize::MAX {
            self.run_round(&undecided, turn);
            undecided.retain(|number| {
                matches!(self.job(*number).stage, Stage::New | Stage::Searching(_))
            });
            turn = turn.saturating_mul(BUDGET_GROWTH);
        }
        let counts = Counts {
            steps: self.steps.load(Ordering::Relaxed),
            parts: self.jobs.len(),
        };
        (self.into_verdict(), counts)
    }

    /// Locks a job. Ignores poisoning, because a panic in a thread ends the whole check.
    fn job(&self, number: usize) -> MutexGuard<'_, Job<'m, M>> {
        self.jobs[number]
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs each undecided job for one budget.
    fn run_round(&self, undecided: &[usize], steps: u64) {
        let next = AtomicUsize::new(0);
        let work = || {
            while let Some(number) = undecided.get(next.fetch_add(1, Ordering::Relaxed)) {
                // Jobs before an illegal one still run, so that the verdict does not depend on the
                // speed of threads.
                if *number < self.first_illegal.load(Ordering::Relaxed) {
                    self.run_job(*number, steps);
                }
            }
        };
        let threads = self.options.threads.get().min(undecided.len());
        thread::scope(|scope| {
            for _ in 1..threads {
                scope.spawn(work);
            }
            work();
        });
    }

    fn run_job(&self, number: usize, steps: u64) {
        let mut job = self.job(number);
        let job = &mut *job;
        if matches!(job.stage, Stage::New) {
            job.stage = self.start(&job.part);
        }
        if let Stage::Searching(search) = &mut job.stage
            && let Some(decided) = self.continue_search(search.as_mut(), steps)
        {
            job.stage = decided;
        }
        if matches!(job.stage, Stage::Illegal(_)) {
            self.first_illegal.fetch_min(number, Ordering::Relaxed);
        }
        if let (Stage::Legal, Some(decided)) = (&job.stage, self.options.decided) {
            decided.fetch_add(job.part.len(), Ordering::Relaxed);
        }
    }

    fn start(&self, part: &[&'m Operation<M::Op>]) -> Stage<'m> {
        match self.model.decide(part) {
            Some(Decision::Legal) => return Stage::Legal,
            Some(Decision::Illegal(core)) => return Stage::Illegal(Violation::Core(core)),
            None => {}
        }
        match new_search(self.model, part) {
            Some(search) => {
                self.bytes_in_use
                    .fetch_add(search.bytes(), Ordering::Relaxed);
                Stage::Searching(search)
            }
            None => Stage::Unknown(format!(
                "more than {} operations are open at the same time in the part of {}",
                Schedule::SLOTS_MAX,
                part[0].id,
            )),
        }
    }

    /// Continues a search until it is decided or the budget is used up.
    fn continue_search(
        &self,
        search: &mut (dyn AnySearch + Send + 'm),
        steps: u64,
    ) -> Option<Stage<'m>> {
        let end = search.steps().saturating_add(steps);
        loop {
            let (steps_before, bytes_before) = (search.steps(), search.bytes());
            let others = self
                .bytes_in_use
                .load(Ordering::Relaxed)
                .saturating_sub(bytes_before);
            let room = self.options.memory_bytes_max.saturating_sub(others);
            let slice = STEPS_PER_DEADLINE_CHECK.min(end.saturating_sub(steps_before));
            let progress = search.run(slice, room);
            self.steps
                .fetch_add(search.steps() - steps_before, Ordering::Relaxed);
            let bytes = search.bytes();
            self.bytes_in_use.fetch_add(bytes, Ordering::Relaxed);
            self.bytes_in_use.fetch_sub(bytes_before, Ordering::Relaxed);
            let decided = match progress {
                Progress::Legal => Stage::Legal,
                Progress::Illegal(index) => Stage::Illegal(Violation::Stuck(index as usize)),
                Progress::Paused if bytes > room => Stage::Unknown(format!(
                    "the search needs more than {} of memory",
                    ByteSize(self.options.memory_bytes_max as u64),
                )),
                Progress::Paused if self.is_past_deadline() => {
                    Stage::Unknown("the time limit was reached".into())
                }
                Progress::Paused if search.steps() >= end => return None,
                Progress::Paused => continue,
            };
            self.bytes_in_use.fetch_sub(bytes, Ordering::Relaxed);
            return Some(decided);
        }
    }

    fn is_past_deadline(&self) -> bool {
        self.deadline
            .is_some_and(|deadline| Instant::now() >= deadline)
    }

    /// Combines the results of all jobs.
    fn into_verdict(self) -> Verdict {
        let mut undecided = None;
        for job in self.jobs {
            let Job { part, stage } = job.into_inner().unwrap_or_else(PoisonError::into_inner);
            match stage {
                Stage::Illegal(violation) => {
                    let evidence = if self.options.explain {
                        evidence::explain(self.model, &part, &violation)
                    } else {
                        evidence::summarize(self.model, &part, &violation)
                    };
                    return Verdict::Illegal(vec![evidence]);
                }
                Stage::Unknown(reason) => undecided = undecided.or(Some(reason)),
                Stage::New | Stage::Searching(_) | Stage::Legal => {}
            }
        }
        undecided.map_or(Verdict::Ok, Verdict::Unknown)
    }
}
