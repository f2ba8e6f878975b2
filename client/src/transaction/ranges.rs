//! A transaction's reads and deletions of ranges.

use bytes::Bytes;
use trandb_common::predicate::RangeRead;

use super::Transaction;
use crate::{Error, Key, KeyRange};

/// # Ranges
///
/// The commit fails with a conflict if a key was created, changed or deleted in a range that was read. So there are
/// no phantoms. Like the read of a key, the read of a range returns the transaction's own writes and earlier reads.
///
/// A commit has at most 16 ranges. Each page that was read counts, and each deletion and condition of a range.
///
/// ```no_run
/// use trandb_client::{Client, Error, KeyRange};
///
/// async fn take_job(client: &Client) -> Result<Option<bytes::Bytes>, Error> {
///     client
///         .transaction(|tx| async move {
///             let Some((key, job)) = tx.get_first(KeyRange::prefix("job/"), 1).await?.pop() else {
///                 return Ok(None);
///             };
///             tx.delete(key)?;
///             Ok(Some(job))
///         })
///         .await
/// }
/// ```
impl Transaction {
    /// Returns all keys of `range` with their values, in byte order.
    ///
    /// # Errors
    ///
    /// Fails if the range has more than 10,000 keys or 16 MiB, and like [`get`](Self::get).
    pub async fn get_range(&self, range: KeyRange) -> Result<Vec<(Key, Bytes)>, Error> {
        let _reading = self.begin_read()?;
        let read = RangeRead::new(0, range.clone(), None, false);
        let page = self.client().read_range(read).await?;
        Ok(self.state()?.workspace.record_page(&range, page))
    }

    /// Returns the first `count` keys of `range` with their values, or all if it has fewer.
    ///
    /// The commit checks the range only as far as it was read. If `count` keys were found, a key that is created
    /// after them causes no conflict. The read may go further if this transaction has written into the range.
    pub async fn get_first(
        &self,
        range: KeyRange,
        count: usize,
    ) -> Result<Vec<(Key, Bytes)>, Error> {
        self.get_pages(range, count, false).await
    }

    /// Like [`get_first`](Self::get_first), from the greatest key down.
    pub async fn get_last(
        &self,
        range: KeyRange,
        count: usize,
    ) -> Result<Vec<(Key, Bytes)>, Error> {
        self.get_pages(range, count, true).await
    }

    /// Deletes all keys that `range` has at the commit, including those that the transaction has written so far. It
    /// reads nothing, so it causes no conflict. The commit refuses an empty prefix without bounds.
    ///
    /// The commit fails if all deleted ranges have more than 10,000 keys, or 1 MiB of keys.
    /// [`Committed::deleted`](crate::Committed::deleted) has their number.
    pub fn delete_range(&self, range: KeyRange) -> Result<(), Error> {
        self.state()?.workspace.writes.delete_range(range);
        Ok(())
    }

    /// Reads pages until `count` keys are found. A page may be short, and own deletions hide some of its keys.
    async fn get_pages(
        &self,
        mut rest: KeyRange,
        count: usize,
        reverse: bool,
    ) -> Result<Vec<(Key, Bytes)>, Error> {
        let _reading = self.begin_read()?;
        let mut found = Vec::new();
        while found.len() < count {
            let limit = self
                .state()?
                .workspace
                .page_limit(&rest, count - found.len());
            let read = RangeRead::new(0, rest.clone(), Some(limit), reverse);
            let mut page = self.client().read_range(read).await?;
            let next = page.next.take().filter(|next| rest.contains(next));
            let mut visible = self.state()?.workspace.record_page(&rest, page);
            if reverse {
                visible.reverse();
            }
            found.append(&mut visible);
            let Some(next) = next else { break };
            rest = rest.following(next, reverse);
        }
        found.truncate(count);
        Ok(found)
    }
}
