//! The keys of a prefix or a range: listed, read, counted or deleted.

use std::{
    pin::Pin,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use http::{Method, Response, StatusCode};
use trandb_common::{
    SnapshotId,
    limits::{KEY_BYTES_MAX, LIST_DELIMITERS_MAX, LIST_LIMIT_MAX, RANGE_KEYS_MAX},
    path,
};

use crate::{
    Client, DeletedKeys, Error, InvalidKey, Key, KeyCount, KeyInfo, KeyPage, KeyRange, ListPage,
    ListedKey, RangeEntry, RangePage,
    effect::Effect,
    error::Kind,
    held_snapshot::{HOLD_TIME, HeldSnapshot},
    request::{Unhedged, build_request, invalid_key, read_request},
    response::{self, AttemptError},
};

pub(crate) const VALUES: &str = "/values";
const COUNT: &str = "/count";

/// A request for a listing, made by [`Client::list`].
///
/// A page, a count and a whole stream each show one moment, unless [`consistent`](Self::consistent) is off. A write
/// that depends on all keys of a range needs [`Transaction::get_range`](crate::Transaction::get_range).
#[derive(Debug, Clone)]
#[must_use = "nothing is sent until it is awaited or streamed"]
#[expect(
    clippy::struct_excessive_bools,
    reason = "they are independent options"
)]
pub struct List {
    pub(crate) client: Client,
    prefix: String,
    after: Option<Result<Key, InvalidKey>>,
    pub(crate) limit: Option<usize>,
    start: Option<Result<Key, InvalidKey>>,
    end: Option<Result<Key, InvalidKey>>,
    reverse: bool,
    consistent: bool,
    session_ttl: bool,
    snapshot: Option<SnapshotId>,
    /// The snapshot of [`hold`](Self::hold), once a page has opened it. Clones share it.
    held: Option<Arc<OnceLock<HeldSnapshot>>>,
    pub(crate) deletes_with_ids: bool,
}

impl Client {
    /// Lists the keys that start with `prefix`, in byte order. An empty prefix lists all keys.
    /// Awaiting the result returns one page; [`stream`](List::stream) returns all keys.
    /// [`values`](List::values) and [`stream_values`](List::stream_values) return them with their values.
    ///
    /// ```
    /// # use trandb_client::Client;
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/memory.rs"));
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let client = Client::builder().transport(memory::Memory::default()).build()?;
    /// for name in ["user/2", "user/1", "team/1"] {
    ///     client.put(name, "").await?;
    /// }
    /// let page = client.list("user/").await?;
    /// assert_eq!(page.keys[0].key.as_str(), "user/1");
    /// assert_eq!(page.keys.len(), 2);
    /// # Ok(())
    /// # }
    /// ```
    pub fn list(&self, prefix: impl Into<String>) -> List {
        List {
            client: self.clone(),
            prefix: prefix.into(),
            after: None,
            limit: None,
            start: None,
            end: None,
            reverse: false,
            consistent: true,
            session_ttl: false,
            snapshot: None,
            held: None,
            deletes_with_ids: true,
        }
    }
}

impl List {
    pub(crate) fn in_snapshot(mut self, snapshot: SnapshotId) -> Self {
        (self.client, self.snapshot) = (self.client.allowed_in_function(), Some(snapshot));
        self
    }

    /// Starts after this key, which need not have a value. Usually the [`ListPage::next`] of the
    /// previous page.
    pub fn after(mut self, key: impl TryInto<Key, Error: Into<InvalidKey>>) -> Self {
        self.after = Some(key.try_into().map_err(Into::into));
        self
    }

    /// Selects only this key and greater ones.
    pub fn start(mut self, key: impl TryInto<Key, Error: Into<InvalidKey>>) -> Self {
        self.start = Some(key.try_into().map_err(Into::into));
        self
    }

    /// Selects only keys less than this one.
    pub fn end(mut self, key: impl TryInto<Key, Error: Into<InvalidKey>>) -> Self {
        self.end = Some(key.try_into().map_err(Into::into));
        self
    }

    /// Begins the listing with the greatest key.
    pub fn reverse(mut self) -> Self {
        self.reverse = true;
        self
    }

