//! Stale reads: a node answers from its own replica, even without a majority.
//!
//! Tests: `tests/it/stale.rs`.

use std::{pin::Pin, time::Duration};

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use http::{HeaderName, Method, Response};
use trandb_common::{limits::LIST_LIMIT_MAX, path};

use crate::{
    Client, Entry, Error, InvalidKey, Key, KeyCount, KeyInfo, KeyPage, List, ListPage, ListedKey,
    RangeEntry, RangePage, Ttl,
    effect::Effect,
    key_batch::{first_batch, parse_batch},
    list::{VALUES, stream_pages},
    request::{parse_key, parse_keys, read_request},
    response::{self, AttemptError},
};

/// The header with the age of a response: milliseconds, or `unknown`.
const AGE: HeaderName = HeaderName::from_static("trandb-stale");

/// The result of a stale read, with its age.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stale<T> {
    /// The result, as the ordinary read returns it.
    pub value: T,
    /// The time since the replica was last known to be current. It is `None` if the age is unknown, for example
    /// because the node has heard no leader since its start.
    pub age: Option<Duration>,
}

impl<T> Stale<T> {
    fn map<U>(self, convert: impl FnOnce(T) -> U) -> Stale<U> {
        Stale {
            value: convert(self.value),
            age: self.age,
        }
    }
}

/// A read-only view of the database that may lack the latest writes, made by [`Client::stale`].
///
/// A node answers from its own replica, even if the cluster has no majority. Keys of different shards may be of
/// different moments. A later read may return older data, because another node may answer it.
///
/// If a node cannot answer, the client tries the next endpoint. A node that refuses gives the
/// [reason](Error::reason) `too_stale` or `no_replica`.
///
/// ```no_run
/// # use std::time::Duration;
/// # async fn example(client: trandb_client::Client) -> Result<(), trandb_client::Error> {
/// let recent = client.stale().max_age(Duration::from_secs(30));
/// let theme = recent.get_value("config/theme").await?;
/// println!("{:?}, with an age of {:?}", theme.value, theme.age);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "only the reads of this view are stale"]
#[non_exhaustive]
pub struct StaleReader {
    client: Client,
    max_age: Option<Duration>,
}

impl Client {
    /// Returns a view for stale reads of any age. [`StaleReader::max_age`] limits the age. Nothing is sent.
    pub fn stale(&self) -> StaleReader {
        StaleReader {
            client: self.clone(),
            max_age: None,
        }
    }
}

impl StaleReader {
    /// Sets the largest acceptable age, rounded down to whole milliseconds. A node with an older replica makes an
    /// ordinary read if it knows a leader. Otherwise the node refuses the read.
    pub fn max_age(mut self, age: Duration) -> Self {
        self.max_age = Some(age);
        self
    }

    /// Like [`Client::get`]. The absence of a key has an age too.
    pub async fn get(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
    ) -> Result<Stale<Option<Entry>>, Error> {
        Ok(self.get_with_ttl(key).await?.map(|found| Some(found?.0)))
    }

    /// Like [`get`](Self::get), without the version.
    pub async fn get_value(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
    ) -> Result<Stale<Option<Bytes>>, Error> {
        Ok(self.get(key).await?.map(|entry| Some(entry?.value)))
    }

    /// Like [`get`](Self::get), with the time until the key expires, if it does.
    pub async fn get_with_ttl(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
    ) -> Result<Stale<Option<(Entry, Option<Ttl>)>>, Error> {
        let key = parse_key(key)?;
        match self
            .read(&path::of_key(&key), response::parse_get_with_ttl)
            .await
        {
            // A page is JSON, in which a cut shows.
            Err(error) if error.may_be_cut() => {
                let page = Box::pin(self.list(key.as_str()).limit(1).values()).await?;
                Ok(page.map(|page| response::first_entry(page, &key)))
            }
            found => found,
        }
    }

    /// Like [`Client::get_many`], for any number of keys, but not at one moment. A long list takes several requests.
    /// The result has the largest of their ages.
    pub async fn get_many<K: TryInto<Key, Error: Into<InvalidKey>>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Stale<Vec<Option<Entry>>>, Error> {
        let keys = parse_keys(keys)?;
        let mut all = Stale {
            value: Vec::with_capacity(keys.len()),
            age: Some(Duration::ZERO),
        };
        while all.value.len() < keys.len() {
            let (target, batch) = first_batch(self.stale_target(VALUES), &keys[all.value.len()..]);
            let part = self
                .send(&target, |response| parse_batch(response, batch))
                .await?;
            all.value.extend(part.value);
            all.age = all.age.zip(part.age).map(|(a, b)| a.max(b));
        }
        Ok(all)
    }

    /// Like [`Client::list`], for keys, counts and pages of values.
    pub fn list(&self, prefix: impl Into<String>) -> StaleList {
        StaleList {
            reader: self.clone(),
            list: self.client.list(prefix),
        }
    }

    /// Counts the keys of a [listing](Self::list).
    pub async fn count(&self, prefix: impl Into<String>) -> Result<Stale<KeyCount>, Error> {
        self.list(prefix).count().await
    }

