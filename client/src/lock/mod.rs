//! A distributed lock: a key with a time to live, or a key of a session.

mod claim;
mod held_key;

use std::{
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt as _;
use trandb_common::limits::SESSION_TTL_DEFAULT;

pub(crate) use self::claim::{Claim, Lifetime};
use self::held_key::HeldKey;
use crate::{
    Client, Error, InvalidKey, Key, Session, Value, Version,
    effect::Effect,
    error::Kind,
    guards::Owner,
    keeper::Keeper,
    request::{parse_key, parse_ttl},
};

/// A lock on a key. A background task renews it, and releases it after a drop. It also ends by
/// [`release`](Self::release), or when its time passes without a renewal. A [lock under a session](Session::lock) has
/// the time of that session.
///
/// ```no_run
/// # use std::time::Duration;
/// # async fn example(client: trandb_client::Client) -> Result<(), trandb_client::Error> {
/// let lock = client.lock("lock/report", Duration::from_secs(10)).await?;
/// client.put("report", "done").await?; // commits only while the lock is held
/// lock.release().await?;
/// # Ok(())
/// # }
/// ```
///
/// # The guard
///
/// A process can pause for longer than any time to live, and its requests can be delayed. The lock then has a new
/// holder while the old one still works. So each write of the client and its clones carries the checks of the caller's
/// locks, at most 64. The server refuses it with [a lost lock](Error::is_lock_lost).
///
/// - Until its release or drop, a lock guards the whole task that has acquired it. Outside of a task it guards the
///   thread. [`Client::with_lock`] guards only its work.
/// - Other tasks are not guarded, even if the lock moves there. [`hold`](Self::hold) moves the guard to the lock's new
///   task.
/// - [`Client::unguarded`] turns the guard off.
/// - Other systems need the [fencing token](Self::fencing_token) with each write. Such a system remembers the greatest
///   token, and refuses smaller ones.
#[derive(Debug)]
#[must_use = "the lock is released when it is dropped"]
pub struct Lock {
    held: Arc<HeldKey>,
    keeper: Keeper,
}

impl Client {
    /// Acquires the [`Lock`] `key` for `ttl`, rounded up to whole seconds. Returns `None` if the key has a value.
    pub async fn try_lock(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        ttl: Duration,
    ) -> Result<Option<Lock>, Error> {
        self.claim(parse_key(key)?, ttl)?.try_acquire().await
    }

    /// Like [`try_lock`](Self::try_lock), but waits for as long as others hold the lock. Waiters succeed in no
    /// particular order. If the future is dropped, the key may stay locked until it expires.
    ///
    /// The waiters of one client form a queue. The first waiter [watches](Self::watch_key) the key, and also reads it
    /// after five quiet seconds. It polls if the server, the token or the transport allows no watch. Once the first try
    /// has found the lock held, the wait outlasts outages and restarts.
    ///
    /// Clients get their turns by chance. After its own release a client leaves the lock to others for a tenth of the
    /// time that it has held it, and for at most 100 ms.
    pub async fn lock(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        ttl: Duration,
    ) -> Result<Lock, Error> {
        self.claim(parse_key(key)?, ttl)?.acquire().await
    }

    /// Waits for the [`lock`](Self::lock), [holds](Lock::hold) it during `work`, and releases it.
    ///
    /// # Errors
    ///
    /// An error of `work` comes first. Otherwise the error [is a lost lock](Error::is_lock_lost) if the lock may have
    /// ended before its release. A release that fails is no error, since the lock expires.
    pub async fn with_lock<T, E: From<Error>>(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        ttl: Duration,
        work: impl AsyncFnOnce(&Lock) -> Result<T, E>,
    ) -> Result<T, E> {
        let lock = Box::pin(self.lock(key, ttl)).await?;
        // Other futures of the caller's task are outside the lock.
        *lock.held.guard.owner.lock() = None;
        let (key, mut result) = (lock.key().clone(), None);
        let held = lock
            .hold_shared(pin!(async { result = Some(work(&lock).await) }))
            .await;
        let was_found = lock.release().await.unwrap_or(true);
        match result.transpose()? {
            Some(value) if held.is_some() && was_found => Ok(value),
            _ => Err(Error::not_sent(Kind::LockLost(key), Effect::Write).into()),
        }
    }

    fn claim(&self, key: Key, ttl: Duration) -> Result<Claim<'_>, Error> {
        let lifetime = Lifetime::Ttl(parse_ttl(ttl)?);
        Ok(Claim::new(self, key, Value::default(), lifetime))
    }
}

