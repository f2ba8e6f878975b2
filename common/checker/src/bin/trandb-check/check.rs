//! Runs the check that belongs to a model.

mod linearizability;

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::BTreeMap,
    sync::{
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use indicatif::{ProgressBar, ProgressDrawTarget};
use trandb_checker::{
    Verdict,
    decode::{self, DecodeTransaction},
    history::{
        self, BadHistory, Completed, Field, Format, Independent, OperationId, Outcome, Value,
    },
    linearizability::{models, other_initial},
    serializability::{self, Transaction, Unusable},
    workload::{bank, counter, long_fork, set_full},
};

use crate::{
    args::{Arguments, Model},
    source::{self, Source},
};

const CHECK_PROGRESS: &str = "checking {wide_bar} {pos} of {len} operations, {elapsed}";
/// Time between updates of the progress bar.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// A serializability check of transactions.
type CheckTransactions<O> =
    fn(&[Transaction<O>], &serializability::Options) -> Result<Verdict, Unusable>;

/// Completed operations of one object or of the whole history.
type CompletedOperations<'a> = &'a mut dyn Iterator<Item = Result<Completed, BadHistory>>;

/// A verdict and the facts about the history that a report needs.
pub(crate) struct CheckResult {
    pub(crate) verdict: Verdict,
    pub(crate) format: Format,
    pub(crate) operations: usize,
    /// Source lines by operation. Empty if the history was checked while it was read.
    pub(crate) lines: Vec<SourceLines>,
    /// An assumption on which the verdict depends.
    pub(crate) note: Option<String>,
}

/// The process of an operation, and the lines of its call and return.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SourceLines {
    pub(crate) process: i64,
    pub(crate) call: u64,
    /// `None` if the operation never returned. Equal to `call` if one event holds call and return.
    pub(crate) ret: Option<u64>,
}

/// Reads and checks the history.
pub(crate) fn check(arguments: &Arguments, source: &Source) -> Result<CheckResult, BadHistory> {
    let (events, bar) = source.events(arguments)?;
    let events = match arguments.model {
        // The check itself finds keys in the values.
        Model::SetFull => Independent::without_keys(events),
        _ => Independent::new(events),
    };
    let run = CheckRun {
        arguments,
        format: events.format(),
        bar,
        lines: RefCell::default(),
        operations: Cell::new(0),
        has_happened: Cell::new(false),
        has_answer: Cell::new(false),
        started: OnceCell::new(),
        note: RefCell::default(),
    };
    let mut verdict = run.check_model(events)?;
    run.bar.finish_and_clear();
    if verdict.is_ok() {
        match (run.operations.get(), run.has_happened.get()) {
            (0, _) => verdict = nothing_checked("the history has no operations"),
            (_, false) => verdict = nothing_checked("no operation is known to have happened"),
            _ if !run.has_answer.get() => run.note("no read returned a value that could be wrong"),
            _ => {}
        }
    }
    Ok(CheckResult {
        verdict,
        format: run.format,
        operations: run.operations.get(),
        lines: run.lines.into_inner(),
        note: run.note.into_inner(),
    })
}

fn nothing_checked(why: &str) -> Verdict {
    Verdict::Unknown(format!("nothing was checked: {why}"))
}

struct CheckRun<'a> {
    arguments: &'a Arguments,
    format: Format,
    /// Progress of reading the history.
    bar: ProgressBar,
    lines: RefCell<Vec<SourceLines>>,
    operations: Cell<usize>,
    /// Whether any operation is known to have happened, and whether any result could be wrong.
    has_happened: Cell<bool>,
    has_answer: Cell<bool>,
    /// Start of the first check. The time limit covers the checks of all objects.
    started: OnceCell<Instant>,
    note: RefCell<Option<String>>,
}

