//! Writes the state to a snapshot file, which replaces the group's earlier records in the journal.

use trandb_database::task::run_blocking;
use trandb_engine::Limit;
use trandb_storage::SnapshotError;

use super::snapshot_sender::EndSnapshotOnDrop;
use crate::group::{
    StateMachine,
    raft::{Inner, state::state_machine_store::snapshot_meta},
};

impl<S: StateMachine> Inner<S> {
    /// Returns `false` if the replica has no disk, is receiving a snapshot, or shuts down meanwhile.
    pub(in crate::group::raft) async fn write_snapshot(&self) -> Result<bool, SnapshotError> {
        let Some(store) = self.log.store() else {
            return Ok(false);
        };
        // A state supports one snapshot at a time, for the disk or for another replica.
        let _permit = self.snapshot_permits.acquire_send().await;
        let Some(lock) = store.try_lock_snapshots() else {
            return Ok(false);
        };
        // Under the state's lock no entry is applied, so no entry after the snapshot is purged.
        let begun = self.state_machine.update(|applied| {
            let header = self
                .log
                .snapshot_header::<S>(store, &snapshot_meta(applied));
            (header, applied.state.begin_snapshot())
        });
        let Ok((header, mut cursor)) = begun else {
            return Ok(false);
        };
        let _end_on_drop = EndSnapshotOnDrop(&self.state_machine);
        let mut file = store.begin_snapshot(lock, header).await?;
        while !self.is_shut_down() {
            let next = self.state_machine.update(|applied| {
                applied
                    .state
                    .next_chunk(&mut cursor, Limit::DiskChunkBytes.get())
            });
            let chunk = match next {
                Ok(Some(chunk)) => chunk,
                Ok(None) if S::is_cancelled(&cursor) => return Err(SnapshotError::Cancelled),
                Ok(None) => return file.finish().await.map(|_| true),
                Err(_) => break,
            };
            file = run_blocking(move || file.write_chunk(&chunk).map(|()| file)).await?;
        }
        Ok(false)
    }
}
