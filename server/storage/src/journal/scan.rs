//! Reads a journal up to its end or its first defect, and checks that its files belong together.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    extent,
    reader::{Reader, segment_name},
    streams::Streams,
};
use crate::{
    DataDir, OpenError, StreamId,
    disk::Disk,
    snapshot::{self, remove_temporary, snapshot_name},
};

/// The state of a journal's files. It says nothing about the content of snapshots.
pub(super) struct Scan {
    /// The numbers from the oldest to the latest segment.
    pub(super) segments: Vec<u64>,
    /// The reader at the end of the log, or at its first defect.
    pub(super) reader: Reader,
    pub(super) streams: Streams,
    /// Position and size of each stream's latest snapshot.
    pub(super) snapshots: BTreeMap<StreamId, (u64, u64)>,
    /// No record before this position is needed.
    pub(super) log_start: u64,
    /// The first damage that was found.
    pub(super) defect: Option<OpenError>,
}

impl Scan {
    /// Reads the whole log. Deletes unfinished files and replaced snapshots. Blocks for the disk.
    pub(super) fn run(directory: &DataDir, segment_bytes: usize) -> Result<Self, OpenError> {
        let disk = directory.disk();
        let segments = find_segments(&**disk)?;
        let mut scan = Self {
            reader: Reader::new(Arc::clone(disk), segments.clone(), segment_bytes),
            segments,
            streams: Streams::default(),
            snapshots: snapshot::find_latest(&**disk)?,
            log_start: 0,
            defect: None,
        };
        let read = scan.read_records();
        let end = scan.reader.boundary();
        if let Some(table) = &scan.reader.table {
            scan.log_start = scan.streams.load_table(table, end);
        }
        let last_segment = scan.segments.last().copied().unwrap_or(0);
        let checked = read
            .and_then(|()| extent::check(directory, last_segment, end))
            .and_then(|()| scan.check_start(&**disk))
            .and_then(|()| scan.check_snapshots(&**disk, end));
        scan.defect = checked.err().map(OpenError::into_damage).transpose()?;
        Ok(scan)
    }

    fn read_records(&mut self) -> Result<(), OpenError> {
        while let Some(record) = self.reader.next_record()? {
            self.streams
                .add_record(record.stream, record.begin, record.end);
        }
        Ok(())
    }

    /// Checks that no segment was lost that the streams still need.
    fn check_start(&self, disk: &dyn Disk) -> Result<(), OpenError> {
        match self.reader.used.first() {
            Some(oldest) if oldest.position > self.log_start => Err(OpenError::Missing {
                path: disk.path(&segment_name(oldest.header.number - 1)),
                detail: "it holds records that are in no snapshot".to_owned(),
            }),
            _ => Ok(()),
        }
    }

    /// Checks that the snapshots are those that the log builds on.
    fn check_snapshots(&self, disk: &dyn Disk, end: u64) -> Result<(), OpenError> {
        for (id, stream) in self.streams.iter() {
            let latest = self.snapshots.get(&id).map(|(position, _)| *position);
            if stream.has_snapshot && latest.is_none_or(|latest| latest < stream.released) {
                return Err(OpenError::Missing {
                    path: disk.path(&snapshot_name(id, stream.released)),
                    detail: "the log does not hold the records that are in it".to_owned(),
                });
            }
        }
        for (id, (position, _)) in &self.snapshots {
            if *position > end {
                return Err(OpenError::Missing {
                    path: format!("the end of {}", disk.path("log")),
                    detail: format!(
                        "its records end at {end}, before the snapshot {}",
                        snapshot_name(*id, *position)
                    ),
                });
            }
        }
        Ok(())
    }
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
