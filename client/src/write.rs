//! Writes and deletions, with their conditions.

use std::{pin::Pin, time::Duration};

use bytes::Bytes;
use http::{
    HeaderName, Method, Request, Response,
    header::{CONTENT_TYPE, IF_MATCH, IF_NONE_MATCH},
    request,
};
use trandb_common::{path, wire::sessions::SESSION_HEADER};

use crate::{
    Client, Error, InvalidKey, Key, SessionId, TransactionId, Ttl, Value, ValueTooLarge, Version,
    effect::Effect,
    error::Kind,
    request::{TTL, build_request, parse_ttl},
    response::{self, AttemptError},
};

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// A write, made by [`Client::put`] and sent when it is awaited.
#[derive(Debug, Clone)]
#[must_use = "nothing is sent until it is awaited"]
pub struct Put {
    client: Client,
    key: Result<Key, InvalidKey>,
    value: Result<Value, ValueTooLarge>,
    ttl: Option<Duration>,
    keeps_ttl: bool,
    session: Option<SessionId>,
    condition: Option<Condition>,
    is_idempotent: bool,
}

/// A deletion, made by [`Client::delete`] and sent when it is awaited.
#[derive(Debug, Clone)]
#[must_use = "nothing is sent until it is awaited"]
pub struct Delete {
    client: Client,
    key: Result<Key, InvalidKey>,
    condition: Option<Condition>,
    is_idempotent: bool,
}

/// A precondition, checked under the key's lock.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Condition {
    Version(Version),
    Absent,
}

/// The id of a write of one key.
#[derive(Debug, Clone, Copy)]
pub(crate) enum WriteId {
    None,
    /// A new id, which no later call repeats.
    New,
    /// The caller may send it again, so it is never acknowledged.
    Given(TransactionId),
}

impl WriteId {
    pub(crate) fn new_if(is_idempotent: bool) -> Self {
        if is_idempotent { Self::New } else { Self::None }
    }
}

impl Client {
    /// Writes `value` under `key`. Awaiting the result sends the request and returns the new
    /// version.
    ///
    /// An existing value is replaced, unless [`if_version`](Put::if_version) or
    /// [`if_absent`](Put::if_absent) is set.
    pub fn put(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        value: impl TryInto<Value, Error: Into<ValueTooLarge>>,
    ) -> Put {
        Put::new(
            self.clone(),
            key.try_into().map_err(Into::into),
            value.try_into().map_err(Into::into),
        )
    }

    /// Deletes `key`, which need not have a value. Awaiting the result sends the request.
    ///
    /// ```
    /// # use trandb_client::Client;
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/memory.rs"));
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let client = Client::builder().transport(memory::Memory::default()).build()?;
    /// let version = client.put("user/1", "Ada").await?;
    /// client.delete("user/1").if_version(version).await?;
    /// client.delete("user/1").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn delete(&self, key: impl TryInto<Key, Error: Into<InvalidKey>>) -> Delete {
        Delete::new(self.clone(), key.try_into().map_err(Into::into))
    }
}

impl Put {
    fn new(
        client: Client,
        key: Result<Key, InvalidKey>,
        value: Result<Value, ValueTooLarge>,
    ) -> Self {
        Self {
            client,
            key,
            value,
            ttl: None,
            keeps_ttl: false,
            session: None,
            condition: None,
            is_idempotent: false,
        }
    }

    /// Writes only if the key has this version. Otherwise the error [is a
    /// conflict](Error::is_conflict). Replaces an earlier condition.
    ///
    /// ```
    /// # use trandb_client::Client;
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/memory.rs"));
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let client = Client::builder().transport(memory::Memory::default()).build()?;
    /// let old = client.put("counter", "1").await?;
    /// client.put("counter", "2").if_version(old).await?;
    /// let error = client.put("counter", "2").if_version(old).await.unwrap_err();
    /// assert!(error.is_conflict());
    /// # Ok(())
    /// # }
    /// ```
    pub fn if_version(mut self, version: Version) -> Self {
        self.condition = Some(Condition::Version(version));
        self
    }

    /// Writes only if the key has no value. Otherwise the error [is a
    /// conflict](Error::is_conflict). Replaces an earlier condition.
    pub fn if_absent(mut self) -> Self {
        self.condition = Some(Condition::Absent);
        self
    }

    /// Lets the key expire after `time`, rounded up to whole seconds. Without it the key stays, even if it had an
    /// expiry.
    pub fn ttl(mut self, time: Duration) -> Self {
        self.ttl = Some(time);
        self
    }

    /// Keeps the key's expiry. [`ttl`](Self::ttl) is then for a key without an expiry. A key of a session needs its
    /// [`session`](Self::session) too, or the error has the [reason](Error::reason) `session_required`. An older server
    /// refuses the put.
    pub fn keep_ttl(mut self) -> Self {
        self.keeps_ttl = true;
        self
    }

