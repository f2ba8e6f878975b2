//! Watches, locks and leaderships. Each outlives its request in a task, and has a number.

use std::{
    collections::HashMap,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::StreamExt as _;
use tokio::{
    sync::{mpsc, oneshot},
    task::{AbortHandle, JoinHandle},
    time::timeout,
};
use trandb_client::{Client, Error, Key, WatchEvent, WatchStream};

use crate::protocol::Failure;

/// The place for the result of one `next`.
type Demand = oneshot::Sender<Option<Result<WatchEvent, Error>>>;

#[derive(Default)]
pub(crate) struct Handles {
    last_number: AtomicU64,
    watches: Mutex<HashMap<u64, (mpsc::Sender<Demand>, AbortHandle)>>,
    holders: Mutex<HashMap<u64, Holder>>,
}

/// A task that renews a lock or a leadership until `release` is dropped.
struct Holder {
    release: mpsc::Sender<()>,
    task: JoinHandle<Result<(), Error>>,
}

/// The number and the fencing token of a lock or a leadership.
pub(crate) struct Held(pub(crate) u64, pub(crate) u128);

impl Handles {
    pub(crate) fn add_watch(&self, mut stream: WatchStream) -> u64 {
        let (sender, mut demands) = mpsc::channel::<Demand>(1);
        let task = tokio::spawn(async move {
            while let Some(demand) = demands.recv().await {
                drop(demand.send(stream.next().await));
            }
        });
        let number = self.new_number();
        locked(&self.watches).insert(number, (sender, task.abort_handle()));
        number
    }

    pub(crate) async fn next_event(&self, number: u64) -> Result<WatchEvent, Failure> {
        let ended = || Failure::Refused("the watch has ended".to_owned());
        let watch = locked(&self.watches).get(&number).cloned();
        let (demands, _) = watch.ok_or_else(ended)?;
        let (demand, event) = oneshot::channel();
        demands.send(demand).await.map_err(|_| ended())?;
        Ok(event.await.ok().flatten().ok_or_else(ended)??)
    }

    pub(crate) fn unwatch(&self, number: u64) {
        if let Some((_, task)) = locked(&self.watches).remove(&number) {
            task.abort();
        }
    }

    pub(crate) async fn lock(
        &self,
        client: &Client,
        key: Key,
        ttl: Duration,
        wait: Duration,
    ) -> Result<Held, Failure> {
        let mut lock = within(wait, client.lock(key, ttl)).await?;
        Ok(self.hold(lock.fencing_token(), async move |mut released| {
            lock.hold(released.recv()).await;
            lock.release().await.map(drop)
        }))
    }

    pub(crate) async fn campaign(
        &self,
        client: &Client,
        (key, value): (Key, String),
        ttl: Duration,
        wait: Duration,
    ) -> Result<Held, Failure> {
        let (election, session) = (client.election(key), client.open_session(ttl).await?);
        let leadership = match within(wait, election.campaign(&session, value)).await {
            Ok(leadership) => leadership,
            Err(failure) => {
                session.close().await?;
                return Err(failure);
            }
        };
        let token = leadership.fencing_token();
        Ok(self.hold(token, async move |mut released| {
            leadership.hold(released.recv()).await;
            leadership.resign().await?;
            session.close().await
        }))
    }

    pub(crate) async fn release(&self, number: u64) -> Result<(), Failure> {
        let holder = locked(&self.holders).remove(&number);
        let Holder { release, task } = holder.ok_or_else(|| Failure::bug("no such handle"))?;
        drop(release);
        Ok(task.await.map_err(Failure::bug)??)
    }

    fn hold<F>(&self, token: u128, task: impl FnOnce(mpsc::Receiver<()>) -> F) -> Held
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        let (release, released) = mpsc::channel(1);
        let (number, task) = (self.new_number(), tokio::spawn(task(released)));
        locked(&self.holders).insert(number, Holder { release, task });
        Held(number, token)
    }

    fn new_number(&self) -> u64 {
        self.last_number.fetch_add(1, Ordering::Relaxed) + 1
    }
}

async fn within<T>(
    wait: Duration,
    acquisition: impl Future<Output = Result<T, Error>>,
) -> Result<T, Failure> {
    let acquired = timeout(wait, Box::pin(acquisition)).await;
    Ok(acquired.map_err(|_| Failure::Failed(format!("the key was held for {wait:?}")))??)
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
