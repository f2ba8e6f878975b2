//! The end of the log: writes records as frames into the current segment.

use std::io;

use super::{
    format::{
        FRAME_HEADER, FrameHeader, FrameKind, SEGMENT_HEADER, SegmentHeader, next_frame,
        read_record_header,
    },
    reader::segment_name,
    streams::Streams,
};
use crate::{StreamId, disk::DiskFile};

/// A segment that the log can be written to.
pub(super) struct OpenSegment {
    pub(super) header: SegmentHeader,
    pub(super) file: Box<dyn DiskFile>,
    /// See [`DiskFile::identity`].
    pub(super) identity: (u64, u64),
}

impl OpenSegment {
    pub(super) fn new(header: SegmentHeader, file: Box<dyn DiskFile>) -> io::Result<Self> {
        Ok(Self {
            header,
            identity: file.identity()?,
            file,
        })
    }

    pub(super) fn name(&self) -> String {
        segment_name(self.header.number)
    }
}

/// The current segment, and the records that are being written.
pub(super) struct Log {
    pub(super) segment: OpenSegment,
    /// The start of the next frame.
    pub(super) offset: usize,
    /// Offset up to which the segment is synced.
    synced: usize,
    /// Position after the last byte written.
    pub(super) position: u64,
    /// Position after the last complete record.
    complete: u64,
    /// Position after the last complete record that is synced.
    pub(super) durable: u64,
    segment_bytes: usize,
    batch: Batch,
    /// Buffer for tables.
    table: Vec<u8>,
}

/// Records taken from the buffer. A frame's header is written before its payload, over bytes that are
/// on disk already, so each frame is one write without a copy.
#[derive(Default)]
struct Batch {
    /// `FRAME_HEADER` bytes, then records.
    bytes: Vec<u8>,
    /// Bytes before this offset are written.
    written: usize,
    /// The start of the first record that is not in a frame yet, not even in part.
    next_record: usize,
}

/// A buffer that has held more than this gives the rest of its memory back.
const BUFFER_BYTES_KEPT: usize = 4 << 20;

/// A frame that is shorter than this is not worth splitting a record for.
const SPLIT_MIN: usize = 64;

impl Log {
    /// Continues the log at an offset of a segment.
    pub(super) fn new(
        segment: OpenSegment,
        offset: usize,
        position: u64,
        segment_bytes: usize,
    ) -> Self {
        Self {
            segment,
            offset,
            synced: offset,
            position,
            complete: position,
            durable: position,
            segment_bytes,
            batch: Batch::default(),
            table: Vec::new(),
        }
    }

    /// Returns the bytes left for a frame's payload, beside the tables that release old segments.
    pub(super) fn room(&self, streams: &Streams) -> usize {
        payload_room(self.segment_bytes, self.offset, streams)
    }

    /// Takes new records, once all earlier ones are written. `swap` exchanges an empty buffer for one
    /// with records.
    pub(super) fn take_records(&mut self, swap: impl FnOnce(&mut Vec<u8>)) {
        let bytes = &mut self.batch.bytes;
        bytes.resize(FRAME_HEADER, 0);
        bytes.shrink_to(BUFFER_BYTES_KEPT);
        swap(bytes);
        self.batch.written = FRAME_HEADER;
        self.batch.next_record = FRAME_HEADER;
    }

    /// Prepares a frame with as many records as fit into the segment, and tells their streams. `None`
    /// if there are none or no room.
    pub(super) fn begin_frame(&mut self, streams: &mut Streams) -> Option<FrameHeader> {
        let begin = self.batch.written;
        let waiting = self.batch.bytes.len() - begin;
        let length = waiting.min(self.room(streams));
        if length == 0 || (length < waiting && length < SPLIT_MIN) {
            return None;
        }
        let end = begin + length;
        let header = FrameHeader {
            position: self.position,
            synced: self.synced as u64,
            length: u32::try_from(length).expect("a segment has less than 4 GiB"),
            continued: u32::try_from(self.batch.next_record.min(end) - begin).expect("shorter"),
            kind: FrameKind::Records,
        };
        let complete = self.batch.add_records(self.position, end, streams);
        self.complete = complete.unwrap_or(self.complete);
        Some(header)
    }

    /// Writes the frame of [`Log::begin_frame`].
    pub(super) fn write_frame(&mut self, header: &FrameHeader) -> io::Result<()> {
        let length = header.length as usize;
        let begin = self.batch.written;
        let end = begin + length;
        let frame = &mut self.batch.bytes[begin - FRAME_HEADER..end];
        header.write(&self.segment.header, self.offset, frame);
        self.segment.file.write_at(self.offset as u64, frame)?;
        self.offset = next_frame(self.offset, length);
        self.position += length as u64;
        self.batch.written = end;
        Ok(())
    }

    /// Returns whether all records are written.
    pub(super) fn is_written(&self) -> bool {
        self.batch.written == self.batch.bytes.len()
    }

    /// Encodes the streams' table.
    pub(super) fn fill_table(&mut self, streams: &Streams, log_start: u64) {
        self.table.clear();
        self.table.resize(FRAME_HEADER, 0);
        streams.encode_table(log_start, &mut self.table);
    }

    /// Writes the table of [`Log::fill_table`], if there is room for it.
    pub(super) fn write_table(&mut self) -> io::Result<bool> {
        let length = self.table.len() - FRAME_HEADER;
        if next_frame(self.offset, length) > self.segment_bytes {
            return Ok(false);
        }
        let header = FrameHeader {
            position: self.position,
            synced: self.synced as u64,
            length: u32::try_from(length).expect("a segment has less than 4 GiB"),
            continued: 0,
            kind: FrameKind::Table,
        };
        header.write(&self.segment.header, self.offset, &mut self.table);
        self.segment
            .file
            .write_at(self.offset as u64, &self.table)?;
        self.offset = next_frame(self.offset, length);
        Ok(true)
    }

    /// Syncs the segment. Returns whether there was anything to sync.
    pub(super) fn sync(&mut self) -> io::Result<bool> {
        if self.synced == self.offset {
            return Ok(false);
        }
        self.segment.file.sync_data()?;
        self.synced = self.offset;
        self.durable = self.complete;
        Ok(true)
    }

    /// Goes on in an empty segment. The current one is complete and synced.
    pub(super) fn switch_to(&mut self, segment: OpenSegment) {
        self.segment = segment;
        self.offset = SEGMENT_HEADER;
        self.synced = SEGMENT_HEADER;
    }
}

impl Batch {
    /// Tells the streams of the records that begin before `end`. `position` is that of `written`.
    /// Returns the position after the last record that ends there, if any does.
    fn add_records(&mut self, position: u64, end: usize, streams: &mut Streams) -> Option<u64> {
        let written = self.written;
        let position_of = |offset: usize| position + (offset - written) as u64;
        let mut complete = None;
        while self.next_record < end {
            let record = &self.bytes[self.next_record..];
            let (length, stream) = read_record_header(record).expect("records are complete");
            let begin = position_of(self.next_record);
            streams.add_record(StreamId(stream), begin, begin + length as u64);
            complete = Some(begin);
            self.next_record += length;
        }
        if self.next_record == end {
            complete = Some(position_of(end));
        }
        complete
    }
}

/// Returns the longest payload of a frame at `offset`. Two tables fit after it: one that releases old
/// segments when the disk is full, and one at the end of the process.
pub(super) fn payload_room(segment_bytes: usize, offset: usize, streams: &Streams) -> usize {
    let tables = 2 * (next_frame(0, streams.table_bytes()) + 8);
    segment_bytes.saturating_sub(offset + FRAME_HEADER + 8 + tables)
}
