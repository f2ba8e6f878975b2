//! Opens a journal: finds the end of the log, checks it against the snapshots, and returns what both
//! hold.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    JournalOptions,
    calls::Calls,
    format::SEGMENT_HEADER,
    log::{Log, OpenSegment},
    reader::{Reader, UnusedSegment, UsedSegment, segment_name},
    segments::{FullSegment, Segments, allocate},
    shared::{Shared, lock},
    streams::Streams,
};
use crate::{
    DataDir, OpenError, Position, SnapshotReader, StreamId,
    disk::{Disk, is_full},
    snapshot::{self, remove_temporary, snapshot_name},
};

/// Below this size a segment might have no room for a record beside the streams' table.
const SEGMENT_BYTES_MIN: u64 = 1024;

/// The property of a directory whose log has a durable segment. Without it all segments could be lost
/// unnoticed.
const LOG: &str = "log";
const LOG_BEGUN: &str = "begun";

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

/// The state found on disk. Load the snapshots first, then apply the records after them. Blocks for
/// the disk.
///
/// The journal deletes no segment while its `Recovery` exists.
pub struct Recovery {
    shared: Arc<Shared>,
    reader: Reader,
    snapshots: BTreeMap<StreamId, u64>,
    /// Records before these positions are not needed.
    released: BTreeMap<StreamId, u64>,
    /// No record before this position is needed. Deleted segments may be back after a crash.
    log_start: u64,
}

impl Recovery {
    /// Returns the streams that have a snapshot.
    pub fn snapshots(&self) -> Vec<StreamId> {
        self.snapshots.keys().copied().collect()
    }

    /// Opens the snapshot of a stream, one of [`Recovery::snapshots`].
    pub fn open_snapshot(&self, stream: StreamId) -> Result<SnapshotReader, OpenError> {
        let position = self.snapshots.get(&stream).copied().unwrap_or(0);
        SnapshotReader::open(&**self.shared.directory.disk(), stream, position)
    }

    /// Returns the next record that is in no snapshot and was not released, in the order in which
    /// all streams' records were appended.
    pub fn next_record(&mut self) -> Result<Option<Record<'_>>, OpenError> {
        while let Some(record) = self.reader.next_record()? {
            let released = self.released.get(&record.stream).copied().unwrap_or(0);
            if record.end > released && record.begin >= self.log_start {
                return Ok(Some(Record {
                    position: Position(record.end),
                    stream: record.stream,
                    bytes: self.reader.content(),
                }));
            }
        }
        Ok(None)
    }
}

impl Drop for Recovery {
    fn drop(&mut self) {
        lock(&self.shared.segments).readers -= 1;
    }
}

