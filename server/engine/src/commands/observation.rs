//! The replies of a shard to an [optimistic read](crate::OptimisticRead).

use serde::{Deserialize, Serialize};
use trandb_common::{Key, KeyRange, Version};

use super::command::failed_check;
use crate::{FailedCheck, RangePart, TransactionOps, VersionedValue};

/// The state of one shard's keys at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    /// The versions of the checked keys, then those of the read keys.
    pub(crate) versions: Vec<Option<Version>>,
    /// The results of the reads. Empty if they exceed
    /// [`TRANSACTION_BYTES_MAX`](trandb_common::limits::TRANSACTION_BYTES_MAX).
    pub(crate) reads: Vec<Option<VersionedValue>>,
    /// The total size of the results, in bytes.
    pub(crate) read_bytes: u64,
    /// The latest version that the shard had assigned.
    pub(crate) latest: Version,
}

impl Observation {
    /// The checks of the observed `part` that fail.
    pub(crate) fn failed_checks<'a>(
        &'a self,
        part: &'a TransactionOps,
    ) -> impl Iterator<Item = FailedCheck> + 'a {
        let checks = part.checks.iter().zip(&self.versions);
        checks.filter_map(|(check, actual)| failed_check(check, *actual))
    }

    /// Whether the keys have certainly not changed since an `earlier` observation of them. A key without a value
    /// may have had one in between, unless the shard has assigned no version at all.
    pub(crate) fn repeats(&self, earlier: &Self) -> bool {
        self.versions == earlier.versions
            && (self.latest == earlier.latest || self.versions.iter().all(Option::is_some))
    }
}

/// The state of one shard's ranges at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeObservation {
    /// The shard's part of each range.
    pub(crate) parts: Vec<RangePart>,
    /// The ranges on which the parts depend, each paired with the number of its keys.
    pub(crate) covered: Vec<(u64, KeyRange)>,
    /// The latest version that the shard had assigned.
    pub(crate) latest: Version,
}

/// The reason why a shard cannot observe or confirm its keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unsettled {
    /// A key is locked exclusively. Try again after its release.
    Locked,
    /// These keys are due. Try again after a [`Command::Expire`](crate::Command::Expire).
    Due(Vec<Key>),
    /// A key may have changed since the observation.
    Changed,
}
