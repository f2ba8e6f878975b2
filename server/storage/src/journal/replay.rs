//! Opens an undamaged journal: returns what its snapshots and its log hold, and continues the log.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    JournalOptions,
    calls::Calls,
    extent::{self, LAST_SEGMENT, LOG, LOG_BEGUN},
    format::SEGMENT_HEADER,
    log::{Log, OpenSegment},
    reader::{Reader, RecordInfo, UnusedSegment, UsedSegment, segment_name},
    scan::Scan,
    segments::{FullSegment, Segments, allocate},
    shared::{Shared, lock},
};
use crate::{
    DataDir, OpenError, Position, SnapshotReader, StreamId,
    disk::{Disk, is_full},
    format_file::FORMAT_FILE,
    snapshot,
};

/// A record, as it was appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record<'a> {
    /// The position after the record, as [`Journal::append`](super::Journal::append) returned it.
    pub position: Position,
    /// The stream that it belongs to.
    pub stream: StreamId,
    /// Its content.
    pub bytes: &'a [u8],
}

/// The next part of the state on disk.
#[derive(Debug)]
pub enum ReplayStep<'a> {
    /// The snapshots of these streams are to be [loaded](JournalReplay::open_snapshot), in any order.
    Snapshots(Vec<StreamId>),
    /// A record that is in no snapshot, and was not released.
    Record(Record<'a>),
}

/// Snapshots come together if the log between them is shorter than this fraction of all snapshots.
const TOGETHER_DIVISOR: u64 = 32;

/// The state found on disk. Blocks for the disk.
///
/// The journal deletes no segment while its `JournalReplay` exists.
pub struct JournalReplay {
    shared: Arc<Shared>,
    reader: Reader,
    snapshots: BTreeMap<StreamId, u64>,
    /// The snapshots that no step has named yet, by their positions.
    unloaded: BTreeSet<(u64, StreamId)>,
    /// The length of the log by which a snapshot may come early.
    together_bytes: u64,
    /// A record that waits for snapshots.
    next: Option<RecordInfo>,
    /// Records before these positions are not needed.
    released: BTreeMap<StreamId, u64>,
    /// No record before this position is needed. Deleted segments may be back after a crash.
    log_start: u64,
}

impl JournalReplay {
    /// Leaves out the snapshots and records of `first` and all later streams. They stay on the disk.
    pub fn skip_streams_from(&mut self, first: StreamId) {
        self.snapshots.retain(|stream, _| *stream < first);
        self.unloaded.retain(|(_, stream)| *stream < first);
        for (_, released) in self.released.range_mut(first..) {
            *released = u64::MAX;
        }
    }

    /// Returns the streams that have a snapshot.
    pub fn snapshots(&self) -> Vec<StreamId> {
        self.snapshots.keys().copied().collect()
    }

    /// Opens the snapshot of a stream, one of [`JournalReplay::snapshots`].
    pub fn open_snapshot(&self, stream: StreamId) -> Result<SnapshotReader, OpenError> {
        let position = self.snapshots.get(&stream).copied().unwrap_or(0);
        SnapshotReader::open(&**self.shared.directory.disk(), stream, position)
    }