impl CheckRun<'_> {
    fn note(&self, note: impl Into<String>) {
        self.note.replace(Some(note.into()));
    }

    fn check_model(&self, events: Independent<'_>) -> Result<Verdict, BadHistory> {
        let initial = self.arguments.initial.clone();
        let initial = initial.unwrap_or_else(|| decode::initial_of_registers(self.format));
        match self.arguments.model {
            model @ (Model::Register | Model::CasRegister) => {
                let decoder = self.with_nil_reads(decode::Register {
                    initial: initial.clone(),
                    cas: model == Model::CasRegister,
                    format: self.format,
                });
                let model = models::Registers { initial };
                self.check_operations(&decoder, &model, other_initial, events)
            }
            Model::Kv => {
                self.check_operations(&decode::Kv, &self.kv_model(), other_initial, events)
            }
            Model::MultiRegister => {
                let decoder = self.with_nil_reads(decode::MultiRegister {
                    initial: initial.clone(),
                });
                let model = models::MultiRegister { initial };
                self.check_operations(&decoder, &model, other_initial, events)
            }
            Model::Set => {
                self.check_operations(&decode::Set, &models::Set, |_, _, _, _| None, events)
            }
            Model::Mutex => {
                self.check_operations(&decode::Mutex, &models::Mutex, |_, _, _, _| None, events)
            }
            Model::ListAppend => {
                let check = serializability::check_list_append;
                self.check_each_object(events, |completed| {
                    self.check_serializability(&decode::ListAppend, check, completed)
                })
            }
            Model::RwRegister => {
                let check = serializability::check_registers;
                self.check_each_object(events, |completed| {
                    self.check_serializability(&decode::RwRegister, check, completed)
                })
            }
            Model::RangeRegister => {
                let check = serializability::check_ranges;
                self.check_each_object(events, |completed| {
                    self.check_serializability(&decode::RangeRegister, check, completed)
                })
            }
            Model::Bank | Model::Counter | Model::SetFull | Model::LongFork => {
                self.check_each_object(events, |completed| self.check_workload(completed))
            }
        }
    }

    /// Checks each object by itself. The first illegal object decides the verdict.
    fn check_each_object(
        &self,
        events: Independent<'_>,
        check: impl Fn(CompletedOperations<'_>) -> Result<Verdict, BadHistory>,
    ) -> Result<Verdict, BadHistory> {
        let key = |completed: &Completed| completed.call.field(Field::Key).cloned();
        let mut completed = self.completed_operations(events).peekable();
        if !matches!(completed.peek(), Some(Ok(first)) if key(first).is_some()) {
            return check(&mut completed);
        }
        let mut objects: BTreeMap<Option<Value>, Vec<Completed>> = BTreeMap::new();
        for completed in completed {
            let completed = completed?;
            objects.entry(key(&completed)).or_default().push(completed);
        }
        let mut verdict = Verdict::Ok;
        for operations in objects.into_values() {
            match check(&mut operations.into_iter().map(Ok))? {
                Verdict::Ok => {}
                unknown @ Verdict::Unknown(_) => verdict = unknown,
                illegal @ Verdict::Illegal(_) => return Ok(illegal),
            }
        }
        Ok(verdict)
    }

    fn check_serializability<D: DecodeTransaction>(
        &self,
        decoder: &D,
        check: CheckTransactions<D::Op>,
        completed: CompletedOperations<'_>,
    ) -> Result<Verdict, BadHistory> {
        let transactions = decode::transactions(decoder, completed)?;
        let has_answer = |one: &Transaction<D::Op>| {
            one.outcome == Outcome::Ok && one.ops.iter().any(|op| decoder.has_answer(op))
        };
        if transactions.iter().any(has_answer) {
            self.has_answer.set(true);
        }
        let mut options = serializability::Options {
            time_limit: self.time_left(),
            ..serializability::Options::default()
        };
        if let Some(consistency) = self.arguments.consistency {
            options.consistency = consistency.into();
        }
        if let Some(bytes) = self.arguments.memory_limit {
            options.memory_limit = usize::try_from(bytes.as_u64()).unwrap_or(usize::MAX);
        }
        let decided = AtomicUsize::new(0);
        let check = || check(&transactions, &options);
        let verdict = self.with_progress(transactions.len(), &decided, check);
        verdict.map_err(|unusable| {
            let lines = self.lines.borrow();
            BadHistory {
                line: lines.get(unusable.id.0).map(|lines| lines.call),
                reason: unusable.reason,
            }
        })
    }

    /// Checks the invariant of a workload.
    fn check_workload(&self, completed: CompletedOperations<'_>) -> Result<Verdict, BadHistory> {
        let arguments = self.arguments;
        let (has_reads, verdict) = match arguments.model {
            Model::Bank => {
                let options = bank::Options {
                    total: arguments.total,
                    allow_negative_balances: arguments.allow_negative_balances,
                };
                let reads = bank::decode(completed)?;
                (!reads.is_empty(), bank::check(&reads, options))
            }
            Model::Counter => {
                let operations = counter::decode(completed)?;
                let is_read =
                    |one: &counter::Operation| matches!(one.action, counter::Action::Read(_));
                let has_reads = operations.iter().any(is_read);
                (has_reads, counter::check(&operations))
            }
            Model::SetFull => {
                let history = set_full::decode(completed)?;
                (!history.reads.is_empty(), set_full::check(&history))
            }
            _ => {
                let reads = long_fork::decode(completed, arguments.group_size)?;
                (!reads.is_empty(), long_fork::check(&reads))
            }
        };
        if has_reads {
            self.has_answer.set(true);
        }
        Ok(verdict)
    }

    /// Returns the rest of the time limit.
    fn time_left(&self) -> Option<Duration> {
        let elapsed = self.started.get_or_init(Instant::now).elapsed();
        let limit = self.arguments.time_limit?;
        Some(limit.saturating_sub(elapsed))
    }

    /// Pairs calls with returns and records the source lines of each operation.
    fn completed_operations(
        &self,
        events: Independent<'_>,
    ) -> impl Iterator<Item = Result<Completed, BadHistory>> {
        let come_back = self.format.lets_processes_come_back();
        let operations = history::Operations::new(events).letting_processes_come_back(come_back);
        operations.inspect(|completed| {
            if let Ok(completed) = completed {
                if completed.outcome == Outcome::Ok {
                    self.has_happened.set(true);
                }
                let OperationId(index) = completed.id;
                let mut lines = self.lines.borrow_mut();
                if lines.len() <= index {
                    lines.resize(index + 1, SourceLines::default());
                }
                let call = completed.call.line;
                lines[index] = SourceLines {
                    process: completed.process,
                    call,
                    ret: match &completed.ret {
                        Some(ret) => Some(ret.line),
                        None => completed.interval.is_none().then_some(call),
                    },
                };
                self.operations.set(lines.len());
            }
        })
    }

    /// Runs a check while another thread updates the progress bar.
    fn with_progress<T>(
        &self,
        operations: usize,
        decided: &AtomicUsize,
        check: impl FnOnce() -> T,
    ) -> T {
        self.bar.finish_and_clear();
        let target = ProgressDrawTarget::stderr();
        let bar = ProgressBar::with_draw_target(Some(operations as u64), target);
        bar.set_style(source::progress_style(CHECK_PROGRESS));
        let (done, is_done) = mpsc::channel::<()>();
        let result = thread::scope(|scope| {
            scope.spawn(|| {
                let is_done = is_done;
                while is_done.recv_timeout(PROGRESS_INTERVAL)
                    == Err(mpsc::RecvTimeoutError::Timeout)
                {
                    bar.set_position(decided.load(Ordering::Relaxed) as u64);
                }
            });
            let result = check();
            drop(done);
            result
        });
        bar.finish_and_clear();
        result
    }
}
