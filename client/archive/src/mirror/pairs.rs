//! Reads the keys of a source and of its mirror side by side.

use futures_util::{Stream, TryStreamExt as _};
use trandb_client::{Key, KeyInfo, RangeEntry};

use super::state::is_bookkeeping;
use crate::error::Error;

/// A row of a listing or of a page with values.
pub(super) trait Row {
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
    Both(T, T),
    OnlyInSource(T),
    OnlyInTarget(T),
}

type Rows<T> = Box<dyn Stream<Item = Result<T, Error>> + Send + Unpin>;

/// The pairs of two streams in byte order, without the bookkeeping keys.
pub(super) struct Pairs<T> {
    source: Side<T>,
    target: Side<T>,
}

struct Side<T> {
    /// `None` after the last row.
    rows: Option<Rows<T>>,
    next: Option<T>,
}

impl<T: Row> Side<T> {
    fn new(rows: impl Stream<Item = Result<T, Error>> + Send + Unpin + 'static) -> Self {
        let rows = Some(Box::new(rows) as Rows<T>);
        Self { rows, next: None }
    }

    async fn peek(&mut self) -> Result<Option<&Key>, Error> {
        while let (None, Some(rows)) = (&self.next, &mut self.rows) {
            match rows.try_next().await? {
                Some(row) => self.next = Some(row).filter(|row| !is_bookkeeping(row.key())),
                None => self.rows = None,
            }
        }
        Ok(self.next.as_ref().map(Row::key))
    }
}

impl<T: Row + 'static> Pairs<T> {
    pub(super) fn new(
        source: impl Stream<Item = Result<T, trandb_client::Error>> + Send + Unpin + 'static,
        target: impl Stream<Item = Result<T, trandb_client::Error>> + Send + Unpin + 'static,
    ) -> Self {
        Self {
            source: Side::new(source.map_err(Error::Database)),
            target: Side::new(target.map_err(Error::Target)),
        }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Pair<T>>, Error> {
        let order = match (self.source.peek().await?, self.target.peek().await?) {
            (Some(source), Some(target)) => source.cmp(target),
            // The side that has ended counts as the greater one.
            (source, target) => source.is_none().cmp(&target.is_none()),
        };
        let source = self.source.next.take_if(|_| order.is_le());
        Ok(
            match (source, self.target.next.take_if(|_| order.is_ge())) {
                (Some(source), Some(target)) => Some(Pair::Both(source, target)),
                (Some(source), None) => Some(Pair::OnlyInSource(source)),
                (None, Some(target)) => Some(Pair::OnlyInTarget(target)),
                (None, None) => None,
            },
        )
    }
}
