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
    Client, Error, InvalidKey, Key, SessionId, TransactionId, Value, ValueTooLarge, Version,
    effect::Effect,
    error::Kind,
    request::{TTL, build_request, invalid_key, parse_ttl},
    response::{self, AttemptError},
};

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// A write, made by [`Client::put`] and sent when it is awaited.
#[derive(Debug, Clone)]
#[must_use = "nothing is sent until it is awaited"]
pub struct Put {
    write: KeyWrite,
    keeps_ttl: bool,
}

/// A deletion, made by [`Client::delete`] and sent when it is awaited.
#[derive(Debug, Clone)]
#[must_use = "nothing is sent until it is awaited"]
pub struct Delete {
    write: KeyWrite,
}

/// The arguments and options of any write of one key.
#[derive(Debug, Clone)]
pub(crate) struct KeyWrite {
    pub(crate) client: Client,
    pub(crate) key: Result<Key, InvalidKey>,
    pub(crate) body: Result<Value, ValueTooLarge>,
    pub(crate) ttl: Option<Duration>,
    pub(crate) session: Option<SessionId>,
    pub(crate) condition: Option<Condition>,
    pub(crate) id: WriteId,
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
        let mut write = KeyWrite::new(self, key);
        write.body = value.try_into().map_err(Into::into);
        Put {
            write,
            keeps_ttl: false,
        }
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
        Delete {
            write: KeyWrite::new(self, key),
        }
    }
}

impl Put {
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
        self.write.condition = Some(Condition::Version(version));
        self
    }

    /// Writes only if the key has no value. Otherwise the error [is a
    /// conflict](Error::is_conflict). Replaces an earlier condition.
    pub fn if_absent(mut self) -> Self {
        self.write.condition = Some(Condition::Absent);
        self
    }

    /// Lets the key expire after `time`, rounded up to whole seconds. Without it the key stays, even if it had an
    /// expiry.
    pub fn ttl(mut self, time: Duration) -> Self {
        self.write.ttl = Some(time);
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
        self.write.session = Some(session);
        self
    }

    /// Sends the write without an id, which leaves no outcome at the server. A lost response then leaves the outcome
    /// unknown, and a proxy's retry applies the write twice.
    pub fn without_id(mut self) -> Self {
        self.write.id = WriteId::None;
        self
    }

    /// Gives the write an id, which is the default. The server runs it once, so the client retries it after a lost
    /// response, and aborts it if no response arrives at all.
    pub fn idempotent(mut self) -> Self {
        self.write.id = WriteId::New;
        self
    }
}

impl Delete {
    /// Deletes only if the key has this version. Otherwise, also if it has no value, the error [is
    /// a conflict](Error::is_conflict).
    pub fn if_version(mut self, version: Version) -> Self {
        self.write.condition = Some(Condition::Version(version));
        self
    }

    /// Like [`Put::without_id`].
    pub fn without_id(mut self) -> Self {
        self.write.id = WriteId::None;
        self
    }

    /// Like [`Put::idempotent`].
    pub fn idempotent(mut self) -> Self {
        self.write.id = WriteId::New;
        self
    }
}

impl KeyWrite {
    pub(crate) fn new(client: &Client, key: impl TryInto<Key, Error: Into<InvalidKey>>) -> Self {
        Self {
            client: client.clone(),
            key: key.try_into().map_err(Into::into),
            body: Ok(Value::default()),
            ttl: None,
            session: None,
            condition: None,
            id: WriteId::New,
        }
    }

    /// Checks the arguments, and sends the write. `suffix` follows the key in the request's target.
    pub(crate) async fn send<A>(
        &self,
        method: Method,
        suffix: &str,
        read: impl Fn(&Response<Bytes>) -> Result<A, AttemptError>,
    ) -> Result<A, Error> {
        let key = self.key.clone().map_err(invalid_key)?;
        let body = self
            .body
            .clone()
            .map_err(|error| Error::invalid(Kind::ValueTooLarge(error)))?;
        let mut request = build_request(self.head(method, &key, suffix)?, body.into_bytes())?;
        let (client, write) = (&self.client, self.client.guard(&mut request).await?);
        let id = match self.id {
            WriteId::None => {
                return write.finish(client.send(Some(&key), Effect::Write, request, read).await);
            }
            WriteId::New => client.new_id(),
            WriteId::Given(id) => id,
        };
        let text = id.to_string().parse().expect("an id is ASCII");
        request.headers_mut().insert(IDEMPOTENCY_KEY, text);
        let result = write.finish(client.send_with_id(id, &key, request, &read, &read).await);
        if matches!(self.id, WriteId::New) {
            client.acknowledge_later(id, key, &result);
            return result.map_err(Error::with_drawn_id);
        }
        result
    }

    /// Returns the head of the request, without its id.
    pub(crate) fn head(
        &self,
        method: Method,
        key: &Key,
        suffix: &str,
    ) -> Result<request::Builder, Error> {
        let mut head = Request::builder().uri(path::of_key(key) + suffix);
        if let Some(time) = self.ttl {
            head = head.header(TTL, parse_ttl(time)?.seconds());
        }
        head = match self.condition {
            None => head,
            Some(Condition::Version(version)) => head.header(IF_MATCH, format!("\"{version}\"")),
            Some(Condition::Absent) => head.header(IF_NONE_MATCH, "*"),
        };
        if method == Method::PUT {
            head = head.header(CONTENT_TYPE, "application/octet-stream");
        }
        if let Some(session) = self.session {
            head = head.header(SESSION_HEADER, session.to_string());
        }
        Ok(head.method(method))
    }
}

impl IntoFuture for Put {
    type Output = Result<Version, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let query = if self.keeps_ttl { "?keep_ttl=true" } else { "" };
        Box::pin(async move {
            self.write
                .send(Method::PUT, query, response::parse_put)
                .await
        })
    }
}

impl IntoFuture for Delete {
    type Output = Result<(), Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let parse = response::parse_delete;
        Box::pin(async move { self.write.send(Method::DELETE, "", parse).await })
    }
}
