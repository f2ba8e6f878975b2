//! The writes that depend on a key's value: additions, appends, maxima and changes of the expiry.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Method, Response, StatusCode};
use trandb_common::{mutation::parse_integer, path};

use crate::{
    Client, Error, InvalidKey, Key, SessionId, TransactionId, Value, ValueTooLarge, Version,
    effect::Effect,
    error::Kind,
    request::parse_ttl,
    response::{self, AttemptError},
    write::{self, Condition, WriteId},
};

type Parser<T> = fn(&Response<Bytes>) -> Result<T, AttemptError>;

/// An update of one key. It is sent when it is awaited, and returns the new value.
///
/// An addition or an append carries an id, so a repeated request does not run again. After each 64 such writes
/// the client [acknowledges](Client::acknowledge_outcomes) their outcomes in the background.
#[derive(Debug, Clone)]
#[must_use = "nothing is sent until it is awaited"]
pub struct KeyUpdate<T> {
    client: Client,
    key: Result<Key, InvalidKey>,
    action: &'static str,
    operand: Result<Value, ValueTooLarge>,
    parse: Parser<T>,
    ttl: Option<Duration>,
    session: Option<SessionId>,
    id: WriteId,
}

/// A change of a key's expiry. It is sent when it is awaited, and returns whether the key has a value.
#[derive(Debug, Clone)]
#[must_use = "nothing is sent until it is awaited"]
pub struct SetTtl {
    client: Client,
    key: Result<Key, InvalidKey>,
    ttl: Option<Duration>,
    condition: Option<Condition>,
    is_idempotent: bool,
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
        self.update(key, "add", amount.to_string(), parse_new_integer)
    }

    /// Sets `key` to `least` unless it has a greater decimal integer, and returns the greater one.
    pub fn set_if_greater(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        least: i64,
    ) -> KeyUpdate<i64> {
        self.update(key, "max", least.to_string(), parse_new_integer)
            .without_id()
    }

    /// Appends `suffix` to the value of `key`, and returns the whole value. The result can be `None` only after
    /// a retry: the server retains at most 64 KiB of a result.
    pub fn append(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        suffix: impl TryInto<Value, Error: Into<ValueTooLarge>>,
    ) -> KeyUpdate<Option<Bytes>> {
        self.update(key, "append", suffix, parse_new_value)
    }

    fn update<T>(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        action: &'static str,
        operand: impl TryInto<Value, Error: Into<ValueTooLarge>>,
        parse: Parser<T>,
    ) -> KeyUpdate<T> {
        KeyUpdate {
            client: self.clone(),
            key: key.try_into().map_err(Into::into),
            action,
            operand: operand.try_into().map_err(Into::into),
            parse,
            ttl: None,
            session: None,
            id: WriteId::New,
        }
    }

    /// Lets `key` expire `time` from now, rounded up to whole seconds. Its value and version stay.
    pub fn set_ttl(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        time: Duration,
    ) -> SetTtl {
        SetTtl {
            ttl: Some(time),
            ..self.persist(key)
        }
    }

    /// Removes the expiry of `key`. Its value and version stay.
    pub fn persist(&self, key: impl TryInto<Key, Error: Into<InvalidKey>>) -> SetTtl {
        SetTtl {
            client: self.clone(),
            key: key.try_into().map_err(Into::into),
            ttl: None,
            condition: None,
            is_idempotent: false,
        }
    }
}

impl<T> KeyUpdate<T> {
    /// Lets the key expire after `time`, rounded up to whole seconds, unless it has an expiry already.
    pub fn ttl(mut self, time: Duration) -> Self {
        self.ttl = Some(time);
        self
    }

    /// Lets the end of a session delete the key, like [`Put::session`](crate::Put::session).
    pub fn session(mut self, session: SessionId) -> Self {
        self.session = Some(session);
        self
    }

    /// Gives the update an id, like [`Put::idempotent`](crate::Put::idempotent). Additions and appends have an id by
    /// default.
    pub fn idempotent(mut self) -> Self {
        if matches!(self.id, WriteId::None) {
            self.id = WriteId::New;
        }
        self
    }

    /// Sends the update without an id, which is faster and leaves no outcome at the server. A lost response then leaves
    /// the outcome unknown, and a proxy's retry applies the update twice.
    pub fn without_id(mut self) -> Self {
        self.id = WriteId::None;
        self
    }

    /// Like [`idempotent`](Self::idempotent), under an id chosen by the caller, such as one of [`Client::new_id`].
    /// The same update can be sent again for five minutes, even from another process, and runs once.
    pub fn idempotent_as(mut self, id: TransactionId) -> Self {
        self.id = WriteId::Given(id);
        self
    }
}

impl SetTtl {
    /// Makes the change safe to retry, like [`Put::idempotent`](crate::Put::idempotent).
    pub fn idempotent(mut self) -> Self {
        self.is_idempotent = true;
        self
    }

    /// Changes the expiry only if the key has this version. Otherwise the error [is a conflict](Error::is_conflict).
    pub fn if_version(mut self, version: Version) -> Self {
        self.condition = Some(Condition::Version(version));
        self
    }
}

impl<T: Send + 'static> IntoFuture for KeyUpdate<T> {
    type Output = Result<T, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.client.warn_if_in_function();
        Box::pin(async move {
            let key = self.key.map_err(invalid_key)?;
            let operand = self
                .operand
                .map_err(|error| Error::not_sent(Kind::ValueTooLarge(error), Effect::Write))?;
            let request = write::request(
                Method::POST,
                format!("{}/{}", path::of_key(&key), self.action),
                None,
                self.ttl.map(parse_ttl).transpose()?,
            );
            let request = write::under_session(request, self.session);
            let body = operand.into_bytes();
            let result = write::send(&self.client, &key, self.id, request, body, self.parse).await;
            if matches!(self.id, WriteId::New) {
                self.client.acknowledge_full_batch();
            }
            result
        })
    }
}

impl IntoFuture for SetTtl {
    type Output = Result<bool, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.client.warn_if_in_function();
        Box::pin(async move {
            let key = self.key.map_err(invalid_key)?;
            let method = self.ttl.map_or(Method::DELETE, |_| Method::POST);
            let request = write::request(
                method,
                format!("{}/ttl", path::of_key(&key)),
                self.condition,
                self.ttl.map(parse_ttl).transpose()?,
            );
            write::send(
                &self.client,
                &key,
                WriteId::new_if(self.is_idempotent),
                request,
                Bytes::new(),
                parse_has_value,
            )
            .await
        })
    }
}

fn invalid_key(error: InvalidKey) -> Error {
    Error::not_sent(Kind::InvalidKey(error), Effect::Write)
}

fn parse_has_value(response: &Response<Bytes>) -> Result<bool, AttemptError> {
    Ok(response.status() == StatusCode::NO_CONTENT
        || response::none_if_key_not_found::<()>(response)?.is_some())
}

fn parse_new_value(response: &Response<Bytes>) -> Result<Option<Bytes>, AttemptError> {
    let value = match response.status() {
        StatusCode::OK => Some(response::whole_body(response)?),
        StatusCode::NO_CONTENT => None,
        _ => return Err(response::to_attempt_error(response)),
    };
    response::parse_version(response).map(|_| value)
}

fn parse_new_integer(response: &Response<Bytes>) -> Result<i64, AttemptError> {
    let integer = parse_new_value(response)?.and_then(|value| parse_integer(&value));
    integer.ok_or_else(|| response::invalid_response(response.status(), "has no integer"))
}
