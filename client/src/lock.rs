//! A distributed lock: a key with a time to live, or a key of a session.

use std::{
    pin::{Pin, pin},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use tokio::time::{Instant, timeout_at};

use crate::{
    ChangeOp, Client, Entry, Error, InvalidKey, Key, Session, Ttl, Value, key_waiter::KeyWaiter,
    lease::Lease, request::parse_key,
};

/// A lock on a key. It ends by [`release`](Self::release), or when its time passes without a renewal. Dropping
/// it sends nothing. A [lock under a session](Session::lock) has the time of that session.
///
/// # When the lock expires before the work ends
///
/// A process can pause for longer than any time to live, and its requests can be delayed. The lock then has a new
/// holder while the old one still works, and no check of the time can rule that out. The resource has to refuse
/// the old holder:
///
/// - Keys of TranDB: write them in a transaction that [requires](crate::Transaction::require) the lock.
/// - Other systems: send the [fencing token](Self::fencing_token) with each write. The system remembers the
///   greatest token, and refuses smaller ones.
///
/// ```no_run
/// # use std::time::Duration;
/// # async fn example(client: trandb_client::Client) -> Result<(), trandb_client::Error> {
/// let mut lock = client.lock("lock/report", Duration::from_secs(10)).await?;
/// if let Some(report) = lock.hold(async { "the result of long work" }).await {
///     let tx = client.begin();
///     tx.require(&lock)?;
///     tx.put("report", report)?;
///     tx.commit().await?;
/// }
/// lock.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "the key stays locked until it expires"]
pub struct Lock {
    client: Client,
    pub(crate) key: Key,
    pub(crate) entry: Entry,
    lease: Lease,
    /// The session that the key belongs to. It shares the lease.
    session: Option<Session>,
    /// Whether a renewal has found the key gone or replaced. The lease may outlast that.
    is_lost: AtomicBool,
}

/// The lifetime of a lock's key.
#[derive(Clone, Copy)]
pub(crate) enum Lifetime<'a> {
    Ttl(Duration),
    Session(&'a Session),
}

impl Client {
    /// Acquires the [`Lock`] `key` for `ttl`, rounded up to whole seconds. Returns `None` if the key has a value.
    pub async fn try_lock(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        ttl: Duration,
    ) -> Result<Option<Lock>, Error> {
        Lock::try_acquire(
            self,
            &parse_key(key)?,
            &Value::default(),
            Lifetime::Ttl(ttl),
        )
        .await
    }

    /// Like [`try_lock`](Self::try_lock), but waits for as long as others hold the lock. Waiters succeed in no
    /// particular order. If the future is dropped, the key may stay locked until it expires.
    ///
    /// A waiter [watches](Self::watch_key) the key, which takes a connection, and also reads it every five seconds.
    /// It polls if the server, the token or the transport allows no watch.
    pub async fn lock(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        ttl: Duration,
    ) -> Result<Lock, Error> {
        Lock::acquire(
            self,
            &parse_key(key)?,
            &Value::default(),
            Lifetime::Ttl(ttl),
        )
        .await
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
        Lock::try_acquire(
            &self.client,
            &parse_key(key)?,
            &Value::default(),
            Lifetime::Session(self),
        )
        .await
    }

    /// Like [`try_lock`](Self::try_lock), but waits like [`Client::lock`], and renews the session meanwhile. A lock is
    /// not reentrant: the call also waits for a lock of this session.
    pub async fn lock(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
    ) -> Result<Lock, Error> {
        Lock::acquire(
            &self.client,
            &parse_key(key)?,
            &Value::default(),
            Lifetime::Session(self),
        )
        .await
    }
}

impl Lock {
    /// Creates `key` with `value`, unless it has a value.
    pub(crate) async fn try_acquire(
        client: &Client,
        key: &Key,
        value: &Value,
        lifetime: Lifetime<'_>,
    ) -> Result<Option<Self>, Error> {
        if let Lifetime::Session(session) = lifetime
            && session.lease.due() <= Instant::now()
        {
            session.send_renewal().await?;
        }
        // Unlike a failed write, a read leaves no outcome at the server.
        if client.stat(key).await?.is_some() {
            return Ok(None);
        }
        let put = client.put(key, value.clone()).if_absent().idempotent();
        let (put, lease, session) = match lifetime {
            Lifetime::Ttl(ttl) => (put.ttl(ttl), Lease::new(Ttl::rounded_up(ttl).into()), None),
            Lifetime::Session(session) => (
                put.session(session.id()),
                session.lease.clone(),
                Some(session.share()),
            ),
        };
        let sent_at = Instant::now();
        let version = match put.await {
            Ok(version) => version,
            // A conflict with a reason concerns the session.
            Err(error) if error.is_conflict() && error.reason().is_none() => return Ok(None),
            Err(error) => return Err(error),
        };
        // A write does not renew its session.
        if session.is_none() {
            lease.extend(sent_at);
        }
        Ok(Some(Self {
            client: client.clone(),
            key: key.clone(),
            entry: Entry {
                value: value.clone().into_bytes(),
                version,
            },
            lease,
            session,
            is_lost: AtomicBool::new(false),
        }))
    }

    /// Repeats [`try_acquire`](Self::try_acquire) whenever the key may have lost its value.
    pub(crate) async fn acquire(
        client: &Client,
        key: &Key,
        value: &Value,
        lifetime: Lifetime<'_>,
    ) -> Result<Self, Error> {
        let mut waiter = KeyWaiter::new(client, key, |change| change.op != ChangeOp::Put);
        loop {
            if let Some(lock) = Self::try_acquire(client, key, value, lifetime).await? {
                return Ok(lock);
            }
            match lifetime {
                Lifetime::Ttl(_) => waiter.wait().await,
                // The next attempt renews the session.
                Lifetime::Session(session) => {
                    drop(timeout_at(session.lease.due(), waiter.wait()).await);
                }
            }
        }
    }

    /// A number that is greater than that of every earlier holder of this lock. Across a loss of all data this
    /// relies on the server's wall clock. Other clients get the same number in the header `Trandb-Fencing-Token`.
    pub fn fencing_token(&self) -> u128 {
        self.entry.version.fencing_token()
    }

    /// Begins the time to live again, which under a session is that of the session. Returns `false` if the lock had
    /// expired.
    pub async fn renew(&mut self) -> Result<bool, Error> {
        self.send_renewal().await
    }

    pub(crate) async fn send_renewal(&self) -> Result<bool, Error> {
        let is_held = self.extend().await?;
        self.is_lost.store(!is_held, Ordering::Relaxed);
        Ok(is_held)
    }

    async fn extend(&self) -> Result<bool, Error> {
        let version = self.entry.version;
        if let Some(session) = &self.session {
            // Another client may have deleted the key while the session lives.
            return Ok(session.renew().await?
                && self
                    .client
                    .stat(&self.key)
                    .await?
                    .is_some_and(|stat| stat.version == version));
        }
        let sent_at = Instant::now();
        match self
            .client
            .set_ttl(&self.key, self.lease.ttl())
            .if_version(version)
            .await
        {
            Ok(true) => {
                self.lease.extend(sent_at);
                Ok(true)
            }
            Err(error) if error.is_conflict() => Ok(false),
            other => other,
        }
    }

    /// Runs `work` and renews the lock meanwhile. Drops `work` and returns `None` as soon as the lock may have expired.
    pub async fn hold<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        self.hold_shared(pin!(work)).await
    }

    /// Like [`hold`](Self::hold), but `work` may borrow the lock.
    pub(crate) async fn hold_shared<T>(
        &self,
        work: Pin<&mut impl Future<Output = T>>,
    ) -> Option<T> {
        if self.is_lost.load(Ordering::Relaxed) {
            return None;
        }
        self.lease.hold(|| self.send_renewal(), work).await
    }

    /// Frees the lock. Returns `false` if it had expired. A later holder keeps its lock.
    pub async fn release(self) -> Result<bool, Error> {
        match self
            .client
            .delete(&self.key)
            .if_version(self.entry.version)
            .idempotent()
            .await
        {
            Err(error) if error.is_conflict() => Ok(false),
            deleted => deleted.map(|()| true),
        }
    }
}
