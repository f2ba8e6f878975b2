//! Refuses programs that compile, but do something other than their author meant.

use std::{
    cell::Cell,
    sync::{Arc, atomic::Ordering},
};

use trandb_common::predicate::{Predicates, ValueTest};

use crate::{Client, Error, Key, Mutation, TransactionOps, Update};

const ZERO_BOUND: &str = "nothing was sent: the checks of a commit see the data before its writes, so a bound of 0 \
    lets a subtraction go below 0: check for at least the amount that is subtracted";

const CALL_IN_FUNCTION: &str = "nothing was written: a read or a write through the client is no part of the \
    transaction whose closure makes it: use the closure's `tx`, or a second client for a call outside the transaction";

tokio::task_local! {
    /// The identity of the client whose transaction's function is running, and whether the function has used it.
    static FUNCTION: (usize, Cell<bool>);
}

impl Client {
    /// Runs the function of one of this client's transactions. Fails if the function has ignored a
    /// [refusal](Self::refuse_in_function).
    pub(crate) async fn run_function<T, E: From<Error>>(
        &self,
        function: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let checked = async {
            let value = function.await?;
            if FUNCTION.with(|(_, has_used_client)| has_used_client.get()) {
                return Err(Error::configuration(CALL_IN_FUNCTION, None).into());
            }
            Ok(value)
        };
        FUNCTION
            .scope((self.identity(), Cell::new(false)), checked)
            .await
    }

    /// Fails if the caller is the function of one of this client's transactions.
    pub(crate) fn refuse_in_function(&self) -> Result<(), Error> {
        let checked = FUNCTION.try_with(|(client, has_used_client)| {
            if *client != self.identity() || self.is_allowed_in_function {
                return Ok(());
            }
            has_used_client.set(true);
            Err(Error::configuration(CALL_IN_FUNCTION, None))
        });
        checked.unwrap_or(Ok(()))
    }

    /// Returns a clone for the calls that belong in a transaction's function, such as the reads of the transaction.
    pub(crate) fn allowed_in_function(&self) -> Self {
        Self {
            is_allowed_in_function: true,
            ..self.clone()
        }
    }

    /// Warns through `tracing`, once for each client. A drop cannot return an error.
    pub(crate) fn warn_of_dropped_writes(&self) {
        if !self
            .sender
            .has_warned_of_dropped_writes
            .swap(true, Ordering::Relaxed)
        {
            tracing::warn!(
                "a transaction with writes was dropped, so nothing was written: end it with `commit` or `rollback`"
            );
        }
    }

    fn identity(&self) -> usize {
        Arc::as_ptr(&self.sender).addr()
    }
}

/// Refuses "at least 0" beside a subtraction, unless a stricter check covers the key. That bound is meant for the
/// result, but tests the old value.
pub(crate) fn refuse_zero_bound(
    operations: &TransactionOps,
    predicates: &Predicates,
) -> Result<(), Error> {
    let has_only_zero_bound = |key: &Key| {
        let conditions = predicates.conditions.iter().filter(|it| it.key == *key);
        let mut tests = conditions.map(|it| &it.test);
        tests
            .clone()
            .any(|test| matches!(test, ValueTest::Between(0, _)))
            && !tests.any(|test| matches!(test, ValueTest::Between(1.., _) | ValueTest::Equals(_)))
            && !operations.checks.iter().any(|check| check.key == *key)
    };
    let is_mistake = operations.writes.iter().any(|write| {
        matches!(write, Mutation::Update { key, update: Update::Add(..0), .. } if has_only_zero_bound(key))
    });
    if is_mistake {
        return Err(Error::configuration(ZERO_BOUND, None));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn only_a_dropped_manual_transaction_warns() -> Result<(), Error> {
        let client = Client::builder().build()?;
        let has_warned = || {
            client
                .sender
                .has_warned_of_dropped_writes
                .load(Ordering::Relaxed)
        };
        let tx = client.begin();
        tx.delete("k")?;
        tx.rollback();
        let cancelled = client.transaction(|tx| async move {
            tx.delete("k")?;
            std::future::pending::<Result<(), Error>>().await
        });
        assert!(cancelled.into_future().now_or_never().is_none());
        assert!(!has_warned());
        client.begin().delete("k")?;
        assert!(has_warned());
        Ok(())
    }
}
