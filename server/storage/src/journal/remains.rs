//! The readable part of a damaged journal.
//!
//! A stream whose snapshot is damaged or missing keeps nothing. Any other stream keeps its snapshot, and the records that
//! follow without a gap, up to the first defect of the log. So each stream gets a state that it once had, but the streams
//! may be of different moments.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Journal, JournalOptions, reader::Reader, scan::Scan};
use crate::{DataDir, OpenError, Position, SnapshotReader, StreamId, disk::Disk};

/// Records are copied in steps of this many bytes.
const STEP_BYTES: u64 = 4 << 20;

/// The readable part of a journal. All methods block for the disk.
pub struct Remains {
    /// The damaged files. Of the log's defects only the first one is listed.
    pub defects: Vec<OpenError>,
    /// All streams of which the journal has a trace.
    pub streams: BTreeSet<StreamId>,
    disk: Arc<dyn Disk>,
    reader: Reader,
    /// The positions of the intact snapshots.
    snapshots: BTreeMap<StreamId, u64>,
    /// The streams whose records continue their state.
    continued: BTreeSet<StreamId>,
}

impl Remains {
    /// Reads all files of a journal that was written with `options`.
    pub fn find(directory: &DataDir, options: &JournalOptions) -> Result<Self, OpenError> {
        let (disk, segment_bytes) = (directory.disk(), options.clamped_segment_bytes());
        let scan = Scan::run(directory, segment_bytes)?;
        let (mut defects, mut snapshots) = (Vec::from_iter(scan.defect), BTreeMap::new());
        for (&stream, &(position, _)) in &scan.snapshots {
            match verify_snapshot(&**disk, stream, position) {
                Ok(()) => drop(snapshots.insert(stream, position)),
                Err(error) => defects.push(error.into_damage()?),
            }
        }
        let oldest = scan.reader.used.first().map_or(0, |it| it.position);
        let has_start = oldest <= scan.log_start;
        let continued = scan.streams.iter().filter_map(|(id, stream)| {
            let has_no_gap = match snapshots.get(&id) {
                Some(&position) => (has_start && stream.released <= position) || oldest <= position,
                None => has_start && !stream.has_snapshot && !scan.snapshots.contains_key(&id),
            };
            has_no_gap.then_some(id)
        });
        let logged = scan.streams.iter().map(|(stream, _)| stream);
        Ok(Self {
            defects,
            streams: logged.chain(scan.snapshots.keys().copied()).collect(),
            continued: continued.collect(),
            disk: Arc::clone(disk),
            reader: Reader::new(
                Arc::clone(disk),
                (scan.segments, scan.first_offset),
                segment_bytes,
            ),
            snapshots,
        })
    }

    /// The streams of which nothing is left.
    pub fn lost_streams(&self) -> impl Iterator<Item = StreamId> {
        let is_kept =
            |it: &StreamId| self.snapshots.contains_key(it) || self.continued.contains(it);
        self.streams.iter().copied().filter(move |it| !is_kept(it))
    }

    /// Copies the snapshots and records into an empty journal, durably.
    pub fn copy_to(
        mut self,
        journal: &Journal,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        for (&stream, &position) in &self.snapshots {
            let mut source = SnapshotReader::open(&*self.disk, stream, position)?;
            let mut target = journal.begin_snapshot(stream, Position::default())?;
            while let Some(chunk) = source.next_chunk()? {
                target.write_chunk(&chunk)?;
            }
            target.finish()?;
        }
        while let Some(record) = self.reader.next_record().or_else(end_at_damage)? {
            let base = self.snapshots.get(&record.stream).copied().unwrap_or(0);
            if self.continued.contains(&record.stream) && record.end > base {
                let end = journal.append(record.stream, self.reader.content());
                if end.0 > journal.durable().0 + STEP_BYTES {
                    journal.sync_first_records()?;
                }
            }
        }
        Ok(journal.sync_first_records()?)
    }
}

fn end_at_damage<T>(error: OpenError) -> Result<Option<T>, OpenError> {
    error.into_damage().map(|_| None)
}

fn verify_snapshot(disk: &dyn Disk, stream: StreamId, position: u64) -> Result<(), OpenError> {
    let mut snapshot = SnapshotReader::open(disk, stream, position)?;
    while snapshot.next_chunk()?.is_some() {}
    Ok(())
}
