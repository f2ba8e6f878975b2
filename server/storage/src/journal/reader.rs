//! Reads the log from its oldest segment to its end, and tells an unfinished write from damage.

use std::{io, ops::Range, sync::Arc};

use super::{
    format::{
        FrameHeader, FrameKind, RECORD_HEADER, SEGMENT_HEADER, SegmentHeader, next_frame,
        read_record_header,
    },
    segment_file::SegmentFile,
};
use crate::{OpenError, StreamId, disk::Disk};

/// The capacity that the buffer of records keeps after a large frame, in bytes.
const BUFFER_BYTES_KEPT: usize = 1 << 20;

/// Returns the name of a segment's file.
pub(super) fn segment_name(number: u64) -> String {
    format!("log/{number:08}.segment")
}

/// A cursor over the records of the log.
pub(super) struct Reader {
    disk: Arc<dyn Disk>,
    /// The size with which each segment was allocated.
    segment_bytes: usize,
    /// Numbers of the segments that are still to be read, latest first.
    unread: Vec<u64>,
    /// The offset of the first frame in the first segment.
    first_offset: usize,
    segment: Option<Segment>,
    /// Bytes of records. Those before `taken` have been returned.
    bytes: Vec<u8>,
    taken: usize,
    /// The latest record's content, in `bytes`.
    content: Range<usize>,
    /// Position after `bytes`. `None` before the first frame.
    position: Option<u64>,
    /// The first record begins in a segment that was deleted.
    inside_record: bool,
    /// The ends of the unread segments, latest first, if an earlier reader has found them.
    known_ends: Vec<usize>,
    /// Latest table of the streams.
    pub(super) table: Option<Vec<u8>>,
    /// The end of the latest segment in use, which no frame has proved to be durable.
    pub(super) unsynced: Vec<u8>,
    /// Segments that hold a part of the log.
    pub(super) used: Vec<UsedSegment>,
    /// Segments after the end of the log, without any frame that counts.
    pub(super) unused: Vec<UnusedSegment>,
}

/// The segment that is being read.
struct Segment {
    file: SegmentFile,
    /// The offset of its first frame that counts, and that of its next one.
    begin: usize,
    offset: usize,
    known_end: Option<usize>,
    /// Offset up to which the disk confirmed the content, as its last frame says.
    synced: usize,
}

/// The used part of a segment.
#[derive(Debug, Clone, Copy)]
pub(super) struct UsedSegment {
    pub(super) header: SegmentHeader,
    /// Position of its first frame.
    pub(super) position: u64,
    /// The end of its last frame.
    pub(super) end: usize,
    /// No unfinished write follows the last frame.
    pub(super) clean: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct UnusedSegment {
    pub(super) header: SegmentHeader,
    /// The length of an unfinished write after the header.
    pub(super) stray_bytes: usize,
}

/// A record. [`Reader::content`] returns its content.
#[derive(Debug, Clone, Copy)]
pub(super) struct RecordInfo {
    pub(super) stream: StreamId,
    pub(super) begin: u64,
    pub(super) end: u64,
}

impl Reader {
    /// Reads the segments with these numbers in ascending order, the first one from the frame at `first_offset` on.
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        (mut numbers, first_offset): (Vec<u64>, usize),
        segment_bytes: usize,
    ) -> Self {
        numbers.reverse();
        Self {
            disk,
            segment_bytes,
            unread: numbers,
            first_offset,
            segment: None,
            bytes: Vec::new(),
            taken: 0,
            content: 0..0,
            known_ends: Vec::new(),
            position: None,
            inside_record: true,
            table: None,
            unsynced: Vec::new(),
            used: Vec::new(),
            unused: Vec::new(),
        }
    }

    /// Returns a reader of the segments that this one has found to be in use, up to the end that it has found.
    pub(super) fn again(&self) -> Self {
        let numbers = self.used.iter().map(|it| it.header.number).collect();
        let mut reader = Self::new(
            Arc::clone(&self.disk),
            (numbers, self.first_offset),
            self.segment_bytes,
        );
        reader.known_ends = self.used.iter().rev().map(|it| it.end).collect();
        reader
    }

