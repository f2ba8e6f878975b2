//! Finds programs that compile and run, but most likely do something other than their author meant.

use std::sync::Arc;

use trandb_common::predicate::{Predicates, ValueTest};

use crate::{Client, Mutation, TransactionOps, Update, warnings::Mistake};

tokio::task_local! {
    /// The identity of the client whose transaction's function is running.
    static IN_FUNCTION_OF: usize;
}

impl Client {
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
            self.sender.warned.warn_of(Mistake::WriteInFunction);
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
            self.sender.warned.warn_of(Mistake::ZeroBound);
        }
    }

    fn identity(&self) -> usize {
        Arc::as_ptr(&self.sender).addr()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::FutureExt as _;
    use http::{Request, Response};
    use trandb_common::predicate::KeyCondition;

    use super::*;
    use crate::{Endpoint, Error, Key, RetryPolicy, Transport, TransportError};

    struct Unreachable;

    impl Transport for Unreachable {
        async fn send(
            &self,
            _: &Endpoint,
            _: Request<Bytes>,
        ) -> Result<Response<Bytes>, TransportError> {
            Err(TransportError::not_sent("no server"))
        }
    }

    /// Runs `program` with a new client, and asserts that only the `expected` warning comes.
    async fn assert_warning(
        expected: Option<Mistake>,
        program: impl AsyncFnOnce(&Client) -> Result<(), Error>,
    ) {
        let builder = Client::builder().retries(RetryPolicy::none());
        let client = builder.transport(Unreachable).build().unwrap();
        let _ = program(&client).await;
        let bits = expected.map_or(0, |mistake| 1 << mistake as u8);
        assert_eq!(client.sender.warned.bits(), bits);
    }

    #[tokio::test]
    async fn zero_bound_warns_only_in_a_plain_commit() {
        for (least, expected) in [(0, Some(Mistake::ZeroBound)), (5, None)] {
            let (key, update) = (Key::new("k").unwrap(), Update::Add(-5));
            let (mut operations, mut predicates) =
                (TransactionOps::default(), Predicates::default());
            let test = ValueTest::Between(least, i64::MAX);
            predicates
                .conditions
                .push(KeyCondition::new(0, key.clone(), test));
            operations.writes.push(Mutation::Update {
                key,
                update,
                ttl: None,
            });
            let commit = async |client: &Client| {
                client
                    .commit_under_new_id(&operations, &predicates)
                    .await
                    .map(drop)
            };
            assert_warning(expected, commit).await;
        }
        assert_warning(None, async |client| {
            let tx = client.begin();
            tx.require_at_least("k", 0)?;
            tx.add("k", -5)?;
            tx.commit().await.map(drop)
        })
        .await;
    }

    #[tokio::test]
    async fn only_a_write_on_the_client_warns_in_a_function() {
        assert_warning(Some(Mistake::WriteInFunction), async |client| {
            client
                .transaction(|_| async { client.delete("k").await })
                .await
        })
        .await;
        assert_warning(None, async |client| {
            client.transaction(|tx| async move { tx.delete("k") }).await
        })
        .await;
    }

    #[tokio::test]
    async fn only_a_dropped_manual_transaction_warns() {
        assert_warning(Some(Mistake::DroppedWrites), async |client| {
            client.begin().delete("k")
        })
        .await;
        assert_warning(None, async |client| {
            let tx = client.begin();
            tx.delete("k")?;
            tx.rollback();
            let cancelled = client.transaction(|tx| async move {
                tx.delete("k")?;
                std::future::pending().await
            });
            cancelled.into_future().now_or_never().unwrap_or(Ok(()))
        })
        .await;
    }
}
