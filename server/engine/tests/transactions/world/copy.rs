//! The copy of a shard by a snapshot, while the shard goes on.

use trandb_engine::{Shard, SnapshotCursor, SnapshotRestorer};

pub(super) struct RunningCopy {
    cursor: SnapshotCursor,
    restorer: SnapshotRestorer,
    /// The shard at the beginning of the snapshot.
    original: Shard,
}

impl RunningCopy {
    pub(super) fn begin(shard: &mut Shard) -> Self {
        Self {
            cursor: shard.begin_snapshot(),
            restorer: SnapshotRestorer::default(),
            original: shard.clone(),
        }
    }

    /// Copies a chunk of about `bytes`. Returns the copy after the last one.
    pub(super) fn step(&mut self, shard: &mut Shard, bytes: usize) -> Option<Shard> {
        let chunk = shard
            .next_chunk(&mut self.cursor, bytes)
            .expect("another chunk");
        let copy = self.restorer.add(&chunk).expect("a valid chunk")?;
        assert!(copy == self.original, "the snapshot differs from its shard");
        assert_eq!(
            (copy.bytes(), copy.digest()),
            (self.original.bytes(), self.original.digest())
        );
        Some(copy)
    }
}
