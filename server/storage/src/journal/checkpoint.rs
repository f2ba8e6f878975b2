//! Checkpoints: copies of a data directory that is in use. Each is a data directory of its own.
//!
//! A snapshot never changes, so a checkpoint shares it by a hard link. A segment is reused, so it must be copied.

use std::{io, sync::Arc};

use super::{
    extent::{LAST_SEGMENT, LOG_END},
    reader::segment_name,
    shared::{Shared, lock},
};
use crate::{
    StreamId,
    checkpoints::{clear, complete, next_folder},
    disk::{Disk, DiskFile, SYNC_BYTES, is_gone},
    format_file::Properties,
    snapshot::snapshot_name,
};

/// The files of a directory at one moment. The journal goes on, but reuses no segment while this value exists.
pub struct Checkpoint {
    shared: Arc<Shared>,
    properties: Properties,
    parts: Vec<Part>,
}

/// The beginning of a file.
struct Part {
    /// The name of its copy.
    name: String,
    /// Set for a snapshot, which may be deleted meanwhile.
    opened: Option<Box<dyn DiskFile>>,
    bytes: u64,
}

impl Checkpoint {
    pub(super) fn begin(shared: &Arc<Shared>) -> io::Result<Self> {
        if !shared
            .sync_through(shared.end())
            .map_err(io::Error::other)?
        {
            return Err(io::ErrorKind::StorageFull.into());
        }
        lock(&shared.segments).readers += 1;
        let mut checkpoint = Self {
            shared: Arc::clone(shared),
            properties: shared.directory.properties_of_checkpoint(),
            parts: Vec::new(),
        };
        let (disk, parts) = (shared.disk(), &mut checkpoint.parts);

        // No snapshot can get ahead of the log while the log is locked.
        let log = lock(&shared.log);
        let (full, streams): (Vec<_>, Vec<_>) = {
            let segments = lock(&shared.segments);
            let needed = segments
                .full
                .iter()
                .filter(|it| it.end > segments.log_start);
            (
                needed.map(|it| it.number).collect(),
                segments.snapshots.keys().copied().collect(),
            )
        };
        for stream in streams {
            parts.extend(open_snapshot(shared, stream)?);
        }
        parts.push(Part::of_segment(log.segment.name(), log.offset as u64));
        let extent = [
            (LAST_SEGMENT, log.segment.header.number),
            (LOG_END, log.durable),
        ];
        let extent = extent.map(|(name, bound)| (name.to_owned(), bound.to_string()));
        checkpoint.properties.extend(extent);
        drop(log);

        for name in full.into_iter().map(segment_name) {
            let bytes = disk.open(&name)?.size()?;
            parts.push(Part::of_segment(name, bytes));
        }
        Ok(checkpoint)
    }

    /// Puts the files into `checkpoints/<number>`, and returns the path of that folder. Blocks for the disk.
    ///
    /// # Errors
    ///
    /// The disk fails, or it lacks space: the copies may take half of the free space, and the rest must hold new
    /// snapshots in place of the shared ones.
    pub fn write(self) -> io::Result<String> {
        let disk = self.shared.disk();
        let folder = next_folder(disk)?;
        clear(disk, &folder)?;
        if let Err(error) = self.add_parts(disk, &folder) {
            // Otherwise the next checkpoint deletes the files.
            let _ = clear(disk, &folder);
            return Err(error);
        }
        complete(disk, &folder, &self.properties)?;
        Ok(disk.path(&folder))
    }

    fn add_parts(&self, disk: &dyn Disk, folder: &str) -> io::Result<()> {
        let unlinked = self.parts.iter().filter(|part| !part.link(disk, folder));
        let unlinked: Vec<_> = unlinked.collect();
        let copied: u64 = unlinked.iter().map(|part| part.bytes).sum();
        let needed = (2 * copied).max(self.parts.iter().map(|part| part.bytes).sum());
        if needed > disk.free_bytes()? {
            let message = format!("less than {} MiB are free", needed.div_ceil(1 << 20));
            return Err(io::Error::new(io::ErrorKind::StorageFull, message));
        }
        unlinked.iter().try_for_each(|part| part.copy(disk, folder))
    }
}

impl Drop for Checkpoint {
    fn drop(&mut self) {
        lock(&self.shared.segments).readers -= 1;
    }
}

impl Part {
    fn whole(name: String, file: Box<dyn DiskFile>) -> io::Result<Self> {
        Ok(Self {
            name,
            bytes: file.size()?,
            opened: Some(file),
        })
    }

    fn of_segment(name: String, bytes: u64) -> Self {
        Self {
            name,
            opened: None,
            bytes,
        }
    }

    /// Returns whether `folder` now shares the file.
    fn link(&self, disk: &dyn Disk, folder: &str) -> bool {
        let target = format!("{folder}/{}", self.name);
        self.opened.is_some() && disk.link(&self.name, &target).is_ok()
    }

    fn copy(&self, disk: &dyn Disk, folder: &str) -> io::Result<()> {
        let source = match &self.opened {
            Some(file) => file,
            None => &disk.open(&self.name)?,
        };
        // On NFS a link may exist although its call has failed. Writing to it would destroy the snapshot.
        let name = format!("{folder}/{}", self.name);
        disk.remove(&name)
            .or_else(|e| if is_gone(&e) { Ok(()) } else { Err(e) })?;
        let target = disk.create(&name)?;
        let bytes = usize::try_from(self.bytes).map_err(io::Error::other)?;
        // A segment keeps its size, and has zeros after its last frame.
        target.write_at(source.size()?.saturating_sub(1), &[0])?;
        let mut buffer = vec![0; SYNC_BYTES.min(bytes)];
        for offset in (0..bytes).step_by(SYNC_BYTES) {
            buffer.truncate(bytes - offset);
            let read = source.read_at(offset as u64, &mut buffer)?;
            target.write_at(offset as u64, &buffer[..read])?;
            target.sync_data()?;
        }
        Ok(())
    }
}

/// Opens the latest snapshot of a stream. Returns `None` if the stream has ended.
fn open_snapshot(shared: &Shared, stream: StreamId) -> io::Result<Option<Part>> {
    let latest = || Some(lock(&shared.segments).snapshots.get(&stream)?.0);
    while let Some(position) = latest() {
        let name = snapshot_name(stream, position);
        match shared.disk().open(&name) {
            Err(error) if is_gone(&error) && latest() != Some(position) => {}
            file => return Part::whole(name, file?).map(Some),
        }
    }
    Ok(None)
}
