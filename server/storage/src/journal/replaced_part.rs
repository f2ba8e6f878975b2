//! Finds the end of the part of a damaged log that snapshots have replaced.
//!
//! The last table says from which position on records are needed. Each frame has its own checksum and position, so both
//! can be found behind a defect.

use std::io;

use super::{
    format::{FrameKind, SEGMENT_HEADER, next_frame, u64_at},
    reader::segment_name,
    segment_file::SegmentFile,
};
use crate::disk::Disk;

/// Returns the segment and the offset of the last frame that no needed record precedes. Blocks for the disk.
pub(super) fn find_end(disk: &dyn Disk, segments: &[u64]) -> io::Result<Option<(u64, usize)>> {
    let (mut frames, mut table) = (Vec::new(), None);
    for &number in segments {
        let file = match disk.open(&segment_name(number)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            opened => opened?,
        };
        let Some(mut segment) = SegmentFile::open(file, number)? else {
            continue;
        };
        let mut offset = SEGMENT_HEADER;
        while offset < segment.size {
            let Some((header, payload)) = segment.frame(offset)? else {
                offset += 8;
                continue;
            };
            frames.push((header.position, (number, offset)));
            if header.kind == FrameKind::Table {
                table = Some((frames.len(), u64_at(payload, 0)));
            }
            offset = next_frame(offset, payload.len());
        }
    }
    Ok(table.and_then(|(count, log_start)| {
        let last = frames[..count]
            .iter()
            .rfind(|(position, _)| *position <= log_start);
        last.map(|(_, place)| *place)
    }))
}
