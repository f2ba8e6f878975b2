//! Repetition of a transaction until it commits.

use std::{future::Future, marker::PhantomData, pin::Pin, time::Duration};

use tokio::time::{Instant, sleep};

use super::Transaction;
use crate::{Client, Error, RetryPolicy};

/// A transaction that runs when it is awaited, made by [`Client::transaction`].
#[derive(Debug, Clone)]
#[must_use = "nothing is run until it is awaited"]
pub struct RunTransaction<'a, F> {
    client: Client,
    run: F,
    /// The lifetime of what `run` borrows.
    borrowed: PhantomData<&'a ()>,
    retries: RetryPolicy,
    timeout: Option<Duration>,
}

impl Client {
    /// Begins a transaction that the caller [commits](Transaction::commit).
    /// [`transaction`](Self::transaction) commits it automatically, and retries after a conflict.
    pub fn begin(&self) -> Transaction {
        Transaction::new(self, true)
    }

    /// Runs a transaction when the result is awaited. `run` reads and writes through its
    /// [`Transaction`], which is committed when `run` returns `Ok`.
    ///
    /// If a value that was read has changed, nothing is written, and `run` is called again after a
    /// jittered delay until attempts or time run out. `run` must therefore have no side effects
    /// outside of its transaction. If it returns an error, nothing is written and the call returns
    /// that error. An [unmet condition](Error::is_unmet_condition) is returned at once as well, and so is a
    /// [lost lock](Error::is_lock_lost).
    ///
    /// The call fails without a write if `run` reads or writes keys through this client or its clones. Snapshots, stale
    /// reads, watches, sessions and locks are allowed. The call also fails if a clone of the transaction outlives `run`,
    /// as in a task that was not awaited.
    ///
    /// ```
    /// use trandb_client::Client;
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/memory.rs"));
    ///
    /// #[derive(Debug)]
    /// enum Refused {
    ///     NotEnough { balance: u64 },
    ///     Database(trandb_client::Error),
    /// }
    ///
    /// impl From<trandb_client::Error> for Refused {
    ///     fn from(error: trandb_client::Error) -> Self {
    ///         Self::Database(error)
    ///     }
    /// }
    ///
    /// async fn transfer(client: &Client, from: &str, to: &str, amount: u64) -> Result<(), Refused> {
    ///     client
    ///         .transaction(|tx| async move {
    ///             let balance = |value: Option<bytes::Bytes>| -> u64 {
    ///                 value
    ///                     .and_then(|text| std::str::from_utf8(&text).ok()?.parse().ok())
    ///                     .unwrap_or(0)
    ///             };
    ///             let giver = balance(tx.get(from).await?);
    ///             let taker = balance(tx.get(to).await?);
    ///             let Some(rest) = giver.checked_sub(amount) else {
    ///                 return Err(Refused::NotEnough { balance: giver });
    ///             };
    ///             tx.put(from, rest.to_string())?;
    ///             tx.put(to, (taker + amount).to_string())?;
    ///             Ok(())
    ///         })
    ///         .await
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Refused> {
    /// # let client = Client::builder().transport(memory::Memory::default()).build()?;
    /// client.put("account/ada", "100").await?;
    /// transfer(&client, "account/ada", "account/bob", 30).await?;
    /// let refused = transfer(&client, "account/ada", "account/bob", 80).await;
    /// assert!(matches!(refused, Err(Refused::NotEnough { balance: 70 })));
    /// let accounts = client.get_many(["account/ada", "account/bob"]).await?;
    /// let values: Vec<_> = accounts.into_iter().flatten().map(|entry| entry.value).collect();
    /// assert_eq!(values, ["70", "30"]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn transaction<'a, F, Fut, T, E>(&self, run: F) -> RunTransaction<'a, F>
    where
        F: Fn(Transaction) -> Fut + 'a,
        Fut: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        RunTransaction {
            client: self.clone(),
            run,
            borrowed: PhantomData,
            retries: RetryPolicy::default()
                .max_retries(50)
                .min_delay(Duration::from_millis(5))
                .max_delay(Duration::from_millis(250)),
            timeout: None,
        }
    }
}

impl<F> RunTransaction<'_, F> {
    /// Sets the number and delays of retries after a conflict. The default is 50 retries with
    /// delays from 5 ms, doubling up to 250 ms.
    pub fn retries(mut self, policy: RetryPolicy) -> Self {
        self.retries = policy;
        self
    }

    /// Sets the time after which no new attempt starts. The default is
    /// [`ClientBuilder::timeout`](crate::ClientBuilder::timeout), which also bounds every request
    /// of an attempt. Other work in `run` is not interrupted.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    async fn run<Fut, T, E>(self) -> Result<T, E>
    where
        F: Fn(Transaction) -> Fut,
        Fut: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        self.client.refuse_in_function()?;
        let sender = &self.client.sender;
        let start = Instant::now();
        let timeout = self.timeout.unwrap_or(sender.timeout);
        let mut delays = self.retries.delays(sender.next_seed());
        loop {
            let transaction = Transaction::internal(&self.client.allowed_in_function());
            let function = (self.run)(Transaction {
                is_managed: true,
                ..transaction.clone()
            });
            let value = match self.client.run_function(function).await {
                Ok(value) => value,
                Err(error) => {
                    transaction.rollback();
                    return Err(error);
                }
            };
            if transaction.has_other_handles() {
                transaction.rollback();
                let what = "the transaction is still in use after its function has returned, so nothing was \
                            written: await the tasks that have a clone of it";
                return Err(Error::configuration(what, None).into());
            }
            let Err(error) = transaction.commit().await else {
                return Ok(value);
            };
            let is_lost_race = error.is_conflict() && !error.is_unmet_condition();
            let delay = is_lost_race.then(|| delays.next(None)).flatten();
            match delay {
                Some(delay) if start.elapsed() + delay < timeout => sleep(delay).await,
                _ => return Err(error.into()),
            }
        }
    }
}

impl<'a, F, Fut, T, E> IntoFuture for RunTransaction<'a, F>
where
    F: Fn(Transaction) -> Fut + Send + Sync + 'a,
    Fut: Future<Output = Result<T, E>> + Send + 'a,
    T: Send + 'a,
    E: From<Error> + Send + 'a,
{
    type Output = Result<T, E>;
    type IntoFuture = Pin<Box<dyn Future<Output = Result<T, E>> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}
