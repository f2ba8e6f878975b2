//! Finds failed checks by queries, so that a transaction that cannot commit takes no lock.
//!
//! One round of [`Query::Observe`] suffices: a check that was false at some moment of the request is a reason
//! for a conflict. The result is the coordinator's [`Input::ChecksFailed`](crate::Input::ChecksFailed). Checks
//! that hold prove nothing, and the attempt evaluates them again.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    FailedCheck, Layout, LogTime, Observation, Query, ShardId, TransactionOps, ValidTransaction,
    route,
};

/// The checks of a transaction, split among their shards.
#[derive(Debug, Clone)]
pub struct Precheck {
    parts: BTreeMap<ShardId, Arc<TransactionOps>>,
}

impl Precheck {
    /// Whether `body` has checks of versions, and no other ones that a conflict would have to name.
    pub fn covers(body: &ValidTransaction) -> bool {
        !body.operations().checks.is_empty() && body.predicates().is_none()
    }

    /// Returns `None` unless a precheck [covers](Self::covers) `body`.
    pub fn new(body: &ValidTransaction, shards: impl Into<Layout>) -> Option<Self> {
        let shards = shards.into();
        Self::covers(body).then(|| {
            let mut parts = BTreeMap::<_, Arc<TransactionOps>>::new();
            for check in &body.operations().checks {
                let part = parts.entry(route(&check.key, shards)).or_default();
                Arc::make_mut(part).checks.push(check.clone());
            }
            Self { parts }
        })
    }

    /// The queries, one for each shard.
    pub fn observe(&self, now: LogTime) -> Vec<(ShardId, Query)> {
        let query = |(shard, part): (&ShardId, &Arc<TransactionOps>)| {
            let part = Arc::clone(part);
            (*shard, Query::Observe { part, now })
        };
        self.parts.iter().map(query).collect()
    }

    /// The failed checks, given the observations in the order of the queries.
    pub fn failed(&self, observations: &[Observation]) -> Vec<FailedCheck> {
        let parts = self.parts.values().zip(observations);
        parts
            .flat_map(|(part, observation)| observation.failed_checks(part))
            .collect()
    }
}