    /// Returns the position after the last complete record.
    pub(super) fn boundary(&self) -> u64 {
        self.position.unwrap_or(0) - self.incomplete_bytes()
    }

    /// Returns the length of the incomplete record at the end.
    pub(super) fn incomplete_bytes(&self) -> u64 {
        (self.bytes.len() - self.taken) as u64
    }

    /// Returns the next record.
    pub(super) fn next_record(&mut self) -> Result<Option<RecordInfo>, OpenError> {
        loop {
            let rest = &self.bytes[self.taken..];
            if let Some((length, stream)) = read_record_header(rest)
                && length <= rest.len()
            {
                let begin = self.boundary();
                self.content = self.taken + RECORD_HEADER..self.taken + length;
                self.taken += length;
                return Ok(Some(RecordInfo {
                    stream: StreamId(stream),
                    begin,
                    end: begin + length as u64,
                }));
            }
            if !self.read_frame()? {
                return Ok(None);
            }
        }
    }

    /// Returns the content of the latest record.
    pub(super) fn content(&self) -> &[u8] {
        &self.bytes[self.content.clone()]
    }

    /// Reads the next frame. `false` at the end of the log.
    fn read_frame(&mut self) -> Result<bool, OpenError> {
        loop {
            let mut begin = self.first_offset;
            if let Some(mut segment) = self.segment.take() {
                if self.take_frame(&mut segment)? {
                    self.segment = Some(segment);
                    return Ok(true);
                }
                self.end_segment(&mut segment)?;
                begin = SEGMENT_HEADER;
            }
            let Some(number) = self.unread.pop() else {
                return Ok(false);
            };
            self.segment = Some(self.open(number, begin)?);
        }
    }

    fn open(&mut self, number: u64, begin: usize) -> Result<Segment, OpenError> {
        let name = segment_name(number);
        let opened = (self.disk.open(&name)).and_then(|file| SegmentFile::open(file, number));
        let file = opened.map_err(|cause| match cause.kind() {
            io::ErrorKind::NotFound => OpenError::Missing {
                path: self.disk.path(&name),
                detail: "the segments before and after it exist".to_owned(),
            },
            _ => self.unreadable(number, cause),
        })?;
        Ok(Segment {
            file: file.ok_or_else(|| self.damaged(number, 0, "its header is invalid"))?,
            begin,
            offset: begin,
            known_end: self.known_ends.pop(),
            synced: begin,
        })
    }

    /// Takes the next frame of `segment`. `false` if it has none.
    fn take_frame(&mut self, segment: &mut Segment) -> Result<bool, OpenError> {
        let (identity, offset) = (segment.file.header, segment.offset);
        if segment.known_end == Some(offset) {
            return Ok(false);
        }
        let frame = segment.file.frame(offset);
        let Some((header, mut payload)) =
            frame.map_err(|it| self.unreadable(identity.number, it))?
        else {
            return Ok(false);
        };
        let is_first = offset == segment.begin;
        self.check_position(header, (identity.number, offset), is_first)?;
        segment.offset = next_frame(offset, payload.len());
        segment.synced = usize::try_from(header.synced).unwrap_or(usize::MAX);
        self.position = Some(header.position);
        if is_first {
            self.used.push(UsedSegment {
                header: identity,
                position: header.position,
                end: 0,
                clean: true,
            });
        }
        match header.kind {
            FrameKind::Table => self.table = Some(payload.to_vec()),
            FrameKind::Records => {
                self.position = Some(header.position + payload.len() as u64);
                if self.inside_record {
                    let continued = header.continued as usize;
                    self.inside_record = continued == payload.len();
                    payload = &payload[continued..];
                }
                self.bytes.drain(..self.taken);
                self.taken = 0;
                self.bytes.shrink_to(BUFFER_BYTES_KEPT);
                self.bytes.reserve_exact(payload.len());
                self.bytes.extend(payload);
            }
        }
        segment.file.shrink();
        Ok(true)
    }

