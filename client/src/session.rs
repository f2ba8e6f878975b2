//! Sessions: keys that last as long as their owner.

use std::{
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use http::Request;
use trandb_common::{
    ErrorCode,
    wire::sessions::{LiveSession, SessionRequest},
};

use crate::{
    Client, Error, Reason, SessionId,
    effect::Effect,
    keeper::Keeper,
    lease::Lease,
    request::{admin_request, build_request, open_request, parse_ttl},
    response,
};

/// A session. One transaction deletes all keys that were [written under it](crate::Put::session) when it ends.
///
/// A background task renews it. It ends by [`close`](Self::close), or when its time to live passes without a renewal.
/// The task also closes it once the session and all of its locks are dropped.
///
/// ```no_run
/// # use std::time::Duration;
/// # async fn serve() {}
/// # async fn example(client: trandb_client::Client) -> Result<(), trandb_client::Error> {
/// let session = client.open_session(Duration::from_secs(10)).await?;
/// client.put("service/web/1", "10.0.0.1:80").session(session.id()).await?;
/// session.hold(serve()).await;
/// session.close().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "the session ends when it is dropped"]
pub struct Session {
    pub(crate) client: Client,
    id: SessionId,
    pub(crate) lease: Lease,
    /// Shared with the session's locks.
    keeper: Arc<OnceLock<Keeper>>,
}

impl Client {
    /// Opens a [`Session`] that ends `ttl` after its last renewal. `ttl` is rounded up to whole seconds, and is at
    /// most a day. The request is retried like a read: a session whose response was lost has no keys, and expires.
    pub async fn open_session(&self, ttl: Duration) -> Result<Session, Error> {
        self.send_opening(&SessionRequest::new(Some(parse_ttl(ttl)?)))
            .await
    }

    /// Like [`open_session`](Self::open_session), in the shard of `partition`, which may be any key or prefix in it. While
    /// the session is used only there, it needs no other shard. A text that lies in no partition has no effect.
    pub async fn open_session_in(&self, partition: &str, ttl: Duration) -> Result<Session, Error> {
        let mut options = SessionRequest::new(Some(parse_ttl(ttl)?));
        options.partition = Some(partition.to_owned());
        match self.send_opening(&options).await {
            // A server of an earlier release has no partitions, and refuses the field.
            Err(error) if error.code() == Some(ErrorCode::MalformedBody.as_str()) => {
                self.open_session(ttl).await
            }
            opened => opened,
        }
    }

    async fn send_opening(&self, options: &SessionRequest) -> Result<Session, Error> {
        let request = open_request("/sessions", options)?;
        let sent_at = self.sender.clock.now();
        let opened: LiveSession = self
            .send(None, Effect::Read, request, response::parse_json)
            .await?;
        let session = self.session_by_id(opened.session);
        session.lease.extend(sent_at);
        session.start_keeper(true);
        Ok(session)
    }

    /// Returns the session that has this [id](Session::id), for example in another process. It sends nothing. Only
    /// tokens with the opener's name, and admins, may renew it, close it or write under it.
    ///
    /// This handle renews the session from its first [`hold`](Session::hold) or lock on. Dropping it leaves the session
    /// open.
    pub fn session_by_id(&self, id: SessionId) -> Session {
        Session {
            client: self.clone(),
            id,
            lease: Lease::new(id.ttl().into()),
            keeper: Arc::default(),
        }
    }
}

impl Session {
    /// The id, for writes under the session and for [`Client::session_by_id`].
    pub fn id(&self) -> SessionId {
        self.id
    }

    /// The time after its last renewal at which the session ends.
    pub fn ttl(&self) -> Duration {
        self.lease.ttl()
    }

    /// Whether the session certainly lasts at this moment, unless another client has ended it since its last renewal.
    /// It sends nothing.
    pub fn is_held(&self) -> bool {
        self.lease.is_held()
    }

    /// The time for which the session stays [held](Self::is_held) without a further renewal.
    pub fn time_left(&self) -> Duration {
        self.lease.time_left()
    }

    /// Renews the session now. Returns `false` if the session has ended.
    pub async fn renew(&self) -> Result<bool, Error> {
        match self.send_renewal().await {
            Err(error) if error.reason() == Some(Reason::SessionEnded) => Ok(false),
            renewed => renewed.map(|()| true),
        }
    }

    /// Like [`renew`](Self::renew), but the end of the session is an error.
    pub(crate) async fn send_renewal(&self) -> Result<(), Error> {
        let effect = Effect::IdempotentWrite;
        let mut request = admin_request(&format!("/sessions/{}/renew", self.id))?;
        request.extensions_mut().insert(self.lease.attempt_limit());
        let (key, sent_at) = (self.id.key(), self.client.sender.clock.now());
        let renewed = self
            .client
            .send(
                Some(&key),
                effect,
                request,
                response::parse_json::<LiveSession>,
            )
            .await;
        match &renewed {
            Ok(_) => self.lease.extend(sent_at),
            Err(error) if error.reason() == Some(Reason::SessionEnded) => self.lease.end(),
            Err(_) => {}
        }
        renewed.map(drop)
    }

    /// Runs `work`. Drops `work` and returns `None` as soon as the session may have expired. If another process closes
    /// the session, the next renewal notices that.
    ///
    /// After [`Client::session_by_id`], `work` begins only once a renewal has succeeded.
    pub async fn hold<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        if self.lease.is_unknown() {
            Box::pin(self.send_renewal()).await.ok()?;
        }
        self.start_keeper(false);
        self.lease.hold(pin!(work)).await
    }

    /// Stops the renewals, and leaves the session open for [another handle](Client::session_by_id). Its locks count as
    /// lost.
    pub fn detach(self) -> SessionId {
        self.lease.end();
        self.id
    }

    /// Ends the session, and returns once its keys are deleted. It also succeeds if the session had ended. Work that
    /// [holds](crate::Lock::hold) one of its locks is dropped. The locks no longer guard the caller's writes.
    ///
    /// After an error the session ends with its time to live at the latest.
    pub async fn close(self) -> Result<(), Error> {
        self.client.sender.guards.disown_locks_of(self.id);
        self.lease.end();
        let request = Request::delete(format!("/sessions/{}", self.id));
        let (request, effect) = (
            build_request(request, Bytes::new())?,
            Effect::IdempotentWrite,
        );
        self.client
            .send(None, effect, request, response::parse_delete)
            .await
    }

    /// Starts the renewals, unless they run already.
    pub(crate) fn start_keeper(&self, closes_after_drop: bool) {
        self.keeper.get_or_init(|| {
            // These handles must not keep the keeper alive.
            let [renewed, closed] = [(); 2].map(|()| Self {
                keeper: Arc::default(),
                ..self.share()
            });
            let renewals = async move { renewed.lease.renew_until_end(|| renewed.renew()).await };
            let close = async move {
                if closes_after_drop && !closed.lease.has_ended() {
                    drop(closed.close().await);
                }
            };
            Keeper::spawn(&self.client.sender.cleanups, renewals, close)
        });
    }

    /// Returns another handle of the session. It is not public, so that `work` cannot close its own session.
    pub(crate) fn share(&self) -> Self {
        Self {
            client: self.client.clone(),
            id: self.id,
            lease: self.lease.clone(),
            keeper: Arc::clone(&self.keeper),
        }
    }
}
