//! Warnings of programs that compile and run, but most likely do something other than their author meant.

use std::sync::{
    Arc,
    atomic::{AtomicU8, Ordering},
};

use trandb_common::predicate::{Predicates, ValueTest};

use crate::{Client, Mutation, TransactionOps, Update};

tokio::task_local! {
    /// The identity of the client whose transaction's function is running.
    static IN_FUNCTION_OF: usize;
}

/// A kind of mistake.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Mistake {
    ZeroBound,
    WriteInFunction,
    DroppedWrites,
}

impl Mistake {
    const fn describe(self) -> &'static str {
        match self {
            Self::ZeroBound => {
                "the checks of a commit see the data before its writes, so a bound of 0 lets a subtraction go below 0: \
                 check for at least the amount that is subtracted"
            }
            Self::WriteInFunction => {
                "a write on the client inside its transaction's function commits at once, and again in each run: write \
                 through the transaction"
            }
            Self::DroppedWrites => {
                "a transaction with writes was dropped, so nothing was written: end it with `commit` or `rollback`"
            }
        }
    }
}

/// The kinds of mistakes of which a client has warned, one bit for each kind.
#[derive(Debug, Default)]
pub(crate) struct Warned(AtomicU8);

impl Client {
    /// Warns through `tracing`, unless this client has already warned of that kind.
    pub(crate) fn warn_of(&self, mistake: Mistake) {
        let bit = 1 << mistake as u8;
        if self.sender.warned.0.fetch_or(bit, Ordering::Relaxed) & bit == 0 {
            tracing::warn!("{}", mistake.describe());
        }
    }

    /// Runs the function of one of this client's transactions.
    pub(crate) fn run_function<F: Future>(
        &self,
        function: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        IN_FUNCTION_OF.scope(self.identity(), function)
    }

    /// Warns if a write comes from the function of one of this client's transactions.
    pub(crate) fn warn_if_in_function(&self) {
        if IN_FUNCTION_OF.try_with(|client| *client == self.identity()) == Ok(true) {
            self.warn_of(Mistake::WriteInFunction);
        }
    }

    /// Warns of "at least 0" beside a subtraction. That bound is meant for the result, but tests the old value.
    pub(crate) fn warn_of_zero_bound(&self, operations: &TransactionOps, predicates: &Predicates) {
        let subtracts_from = |bounded| {
            operations.writes.iter().any(|write| {
                matches!(write, Mutation::Update { key, update: Update::Add(..0), .. } if key == bounded)
            })
        };
        if predicates.conditions.iter().any(|condition| {
            matches!(condition.test, ValueTest::Between(0, _)) && subtracts_from(&condition.key)
        }) {
            self.warn_of(Mistake::ZeroBound);
        }
    }

    fn identity(&self) -> usize {
        Arc::as_ptr(&self.sender).addr()
    }
}
