//! Leader election: a lock under a session, whose value names the leader.

use std::{pin::pin, time::Duration};

use bytes::Bytes;
use futures_util::{Stream, stream};
use tokio::time::sleep;

use crate::{
    Client, Error, InvalidKey, Key, Lock, Session, Value, ValueTooLarge, Version,
    key_waiter::KeyWaiter,
    lock::{Claim, Lifetime},
    request::{invalid_key, parse_value},
};

/// Delay after an observer's failed read.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// An election, made by [`Client::election`]. It has at most one leader at a time.
///
/// It is one key. The leader is the client that has created the key under its [`Session`], and the value is the
/// leader's choice, such as its address. Candidates write nothing while they wait, and win in no particular order.
///
/// A leadership is a [`Lock`], and [guards](Lock#the-guard) the leader's writes in the same way. Writes to other systems
/// need its [fencing token](Leadership::fencing_token), since a paused leader may act after its successor was elected.
///
/// ```no_run
/// # use std::time::Duration;
/// # async fn lead() {}
/// # async fn example(client: trandb_client::Client) -> Result<(), trandb_client::Error> {
/// let session = client.open_session(Duration::from_secs(10)).await?;
/// let leadership = client.election("leader/mail").campaign(&session, "10.0.0.1:80").await?;
/// leadership.hold(lead()).await;
/// leadership.resign().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "creating an election sends nothing"]
pub struct Election {
    client: Client,
    key: Result<Key, InvalidKey>,
}

/// The leader of an [`Election`], as any client sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// The value of its campaign.
    pub value: Bytes,
    /// The version of the election's key. It differs for each leadership.
    pub version: Version,
}

/// A won [`Election`]. It ends by [`resign`](Self::resign), by a drop, or with its session.
#[derive(Debug)]
#[must_use = "the leadership ends when it is dropped"]
pub struct Leadership {
    pub(crate) lock: Lock,
}

impl Client {
    /// Returns the [`Election`] that has the key `key`.
    pub fn election(&self, key: impl TryInto<Key, Error: Into<InvalidKey>>) -> Election {
        Election {
            client: self.clone(),
            key: key.try_into().map_err(Into::into),
        }
    }
}

impl Election {
    /// Waits until the caller is the leader, and publishes `value`. It fails like [`Session::lock`].
    pub async fn campaign(
        &self,
        session: &Session,
        value: impl TryInto<Value, Error: Into<ValueTooLarge>>,
    ) -> Result<Leadership, Error> {
        let (key, value) = (self.key()?, parse_value(value)?);
        let claim = Claim::new(&self.client, key, value, Lifetime::Session(session));
        let lock = claim.acquire().await?;
        Ok(Leadership { lock })
    }

    /// Like [`campaign`](Self::campaign), but returns `None` if there is a leader.
    pub async fn try_campaign(
        &self,
        session: &Session,
        value: impl TryInto<Value, Error: Into<ValueTooLarge>>,
    ) -> Result<Option<Leadership>, Error> {
        let (key, value) = (self.key()?, parse_value(value)?);
        let claim = Claim::new(&self.client, key, value, Lifetime::Session(session));
        let lock = claim.try_acquire().await?;
        Ok(lock.map(|lock| Leadership { lock }))
    }

    /// Returns the current leader, or `None` if there is none.
    pub async fn leader(&self) -> Result<Option<Leader>, Error> {
        let entry = self.client.get(self.key()?).await?;
        Ok(entry.map(|entry| Leader {
            value: entry.value,
            version: entry.version,
        }))
    }

    /// Yields the current [`leader`](Self::leader), and then each different one. It may skip a short leadership or
    /// vacancy, but never returns to an earlier leader. It waits like [`Client::lock`].
    ///
    /// The stream goes on after a [retryable](Error::is_retryable) error, and ends after any other.
    pub fn observe(
        &self,
    ) -> impl Stream<Item = Result<Option<Leader>, Error>> + Send + Unpin + use<> {
        let observer = Observer {
            election: self.clone(),
            waiter: None,
            has_failed: false,
            last: None,
        };
        Box::pin(stream::unfold(Some(observer), |observer| async move {
            let mut observer = observer?;
            let next = observer.next().await;
            let goes_on = next.as_ref().err().is_none_or(Error::is_retryable);
            Some((next, goes_on.then_some(observer)))
        }))
    }

    fn key(&self) -> Result<Key, Error> {
        self.key.clone().map_err(invalid_key)
    }
}

struct Observer {
    election: Election,
    /// `None` before the first read.
    waiter: Option<KeyWaiter>,
    /// Whether the last read has failed. The next read then waits for no change.
    has_failed: bool,
    #[expect(
        clippy::option_option,
        reason = "whether anything was yielded, and whether that was a leader"
    )]
    last: Option<Option<Version>>,
}

impl Observer {
    async fn next(&mut self) -> Result<Option<Leader>, Error> {
        let (client, key) = (&self.election.client, self.election.key()?);
        loop {
            match &mut self.waiter {
                None => {
                    self.waiter = Some(KeyWaiter::new(client.watch_key(key.as_str()), |_| true));
                }
                Some(_) if self.has_failed => sleep(RETRY_DELAY).await,
                Some(waiter) => {
                    waiter.wait().await;
                }
            }
            let leader = self.election.leader().await;
            self.has_failed = leader.is_err();
            let leader = leader?;
            let version = leader.as_ref().map(|leader| leader.version);
            if self.last.replace(version) != Some(version) {
                return Ok(leader);
            }
        }
    }
}

impl Leader {
    /// The [fencing token](Leadership::fencing_token) of this leader.
    pub fn fencing_token(&self) -> u128 {
        self.version.fencing_token()
    }
}

impl Leadership {
    /// A number that is greater than that of every earlier leader, like [`Lock::fencing_token`].
    pub fn fencing_token(&self) -> u128 {
        self.lock.fencing_token()
    }

    /// The version of the election's key. A check of it [requires](crate::Transaction::require) this leadership.
    pub fn version(&self) -> Version {
        self.lock.version()
    }

    /// Whether the leadership certainly lasts at this moment, unless another client has ended it since its last renewal.
    /// It sends nothing.
    pub fn is_held(&self) -> bool {
        self.lock.is_held()
    }

    /// Renews the session now. Returns `false` if the leadership has ended.
    pub async fn renew(&self) -> Result<bool, Error> {
        self.lock.renew().await
    }

    /// Runs `work`, and guards its writes in any task. Drops `work` and returns `None` as soon as the leadership may
    /// have ended. `work` may borrow the leadership.
    pub async fn hold<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.lock.hold_shared(pin!(work)).await
    }

    /// Ends the leadership, and keeps the session. Returns `false` if it had ended. A later leader stays.
    pub async fn resign(self) -> Result<bool, Error> {
        self.lock.release().await
    }
}