impl Session {
    /// Like [`Client::try_lock`]. The lock lasts until its release or the end of the session, so one renewal keeps
    /// any number of locks. It fails with the [reason](Error::reason) `session_ended` if the session has ended.
    ///
    /// After an [unknown outcome](Error::outcome) or a dropped future the key may stay locked for as long as the
    /// session lives. Close the session then.
    pub async fn try_lock(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
    ) -> Result<Option<Lock>, Error> {
        self.claim(parse_key(key)?).try_acquire().await
    }

    /// Like [`try_lock`](Self::try_lock), but waits like [`Client::lock`]. A lock is not reentrant:
    /// the call also waits for a lock of this session.
    pub async fn lock(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
    ) -> Result<Lock, Error> {
        self.claim(parse_key(key)?).acquire().await
    }

    fn claim(&self, key: Key) -> Claim<'_> {
        Claim::new(&self.client, key, Value::default(), Lifetime::Session(self))
    }
}

impl Lock {
    /// The time of a lock that the other clients have by default: 30 seconds, as for a session.
    pub const DEFAULT_TTL: Duration = SESSION_TTL_DEFAULT;

    /// Starts the renewals of a confirmed key, and its guard if `client` has guards.
    fn new(client: &Client, held: HeldKey) -> Self {
        if client.is_guarded {
            client.sender.guards.add(&held.guard);
        }
        let held = Arc::new(held);
        let (renewed, released) = (Arc::clone(&held), Arc::clone(&held));
        let keeper = Keeper::spawn(
            &client.sender.cleanups,
            async move { renewed.keep().await },
            async move { released.release_patiently().await },
        );
        Self { held, keeper }
    }

    pub(crate) fn key(&self) -> &Key {
        &self.held.guard.key
    }

    pub(crate) fn version(&self) -> Version {
        self.held.guard.version
    }

    /// A number that is greater than that of every earlier holder of this lock. Across a loss of all data this
    /// relies on the server's wall clock. Other clients get the same number in the header `Trandb-Fencing-Token`.
    pub fn fencing_token(&self) -> u128 {
        self.version().fencing_token()
    }

    /// Whether the lock certainly lasts at this moment, unless another client has ended it since its last renewal.
    /// It sends nothing.
    pub fn is_held(&self) -> bool {
        self.held.is_held()
    }

    /// Renews the lock now, which under a session renews the session. Returns `false` if the lock is lost.
    pub async fn renew(&self) -> Result<bool, Error> {
        self.held.renew().await
    }

    /// Runs `work`. Drops `work` and returns `None` as soon as the lock may have expired. It also returns `None` if
    /// `work` has blocked its thread beyond that moment. From now on the lock [guards](#the-guard) the caller's task.
    pub async fn hold<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        *self.held.guard.owner.lock() = Some(Owner::current());
        self.hold_shared(pin!(work)).await
    }

    /// Like [`hold`](Self::hold), but `work` may borrow the lock, and the lock keeps its owner.
    pub(crate) async fn hold_shared<T>(
        &self,
        work: Pin<&mut impl Future<Output = T>>,
    ) -> Option<T> {
        let HeldKey { guard, lease, .. } = &*self.held;
        let (mut is_lost, work) = (guard.is_lost.subscribe(), pin!(guard.enclose(work)));
        tokio::select! {
            biased;
            () = is_lost.wait_for(|is_lost| *is_lost).map(drop) => None,
            result = lease.hold(work) => result.filter(|_| !self.held.is_lost()),
        }
    }

    /// Frees the lock, once its guarded writes have ended. Returns `false` if it had expired. A later holder keeps its
    /// lock. After an error the client repeats the release in the background, for up to five minutes.
    pub async fn release(mut self) -> Result<bool, Error> {
        self.end_guard();
        let was_held = self.held.release().await?;
        self.keeper.skip_release();
        Ok(was_held)
    }

    fn end_guard(&self) {
        self.held.client.sender.guards.remove(&self.held.guard);
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.end_guard();
    }
}