    /// Returns the records of all streams in the order of their appends, and each snapshot at about its place among them.
    ///
    /// The snapshots are of different moments, so together they may hold far more than the streams ever did.
    pub fn next_step(&mut self) -> Result<Option<ReplayStep<'_>>, OpenError> {
        if self.next.is_none() {
            self.next = self.next_needed()?;
        }
        let end = self.next.map_or(u64::MAX, |record| record.end);
        if self
            .unloaded
            .first()
            .is_some_and(|(position, _)| *position < end)
        {
            let last = (end.saturating_add(self.together_bytes), StreamId(u64::MAX));
            let due = self.unloaded.extract_if(..=last, |_| true);
            return Ok(Some(ReplayStep::Snapshots(
                due.map(|(_, stream)| stream).collect(),
            )));
        }
        Ok(self.next.take().map(|record| {
            ReplayStep::Record(Record {
                position: Position(record.end),
                stream: record.stream,
                bytes: self.reader.content(),
            })
        }))
    }

    fn next_needed(&mut self) -> Result<Option<RecordInfo>, OpenError> {
        while let Some(record) = self.reader.next_record()? {
            let released = self.released.get(&record.stream).copied().unwrap_or(0);
            if record.end > released && record.begin >= self.log_start {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }
}

impl Drop for JournalReplay {
    fn drop(&mut self) {
        lock(&self.shared.segments).readers -= 1;
    }
}

/// Opens the journal of a directory.
pub(super) fn open(
    directory: &DataDir,
    options: JournalOptions,
) -> Result<(Arc<Shared>, JournalReplay), OpenError> {
    let disk = directory.disk();
    let segment_bytes = options.clamped_segment_bytes();
    let scan = Scan::run(directory, segment_bytes)?;
    scan.defect.map_or(Ok(()), Err)?;
    let (reader, log_start) = (scan.reader, scan.log_start);
    let (mut streams, mut snapshots) = (scan.streams, scan.snapshots);
    let ended = snapshots.extract_if(.., |id, (position, _)| *position < streams.released(*id));
    for (id, (position, _)) in ended.collect::<Vec<_>>() {
        snapshot::remove(&**disk, &snapshot::snapshot_name(id, position))?;
    }
    for (id, (position, _)) in &snapshots {
        streams.release(*id, *position, true);
    }

    let (log, mut segments) = continue_log(directory, &reader, segment_bytes)?;
    directory
        .set_property(LOG, LOG_BEGUN)
        .and_then(|()| extent::record(directory, LAST_SEGMENT, segments.next_number - 1))
        .map_err(|e| OpenError::io("write", disk.path(FORMAT_FILE), e))?;
    segments.log_start = log_start;
    segments.readers = 1;
    segments.data_bytes_peak = snapshots.values().map(|(_, bytes)| bytes).sum();
    let replay = JournalReplay {
        reader: reader.again(),
        snapshots: snapshots.iter().map(|(id, (at, _))| (*id, *at)).collect(),
        unloaded: snapshots.iter().map(|(id, (at, _))| (*at, *id)).collect(),
        together_bytes: segments.data_bytes_peak / TOGETHER_DIVISOR,
        next: None,
        released: streams.iter().map(|(id, s)| (id, s.released)).collect(),
        log_start,
        shared: Arc::new(Shared::new(
            directory.clone(),
            options,
            segment_bytes,
            log,
            Segments {
                streams,
                snapshots,
                ..segments
            },
        )),
    };
    replay.shared.start()?;
    Ok((Arc::clone(&replay.shared), replay))
}

/// Makes the end of the log durable, and prepares the segment in which it goes on.
fn continue_log(
    directory: &DataDir,
    reader: &Reader,
    segment_bytes: usize,
) -> Result<(Log, Segments), OpenError> {
    let disk = &**directory.disk();
    let end = reader.boundary();
    let spare = reader.unused.iter().map(|unused| open_unused(disk, unused));
    let mut segments = Segments {
        spare: spare.collect::<Result<_, _>>()?,
        position: end,
        ..Segments::default()
    };
    let last_number = segments.spare.back().map(|spare| spare.header.number);
    let last_number = last_number.or(reader.used.last().map(|last| last.header.number));
    segments.next_number = last_number.unwrap_or(0) + 1;
    for (segment, next) in reader.used.iter().zip(reader.used.iter().skip(1)) {
        segments.full.push_back(FullSegment {
            number: segment.header.number,
            end: next.position,
        });
    }

    if let Some(last) = reader.used.last() {
        let segment = sync_end(disk, last, &reader.unsynced)?;
        if last.clean && reader.incomplete_bytes() == 0 {
            return Ok((Log::new(segment, last.end, end, segment_bytes), segments));
        }
        // Frames may remain behind the end. In another segment they can never be taken for new ones.
        tracing::warn!(
            "{} ends with an unfinished write at byte {}, which is dropped",
            disk.path(&segment.name()),
            last.end
        );
        segments.full.push_back(FullSegment {
            number: last.header.number,
            end,
        });
    }
    let segment = if let Some(spare) = segments.spare.pop_front() {
        spare
    } else {
        let number = segments.next_number;
        segments.next_number += 1;
        let allocate = || allocate(disk, &Calls::default(), number, None, segment_bytes);
        let allocated = directory.reserve().lend_to(segment_bytes as u64, allocate);
        allocated.map_err(|cause| {
            let path = disk.path(&segment_name(number));
            if is_full(&cause) {
                let bytes = segment_bytes as u64;
                OpenError::DiskFull { path, bytes }
            } else {
                OpenError::io("allocate", path, cause)
            }
        })?
    };
    Ok((
        Log::new(segment, SEGMENT_HEADER, end, segment_bytes),
        segments,
    ))
}

/// Writes the last frames of the log again, which no later frame has proved to be durable, and syncs
/// them.
///
/// They may be in the page cache only. If an earlier sync has failed, Linux takes them for written,
/// and a sync alone would do nothing. It may also drop them at any time, so they are not read again.
fn sync_end(
    disk: &dyn Disk,
    last: &UsedSegment,
    unsynced: &[u8],
) -> Result<OpenSegment, OpenError> {
    let name = segment_name(last.header.number);
    let open = || {
        let file = disk.open(&name)?;
        file.write_at((last.end - unsynced.len()) as u64, unsynced)?;
        file.sync_data()?;
        OpenSegment::new(last.header, file)
    };
    open().map_err(|e| OpenError::io("sync", disk.path(&name), e))
}

/// Opens an empty segment after the end of the log, and erases an unfinished write in it.
fn open_unused(disk: &dyn Disk, unused: &UnusedSegment) -> Result<OpenSegment, OpenError> {
    let name = segment_name(unused.header.number);
    let open = || {
        let file = disk.open(&name)?;
        if unused.stray_bytes > 0 {
            file.write_at(SEGMENT_HEADER as u64, &vec![0; unused.stray_bytes])?;
            file.sync_data()?;
        }
        OpenSegment::new(unused.header, file)
    };
    open().map_err(|e| OpenError::io("open", disk.path(&name), e))
}