    /// Lets the end of a [`Session`](crate::Session) delete the key. A later write without the session takes the key
    /// out of it. The error [is a conflict](Error::is_conflict) with the [reason](Error::reason) `session_ended` or
    /// `session_full` if the session cannot take the key.
    pub fn session(mut self, session: SessionId) -> Self {
        self.session = Some(session);
        self
    }

    /// Makes the write safe to retry: it carries an id, and the server runs it once. The client
    /// retries it after failures that leave its outcome unknown, and aborts it if no response
    /// arrives at all. The server keeps its outcome in memory for ten minutes, or until it is
    /// [acknowledged](Client::acknowledge_outcomes).
    pub fn idempotent(mut self) -> Self {
        self.is_idempotent = true;
        self
    }

    async fn send(self) -> Result<Version, Error> {
        let refused = |kind| Error::not_sent(kind, Effect::Write);
        let key = self.key.map_err(|error| refused(Kind::InvalidKey(error)))?;
        let value = self
            .value
            .map_err(|error| refused(Kind::ValueTooLarge(error)))?;
        let ttl = self.ttl.map(parse_ttl).transpose()?;
        let query = if self.keeps_ttl { "?keep_ttl=true" } else { "" };
        let request = request(Method::PUT, path::of_key(&key) + query, self.condition, ttl)
            .header(CONTENT_TYPE, "application/octet-stream");
        send(
            &self.client,
            &key,
            WriteId::new_if(self.is_idempotent),
            under_session(request, self.session),
            value.into_bytes(),
            response::parse_put,
        )
        .await
    }
}

impl Delete {
    fn new(client: Client, key: Result<Key, InvalidKey>) -> Self {
        Self {
            client,
            key,
            condition: None,
            is_idempotent: false,
        }
    }

    /// Deletes only if the key has this version. Otherwise, also if it has no value, the error [is
    /// a conflict](Error::is_conflict).
    pub fn if_version(mut self, version: Version) -> Self {
        self.condition = Some(Condition::Version(version));
        self
    }

    /// Makes the deletion safe to retry: it carries an id, and the server runs it once. The client
    /// retries it after failures that leave its outcome unknown, and aborts it if no response
    /// arrives at all. The server keeps its outcome in memory for ten minutes, or until it is
    /// [acknowledged](Client::acknowledge_outcomes).
    pub fn idempotent(mut self) -> Self {
        self.is_idempotent = true;
        self
    }

    pub(crate) async fn send(self) -> Result<(), Error> {
        let key = self
            .key
            .map_err(|error| Error::not_sent(Kind::InvalidKey(error), Effect::Write))?;
        let request = request(Method::DELETE, path::of_key(&key), self.condition, None);
        send(
            &self.client,
            &key,
            WriteId::new_if(self.is_idempotent),
            request,
            Bytes::new(),
            response::parse_delete,
        )
        .await
    }
}

pub(crate) fn request(
    method: Method,
    path: String,
    condition: Option<Condition>,
    ttl: Option<Ttl>,
) -> request::Builder {
    let mut request = Request::builder().method(method).uri(path);
    if let Some(ttl) = ttl {
        request = request.header(TTL, ttl.seconds());
    }
    match condition {
        None => request,
        Some(Condition::Version(version)) => request.header(IF_MATCH, format!("\"{version}\"")),
        Some(Condition::Absent) => request.header(IF_NONE_MATCH, "*"),
    }
}

pub(crate) fn under_session(
    request: request::Builder,
    session: Option<SessionId>,
) -> request::Builder {
    match session {
        Some(session) => request.header(SESSION_HEADER, session.to_string()),
        None => request,
    }
}

pub(crate) async fn send<A>(
    client: &Client,
    key: &Key,
    write_id: WriteId,
    request: request::Builder,
    body: Bytes,
    read: impl Fn(&Response<Bytes>) -> Result<A, AttemptError>,
) -> Result<A, Error> {
    let id = match write_id {
        WriteId::None => {
            let request = build_request(request, body, Effect::Write)?;
            return client.send(Some(key), Effect::Write, request, read).await;
        }
        WriteId::New => client.new_id(),
        WriteId::Given(id) => id,
    };
    let request = request.header(IDEMPOTENCY_KEY, id.to_string());
    let request = build_request(request, body, Effect::IdempotentWrite)?;
    let result = client.send_with_id(id, key, request, &read, &read).await;
    if matches!(write_id, WriteId::New) {
        client.acknowledge_later(id, key.clone(), &result);
        return result.map_err(Error::with_drawn_id);
    }
    result
}

impl IntoFuture for Put {
    type Output = Result<Version, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        self.client.warn_if_in_function();
        Box::pin(self.send())
    }
}

impl IntoFuture for Delete {
    type Output = Result<(), Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        self.client.warn_if_in_function();
        Box::pin(self.send())
    }
}
