//! The list of claims.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use trandb_common::{claim::Claim, limits::LOCK_WAIT_MAX};
use trandb_engine::{Query, QueryReply};

use super::Database;
use crate::{
    error::Error,
    protocol,
    shards::{Shards, in_one_layout, speaks},
    sync::Instant,
};

impl<S: Shards> Database<S> {
    /// Lists the claims in the order of their prefixes.
    ///
    /// It asks all shards, because a recovery may have left a claim in only some of them.
    pub async fn claims(&self) -> Result<Vec<Claim>, Error> {
        if !speaks(self.shards(), protocol::CLAIMS) {
            return Err(Error::NoClaims);
        }
        let deadline = Instant::now() + LOCK_WAIT_MAX;
        let ask = |shard| self.shards.query(shard, &Query::Claims, deadline);
        let replies = in_one_layout(self.shards(), |layout| {
            try_join_all(layout.shards().map(ask))
        })
        .await?;
        let mut all = BTreeSet::new();
        for reply in replies {
            let QueryReply::Claims(claims) = reply else {
                return Err(Error::ShardUnavailable);
            };
            all.extend(claims);
        }
        // A crash must not undo what the list shows.
        self.shards
            .wait_durable()
            .await
            .or(Err(Error::ShardUnavailable))?;
        let mut all = Vec::from_iter(all);
        all.sort_by(|one, other| one.prefix.cmp(&other.prefix));
        Ok(all)
    }
}
