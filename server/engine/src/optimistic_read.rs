//! Runs a transaction that writes nothing, without locks and without log entries.
//!
//! 1. [`Query::Observe`] gets the versions and values of each shard's keys.
//! 2. After all replies, [`Query::Confirm`] asks each shard whether its keys have changed since. A
//!    transaction within one shard skips this round.
//!
//! If all shards confirm, the observations held at every moment between the two rounds (I13):
//!
//! - A key with the same version has kept its value (I10).
//! - A key without a value may have been written and removed in between. So its shard also checks that it
//!   has removed no value that is newer than the observation.
//! - A committed write is either applied or holds an exclusive lock (I3). Both rounds refuse such a lock.
//! - A key that is due never counts as absent: both rounds refuse it until a command has removed it (I11).
//!   A value that was seen expired thus never returns, whatever happens to the clocks.
//!
//! Writers can make every try fail. The driver then runs a [`Coordinator`](crate::Coordinator), whose locks
//! guarantee progress. The tests are in `tests/transactions/optimistic_reads.rs`.

use std::{collections::BTreeMap, num::NonZeroU16, sync::Arc};

use trandb_common::limits::TRANSACTION_BYTES_MAX;

use crate::{
    Check, LogTime, Observation, Query, ShardId, TransactionOps, TransactionOutcome,
    ValidTransaction, command::failed_check,
};

/// A transaction without writes, split among its shards.
#[derive(Debug, Clone)]
pub struct OptimisticRead {
    operations: Arc<TransactionOps>,
    parts: BTreeMap<ShardId, Arc<TransactionOps>>,
}

impl OptimisticRead {
    /// Returns `None` if `body` has writes.
    pub fn new(body: &ValidTransaction, shards: NonZeroU16) -> Option<Self> {
        body.operations().writes.is_empty().then(|| Self {
            operations: Arc::clone(body.operations()),
            parts: body.parts(shards),
        })
    }

    /// The queries of the first round. The other methods take their observations in this order.
    pub fn observe(&self, now: LogTime) -> Vec<(ShardId, Query)> {
        let query = |(shard, part): (&ShardId, &Arc<TransactionOps>)| {
            let part = Arc::clone(part);
            (*shard, Query::Observe { part, now })
        };
        self.parts.iter().map(query).collect()
    }

    /// The queries of the second round.
    pub fn confirm(&self, observations: &[Observation], now: LogTime) -> Vec<(ShardId, Query)> {
        if self.parts.len() == 1 {
            return Vec::new();
        }
        let query =
            |((shard, part), observation): ((&ShardId, &Arc<TransactionOps>), &Observation)| {
                let keys = part.looked_at().cloned().zip(&observation.versions);
                let checks = keys.map(|(key, &version)| Check { key, version }).collect();
                let since = observation.latest;
                (*shard, Query::Confirm { checks, since, now })
            };
        self.parts.iter().zip(observations).map(query).collect()
    }

    /// The outcome of the transaction, once all shards have confirmed their observations.
    pub fn outcome(&self, observations: Vec<Observation>) -> TransactionOutcome {
        let (mut failed, mut found, mut bytes) = (Vec::new(), BTreeMap::new(), 0);
        for (part, observation) in self.parts.values().zip(observations) {
            let checks = part.checks.iter().zip(observation.versions);
            failed.extend(checks.filter_map(|(check, actual)| failed_check(check, actual)));
            found.extend(part.reads.iter().zip(observation.reads));
            bytes += observation.read_bytes;
        }
        if !failed.is_empty() {
            return TransactionOutcome::Conflict { failed };
        }
        if bytes > TRANSACTION_BYTES_MAX as u64 {
            return TransactionOutcome::TooMuchRead { bytes };
        }
        let reads = self.operations.reads.iter();
        TransactionOutcome::Committed {
            versions: Vec::new(),
            reads: Some(reads.map(|key| found.remove(key).flatten()).collect()),
        }
    }
}