    /// With `false`, the result may mix several moments, and no snapshot is opened. That suits a long scan of a busy
    /// database. A key that exists the whole time still appears exactly once.
    pub fn consistent(mut self, is_consistent: bool) -> Self {
        self.consistent = is_consistent;
        self
    }

    /// Makes the pages of this listing and of its clones show the moment of the first page, as a
    /// [`stream`](Self::stream) does. Their snapshot ends when all clones are dropped.
    pub fn hold(mut self) -> Self {
        self.held = Some(Arc::default());
        self
    }

    /// Makes [`delete_all`](Self::delete_all) delete [page by page](Self::delete_page), without ids.
    pub fn without_id(mut self) -> Self {
        self.deletes_with_ids = false;
        self
    }

    /// Gives each listed key of a session at most the session's time to live, as a snapshot does. A copy of the key
    /// needs that time to live.
    ///
    /// The option applies only to listings without values.
    pub fn session_ttl(mut self) -> Self {
        self.session_ttl = true;
        self
    }

    /// Limits the number of keys in a page, from 1 to 1,000. The default is 100. A stream uses it
    /// as the page size and still returns all keys. A page of [`values`](Self::values) has up to
    /// 10,000 keys, and 1,000 by default.
    pub fn limit(mut self, keys: usize) -> Self {
        self.limit = Some(keys);
        self
    }