    /// Adds the parameters of a stale read to the target of an ordinary read.
    fn stale_target(&self, target: &str) -> String {
        let separator = if target.contains('?') { '&' } else { '?' };
        let max_age = self.max_age.map_or_else(String::new, |age| {
            format!("&max_age_ms={}", age.as_millis().min(u64::MAX.into()))
        });
        format!("{target}{separator}stale=true{max_age}")
    }

    /// Makes the stale form of the ordinary read `target`.
    async fn read<T>(
        &self,
        target: &str,
        parse: impl Fn(&Response<Bytes>) -> Result<T, AttemptError>,
    ) -> Result<Stale<T>, Error> {
        self.send(&self.stale_target(target), parse).await
    }

    async fn send<T>(
        &self,
        stale_target: &str,
        parse: impl Fn(&Response<Bytes>) -> Result<T, AttemptError>,
    ) -> Result<Stale<T>, Error> {
        let request = read_request(Method::GET, stale_target)?;
        let read = |response: &Response<Bytes>| {
            Ok(Stale {
                value: parse(response)?,
                age: response::parse_header(response.headers(), AGE).map(Duration::from_millis),
            })
        };
        let mut call = self.client.call(Effect::Read, &request);
        call.endpoints = &self.client.sender.stale_endpoints;
        call.send(read).await
    }
}

/// A request for a stale listing, made by [`StaleReader::list`]. Awaiting it returns one page.
///
/// Each item of a stream has the age of its page.
#[derive(Debug, Clone)]
#[must_use = "nothing is sent until it is awaited or streamed"]
#[non_exhaustive]
pub struct StaleList {
    reader: StaleReader,
    list: List,
}

impl StaleList {
    /// Like [`List::after`].
    pub fn after(mut self, key: impl TryInto<Key, Error: Into<InvalidKey>>) -> Self {
        self.list = self.list.after(key);
        self
    }

    /// Like [`List::start`].
    pub fn start(mut self, key: impl TryInto<Key, Error: Into<InvalidKey>>) -> Self {
        self.list = self.list.start(key);
        self
    }

    /// Like [`List::end`].
    pub fn end(mut self, key: impl TryInto<Key, Error: Into<InvalidKey>>) -> Self {
        self.list = self.list.end(key);
        self
    }

    /// Like [`List::reverse`].
    pub fn reverse(mut self) -> Self {
        self.list = self.list.reverse();
        self
    }

    /// Like [`List::limit`].
    pub fn limit(mut self, keys: usize) -> Self {
        self.list = self.list.limit(keys);
        self
    }

    /// Like [`List::page`].
    pub async fn page(&self) -> Result<Stale<KeyPage>, Error> {
        let target = self.list.target(path::KEYS, false)?;
        self.reader
            .read(&target, |response| self.list.parse_keys(response))
            .await
    }

    /// Like [`List::folder_page`].
    pub async fn folder_page(&self, delimiters: &[&str]) -> Result<Stale<KeyPage>, Error> {
        let target = self.list.folder_target(delimiters)?;
        self.reader
            .read(&target, |response| self.list.parse_keys(response))
            .await
    }

    /// Like [`List::values`], but keys of different shards may be of different moments.
    pub async fn values(&self) -> Result<Stale<RangePage>, Error> {
        let target = self.list.target(VALUES, false)?;
        self.reader
            .read(&target, |response| self.list.parse_values(response))
            .await
    }

    /// Like [`List::count`].
    pub async fn count(&self) -> Result<Stale<KeyCount>, Error> {
        self.reader
            .read(&self.list.count_target()?, response::parse_json)
            .await
    }

    /// Like [`List::stream`].
    pub fn stream(self) -> impl Stream<Item = Result<Stale<ListedKey>, Error>> + Send + Unpin {
        self.stream_with_ttl()
            .map_ok(|key| key.map(ListedKey::from))
    }

    /// Like [`List::stream_with_ttl`].
    pub fn stream_with_ttl(
        mut self,
    ) -> impl Stream<Item = Result<Stale<KeyInfo>, Error>> + Send + Unpin {
        self.list.limit.get_or_insert(LIST_LIMIT_MAX);
        stream_pages(self, |list| async move {
            let Stale { value: page, age } = list.page().await?;
            let rest = page.next.map(|next| list.after(next));
            Ok((with_age(page.keys, age), rest))
        })
    }

    /// Like [`List::stream_values`].
    pub fn stream_values(
        self,
    ) -> impl Stream<Item = Result<Stale<RangeEntry>, Error>> + Send + Unpin {
        stream_pages(self, |list| async move {
            let Stale { value: page, age } = list.values().await?;
            let rest = page.next.map(|next| list.after(next));
            Ok((with_age(page.values, age), rest))
        })
    }
}

fn with_age<T>(rows: Vec<T>, age: Option<Duration>) -> Vec<Stale<T>> {
    rows.into_iter().map(|value| Stale { value, age }).collect()
}

impl IntoFuture for StaleList {
    type Output = Result<Stale<ListPage>, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { Ok(self.page().await?.map(ListPage::from)) })
    }
}
