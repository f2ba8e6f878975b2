//! The requests that renew, check and delete the key of a lock.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Method, Request};
use tokio::time::{Instant, sleep, timeout};
use trandb_common::path;

use crate::{
    Client, Error, Session,
    effect::Effect,
    guards::Guard,
    lease::Lease,
    request::build_request,
    response::parse_head,
    update::parse_has_value,
    write::{Condition, KeyWrite},
};

/// The time for which a failed release is repeated in the background, and the delay between its tries.
const RELEASE_TIME_MAX: Duration = Duration::from_mins(5);
const RELEASE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The key that a lock has created.
#[derive(Debug)]
pub(super) struct HeldKey {
    /// Its requests carry no lock's check.
    pub(super) client: Client,
    pub(super) guard: Arc<Guard>,
    pub(super) lease: Lease,
    /// The session that the key belongs to. It shares the lease.
    pub(super) session: Option<Session>,
    pub(super) acquired_at: Instant,
}

impl HeldKey {
    pub(super) fn is_lost(&self) -> bool {
        *self.guard.is_lost.borrow()
    }

    pub(super) fn is_held(&self) -> bool {
        !self.is_lost() && self.lease.is_held()
    }

    /// Renews the key or its session. Returns `false` if the lock is lost.
    pub(super) async fn renew(&self) -> Result<bool, Error> {
        let is_held = match &self.session {
            // Another client may have deleted the key while the session lives.
            Some(session) => session.renew().await? && self.check_key().await?,
            None => self.renew_key().await?,
        };
        if !is_held {
            self.guard.is_lost.send_replace(true);
        }
        Ok(is_held)
    }

    /// Renews the key until the lock is lost. A session renews itself, so its key is only checked.
    pub(super) async fn keep(&self) {
        if self.session.is_none() {
            return self.lease.renew_until_end(|| self.renew()).await;
        }
        loop {
            sleep(self.lease.renewal_age()).await;
            if self.lease.has_ended() || matches!(self.check_key().await, Ok(false)) {
                self.guard.is_lost.send_replace(true);
                return;
            }
        }
    }

    /// Returns whether the key still has the lock's version.
    async fn check_key(&self) -> Result<bool, Error> {
        let Guard { key, version, .. } = &*self.guard;
        let request = Request::head(path::of_key(key)).extension(self.lease.attempt_limit());
        let request = build_request(request, Bytes::new())?;
        let stat = self
            .client
            .send(Some(key), Effect::Read, request, parse_head);
        Ok(stat.await?.is_some_and(|stat| stat.version == *version))
    }

    /// Begins the key's time to live again. It needs no id: a late copy extends only this version of the key.
    async fn renew_key(&self) -> Result<bool, Error> {
        let Guard { key, version, .. } = &*self.guard;
        let mut write = KeyWrite::new(&self.client, key);
        write.ttl = Some(self.lease.ttl());
        write.condition = Some(Condition::Version(*version));
        let request = write.head(Method::POST, key, "/ttl")?;
        let request = build_request(request.extension(self.lease.attempt_limit()), Bytes::new())?;
        let (effect, sent_at) = (Effect::IdempotentWrite, self.client.sender.clock.now());
        match self
            .client
            .send(Some(key), effect, request, parse_has_value)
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

    /// Deletes the key. Returns `false` if the lock was lost.
    pub(super) async fn release(&self) -> Result<bool, Error> {
        let (Guard { key, version, .. }, sender) = (&*self.guard, &self.client.sender);
        // The release must not make a write fail that another future of the owner's task has begun.
        let _ = timeout(sender.timeout, self.guard.writes.wait_for_all()).await;
        let deleted = self.client.delete(key).if_version(*version).await;
        sender
            .lock_queues
            .record_release(key, self.acquired_at.elapsed());
        match deleted {
            Err(error) if error.is_conflict() => Ok(false),
            deleted => deleted.map(|()| true),
        }
    }

    /// Releases the key through an outage. Under a session it would stay for as long as the session does.
    pub(super) async fn release_patiently(&self) {
        let tries = async {
            while !(self.is_lost() || self.lease.has_ended())
                && self
                    .release()
                    .await
                    .is_err_and(|error| error.may_be_sent_again())
            {
                sleep(RELEASE_RETRY_DELAY).await;
            }
        };
        let _ = timeout(RELEASE_TIME_MAX, tries).await;
    }
}