/// Opens the journal of a directory.
pub(super) fn open(
    directory: &DataDir,
    options: JournalOptions,
) -> Result<(Arc<Shared>, Recovery), OpenError> {
    let disk = directory.disk();
    let segment_bytes = options
        .segment_bytes
        .clamp(SEGMENT_BYTES_MIN, u32::MAX.into());
    let segment_bytes = usize::try_from(segment_bytes).expect("a u32 fits");

    let mut snapshots = snapshot::find_latest(&**disk)?;
    let numbers = find_segments(&**disk)?;
    if numbers.is_empty() && directory.property(LOG).is_some() {
        return Err(OpenError::Missing {
            path: disk.path("log/*.segment"),
            detail: "the directory has held data before".to_owned(),
        });
    }
    let mut reader = Reader::new(Arc::clone(disk), numbers);
    let mut streams = Streams::default();
    while let Some(record) = reader.next_record()? {
        streams.add_record(record.stream, record.begin, record.end);
    }
    let end = reader.boundary();
    let table = reader.table.as_deref();
    let log_start = table.map_or(0, |table| streams.load_table(table, end));
    check_start(&**disk, &reader, log_start)?;
    match_snapshots(&**disk, &mut snapshots, &mut streams, end)?;

    let (log, mut segments) = continue_log(directory, &reader, segment_bytes)?;
    segments.log_start = log_start;
    segments.readers = 1;
    segments.data_bytes_peak = snapshots.values().map(|(_, bytes)| bytes).sum();
    let recovery = Recovery {
        reader: Reader::again(Arc::clone(disk), &reader.used),
        snapshots: snapshots.iter().map(|(id, (at, _))| (*id, *at)).collect(),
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
    recovery.shared.start()?;
    if directory.property(LOG).is_none() {
        let noted = directory.set_property(LOG, LOG_BEGUN);
        noted.map_err(|e| OpenError::io("write", disk.path("FORMAT"), e))?;
    }
    Ok((Arc::clone(&recovery.shared), recovery))
}

/// Returns the numbers from the oldest to the latest segment, and deletes unfinished ones.
fn find_segments(disk: &dyn Disk) -> Result<Vec<u64>, OpenError> {
    let mut numbers = Vec::new();
    for name in remove_temporary(disk, "log")? {
        let number = name.strip_suffix(".segment").and_then(|n| n.parse().ok());
        numbers.extend(number.filter(|number| segment_name(*number) == format!("log/{name}")));
    }
    numbers.sort_unstable();
    Ok(match (numbers.first(), numbers.last()) {
        (Some(first), Some(last)) => (*first..=*last).collect(),
        _ => Vec::new(),
    })
}

/// Checks that no segment was lost that the streams still need.
fn check_start(disk: &dyn Disk, reader: &Reader, log_start: u64) -> Result<(), OpenError> {
    match reader.used.first() {
        Some(oldest) if oldest.position > log_start => Err(OpenError::Missing {
            path: disk.path(&segment_name(oldest.header.number - 1)),
            detail: "it holds records that are in no snapshot".to_owned(),
        }),
        _ => Ok(()),
    }
}

/// Checks that the snapshots are those that the log builds on, and releases the records in them.
fn match_snapshots(
    disk: &dyn Disk,
    snapshots: &mut BTreeMap<StreamId, (u64, u64)>,
    streams: &mut Streams,
    end: u64,
) -> Result<(), OpenError> {
    for (id, stream) in streams.iter() {
        let latest = snapshots.get(&id).map(|(position, _)| *position);
        if stream.has_snapshot && latest.is_none_or(|latest| latest < stream.released) {
            return Err(OpenError::Missing {
                path: disk.path(&snapshot_name(id, stream.released)),
                detail: "the log does not hold the records that are in it".to_owned(),
            });
        }
    }
    for (id, (position, _)) in snapshots.iter() {
        if *position > end {
            return Err(OpenError::Missing {
                path: disk.path("log"),
                detail: format!(
                    "its records end at {end}, before the snapshot {}",
                    snapshot_name(*id, *position)
                ),
            });
        }
    }
    let ended = snapshots.extract_if(.., |id, (position, _)| *position < streams.released(*id));
    for (id, (position, _)) in ended.collect::<Vec<_>>() {
        snapshot::remove(disk, id, position)?;
    }
    for (id, (position, _)) in snapshots {
        streams.release(*id, *position, true);
    }
    Ok(())
}

/// Makes the end of the log durable, and prepares the segment in which it goes on.
fn continue_log(
    directory: &DataDir,
    reader: &Reader,
    segment_bytes: usize,
) -> Result<(Log, Segments), OpenError> {
    let disk = &**directory.disk();
    let end = reader.boundary();
    let mut segments = Segments {
        spare: take_unused(disk, &reader.unused)?.into(),
        next_number: 1,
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
            "{} ends with an unfinished write at byte {}, which was never durable and is dropped",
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

/// Opens the empty segments after the end of the log. Deletes those that an unfinished write has
/// touched, and all after them: the latest first, so that a crash leaves no gap.
fn take_unused(disk: &dyn Disk, unused: &[UnusedSegment]) -> Result<Vec<OpenSegment>, OpenError> {
    let clean = unused.iter().take_while(|segment| segment.clean).count();
    for segment in unused[clean..].iter().rev() {
        let name = segment_name(segment.header.number);
        disk.remove(&name)
            .and_then(|()| disk.sync_dir("log"))
            .map_err(|e| OpenError::io("delete", disk.path(&name), e))?;
    }
    let open = |segment: &UnusedSegment| {
        let name = segment_name(segment.header.number);
        disk.open(&name)
            .and_then(|file| OpenSegment::new(segment.header, file))
            .map_err(|e| OpenError::io("open", disk.path(&name), e))
    };
    unused[..clean].iter().map(open).collect()
}
