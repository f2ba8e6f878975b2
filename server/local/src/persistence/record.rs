//! The records of a shard's log. `docs/reference/formats.md` describes them.

use serde::{Deserialize, Serialize};
use trandb_common::{Key, Partitioning};
use trandb_engine::{Command, Shard};

/// The format of the records. New kinds of records and commands keep it. A changed encoding of an
/// existing one needs a new number, and code that reads the old ones.
const FORMAT: u8 = 1;

/// A record: a change of one shard.
///
/// `C` is a [`Command`], or a reference to one, so that writing needs no copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Record<C = Command> {
    /// A process has opened the shard.
    Opened {
        /// The epoch of the versions, if this record is the first.
        epoch: u64,
        /// The process uses only versions with higher counters.
        counter: u64,
        /// The budget for the outcomes of transactions, in bytes.
        outcome_bytes: u64,
    },
    /// A command for [`Shard::apply`].
    Command(C),
    /// A command for [`Shard::apply_without_outcome`].
    WithoutOutcome(C),
    /// The database has these patterns. A release without partitions cannot read the record, and so refuses the data.
    Partitioned(Partitioning),
}

/// The reason why a record cannot be replayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidRecord {
    #[error(
        "it has format {0}, and this version reads up to {FORMAT}: start the newer version of \
         TranDB that wrote it"
    )]
    NewerFormat(u8),
    #[error("its content is unknown: has a newer version of TranDB written it?")]
    Malformed,
}

impl<C: Serialize> Record<C> {
    /// Returns the length of the encoded record.
    pub(super) fn encoded_len(&self) -> usize {
        1 + postcard::serialized_size(self).expect("counting never fails")
    }

    /// Replaces the content of `buffer` by the encoded record.
    pub(super) fn encode(&self, buffer: &mut Vec<u8>) {
        buffer.clear();
        buffer.push(FORMAT);
        postcard::serialize_with_flavor(self, buffer).expect("writing to memory never fails");
    }
}

impl Record {
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, InvalidRecord> {
        let (format, body) = bytes.split_first().ok_or(InvalidRecord::Malformed)?;
        match *format {
            FORMAT => postcard::from_bytes_exact(body).or(Err(InvalidRecord::Malformed)),
            newer if newer > FORMAT => Err(InvalidRecord::NewerFormat(newer)),
            _ => Err(InvalidRecord::Malformed),
        }
    }

    /// Returns the key of a plain write.
    pub(super) fn key(&self) -> Option<&Key> {
        match self {
            Self::Command(command) | Self::WithoutOutcome(command) => command.key(),
            Self::Opened { .. } | Self::Partitioned(_) => None,
        }
    }

    /// Applies the record to its shard, which does not exist before its first record.
    pub(super) fn replay(&self, shard: &mut Option<Shard>) -> Result<(), InvalidRecord> {
        match (self, &mut *shard) {
            (
                &Self::Opened {
                    epoch,
                    counter,
                    outcome_bytes,
                },
                _,
            ) => {
                let shard = shard.get_or_insert_with(|| Shard::new(epoch));
                shard.skip_versions(counter);
                shard.set_outcome_budget(outcome_bytes);
            }
            (Self::Command(command), Some(shard)) => {
                let _ = shard.unobserved(|shard| shard.apply(command));
                // A backup has ended with its process, and its old values have no budget.
                shard.drop_values_of_backup();
            }
            (Self::WithoutOutcome(command), Some(shard)) => {
                let _ = shard.unobserved(|shard| shard.apply_without_outcome(command));
                shard.drop_values_of_backup();
            }
            (Self::Partitioned(patterns), Some(shard)) => shard.set_partitioning(patterns.clone()),
            (Self::Command(_) | Self::WithoutOutcome(_) | Self::Partitioned(_), None) => {
                return Err(InvalidRecord::Malformed);
            }
        }
        Ok(())
    }
}
