//! Writes a snapshot within the space that the journal allows, and releases the records that it
//! replaces. `snapshot` describes the format.

use std::{io, sync::Arc};

use twox_hash::XxHash3_64;

use super::shared::Shared;
use crate::{
    Position, SnapshotError, StreamId,
    disk::{DiskFile, SYNC_BYTES},
    snapshot::{END, FOLDER, HEADER, TEMPORARY, encode_header, snapshot_name},
};

/// A snapshot that is being written, to a temporary file. Dropped unfinished, it is deleted.
///
/// All methods block for the disk: call them outside of the async runtime's workers
/// (`spawn_blocking`).
pub struct SnapshotWriter {
    shared: Arc<Shared>,
    stream: StreamId,
    position: u64,
    /// The records before this position become durable before the snapshot.
    depends_on: u64,
    file: Box<dyn DiskFile>,
    /// Dropped after `file`, since an open file keeps its space.
    obsolete: Obsolete,
    seed: u64,
    chunks: u64,
    offset: u64,
    synced: u64,
    buffer: Vec<u8>,
    /// The bytes of the records that the snapshot replaces.
    logged: u64,
    /// The size up to which the file may use the reserve.
    loan_max: u64,
    /// Whether the file has its end, and is synced.
    is_sealed: bool,
}

/// A file that is deleted on drop: an unfinished snapshot, or the one that it has replaced.
struct Obsolete {
    shared: Arc<Shared>,
    name: Option<String>,
    /// The bytes of the file that stand in for the reserve.
    transient: u64,
    is_replaced: bool,
}

impl SnapshotWriter {
    pub(super) fn create(
        shared: Arc<Shared>,
        stream: StreamId,
        position: Position,
    ) -> Result<Self, SnapshotError> {
        let name = format!("{}{TEMPORARY}", snapshot_name(stream, position.0));
        let disk = shared.disk();
        let reserve = shared.directory.reserve();
        let file = reserve.lend_to(HEADER as u64, || disk.create(&name));
        let file = file.map_err(|cause| SnapshotError::Write {
            path: disk.path(&name),
            cause,
        })?;
        let (header, seed) = encode_header(stream, position.0);
        let mut writer = Self {
            stream,
            position: position.0,
            depends_on: position.0,
            file,
            obsolete: Obsolete {
                shared: Arc::clone(&shared),
                name: Some(name),
                transient: 0,
                is_replaced: false,
            },
            seed,
            chunks: 0,
            offset: 0,
            synced: 0,
            buffer: header.to_vec(),
            logged: shared.replaced_bytes(stream).0,
            loan_max: u64::MAX,
            is_sealed: false,
            shared,
        };
        writer.write_buffer()?;
        Ok(writer)
    }

    /// Writes one chunk, which has less than 4 GiB. A reader gets the same chunks in the same order.
    pub fn write_chunk(&mut self, chunk: &[u8]) -> Result<(), SnapshotError> {
        let length = u32::try_from(chunk.len()).ok().filter(|l| *l != END);
        let length = length.expect("a chunk has less than 4 GiB");
        let checksum = XxHash3_64::oneshot_with_seed(self.seed.wrapping_add(self.chunks), chunk);
        self.buffer.clear();
        self.buffer.extend(length.to_le_bytes());
        self.buffer.extend(checksum.to_le_bytes());
        self.buffer.extend(chunk);
        self.write_buffer()?;
        self.chunks += 1;
        if self.offset - self.synced >= SYNC_BYTES as u64 {
            self.file.sync_data().map_err(|e| self.error(e))?;
            self.synced = self.offset;
        }
        Ok(())
    }

    /// Tells that the state comes from elsewhere. It may use only about as much of the reserve as the
    /// stream's own snapshot and records take, since the rest is needed for the other streams.
    pub fn mark_as_received(&mut self) {
        let (logged, latest) = self.shared.replaced_bytes(self.stream);
        self.loan_max = logged + latest + self.shared.reserve_step();
    }

    /// Lets [`finish`](Self::finish) sync the journal up to a later position than the snapshot's own.
    pub fn depend_on(&mut self, position: Position) {
        self.depends_on = self.depends_on.max(position.0);
    }

    /// Takes the steps of [`finish`](Self::finish) that need space. The snapshot replaces nothing yet, and takes no
    /// further chunk.
    pub fn seal(&mut self) -> Result<(), SnapshotError> {
        if !self.is_sealed {
            self.buffer.clear();
            self.buffer.extend(END.to_le_bytes());
            self.buffer.extend(self.chunks.to_le_bytes());
            self.write_buffer()?;
            self.file.sync_data().map_err(|e| self.error(e))?;
            self.is_sealed = true;
        }
        if !self.shared.sync_through(self.depends_on)? {
            return Err(self.error(io::ErrorKind::StorageFull.into()));
        }
        Ok(())
    }

    /// Makes the snapshot durable, and only then deletes the stream's older one and releases the
    /// records that it replaces. The journal is synced up to the snapshot's position first, so that
    /// all streams are restored to the same point.
    pub fn finish(mut self) -> Result<(), SnapshotError> {
        self.seal()?;
        let name = snapshot_name(self.stream, self.position);
        let disk = self.shared.disk();
        let temporary = self.obsolete.name.as_deref().unwrap_or_default();
        let reserve = self.shared.directory.reserve();
        reserve
            .lend_to(HEADER as u64, || disk.rename(temporary, &name))
            .and_then(|()| disk.sync_dir(FOLDER))
            .map_err(|e| self.error(e))?;

        let file = (self.position, self.offset);
        let replaced =
            self.shared
                .add_snapshot(self.stream, file, self.logged, &mut self.obsolete.transient);
        self.obsolete.is_replaced = true;
        self.obsolete.name = replaced
            .filter(|older| *older != self.position)
            .map(|older| snapshot_name(self.stream, older));
        Ok(())
    }

    fn write_buffer(&mut self) -> Result<(), SnapshotError> {
        let bytes = self.buffer.len() as u64;
        let end = self.offset + bytes;
        // Counted first, or the reserve would seem short for a moment.
        let transient = end.min(self.loan_max);
        self.shared
            .count_transient(self.obsolete.transient, transient);
        self.obsolete.transient = transient;
        let write = || self.file.write_at(self.offset, &self.buffer);
        let space = self.shared.hold_last_space();
        let written = if end <= self.loan_max {
            self.shared.directory.reserve().lend_to(bytes, write)
        } else {
            write()
        };
        drop(space);
        written.map_err(|e| self.error(e))?;
        self.offset = end;
        Ok(())
    }

    fn error(&self, cause: io::Error) -> SnapshotError {
        let name = snapshot_name(self.stream, self.position);
        SnapshotError::Write {
            path: self.shared.disk().path(&name),
            cause,
        }
    }
}

impl Drop for Obsolete {
    fn drop(&mut self) {
        // An unfinished snapshot may be dropped by async code, which waits only if space is scarce.
        let may_wait = self.is_replaced || self.shared.lacks_space();
        self.shared
            .delete_transient(self.name.as_deref(), self.transient, may_wait);
    }
}
