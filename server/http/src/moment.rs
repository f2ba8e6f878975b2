//! The moment that a listing or a count is to show.

use trandb_common::{Key, SnapshotId};
use trandb_database::{Database, Error, Shards};
use trandb_engine::ListQuery;

use crate::{query, rejection::Rejection};

/// The parameters `consistent` and `snapshot`.
#[derive(Debug, Clone, Copy)]
pub struct Moment {
    /// Whether the result should be of one moment, and say so.
    is_consistent: bool,
    /// The snapshot to read from.
    pub snapshot: Option<SnapshotId>,
}

impl Moment {
    /// Parses the values of the two parameters.
    pub fn parse(consistent: Option<&str>, snapshot: Option<&str>) -> Result<Self, Rejection> {
        Ok(Self {
            is_consistent: query::flag("consistent", consistent)?,
            snapshot: query::snapshot(snapshot)?,
        })
    }

    /// Runs `read`. Returns its result, and the field `consistent` of the response. See [`Database::at_one_moment`].
    pub async fn read<S: Shards, T, F: Future<Output = Result<T, Error>>>(
        self,
        database: &Database<S>,
        range: &ListQuery,
        read: impl Fn(Option<SnapshotId>) -> F,
        last_key: impl Fn(&T) -> Option<Key>,
    ) -> Result<(T, Option<bool>), Error> {
        if self.is_consistent && self.snapshot.is_none() {
            let (result, is_consistent) = database.at_one_moment(range, read, last_key).await?;
            return Ok((result, Some(is_consistent)));
        }
        Ok((
            read(self.snapshot).await?,
            self.is_consistent.then_some(true),
        ))
    }
}
