//! The writes that depend on a key's value: additions, appends, maxima and changes of the expiry.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Method, Response, StatusCode};
use trandb_common::mutation::parse_integer;

use crate::{
    Client, Error, InvalidKey, Key, SessionId, TransactionId, Value, ValueTooLarge, Version,
    effect::Effect,
    error::MAY_BE_CUT,
    request::invalid_key,
    response::{self, AttemptError},
    write::{Condition, KeyWrite, WriteId},
};

/// Turns the new value, if it is known, into the result of an update.
type Decoder<T> = fn(Option<Bytes>) -> Option<T>;

/// An update of one key. It is sent when it is awaited, and returns the new value.
#[derive(Debug, Clone)]
#[must_use = "nothing is sent until it is awaited"]
pub struct KeyUpdate<T> {
    write: KeyWrite,
    /// The path after the key.
    action: &'static str,
    decode: Decoder<T>,
}

/// A change of a key's expiry. It is sent when it is awaited, and returns whether the key has a value.
#[derive(Debug, Clone)]
#[must_use = "nothing is sent until it is awaited"]
pub struct SetTtl {
    write: KeyWrite,
}

impl Client {
    /// Adds `amount` to the decimal integer under `key`, and returns the sum. A key without a value counts as 0.
    /// Concurrent additions do not conflict. The error [codes](Error::code) are `not_an_integer` and
    /// `integer_overflow`.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn example(client: trandb_client::Client) -> Result<(), trandb_client::Error> {
    /// // At most 100 requests per minute.
    /// let requests = client.add("rate/ada", 1).ttl(Duration::from_mins(1)).await?;
    /// let is_allowed = requests <= 100;
    /// # Ok(())
    /// # }
    /// ```
    pub fn add(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        amount: i64,
    ) -> KeyUpdate<i64> {
        self.update(key, "/add", amount.to_string(), decode_integer)
    }

    /// Sets `key` to `least` unless it has a greater decimal integer, and returns the greater one.
    pub fn set_if_greater(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        least: i64,
    ) -> KeyUpdate<i64> {
        self.update(key, "/max", least.to_string(), decode_integer)
    }

    /// Appends `suffix` to the value of `key`, and returns the whole value. The result can be `None` only after
    /// a retry: the server retains at most 64 KiB of a result.
    pub fn append(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        suffix: impl TryInto<Value, Error: Into<ValueTooLarge>>,
    ) -> KeyUpdate<Option<Bytes>> {
        self.update(key, "/append", suffix, Some)
    }

    fn update<T>(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        action: &'static str,
        operand: impl TryInto<Value, Error: Into<ValueTooLarge>>,
        decode: Decoder<T>,
    ) -> KeyUpdate<T> {
        let mut write = KeyWrite::new(self, key);
        write.body = operand.try_into().map_err(Into::into);
        KeyUpdate {
            write,
            action,
            decode,
        }
    }

    /// Lets `key` expire `time` from now, rounded up to whole seconds. Its value and version stay.
    pub fn set_ttl(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        time: Duration,
    ) -> SetTtl {
        let mut write = KeyWrite::new(self, key);
        write.ttl = Some(time);
        SetTtl { write }
    }

    /// Removes the expiry of `key`. Its value and version stay.
    pub fn persist(&self, key: impl TryInto<Key, Error: Into<InvalidKey>>) -> SetTtl {
        SetTtl {
            write: KeyWrite::new(self, key),
        }
    }
}

impl<T> KeyUpdate<T> {
    /// Lets the key expire after `time`, rounded up to whole seconds, unless it has an expiry already.
    pub fn ttl(mut self, time: Duration) -> Self {
        self.write.ttl = Some(time);
        self
    }

    /// Lets the end of a session delete the key, like [`Put::session`](crate::Put::session).
    pub fn session(mut self, session: SessionId) -> Self {
        self.write.session = Some(session);
        self
    }

    /// Like [`Put::idempotent`](crate::Put::idempotent).
    pub fn idempotent(mut self) -> Self {
        if matches!(self.write.id, WriteId::None) {
            self.write.id = WriteId::New;
        }
        self
    }

    /// Like [`Put::without_id`](crate::Put::without_id).
    pub fn without_id(mut self) -> Self {
        self.write.id = WriteId::None;
        self
    }

    /// Like [`idempotent`](Self::idempotent), under an id chosen by the caller, such as one of [`Client::new_id`].
    /// The same update can be sent again for five minutes, even from another process, and runs once.
    pub fn idempotent_as(mut self, id: TransactionId) -> Self {
        self.write.id = WriteId::Given(id);
        self
    }
}

impl SetTtl {
    /// Like [`Put::without_id`](crate::Put::without_id).
    pub fn without_id(mut self) -> Self {
        self.write.id = WriteId::None;
        self
    }

    /// Like [`Put::idempotent`](crate::Put::idempotent).
    pub fn idempotent(mut self) -> Self {
        self.write.id = WriteId::New;
        self
    }

    /// Changes the expiry only if the key has this version. Otherwise the error [is a conflict](Error::is_conflict).
    pub fn if_version(mut self, version: Version) -> Self {
        self.write.condition = Some(Condition::Version(version));
        self
    }
}

impl<T: Send + 'static> IntoFuture for KeyUpdate<T> {
    type Output = Result<T, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let read = |response: &Response<Bytes>| parse_updated(response, self.decode);
            let version = match self.write.send(Method::POST, self.action, read).await? {
                Updated::Whole(result) => return Ok(result),
                Updated::MayBeCut(version) => version,
            };
            Box::pin(read_result(self.write, version, self.decode)).await
        })
    }
}

impl IntoFuture for SetTtl {
    type Output = Result<bool, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let method = self.write.ttl.map_or(Method::DELETE, |_| Method::POST);
        Box::pin(async move { self.write.send(method, "/ttl", parse_has_value).await })
    }
}

pub(crate) fn parse_has_value(response: &Response<Bytes>) -> Result<bool, AttemptError> {
    Ok(response.status() == StatusCode::NO_CONTENT
        || response::none_if_key_not_found::<()>(response)?.is_some())
}

/// The result of a committed update.
enum Updated<T> {
    Whole(T),
    /// A proxy has hidden the end of the value with this version.
    MayBeCut(Version),
}

fn parse_updated<T>(
    response: &Response<Bytes>,
    decode: Decoder<T>,
) -> Result<Updated<T>, AttemptError> {
    let value = match response.status() {
        StatusCode::OK => Some(response.body().clone()),
        StatusCode::NO_CONTENT => None,
        _ => return Err(response::to_attempt_error(response)),
    };
    let version = response::parse_version(response)?;
    if response::may_be_cut(response) {
        return Ok(Updated::MayBeCut(version));
    }
    let result = decode(value).map(Updated::Whole);
    result.ok_or_else(|| response::invalid_response(response.status(), "has no integer"))
}

/// Reads the result of a committed update, if the key still has `version`. The read's own error would deny the commit.
async fn read_result<T>(write: KeyWrite, version: Version, decode: Decoder<T>) -> Result<T, Error> {
    let key = write.key.map_err(invalid_key)?;
    let entry = write.client.get(key).await.ok().flatten();
    let value = entry.filter(|entry| entry.version == version);
    decode(value.map(|entry| entry.value)).ok_or_else(|| {
        let failure = response::invalid_response(StatusCode::OK, MAY_BE_CUT);
        Error::new(failure.kind, Effect::Write, 1)
    })
}

fn decode_integer(value: Option<Bytes>) -> Option<i64> {
    parse_integer(&value?)
}
