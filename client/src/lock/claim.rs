//! The acquisition of a lock: one try, or a wait that outlasts outages.

use std::time::Duration;

use http::Method;
use tokio::time::{Instant, sleep, sleep_until};
use trandb_common::ErrorCode;

use super::{Lock, held_key::HeldKey};
use crate::{
    ChangeOp, Client, Error, Key, Outcome, Reason, Session, TransactionId, TransactionStatus, Ttl,
    Value,
    guards::Guard,
    key_waiter::KeyWaiter,
    lease::Lease,
    response,
    write::{Condition, KeyWrite, WriteId},
};

/// A waiter's delay after a call that has failed despite its retries.
const OUTAGE_DELAY: Duration = Duration::from_millis(250);

/// A key that a client wants to hold.
pub(crate) struct Claim<'a> {
    caller: &'a Client,
    /// Sends the requests of the lock. Neither other locks nor a transaction's function concern them.
    client: Client,
    key: Key,
    value: Value,
    lifetime: Lifetime<'a>,
}

/// The lifetime of a lock's key.
#[derive(Clone, Copy)]
pub(crate) enum Lifetime<'a> {
    Ttl(Ttl),
    Session(&'a Session),
}

impl<'a> Claim<'a> {
    pub(crate) fn new(client: &'a Client, key: Key, value: Value, lifetime: Lifetime<'a>) -> Self {
        if let Lifetime::Session(session) = lifetime {
            session.start_keeper(false);
        }
        Self {
            caller: client,
            client: client.unguarded().allowed_in_function(),
            key,
            value,
            lifetime,
        }
    }

    /// Creates the key, unless it has a value.
    pub(crate) async fn try_acquire(&self) -> Result<Option<Lock>, Error> {
        match self.try_create().await? {
            Some(held) if confirm(&held).await? => Ok(Some(Lock::new(self.caller, held))),
            _ => Ok(None),
        }
    }

    async fn try_create(&self) -> Result<Option<HeldKey>, Error> {
        self.renew_session_if_due().await?;
        // Unlike a failed write, a read leaves no outcome at the server.
        if self.client.stat(&self.key).await?.is_some() {
            return Ok(None);
        }
        Box::pin(self.create(WriteId::New)).await
    }

    /// Waits for the lock. Any error of the first try ends the wait, so a wrong endpoint does not look like a holder.
    pub(crate) async fn acquire(&self) -> Result<Lock, Error> {
        let queues = &self.client.sender.lock_queues;
        let has_had_turn = queues.end_of_pause(&self.key).is_some();
        self.pause_after_own_release().await;
        if !queues.has_waiters(&self.key)
            && let Some(lock) = self.try_acquire().await?
        {
            return Ok(lock);
        }
        let queue = queues.of(&self.key);
        let _turn = self.while_session_lives(queue.lock()).await?;
        let watch = self.client.watch_key(self.key.as_str());
        let mut waiter = KeyWaiter::new(watch, |change| change.op != ChangeOp::Put);
        // Two holders without a backoff would pass the lock back and forth.
        if has_had_turn {
            waiter.raise_backoff();
        }
        loop {
            self.while_session_lives(waiter.wait_with_backoff()).await?;
            self.pause_after_own_release().await;
            if let Some(held) = Box::pin(self.try_through_outage()).await? {
                return Ok(Lock::new(self.caller, held));
            }
        }
    }

    async fn pause_after_own_release(&self) {
        if let Some(end) = self.client.sender.lock_queues.end_of_pause(&self.key) {
            sleep_until(end).await;
        }
    }

    async fn try_through_outage(&self) -> Result<Option<HeldKey>, Error> {
        let mut unsettled = None;
        loop {
            let tried = match unsettled {
                Some(id) => self.settle(id).await,
                None => self.try_create().await,
            };
            match tried {
                Ok(Some(lock)) => loop {
                    match confirm(&lock).await {
                        Err(error) if error.is_retryable() && self.session().is_some() => {
                            sleep(OUTAGE_DELAY).await;
                        }
                        // Without a session, an unconfirmed key expires.
                        Err(_) if self.session().is_none() => return Ok(None),
                        confirmed => return Ok(confirmed?.then_some(lock)),
                    }
                },
                Ok(None) if unsettled.is_some() => unsettled = None,
                Err(error) if error.may_be_sent_again() => {
                    // The put may have created the key. Under a session that key would last as long as this waiter
                    // renews the session. Without a session it expires.
                    if error.outcome() == Outcome::Unknown && self.session().is_some() {
                        unsettled = unsettled.or(error.transaction_id());
                    }
                    sleep(OUTAGE_DELAY).await;
                }
                tried => return tried,
            }
        }
    }

    /// Returns the lock that the put `id` has created, if that lock still lasts.
    async fn settle(&self, id: TransactionId) -> Result<Option<HeldKey>, Error> {
        if self.client.abort_transaction(id).await? == TransactionStatus::NotCommitted {
            return Ok(None);
        }
        // One more copy of the put tells its version.
        let Some(lock) = self.create(WriteId::Given(id)).await? else {
            return Ok(None);
        };
        Ok(lock.renew().await?.then_some(lock))
    }

    async fn create(&self, id: WriteId) -> Result<Option<HeldKey>, Error> {
        let (ttl, lease) = match self.lifetime {
            Lifetime::Ttl(ttl) => (Some(ttl), Lease::new(ttl.into())),
            Lifetime::Session(session) => (None, session.lease.clone()),
        };
        let (client, key, session) = (&self.client, &self.key, self.session());
        let put = KeyWrite {
            body: Ok(self.value.clone()),
            ttl: ttl.map(Duration::from),
            session: session.map(Session::id),
            condition: Some(Condition::Absent),
            id,
            ..KeyWrite::new(client, key)
        };
        let sent_at = client.sender.clock.now();
        let version = match put.send(Method::PUT, "", response::parse_put).await {
            Ok(version) => version,
            // A conflict with a reason concerns the session.
            Err(error) if error.is_conflict() && error.reason().is_none() => return Ok(None),
            Err(error) => return Err(error),
        };
        // A write does not renew its session.
        if session.is_none() {
            lease.extend(sent_at);
        }
        Ok(Some(HeldKey {
            client: client.clone(),
            guard: Guard::new(key.clone(), version, session.map(Session::id)),
            lease,
            session: session.map(Session::share),
            acquired_at: Instant::now(),
        }))
    }

    fn session(&self) -> Option<&'a Session> {
        match self.lifetime {
            Lifetime::Ttl(_) => None,
            Lifetime::Session(session) => Some(session),
        }
    }

    async fn renew_session_if_due(&self) -> Result<(), Error> {
        match self.session() {
            Some(session) if session.lease.due() <= Instant::now() => session.send_renewal().await,
            _ => Ok(()),
        }
    }

    /// Awaits `wait`. Fails if the session has ended, but not in an outage.
    async fn while_session_lives<T>(&self, wait: impl Future<Output = T>) -> Result<T, Error> {
        let Some(session) = self.session() else {
            return Ok(wait.await);
        };
        tokio::select! {
            biased;
            result = wait => return Ok(result),
            () = session.lease.wait_for_end() => {}
        }
        // The server's error tells why the session has ended.
        Box::pin(session.send_renewal()).await?;
        let ended = Error::failed_step(ErrorCode::Conflict, "the session has ended", None);
        Err(ended.with_reason(Reason::SessionEnded))
    }
}

/// Returns whether a new lock lasts. After a late response its key may have another holder.
async fn confirm(lock: &HeldKey) -> Result<bool, Error> {
    Ok(lock.is_held() || Box::pin(lock.renew()).await?)
}
