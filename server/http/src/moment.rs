//! The moment that a listing, a count or a page of values is to show.

use std::time::Duration;

use trandb_common::{ErrorCode, Key, SnapshotId, Ttl, limits::SNAPSHOT_TTL_MAX};
use trandb_database::{Database, Error, Hold, Shards, Source};
use trandb_engine::{ListQuery, LoopOrder};
use trandb_security::{Principal, Right};

use crate::{query, rejection::Rejection};

/// The parameters `consistent`, `snapshot` and `hold`.
#[derive(Debug, Clone, Copy)]
pub struct Moment {
    /// Without the parameter a result is of one moment too.
    consistent: Option<bool>,
    /// The snapshot to read from.
    pub snapshot: Option<SnapshotId>,
    /// The time to live of a snapshot for the further pages.
    hold: Option<Ttl>,
}

impl Moment {
    /// Parses the values of the three parameters.
    pub fn parse([consistent, snapshot, hold]: [Option<&str>; 3]) -> Result<Self, Rejection> {
        let flag = |text| query::flag("consistent", Some(text));
        let seconds = |text: &str| {
            let ttl = text.parse().ok();
            ttl.filter(|ttl: &Ttl| Duration::from(*ttl) <= SNAPSHOT_TTL_MAX)
                .ok_or_else(|| {
                    let most = SNAPSHOT_TTL_MAX.as_secs();
                    query::invalid_query(format!("`hold` must be from 1 to {most} seconds."))
                })
        };
        let moment = Self {
            consistent: consistent.map(flag).transpose()?,
            snapshot: query::snapshot(snapshot)?,
            hold: hold.map(seconds).transpose()?,
        };
        if hold.is_some() && (snapshot.is_some() || moment.consistent == Some(false)) {
            return Err(query::invalid_query(
                "`hold` opens a snapshot, so it takes neither `snapshot` nor `consistent=false`.",
            ));
        }
        Ok(moment)
    }

    /// The field `consistent` of the response.
    pub fn confirmation(self) -> Option<bool> {
        self.consistent.filter(|is_asked| *is_asked)
    }

    /// The request of `principal` for a snapshot of `prefix`, if there is one.
    pub fn hold(self, principal: &Principal, prefix: &str, reverse: bool) -> Option<Hold> {
        let ttl = self.hold?;
        let order = if reverse {
            LoopOrder::Reverse
        } else {
            LoopOrder::Forward
        };
        let refusal = principal.prefix_refusal(Right::Read, prefix);
        let owner = refusal.map(|_| principal.session_owner());
        Some(Hold { ttl, order, owner })
    }

    /// Runs `read` as the parameters say. See [`Database::at_one_moment`].
    pub async fn read<S: Shards, T, F: Future<Output = Result<T, Error>>>(
        self,
        (database, principal): (&Database<S>, &Principal),
        keys: (&str, &[ListQuery]),
        read: impl Fn(Source) -> F,
        next: impl Fn(&T) -> Option<Key>,
    ) -> Result<(T, Option<SnapshotId>), Rejection> {
        if self.snapshot.is_some() || self.consistent == Some(false) {
            let source = self.snapshot.map_or(Source::Present, Source::Snapshot);
            return Ok((read(source).await?, None));
        }
        let hold = self.hold(principal, keys.0, keys.1.iter().any(|range| range.reverse));
        let result = database.at_one_moment(keys, hold, read, next);
        result.await.map_err(no_moment)
    }
}

/// The response to a read that has failed to fix one moment.
pub fn no_moment(error: Error) -> Rejection {
    let advice = "A read with `consistent=false` needs no snapshot, but may mix several moments.";
    match error {
        Error::LockTimeout => {
            let detail =
                "A transaction or other snapshots have held up the keys for too long. Try again.";
            Rejection::new(ErrorCode::LockTimeout, detail).with_detail(advice)
        }
        Error::TooManySnapshots | Error::DiskFull => Rejection::from(error).with_detail(advice),
        _ => error.into(),
    }
}
