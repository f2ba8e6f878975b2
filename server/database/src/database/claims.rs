//! The list of claims.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use trandb_common::{claim::Claim, limits::LOCK_WAIT_MAX};
use trandb_engine::{Query, QueryReply, ShardId};

use super::Database;
use crate::{
    error::Error,
    protocol::UNSETTLED_CLAIMS,
    shards::{ShardQueries as _, Shards, in_one_layout},
    sync::{Instant, timeout_at},
};

impl<S: Shards> Database<S> {
    /// Lists the claims in the order of their prefixes.
    ///
    /// It asks all shards, because a recovery may have left a claim in only some of them.
    pub async fn claims(&self) -> Result<Vec<Claim>, Error> {
        let deadline = Instant::now() + LOCK_WAIT_MAX;
        let ask = |shard| self.claims_of(shard, deadline);
        let of_shards = in_one_layout(self.shards(), |layout| {
            try_join_all(layout.shards().map(ask))
        });
        let all: BTreeSet<_> = of_shards.await?.into_iter().flatten().collect();
        // A crash must not undo what the list shows.
        self.shards
            .wait_durable()
            .await
            .or(Err(Error::ShardUnavailable))?;
        let mut all = Vec::from_iter(all);
        all.sort_by(|one, other| one.prefix.cmp(&other.prefix));
        Ok(all)
    }

    /// Reads the claims of one shard, and the claim whose change is pending there.
    pub(super) async fn unsettled_claims_of(
        &self,
        shard: ShardId,
        deadline: Instant,
    ) -> Result<(Vec<Claim>, Option<Claim>), Error> {
        if !self.shards.speak(UNSETTLED_CLAIMS) {
            return Ok((self.claims_of(shard, deadline).await?, None));
        }
        match (self.shards.query(shard, &Query::UnsettledClaims, deadline)).await? {
            QueryReply::UnsettledClaims(held, changing) => Ok((held, changing)),
            _ => Err(Error::ShardUnavailable),
        }
    }

    /// Reads the claims of one shard, as soon as no change is pending there.
    pub(super) async fn claims_of(
        &self,
        shard: ShardId,
        deadline: Instant,
    ) -> Result<Vec<Claim>, Error> {
        loop {
            // Subscribed before the query, so that no release is missed.
            let released = self.shards.lock_released(shard);
            match self.shards.query(shard, &Query::Claims, deadline).await? {
                QueryReply::Claims(Some(claims)) => return Ok(claims),
                QueryReply::Claims(None) => timeout_at(deadline, released)
                    .await
                    .or(Err(Error::LockTimeout))?,
                _ => return Err(Error::ShardUnavailable),
            }
        }
    }
}
