//! Reads a journal up to its end or its first defect, and checks that its files belong together.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    extent,
    format::SEGMENT_HEADER,
    reader::{Reader, segment_name},
    replaced_part,
    streams::Streams,
};
use crate::{
    DataDir, OpenError, StreamId,
    disk::Disk,
    snapshot::{self, remove_temporary, snapshot_name},
};

/// The state of a journal's files. It says nothing about the content of snapshots.
pub(super) struct Scan {
    /// The numbers from the oldest to the latest segment that count.
    pub(super) segments: Vec<u64>,
    /// The offset of the first frame that counts.
    pub(super) first_offset: usize,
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
    /// Reads the whole log. A defect in a part that snapshots have replaced does not count. Deletes unfinished and replaced
    /// files. Blocks for the disk.
    pub(super) fn run(directory: &DataDir, segment_bytes: usize) -> Result<Self, OpenError> {
        let disk = &**directory.disk();
        let whole = Self::read(
            directory,
            (find_segments(disk)?, SEGMENT_HEADER),
            segment_bytes,
        )?;
        let Some(defect) = &whole.defect else {
            return Ok(whole);
        };
        let end = replaced_part::find_end(disk, &whole.segments);
        let Some((first, offset)) = end.map_err(|e| OpenError::io("read", disk.path("log"), e))?
        else {
            return Ok(whole);
        };
        let (replaced, needed): (Vec<_>, _) = whole.segments.iter().partition(|it| **it < first);
        let rest = Self::read(directory, (needed, offset), segment_bytes)?;
        if rest.defect.is_some() {
            let is_longer = rest.reader.boundary() > whole.reader.boundary();
            return Ok(if is_longer { rest } else { whole });
        }
        tracing::warn!(
            "{defect}. Snapshots have replaced that part of the log, so nothing is lost. Check the disk"
        );
        for name in replaced.into_iter().map(segment_name) {
            if !directory.lacks(&name) {
                snapshot::remove(disk, &name)?;
            }
        }
        Ok(rest)
    }

    fn read(
        directory: &DataDir,
        (segments, first_offset): (Vec<u64>, usize),
        segment_bytes: usize,
    ) -> Result<Self, OpenError> {
        let disk = directory.disk();
        let mut scan = Self {
            reader: Reader::new(
                Arc::clone(disk),
                (segments.clone(), first_offset),
                segment_bytes,
            ),
            segments,
            first_offset,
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
