//! Recording of client operations.
//!
//! The [`Recorder`] puts the invocations and completions of all clients into one order, which gives
//! the [`History`].
//!
//! Invariants: an invocation is recorded before its request is sent, and a completion after its
//! response is known. An operation therefore never appears shorter than it was. Outcomes are those
//! that the client library reports; errors of the harness panic.

mod history;
pub mod http_inspection;
mod operation;

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicI64, Ordering},
    },
};

use trandb_client::TransactionId;

use self::http_inspection::IdentifiedRequest;
pub use self::{
    history::History,
    http_inspection::TransactionOutcome,
    operation::{
        Caller, Completion, Invocation, KeyState, Observation, Operation, Precondition,
        TransactionInvocation,
    },
};
use crate::trace::Trace;

/// Records invocations and completions in one total order. Clones share the log.
#[derive(Debug, Clone)]
pub struct Recorder {
    trace: Trace,
    processes: Arc<AtomicI64>,
    log: Arc<Mutex<Log>>,
}

#[derive(Debug, Default)]
struct Log {
    tick: u64,
    operations: Vec<Operation>,
    reported_outcomes: Vec<ReportedOutcome>,
    acknowledged: BTreeSet<TransactionId>,
}

/// A transaction outcome in a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReportedOutcome {
    /// Transaction id.
    pub transaction: TransactionId,
    /// Receiver of the response.
    pub to: Caller,
    /// Reported outcome.
    pub outcome: TransactionOutcome,
}

/// Handle of an operation that has not completed.
#[derive(Debug, Clone, Copy)]
pub struct PendingOperation(usize);

impl Recorder {
    /// Creates an empty recorder.
    pub fn new(trace: Trace) -> Self {
        Self {
            trace,
            processes: Arc::default(),
            log: Arc::default(),
        }
    }

    /// Returns an unused process number.
    pub fn new_process(&self) -> i64 {
        self.processes.fetch_add(1, Ordering::Relaxed)
    }

    /// Records an invocation.
    pub fn invoke(&self, process: i64, caller: Caller, invocation: Invocation) -> PendingOperation {
        self.trace.log(caller, format_args!("{invocation}"));
        let mut log = self.log();
        let called = log.next_tick();
        log.operations.push(Operation {
            id: 0,
            process,
            caller,
            invocation,
            completion: Completion::Pending,
            transaction: None,
            may_be_duplicated: false,
            invoked_at: called,
            completed_at: None,
        });
        PendingOperation(log.operations.len() - 1)
    }

    /// Replaces the invocation of an interactive transaction, whose writes are known only after its
    /// reads.
    pub fn update_invocation(&self, call: PendingOperation, invocation: Invocation) {
        self.log().operations[call.0].invocation = invocation;
    }

    /// Records the transaction id of a request that is about to be sent.
    pub fn request_sent(&self, call: PendingOperation, sent: &IdentifiedRequest) {
        let mut log = self.log();
        log.acknowledged.extend(&sent.acknowledged);
        let operation = &mut log.operations[call.0];
        operation.transaction = Some(sent.id);
        if let Invocation::Transaction(body) = &mut operation.invocation {
            for seen in &mut body.observations {
                seen.version = sent.checks.get(&seen.key).copied().flatten();
            }
        }
    }

    /// Records that duplicates of the request may arrive at any time.
    pub fn expect_duplicates(&self, call: PendingOperation) {
        self.log().operations[call.0].may_be_duplicated = true;
    }

    /// Records an outcome that the server has reported.
    pub fn report_outcome(&self, id: TransactionId, to: Caller, outcome: TransactionOutcome) {
        self.log().reported_outcomes.push(ReportedOutcome {
            transaction: id,
            to,
            outcome,
        });
    }

    /// Records a completion. Returns it with details from other responses.
    pub fn complete(&self, call: PendingOperation, completion: Completion) -> Completion {
        let mut log = self.log();
        let returned = log.next_tick();
        let completion = log.refine_completion(&log.operations[call.0], completion);
        let operation = &mut log.operations[call.0];
        self.trace.log(
            operation.caller,
            format_args!("{} -> {completion}", operation.invocation),
        );
        operation.completed_at = Some(returned);
        operation.completion = completion.clone();
        completion
    }

    /// Returns the history so far, over these keys.
    pub fn history(&self, keys: impl IntoIterator<Item = String>) -> History {
        let log = self.log();
        History::new(
            log.operations.clone(),
            keys.into_iter().collect(),
            log.reported_outcomes.clone(),
            log.acknowledged.clone(),
        )
    }

    /// Returns the ids of all transactions that were sent.
    pub fn transactions(&self) -> Vec<TransactionId> {
        let log = self.log();
        let ids = log.operations.iter();
        ids.filter_map(|operation| operation.transaction).collect()
    }

    fn log(&self) -> std::sync::MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Log {
    fn next_tick(&mut self) -> u64 {
        self.tick += 1;
        self.tick
    }

    /// Adjusts a completion to what else is known of the operation.
    fn refine_completion(&self, operation: &Operation, completion: Completion) -> Completion {
        match (completion, operation.transaction) {
            // An error without a decision does not rule out that a duplicate is executed later.
            (Completion::Failed(reason), Some(_)) if operation.may_be_duplicated => {
                Completion::Unknown(format!("{reason}, but copies may be on their way"))
            }
            // With an id a failed condition is final. The current version may belong to a later
            // state of the key.
            (Completion::ConditionFailed(_), Some(_)) => {
                Completion::Aborted("a condition".to_owned())
            }
            // The client library does not return the versions of interactive transactions.
            (Completion::Committed { versions, reads }, Some(id)) if versions.is_empty() => {
                let mut report = self
                    .reported_outcomes
                    .iter()
                    .rev()
                    .filter(|report| report.transaction == id);
                let versions = report.find_map(|report| match &report.outcome {
                    TransactionOutcome::Committed(versions) => versions.clone(),
                    TransactionOutcome::NotCommitted => None,
                });
                Completion::Committed {
                    versions: versions.unwrap_or_default(),
                    reads,
                }
            }
            (completion, _) => completion,
        }
    }
}
