//! Writes of many keys by one call.

use std::time::Duration;

use futures_util::future::BoxFuture;
use trandb_common::{
    ErrorCode,
    limits::{LIST_LIMIT_MAX, RANGE_KEYS_MAX},
};

use crate::{
    Client, Committed, Error, InvalidKey, Key, KeyRange, List, Mutation, SessionId, Transaction,
    Value, ValueTooLarge,
    request::{parse_key, parse_ttl, parse_value},
};

/// A write of many keys, made by [`Client::put_many`] and sent when it is awaited.
#[derive(Debug)]
#[must_use = "nothing is sent until it is awaited"]
pub struct PutMany {
    client: Client,
    values: Result<Vec<(Key, Value)>, Error>,
    ttl: Option<Duration>,
    keeps_ttl: bool,
    session: Option<SessionId>,
}

impl Client {
    /// Writes up to 1,024 keys with up to 16 MiB in one transaction. Of two values for a key the later one stays.
    /// Without keys it sends nothing.
    pub fn put_many<K, V>(&self, values: impl IntoIterator<Item = (K, V)>) -> PutMany
    where
        K: TryInto<Key, Error: Into<InvalidKey>>,
        V: TryInto<Value, Error: Into<ValueTooLarge>>,
    {
        let parse = |(key, value)| Ok((parse_key(key)?, parse_value(value)?));
        PutMany {
            client: self.clone(),
            values: values.into_iter().map(parse).collect(),
            ttl: None,
            keeps_ttl: false,
            session: None,
        }
    }

    /// Deletes the keys of `range`, and returns their number. Each request that deletes carries an id.
    ///
    /// Up to 10,000 keys go at one moment. Of a larger range each 1,000 keys are one transaction. An error then
    /// concerns only its transaction, and another call deletes the rest. An empty prefix without bounds is refused.
    pub async fn delete_range(&self, mut range: KeyRange) -> Result<u64, Error> {
        if range == KeyRange::default() {
            let what = "nothing was sent: an empty prefix selects all keys, which `list(\"\").delete_all()` deletes";
            return Err(Error::configuration(what, None));
        }
        let count = self.list_covering(&range).count().await?.count;
        if count <= RANGE_KEYS_MAX as u64 {
            match self.delete_at_once(range.clone(), count).await {
                Err(error) if error.code() == Some(ErrorCode::TransactionTooLarge.as_str()) => {}
                deleted => return deleted,
            }
        }
        let mut deleted = 0;
        loop {
            let mut page = self.list_covering(&range).limit(LIST_LIMIT_MAX).await?;
            page.keys.retain(|row| range.contains(&row.key));
            if let Some(last) = page.keys.last() {
                let part = range.up_to(&last.key, false);
                deleted += self.delete_at_once(part, page.keys.len() as u64).await?;
            }
            match page.next {
                Some(next) if range.contains(&next) => range = range.following(next, false),
                _ => return Ok(deleted),
            }
        }
    }

    /// Returns `expected_count` if the response to a repeat lacks the number.
    async fn delete_at_once(&self, range: KeyRange, expected_count: u64) -> Result<u64, Error> {
        let tx = Transaction::internal(self);
        tx.delete_range(range)?;
        let committed = tx.commit().await?;
        Ok(*committed.deleted().first().unwrap_or(&expected_count))
    }

    /// Lists `range`. A listing has no inclusive upper bound, so it goes beyond a `last` of the greatest length.
    fn list_covering(&self, range: &KeyRange) -> List {
        let after_last = range
            .last
            .as_ref()
            .and_then(|last| Key::new(&format!("{last}\0")).ok());
        let end = range.end.iter().chain(&after_last).min();
        let list = end.into_iter().fold(self.list(&range.prefix), List::end);
        let list = range.start.iter().fold(list, List::start);
        range.after.iter().fold(list, List::after)
    }
}

impl PutMany {
    /// Like [`Put::ttl`](crate::Put::ttl), for each key.
    pub fn ttl(mut self, time: Duration) -> Self {
        self.ttl = Some(time);
        self
    }

    /// Like [`Put::keep_ttl`](crate::Put::keep_ttl), for each key.
    pub fn keep_ttl(mut self) -> Self {
        self.keeps_ttl = true;
        self
    }

    /// Like [`Put::session`](crate::Put::session), for each key.
    pub fn session(mut self, session: SessionId) -> Self {
        self.session = Some(session);
        self
    }
}

impl IntoFuture for PutMany {
    type Output = Result<Committed, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let tx = Transaction::internal(&self.client);
            let ttl = self.ttl.map(parse_ttl).transpose()?;
            let put = if self.keeps_ttl {
                Mutation::put_keeping_ttl
            } else {
                Mutation::put
            };
            for (key, value) in self.values? {
                tx.buffer_under(put(key, value, ttl), self.session)?;
            }
            tx.commit().await
        })
    }
}