    /// Checks that the frame at `offset` of the segment `number` continues the log.
    fn check_position(
        &mut self,
        header: FrameHeader,
        (number, offset): (u64, usize),
        is_first: bool,
    ) -> Result<(), OpenError> {
        let expected = self.position;
        if expected.is_none() && (number, offset) == (1, SEGMENT_HEADER) && header.position != 0 {
            return Err(self.damaged(number, offset, "it does not begin with the first record"));
        }
        if let Some(expected) = expected
            && expected != header.position
        {
            // After a crash the log goes on after its last complete record, in a new segment. The
            // beginning of the incomplete one may have been deleted.
            let begin_is_deleted = self.inside_record && header.position < expected;
            if !is_first || !(begin_is_deleted || header.position == self.boundary()) {
                let detail = format!("the next record is at {}", header.position);
                return Err(self.damaged_before(number, offset, &detail));
            }
            self.bytes.truncate(self.taken);
        }
        if is_first && let Some(lost) = self.unused.first() {
            return Err(self.damaged(lost.header.number, SEGMENT_HEADER, "its frames are invalid"));
        }
        Ok(())
    }

    /// Checks that a segment is complete, and that the bytes after its last frame were never durable.
    fn end_segment(&mut self, segment: &mut Segment) -> Result<(), OpenError> {
        let (header, offset, size) = (segment.file.header, segment.offset, segment.file.size);
        match segment.known_end {
            Some(end) if end == offset => return Ok(()),
            Some(_) => return Err(self.damaged(header.number, offset, "it has changed meanwhile")),
            None => {}
        }
        if size < self.segment_bytes {
            let detail = format!("it ends there, but had {} bytes", self.segment_bytes);
            return Err(self.damaged(header.number, size, &detail));
        }
        let tail = segment.file.read(segment.synced..size);
        let tail = tail.map_err(|cause| self.unreadable(header.number, cause))?;
        let (unsynced, rest) = tail.split_at((offset - segment.synced).min(tail.len()));
        let stray_bytes = written_bytes(rest);
        let later = (8..stray_bytes).step_by(8);
        let mut later = later.filter_map(|at| FrameHeader::read(&header, offset + at, &rest[at..]));
        if later.any(|frame| frame.synced > offset as u64) {
            return Err(self.damaged(header.number, offset, "valid data follows"));
        }
        if offset > segment.begin {
            let used = self.used.last_mut().expect("it has a frame");
            (used.end, used.clean) = (offset, stray_bytes == 0);
            self.unsynced = unsynced.to_vec();
        } else if self.used.is_empty() && header.number > 1 && stray_bytes == 0 {
            return Err(OpenError::Missing {
                path: self.disk.path(&segment_name(header.number - 1)),
                detail: "the segment after it has no records".to_owned(),
            });
        } else if self.used.is_empty() && header.number > 1 {
            return Err(self.damaged(header.number, offset, "its first frame is invalid"));
        } else {
            self.unused.push(UnusedSegment {
                header,
                stray_bytes,
            });
        }
        Ok(())
    }

    fn unreadable(&self, number: u64, cause: io::Error) -> OpenError {
        OpenError::io("read", self.disk.path(&segment_name(number)), cause)
    }

    /// Returns the error for records that are absent before a frame.
    fn damaged_before(&self, number: u64, offset: usize, detail: &str) -> OpenError {
        match self.used.last() {
            Some(last) if offset == SEGMENT_HEADER => {
                self.damaged(last.header.number, last.end, detail)
            }
            _ => self.damaged(number, offset, detail),
        }
    }

    fn damaged(&self, number: u64, offset: usize, detail: &str) -> OpenError {
        OpenError::Damaged {
            path: self.disk.path(&segment_name(number)),
            offset: offset as u64,
            detail: detail.to_owned(),
        }
    }
}

/// Returns the length without the zeros at the end, rounded up.
fn written_bytes(mut bytes: &[u8]) -> usize {
    const ZEROS: &[u8] = &[0; 4096];
    while let Some(rest) = bytes.strip_suffix(ZEROS) {
        bytes = rest;
    }
    while let Some(rest) = bytes.strip_suffix(&[0; 8]) {
        bytes = rest;
    }
    bytes.len()
}
