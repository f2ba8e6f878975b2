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

/// A deletion gives up after this many times the pages that its range had at first, plus some spare steps.
const DELETION_PASSES_MAX: u64 = 4;
const DELETION_STEPS_MIN: u64 = 50;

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

    /// Deletes the keys of `range`, and returns their number. The call succeeds only if the whole range was empty at
    /// some moment. It fails if writers add keys faster than it deletes them.
    ///
    /// Up to 10,000 keys go at one moment. Of a larger range each 1,000 keys are one transaction. An error then
    /// concerns only its transaction, and another call deletes the rest. An empty prefix without bounds is refused.
    pub async fn delete_range(&self, range: KeyRange) -> Result<u64, Error> {
        if range == KeyRange::default() {
            let what = "nothing was sent: an empty prefix selects all keys, which `list(\"\").delete_all()` deletes";
            return Err(Error::configuration(what, None));
        }
        let mut deleted = 0;
        self.list_covering(&range)
            .delete_until_empty(&range, &mut deleted)
            .await?;
        Ok(deleted)
    }

    /// Deletes the first page of `range`, which `list` covers. The last step deletes the whole range at one moment, so
    /// it misses no renamed key. Returns the number of deleted keys, and whether the range was then empty.
    async fn delete_step(&self, range: &KeyRange, list: &List) -> Result<(u64, bool), Error> {
        let mut page = list.page().await?;
        page.keys.retain(|row| range.contains(&row.key));
        let last = page.next.filter(|next| range.contains(next));
        let part = last
            .as_ref()
            .map_or_else(|| range.clone(), |last| range.up_to(last, false));
        let deleted = self.delete_at_once(part, page.keys.len() as u64).await?;
        Ok((deleted.unwrap_or(0), deleted.is_some() && last.is_none()))
    }

    /// Returns the number of deleted keys, or `None` if the range is too large for a transaction. The number is
    /// `expected_count` if the response to a repeat lacks it.
    async fn delete_at_once(
        &self,
        range: KeyRange,
        expected_count: u64,
    ) -> Result<Option<u64>, Error> {
        let tx = Transaction::internal(self);
        tx.delete_range(range)?;
        match tx.commit().await {
            Ok(committed) => Ok(Some(
                *committed.deleted().first().unwrap_or(&expected_count),
            )),
            Err(error) if error.code() == Some(ErrorCode::TransactionTooLarge.as_str()) => Ok(None),
            Err(error) => Err(error),
        }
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

impl List {
    /// Deletes all selected keys like [`Client::delete_range`], and returns their number. An empty prefix selects all
    /// keys.
    pub async fn delete_all(self) -> Result<u64, Error> {
        let mut deleted = 0;
        self.delete_all_counting(&mut deleted).await?;
        Ok(deleted)
    }

    /// Like [`delete_all`](Self::delete_all). It adds to `deleted` after each step, so the number outlasts an error.
    pub async fn delete_all_counting(self, deleted: &mut u64) -> Result<(), Error> {
        let range = self.range_to_delete()?;
        self.delete_until_empty(&range, deleted).await
    }

    /// Deletes `range`, which this listing covers. Each step begins at the start of the range.
    async fn delete_until_empty(
        mut self,
        range: &KeyRange,
        deleted: &mut u64,
    ) -> Result<(), Error> {
        let page_size = *self.limit.get_or_insert(LIST_LIMIT_MAX) as u64;
        let list = self.consistent(false);
        let count = list.count().await?.count;
        if list.deletes_with_ids
            && count <= RANGE_KEYS_MAX as u64
            && let Some(count) = list.client.delete_at_once(range.clone(), count).await?
        {
            *deleted += count;
            return Ok(());
        }
        for _ in 0..DELETION_PASSES_MAX * (count / page_size.max(1)) + DELETION_STEPS_MIN {
            let (count, was_empty) = if list.deletes_with_ids {
                list.client.delete_step(range, &list).await?
            } else {
                let page = list.delete_page().await?;
                (page.deleted, page.remaining == 0)
            };
            *deleted += count;
            if was_empty {
                return Ok(());
            }
        }
        let what = "the range is not empty yet, because other clients keep writing keys into it: stop them, and \
                    delete again";
        Err(Error::configuration(what, None))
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