    /// Returns all keys of the listing. Pages are fetched on demand and held one at a time, with
    /// 1,000 keys each unless [`limit`](Self::limit) is set. The stream ends after its first error.
    ///
    /// All keys are of one moment. For more than one page the server opens a snapshot. The client renews it until the
    /// stream ends or is dropped. If the server cannot keep it, the error [is a lost moment](Error::is_moment_lost).
    ///
    /// ```
    /// # use trandb_client::Client;
    /// use futures_util::TryStreamExt;
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/memory.rs"));
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let client = Client::builder().transport(memory::Memory::default()).build()?;
    /// # client.put("user/1", "Ada").await?;
    /// let mut keys = client.list("user/").stream();
    /// while let Some(row) = keys.try_next().await? {
    ///     println!("{} has {} bytes", row.key, row.size);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn stream(self) -> impl Stream<Item = Result<ListedKey, Error>> + Send + Unpin {
        self.stream_with_ttl().map_ok(ListedKey::from)
    }

    /// Like [`stream`](Self::stream), with the time to live of each key.
    pub fn stream_with_ttl(mut self) -> impl Stream<Item = Result<KeyInfo, Error>> + Send + Unpin {
        self.limit.get_or_insert(LIST_LIMIT_MAX);
        stream_pages(self.hold(), |list| async move {
            let page = list.page().await?;
            Ok((page.keys, list.rest(page.next).await))
        })
    }

    /// Returns one page, with the time to live of each key.
    pub async fn page(&self) -> Result<KeyPage, Error> {
        self.fetch_page(&self.target(path::KEYS, false)?).await
    }

    /// Like [`page`](Self::page), but keys with a delimiter after the prefix are grouped into
    /// [`folders`](KeyPage::folders), as in S3. There are one to eight delimiters. A folder counts as one key, and costs
    /// as much. [`after`](Self::after) skips the whole folder of its key. An older server refuses the request.
    pub async fn folder_page(&self, delimiters: &[&str]) -> Result<KeyPage, Error> {
        self.fetch_page(&self.folder_target(delimiters)?).await
    }

    pub(crate) fn folder_target(&self, delimiters: &[&str]) -> Result<String, Error> {
        if !(1..=LIST_DELIMITERS_MAX).contains(&delimiters.len()) || delimiters.contains(&"") {
            let what = "a listing takes one to eight delimiters that are not empty";
            return Err(Error::configuration(what, None));
        }
        let mut target = self.target(path::KEYS, false)?;
        for delimiter in delimiters {
            let separator = if target.contains('?') { '&' } else { '?' };
            target = format!("{target}{separator}delimiter={}", path::encode(delimiter));
        }
        Ok(target)
    }

    async fn fetch_page(&self, target: &str) -> Result<KeyPage, Error> {
        let page = self
            .read(target, |response| self.parse_keys(response))
            .await?;
        self.keep_open(page.snapshot);
        Ok(page)
    }

    async fn read<A>(
        &self,
        target: &str,
        parse: impl Fn(&Response<Bytes>) -> Result<A, AttemptError>,
    ) -> Result<A, Error> {
        self.client.refuse_in_function()?;
        let (key, mut request) = (
            Key::new(&self.prefix).ok(),
            read_request(Method::GET, target)?,
        );
        if self.held.is_some()
            && self.consistent
            && self.snapshot.or(self.held_snapshot()).is_none()
        {
            // A second copy would open a second snapshot.
            request.extensions_mut().insert(Unhedged);
        }
        let result = self
            .client
            .send(key.as_ref(), Effect::Read, request, parse)
            .await;
        match self.held_snapshot() {
            Some(_) => result.map_err(Error::of_held_listing),
            None => result,
        }
    }

    fn held_snapshot(&self) -> Option<SnapshotId> {
        Some(self.held.as_ref()?.get()?.id())
    }

    /// Renews the snapshot that a page has opened.
    fn keep_open(&self, opened: Option<SnapshotId>) {
        if let (Some(held), Some(id), None) = (&self.held, opened, self.snapshot) {
            held.get_or_init(|| HeldSnapshot::new(&self.client, id));
        }
    }

    /// Returns the listing of the keys after `next`. After the last page it closes the listing's snapshot instead.
    async fn rest(self, next: Option<Key>) -> Option<Self> {
        if let Some(next) = next {
            return Some(self.after(next));
        }
        Arc::into_inner(self.held?)?.into_inner()?.close().await;
        None
    }

    /// Returns one page of keys with their values, at one moment. A page may be shorter than the limit: only
    /// [`RangePage::next`] says whether it is the last.
    pub async fn values(&self) -> Result<RangePage, Error> {
        let target = self.target(VALUES, false)?;
        let page = self
            .read(&target, |response| self.parse_values(response))
            .await?;
        self.keep_open(page.snapshot);
        Ok(page)
    }

    /// Like [`stream`](Self::stream), with the value of each key.
    ///
    /// ```no_run
    /// use futures_util::TryStreamExt;
    /// # async fn print(client: trandb_client::Client) -> Result<(), trandb_client::Error> {
    /// let mut users = client.list("user/").stream_values();
    /// while let Some(user) = users.try_next().await? {
    ///     println!("{} is {:?}", user.key, user.value());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn stream_values(self) -> impl Stream<Item = Result<RangeEntry, Error>> + Send + Unpin {
        stream_pages(self.hold(), |list| async move {
            let page = list.values().await?;
            Ok((page.values, list.rest(page.next).await))
        })
    }

    /// Counts the selected keys, whatever the limit.
    pub async fn count(&self) -> Result<KeyCount, Error> {
        self.read(&self.count_target()?, response::parse_json).await
    }

    /// Deletes the first page of the selected keys in one transaction: 1,000 keys, unless a limit is set. An empty
    /// prefix selects all keys.
    ///
    /// The request has no id, so a proxy's retry deletes a second page. [`delete_all`](Self::delete_all) is safe from
    /// that.
    pub async fn delete_page(&self) -> Result<DeletedKeys, Error> {
        self.range_to_delete()?;
        let plain = Self {
            consistent: true,
            held: None,
            ..self.clone()
        };
        let request = http::Request::delete(plain.target(path::KEYS, true)?);
        let mut request = build_request(request, Bytes::new())?;
        let (key, write) = (
            Key::new(&self.prefix).ok(),
            self.client.guard(&mut request).await?,
        );
        let sent = self
            .client
            .send(key.as_ref(), Effect::Write, request, response::parse_json);
        write.finish(sent.await)
    }

    pub(crate) fn range_to_delete(&self) -> Result<KeyRange, Error> {
        if self.snapshot.is_some() {
            let what = "a snapshot is read-only: delete by a listing of the client";
            return Err(Error::configuration(what, None));
        }
        if self.reverse {
            let what = "nothing was sent: a deletion has no reverse order";
            return Err(Error::configuration(what, None));
        }
        let bound = |bound: &Option<_>| bound.clone().transpose().map_err(invalid_key);
        let mut range = KeyRange::prefix(&self.prefix);
        (range.start, range.after, range.end) =
            (bound(&self.start)?, bound(&self.after)?, bound(&self.end)?);
        if range == KeyRange::default() {
            // The least key: the server refuses a deletion without any bound.
            range.start = Key::new("\0").ok();
        }
        Ok(range)
    }

    pub(crate) fn parse_keys(&self, response: &Response<Bytes>) -> Result<KeyPage, AttemptError> {
        let page: KeyPage = response::parse_json(response)?;
        self.check_next(page.next.as_ref()).map(|()| page)
    }

    pub(crate) fn parse_values(
        &self,
        response: &Response<Bytes>,
    ) -> Result<RangePage, AttemptError> {
        let page: RangePage = response::parse_json(response)?;
        self.check_next(page.next.as_ref()).map(|()| page)
    }

    /// The pages of a listing must lead to its end.
    fn check_next(&self, next: Option<&Key>) -> Result<(), AttemptError> {
        let (Some(next), Some(Ok(after))) = (next, &self.after) else {
            return Ok(());
        };
        if next == after || (next < after) != self.reverse {
            let what = "has a next page that precedes it";
            return Err(response::invalid_response(StatusCode::OK, what));
        }
        Ok(())
    }

    pub(crate) fn count_target(&self) -> Result<String, Error> {
        let unlimited = Self {
            limit: None,
            ..self.clone()
        };
        unlimited.target(COUNT, false)
    }

    /// Builds the path and query. `all` confirms the deletion of all keys.
    pub(crate) fn target(&self, path: &str, all: bool) -> Result<String, Error> {
        let mut query = Vec::new();
        let has_values = path == VALUES;
        match self.prefix.len() {
            // `GET /values` needs a parameter that names a range.
            0 if !has_values => {}
            0..=KEY_BYTES_MAX => query.push(format!("prefix={}", path::encode(&self.prefix))),
            actual => return Err(invalid_key(InvalidKey::TooLong { actual })),
        }
        for (name, bound) in [
            ("start", &self.start),
            ("end", &self.end),
            ("after", &self.after),
        ] {
            let key = bound.clone().transpose().map_err(invalid_key)?;
            query.extend(key.map(|key| format!("{name}={}", path::encode(key.as_str()))));
        }
        let most = if has_values {
            RANGE_KEYS_MAX
        } else {
            LIST_LIMIT_MAX
        };
        match self.limit {
            None => {}
            Some(keys) if (1..=most).contains(&keys) => query.push(format!("limit={keys}")),
            Some(actual) => return Err(Error::invalid(Kind::InvalidLimit { actual, most })),
        }
        for (name, is_set) in [
            ("reverse", self.reverse),
            ("session_ttl", self.session_ttl),
            ("all", all),
        ] {
            query.extend(is_set.then(|| format!("{name}=true")));
        }
        query.extend(match self.snapshot.or(self.held_snapshot()) {
            Some(id) => Some(format!("snapshot={id}")),
            // A page of values is always of one moment.
            None if !self.consistent => (!has_values).then(|| "consistent=false".to_owned()),
            None if self.held.is_some() && path != COUNT => {
                Some(format!("hold={}", HOLD_TIME.as_secs()))
            }
            None => None,
        });
        let question_mark = if query.is_empty() { "" } else { "?" };
        Ok(format!("{path}{question_mark}{}", query.join("&")))
    }
}

/// Returns the rows of all pages. `fetch` returns the rows of a listing's first page, and the listing of the rest.
pub(crate) fn stream_pages<L: Send, T: Send, F>(
    list: L,
    fetch: fn(L) -> F,
) -> impl Stream<Item = Result<T, Error>> + Send + Unpin
where
    F: Future<Output = Result<(Vec<T>, Option<L>), Error>> + Send,
{
    let pages = stream::try_unfold(Some(list), move |rest| async move {
        let Some(list) = rest else { return Ok(None) };
        let (rows, rest) = fetch(list).await?;
        Ok(Some((stream::iter(rows).map(Ok), rest)))
    });
    Box::pin(pages.try_flatten())
}

impl IntoFuture for List {
    type Output = Result<ListPage, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.page().await.map(ListPage::from) })
    }
}
