//! The identifiers that the journal and its snapshots share.

/// A place between two records of the journal. Grows with every record, and is never reused by
/// another durable record. [`Position::default`] is the beginning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Position(pub u64);

/// Identifies a stream, e.g. by the number of its shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u64);
