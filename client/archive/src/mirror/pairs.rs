//! Reads the keys of a source and of its mirror side by side.

use std::{cmp::Ordering, future::ready, pin::Pin};

use futures_util::{
    Stream, StreamExt as _, TryStreamExt as _,
    stream::{BoxStream, Peekable},
};
use trandb_client::{Key, KeyInfo, RangeEntry};

use super::state::is_bookkeeping;
use crate::error::Error;

/// A row of a listing or of a page with values.
pub(super) trait Row: Send + Sync + 'static {
    fn key(&self) -> &Key;
}

impl Row for KeyInfo {
    fn key(&self) -> &Key {
        &self.key
    }
}

impl Row for RangeEntry {
    fn key(&self) -> &Key {
        &self.key
    }
}

/// The rows of one key.
pub(super) enum Pair<T> {
    /// The row of the source, and that of the target.
    Both((T, T)),
    OnlyInSource(T),
    OnlyInTarget(T),
}

type Rows<T> = Peekable<BoxStream<'static, Result<T, Error>>>;

/// The pairs of two streams in byte order, without the bookkeeping keys.
pub(super) struct Pairs<T> {
    source: Rows<T>,
    target: Rows<T>,
}

fn rows<T: Row>(all: impl Stream<Item = Result<T, Error>> + Send + 'static) -> Rows<T> {
    let mirrored = all.try_filter(|row| ready(!is_bookkeeping(row.key())));
    mirrored.boxed().peekable()
}

impl<T: Row> Pairs<T> {
    pub(super) fn new(
        source: impl Stream<Item = Result<T, trandb_client::Error>> + Send + 'static,
        target: impl Stream<Item = Result<T, trandb_client::Error>> + Send + 'static,
    ) -> Self {
        Self {
            source: rows(source.map_err(Error::Database)),
            target: rows(target.map_err(Error::Target)),
        }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Pair<T>>, Error> {
        let (source, target) = (&mut self.source, &mut self.target);
        let order = match (Pin::new(source).peek().await, Pin::new(target).peek().await) {
            (Some(Ok(source)), Some(Ok(target))) => source.key().cmp(target.key()),
            (Some(Err(_)), _) | (_, None) => Ordering::Less,
            (_, Some(Err(_))) | (None, _) => Ordering::Greater,
        };
        let (source, target) = (self.source.try_next(), self.target.try_next());
        Ok(match order {
            Ordering::Less => source.await?.map(Pair::OnlyInSource),
            Ordering::Greater => target.await?.map(Pair::OnlyInTarget),
            Ordering::Equal => source.await?.zip(target.await?).map(Pair::Both),
        })
    }
}
